//! Watches the shards of a running node for failed logs, late disks, full memory, dropped tombstones,
//! probations and slots in doubt, and tells shard 0 the state of all shards together.

use std::time::Duration;

use data::distrust;
use engine::core::Core;
use proto::chord::FoundingRule;
use proto::message::report::Vitals;
use tokio::sync::watch;
use tokio::time::sleep;

use super::control::{Health, PROBATION_ADVICE, SECONDING_ADVICE, ShardReport, total_doubt};
use super::disk_log::DiskLog;
use super::doubt_log::DoubtLog;
use super::memory_log::MemoryLog;
use super::tombstone_watch::{self, Shards};
use super::{Current, NoAnswer, Node, roster};
use crate::disk::blocking;
use crate::error::ServeError;

/// Returns when a log has failed in a ring that keeps copies. The node has to leave the ring then:
/// as long as it serves its keys, no client can write them. A node that is alone, or whose ring
/// keeps no copies, stays and answers reads.
pub(super) async fn run(node: &Node) -> ServeError {
    let (looks, seen) = watch::channel(Shards::default());
    // The verdict on tombstones may wait for other hosts, which must not delay the next look.
    tokio::select! {
        error = look(node, &looks) => error,
        never = tombstone_watch::run(node, seen) => match never {},
    }
}

async fn look(node: &Node, looks: &watch::Sender<Shards>) -> ServeError {
    let mut logs = Default::default();
    let mut was_on_probation = false;
    let mut looks_at_founder = 0_u64;
    let dir = node.current().config.data_dir.clone();
    let mut distrusted = dir.filter(|dir| distrust::is_declared(dir));
    loop {
        let renewed = node.renewed.notified();
        let mut shards = Vec::new();
        for shard in 0..node.shards {
            let Ok(health) = node.run(shard, |it| it.shell.look(Health::of)).await else {
                continue;
            };
            if let Some(reason) = health.log_failure.clone().filter(|_| health.is_replicated) {
                tracing::error!(shard, "the log failed: leaving the ring");
                return ServeError::LogFailed { shard, reason };
            }
            shards.push(health);
        }
        if shards.len() == node.shards {
            looks.send_replace(Shards::of(&shards));
            if let Some(dir) = distrusted.take_if(|_| shards.iter().all(|it| it.has_distrusted))
                && let Err(error) = blocking::run(move || distrust::remove(&dir)).await
            {
                tracing::warn!(%error, "the data folder stays distrusted at the next start");
            }
            let is_on_probation = shards.iter().any(|it| it.is_on_probation);
            match (
                std::mem::replace(&mut was_on_probation, is_on_probation),
                is_on_probation,
            ) {
                (false, true) => tracing::warn!("on probation: {PROBATION_ADVICE}"),
                (true, false) => tracing::info!("the probation has ended"),
                _ => {}
            }
            looks_at_founder += u64::from(shards.iter().any(|it| it.lacks_second_host));
            if looks_at_founder == FOUNDING_LOOKS {
                looks_at_founder += 1;
                tracing::warn!("{SECONDING_ADVICE}");
            }
            // The next look tries again.
            let _ = sum_up(node, &shards, &mut logs).await;
        }
        tokio::select! {
            () = sleep(LOOK_PAUSE) => {}
            () = renewed => {}
            () = node.cluster.aside.disk_news.notified() => {}
        }
    }
}

async fn sum_up(
    node: &Node,
    shards: &[Health],
    (disk_log, doubt_log, memory_log): &mut (DiskLog, DoubtLog, MemoryLog),
) -> Result<(), NoAnswer> {
    let current = node.current();
    let config = &current.config;
    let is_disk_late = shards.iter().any(|it| it.is_disk_late);
    let is_disk_hung = shards.iter().any(|it| it.is_disk_hung);
    if let Some(dir) = &config.data_dir {
        disk_log.look(dir, is_disk_late, is_disk_hung);
    }
    if is_disk_late {
        // Otherwise each idle shard would begin its own wait with the next write of a client.
        node.run_shards(|it| it.shell.input(Core::probe_disk))
            .await?;
    }
    let doubt = total_doubt(shards.iter().map(|it| &it.doubt));
    let refused = shards.iter().map(|it| it.refused_full).sum();
    let used = shards.iter().map(|it| it.memory.bytes_used).sum();
    let mut vitals = vitals(&current, memory_log.look(refused, used, config.memory_max));
    vitals.is_disk_hung = is_disk_hung;
    let is_in_doubt = doubt.in_doubt > 0;
    let (misses_hosts, exclusion) = roster::with(node, move |roster, now| {
        roster.handle_vitals(vitals, is_in_doubt, now);
        (roster.misses_hosts(), roster.exclusion(now.mono))
    })
    .await?;
    doubt_log.look(doubt, exclusion.as_deref());

    // A new ring gives way to a host of an older format, because its hosts may be the emptied part of that
    // host's ring. These rules exclude that, so the format becomes final.
    let is_format_open = shards[0].has_new_format
        && matches!(
            config.founding_rule(),
            FoundingRule::All | FoundingRule::Never
        );
    // Only these two steps need the reports, which cost a pass over all slots.
    if (misses_hosts || is_format_open) && node.reports().await?.iter().all(is_in_sync) {
        node.input(Core::handle_in_sync).await?;
        if is_format_open {
            node.input(|core, _| core.confirm_formats()).await?;
        }
    }
    Ok(())
}

pub(super) fn is_in_sync(shard: &ShardReport) -> bool {
    shard.is_member && shard.copies.incomplete() + shard.copies.unserved == 0
}

fn vitals(Current { config, identity }: &Current, is_full: bool) -> Vitals {
    let for_clients = identity.clients.iter().map(|it| it.expiry.end());
    let end = for_clients.fold(identity.expiry.end(), Duration::min);
    Vitals {
        replication: config.replication,
        memory_max: config.memory_max,
        is_full,
        certificate_end_s: end.as_secs(),
        ..Vitals::default()
    }
}

const LOOK_PAUSE: Duration = Duration::from_secs(2);
/// A founding that nothing hinders ends within so many looks.
const FOUNDING_LOOKS: u64 = 10;
