//! One node, whose contacts all fall into its first bucket. The simulator tests whole networks.

use super::*;
use crate::peer::RingParams;

const NOW: Duration = Duration::from_secs(100);

fn node(k: usize) -> (Kademlia, Vec<Peer>) {
    let params = RingParams {
        ring: "test".into(),
        successors: 1,
        virtual_nodes_max: 1,
        value_max: 1,
    };
    let mut peers = (1..).map(|port| {
        Peer::derive(&params, &NodeName::parse(&format!("a:{port}")).unwrap(), 0).unwrap()
    });
    let me = peers.next().unwrap();
    let far = peers
        .filter(|it| bucket_of(&me.id(), &it.id()) == 0)
        .take(8)
        .collect();
    (
        Kademlia::new(
            KademliaConfig {
                k,
                ..KademliaConfig::default()
            },
            me,
            RequestIds::new(0, 0, 0),
            1,
        ),
        far,
    )
}

fn asks(node: &mut Kademlia) -> Vec<(NodeName, RequestId, Message<'static>)> {
    std::iter::from_fn(|| match node.poll_output()? {
        KademliaOutput::Ask(to, id, message) => Some((to, id, message)),
        KademliaOutput::Done(..) => None,
    })
    .collect()
}

#[test]
fn the_oldest_contact_is_replaced_only_if_it_misses_a_ping() {
    for (answers, kept) in [(true, [1, 0]), (false, [1, 3])] {
        let (mut node, peers) = node(2);
        for peer in &peers[..4] {
            node.handle_find(peer.clone(), &Id::ZERO, NOW);
        }
        let [(to, id, message)] = &asks(&mut node)[..] else {
            panic!("one ping")
        };
        assert_eq!((to, message), (peers[0].name(), &Message::Ping));
        assert_eq!(
            node.handle_answer(
                *id,
                peers[usize::from(!answers)].name(),
                &Message::Pong,
                NOW
            ),
            answers
        );
        node.handle_timeout(NOW + PATIENCE);
        assert!(node.table().contacts().eq(kept.map(|at| &peers[at])));
    }
}

#[test]
fn a_lookup_asks_alpha_at_once_and_takes_the_answer_of_a_slow_contact() {
    let (mut node, peers) = node(8);
    for peer in &peers {
        node.handle_find(peer.clone(), &Id::ZERO, NOW);
    }
    node.find(peers[5].id(), Goal::Nearest, NOW);
    let first = asks(&mut node);
    node.handle_timeout(NOW + RTT_BOUNDS.initial);
    assert_eq!((first.len(), asks(&mut node).len()), (3, 3));
    node.handle_answer(
        first[0].1,
        peers[5].name(),
        &Message::Nodes(Vec::new()),
        NOW + RTT_BOUNDS.max,
    );
    assert!(
        matches!(node.poll_output(), Some(KademliaOutput::Done(_, it)) if it.path == peers[5..6])
    );
}

#[test]
fn a_node_looks_up_its_own_id_and_then_refreshes_its_idle_bucket() {
    let (mut node, peers) = node(2);
    node.set_seeds(peers[..1].to_vec());
    let mut looked_up = Vec::new();
    while let Some(now) = node.poll_timeout().filter(|due| due.as_secs() < 3_000) {
        node.handle_timeout(now);
        for (to, id, message) in asks(&mut node) {
            let Message::FindNode(target) = message else {
                panic!("{message:?}")
            };
            looked_up.push(bucket_of(&node.me.id(), &target));
            node.handle_answer(id, &to, &Message::Nodes(Vec::new()), now);
        }
    }
    assert!(
        looked_up.starts_with(&[64, 64, 0, 0, 0, 0]) && looked_up.len() <= 8,
        "{looked_up:?}"
    );
}

#[test]
fn contacts_without_a_replacement_stay_as_stale_and_return_with_an_answer() {
    let (mut node, peers) = node(2);
    for peer in &peers[..2] {
        node.handle_find(peer.clone(), &Id::ZERO, NOW);
    }
    peers[..2]
        .iter()
        .for_each(|it| node.handle_unreachable(it, NOW));
    assert!(node.table().stale().eq(&peers[..2]));
    assert_eq!(
        node.table().closest(&Id::ZERO).count(),
        0,
        "no other node is told of them"
    );

    node.find(peers[0].id(), Goal::Nearest, NOW);
    let (to, id, _) = asks(&mut node).remove(0);
    node.handle_answer(id, &to, &Message::Nodes(Vec::new()), NOW);
    assert!(node.table().stale().eq(&peers[1..2]));

    node.handle_find(peers[2].clone(), &Id::ZERO, NOW);
    assert!(node.table().contacts().eq([&peers[0], &peers[2]]));
    assert_eq!(node.table().stale().count(), 0);
}

#[test]
fn a_round_that_brings_only_further_nodes_makes_no_progress() {
    let (mut node, mut peers) = node(8);
    let target = peers[0].id();
    peers.sort_by_key(|it| it.id().xor(&target));
    for peer in &peers[..3] {
        node.handle_find(peer.clone(), &Id::ZERO, NOW);
    }
    node.find(target, Goal::Closest, NOW);
    let mut asked = Vec::new();
    for ((to, id, _), known) in asks(&mut node).into_iter().zip([4, 5, 8]) {
        node.handle_answer(id, &to, &Message::Nodes(peers[..known].to_vec()), NOW);
        asked.push(asks(&mut node).len());
    }
    assert_eq!(asked, [1, 1, 3], "the third answer ends the round");
}

#[test]
fn a_nearer_node_replaces_the_furthest_contact() {
    let (mut node, mut peers) = node(2);
    node.use_proximity();
    // All lie in the same half of the bucket's range.
    let half = |it: &Peer| it.id().high() >> 62 & 1;
    let most = u64::from(peers.iter().filter(|it| half(it) == 1).count() > 4);
    peers.retain(|it| half(it) == most);
    for peer in &peers[..3] {
        node.handle_find(peer.clone(), &Id::ZERO, NOW);
    }
    let mut now = NOW;
    while let Some(due) = node.poll_timeout() {
        let asked = asks(&mut node);
        if asked.is_empty() {
            now = due;
            node.handle_timeout(now);
        }
        for (to, id, _) in asked {
            let at = peers.iter().position(|it| *it.name() == to).unwrap();
            now += Duration::from_millis([10, 30, 3][at]);
            node.handle_answer(id, &to, &Message::Pong, now);
        }
    }
    assert!(node.table().contacts().eq([&peers[0], &peers[2]]));
    assert_eq!(node.probes(), 3);
}
