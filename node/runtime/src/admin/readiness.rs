//! The checks of `/readyz`: whether the node can take requests, and what it lacks. The shards are
//! asked each time.

use files::utc::wall_clock;
use proto::message::health::ClockState;

use crate::io::clock::explain_correction;
use crate::node::control::{
    PROBATION_ADVICE, SECONDING_ADVICE, ShardReport, doubt_advice, total_doubt,
};
use crate::node::disk_log::HANG_ADVICE;
use crate::node::start::Progress;
use crate::node::{NoAnswer, Node, Phase};

/// One condition: whether it is met, and its name with the reason when it is not.
pub(super) type Check = (bool, String);

/// All conditions that apply at this point of the node's start. `reports` come from its shards.
pub(super) fn checks(node: &Node, reports: Result<&[ShardReport], &NoAnswer>) -> Vec<Check> {
    match (node.phase(), reports) {
        (Phase::Preparing(why), _) => vec![(false, why)],
        (Phase::Recovering(since), Ok(shards)) => {
            vec![(false, Progress::of(shards, since.elapsed()).to_string())]
        }
        (Phase::Recovering(_), Err(error)) => vec![(false, error.to_string())],
        (Phase::Serving { .. }, reports) => of_serving(node, reports),
    }
}

// `chordite ready` looks for these two checks.
pub const SHARDS_ANSWER: &str = "cores answer";
pub const NOT_STOPPING: &str = "not stopping";

pub(super) fn is_ready(checks: &[Check]) -> bool {
    checks.iter().all(|(is_met, _)| *is_met)
}

/// The conditions for a node whose start is complete.
fn of_serving(node: &Node, reports: Result<&[ShardReport], &NoAnswer>) -> Vec<Check> {
    let shards = reports.unwrap_or_default();
    let now = wall_clock();
    let current = node.current();
    let certificate = match current.identity.expiry.notice(now) {
        None => "certificate".into(),
        Some(notice) => format!("certificate: {notice}"),
    };
    let mut checks = vec![
        (reports.is_ok(), SHARDS_ANSWER.into()),
        membership(shards),
        (!node.is_stopping(), NOT_STOPPING.into()),
        (!current.identity.expiry.has_passed(now), certificate),
    ];
    let for_clients = current
        .identity
        .clients
        .as_ref()
        .and_then(|it| it.expiry.notice(now));
    checks.extend(for_clients.map(|notice| (true, format!("certificate: {notice}"))));
    checks.push(clock(shards));
    let unserved: u64 = shards.iter().map(|shard| shard.copies.unserved).sum();
    checks.push(match unserved {
        0 => (true, "serves its slots".into()),
        _ if shards.iter().any(|shard| shard.lacks_second_host) => {
            (false, format!("serves its slots: {SECONDING_ADVICE}"))
        }
        slots => (false, format!("serves its slots: {slots} are missing")),
    });
    if current.config.data_dir.is_some() {
        checks.push(match refusal(shards) {
            None => (true, "log writes".into()),
            Some((shard, why)) => (false, format!("log writes: shard {shard}: {why}")),
        });
    }
    checks
}

pub(super) fn membership(shards: &[ShardReport]) -> Check {
    let is_member = !shards.is_empty() && shards.iter().all(|shard| shard.is_member);
    match shards.first().and_then(|shard| shard.waiting.as_ref()) {
        Some(why) if !is_member => (false, format!("member of the ring: {why}")),
        _ => (is_member, "member of the ring".into()),
    }
}

/// Whether the node goes by the clock of its host.
fn clock(shards: &[ShardReport]) -> Check {
    match shards.first().map_or(0, |shard| shard.clock_correction_ms) {
        0 if shards
            .iter()
            .any(|shard| shard.clock == ClockState::Comparing) =>
        {
            (false, "clock: not yet compared with other hosts".into())
        }
        0 => (true, "clock".into()),
        ms => (false, format!("clock: {}", explain_correction(ms))),
    }
}

/// The further conditions of `/readyz?in-sync`. Doubt is not among the plain ones, or hosts that are
/// started in turn would wait for each other.
pub(super) fn in_sync(shards: &[ShardReport]) -> [Check; 3] {
    let doubt = total_doubt(shards.iter().map(|shard| &shard.doubt));
    let known = match doubt_advice(shards) {
        None => (true, "knows its slots".into()),
        Some(advice) => (false, format!("knows its slots: {advice}")),
    };
    let room = match doubt.without_room {
        0 => (true, "room".into()),
        slots => (
            false,
            format!("room: other hosts serve {slots} slots that do not fit here"),
        ),
    };
    [known, room, copies(shards)]
}

/// Whether the slots that this node serves have all their copies.
fn copies(shards: &[ShardReport]) -> Check {
    let missing = shards.iter().map(|shard| shard.copies.incomplete());
    match missing.sum::<u64>() {
        0 => (!shards.is_empty(), "copies".into()),
        _ if shards.iter().any(|shard| shard.is_on_probation) => {
            (false, format!("copies: {PROBATION_ADVICE}"))
        }
        slots => (
            false,
            format!("copies: those of {slots} slots may lack values"),
        ),
    }
}

/// The first shard whose log takes no writes, and the reason.
pub(super) fn refusal(shards: &[ShardReport]) -> Option<(usize, String)> {
    shards.iter().enumerate().find_map(|(shard, report)| {
        let refusal = report.log.as_ref()?.lasting_refusal();
        let hang = || {
            report
                .is_disk_hung
                .then(|| format!("the disk hangs: {HANG_ADVICE}"))
        };
        Some((shard, refusal.map(ToString::to_string).or_else(hang)?))
    })
}
