//! The calls of a ring that this node cannot join, and the line to add if `minority` differs.

use std::sync::Arc;

use files::config::{Config, Minority};
use proto::link::LinkError;
use tokio::sync::Notify;

/// Shared by the links of all shards and the admin thread.
#[derive(Clone)]
pub(crate) struct OtherMode {
    /// The change of the configuration that lets this node join a ring of the other mode.
    pub(crate) remedy: &'static str,
    /// Notified when a member of such a ring has dialled this node.
    pub(crate) member_called: Arc<Notify>,
    /// Notified when a member of an earlier founding has dialled this node.
    pub(crate) founding_called: Arc<Notify>,
}

impl OtherMode {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            remedy: remedy(config),
            member_called: Arc::default(),
            founding_called: Arc::default(),
        }
    }

    /// The remedy for a blank node, if the modes are the reason of `error`.
    pub(crate) fn remedy(&self, error: &LinkError) -> Option<&'static str> {
        error.other_minority().map(|_| self.remedy)
    }

    /// Notes the error with which an accepted link has ended.
    pub(crate) fn note(&self, error: &LinkError) {
        match error {
            LinkError::OtherMinority {
                is_peer_blank: false,
                ..
            } => self.member_called.notify_one(),
            LinkError::OtherFounding(error) if error.is_ours_later() => {
                self.founding_called.notify_one();
            }
            _ => {}
        }
    }
}

fn remedy(config: &Config) -> &'static str {
    match (config.minority, config.is_named("minority")) {
        (Minority::Refuse, true) => "change this node's line to `minority = serve`",
        (Minority::Refuse, false) if config.is_named("data_dir") => {
            "add the line `minority = serve` to this node's configuration"
        }
        (Minority::Refuse, false) => {
            "add the line `minority = serve` to this node's configuration, or `data_dir = none` if \
             the ring is in memory"
        }
        (Minority::Serve, _) if config.data_dir.is_none() => {
            "give this node a folder in data_dir, and the line `minority = refuse`"
        }
        (Minority::Serve, true) => "change this node's line to `minority = refuse`",
        (Minority::Serve, false) => "add the line `minority = refuse` to this node's configuration",
    }
}
