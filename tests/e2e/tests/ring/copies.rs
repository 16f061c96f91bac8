//! Copies of values on several nodes: clients learn their number, and operators repair them.

use harness::builder::RingBuilder;
use harness::certs::Pems;
use harness::deadline::{self, secs};
use harness::dht;
use harness::native::{Native, Own};
use proto::key::Key;
use proto::message::copies::{self, Authority, Copied, Entry, Response};
use proto::message::{Message, RequestId, Role};
use proto::slot::SLOTS;
use proto::version::Version;

#[test]
fn the_number_of_copies_is_told_and_can_be_looked_up() {
    let ring = RingBuilder::without_init(3).set(SETTINGS).dev();
    let put = ring.nodes[0].command(&["put", "fruit", "apple"]);
    let hosts = ["on 2 hosts", "on 3 hosts"];
    assert!(hosts.iter().any(|it| put.stdout.contains(it)), "{put:?}");
    let mut served = 0;
    for node in ring.all() {
        ring.wait_in_sync(node, secs(30));
        let status = ring.nodes[node].page("/status");
        let copies = &status.json()["copies"];
        assert_eq!(copies["slots_unserved"], 0, "{copies}");
        assert_eq!(copies["slots_lacking"], 0, "{copies}");
        served += copies["slots_served"].as_u64().expect("a number");
    }
    // The ids of the nodes say how many each of them serves, which may be a few only.
    assert_eq!(served, u64::from(SLOTS));
    let repair = ring.nodes[1].command(&["repair"]);
    assert_eq!(repair.code, Some(0), "{repair:?}");
}

/// The test speaks for the node that serves a key, and gives a value to the other node only.
/// Without the command, the two copies would next be compared hours later.
#[test]
fn repair_finds_a_value_that_only_a_copy_has() {
    let ring = RingBuilder::new(2)
        .set(&["compare_interval=1d", "minority=serve"])
        .dev();
    let key = dht::key("fruit");
    let owner = ring.owner(&ring.all(), &key);
    let [owner, other] = [owner, 1 - owner].map(|index| &ring.nodes[index]);
    let own = Own::new(Pems::read(&owner.dir), &ring.ring, &owner.p2p, Role::Node);
    let address = other.p2p.as_str().parse().expect("an address");
    let mut link = Native::dial(address, &own, Some(&other.p2p)).expect("a link");
    let entry = Entry {
        key: Key::from_bytes(key),
        version: Version {
            stamp: 1,
            source: 1,
        },
        end_ms: 0,
    };
    let apple = Copied {
        kind: Default::default(),
        name: None,
        entry,
        expiry_ms: 0,
        value: Some(b"apple".to_vec()),
    };
    let store = copies::Request::Store {
        authority: Authority {
            vnode: 0,
            owner_term: None,
            expected: None,
        },
        write: Some(1),
        records: vec![apple],
    };
    let request = RequestId::of(0, 0, entry.key.slot().number(), 0);
    link.send_as(request, &Message::Copies(Box::new(store)));
    let answer = link.receive(|_, answer| match answer {
        Message::CopiesResponse(reply) => Some(reply.clone()),
        _ => None,
    });
    assert_eq!(answer, Ok(Response::Stored { write: Some(1) }));

    let mut client = ring.client(owner.index);
    assert_eq!(client.read(&key), None, "only the copy has the value");
    let repair = ring.nodes[owner.index].command(&["repair"]);
    assert_eq!(repair.code, Some(0), "{repair:?}");
    let found = deadline::until("the value is found", secs(30), || client.read(&key));
    assert_eq!(found, b"apple");
}

pub(super) const SETTINGS: &[&str] = &[
    "stabilize_interval=200ms",
    "segment_bytes=256KiB",
    "value_max=64KiB",
];
