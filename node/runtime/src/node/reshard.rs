//! Rewrites a log of format 1, or with another key or number of shards, before any shard reads it.
//! The work blocks, so a separate thread does it and holds the folder's lock meanwhile. If the start is
//! given up, the folder stays locked until that thread notices it, at its next disk operation.

use std::io;
use std::time::Duration;

use data::folder::DataFolder;
use data::rewrite;
use data::rewrite::watch::{Progress, Watch};
use data::rewrite::{Layout, RewriteError, Rewritten};
use files::config::Config;
use files::utc::wall_clock;
use proto::peer::Peer;
use proto::time::Now;
use sd_notify::NotifyState;
use storage::wal::cipher::MasterKey;
use tokio::task;
use tokio::time::{MissedTickBehavior, interval};

use super::start::{TELL_INTERVAL, TIMEOUT_EXTENSION_US};
use super::{Node, Phase, seed};
use crate::error::ServeError;

/// Rewrites the log in `data` unless the node can use it as it is. May be dropped at any moment.
pub(super) async fn fit(node: &Node, mut data: DataFolder) -> Result<DataFolder, ServeError> {
    let (from, to) = (data.manifest().shards, node.current().config.shards);
    let task = if data.manifest().needs_migration() {
        tracing::info!("the log has format 1: rewriting it");
        "migrating from format 1".to_owned()
    } else if from != to {
        tracing::info!(
            from,
            to,
            "the log has another number of shards: rewriting it"
        );
        format!("re-sharding from {from} to {to}")
    } else if data.keys.differ_from(data.manifest()) {
        tracing::warn!("the encryption of the log changes: rewriting it");
        "changing the encryption".to_owned()
    } else {
        return Ok(data);
    };
    let stored = data
        .keys
        .stored(data.manifest())
        .map_err(|error| ServeError::data(&node.current().config, error.into()))?;
    let failed = |error| ServeError::reshard(&node.current().config, error);
    let layout = layout(&node.current().config)?;
    let (sender, progress) = flume::bounded(1);
    let mut work = task::spawn_blocking(move || {
        let rewritten = rewrite(&data, stored, &layout, &sender);
        (data, rewritten)
    });
    let mut ticks = interval(TELL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let rewritten = loop {
        tokio::select! {
            biased;
            ended = &mut work => {
                let rewritten;
                (data, rewritten) = ended.map_err(|_| ServeError::WorkerLost)?;
                break rewritten.map_err(failed)?;
            }
            _ = ticks.tick() => tell(node, &task, &progress),
        }
    };
    let reloaded = data.reload();
    reloaded.map_err(|error| ServeError::data(&node.current().config, error))?;
    let (generation, records) = (rewritten.generation, rewritten.records);
    tracing::info!(from, to, generation, records, "the log is rewritten");
    Ok(data)
}

/// Rewrites the log, and stops early if the start was given up.
fn rewrite(
    data: &DataFolder,
    stored: Option<MasterKey>,
    layout: &Layout,
    sender: &flume::Sender<Progress>,
) -> Result<Rewritten, RewriteError> {
    let mut tell = |progress: &Progress| match sender.try_send(*progress) {
        Ok(()) | Err(flume::TrySendError::Full(_)) => Ok(()),
        Err(flume::TrySendError::Disconnected(_)) => Err(io::ErrorKind::Interrupted.into()),
    };
    rewrite::rewrite(
        data.path(),
        data.manifest(),
        layout,
        [stored, data.keys.current],
        &mut Watch::new(&mut tell),
    )
}

/// Reports the progress to `/readyz`, the log and the service manager.
fn tell(node: &Node, task: &str, progress: &flume::Receiver<Progress>) {
    // The channel holds one report, which may be as old as the last tick.
    let Some(progress) = progress.drain().last() else {
        return;
    };
    let why = format!("{task}: {progress}");
    tracing::info!("{why}");
    node.set_phase(Phase::Preparing(why));
    // Without systemd this does nothing.
    let _ = sd_notify::notify(&[NotifyState::ExtendTimeoutUsec(TIMEOUT_EXTENSION_US)]);
}

fn layout(config: &Config) -> Result<Layout, ServeError> {
    let peer = Peer::derive(&config.ring_params(), &config.advertise, 0);
    let wall_ms = wall_clock().as_millis();
    Ok(Layout {
        node: peer.map_or(0, |peer| peer.id().high()),
        shards: config.shards,
        segment_bytes: config.segment_bytes,
        memory_max: config.memory_max,
        tombstone_age: config.tombstone_age,
        seed: seed()?,
        now: Now {
            mono: Duration::ZERO,
            wall_ms: u64::try_from(wall_ms).unwrap_or(u64::MAX),
        },
    })
}
