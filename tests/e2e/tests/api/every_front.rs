//! Values that a client writes over one protocol are read, changed and deleted over every other,
//! through every node.

use std::net::SocketAddr;

use harness::dht;
use harness::http::{self, Reply};
use harness::native::Native;
use harness::ring::Ring;
use proto::key::Key;
use proto::message::{Answer, Message, Request};
use redis::Connection;

use crate::redis::{connect, run};

pub(super) fn a_value_is_the_same_over_every_protocol_and_through_every_node(ring: &Ring) {
    let mut nodes = Clients::of_all(ring);
    for at in 0..nodes.len() {
        let next = (at + 1) % nodes.len();
        for (number, front) in FRONTS.into_iter().enumerate() {
            let name = format!("{front:?}-{at}");
            compare(&mut nodes, &name, None);
            nodes[at].write(front, &name, "first");
            compare(&mut nodes, &name, Some("first"));
            let refused = nodes[next].http("POST", &name, "second");
            assert_eq!(refused.status, 412, "{name} has a value: {}", refused.body);
            let other = FRONTS[(number + 1) % FRONTS.len()];
            nodes[next].write(other, &name, "third");
            compare(&mut nodes, &name, Some("third"));
            nodes[next].delete(other, &name);
            compare(&mut nodes, &name, None);
            let created = nodes[at].http("POST", &name, "fourth");
            assert_eq!(created.status, 200, "{name}: {}", created.body);
            compare(&mut nodes, &name, Some("fourth"));
        }
    }
}

/// Reads a value over all protocols and through all nodes.
fn compare(nodes: &mut [Clients], name: &str, want: Option<&str>) {
    for (at, node) in nodes.iter_mut().enumerate() {
        for front in FRONTS {
            let found = node.read(front, name);
            assert_eq!(found.as_deref(), want, "{name} by {front:?} at node {at}");
        }
    }
}

/// A protocol for clients.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Front {
    Http,
    Redis,
    Dht,
    Native,
}

const FRONTS: [Front; 4] = [Front::Http, Front::Redis, Front::Dht, Front::Native];

/// One client of a node for each protocol. Names and values have no blanks.
pub(crate) struct Clients {
    admin: SocketAddr,
    redis: Connection,
    dht: dht::Client,
    native: Native,
}

impl Clients {
    /// Clients of every node.
    pub(crate) fn of_all(ring: &Ring) -> Vec<Self> {
        let nodes = ring.nodes.iter().enumerate();
        let clients = nodes.map(|(at, node)| Self {
            admin: node.admin,
            redis: connect(node.resp),
            dht: ring.client(at),
            native: ring.native(at),
        });
        clients.collect()
    }

    pub(crate) fn write(&mut self, front: Front, name: &str, value: &str) {
        let key = Key::from_name(name);
        match front {
            Front::Http => {
                let reply = self.http("PUT", name, value);
                assert_eq!(reply.status, 200, "{}", reply.body);
            }
            Front::Redis => {
                let said = run(&mut self.redis, &format!("SET {name} {value}"));
                assert_eq!(said, "OK");
            }
            Front::Dht => self.dht.write(key.as_bytes(), value.as_bytes()),
            Front::Native => self.write_native(Request::put(key, 0, value.as_bytes())),
        }
    }

    /// Returns `None` if the key has no value.
    pub(crate) fn read(&mut self, front: Front, name: &str) -> Option<String> {
        let key = Key::from_name(name);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        match front {
            Front::Http => {
                let reply = self.http("GET", name, "");
                assert!([200, 404].contains(&reply.status), "{}", reply.body);
                (reply.status == 200).then_some(reply.body)
            }
            Front::Redis => {
                let read = redis::cmd("GET").arg(name).query(&mut self.redis);
                read.expect("an answer")
            }
            Front::Dht => self.dht.read(key.as_bytes()).as_deref().map(text),
            Front::Native => {
                let get = Message::Request(Request::get(key));
                self.native.ask(&get, |answer| match answer {
                    Message::Answer(Answer::Value(found)) => Some(text(found.value)),
                    Message::Answer(Answer::Absent(_)) => None,
                    other => panic!("{other:?}"),
                })
            }
        }
    }

    fn delete(&mut self, front: Front, name: &str) {
        match front {
            // The DHT API has no message that deletes.
            Front::Http | Front::Dht => {
                let reply = self.http("DELETE", name, "");
                assert_eq!(reply.status, 200, "{}", reply.body);
            }
            Front::Redis => assert_eq!(run(&mut self.redis, &format!("DEL {name}")), "1"),
            Front::Native => self.write_native(Request::delete(Key::from_name(name))),
        }
    }

    fn http(&self, method: &str, name: &str, value: &str) -> Reply {
        let rest = format!("Content-Length: {}\r\n\r\n{value}", value.len());
        http::send(self.admin, &format!("{method} /kv/{name}"), &rest)
    }

    fn write_native(&mut self, request: Request<&[u8]>) {
        self.native.ask(&Message::Request(request), |answer| {
            let is_done = matches!(answer, Message::Answer(Answer::Stored(_)));
            assert!(is_done, "{answer:?}");
        });
    }
}
