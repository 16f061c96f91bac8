//! `POST /upgrade`: switches the whole ring to format 5, with ranks if it has `minority = refuse`, if
//! every host is there, and all copies are complete. The upgrade marks these copies as
//! the known ones.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::http::StatusCode;
use data::manifest::FORMAT_DELTAS;
use engine::cluster::format_levels::FormatLevels;
use engine::core::Core;
use engine::operators::member::RingMember;
use proto::message::level::{Format, FormatLevel};
use proto::peer::NodeName;
use serde::Deserialize;

use super::{Query, Refusal, bad, hosts};
use crate::node::{NoAnswer, Node};

#[derive(Deserialize)]
pub(super) struct UpgradeQuery {
    /// Hosts that are gone for good, separated by commas.
    #[serde(default)]
    without: String,
}

pub(super) async fn post(
    State(node): State<Arc<Node>>,
    Query(query): Query<UpgradeQuery>,
) -> Result<(StatusCode, String), Refusal> {
    let excused: Result<Vec<_>, _> = query
        .without
        .split_terminator(',')
        .map(NodeName::parse)
        .collect();
    let mut excused = excused.map_err(|error| bad(&format!("without: {error}")))?;
    if node.current().config.work().is_some() {
        return Ok((
            StatusCode::OK,
            "an open ring always writes format 3\n".into(),
        ));
    }
    let own = node.current().config.advertise.clone();
    let members = hosts_in_sync(&node).await?;
    let names = members
        .iter()
        .filter_map(|it| NodeName::parse(&it.node).ok());
    let others = Vec::from_iter(names.filter(|name| *name != own).collect::<BTreeSet<_>>());
    excused.push(own);

    let levels = answers(&node, Core::ask_levels, &others, FormatLevel::Joining).await?;
    let expected = node.current().config.bootstrapper.clone();
    let obstacles = levels
        .iter()
        .flat_map(|it| it.obstacles(&others, &expected, &excused));
    let mut reasons: BTreeSet<_> = obstacles.map(|it| it.to_string()).collect();
    // A host whose disk is full or hangs could not store the level.
    let unfit = members
        .iter()
        .filter(|it| it.phase != "member" || it.host_state() == "read-only");
    reasons.extend(unfit.map(|it| format!("{} is {}", it.node, it.host_state())));
    reasons.extend(not_in_sync(&members));
    if levels.iter().any(|it| it.own() < FormatLevel::Upgraded) && !reasons.is_empty() {
        let why = format!(
            "the ring is not upgraded: {}",
            Vec::from_iter(reasons).join("; ")
        );
        return Err(Refusal(StatusCode::CONFLICT, why));
    }

    let levels = answers(&node, Core::upgrade, &others, FormatLevel::Upgraded).await?;
    if let Some(host) = others.iter().find(|host| {
        levels
            .iter()
            .any(|it| it.of(host) != Some(FormatLevel::Upgraded))
    }) {
        let why = format!(
            "the ring is upgraded, but {host} has not confirmed it: it follows when it is back"
        );
        return Err(Refusal(StatusCode::GATEWAY_TIMEOUT, why));
    }
    // Only one shard of each host has confirmed. The others get the level by mail.
    tokio::time::sleep(POLL_PAUSE).await;
    let lacking = not_in_sync(&hosts_in_sync(&node).await?);
    Ok(if lacking.is_empty() {
        let said = format!("the ring is upgraded: it writes format {FORMAT_DELTAS}\n");
        (StatusCode::OK, said)
    } else {
        (
            StatusCode::ACCEPTED,
            format!("the ring is upgraded, but {}\n", lacking.join("; ")),
        )
    })
}

/// The members of the ring, as soon as all slots are in sync, or after a while.
async fn hosts_in_sync(node: &Node) -> Result<Vec<RingMember>, NoAnswer> {
    let deadline = Instant::now() + PATIENCE / 2;
    loop {
        let members = hosts(node).await?;
        if not_in_sync(&members).is_empty() || Instant::now() >= deadline {
            return Ok(members);
        }
        tokio::time::sleep(POLL_PAUSE).await;
    }
}

/// A sentence for each host whose slots may lack copies.
fn not_in_sync(members: &[RingMember]) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let first = members.iter().filter(|member| seen.insert(&member.node));
    let reason = |RingMember { node, host, .. }: &RingMember| match host
        .as_ref()
        .map(|it| it.slots_lacking.saturating_add(it.slots_unserved))
    {
        None => Some(format!("{node} does not answer")),
        Some(0) => None,
        Some(slots) => Some(format!("{slots} slots of {node} are not in sync yet")),
    };
    first.filter_map(reason).collect()
}

/// Lets shard 0 tell its levels, and waits a while for answers of at least `level`.
async fn answers(
    node: &Node,
    tell: fn(&mut Core),
    hosts: &[NodeName],
    level: FormatLevel,
) -> Result<Vec<FormatLevels>, NoAnswer> {
    let deadline = Instant::now() + PATIENCE;
    let mut tell = Some(tell);
    loop {
        let command = tell.take();
        let levels = node.run(0, move |it| {
            if let Some(command) = command {
                it.shell.input(|core, _| command(core));
                // The level is stored before it is reported.
                it.shell.settle_decided();
            }
            it.shell.look(|core| {
                let all = [Format::Names, Format::Ranks, Format::Deltas].map(|it| core.levels(it));
                Vec::from_iter(all.into_iter().flatten().cloned())
            })
        });
        let levels = levels.await?;
        let is_known = |host| levels.iter().all(|it| it.of(host) >= Some(level));
        if hosts.iter().all(is_known) || Instant::now() >= deadline {
            return Ok(levels);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

const PATIENCE: Duration = Duration::from_secs(3);
const POLL_PAUSE: Duration = Duration::from_millis(100);
const PAUSE: Duration = Duration::from_millis(10);
