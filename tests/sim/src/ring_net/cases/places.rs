//! Rings whose hosts have as many virtual nodes as a new node takes.

use harness::circle::{PLACES, params};
use proto::chord::RoutingView;
use proto::peer::NodeName;
use proto::slot::{SLOTS, Slot as KeySlot};

use super::*;

fn usual(seed: u64, successors: u8) -> Plan {
    with_vnodes(PLACES, plan(seed, successors))
}

impl RingNet {
    fn views(&self) -> impl Iterator<Item = &RoutingView> {
        self.hosts
            .iter()
            .filter_map(Slot::up)
            .map(|host| &**host.ring.view())
    }

    /// Whether the published views have the true arcs, and the true next `hosts` hosts after each.
    fn has_places(&self, hosts: usize) -> bool {
        let mut circle: Vec<_> = self.views().flat_map(|view| &view.own).collect();
        circle.sort_by_key(|own| own.me.id());
        let count = circle.len();
        let is_right = |rank: usize| {
            let own = circle[rank];
            let after = (0..count).map(|step| &circle[(rank + step) % count].me);
            let listed = [&own.me].into_iter().chain(&own.successors);
            own.serving
                && own.predecessor.as_ref() == Some(&circle[(rank + count - 1) % count].me)
                && first_hosts(after, hosts + 1) == first_hosts(listed, hosts + 1)
        };
        count == self.snapshots().count() && (0..count).all(is_right)
    }

    /// Checks that the arcs are right within `limit_ms` of virtual time, and then all else.
    fn assert_heals(&mut self, event: &str, limit_ms: u64) {
        let start = self.now;
        let times =
            [(0, Duration::from_millis(limit_ms)), (2, seconds(20))].map(|(hosts, limit)| {
                while !self.has_places(hosts) {
                    assert!(
                        self.now < start + limit,
                        "{event}, {hosts} hosts, {}",
                        self.dump()
                    );
                    self.run(Duration::from_millis(20));
                }
                self.now - start
            });
        self.settle(seconds(20));
        println!(
            "{event}: arcs and holders {times:?}, ideal {:?}",
            self.now - start
        );
        self.run(seconds(5));
    }
}

fn first_hosts<'a>(peers: impl Iterator<Item = &'a Peer>, count: usize) -> Vec<&'a NodeName> {
    let mut seen = BTreeSet::new();
    peers
        .map(Peer::name)
        .filter(|it| seen.insert(*it))
        .take(count)
        .collect()
}

#[test]
fn a_lone_host_has_all_its_places_at_once() {
    let net = RingNet::boot(usual(0, 16), 1);
    assert!(net.has_places(2) && net.is_ideal());
}

#[test]
fn hosts_with_many_places_come_and_go_quickly() {
    for seed in seeds(2) {
        for successors in [16, 2] {
            let mut net = RingNet::boot(usual(seed, successors), 5);
            net.assert_heals("start", 3_000);
            net.start(5, &[0]);
            net.assert_heals("join", 500);
            net.kill(5);
            net.start(5, &[0]);
            net.assert_heals("restart", 1_500);
            net.leave(1, Notice::AtOnce);
            net.assert_heals("leave", 300);
            net.kill(2);
            net.assert_heals("kill", 300);
            net.silence(3);
            net.assert_heals("power cut", 4_000);
            net.kill(0);
            net.kill(4);
            net.assert_heals("two of three killed", 300);
        }
    }
}

#[test]
fn rings_with_many_places_merge() {
    for seed in seeds(2) {
        for minority in [1, 2] {
            let mut net = RingNet::boot(usual(seed, 16), 5);
            net.settle(seconds(20));
            (0..minority).for_each(|host| net.set_side(host, 1));
            net.run(seconds(20));
            (0..minority).for_each(|host| net.set_side(host, 0));
            net.assert_heals("merge", 20_000);
        }
    }
}

/// Two hosts with one place each, and host 2 with so many that it fills their lists.
fn uneven() -> RingNet {
    let mut net = RingNet::boot(plan(0, 4), 2);
    net.settle(seconds(10));
    net.plan.vnodes = 64;
    net.start(2, &[0]);
    net.assert_heals("uneven join", 1_000);
    net
}

#[test]
fn hosts_with_one_place_outlive_a_host_that_fills_their_lists() {
    let mut net = uneven();
    net.kill(2);
    net.assert_heals("uneven kill", 500);
}

/// The members of a ring of `hosts` hosts in their order, each with the number of its slots.
fn circle(set: usize, hosts: usize, places: u16) -> Vec<(Peer, usize)> {
    let params = params("chordite");
    let mut peers = Vec::new();
    for host in 1..=hosts {
        let name = NodeName::parse(&format!("10.0.{set}.{host}:7501")).unwrap();
        peers.extend((0..places).map(|vnode| (Peer::derive(&params, &name, vnode).unwrap(), 0)));
    }
    peers.sort_by_key(|(peer, _)| peer.id());
    for position in KeySlot::all().map(KeySlot::position) {
        let owner = peers.partition_point(|(peer, _)| peer.id() < position) % peers.len();
        peers[owner].1 += 1;
    }
    peers
}

#[test]
fn the_fullest_host_has_little_more_than_its_share() {
    for hosts in [3, 5, 10] {
        let fullest = |set| {
            let mut slots = BTreeMap::new();
            for (peer, count) in circle(set, hosts, PLACES) {
                *slots.entry(peer.name().clone()).or_insert(0) += count;
            }
            slots.into_values().max().unwrap()
        };
        let mut sets: Vec<usize> = (0..100).map(fullest).collect();
        sets.sort_unstable();
        let [median, worst] = [50, 99].map(|rank| (sets[rank] * hosts) as f64 / f64::from(SLOTS));
        println!("{hosts} hosts: median {median:.2} of the fair share, worst {worst:.2}");
        assert!(median <= 1.35);
    }
}

/// Virtual nodes do not change the mean loss. They make a loss more likely, and smaller.
#[test]
fn three_hosts_share_all_copies_of_few_slots() {
    for hosts in [5, 10, 30] {
        let triples = hosts * (hosts - 1) * (hosts - 2) / 6;
        let [one, many] = [1, PLACES].map(|places| {
            let groups = |set| {
                let circle = circle(set, hosts, places);
                let group = |rank| {
                    let after = circle.iter().cycle().skip(rank).map(|(peer, _)| peer);
                    BTreeSet::from_iter(first_hosts(after, 3))
                };
                let owners = (0..circle.len()).filter(|rank| circle[*rank].1 > 0);
                owners.map(group).collect::<BTreeSet<_>>().len()
            };
            let groups = (0..20).map(groups).sum::<usize>() as f64 / 20.0;
            let (chance, loss) = (100.0 * groups / triples as f64, 100.0 / groups);
            println!("3 of {hosts}, {places} places: {chance:.1} % lose {loss:.2} % of the slots");
            loss
        });
        assert!(many < 0.6 * one);
    }
}
