//! The ID-mapping attack: a member that claims an id of its own choice, for itself or for others,
//! is refused, and so is a member that speaks for another one. No node changes its neighbours.

use std::net::TcpListener;

use harness::builder::RingBuilder;
use harness::certs::{Authority, Subject};
use harness::circle;
use harness::deadline::secs;
use harness::native::{Native, Own};
use harness::serve::{Plan, Serve};
use proto::codec;
use proto::features;
use proto::message::{
    FindSuccessor, Found, Join, JoinAnswer, Leave, Message, Neighbours, NextHopAnswer, Notify,
    RequestId, Role,
};
use proto::peer::{NodeName, Peer};

/// A single node, and an attacker with a valid certificate.
struct Rig {
    node: Serve,
    authority: Authority,
    attacker: Peer,
}

impl Rig {
    fn start() -> Self {
        let authority = Authority::create("attack");
        let node = RingBuilder::new(1).named(RING).single_signed_by(&authority);
        Self {
            node,
            authority,
            attacker: peer("127.0.0.1:1"),
        }
    }

    fn dial(&self) -> Native {
        let name = self.attacker.name();
        let pems = self.authority.issue(&Subject::node(RING, name));
        let mut own = Own::new(pems, RING, name, Role::Node);
        own.hello.features |= features::MAJORITY;
        let victim = self.node.plan.name();
        let addr = victim.as_str().parse().expect("an address");
        Native::dial(addr, &own, Some(&victim)).expect("the node accepts a valid member")
    }

    fn expect_unmoved(&self) {
        let ring = self.node.handle().page("/ring").json();
        assert_eq!(
            ring.as_array().map(Vec::len),
            Some(harness::circle::PLACES.into()),
            "{ring}"
        );
        let status = self.node.handle().page("/status");
        let named = status.body.contains(&self.attacker.id().to_string());
        assert!(
            !named,
            "the attacker has a place in the ring: {}",
            status.body
        );
    }
}

#[test]
fn an_id_that_does_not_follow_from_its_name_is_refused() {
    let rig = Rig::start();
    let me = rig.attacker.clone();
    let messages = [
        Message::Notify(Notify {
            vnode: 0,
            candidate: me.clone(),
        }),
        Message::Join(Join {
            vnode: 0,
            joiner: me.clone(),
        }),
        Message::FindSuccessor(FindSuccessor {
            target: me.id(),
            origin: me.clone(),
            lookup: RequestId(7),
            hops: 1,
            timeouts: 0,
            path: None,
        }),
        Message::Leave(Leave {
            vnode: 0,
            leaver: me.clone(),
            predecessor: Some(me.clone()),
            successors: vec![me.clone()],
        }),
    ];
    for message in messages {
        let mut link = rig.dial();
        link.send_bytes(&with_chosen_id(&message, &me));
        let reason = link.expect_refused();
        assert!(reason.contains("id"), "the attacker is told why: {reason}");
        rig.node.wait_log(&["id", "127.0.0.1:1"]);
        rig.expect_unmoved();
    }
}

#[test]
fn who_speaks_for_another_member_is_refused() {
    let rig = Rig::start();
    let other = peer("127.0.0.1:2");
    let messages = [
        Message::Notify(Notify {
            vnode: 0,
            candidate: other.clone(),
        }),
        Message::Join(Join {
            vnode: 0,
            joiner: other.clone(),
        }),
        Message::Leave(Leave {
            vnode: 0,
            leaver: other.clone(),
            predecessor: None,
            successors: Vec::new(),
        }),
    ];
    for message in messages {
        let mut link = rig.dial();
        link.send(&message);
        let reason = link.expect_refused();
        assert!(
            reason.contains("127.0.0.1:2"),
            "the attacker is told why: {reason}"
        );
        rig.node.wait_log(&["127.0.0.1:2"]);
        rig.expect_unmoved();
        let status = rig.node.handle().page("/status");
        assert!(
            !status.body.contains(&other.id().to_string()),
            "{}",
            status.body
        );
    }
}

#[test]
fn an_answer_with_a_chosen_id_is_refused() {
    let authority = Authority::create("attack");
    let listener = TcpListener::bind(("127.0.0.1", harness::ports::reserve(1))).expect("a port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let attacker = peer(&address);
    let mut plan = Plan::local(RING);
    plan.bootstrapper = vec![address];
    plan.write(&authority);
    let node = plan.start();

    let pems = authority.issue(&Subject::node(RING, attacker.name()));
    let own = Own::new(pems, RING, attacker.name(), Role::Node);
    let mut link = Native::accept(&listener, &own, secs(20)).expect("the node trusts us so far");
    let asked =
        link.receive(|request, message| lie(&attacker, message).map(|answer| (request, answer)));
    let (request, answer) = asked.expect("a joining node asks something");
    let mut frame = with_chosen_id(&answer, &attacker);
    frame[8..16].copy_from_slice(&request.0.to_le_bytes());
    link.send_bytes(&frame);

    let reason = link.expect_refused();
    assert!(reason.contains("id"), "the attacker is told why: {reason}");
    node.wait_log(&["id", attacker.name().as_str()]);
    let ready = node.handle().page("/readyz");
    assert_eq!(
        ready.status, 503,
        "it has not joined through a lie: {}",
        ready.body
    );
}

/// The attacker's answer to a request of a joining node: it names itself.
fn lie(me: &Peer, asked: &Message<'_>) -> Option<Message<'static>> {
    let (me, predecessor) = (me.clone(), Some(me.clone()));
    Some(match asked {
        Message::FindSuccessor(find) => Message::Found(Found {
            lookup: find.lookup,
            owner: me,
            predecessor,
            hops: 1,
            timeouts: 0,
            path: None,
        }),
        Message::NextHop(_) => Message::NextHopAnswer(NextHopAnswer::Owner {
            owner: me,
            predecessor,
        }),
        Message::GetNeighbours(_) => {
            let successors = vec![me.clone()];
            Message::Neighbours(Neighbours {
                member: me,
                predecessor,
                successors,
                cluster_port: 0,
            })
        }
        Message::Join(_) => {
            let successors = vec![me.clone()];
            Message::JoinAnswer(JoinAnswer::Accepted {
                predecessor: me,
                successors,
            })
        }
        _ => return None,
    })
}

/// The frame of `message` with one bit inverted wherever the id of `of` appears.
fn with_chosen_id(message: &Message<'_>, of: &Peer) -> Vec<u8> {
    let mut frame = Vec::new();
    codec::encode(&mut frame, RequestId(1), message);
    let id = *of.id().as_bytes();
    // The target of a lookup is no member's id and may be chosen freely.
    let skipped = usize::from(matches!(message, Message::FindSuccessor(_)));
    let places: Vec<usize> = (0..frame.len() - 31)
        .filter(|at| frame[*at..*at + 32] == id)
        .collect();
    assert!(places.len() > skipped, "the frame names the id");
    for at in &places[skipped..] {
        frame[at + 31] ^= 1;
    }
    frame
}

fn peer(name: &str) -> Peer {
    let name = NodeName::parse(name).expect("a name");
    Peer::derive(&circle::params(RING), &name, 0).expect("index 0 always exists")
}

const RING: &str = "attack";
