//! Which host serves which slots, as clients of Redis Cluster ask for it.
//!
//! The admin thread makes a map from the list of the ring's members, at most once a second. The
//! cores read it to tell clients where a key is.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use engine::operators::member::RingMember;
use files::config::Config;
use proto::peer::{NodeName, Peer, RingParams};
use proto::slot::{SLOTS, Slot};
use tokio::sync::{Mutex, Notify};

use super::aside::Aside;

/// The newest map, if there is one.
#[derive(Debug, Default)]
pub(crate) struct Cluster {
    map: RwLock<Option<Arc<SlotMap>>>,
    /// Held while the admin thread makes a new map.
    pub(crate) renewal: Mutex<()>,
    pub(crate) renewed: Notify,
    /// While the node is aside, no map is valid.
    pub(crate) aside: Aside,
}

#[derive(Debug)]
pub(crate) struct SlotMap {
    /// When it was made, in monotonic time.
    made: Duration,
    /// This host is the first one.
    pub(crate) hosts: Vec<Host>,
    /// All slots in ascending order.
    pub(crate) ranges: Vec<Range>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Host {
    /// 40 hexadecimal digits, as Redis names its nodes.
    pub(crate) id: String,
    pub(crate) address: String,
    pub(crate) port: u16,
}

/// Slots that follow each other and have the same host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Range {
    pub(crate) first: u16,
    pub(crate) last: u16,
    pub(crate) host: usize,
}

/// A member of the ring: the index of its host, and the last slot of its arc.
#[derive(Clone, Copy)]
struct Place {
    host: usize,
    last: u16,
    is_reliable: bool,
}

impl Cluster {
    /// The newest map, however old it is.
    pub(crate) fn last(&self) -> Option<Arc<SlotMap>> {
        let map = self.map.read().unwrap_or_else(PoisonError::into_inner);
        map.as_ref().map(Arc::clone)
    }

    pub(crate) fn renew(&self, map: SlotMap) -> Arc<SlotMap> {
        let map = Arc::new(map);
        let mut current = self.map.write().unwrap_or_else(PoisonError::into_inner);
        *current = Some(Arc::clone(&map));
        self.renewed.notify_waiters();
        map
    }
}

impl SlotMap {
    /// Makes a map for this host from the members of the ring in ascending order.
    ///
    /// The slots of a host `on_probation` go to its deputies, all but one. A client scans and flushes only the
    /// hosts in its map, and each of them covers the slots for which the ring names it.
    pub(crate) fn new(
        members: &[RingMember],
        on_probation: &BTreeSet<NodeName>,
        config: &Config,
        now: Duration,
    ) -> Self {
        let mut map = Self {
            made: now,
            hosts: vec![own_host(config, config.cluster_address)],
            ranges: Vec::new(),
        };
        let mut known = BTreeMap::from([(config.advertise.as_str(), 0)]);
        let mut places = Vec::new();
        for member in members.iter().filter(|member| member.phase == "member") {
            // A host that has no port for others is served by this one, which passes requests on.
            let host = *known.entry(&member.node).or_insert_with(|| {
                host_of(member, config).map_or(0, |host| {
                    map.hosts.push(host);
                    map.hosts.len() - 1
                })
            });
            let is_reliable = on_probation.iter().all(|it| it.as_str() != member.node);
            places.extend(last_slot(&member.id).map(|last| Place {
                host,
                last,
                is_reliable,
            }));
        }
        // The positions after the last member belong to the first one.
        let wrapped = places.first().map(|first| Place {
            last: SLOTS - 1,
            ..*first
        });
        let (mut next, mut listed) = (0, BTreeSet::new());
        for (index, place) in places.iter().chain(&wrapped).enumerate() {
            if next <= place.last && listed.insert(place.host) {
                map.add(next, next, place.host);
                next += 1;
            }
            let server = places[index..]
                .iter()
                .chain(&places)
                .find(|it| it.is_reliable);
            map.add(next, place.last, server.unwrap_or(place).host);
            next = next.max(place.last + 1);
        }
        map
    }

    pub(crate) fn is_old(&self, now: Duration) -> bool {
        self.ranges.is_empty() || self.made + RENEWED_EVERY <= now
    }

    fn add(&mut self, first: u16, last: u16, host: usize) {
        match self.ranges.last_mut() {
            _ if first > last => {}
            Some(range) if range.host == host => range.last = last,
            _ => self.ranges.push(Range { first, last, host }),
        }
    }

    /// The index of the host of a slot. This host has index 0.
    fn host(&self, slot: Slot) -> Option<usize> {
        let number = slot.number();
        let at = self.ranges.partition_point(|range| range.last < number);
        self.ranges.get(at).map(|range| range.host)
    }
}

/// Sends a client of Redis Cluster to the host of a key, at most once a second. Otherwise this host
/// passes the request on.
#[derive(Debug, Default)]
pub(crate) struct Redirects {
    next: Duration,
    /// Only for redis-rs and go-redis: when the client last renewed its map. They do that soon
    /// only after `MOVED`. A dead host cannot send this answer, so the others have to.
    renewed_at: Option<Duration>,
}

impl Redirects {
    /// Notes the name of the client's library, which it tells when it connects.
    pub(crate) fn note_library(&mut self, name: &[u8], now: Duration) {
        self.renewed_at =
            (name.starts_with(b"redis-rs") || name.starts_with(b"go-redis")).then_some(now);
    }

    /// Whether the client is redirected even for a key of this host, so that it renews its map. The
    /// maps of the hosts may still be from before the last change of the ring for a second.
    #[inline]
    pub(crate) fn is_outdated(&self, ring_changed_at: Duration, now: Duration) -> bool {
        let is_outdated = |at| (at..now).contains(&(ring_changed_at + RENEWED_EVERY));
        self.renewed_at.is_some_and(is_outdated)
    }

    /// The slot and the address to which the client is sent, if it is, and whether the admin thread
    /// has to make a new map.
    pub(crate) fn judge(
        &mut self,
        slot: Slot,
        is_outdated: bool,
        cluster: &Cluster,
        now: Duration,
    ) -> (Option<String>, bool) {
        if now < self.next {
            return (None, false);
        }
        self.next = now + MAP_PAUSE;
        let Some(map) = cluster.last() else {
            return (None, true);
        };
        let is_useful = now < map.made + USEFUL_FOR;
        let other = map.host(slot).filter(|host| *host > 0 && is_useful);
        // The map may name the dead host, too. This one passes on any request.
        let host = if is_outdated { Some(0) } else { other };
        let place = host.map(|host| {
            self.next = now + PAUSE;
            self.renewed_at = self.renewed_at.and(Some(now));
            let Host { address, port, .. } = &map.hosts[host];
            format!("{} {address}:{port}", slot.number())
        });
        (place, map.is_old(now))
    }
}

/// The port for clients of Redis Cluster that other hosts tell them, together with the host of this
/// node's name; 0 if clients cannot reach it there.
pub(crate) fn port_for_others(config: &Config) -> u16 {
    if is_behind_name(config, config.cluster_address.ip()) {
        config.cluster_address.port()
    } else {
        0
    }
}

/// This host, for the clients of the port at `listener`.
pub(crate) fn own_host(config: &Config, listener: SocketAddr) -> Host {
    // If clients cannot reach this node at its name, they use the address they have.
    let address = match is_behind_name(config, listener.ip()) {
        true => config.advertise.host().to_owned(),
        false => listener.ip().to_string(),
    };
    Host {
        id: id_of(&config.ring_params(), &config.advertise),
        address,
        port: listener.port(),
    }
}

/// Whether the host of this node's name leads to a port that listens at `ip`.
fn is_behind_name(config: &Config, ip: IpAddr) -> bool {
    let name = config.advertise.host();
    match name.parse::<IpAddr>() {
        Ok(own) => ip.is_unspecified() || ip == own,
        Err(_) => name == "localhost" || !ip.is_loopback(),
    }
}

/// The host of a member, if it has a port for others.
fn host_of(member: &RingMember, config: &Config) -> Option<Host> {
    let name = NodeName::parse(&member.node).ok()?;
    let port = (member.cluster_port != 0).then_some(member.cluster_port)?;
    Some(Host {
        id: id_of(&config.ring_params(), &name),
        address: name.host().to_owned(),
        port,
    })
}

fn id_of(params: &RingParams, name: &NodeName) -> String {
    let id = Peer::derive(params, name, 0).map(|peer| peer.id().to_string());
    let mut id = id.unwrap_or_default();
    id.truncate(40);
    id
}

/// The last slot whose position is not after this id, which is written in hexadecimal digits.
fn last_slot(id: &str) -> Option<u16> {
    let high = u16::from_str_radix(id.get(..4)?, 16).ok()?;
    Some(high >> 2)
}

/// How long a map counts as new.
const RENEWED_EVERY: Duration = Duration::from_secs(1);

/// How long clients are redirected by a map if there is no newer one.
const USEFUL_FOR: Duration = Duration::from_secs(10);

/// The pause between two redirections on one connection.
const PAUSE: Duration = Duration::from_secs(1);

/// The pause until a connection looks for the new map that it has asked for.
const MAP_PAUSE: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: &str, node: &str, cluster_port: u16) -> RingMember {
        RingMember {
            id: id.repeat(32),
            node: node.into(),
            vnode: 0,
            phase: "member".into(),
            predecessor: None,
            successors: Vec::new(),
            fingers: Vec::new(),
            cluster_port,
            host: None,
        }
    }

    fn map(members: &[RingMember]) -> SlotMap {
        SlotMap::new(
            members,
            &BTreeSet::new(),
            &Config::defaults(),
            Duration::ZERO,
        )
    }

    #[test]
    fn each_slot_has_the_host_that_serves_it() {
        let members = [
            member("40", "127.0.0.1:7501", 0),
            member("80", "127.0.0.1:7502", 7702),
            member("81", "127.0.0.1:7503", 0),
            member("c0", "127.0.0.1:7502", 7702),
        ];
        let map = map(&members);
        let ports: Vec<_> = map.hosts.iter().map(|host| host.port).collect();
        assert_eq!(ports, [7701, 7702]);
        // The third node has no port for others: this host serves its slots.
        let owners = [0, 1, 0, 1];
        for slot in Slot::all() {
            let position = slot.position().to_string();
            let owner = members.iter().position(|member| member.id >= position);
            assert_eq!(map.host(slot), Some(owners[owner.unwrap_or(0)]), "{slot:?}");
        }
        let ends = map.ranges.windows(2);
        assert!(ends.clone().all(|pair| pair[0].last + 1 == pair[1].first));
        assert_eq!((map.ranges[0].first, ends.len()), (0, 4));
    }

    #[test]
    fn a_host_on_probation_keeps_one_slot_unless_all_hosts_are_on_probation() {
        let names = ["127.0.0.1:7501", "127.0.0.1:7502", "127.0.0.1:7503"];
        let members = [("20", 1), ("40", 0), ("80", 1), ("c0", 2)]
            .map(|(id, host)| member(id, names[host], 7701));
        let ranges = |hosts: &[&str]| {
            let hosts = hosts
                .iter()
                .map(|it| NodeName::parse(it).unwrap())
                .collect();
            SlotMap::new(&members, &hosts, &Config::defaults(), Duration::ZERO).ranges
        };
        let ends = Vec::from_iter(ranges(&names[1..2]).iter().map(|it| (it.last, it.host)));
        assert_eq!(ends, [(0, 1), (0x1010, 0), (0x3030, 2), (SLOTS - 1, 0)]);
        assert_eq!(ranges(&names), ranges(&[]));
    }

    #[test]
    fn a_client_is_redirected_at_most_once_a_second() {
        let (cluster, mut redirects) = (Cluster::default(), Redirects::default());
        let slot = Slot::new(0x2000);
        let mut judge = |ms| redirects.judge(slot, false, &cluster, Duration::from_millis(ms));
        assert_eq!(judge(0), (None, true));
        assert_eq!(judge(19), (None, false));
        cluster.renew(map(&[
            member("40", "127.0.0.1:7501", 0),
            member("f0", "127.0.0.1:7502", 7702),
        ]));
        for ms in [20, 1_020, 9_000] {
            let place = Some("8192 127.0.0.1:7702".into());
            assert_eq!(judge(ms), (place, ms > 1_000));
            assert_eq!(judge(ms + 999), (None, false));
        }
        assert_eq!(judge(10_000), (None, true));
    }

    #[test]
    fn only_slow_libraries_are_redirected_to_this_host_and_once_for_a_change_of_the_ring() {
        let (cluster, mut redirects) = (Cluster::default(), Redirects::default());
        let at = Duration::from_millis;
        redirects.note_library(b"redis-py", at(0));
        assert!(!redirects.is_outdated(at(100), at(2_000)));
        redirects.note_library(b"go-redis(,go1.24)", at(0));
        assert!(redirects.is_outdated(at(100), at(2_000)));
        redirects.note_library(b"redis-rs", at(0));
        assert!(
            !redirects.is_outdated(at(100), at(1_000)),
            "maps may be old"
        );
        assert!(redirects.is_outdated(at(100), at(2_000)));
        cluster.renew(map(&[member("40", "127.0.0.1:7502", 7702)]));
        let (place, _) = redirects.judge(Slot::new(5), true, &cluster, at(2_000));
        assert_eq!(place.as_deref(), Some("5 127.0.0.1:7701"));
        assert!(!redirects.is_outdated(at(100), at(9_000)));
    }

    #[test]
    fn only_an_address_that_others_can_reach_is_told_to_them() {
        let mut config = Config::defaults();
        let mut port = |name: &str, address: &str| {
            config.advertise = NodeName::parse(name).unwrap();
            config.cluster_address = address.parse().unwrap();
            port_for_others(&config)
        };
        assert_eq!(port("127.0.0.1:7501", "127.0.0.1:7701"), 7701);
        assert_eq!(port("10.0.0.5:7501", "127.0.0.1:7701"), 0);
        assert_eq!(port("10.0.0.5:7501", "0.0.0.0:7701"), 7701);
        assert_eq!(port("10.0.0.5:7501", "10.0.0.6:7701"), 0);
        assert_eq!(port("node1:7501", "127.0.0.1:7701"), 0);
        assert_eq!(port("node1:7501", "10.0.0.6:7701"), 7701);
    }
}
