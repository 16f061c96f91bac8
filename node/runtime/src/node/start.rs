//! The second half of a node's start, when its threads run. The log is rewritten if the number of
//! shards has changed, then the shards read their logs. When all of them have, the ports open and
//! the node joins the ring. The log, `/readyz` and the service manager get the progress.

use std::time::{Duration, Instant};
use std::{fmt, future};

use data::folder::DataFolder;
use data::{distrust, keys};
use engine::core::StoredLevels;
use sd_notify::NotifyState;
use storage::wal::recovery::RecoveryReport;
use tokio::time::{MissedTickBehavior, interval_at};

use super::control::{Call, ShardReport};
use super::worker::{Go, Recovered};
use super::{Node, Phase, reshard};
use crate::error::ServeError;

pub(crate) struct Startup {
    /// The data folder, locked as long as the node runs.
    pub(crate) data: Option<DataFolder>,
    /// Channels to the workers, each of which starts with a message.
    pub(crate) go: Vec<flume::Sender<Go>>,
    pub(crate) recovered: flume::Receiver<Recovered>,
}

impl Startup {
    /// Completes the start. May be dropped at any moment if the node has to stop.
    pub(crate) async fn run(&mut self, node: &Node) -> Result<(), ServeError> {
        if self.data.is_none() {
            tracing::warn!("data_dir = none: all records are lost when this process ends");
        }
        if let Some(warning) = self
            .data
            .as_ref()
            .and_then(|it| files::disk::volatility(it.path()))
        {
            tracing::warn!("{warning}");
        }
        let api = node.current().config.open_api_address();
        if let Some(api) = api.filter(|api| !api.ip().is_loopback()) {
            tracing::warn!(
                "api_address = {api}: the DHT API has no password, so keep strangers out with a firewall"
            );
        }
        if let Some(data) = self.data.take() {
            self.data = Some(reshard::fit(node, data).await?);
        }
        let since = Instant::now();
        node.set_phase(Phase::Recovering(since));
        let stored = self.data.as_ref().map(|data| StoredLevels {
            names: data.manifest().level,
            ranks: data.manifest().ranks(),
            deltas: data.manifest().deltas(),
            is_founder: data.manifest().is_founder(),
        });
        let is_distrusted = (self.data.as_ref()).is_some_and(|it| distrust::is_declared(it.path()));
        if is_distrusted && node.current().config.allows_ranks() {
            tracing::warn!(
                "the data folder was salvaged or restored: its copies count for no majority until \
                 the other hosts have replaced them"
            );
        }
        for (shard, worker) in (0..).zip(self.go.drain(..)) {
            let folder = self.data.as_ref().map(|data| data.shard_path(shard));
            let encryption = keys::encryption(self.data.as_ref().and_then(|it| it.keys.current))
                .map_err(|error| super::system("reading random bytes", error))?;
            let _ = worker.send(Go {
                folder,
                encryption,
                stored: stored.unwrap_or_default(),
                seconding: (self.data.as_ref().map(|it| it.manifest().second_host))
                    .unwrap_or_default(),
                is_distrusted,
            });
        }
        let reports = self.recover(node, since).await?;
        let recovery = since.elapsed();
        if let Some(data) = &self.data {
            if data.is_new() {
                let path = data.path().display();
                tracing::info!(%path, "the data folder is new: it has no records");
            } else {
                let shards = node.reports().await.unwrap_or_default();
                tell_end(&shards, &reports, recovery);
            }
            let removed = data.remove_others();
            removed.map_err(|error| ServeError::data(&node.current().config, error))?;
        }
        super::roster::restore(node)
            .await
            .map_err(|_| ServeError::WorkerLost)?;
        // Shard 0 comes last, because it joins the ring: by then every shard has to serve.
        for shard in (0..node.shards).rev() {
            let opened = node.ask(shard, Call::Open).await;
            let opened = opened.map_err(|_| ServeError::WorkerLost)?;
            opened.map_err(|(key, error)| ServeError::bind(&node.current().config, key, error))?;
        }
        node.set_phase(Phase::Serving { recovery });
        Ok(())
    }

    /// Waits until every shard has read its log, and reports the progress.
    async fn recover(
        &self,
        node: &Node,
        since: Instant,
    ) -> Result<Vec<RecoveryReport>, ServeError> {
        let mut reports = Vec::new();
        let mut ticks = interval_at((since + TELL_INTERVAL).into(), TELL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while reports.len() < node.shards {
            tokio::select! {
                biased;
                recovered = self.recovered.recv_async() => {
                    // The workers have ended. The caller notices that as well and ends this wait.
                    let Ok(Recovered { shard, outcome }) = recovered else {
                        return future::pending().await;
                    };
                    let failed = |error| ServeError::shard(&node.current().config, shard, error);
                    let report = outcome.map_err(failed)?;
                    for warning in &report.warnings {
                        tracing::warn!(shard, "{warning}");
                    }
                    reports.push(report);
                }
                _ = ticks.tick() => {
                    if let Ok(shards) = node.reports().await {
                        tracing::info!("{}", Progress::of(&shards, since.elapsed()));
                    }
                    // Without systemd this does nothing.
                    let more = NotifyState::ExtendTimeoutUsec(TIMEOUT_EXTENSION_US);
                    let _ = sd_notify::notify(&[more]);
                }
            }
        }
        Ok(reports)
    }
}

/// The progress of reading the logs. The percentage is that of the slowest shard.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Progress {
    shard: usize,
    percent: u64,
    records: u64,
    mb_per_s: u64,
}

impl Progress {
    /// The progress of these shards; `elapsed` is the time since they began.
    pub(crate) fn of(shards: &[ShardReport], elapsed: Duration) -> Self {
        let percent = |shard: &ShardReport| {
            (shard.recovery.bytes_read * 100)
                .checked_div(shard.recovery.bytes_total)
                .unwrap_or(100)
                .min(100)
        };
        let (shard, percent) = shards
            .iter()
            .map(percent)
            .enumerate()
            .min_by_key(|(_, percent)| *percent)
            .unwrap_or_default();
        let bytes: u64 = shards.iter().map(|shard| shard.recovery.bytes_read).sum();
        Self {
            shard,
            percent,
            records: shards.iter().map(|shard| shard.recovery.records).sum(),
            mb_per_s: mb_per_s(bytes, elapsed),
        }
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            shard,
            percent,
            records,
            mb_per_s,
        } = self;
        write!(
            f,
            "recovering: shard {shard} at {percent} %, {records} records, {mb_per_s} MB/s"
        )
    }
}

fn tell_end(shards: &[ShardReport], reports: &[RecoveryReport], elapsed: Duration) {
    let sum = |field: fn(&RecoveryReport) -> u64| reports.iter().map(field).sum::<u64>();
    let bytes = sum(|report| report.bytes_read);
    let seconds = elapsed.as_secs_f64();
    tracing::info!(
        records = shards.iter().map(|shard| shard.memory.records).sum::<u64>(),
        entries = sum(|report| report.records),
        bytes,
        mb_per_s = mb_per_s(bytes, elapsed),
        seconds = format_args!("{seconds:.2}"),
        torn_bytes = sum(|report| report.torn_bytes),
        warnings = sum(|report| report.warnings.len() as u64),
        "recovered"
    );
}

/// Megabytes a second; 0 if no time has passed.
fn mb_per_s(bytes: u64, elapsed: Duration) -> u64 {
    let us = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
    bytes.checked_div(us).unwrap_or(0)
}

/// Time between two progress reports, and before the first.
pub(super) const TELL_INTERVAL: Duration = Duration::from_secs(1);

/// How long the service manager waits for the next progress report, in microseconds.
pub(super) const TIMEOUT_EXTENSION_US: u32 = 10_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn shard(bytes_read: u64, bytes_total: u64, records: u64) -> ShardReport {
        let recovery = RecoveryReport {
            bytes_read,
            bytes_total,
            records,
            ..RecoveryReport::default()
        };
        ShardReport {
            recovery,
            ..ShardReport::default()
        }
    }

    #[test]
    fn the_slowest_shard_stands_for_all() {
        let shards = [
            shard(90, 100, 7),
            shard(45_000_000, 100_000_000, 5),
            shard(0, 0, 0),
        ];
        let progress = Progress::of(&shards, Duration::from_millis(100));
        assert_eq!(
            progress.to_string(),
            "recovering: shard 1 at 45 %, 12 records, 450 MB/s"
        );
        let nothing = Progress::of(&[], Duration::ZERO);
        assert!(nothing.to_string().contains("0 records, 0 MB/s"));
    }
}
