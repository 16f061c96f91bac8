//! The command `CLUSTER`: the hosts of the ring and their slots, in the words of Redis Cluster.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use engine::operators::AdminAnswer;
use engine::operators::member::RingMember;
use proto::slot::{SLOTS, SlotSet};
use redis_commands::reply;
use tokio::time::timeout;

use super::{Refusal, serving};
use crate::aside::CLUSTER_DOWN;
use crate::cluster::{Host, Range, SlotMap};
use crate::front::resp::question::Part;
use crate::io::clock;
use crate::node::control::Call;
use crate::node::{NoAnswer, Node};

/// The map of the ring since it last changed. If a silent node holds up a new one, the last one has to do.
pub(super) async fn current(
    node: &Arc<Node>,
    ring_changed_at: Duration,
) -> Result<Arc<SlotMap>, NoAnswer> {
    if serving::is_aside(node).await {
        let map = SlotMap::new(
            &[],
            &BTreeSet::new(),
            &node.current().config,
            [clock::monotonic(); 2],
        );
        return Ok(Arc::new(map));
    }
    let last = match node.cluster.last() {
        None => return renew(Arc::clone(node), ring_changed_at).await,
        Some(map) if !map.is_old(ring_changed_at, clock::monotonic()) => return Ok(map),
        Some(map) => map,
    };
    let _ = timeout(PATIENCE, await_renewal(node, ring_changed_at)).await;
    Ok(node.cluster.last().unwrap_or(last))
}

/// A renewal that is in progress may have begun before the change.
async fn await_renewal(node: &Arc<Node>, ring_changed_at: Duration) {
    loop {
        let renewed = node.cluster.renewed.notified();
        if node.cluster.renewal.try_lock().is_ok() {
            tokio::spawn(renew(Arc::clone(node), ring_changed_at));
        }
        renewed.await;
        if node
            .cluster
            .last()
            .is_some_and(|it| it.knows(ring_changed_at))
        {
            return;
        }
    }
}

/// The slots that this node covers for clients of Redis Cluster. They change only with its neighbours.
pub(super) async fn covered(
    node: &Arc<Node>,
    own: &SlotSet,
    ring_changed_at: Duration,
) -> Result<SlotSet, Refusal> {
    let is_good = |map: Arc<SlotMap>| map.knows(ring_changed_at) && !map.ranges.is_empty();
    if !node.cluster.last().is_some_and(is_good)
        && current(node, ring_changed_at).await?.ranges.is_empty()
    {
        let why = "this node reaches no majority, so it does not know its slots";
        return Err(Refusal(StatusCode::SERVICE_UNAVAILABLE, why.into()));
    }
    Ok(node.cluster.covered(own))
}

/// The same, for callers that can do without a map, and whose clients wait for a failover.
pub(super) async fn at_hand(node: &Arc<Node>) -> Option<Arc<SlotMap>> {
    let own = Arc::clone(node);
    let current = tokio::spawn(async move { current(&own, Duration::ZERO).await });
    match timeout(SHORT_PATIENCE, current).await {
        Ok(Ok(Ok(map))) => Some(map),
        _ => node.cluster.last(),
    }
}

/// Makes a new map, unless there is one.
async fn renew(node: Arc<Node>, ring_changed_at: Duration) -> Result<Arc<SlotMap>, NoAnswer> {
    let _one_at_a_time = node.cluster.renewal.lock().await;
    let now = clock::monotonic();
    if let Some(map) = node
        .cluster
        .last()
        .filter(|map| !map.is_old(ring_changed_at, now))
    {
        return Ok(map);
    }
    let AdminAnswer::Ring(mut members) = node.ask(0, Call::Census).await? else {
        return Err(NoAnswer::Late);
    };
    if is_deserted(&node, &members).await? {
        members.clear();
    }
    let on_probation = node.input(|core, _| core.hosts_on_probation()).await?;
    let map = SlotMap::new(
        &members,
        &on_probation,
        &node.current().config,
        [now, clock::monotonic()],
    );
    Ok(node.cluster.renew(map))
}

/// Whether no other host has answered, although this one needs a majority. It may not have stepped
/// aside yet, and a client that takes a map with only this host forgets all others.
async fn is_deserted(node: &Node, members: &[RingMember]) -> Result<bool, NoAnswer> {
    let own = node.current().config.advertise.to_string();
    let is_other = |it: &RingMember| it.phase == "member" && it.node != own;
    if members.iter().any(is_other) {
        return Ok(false);
    }
    node.input(|core, _| {
        core.replica().protocol().writes_need_majority() && core.group_hosts().len() > 1
    })
    .await
}

pub(super) fn write(map: &SlotMap, part: Part, is_resp3: bool, out: &mut Vec<u8>) {
    let own = &map.hosts[0];
    match part {
        Part::SlotsOrError if map.ranges.is_empty() => reply::error(out, CLUSTER_DOWN),
        Part::Slots | Part::SlotsOrError => {
            reply::array(out, map.ranges.len());
            for &Range { first, last, host } in &map.ranges {
                reply::array(out, 3);
                reply::integer(out, first.into());
                reply::integer(out, last.into());
                let host = &map.hosts[host];
                reply::array(out, 4);
                reply::bulk(out, host.address.as_bytes());
                reply::integer(out, host.port.into());
                reply::bulk(out, host.id.as_bytes());
                reply::array(out, 0);
            }
        }
        Part::Shards => {
            let hosts = map.hosts.iter().enumerate();
            let mut shards = Vec::from_iter(hosts.map(|(index, it)| (it, ranges_of(map, index))));
            shards.sort_by_key(|(host, ranges)| (ranges.first().map(|it| it.first), &host.id));
            reply::array(out, shards.len());
            for (host, ranges) in &shards {
                write_shard(host, ranges, is_resp3, out);
            }
        }
        Part::Nodes => reply::text(out, &nodes(map), is_resp3),
        Part::Info => reply::text(out, &info(map), is_resp3),
        Part::MyId => reply::bulk(out, own.id.as_bytes()),
    }
}

fn ranges_of(map: &SlotMap, host: usize) -> Vec<Range> {
    let ranges = map.ranges.iter().filter(|range| range.host == host);
    ranges.copied().collect()
}

fn write_shard(host: &Host, ranges: &[Range], is_resp3: bool, out: &mut Vec<u8>) {
    reply::map(out, 2, is_resp3);
    reply::bulk(out, b"slots");
    reply::array(out, 2 * ranges.len());
    let ends = ranges.iter().flat_map(|range| [range.first, range.last]);
    ends.for_each(|slot| reply::integer(out, slot.into()));
    reply::bulk(out, b"nodes");
    reply::array(out, 1);
    let texts = [
        ("id", host.id.as_str()),
        ("ip", &host.address),
        ("endpoint", &host.address),
        ("role", "master"),
        ("health", "online"),
    ];
    reply::map(out, texts.len() + 2, is_resp3);
    for (name, text) in texts {
        reply::bulk(out, name.as_bytes());
        reply::bulk(out, text.as_bytes());
    }
    for (name, number) in [("port", host.port), ("replication-offset", 0)] {
        reply::bulk(out, name.as_bytes());
        reply::integer(out, number.into());
    }
}

/// A line for each host: id, address, flags, times, and slots.
fn nodes(map: &SlotMap) -> String {
    let mut text = String::new();
    for (index, host) in map.hosts.iter().enumerate() {
        let Host { id, address, port } = host;
        let flags = if index == 0 {
            "myself,master"
        } else {
            "master"
        };
        let _ = write!(
            text,
            "{id} {address}:{port}@{port} {flags} - 0 0 1 connected"
        );
        for Range { first, last, .. } in ranges_of(map, index) {
            let _ = match first == last {
                true => write!(text, " {first}"),
                false => write!(text, " {first}-{last}"),
            };
        }
        text.push('\n');
    }
    text
}

fn info(map: &SlotMap) -> String {
    let (state, slots) = match map.ranges.is_empty() {
        true => ("fail", 0),
        false => ("ok", SLOTS),
    };
    let hosts = map.hosts.len();
    format!(
        "cluster_enabled:1\r\ncluster_state:{state}\r\ncluster_slots_assigned:{slots}\r\n\
         cluster_slots_ok:{slots}\r\ncluster_slots_pfail:0\r\ncluster_slots_fail:0\r\n\
         cluster_known_nodes:{hosts}\r\ncluster_size:{hosts}\r\ncluster_current_epoch:1\r\n\
         cluster_my_epoch:1\r\n"
    )
}

/// How long an answer waits for a new map. Clients wait for about a second.
const PATIENCE: Duration = Duration::from_millis(500);
const SHORT_PATIENCE: Duration = Duration::from_millis(50);
