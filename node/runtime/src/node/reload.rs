//! Reads the configuration, the key and the certificates again while the node runs. If one of them
//! cannot be used, nothing changes. Links that are up stay if their peers are still trusted.

use std::sync::Arc;

use files::config::{Config, ConfigError, Renewal};
use files::trust::{Identity, TrustError};
use files::utc;
use sd_notify::NotifyState;
use thiserror::Error;
use tokio::sync::Mutex;

use super::{Current, NoAnswer, Node};
use crate::error::ServeError;
use crate::logging::LogControl;

/// Reads the configuration again from the same files, variables and flags as at the start.
pub type ReadConfig = Box<dyn Fn() -> Result<Config, ConfigError> + Send + Sync>;

pub(crate) struct Reloader {
    read: ReadConfig,
    pub(crate) log: LogControl,
    /// Held during a reload, so that there is only one at a time.
    pub(super) turn: Mutex<()>,
}

#[derive(Debug, Error)]
pub(crate) enum ReloadError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Trust(#[from] TrustError),
    /// The log's file cannot be opened.
    #[error(transparent)]
    Log(#[from] ServeError),
    /// The shards do not take calls yet.
    #[error("the node is still starting: reload it when it is ready")]
    Starting,
    /// A shard is stuck.
    #[error(transparent)]
    NoAnswer(#[from] NoAnswer),
}

impl Reloader {
    pub(crate) fn new(read: ReadConfig, log: LogControl) -> Self {
        Self {
            read,
            log,
            turn: Mutex::default(),
        }
    }
}

impl Node {
    /// Reads everything again. Logs and returns what has changed.
    pub(crate) async fn reload(&self) -> Result<String, ReloadError> {
        // Without systemd this does nothing.
        if let Ok(now) = NotifyState::monotonic_usec_now() {
            let _ = sd_notify::notify(&[NotifyState::Reloading, now]);
        }
        let reloaded = self.read_again().await;
        let _ = sd_notify::notify(&[NotifyState::Ready]);
        match &reloaded {
            Ok(said) => tracing::info!("{said}"),
            Err(error) => tracing::error!("not reloaded, the node goes on as before: {error}"),
        }
        reloaded
    }

    async fn read_again(&self) -> Result<String, ReloadError> {
        let _turn = self.reloader.turn.lock().await;
        if !self.is_serving() {
            return Err(ReloadError::Starting);
        }
        let new = (self.reloader.read)()?;
        for note in &new.notes {
            tracing::warn!("{note}");
        }
        let Renewal {
            config,
            changed,
            waiting,
        } = self.current().config.renewed(&new)?;
        let identity = Identity::of_node(&config)?;
        self.reloader.log.renew(&config).await?;
        let end = utc::show(identity.expiry.end().as_secs());
        self.take_over(config, identity).await?;
        let mut said = format!("reloaded; certificates valid until {end}");
        for (what, keys) in [("changed", changed), ("waiting for a restart", waiting)] {
            if !keys.is_empty() {
                said.push_str(&format!("; {what}: {}", keys.join(", ")));
            }
        }
        Ok(said)
    }

    /// Reads the key and the certificates again after they were replaced on disk. Call this only
    /// while the node serves. Returns the error of the certificate for clients, whose old one then
    /// stays.
    pub(crate) async fn renew_identity(&self) -> Result<Option<TrustError>, ReloadError> {
        let _turn = self.reloader.turn.lock().await;
        let current = self.current();
        let (identity, error) = current.identity.renewed(&current.config)?;
        self.take_over(current.config.clone(), identity).await?;
        Ok(error)
    }

    async fn take_over(&self, config: Config, identity: Identity) -> Result<(), ReloadError> {
        self.rate_limits.renew(&config);
        let current = Arc::new(Current { config, identity });
        let renewed = Arc::clone(&current);
        self.run_all(move |it| it.renew(&renewed)).await?;
        self.set_current(current);
        Ok(())
    }
}
