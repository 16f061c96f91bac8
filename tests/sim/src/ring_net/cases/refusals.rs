//! Members and routers refuse messages in which a node speaks for another one.

use proto::chord::{ChordOutput, Misbehaviour, RouterOutput};
use proto::message::{Found, Join, Leave, Message, Neighbours, Notify, ReplyTo, RequestId};

use super::*;

#[test]
fn who_speaks_for_another_is_refused() {
    let mut net = RingNet::placed(plan(1, 16), 3);
    let peers = net.peers(3);
    let other = peers[1].clone();
    let now = net.time();
    let reply = ReplyTo {
        shard: 0,
        link: 1,
        request: RequestId(1),
    };
    let notify = Message::Notify(Notify {
        vnode: 0,
        candidate: other.clone(),
    });
    let ring = &mut net.host(index(peers[0].name())).ring;
    let verdict = ring.handle_request(reply, peers[2].name(), &notify, now);
    let expected = Misbehaviour::Impersonation {
        from: peers[2].name().clone(),
        kind: "Notify",
        claimed: Box::new(other),
    };
    assert_eq!(verdict, Err(expected));
    let leave = Leave {
        vnode: 0,
        leaver: peers[1].clone(),
        predecessor: None,
        successors: vec![],
    };
    let join = Join {
        vnode: 0,
        joiner: peers[1].clone(),
    };
    for message in [Message::Leave(leave), Message::Join(join)] {
        assert!(
            ring.handle_request(reply, peers[2].name(), &message, now)
                .is_err()
        );
    }
    let unchanged = ring.snapshots().next().unwrap();
    assert_eq!(unchanged.successors.len(), 2);
}

#[test]
fn answer_that_speaks_for_another_is_refused() {
    let net = RingNet::placed(plan(1, 16), 3);
    let peers = net.peers(3);
    let now = net.time();
    // A member asks the head of its list and gets the list of another member.
    let pointers = Pointers {
        successors: peers[1..].to_vec(),
        ..Pointers::default()
    };
    let config = net.config(vec![]);
    let ids = RequestIds::new(0, TAG_RING, 0);
    let mut chord = Chord::placed(config, ids, peers[0].clone(), 1, pointers, now);
    let later = Now {
        mono: now.mono + seconds(2),
        ..now
    };
    chord.handle_timeout(later);
    let Some(ChordOutput::Ask { to, request, .. }) = chord.poll_output() else {
        panic!("the head is asked");
    };
    assert_eq!(to, *peers[1].name());
    let said = Message::Neighbours(Neighbours {
        member: peers[2].clone(),
        predecessor: None,
        successors: vec![],
        cluster_port: 0,
    });
    let stranger = chord.handle_answer(request, peers[2].name(), &said, later);
    assert!(matches!(stranger, Err(Misbehaviour::WrongNode { .. })));
    let impostor = chord.handle_answer(request, peers[1].name(), &said, later);
    assert!(matches!(impostor, Err(Misbehaviour::WrongMember { .. })));
    assert_eq!(chord.snapshot().successors, &peers[2..]);
}

#[test]
fn owner_must_speak_for_itself_and_for_its_own_arc() {
    let mut net = RingNet::placed(plan(1, 1), 8);
    let peers = net.peers(8);
    let now = net.time();
    let router = &mut net.host(index(peers[0].name())).routers[0];
    let deadline = now.mono + seconds(1);
    router.lookup(7, peers[4].id(), LookupMode::Recursive, None, deadline, now);
    let Some(RouterOutput::Ask {
        message: Message::FindSuccessor(find),
        ..
    }) = router.poll_output()
    else {
        panic!("a hop is asked");
    };
    let found = |owner: usize| Found {
        lookup: find.lookup,
        owner: peers[owner].clone(),
        predecessor: Some(peers[owner - 1].clone()),
        hops: 1,
        timeouts: 0,
        path: None,
    };
    let impostor = router.handle_found(peers[3].name(), found(4), now);
    assert!(matches!(impostor, Err(Misbehaviour::Impersonation { .. })));
    let greedy = router.handle_found(peers[5].name(), found(5), now);
    assert!(matches!(greedy, Err(Misbehaviour::WrongArc { .. })));
    assert_eq!(router.handle_found(peers[4].name(), found(4), now), Ok(()));
    let done = std::iter::from_fn(|| router.poll_output()).last();
    assert!(matches!(
        done,
        Some(RouterOutput::Done {
            ticket: 7,
            result: Ok(_)
        })
    ));
}
