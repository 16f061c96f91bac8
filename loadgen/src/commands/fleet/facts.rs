//! The facts about the ring that a run reads from its admin pages.

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, SystemTime};

use driver::run::survey::Census;
use http_client::metrics;
use proto::peer::NodeName;
use reporting::{Delays, KademliaSettings, RingSettings};
use serde::Deserialize;

use super::Fleet;
use super::admin::Server;
use super::remote::Member;

/// The slots in doubt, and the hosts that they wait for.
#[derive(Default, Deserialize)]
pub(crate) struct Doubt {
    pub(crate) slots: u64,
    pub(crate) awaited: BTreeSet<String>,
}

/// The part of a node's status that a run needs.
#[derive(Deserialize)]
struct Status {
    ring: String,
    successors: u8,
    finger_bits: u8,
    lookup_shortcuts: bool,
    stabilize_interval_ms: u64,
    reach_timeout_ms: u64,
    uptime_s: u64,
    doubt: Doubt,
    kademlia: Option<KademliaSettings>,
    delay: Option<Delays>,
}

/// The nodes of the fleet in its order and then any others, and the number of hosts that have each key.
pub(crate) async fn census(fleet: &Fleet) -> io::Result<(Census, usize)> {
    let admin = any_admin(fleet)?;
    let status: Status = admin.json("/status").await?;
    let members: Vec<Member> = admin.json("/ring").await?;
    let mut names = Vec::from_iter(fleet.nodes().into_iter().map(|it| it.p2p));
    for member in &members {
        if !names.contains(&member.node) {
            names.push(member.node.clone());
        }
    }
    let node = |name: &String| {
        let count = members.iter().filter(|it| it.node == *name).count();
        let name = NodeName::parse(name).map_err(io::Error::other)?;
        Ok((name, u16::try_from(count).unwrap_or(u16::MAX)))
    };
    let census = Census {
        ring: status.ring,
        nodes: names.iter().map(node).collect::<io::Result<_>>()?,
    };
    let hosts = members.iter().flat_map(|it| &it.host);
    let replication = hosts.filter_map(|it| it.replication).min();
    Ok((census, replication.unwrap_or(REPLICATION).min(names.len())))
}

fn any_admin(fleet: &Fleet) -> io::Result<Server> {
    let node = fleet.sound_nodes().into_iter().next();
    Ok(node
        .ok_or_else(|| io::Error::other("no node answers"))?
        .admin)
}

/// The nodes that the ring has or misses, if this node can tell. All others have been retired.
pub(crate) async fn roster(admin: &Server) -> Option<BTreeSet<String>> {
    let members: Vec<Member> = admin.json("/ring").await.ok()?;
    let hosts = Vec::from_iter(members.iter().flat_map(|it| &it.host));
    let down = hosts.iter().map(|it| it.down.as_ref());
    let down = down
        .collect::<Option<Vec<_>>>()
        .filter(|it| !it.is_empty())?;
    let names = members.iter().map(|it| &it.node);
    Some(names.chain(down.into_iter().flatten()).cloned().collect())
}

/// The figures of a node that change if it loses a peer, or is started again.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Losses {
    peers_given_up: f64,
    start_time_s: f64,
}

/// Also returns by how much the node's own timers have recently been late.
pub(crate) async fn losses(admin: &Server) -> Option<(Losses, Duration)> {
    let page = admin.metrics().await.ok()?;
    let losses = Losses {
        peers_given_up: metrics::sum(&page, "chordite_peers_given_up_total")?,
        start_time_s: metrics::sum(&page, "chordite_start_time_seconds")?,
    };
    let lateness_s = metrics::values(&page, "chordite_lateness_seconds").reduce(f64::max)?;
    Some((losses, Duration::try_from_secs_f64(lateness_s).ok()?))
}

/// The work of a node's process since its start.
#[derive(Clone, Copy, Default)]
pub(crate) struct Usage {
    pub(crate) start_time_s: f64,
    /// On its links, to peers and to native clients.
    pub(crate) sent_bytes: f64,
    pub(crate) cpu_s: f64,
}

pub(crate) async fn usage(admin: &Server) -> Option<Usage> {
    let page = admin.metrics().await.ok()?;
    Some(Usage {
        start_time_s: metrics::sum(&page, "chordite_start_time_seconds")?,
        sent_bytes: metrics::sum(&page, "chordite_links_sent_bytes_total")?,
        cpu_s: metrics::sum(&page, "chordite_cpu_seconds_total")?,
    })
}

pub(crate) async fn reach_timeout(admin: &Server) -> Option<Duration> {
    let status: Status = admin.json("/status").await.ok()?;
    Some(Duration::from_millis(status.reach_timeout_ms))
}

/// The settings of the ring, as its first node has them.
pub(crate) async fn settings(fleet: &Fleet) -> io::Result<Option<RingSettings>> {
    let Some(node) = fleet.sound_nodes().into_iter().next() else {
        return Ok(None);
    };
    let status: Status = node.admin.json("/status").await?;
    let members: Vec<Member> = node.admin.json("/ring").await?;
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let started = now.saturating_sub(Duration::from_secs(status.uptime_s));
    let mut delays = Vec::new();
    for node in fleet
        .sound_nodes()
        .iter()
        .filter(|_| status.delay.is_some())
    {
        delays.push(
            node.admin
                .json::<Status>("/status")
                .await?
                .delay
                .unwrap_or_default(),
        );
    }
    Ok(Some(RingSettings {
        kademlia: status.kademlia,
        delays,
        name: status.ring,
        successors: status.successors,
        virtual_nodes: u16::try_from(members.iter().filter(|it| it.node == node.p2p).count())
            .unwrap_or(1),
        finger_bits: status.finger_bits,
        without_shortcuts: !status.lookup_shortcuts,
        stabilize_interval_ms: status.stabilize_interval_ms,
        started_unix_ms: started.as_millis() as u64,
    }))
}

/// Whether no node has evicted a value. A restart clears that count, so all must also be far from full.
pub(crate) async fn denies_eviction(fleet: &Fleet) -> io::Result<bool> {
    let members: Vec<Member> = any_admin(fleet)?.json("/ring").await?;
    let mut denies = members
        .iter()
        .flat_map(|it| &it.host)
        .all(|it| it.store_bytes < it.memory_max / 2);
    for node in fleet.sound_nodes() {
        let page = node.admin.metrics().await?;
        denies &= metrics::sum(&page, "chordite_store_evicted_total") == Some(0.0);
    }
    Ok(denies)
}

/// The doubt of all nodes that answer.
pub(crate) async fn doubt(fleet: &Fleet) -> Doubt {
    let mut all = Doubt::default();
    for node in fleet.sound_nodes() {
        if let Ok(Status { doubt, .. }) = node.admin.json("/status").await {
            all.slots += doubt.slots;
            all.awaited.extend(doubt.awaited);
        }
    }
    all
}

/// The default of the setting `replication`.
pub(super) const REPLICATION: usize = 3;
