//! Watches the shards of a running node for failed logs, dropped tombstones and slots in doubt.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::Node;
use super::control::{Call, total_doubt};
use super::doubt_log::DoubtLog;
use crate::runtime::error::ServeError;

/// Returns when a log has failed in a ring that keeps copies. The node has to leave the ring then:
/// as long as it serves its keys, no client can write them. A node that is alone, or whose ring
/// keeps no copies, stays and answers reads.
pub(super) async fn run(node: &Node) -> ServeError {
    let (mut told, mut tell_at) = (0, Instant::now());
    let mut doubt_log = DoubtLog::default();
    loop {
        sleep(LOOK_PAUSE).await;
        let (mut dropped, mut doubts) = (0, Vec::new());
        for shard in 0..node.cores.len() {
            let Ok(health) = node.ask(shard, Call::Health).await else {
                continue;
            };
            if let Some(reason) = health.log_failure.filter(|_| health.is_replicated) {
                tracing::error!(shard, "the log failed: leaving the ring");
                return ServeError::LogFailed { shard, reason };
            }
            dropped += health.dropped_tombstones;
            doubts.push(health.doubt);
        }
        if doubts.len() == node.cores.len() {
            doubt_log.look(total_doubt(&doubts));
        }
        if dropped > told
            && node.current().config.eviction == crate::engine::store::Eviction::None
            && Instant::now() >= tell_at
        {
            tracing::warn!(
                count = dropped - told,
                "tombstones had no room, so deleted values may come back: raise memory_max"
            );
            (told, tell_at) = (dropped, Instant::now() + WARNING_PAUSE);
        }
    }
}

const LOOK_PAUSE: Duration = Duration::from_secs(2);
const WARNING_PAUSE: Duration = Duration::from_secs(60);
