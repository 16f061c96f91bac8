//! Many clients that read or write long values at the same moment, spread over all nodes of a ring. Each
//! one checks its whole reply.

use std::sync::Barrier;
use std::thread;
use std::time::Duration;

use proto::key::Key;
use proto::message::{Answer, Message, Request};

use crate::http;
use crate::native::{Native, Own};
use crate::resp::{Client, OK, Pipeline, bulk};
use crate::ring::Ring;

pub struct Crowd<'a> {
    ring: &'a Ring,
    value: String,
    keys: usize,
}

#[derive(Clone, Copy, Debug)]
pub enum Way {
    /// Commands separated by `;`, and their replies. The word `V` stands for the value, and `#` for the
    /// number of the client's keys.
    Redis(&'static str, &'static str),
    HttpGet,
    HttpPut,
    NativeGet,
    NativePut,
    DhtGet,
}

/// The settings of a host with two cores, under a memory limit of 512 MiB. One of the [`READS`] is a
/// MULTI on two slots.
pub const UNDER_512_MIB: [&str; 6] = [
    "cross_slot_multi=split",
    "shards=2",
    "value_max=8MiB",
    "segment_bytes=64MiB",
    "memory_max=307MiB",
    "buffers_max=32MiB",
];

pub const READS: [Way; 13] = [
    Way::Redis("GET {#}s", "V"),
    Way::Redis("HSCAN {#}h 0", "*2 $1 0 *2 $1 f V"),
    Way::Redis("HGETALL {#}h", "*2 $1 f V"),
    Way::Redis("GETEX {#}s PERSIST", "V"),
    Way::Redis("MGET {#}s absent other", "*3 V $-1 V"),
    Way::Redis("MGET {#}s {#}absent {#}s", "*3 V $-1 V"),
    Way::Redis(
        "GET other;HLEN {#}h;GET {#}s;HGET {#}h f;PING",
        "V :1 V V +PONG",
    ),
    Way::Redis("EVAL return(redis.call('GET',KEYS[1])) 1 {#}s", "V"),
    Way::Redis(
        "MULTI;SET {#}n 1;GET {#}s;EXEC",
        "+OK +QUEUED +QUEUED *2 +OK V",
    ),
    Way::Redis(
        "MULTI;GET other;GET {#}s;EXEC",
        "+OK +QUEUED +QUEUED *2 V V",
    ),
    Way::HttpGet,
    Way::NativeGet,
    Way::DhtGet,
];

pub const WRITES: [Way; 6] = [
    Way::Redis("SET {#}s V", "+OK"),
    Way::Redis("SET {#}s V;GET {#}s", "+OK V"),
    Way::Redis("MULTI;SET {#}s V;EXEC", "+OK +QUEUED *1 +OK"),
    Way::Redis("GETSET {#}s V", "V"),
    Way::HttpPut,
    Way::NativePut,
];

impl<'a> Crowd<'a> {
    /// Stores a value of so many `bytes` in so many strings, and as many hashes.
    #[must_use]
    pub fn store(ring: &'a Ring, keys: usize, bytes: usize) -> Self {
        let mut value = "0123456789abcdefg".repeat(bytes / 17 + 1);
        value.truncate(bytes);
        let (crowd, mut client) = (Self { ring, value, keys }, Client::dial(ring.nodes[0].resp));
        let mut other = Pipeline::default();
        other.add(&["SET", "other", &crowd.value], OK);
        client.check(&other);
        for key in 0..keys {
            client.check(&crowd.pipeline("SET {#}s V;HMSET {#}h f V", "+OK +OK", key));
        }
        crowd
    }

    /// Panics unless each of the clients gets its right reply.
    pub fn run(&self, way: Way, clients: usize) {
        let pipelines = Vec::from_iter((0..self.keys).map(|key| match way {
            Way::Redis(commands, replies) => self.pipeline(commands, replies, key),
            _ => Pipeline::default(),
        }));
        let start = &Barrier::new(clients);
        thread::scope(|scope| {
            for client in 0..clients {
                let nodes = self.ring.nodes.len();
                let (node, key) = (client % nodes, client / nodes % self.keys);
                let ask = self.connect(way, node, format!("{{{key}}}s"), &pipelines[key]);
                scope.spawn(move || {
                    start.wait();
                    ask();
                });
            }
        });
    }

    /// Returns the work of one client.
    fn connect(
        &'a self,
        way: Way,
        node: usize,
        name: String,
        pipeline: &'a Pipeline,
    ) -> Box<dyn FnOnce() + Send + 'a> {
        let (at, key, value) = (&self.ring.nodes[node], Key::from_name(&name), &self.value);
        match way {
            Way::Redis(..) => {
                let mut client = Client::new(at.resp, PATIENCE);
                client.connect().expect("a connection");
                Box::new(move || client.check(pipeline))
            }
            Way::HttpGet | Way::HttpPut => Box::new(move || {
                let (method, body) = if matches!(way, Way::HttpGet) {
                    ("GET", "")
                } else {
                    ("PUT", &value[..])
                };
                let path = name.replace('{', "/kv/%7B").replace('}', "%7D");
                let request = format!(
                    "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                    body.len()
                );
                let reply = http::ask(at.admin, &request, PATIENCE).expect("a reply");
                assert_eq!(reply.status, 200, "{}", reply.body);
                assert!(method == "PUT" || reply.body == *value);
            }),
            Way::NativeGet | Way::NativePut => {
                let own = Own::of_client(&self.ring.dir.join("client"), &self.ring.ring);
                let address = at.p2p.as_str().parse().expect("an address");
                let mut client = Native::dial(address, &own, Some(&at.p2p)).expect("a link");
                client.patience = PATIENCE;
                let request = match way {
                    Way::NativeGet => Request::get(key),
                    _ => Request::put(key, 0, value.as_bytes()),
                };
                Box::new(move || {
                    client.ask(&Message::Request(request), |answer| match answer {
                        Message::Answer(Answer::Value(found)) => {
                            assert!(found.value == value.as_bytes());
                        }
                        Message::Answer(Answer::Stored(_)) => {}
                        other => panic!("{other:?}"),
                    });
                })
            }
            Way::DhtGet => {
                let mut client = self.ring.client(node);
                let fitting =
                    Some(value.as_bytes()).filter(|it| it.len() <= proto::dht_api::VALUE_BYTES_MAX);
                Box::new(move || assert!(client.read(key.as_bytes()).as_deref() == fitting))
            }
        }
    }

    fn pipeline(&self, commands: &str, replies: &str, key: usize) -> Pipeline {
        let mut pipeline = Pipeline::default();
        for command in commands.replace('#', &key.to_string()).split(';') {
            let words = command
                .split(' ')
                .map(|it| if it == "V" { &self.value } else { it });
            pipeline.add(&Vec::from_iter(words), "");
        }
        for line in replies.split(' ') {
            let line = if line == "V" {
                bulk(&self.value)
            } else {
                format!("{line}\r\n")
            };
            pipeline.replies.extend_from_slice(line.as_bytes());
        }
        pipeline
    }
}

const PATIENCE: Duration = Duration::from_secs(180);
