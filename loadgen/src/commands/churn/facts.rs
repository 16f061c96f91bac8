//! The facts about the ring that a run reads from its admin pages.

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, SystemTime};

use http_client::Method;
use proto::id::Id;
use reporting::{Delays, KademliaSettings, RingSettings};
use serde::Deserialize;

use super::fleet::Fleet;
use super::remote::Member;

/// The slots in doubt, and the hosts that they wait for.
#[derive(Default, Deserialize)]
pub(super) struct Doubt {
    pub(super) slots: u64,
    pub(super) awaited: BTreeSet<String>,
}

/// The part of a node's status that a run needs. Earlier builds do not tell all of it.
#[derive(Deserialize)]
struct Status {
    ring: String,
    successors: u8,
    finger_bits: Option<u8>,
    lookup_shortcuts: Option<bool>,
    stabilize_interval_ms: Option<u64>,
    uptime_s: u64,
    doubt: Option<Doubt>,
    kademlia: Option<KademliaSettings>,
    delay: Option<Delays>,
}

/// The ids of all members, with the indexes of their nodes, and the number of hosts that have each key.
pub(super) async fn members(fleet: &Fleet) -> io::Result<(Vec<(Id, usize)>, usize)> {
    let members: Vec<Member> = fleet.server.json("/ring").await?;
    let nodes = fleet.nodes();
    let find = |member: &Member| {
        let node = nodes.iter().position(|node| node.p2p == member.node)?;
        let mut id = [0; 32];
        hex::decode_to_slice(&member.id, &mut id).ok()?;
        Some((Id::from_bytes(id), node))
    };
    let found: Option<Vec<_>> = members.iter().map(find).collect();
    let found = found
        .ok_or_else(|| io::Error::other("the ring has members that are not of this machine"))?;
    let replication = members
        .iter()
        .filter_map(|it| it.host.as_ref()?.replication)
        .min();
    Ok((found, replication.unwrap_or(REPLICATION).min(nodes.len())))
}

/// The settings of the ring, as its first node has them.
pub(super) async fn settings(fleet: &Fleet) -> io::Result<Option<RingSettings>> {
    let Some(node) = fleet.sound_nodes().into_iter().next() else {
        return Ok(None);
    };
    let status: Status = node.admin.json("/status").await?;
    let (Some(finger_bits), Some(stabilize_interval_ms)) =
        (status.finger_bits, status.stabilize_interval_ms)
    else {
        return Ok(None);
    };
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
        finger_bits,
        without_shortcuts: status.lookup_shortcuts == Some(false),
        stabilize_interval_ms,
        started_unix_ms: started.as_millis() as u64,
    }))
}

/// Whether no node has evicted a value. A restart clears that count, so all must also be far from full.
pub(super) async fn denies_eviction(fleet: &Fleet) -> io::Result<bool> {
    let members: Vec<Member> = fleet.server.json("/ring").await?;
    let mut denies = members
        .iter()
        .flat_map(|it| &it.host)
        .all(|it| it.store_bytes < it.memory_max / 2);
    for node in fleet.sound_nodes() {
        let (_, page) = node.admin.ask(Method::GET, "/metrics").await?;
        let page = String::from_utf8_lossy(&page);
        let counts = Vec::from_iter(
            page.lines()
                .filter(|it| it.starts_with("chordite_store_evicted_total")),
        );
        denies &= !counts.is_empty() && counts.iter().all(|it| it.ends_with(" 0"));
    }
    Ok(denies)
}

/// The doubt of all nodes that answer.
pub(super) async fn doubt(fleet: &Fleet) -> Doubt {
    let mut all = Doubt::default();
    for node in fleet.sound_nodes() {
        let status = node.admin.json::<Status>("/status").await;
        if let Some(doubt) = status.ok().and_then(|status| status.doubt) {
            all.slots += doubt.slots;
            all.awaited.extend(doubt.awaited);
        }
    }
    all
}

/// The default of the setting `replication`.
const REPLICATION: usize = 3;
