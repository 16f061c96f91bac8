//! Ends a node that has founded a second ring beside its own one.
//!
//! A blank node that lists no other host founds its ring at once. If it was the first host of a larger
//! ring, the other hosts dial it, but only rings with `serve` merge.

use data::folder::DataFolderError;
use data::{founding, mode};
use files::config::Minority;
use proto::chord::FoundingRule;

use super::{Node, roster};
use crate::disk::blocking;
use crate::error::ServeError;

/// Returns when this node turns out to be such a founder.
pub(super) async fn watch(node: &Node) -> ServeError {
    tokio::select! {
        error = watch_mode(node) => error,
        error = watch_founding(node) => error,
    }
}

async fn watch_founding(node: &Node) -> ServeError {
    loop {
        node.other_mode.founding_called.notified().await;
        let config = &node.current().config;
        // With any other rule, an operator or the other hosts have agreed to the founding.
        let founds_at_once = config.founding_rule() == FoundingRule::Votes(1)
            && config.bootstrapper.iter().all(|it| *it == config.advertise);
        let Some(dir) = config.data_dir.clone().filter(|_| founds_at_once) else {
            continue;
        };
        if !is_alone(node).await {
            continue;
        }
        if let Err(error) = blocking::run(move || founding::contest(&dir)).await {
            tracing::warn!("cannot write the file `{}`: {error}", founding::CONTESTED);
        }
        return ServeError::data(config, DataFolderError::SecondRing);
    }
}

async fn watch_mode(node: &Node) -> ServeError {
    loop {
        node.other_mode.member_called.notified().await;
        let config = &node.current().config;
        let is_default = config.minority == Minority::Refuse && !config.is_named("minority");
        let Some(dir) = config.data_dir.clone().filter(|_| is_default) else {
            continue;
        };
        if !is_alone(node).await {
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

async fn is_alone(node: &Node) -> bool {
    roster::with(node, |roster, _| roster.remembered().members.is_empty()).await == Ok(true)
}
