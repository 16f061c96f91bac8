//! The native API over mutual TLS with a client's certificate: versions, lifetimes, hosts, hop
//! counts, paths and refusals.

use harness::builder::RingBuilder;
use harness::certs::{Authority, Subject};
use harness::deadline::{secs, until};
use harness::dht;
use harness::http;
use harness::native::{Native, Own};
use harness::ring::Ring;
use proto::codec;
use proto::dht_api;
use proto::key::Key;
use proto::limits::VALUE_BYTES_MAX;
use proto::message::{
    Answer, FailureCode, Lookup, LookupAnswer, LookupMode, Message, Request, RequestId, Stored,
};
use proto::peer::NodeName;
use proto::version::Version;

#[test]
fn a_ring_serves_native_clients() {
    // These bounds apply to the DHT API only.
    let ring = RingBuilder::new(3)
        .set(&["ttl_min=10s", "ttl_default=20s", "ttl_max=30s"])
        .dev();
    many_requests_of_one_link_are_answered_each_by_its_id(&ring);
    values_carry_versions_and_lifetimes(&ring);
    deletes_take_values_away(&ring);
}

fn values_carry_versions_and_lifetimes(ring: &Ring) {
    let mut client = client(ring, 0);
    let mut last = Version::default();
    for ttl_s in [0, 8, 25, 1_000_000] {
        for key in keys(8) {
            let stored = put(&mut client, key, ttl_s, b"value").expect("stored");
            assert!(stored.version.stamp > 0 && stored.hosts >= 1, "{stored:?}");
            let (version, expiry_ms) = read(&mut client, key).expect("it is there");
            assert_eq!(version, stored.version);
            if ttl_s == 0 {
                assert_eq!(expiry_ms, 0, "it stays until it is deleted");
                continue;
            }
            let lived = expiry_ms - version.wall_ms();
            assert!(
                lived.abs_diff(u64::from(ttl_s) * 1_000) <= 1000,
                "TTL {ttl_s}: {lived} ms"
            );
        }
        let stored = put(&mut client, keys(1)[0], ttl_s, b"again").expect("stored");
        assert!(stored.version > last, "versions of a key grow");
        last = stored.version;
    }
}

/// Regression: a link that failed while its queue was full of answers waited for ever, and kept its
/// place and its memory.
#[test]
fn a_link_that_fails_while_flooded_is_given_back() {
    let ring = RingBuilder::new(1).dev();
    let mut client = client(&ring, 0);
    let key = keys(1)[0];
    put(&mut client, key, 60, &[7; VALUE_BYTES_MAX]).expect("stored");
    let mut frames = Vec::new();
    let get = Message::Request(Request::get(key));
    for request in 0..200 {
        codec::encode(&mut frames, RequestId(request), &get);
    }
    frames.extend_from_slice(&[0xff; 64]);
    client.send_bytes(&frames);
    client.expect_refused();
    drop(client);
    until("the link is given back", secs(20), || {
        let metrics = http::get(ring.nodes[0].admin, "/metrics", secs(5)).ok()?;
        metrics
            .body
            .contains("chordite_links_accepted_open 0")
            .then_some(())
    });
}

fn deletes_take_values_away(ring: &Ring) {
    let (mut one, mut two) = (client(ring, 0), client(ring, 1));
    for key in keys(8) {
        put(&mut one, key, 60, b"mortal").expect("stored");
        let delete = Message::Request(Request::delete(key));
        let deleted = two.ask(&delete, |answer| {
            matches!(answer, Message::Answer(Answer::Stored(_)))
        });
        assert!(
            deleted,
            "a delete of what is there is answered with its version"
        );
        assert_eq!(read(&mut one, key), None);
        let again = two.ask(&delete, |answer| {
            matches!(answer, Message::Answer(Answer::Absent(_)))
        });
        assert!(again, "a delete of nothing says so");
    }
}

#[test]
fn every_kind_of_lookup_finds_the_owner_and_counts_its_hops() {
    let ring = RingBuilder::new(8).set(&["finger_bits=1"]).dev();
    ring.wait_ideal(&ring.all(), harness::deadline::secs(30));
    let mut client = client(&ring, 3);
    for key in keys(24) {
        let (member, owner) = ring.owning_member(&ring.all(), key.as_bytes());
        for mode in [
            LookupMode::Recursive,
            LookupMode::Traced,
            LookupMode::Iterative,
            LookupMode::Cached,
            LookupMode::Cached,
        ] {
            let target = key.position();
            let found = look_up(&mut client, &Message::Lookup(Lookup { target, mode }));
            assert_eq!(found.owner.name(), &ring.nodes[owner].p2p, "{mode:?}");
            assert_eq!(found.owner.id(), member.id(), "{mode:?}");
            let rpcs = usize::from(found.route.rpcs);
            assert_eq!(rpcs == 0, owner == 3, "{mode:?}: {found:?}");
            assert!(rpcs <= 8, "{mode:?}: {found:?}");
            assert_eq!(found.route.timeouts, 0, "{mode:?}: {found:?}");
            if mode == LookupMode::Traced && owner != 3 {
                assert_eq!(
                    found.path.len(),
                    rpcs,
                    "each node passed is named: {found:?}"
                );
                assert_eq!(
                    found.path.last(),
                    Some(&found.owner),
                    "the owner last: {found:?}"
                );
            }
        }
    }
}

#[test]
fn a_full_node_refuses_writes_and_keeps_what_it_has() {
    let authority = Authority::create("full");
    let node = RingBuilder::new(1)
        .named("full")
        .set(&["memory_max = 1MiB", "value_max = 64KiB"])
        .single_signed_by(&authority);
    let name = NodeName::parse("localhost:1").expect("a name");
    let dir = node.plan.dir.join("client");
    authority.issue(&Subject::client("full", &name)).write(&dir);
    let mut client = connect(&dir, "full", &node.plan.name());
    let mut full = None;
    for at in 0..64 {
        let key = Key::from_name(format!("full {at}"));
        if let Err(code) = put(&mut client, key, 60, &[1; 60_000]) {
            full = Some((at, code));
            break;
        }
    }
    let (stored, code) = full.expect("1 MiB is full in the end");
    assert_eq!(code, FailureCode::MemoryFull);
    assert!(
        (8..=18).contains(&stored),
        "{stored} values of 60,000 bytes in 1 MiB"
    );
    for at in 0..stored {
        let key = Key::from_name(format!("full {at}"));
        assert!(
            read(&mut client, key).is_some(),
            "value {at} is dropped in silence"
        );
    }
    let last = Key::from_name(format!("full {stored}"));
    assert_eq!(
        read(&mut client, last),
        None,
        "a refused value is not stored"
    );
}

fn many_requests_of_one_link_are_answered_each_by_its_id(ring: &Ring) {
    let mut client = client(ring, 1);
    let value = vec![3; dht_api::VALUE_BYTES_MAX];
    let mut waiting = std::collections::BTreeSet::new();
    for key in keys(64) {
        let put = Request::put(key, 60, &value[..]);
        waiting.insert(client.send(&Message::Request(put)));
    }
    while !waiting.is_empty() {
        let request = client
            .receive(|request, answer| match answer {
                Message::Answer(Answer::Stored(_)) => Some(request),
                other => panic!("the PUT {request:?} is answered with {other:?}"),
            })
            .expect("an answer");
        assert!(waiting.remove(&request), "{request:?} is answered twice");
    }
    for key in keys(64) {
        assert!(read(&mut client, key).is_some());
    }
}

fn client(ring: &Ring, via: usize) -> Native {
    connect(&ring.dir.join("client"), &ring.ring, &ring.nodes[via].p2p)
}

fn connect(dir: &std::path::Path, ring: &str, to: &NodeName) -> Native {
    let own = Own::of_client(dir, ring);
    let addr = to.as_str().parse().expect("an address");
    Native::dial(addr, &own, Some(to)).expect("the node accepts the client")
}

fn put(client: &mut Native, key: Key, ttl_s: u32, value: &[u8]) -> Result<Stored, FailureCode> {
    let put = Message::Request(Request::put(key, ttl_s, value));
    client.ask(&put, |answer| match answer {
        Message::Answer(Answer::Stored(stored)) => Ok(*stored),
        Message::Answer(Answer::Failed(failed)) => Err(failed.code),
        other => panic!("a PUT is answered with {other:?}"),
    })
}

fn read(client: &mut Native, key: Key) -> Option<(Version, u64)> {
    let get = Message::Request(Request::get(key));
    client.ask(&get, |answer| match answer {
        Message::Answer(Answer::Value(value)) => Some((value.version, value.expiry_ms)),
        Message::Answer(Answer::Absent(_)) => None,
        other => panic!("a GET is answered with {other:?}"),
    })
}

fn look_up(client: &mut Native, lookup: &Message<'_>) -> LookupAnswer {
    client.ask(lookup, |answer| match answer {
        Message::Answer(Answer::Owner(found)) => LookupAnswer::clone(found),
        other => panic!("a lookup is answered with {other:?}"),
    })
}

fn keys(count: usize) -> Vec<Key> {
    (0..count)
        .map(|at| Key::from_bytes(dht::key(&format!("native {at}"))))
        .collect()
}
