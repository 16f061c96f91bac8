//! Checks Kademlia's lookups in a quiet network against brute force.

use std::time::Duration;

use proto::kademlia::KademliaConfig;
use proto::peer::Peer;

use crate::papers::chapter::{Chapter, Gate};
use crate::papers::table::{Cell, Table};
use crate::ring_net::{Plan, RingNet};

/// The time in which the nodes of a placed ring fill their buckets.
pub(super) const SETTLE: Duration = Duration::from_secs(40);

/// The percentage of lookups that return exactly the k closest nodes, and their mean rounds.
pub(crate) fn check(net: &mut RingNet, k: usize, lookups: u32) -> (f64, f64) {
    let mut ids = Vec::from_iter(
        net.snapshots()
            .filter(|it| it.me.vnode() == 0)
            .map(|it| it.me.id()),
    );
    let asked = Vec::from_iter((0..lookups).map(|_| {
        let (host, target) = (net.any_member().expect("a ring"), net.any_position());
        (net.find_closest(host, target), target)
    }));
    net.run_to(net.now() + Duration::from_secs(10));
    let (mut exact, mut rounds) = (0, 0);
    for (ticket, target) in asked {
        let found = net.take_closest(ticket).unwrap_or_default();
        let (closest, ..) = ids.select_nth_unstable_by_key(k, |id| id.xor(&target));
        closest.sort_by_key(|id| id.xor(&target));
        exact += u32::from(
            found
                .closest
                .iter()
                .map(Peer::id)
                .eq(closest.iter().copied()),
        );
        rounds += found.rounds;
    }
    (
        100.0 * f64::from(exact) / f64::from(lookups),
        rounds as f64 / f64::from(lookups),
    )
}

pub(super) fn chapter(most: u32) -> Chapter {
    let mut chapter = Chapter::new("Kademlia in a quiet simulated network");
    let about =
        "Of 5,000 lookups, those that return exactly the 20 closest nodes, checked by brute force.";
    let mut table = Table::new(
        "closest",
        about,
        &[("nodes", ""), ("exact", "%"), ("mean rounds", "")],
    );
    let mut before = None;
    for nodes in [most / 100, most / 10, most]
        .into_iter()
        .filter(|it| *it >= 100)
    {
        eprintln!("{nodes} simulated nodes: the closest ones");
        let config = KademliaConfig::default();
        let mut net = RingNet::placed(
            Plan {
                kademlia: Some(config),
                handshakes: 0,
                ..Plan::production(1)
            },
            nodes,
        );
        net.run_to(net.now() + SETTLE);
        let (exact, rounds) = check(&mut net, config.k, 5_000);
        table.row([
            u64::from(nodes).into(),
            Cell::Figure(exact, 2),
            Cell::Figure(rounds, 2),
        ]);
        chapter.gates.push(Gate::at_least(
            format!("{nodes} nodes: exact, in percent"),
            exact,
            99.9,
        ));
        if let Some(before) = before.replace(rounds) {
            // A round gains between 3 and 10 bits, and ten times the nodes take 3.3 more.
            chapter.gates.push(Gate::between(
                format!("{nodes} nodes: rounds more than with a tenth"),
                rounds - before,
                0.33,
                1.1,
            ));
        }
    }
    chapter.tables.push(table);
    chapter
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring_net::Notice;

    fn plan(vnodes: u16, seed: u64) -> Plan {
        Plan {
            kademlia: Some(KademliaConfig {
                k: 6,
                refresh: SETTLE / 2,
                ..KademliaConfig::default()
            }),
            successors: 4,
            vnodes,
            handshakes: 0,
            strict_timers: true,
            ..Plan::production(seed)
        }
    }

    #[test]
    #[ignore = "long: 10,000 nodes"]
    fn lookups_are_exact_and_their_rounds_grow_with_the_logarithm() {
        let gates = chapter(10_000).gates;
        println!("{gates:#?}");
        assert!(gates.len() == 5 && gates.iter().all(Gate::is_met));
    }

    #[test]
    fn the_closest_nodes_and_the_owners_are_found_after_joins_kills_and_a_cut() {
        for vnodes in [1, 3] {
            let mut net = RingNet::empty(plan(vnodes, 1));
            let mut settle = |change: fn(&mut RingNet, u32)| {
                for host in 0..40 {
                    change(&mut net, host);
                    net.run_to(net.now() + Duration::from_millis(200));
                }
                net.run_to(net.now() + 3 * SETTLE);
            };
            settle(|net, _| _ = net.join());
            settle(|net, host| net.set_side(host, host as u8 % 2));
            settle(|net, host| net.set_side(host, 0));
            settle(|net, host| {
                if host % 8 == 0 {
                    net.crash(host, Notice::Keepalive);
                }
            });
            assert!(net.is_ideal() && net.snapshots().all(|it| it.fingers.is_empty()));
            for _ in 0..200 {
                let (host, target) = (net.any_member().unwrap(), net.any_position());
                net.look(host, 0, target, Duration::from_secs(5));
            }
            assert_eq!(check(&mut net, 6, 200).0, 100.0);
            assert_eq!(
                std::iter::from_fn(|| net.poll_ended())
                    .filter(|it| it.correct)
                    .count(),
                200
            );
        }
    }
}
