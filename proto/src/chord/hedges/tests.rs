//! The choice of hops by their round trips, mostly at a router whose best hop stops answering.

use std::sync::Arc;

use super::*;
use crate::chord::sample::{params, sorted_peers};
use crate::chord::{OwnMember, Router, RouterConfig, RouterOutput, RoutingView};
use crate::message::{LookupMode, Message, NextHopAnswer, RequestId, RequestIds};
use crate::peer::{NodeName, Peer};
use crate::time::Now;

fn at(ms: u64) -> Now {
    Now {
        mono: Duration::from_millis(1_000 + ms),
        wall_ms: 0,
    }
}

/// The first member knows the next five. The best hop to the eighth is the sixth.
fn router(is_on: bool) -> (Router, Vec<Peer>) {
    let peers = sorted_peers(&params(2), 10);
    let config = RouterConfig::new(params(2), peers[0].name().clone());
    let mut router = Router::new(config, RequestIds::new(0, 2, 0), 1);
    let own = OwnMember {
        me: peers[0].clone(),
        predecessor: Some(peers[9].clone()),
        successors: peers[1..3].to_vec(),
        serving: true,
    };
    router.set_view(Arc::new(RoutingView::new(
        1,
        vec![own],
        peers[1..6].to_vec(),
    )));
    router.set_hedging(is_on);
    router.note_round_trip(peers[5].name(), Duration::from_millis(10), at(0));
    (router, peers)
}

fn look(router: &mut Router, peers: &[Peer], mode: LookupMode) {
    router.lookup(1, peers[7].id(), mode, None, at(5_000).mono, at(0));
}

fn asks(router: &mut Router) -> Vec<(NodeName, RequestId)> {
    let outputs = std::iter::from_fn(|| router.poll_output());
    let ask = |output| match output {
        RouterOutput::Ask { to, request, .. } => Some((to, request)),
        _ => None,
    };
    outputs.filter_map(ask).collect()
}

fn receivers(router: &mut Router, ms: u64) -> Vec<NodeName> {
    router.handle_timeout(at(ms));
    asks(router).into_iter().map(|it| it.0).collect()
}

#[test]
fn a_late_hop_gets_one_hedge_and_its_timeout_no_second_one() {
    for mode in [LookupMode::Recursive, LookupMode::Iterative] {
        let (mut router, peers) = router(true);
        look(&mut router, &peers, mode);
        assert_eq!(receivers(&mut router, 19), [peers[5].name().clone()]);
        assert_eq!(receivers(&mut router, 20), [peers[4].name().clone()]);
        assert_eq!(receivers(&mut router, 100), []);
        assert_eq!(router.hedges(), 1);
    }
}

#[test]
fn without_hedges_the_lookup_waits_for_the_timeout() {
    let (mut router, peers) = router(false);
    look(&mut router, &peers, LookupMode::Recursive);
    assert_eq!(receivers(&mut router, 49), [peers[5].name().clone()]);
    assert_eq!(receivers(&mut router, 50), [peers[4].name().clone()]);
    assert_eq!(router.hedges(), 0);
}

#[test]
fn a_late_shard_gives_its_hops_more_time() {
    for mode in [LookupMode::Recursive, LookupMode::Iterative] {
        let (mut router, peers) = router(false);
        router.set_lateness(Duration::from_millis(300));
        look(&mut router, &peers, mode);
        assert_eq!(receivers(&mut router, 349), [peers[5].name().clone()]);
        assert_eq!(receivers(&mut router, 350), [peers[4].name().clone()]);
    }
}

#[test]
fn hedges_are_a_tenth_of_the_hops() {
    let (mut router, peers) = router(true);
    (0..200).for_each(|_| look(&mut router, &peers, LookupMode::Recursive));
    asks(&mut router);
    // The saved credit gives ten, and their own hops one more.
    assert_eq!(receivers(&mut router, 20).len(), 11);
}

#[test]
fn an_iterative_lookup_follows_only_the_first_of_two_answers() {
    let (mut router, peers) = router(true);
    look(&mut router, &peers, LookupMode::Iterative);
    router.handle_timeout(at(20));
    let mut next = Vec::new();
    for ((from, id), closer) in asks(&mut router).into_iter().rev().zip([6, 7]) {
        let answer = Message::NextHopAnswer(NextHopAnswer::Closer(vec![peers[closer].clone()]));
        router.handle_answer(id, &from, &answer, at(25)).unwrap();
        next.extend(receivers(&mut router, 25));
    }
    assert_eq!(next, [peers[6].name().clone()]);
}

#[test]
fn an_iterative_lookup_takes_the_answer_of_an_owner_after_its_timeout() {
    let (mut router, peers) = router(false);
    router.lookup(
        1,
        peers[5].id().plus_pow2(0),
        LookupMode::Iterative,
        None,
        at(5_000).mono,
        at(0),
    );
    let (from, id) = asks(&mut router).remove(0);
    assert_eq!(receivers(&mut router, 50).len(), 1);
    let (owner, predecessor) = (peers[5].clone(), None);
    let answer = Message::NextHopAnswer(NextHopAnswer::Owner { owner, predecessor });
    router.handle_answer(id, &from, &answer, at(60)).unwrap();
    assert!(matches!(
        router.poll_output(),
        Some(RouterOutput::Done { result: Ok(_), .. })
    ));
    assert!(router.walks.is_empty());
}

#[test]
fn a_third_way_is_taken_only_when_the_hop_and_its_hedge_have_both_failed() {
    let (mut router, peers) = router(true);
    look(&mut router, &peers, LookupMode::Recursive);
    assert_eq!(receivers(&mut router, 20).len(), 2);
    router.handle_unreachable(peers[4].name(), at(21));
    assert_eq!(router.poll_output(), None);
    assert_eq!(receivers(&mut router, 50), [peers[3].name().clone()]);
}

/// The list of this router spans six members, and so probably do those of the two before the target.
#[test]
fn the_nearest_member_that_knows_the_owner_gets_a_lookup() {
    let peers = sorted_peers(&params(6), 40);
    let own = OwnMember {
        me: peers[0].clone(),
        predecessor: Some(peers[39].clone()),
        successors: peers[1..7].to_vec(),
        serving: true,
    };
    let view = Arc::new(RoutingView::new(1, vec![own], peers[1..12].to_vec()));
    let target = peers[11].id().plus_pow2(0);
    assert!(
        view.approaching(&target, 6)
            .take(2)
            .eq([&peers[11], &peers[10]])
    );
    for (has_proximity, chosen) in [(false, 11), (true, 10)] {
        let config = RouterConfig::new(params(6), peers[0].name().clone());
        let mut router = Router::new(config, RequestIds::new(0, 2, 0), 1);
        router.set_view(Arc::clone(&view));
        if has_proximity {
            router.use_proximity();
        }
        for (peer, ms) in [(1, 1), (10, 10), (11, 50)] {
            router.note_round_trip(peers[peer].name(), Duration::from_millis(ms), at(0));
        }
        router.lookup(
            1,
            target,
            LookupMode::Recursive,
            None,
            at(5_000).mono,
            at(0),
        );
        assert_eq!(receivers(&mut router, 0), [peers[chosen].name().clone()]);
    }
}
