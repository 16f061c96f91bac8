//! Tests of peers that dial in protocol 1. `protocol_1.txt` has frames that e02e9f1 encoded.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use rustls::ClientConnection;

use super::*;
use crate::frame::HEADER_BYTES;
use crate::key::Key;
use crate::message::{Delete, Failed, FailureCode, Get, Put, Request, Route, Value};
use crate::version::Version;

#[test]
fn requests_and_answers_are_translated() {
    let key = Key::from_text("golden");
    let put = Put {
        key,
        ttl_s: 3_600,
        replication: 3,
        value: b"a value",
    };
    let requests = [
        frame(REQUEST, &Message::Put(put)),
        frame(REQUEST, &Message::Get(Get { key })),
        frame(REQUEST, &Message::Delete(Delete { key })),
        with_version(old("Lookup"), PROTOCOL_VERSION),
        frame(REQUEST, &Message::Ping),
    ];
    let sent = ["Put", "Get", "Delete", "Lookup", "Ping"].map(old).concat();
    for chunk in [1, 7, sent.len()] {
        let (mut peer, hello) = OldPeer::dial(Role::Client);
        // The node has the client's name and settings, but another role and no features.
        let mut want = old("Hello");
        let root = want.len() - 33;
        want[root] = 1;
        want[root + 9..root + 17].fill(0);
        want[8..16].fill(0);
        assert_eq!(hello, want);
        for piece in sent.chunks(chunk) {
            peer.exchange(piece);
        }
        assert_eq!(polled(&mut peer.node), requests);
        for name in [
            "Stored",
            "Value",
            "Absent",
            "Failed",
            "LookupAnswer",
            "Pong",
        ] {
            peer.node
                .seal_frames(&sample(include_str!("../../codec/golden.txt"), name));
            assert_eq!(peer.exchange(&[]), old(name), "{name}");
        }
    }
}

#[test]
fn answers_that_the_client_cannot_decode_become_failures() {
    let (mut peer, _) = OldPeer::dial(Role::Client);
    let failed = |code, reason: &str| {
        Message::Failed(Failed {
            code,
            reason: reason.into(),
        })
    };
    let mut check = |sent: &Message<'_>, want: &Message<'_>| {
        peer.node.write_frames(&frame(7, sent));
        assert_eq!(peer.exchange(&[]), with_version(frame(7, want), 1));
    };
    check(
        &failed(FailureCode::TooFewHosts, "why"),
        &failed(FailureCode::NoRoute, "why"),
    );
    for (bytes, fits) in [(0, false), (1, true), (65_495, true), (65_496, false)] {
        let value = vec![1; bytes];
        let found = Message::Value(Value {
            version: Version::default(),
            expiry_ms: 0,
            route: Route::default(),
            value: &value[..],
        });
        let why = format!(
            "the value has {bytes} bytes, protocol 1 allows 1 to 65495: use a newer client"
        );
        let refused = failed(FailureCode::Invalid, &why);
        check(&found, if fits { &found } else { &refused });
    }
}

#[test]
fn lifetimes_have_a_default_and_bounds() {
    let (mut peer, _) = OldPeer::dial(Role::Client);
    for (asked_s, given_s) in [(0, 100), (1, 10), (u32::MAX, 5_000)] {
        let mut put = old("Put");
        let ttl_at = put.len() - 13;
        put[ttl_at..ttl_at + 4].copy_from_slice(&asked_s.to_le_bytes());
        peer.exchange(&put);
        let want = Request::put(Key::from_text("golden"), given_s, &b"a value"[..]);
        assert_eq!(
            polled(&mut peer.node),
            [frame(REQUEST, &Message::Request(want))]
        );
    }
}

#[test]
fn a_node_is_refused_in_its_own_protocol() {
    let (peer, answer) = OldPeer::dial(Role::Node);
    assert!(peer.node.peer().is_none());
    assert_refusal(&answer, "you speak 1, this node speaks 6; update");
}

#[test]
fn invalid_frames_end_the_link() {
    for (kind, why) in [
        (kind::PUT, "Put"),
        (kind::DELETE, "Delete"),
        (kind::JOIN, "nodes only"),
    ] {
        let (mut peer, _) = OldPeer::dial(Role::Client);
        let mut empty = old("Ping");
        empty[3] = kind;
        assert_refusal(&peer.exchange(&empty), why);
        assert!(polled(&mut peer.node).is_empty());
    }
}

#[test]
fn a_link_goes_on_after_the_peer_has_renewed_its_keys() {
    let (mut peer, _) = OldPeer::dial(Role::Client);
    for _ in 0..3 {
        peer.tls.refresh_traffic_keys().unwrap();
        peer.node.write_frames(&frame(1, &Message::Pong));
        assert_eq!(peer.exchange(&old("Get"))[3], kind::PONG);
        assert_eq!(polled(&mut peer.node).len(), 1);
    }
}

/// A bare TLS client, and the link that has accepted it.
struct OldPeer {
    tls: ClientConnection,
    node: Link,
}

impl OldPeer {
    /// Sends the old Hello with a certificate of this role, and returns the node's answer too.
    fn dial(role: Role) -> (Self, Vec<u8>) {
        let (authority, name) = (Authority::new(), "node-1.example.org:7501");
        let config = |role| {
            let (mut wish, mut hello) = (Wish::new(name, role), hello(name, role));
            wish.uri = wish.uri.map(|uri| uri.replace("//test/", "//golden/"));
            hello.params.ring = "golden".into();
            hello.params.value_max = 1 << 20;
            hello.copies.replication = 3;
            LinkConfig::new(&authority.issue(&wish), hello).unwrap()
        };
        let [default, min, max] = [100, 10, 5_000].map(Duration::from_secs);
        let mut peer = Self {
            tls: ClientConnection::new(config(role).tls.client.clone(), "node".try_into().unwrap())
                .unwrap(),
            node: Link::accept(&config(Role::Node))
                .with_lifetimes(Lifetimes::new(default, min, max)),
        };
        peer.exchange(&[]);
        let answer = peer.exchange(&old("Hello"));
        (peer, answer)
    }

    /// Sends plaintext, and returns all that the node sends.
    fn exchange(&mut self, plaintext: &[u8]) -> Vec<u8> {
        let (mut forth, mut back, mut answer) = (Vec::new(), Vec::new(), Vec::new());
        self.tls.writer().write_all(plaintext).unwrap();
        while self.tls.wants_write() {
            self.tls.write_tls(&mut forth).unwrap();
        }
        let _ = self.node.receive(&forth);
        self.node.transmit(&mut back);
        let mut back = &back[..];
        while !back.is_empty() {
            self.tls.read_tls(&mut back).unwrap();
            self.tls.process_new_packets().unwrap();
            let _ = self.tls.reader().read_to_end(&mut answer);
        }
        answer
    }
}

fn assert_refusal(frame: &[u8], why: &str) {
    assert_eq!(frame[2..4], [1, kind::REFUSE]);
    let reason = String::from_utf8_lossy(&frame[HEADER_BYTES..]);
    assert!(reason.contains(why), "{reason}");
}

fn old(name: &str) -> Vec<u8> {
    sample(include_str!("protocol_1.txt"), name)
}

fn sample(file: &str, name: &str) -> Vec<u8> {
    let mut lines = file.lines().filter_map(|line| line.split_once(' '));
    let digits = lines
        .find(|line| line.0 == name)
        .unwrap()
        .1
        .replace(' ', "");
    let byte = |at: usize| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    (0..digits.len()).step_by(2).map(byte).collect()
}

fn with_version(mut frame: Vec<u8>, version: u8) -> Vec<u8> {
    frame[VERSION_OFFSET] = version;
    frame
}

/// The request id in all sample frames.
const REQUEST: u64 = 0x0807_0605_0403_0201;
