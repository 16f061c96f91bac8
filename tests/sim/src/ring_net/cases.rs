//! Cases of whole rings, each with several seeds: they form, heal, merge and find owners. A seed
//! that has failed once fails every time.

mod absences;
mod founding;
mod places;
mod proximity;
mod refusals;

use std::collections::BTreeSet;

use proto::chord::{Chord, FingerTable, Pointers, Ring};
use proto::message::RequestIds;

use super::host::{index, name};
use super::life::TAG_RING;
use super::*;

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// The seeds of a test: `few` of them, or as many as `CHORDITE_SEEDS` says.
fn seeds(few: u64) -> std::ops::Range<u64> {
    let wanted = std::env::var("CHORDITE_SEEDS")
        .ok()
        .and_then(|seeds| seeds.parse().ok());
    0..wanted.unwrap_or(few)
}

/// Production nodes in one data centre: messages take about a millisecond.
fn plan(seed: u64, successors: u8) -> Plan {
    Plan {
        successors,
        delay: Delay::Uniform(Duration::from_micros(1200)),
        handshakes: 0,
        strict_timers: true,
        ..Plan::production(seed)
    }
}

fn with_vnodes(vnodes: u16, plan: Plan) -> Plan {
    Plan { vnodes, ..plan }
}

impl RingNet {
    /// `count` hosts started at the same moment; all but host 0 join through host 0.
    fn boot(plan: Plan, count: u32) -> Self {
        let mut net = Self::empty(plan);
        for index in (0..count).rev() {
            net.start(index, if index == 0 { &[] } else { &[0] });
        }
        net
    }

    /// Two hosts with two virtual nodes each, which form two rings: virtual node 0 of each host
    /// with virtual node 1 of the other.
    fn cross(&mut self, one: u32, two: u32) {
        let now = self.time();
        for (host, other) in [(one, two), (two, one)] {
            let member = |vnode: u16| {
                let peer = |host, vnode| Peer::derive(&self.params, &name(host), vnode).unwrap();
                let partner = peer(other, 1 - vnode);
                let pointers = Pointers {
                    predecessor: Some(partner.clone()),
                    successors: vec![partner],
                    fingers: FingerTable::new(self.plan.finger_bits),
                };
                let ids = RequestIds::new(0, TAG_RING, vnode);
                let config = self.config(vec![name(one), name(two)]);
                let me = peer(host, vnode);
                Chord::placed(config, ids, me, u64::from(vnode), pointers, now)
            };
            let ring = Ring::of(vec![member(0), member(1)]);
            self.install(ring);
            self.pump(host);
        }
    }

    fn host(&mut self, index: u32) -> &mut Host {
        match &mut self.hosts[index as usize] {
            Slot::Up(host) => host,
            Slot::Gone(_) => panic!("host {index} is down"),
        }
    }

    /// `count` hosts in the order of their ids.
    fn peers(&self, count: u32) -> Vec<Peer> {
        let peer = |index| Peer::derive(&self.params, &name(index), 0).unwrap();
        let mut peers: Vec<_> = (0..count).map(peer).collect();
        peers.sort_by_key(Peer::id);
        peers
    }

    /// The numbers of all hosts, also of those that are down, in the order of their ids.
    fn order(&self) -> Vec<u32> {
        let peers = self.peers(self.hosts.len() as u32);
        peers.iter().map(|peer| index(peer.name())).collect()
    }

    /// Kills the process: every host that has a link to it sees the link break at once.
    fn kill(&mut self, host: u32) {
        self.crash(host, Notice::AtOnce);
    }

    /// Cuts the power of the host: no other host sees a link break.
    fn silence(&mut self, host: u32) {
        self.crash(host, Notice::Never);
        self.set_side(host, u8::MAX);
    }

    /// `host` leaves the ring, but its process runs on.
    fn retire(&mut self, host: u32) {
        let now = self.time();
        self.host(host).ring.leave(now);
        self.pump(host);
    }

    fn run(&mut self, span: Duration) {
        self.run_to(self.now + span);
    }

    /// Runs until every virtual node is a member and its pointers are ideal.
    fn settle(&mut self, within: Duration) -> Duration {
        let start = self.now;
        while !(self.snapshots().all(|it| it.phase == Phase::Member) && self.is_ideal()) {
            let is_late = self.now >= start + within;
            assert!(!is_late, "not ideal after {within:?}, {}", self.dump());
            self.run(Duration::from_millis(50));
        }
        self.now - start
    }

    /// Every host looks up `targets` random positions. Checks the owners found and returns all
    /// results.
    fn look_everywhere(&mut self, targets: usize, mode: LookupMode) -> Vec<LookupResult> {
        let count = self.hosts.len() as u32;
        let hosts: Vec<_> = (0..count).filter(|host| self.is_up(*host)).collect();
        for host in &hosts {
            for _ in 0..targets {
                let target = self.any_position();
                self.look_by(mode, *host, 0, target, seconds(5));
            }
        }
        self.run(Duration::from_millis(5500));
        let ended: Vec<_> = std::iter::from_fn(|| self.poll_ended()).collect();
        let expected = hosts.len() * targets;
        assert_eq!(ended.len(), expected, "every lookup ends by its deadline");
        // A cached owner may be outdated: it would answer `NotOwner` when it is asked.
        let is_cached = |it: &Ended| it.result.as_ref().is_ok_and(|found| found.route.cached);
        for it in ended.iter().filter(|it| it.result.is_ok()) {
            assert!(it.correct || is_cached(it), "{it:?}, {}", self.dump());
        }
        ended.into_iter().map(|it| it.result).collect()
    }

    fn assert_all_found(&mut self, targets: usize, mode: LookupMode) {
        for result in self.look_everywhere(targets, mode) {
            assert!(result.is_ok(), "{result:?}, {}", self.dump());
        }
    }

    /// Messages of each node and second during `span`, in which nothing happens.
    fn idle_rate(&mut self, span: Duration) -> f64 {
        self.count_anew();
        self.run(span);
        let messages = Traffic::sum(self.traffic().upkeep()).messages as f64;
        let rate = messages / span.as_secs_f64() / self.members() as f64;
        println!("idle: {rate} messages a second and node");
        rate
    }

    fn dump(&self) -> String {
        let mut lines = format!("seed {}", self.plan.seed);
        for member in self.snapshots() {
            let (phase, me, before) = (member.phase, member.me, member.predecessor);
            let list = &member.successors[..member.successors.len().min(4)];
            lines += &format!("\n{phase:?} {me:?} pred {before:?} succ {list:?}");
        }
        lines
    }
}

#[test]
fn rings_form_with_all_started_at_once() {
    for seed in seeds(2) {
        for count in [1, 2, 3, 5, 8, 17, 18, 32] {
            let mut net = RingNet::boot(plan(seed, 16), count);
            let took = net.settle(seconds(20));
            println!(
                "seed {seed}: {count} nodes ideal after {took:?}, {} events",
                net.events()
            );
            net.assert_all_found(8, LookupMode::Cached);
        }
    }
}

#[test]
fn short_lists_form_rings_too() {
    for seed in seeds(2) {
        for (successors, count) in [(1, 2), (1, 5), (2, 3), (2, 8), (3, 20)] {
            let mut net = RingNet::boot(plan(seed, successors), count);
            net.settle(seconds(30));
            net.assert_all_found(8, LookupMode::Recursive);
        }
    }
}

#[test]
fn nodes_join_one_after_the_other() {
    for seed in seeds(2) {
        let mut net = RingNet::empty(plan(seed, 3));
        net.start(0, &[]);
        for index in 1..10 {
            net.run(seconds(1));
            net.start(index, &[99, index - 1]);
        }
        net.settle(seconds(20));
        net.assert_all_found(8, LookupMode::Cached);
    }
}

#[test]
fn virtual_nodes_share_their_host() {
    for seed in seeds(3) {
        let mut net = RingNet::boot(with_vnodes(4, plan(seed, 16)), 6);
        net.settle(seconds(40));
        net.assert_all_found(8, LookupMode::Traced);
    }
}

#[test]
fn killed_host_takes_all_its_virtual_nodes_along() {
    for seed in seeds(2) {
        let mut net = RingNet::boot(with_vnodes(4, plan(seed, 16)), 6);
        net.settle(seconds(40));
        net.kill(1 + seed as u32 % 5);
        net.run(seconds(3));
        net.assert_all_found(10, LookupMode::Recursive);
        net.settle(seconds(20));
    }
}

/// All other hosts die, so that each virtual node of the last one loses all neighbours. No other
/// host can help them to find each other.
#[test]
fn virtual_nodes_that_lose_all_others_find_each_other() {
    for seed in seeds(4) {
        let mut net = RingNet::boot(with_vnodes(3, plan(seed, 2)), 4);
        net.settle(seconds(40));
        for host in 1..4 {
            net.kill(host);
        }
        net.settle(seconds(30));
    }
}

/// Found by simulation: a virtual node without neighbours kept asking another one of its host for a
/// place that it could not give. Meanwhile it believed that it owned every position.
#[test]
fn a_lonely_virtual_node_finds_back_by_way_of_its_siblings() {
    for seed in seeds(6) {
        let plan = with_vnodes(2, plan(seed, 3));
        let mut net = RingNet::boot(plan, 8);
        net.settle(seconds(40));
        // Virtual node 1 of host 7 loses all successors, virtual node 0 keeps its own.
        let lists: Vec<_> = net
            .host(7)
            .ring
            .snapshots()
            .map(|it| it.successors)
            .collect();
        let hosts = |vnode: usize| lists[vnode].iter().map(|peer| index(peer.name()));
        let lost: BTreeSet<_> = hosts(1).collect();
        assert!(!lost.contains(&7) && hosts(0).all(|host| !lost.contains(&host)));
        lost.into_iter().for_each(|host| net.silence(host));
        net.settle(seconds(45));
    }
}

/// Found by simulation: after a partition two hosts formed two rings, each with one virtual node of
/// either host. No lookup could find this out, because each host answered it itself.
#[test]
fn two_rings_through_the_same_hosts_become_one() {
    let plan = with_vnodes(2, plan(1, 2));
    let mut net = RingNet::empty(plan);
    // On the circle, the virtual nodes of these hosts alternate.
    net.cross(0, 5);
    assert!(!net.is_ideal());
    net.settle(seconds(10));
}

#[test]
fn lookups_of_every_mode_find_the_owner() {
    for mode in [
        LookupMode::Cached,
        LookupMode::Recursive,
        LookupMode::Iterative,
    ] {
        let plan = plan(1, 2);
        RingNet::placed(plan, 64).assert_all_found(16, mode);
    }
    let mut net = RingNet::placed(plan(1, 2), 64);
    for result in net.look_everywhere(8, LookupMode::Traced) {
        let found = result.unwrap();
        assert_eq!(found.path.last(), Some(&found.owner));
        assert_eq!(found.path.len(), usize::from(found.route.rpcs).max(1));
    }
}

#[test]
fn second_lookup_of_an_arc_costs_one_hop() {
    let mut net = RingNet::placed(plan(1, 2), 64);
    let target = Id::from_high(0x1234_5678_9abc_def0);
    let mut look = || {
        net.look_by(LookupMode::Cached, 3, 0, target, seconds(5));
        net.run(seconds(1));
        net.poll_ended().unwrap().result.unwrap()
    };
    let (first, second) = (look(), look());
    assert_eq!(first.owner, second.owner);
    assert!(second.route.cached && second.route.rpcs == 1 && !first.route.cached);
    let router = &mut net.host(3).routers[0];
    assert_eq!(router.cached(&target), Some(&first.owner));
    router.forget(&target);
    assert_eq!(router.cached(&target), None);
}

/// Stoica et al. 2003, section V-C: about ½·log2 N − 0.13 forwards with base 2 and a list of one.
#[test]
fn mean_path_is_half_the_logarithm() {
    let plan = Plan {
        finger_bits: 1,
        direct: false,
        ..plan(1, 1)
    };
    let mut net = RingNet::placed(plan, 256);
    let results = net.look_everywhere(40, LookupMode::Recursive);
    let forwards = |rpcs: u8| f64::from(rpcs.saturating_sub(1));
    let total: f64 = results
        .iter()
        .map(|r| forwards(r.as_ref().unwrap().route.rpcs))
        .sum();
    let mean = total / results.len() as f64;
    println!("mean forwards {mean}");
    assert!((3.6..4.2).contains(&mean), "{mean}");
}

#[test]
fn killed_nodes_are_routed_around_in_three_intervals() {
    for seed in seeds(2) {
        for neighbours in [1, 2] {
            let mut net = RingNet::placed(plan(seed, 16), 8);
            net.run(seconds(3));
            let order = net.order();
            let first = seed as usize % 8;
            for step in 0..neighbours {
                net.kill(order[(first + step) % 8]);
            }
            net.run(seconds(3));
            let before = net.now;
            net.assert_all_found(10, LookupMode::Recursive);
            assert!(net.now - before < seconds(6));
            net.settle(seconds(20));
        }
    }
}

#[test]
fn lookups_during_a_crash_end_in_time_and_find_the_owner() {
    for seed in seeds(3) {
        let mut net = RingNet::placed(plan(seed, 4), 24);
        net.run(seconds(3));
        let order = net.order();
        net.kill(order[5]);
        net.kill(order[6]);
        net.silence(order[15]);
        net.assert_all_found(10, LookupMode::Recursive);
    }
}

#[test]
fn power_loss_without_notice_is_survived() {
    for seed in seeds(3) {
        let mut net = RingNet::placed(plan(seed, 3), 10);
        net.run(seconds(3));
        let order = net.order();
        net.silence(order[2]);
        net.silence(order[3]);
        net.settle(seconds(30));
        net.assert_all_found(6, LookupMode::Cached);
    }
}

#[test]
fn killed_node_that_restarts_is_a_member_again() {
    for seed in seeds(3) {
        for pause in [0, 1, 10] {
            let mut net = RingNet::boot(plan(seed, 16), 5);
            net.settle(seconds(20));
            net.kill(3);
            net.run(seconds(pause));
            net.start(3, &[0]);
            net.settle(seconds(20));
            net.assert_all_found(4, LookupMode::Cached);
        }
    }
}

/// The first node of a ring has no bootstrapper. After a restart it is a ring of its own until the
/// others, which remember it, look themselves up through it.
#[test]
fn blank_node_that_restarts_is_merged() {
    for seed in seeds(3) {
        let mut net = RingNet::boot(plan(seed, 16), 5);
        net.settle(seconds(20));
        net.kill(0);
        net.run(seconds(10));
        net.start(0, &[]);
        let took = net.settle(seconds(60));
        println!("seed {seed}: blank restart merged after {took:?}");
    }
}

#[test]
fn all_but_one_die_and_it_serves_alone() {
    for seed in seeds(5) {
        let mut net = RingNet::boot(plan(seed, 16), 4);
        net.settle(seconds(20));
        for index in [0, 1, 3] {
            net.kill(index);
        }
        net.run(seconds(3));
        net.assert_all_found(10, LookupMode::Cached);
    }
}

#[test]
fn halves_of_a_partition_become_one_ring_again() {
    for seed in seeds(2) {
        for (count, successors) in [(2, 16), (8, 16), (16, 3), (32, 4)] {
            let mut net = RingNet::placed(plan(seed, successors), count);
            net.run(seconds(3));
            for host in 0..count {
                let is_far = if seed % 2 == 0 {
                    host % 2 == 0
                } else {
                    host < count / 2
                };
                net.set_side(host, u8::from(is_far));
            }
            net.run(seconds(60));
            (0..count).for_each(|host| net.set_side(host, 0));
            let took = net.settle(seconds(120));
            println!("seed {seed}: {count} nodes merged after {took:?}");
            net.assert_all_found(4, LookupMode::Recursive);
        }
    }
}

#[test]
fn paused_node_comes_back_into_the_ring() {
    for seed in seeds(2) {
        for broken in [false, true] {
            let mut net = RingNet::boot(plan(seed, 4), 5);
            net.settle(seconds(20));
            let paused = seed as u32 % 5;
            net.pause(paused);
            net.run(seconds(20));
            net.resume(paused, broken);
            let took = net.settle(seconds(10));
            println!("seed {seed}: resumed ({broken}) after {took:?}");
            net.assert_all_found(4, LookupMode::Recursive);
        }
    }
}

#[test]
fn leaving_is_quick_and_leaves_one_ring() {
    for seed in seeds(3) {
        let mut net = RingNet::placed(plan(seed, 3), 8);
        net.run(seconds(3));
        let leaver = seed as u32 % 8;
        net.retire(leaver);
        net.run(Duration::from_millis(100));
        assert!(net.host(leaver).ring.has_left());
        net.kill(leaver);
        net.assert_all_found(6, LookupMode::Recursive);
        net.settle(seconds(10));
    }
}

/// Found by the simulation of Table III: the predecessor of a leaver asked the leaver once more,
/// because the successor still named it. Until that request timed out, the leaver's arc had no
/// owner.
#[test]
fn the_arc_of_a_leaver_has_an_owner_at_once_even_if_its_host_is_silent() {
    for seed in seeds(5) {
        let mut net = RingNet::placed(plan(seed, 16), 8);
        net.run(seconds(3));
        let order = net.order();
        net.retire(order[3]);
        while !net.host(order[3]).ring.has_left() {
            net.run(Duration::from_micros(50));
        }
        net.silence(order[3]);
        net.run(Duration::from_millis(20));
        let successor = net.host(order[4]).ring.snapshots().next().unwrap();
        assert_eq!(index(successor.predecessor.unwrap().name()), order[2]);
    }
}

/// Found by the simulation of churn: a member that was notified by a new predecessor first asked
/// the old one. It had never measured the round trip to it, so it waited seven seconds. Now a
/// member checks a silent predecessor by itself, with the timeout that other peers need.
#[test]
fn the_arc_of_a_silent_member_has_an_owner_within_seconds() {
    for seed in seeds(5) {
        let mut net = RingNet::placed(plan(seed, 16), 8);
        net.run(seconds(10));
        let order = net.order();
        net.silence(order[3]);
        net.run(seconds(5));
        let successor = net.host(order[4]).ring.snapshots().next().unwrap();
        assert_eq!(
            index(successor.predecessor.unwrap().name()),
            order[2],
            "seed {seed}"
        );
    }
}

#[test]
fn all_can_leave_at_once() {
    let mut net = RingNet::boot(plan(1, 16), 5);
    net.settle(seconds(20));
    for host in 0..5 {
        net.retire(host);
        net.run(Duration::from_millis(1));
    }
    net.run(seconds(3));
    assert!((0..5).all(|host| net.host(host).ring.has_left()));
}

/// Checks the invariant after every single change, while nodes join and die.
#[test]
fn invariant_holds_under_churn() {
    for seed in seeds(2) {
        let mut net = RingNet::placed(plan(seed, 3), 10);
        net.be_strict();
        for step in 0..8 {
            let before = net.order();
            let victim = before[(seed as usize * 7 + step as usize * 3) % before.len()];
            net.start(10 + 2 * step, &[step, 9]);
            net.start(11 + 2 * step, &[step, 9]);
            if net.is_up(victim) && victim != 9 && step % 2 == 1 {
                net.kill(victim);
            }
            net.run(seconds(1 + seed % 4));
        }
        net.settle(seconds(30));
        net.assert_all_found(3, LookupMode::Recursive);
    }
}

#[test]
fn idle_ring_is_quiet() {
    let mut net = RingNet::boot(plan(1, 16), 5);
    net.settle(seconds(20));
    net.run(seconds(30));
    let rate = net.idle_rate(seconds(100));
    assert!(rate < 4.0, "{rate}");
}

#[test]
fn large_idle_ring_is_quiet() {
    let mut net = RingNet::placed(plan(1, 8), 64);
    net.run(seconds(100));
    let rate = net.idle_rate(seconds(50));
    assert!(rate < 4.0, "{rate}");
}

/// Fingers found by lookups are the same as those computed from the list of members.
#[test]
fn fingers_converge_to_the_ideal() {
    for bits in [1, 4] {
        let plan = Plan {
            finger_bits: bits,
            ..plan(3, 2)
        };
        let mut net = RingNet::boot(plan, 32);
        net.settle(seconds(40));
        net.run(seconds(240));
        let peers = net.peers(32);
        for member in net.snapshots() {
            let ideal = FingerTable::ideal(bits, &member.me, &peers, 2);
            let ideal: Vec<Peer> = ideal.distinct().cloned().collect();
            assert_eq!(member.fingers, ideal);
        }
    }
}

/// All nodes have the same list of bootstrappers and start in different orders. The first one in
/// the list that is up starts the ring, and the others join it.
#[test]
fn nodes_with_the_same_bootstrappers_form_one_ring() {
    for seed in 0..20 {
        let orders = [[0, 1, 2, 3], [3, 2, 1, 0], [2, 0, 3, 1]];
        for (order, pause) in orders.iter().zip([0, 300, 2500]) {
            let mut net = RingNet::empty(plan(seed, 16));
            // Twice: the second time after a power cut of the whole ring.
            for _ in 0..2 {
                for host in order {
                    net.start(*host, &[0, 1, 2]);
                    net.run(Duration::from_millis(pause));
                }
                let took = net.settle(seconds(10));
                println!("seed {seed}, {order:?} every {pause} ms: {took:?}");
                order.iter().for_each(|host| net.silence(*host));
            }
        }
    }
}

/// The first two bootstrappers are down, so the third one starts the ring.
#[test]
fn the_first_bootstrapper_that_is_up_starts_the_ring() {
    for seed in 0..5 {
        let mut net = RingNet::empty(plan(seed, 16));
        for host in [4, 2, 3] {
            net.start(host, &[0, 1, 2]);
        }
        net.settle(seconds(12));
    }
}
