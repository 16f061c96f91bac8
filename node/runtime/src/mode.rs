//! A node that meets a ring with another `minority`: it names the line to add, and does not stay
//! beside that ring as a second one.

use std::sync::Arc;

use data::mode;
use files::config::{Config, Minority};
use proto::link::LinkError;
use tokio::sync::Notify;

use crate::disk::blocking;
use crate::error::ServeError;
use crate::node::{Node, roster};

/// Shared by the links of all cores and the admin thread.
#[derive(Clone)]
pub(crate) struct OtherMode {
    /// The change of the configuration that lets this node join a ring of the other mode.
    remedy: &'static str,
    /// Notified when a member of such a ring has dialled this node.
    member_called: Arc<Notify>,
}

impl OtherMode {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            remedy: remedy(config),
            member_called: Arc::default(),
        }
    }

    /// The remedy for a blank node, if the modes are the reason of `error`.
    pub(crate) fn remedy(&self, error: &LinkError) -> Option<&'static str> {
        error.other_minority().map(|_| self.remedy)
    }

    /// Notes the error with which an accepted link has ended.
    pub(crate) fn note(&self, error: &LinkError) {
        if let LinkError::OtherMinority {
            is_peer_blank: false,
            ..
        } = error
        {
            self.member_called.notify_one();
        }
    }
}

/// Returns when this node turns out to have founded a second ring with a mode that it was not given.
///
/// A blank node that lists no other host founds its ring at once. If it was the first host of a ring
/// with `serve`, the other hosts dial it, but the two rings can never merge.
pub(crate) async fn watch(node: &Node) -> ServeError {
    loop {
        node.other_mode.member_called.notified().await;
        let config = &node.current().config;
        let is_default = config.minority == Minority::Refuse && !config.is_named("minority");
        let Some(dir) = config.data_dir.clone().filter(|_| is_default) else {
            continue;
        };
        let is_alone = roster::with(node, |roster, _| roster.remembered().members.is_empty());
        if is_alone.await != Ok(true) {
            continue;
        }
        let contested = blocking::run(move || match mode::stored(&dir) {
            // A blank node has founded nothing.
            Ok(None) => Ok(false),
            _ => mode::contest(&dir).map(|()| true),
        });
        match contested.await {
            Ok(false) => continue,
            Ok(true) => {}
            Err(error) => tracing::warn!("cannot write the file `{}`: {error}", mode::FILE),
        }
        return ServeError::SecondRing(node.other_mode.remedy);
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
