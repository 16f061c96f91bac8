//! The admin thread's side of the roster, the hosts that a node remembers: its file, its log lines, and
//! the reports of other hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, mem};

use data::peers;
use engine::cluster::roster::Roster;
use files::utc;
use proto::message::report::Report;
use proto::peer::NodeName;
use proto::time::Now;
use tokio::time::{sleep, timeout};

use super::{NoAnswer, Node};
use crate::disk::blocking;

/// Gives shard 0 the hosts in the data folder.
pub(super) async fn restore(node: &Node) -> Result<(), NoAnswer> {
    let config = &node.current().config;
    let stored = config.data_dir.as_deref().and_then(|dir| {
        let path = dir.join(peers::FILE);
        let warn = |error: &_| {
            tracing::warn!(
                "ignoring {}, which the node writes again: {error}",
                path.display()
            );
        };
        peers::read(dir).inspect_err(warn).ok()?
    });
    if let Some(at_ms) = stored
        .as_ref()
        .and_then(|it| it.gone.get(&config.advertise))
    {
        tracing::warn!(
            "this node has left its ring at {}, and joins it again: to retire it, run `chordite \
             leave` and disable its service",
            utc::show(at_ms / 1_000)
        );
    }
    *node.stored_roster.lock().await = stored.clone().unwrap_or_default();
    node.input(|core, now| core.restore_roster(stored, now))
        .await
}

/// Keeps the file up to date, and logs the hosts that go down.
pub(super) async fn watch(node: &Node) -> Infallible {
    let (mut told, mut has_failed) = (BTreeSet::new(), false);
    loop {
        sleep(LOOK_PAUSE).await;
        let stored = store(node).await;
        if let (false, Err(error)) = (mem::replace(&mut has_failed, stored.is_err()), stored) {
            tracing::warn!("cannot write {}: {error}", peers::FILE);
        }
        let Ok(down) = with(node, |roster, _| down(roster)).await else {
            continue;
        };
        for (host, why) in down.iter().filter(|it| !told.contains(it.0)) {
            tracing::warn!("{host} is down: {why}");
        }
        for host in told.iter().filter(|it| !down.contains_key(*it)) {
            tracing::info!("{host} no longer counts as down");
        }
        told = down.into_keys().collect();
    }
}

/// The hosts that are down, each with the reason.
pub(super) fn down(roster: &Roster) -> BTreeMap<String, String> {
    roster
        .down()
        .map(|(host, why)| (host.to_string(), why.to_string()))
        .collect()
}

/// Writes the file if the roster has changed.
pub(crate) async fn store(node: &Node) -> io::Result<()> {
    let Some(dir) = node.current().config.data_dir.clone() else {
        return Ok(());
    };
    let write = async {
        let mut stored = Arc::clone(&node.stored_roster).lock_owned().await;
        let new = with(node, |roster, _| roster.remembered().clone()).await;
        let new = new.map_err(io::Error::other)?;
        if new == *stored {
            return Ok(());
        }
        blocking::run(move || peers::write(&dir, &new).map(|()| *stored = new)).await
    };
    timeout(PATIENCE, write).await?
}

/// Tells the remembered hosts that this node has left for good.
pub(super) async fn take_leave(node: &Node) -> Result<(), NoAnswer> {
    let own = node.current().config.advertise.clone();
    let hosts = with(node, move |roster, now| {
        roster.forget(&own, now);
        roster.remembered().members.keys().cloned().collect()
    });
    reports(node, hosts.await?).await.map(drop)
}

/// Sends this node's report to those of `hosts` to which it has a link. Returns that report, and the
/// answers that come in time.
pub(crate) async fn reports(
    node: &Node,
    mut hosts: Vec<NodeName>,
) -> Result<BTreeMap<String, Report>, NoAnswer> {
    let (own, since, mut open) = with(node, move |roster, now| {
        hosts.retain(|host| roster.exchange(host));
        (roster.answer(), now.mono, hosts)
    })
    .await?;
    let mut reports = BTreeMap::from([(node.current().config.advertise.to_string(), own)]);
    let deadline = Instant::now() + PATIENCE;
    while !open.is_empty() && Instant::now() < deadline {
        sleep(ANSWER_PAUSE).await;
        (reports, open) = with(node, move |roster, _| {
            open.retain(|host| {
                let report = roster.report_of(host, since);
                reports.extend(report.map(|it| (host.to_string(), it.clone())));
                report.is_none()
            });
            (reports, open)
        })
        .await?;
    }
    Ok(reports)
}

/// Gives an input to the roster, which exists once the logs are read.
pub(crate) async fn with<T: Send + 'static>(
    node: &Node,
    input: impl FnOnce(&mut Roster, Now) -> T + Send + 'static,
) -> Result<T, NoAnswer> {
    let result = node.input(|core, now| core.roster_mut().map(|it| input(it, now)));
    result
        .await?
        .ok_or_else(|| NoAnswer::Preparing("the node still reads its log".into()))
}

const LOOK_PAUSE: Duration = Duration::from_secs(2);
const ANSWER_PAUSE: Duration = Duration::from_millis(2);
/// The longest wait for the disk, and for other hosts.
const PATIENCE: Duration = Duration::from_secs(2);
