//! Which host serves which slots, as clients of Redis Cluster ask for it.
//!
//! The admin thread makes a map from the list of the ring's members. A map is renewed when it is a second
//! old, or this node's neighbours have changed. The shards read it to tell clients where a key is.

pub(crate) mod redirects;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use engine::operators::member::RingMember;
use files::config::Config;
use proto::peer::{NodeName, Peer, RingParams};
use proto::slot::{SLOTS, Slot, SlotSet};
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
    /// When the search for the members began and ended, in monotonic time.
    begun: Duration,
    made: Duration,
    /// This host is the first one.
    pub(crate) hosts: Vec<Host>,
    /// All slots in ascending order.
    pub(crate) ranges: Vec<Range>,
    /// The slots that this host covers for hosts that clients cannot reach.
    adopted: SlotSet,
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
    is_adopted: bool,
}

impl Cluster {
    /// The newest map, however old it is.
    pub(crate) fn last(&self) -> Option<Arc<SlotMap>> {
        let map = self.map.read().unwrap_or_else(PoisonError::into_inner);
        map.as_ref().map(Arc::clone)
    }

    /// The slots that commands such as SCAN cover at the cluster port, given the `own` ones in the ring.
    pub(crate) fn covered(&self, own: &SlotSet) -> SlotSet {
        let map = self.last();
        let adopted = map.iter().flat_map(|it| it.adopted.iter());
        own.iter().chain(adopted).collect()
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
    /// hosts in its map, and each of them covers the slots for which the ring names it. The next host adopts
    /// the slots of a host without a port for others. In its own map, such a host has all slots.
    pub(crate) fn new(
        members: &[RingMember],
        on_probation: &BTreeSet<NodeName>,
        config: &Config,
        [begun, made]: [Duration; 2],
    ) -> Self {
        let mut map = Self {
            begun,
            made,
            hosts: vec![own_host(config, config.cluster_address)],
            ranges: Vec::new(),
            adopted: SlotSet::up_to(Slot::new(SLOTS - 1)),
        };
        let places = map.places(members, on_probation, config);
        // The positions after the last member belong to the first one.
        let wrapped = places.first().map(|first| Place {
            last: SLOTS - 1,
            ..*first
        });
        let (mut next, mut listed) = (0, BTreeSet::new());
        for (index, place) in places.iter().chain(&wrapped).enumerate() {
            if place.is_adopted && place.host == 0 {
                (next..=place.last).for_each(|slot| map.adopted.set(Slot::new(slot), true));
            }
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

    /// Whether the map has the ring as it is since its last change at this node.
    pub(crate) fn knows(&self, ring_changed_at: Duration) -> bool {
        ring_changed_at <= self.begun
    }

    pub(crate) fn is_old(&self, ring_changed_at: Duration, now: Duration) -> bool {
        self.ranges.is_empty() || !self.knows(ring_changed_at) || self.made + RENEWED_EVERY <= now
    }

    /// Whether clients may be redirected by it.
    fn is_useful(&self, ring_changed_at: Duration, now: Duration) -> bool {
        self.knows(ring_changed_at) && now < self.made + USEFUL_FOR
    }

    /// Adds the hosts of the members, and returns their places.
    fn places(
        &mut self,
        members: &[RingMember],
        on_probation: &BTreeSet<NodeName>,
        config: &Config,
    ) -> Vec<Place> {
        let mut known = BTreeMap::from([(config.advertise.as_str(), Some(0))]);
        let (mut arcs, is_hidden) = (Vec::new(), port_for_others(config) == 0);
        for member in members.iter().filter(|member| member.phase == "member") {
            let host = *known.entry(&member.node).or_insert_with(|| {
                self.hosts.push(host_of(member, config)?);
                Some(self.hosts.len() - 1)
            });
            let is_reliable = on_probation.iter().all(|it| it.as_str() != member.node);
            let server = host.filter(|host| *host == 0 || !is_hidden);
            arcs.extend(
                last_slot(&member.id).map(|last| (last, server.map(|it| (it, is_reliable)))),
            );
        }
        let mut heir = arcs
            .iter()
            .find_map(|(_, server)| *server)
            .unwrap_or((0, true));
        let mut places = Vec::from_iter(arcs.iter().rev().map(|&(last, server)| {
            heir = server.unwrap_or(heir);
            Place {
                host: heir.0,
                last,
                is_reliable: heir.1,
                is_adopted: server.is_none(),
            }
        }));
        places.reverse();
        places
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

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn member(id: &str, node: &str, cluster_port: u16) -> RingMember {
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

    pub(super) fn map(members: &[RingMember]) -> SlotMap {
        SlotMap::new(
            members,
            &BTreeSet::new(),
            &Config::defaults(),
            [Duration::ZERO; 2],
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
        // The third node has no port for others: the next host serves its slots.
        let owners = [0, 1, 1, 1];
        for slot in Slot::all() {
            let position = slot.position().to_string();
            let owner = members.iter().position(|member| member.id >= position);
            assert_eq!(map.host(slot), Some(owners[owner.unwrap_or(0)]), "{slot:?}");
        }
        let ends = map.ranges.windows(2);
        assert!(ends.clone().all(|pair| pair[0].last + 1 == pair[1].first));
        assert_eq!((map.ranges[0].first, ends.len()), (0, 2));
    }

    /// Regression: the map gave such slots to this host, and its SCAN left them out.
    #[test]
    fn a_host_covers_the_slots_that_it_has_in_the_map_for_hosts_without_a_port() {
        let members = [
            member("20", "127.0.0.1:7503", 0),
            member("40", "127.0.0.1:7501", 7701),
            member("80", "127.0.0.1:7503", 0),
            member("c0", "127.0.0.1:7502", 7702),
        ];
        let own = 0x0809..=0x1010;
        let mut hidden = Config::defaults();
        hidden.cluster_address = "127.0.0.2:7701".parse().unwrap();
        for (config, count) in [(Config::defaults(), 0x1fe0), (hidden, 0x4000)] {
            let cluster = Cluster::default();
            let map = cluster.renew(SlotMap::new(
                &members,
                &BTreeSet::new(),
                &config,
                [Duration::ZERO; 2],
            ));
            let covered = cluster.covered(&own.clone().map(Slot::new).collect());
            assert!(
                covered
                    .iter()
                    .eq(Slot::all().filter(|it| map.host(*it) == Some(0)))
            );
            assert_eq!(covered.iter().count(), count);
        }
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
            SlotMap::new(&members, &hosts, &Config::defaults(), [Duration::ZERO; 2]).ranges
        };
        let ends = Vec::from_iter(ranges(&names[1..2]).iter().map(|it| (it.last, it.host)));
        assert_eq!(ends, [(0, 1), (0x1010, 0), (0x3030, 2), (SLOTS - 1, 0)]);
        assert_eq!(ranges(&names), ranges(&[]));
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
