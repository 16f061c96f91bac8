//! Fingers and buckets by proximity, and hedges, in rings whose hosts differ in distance or do not.

use std::time::Duration;

use proto::kademlia::KademliaConfig;

use crate::overlays::closest;
use crate::ring_net::host::Slot;
use crate::ring_net::{Delay, Notice, Plan, RingNet, Variant};

/// A ring with short lists and few fingers, whose hosts have had time to choose them.
fn settled(plan: Plan, variant: Variant) -> RingNet {
    let plan = Plan {
        successors: 8,
        finger_bits: 2,
        strict_timers: true,
        ..plan
    };
    let mut net = RingNet::placed_with(plan, variant, HOSTS);
    net.run_to(net.now() + Duration::from_secs(60));
    net.set_handshakes(0);
    net
}

fn plain() -> Variant {
    Variant::default()
}

/// The latencies of lookups in ascending order. All of them have to name the true owner.
fn latencies(net: &mut RingNet) -> Vec<Duration> {
    for _ in 0..1_000 {
        let (host, target) = (net.any_member().unwrap(), net.any_position());
        net.look(host, 0, target, Duration::from_secs(30));
    }
    net.run_to(net.now() + Duration::from_secs(30));
    let ended = Vec::from_iter(std::iter::from_fn(|| net.poll_ended()));
    assert_eq!(ended.iter().filter(|it| it.correct).count(), 1_000);
    let mut latencies = Vec::from_iter(ended.iter().map(|it| it.at - it.began));
    latencies.sort_unstable();
    latencies
}

fn fingers(net: &RingNet) -> Vec<Vec<proto::peer::Peer>> {
    net.snapshots().map(|it| it.fingers).collect()
}

fn pings(net: &RingNet) -> u64 {
    net.traffic()
        .upkeep()
        .get("Ping")
        .map_or(0, |it| it.messages)
}

#[test]
fn near_fingers_shorten_lookups_and_change_no_successor() {
    let [mut plain, mut near] =
        [plain(), Variant::PRODUCTION].map(|it| settled(Plan::production(1), it));
    let [before, after] = [&mut plain, &mut near].map(|it| latencies(it)[500]);
    assert!(after < before * 3 / 4, "{after:?} after {before:?}");
    assert!(near.is_ideal());
    assert!(pings(&near) > 0 && pings(&plain) == 0);
}

#[test]
fn a_ring_without_differences_in_distance_keeps_its_fingers_and_stops_probing() {
    let plan = Plan {
        delay: Delay::Uniform(Duration::from_micros(200)),
        ..Plan::production(1)
    };
    let [plain, mut near] = [plain(), Variant::PRODUCTION].map(|it| settled(plan.clone(), it));
    assert_eq!(fingers(&near), fingers(&plain));
    let probes = near
        .hosts
        .iter()
        .filter_map(Slot::up)
        .map(|it| it.ring.probes());
    assert_eq!(probes.max(), Some(16));
    near.count_anew();
    for _ in 0..10 {
        let host = near.any_member().unwrap();
        near.crash(host, Notice::AtOnce);
    }
    near.run_to(near.now() + Duration::from_secs(200));
    assert_eq!(pings(&near), 0);
}

#[test]
fn silent_fingers_are_replaced() {
    let mut net = settled(Plan::production(1), Variant::PRODUCTION);
    let silent = Vec::from_iter((0..HOSTS).step_by(10).map(|host| {
        net.crash(host, Notice::Never);
        net.names.of(host)
    }));
    net.run_to(net.now() + Duration::from_secs(400));
    let all = fingers(&net).concat();
    assert!(all.len() > 5 * HOSTS as usize);
    assert_eq!(all.iter().find(|it| silent.contains(it.name())), None);
    latencies(&mut net);
}

#[test]
fn hedges_spare_lookups_the_wait_for_a_paused_finger() {
    let [waiting, hedged] = [true, false].map(|lacks_hedges| {
        let plan = Plan {
            delay: Delay::Pairs(Duration::from_millis(4)),
            ..Plan::production(1)
        };
        let mut net = settled(
            plan,
            Variant {
                lacks_hedges,
                ..Variant::PRODUCTION
            },
        );
        latencies(&mut net);
        net.count_anew();
        (0..HOSTS).step_by(10).for_each(|host| net.pause(host));
        for _ in 0..1_000 {
            let (host, target) = (net.any_member().unwrap(), net.any_position());
            net.look(host, 0, target, Duration::from_secs(1));
        }
        net.run_to(net.now() + Duration::from_millis(45));
        let ended = std::iter::from_fn(|| net.poll_ended()).filter(|it| it.correct);
        (ended.count(), net.traffic().hedges)
    });
    assert!(hedged.0 > waiting.0 + 50, "{hedged:?} after {waiting:?}");
    assert!(
        waiting.1 == 0 && (50..500).contains(&hedged.1),
        "{hedged:?}"
    );
}

#[test]
fn buckets_prefer_near_contacts_and_still_lead_to_the_closest_nodes() {
    let config = KademliaConfig {
        k: 8,
        ..KademliaConfig::default()
    };
    let plan = Plan {
        kademlia: Some(config),
        ..Plan::production(1)
    };
    let [mut plain, mut near] = [plain(), Variant::PRODUCTION].map(|it| settled(plan.clone(), it));
    let [before, after] = [&mut plain, &mut near].map(|net| {
        latencies(net);
        let pairs = Vec::from_iter((0..HOSTS).flat_map(|host| {
            let table = net.hosts[host as usize].up().unwrap().routers[0]
                .kademlia()
                .unwrap()
                .table();
            let (first, _) = table.buckets().next().unwrap();
            Vec::from_iter(first.iter().map(|it| (host, net.names.find(it.name()))))
        }));
        pairs
            .iter()
            .map(|it| net.delay(it.0, it.1))
            .sum::<Duration>()
            / pairs.len() as u32
    });
    assert!(after < before * 4 / 5, "{after:?} after {before:?}");
    assert!(closest::check(&mut near, config.k, 300).0 > 99.0);
}

const HOSTS: u32 = 200;
