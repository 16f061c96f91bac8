//! The fuzz target for the frames of peers: no request and no answer makes a core panic.
//!
//! Arbitrary bytes would hardly ever name a member or answer an open request. So three real cores
//! form a ring, and the input changes the frames on their way.

use std::collections::VecDeque;
use std::time::Duration;

use engine::core::effect::Effect;
use engine::core::{Core, CoreConfig};
use engine::operators::AdminRequest;
use engine::request::Ticket;
use engine::scan::ScanRequest;
use proto::chord::{ChordConfig, Pace, RouterConfig};
use proto::codec;
use proto::codec::batch::FEATURE_BATCHES;
use proto::codec::run::FEATURE_RUNS;
use proto::copy_rules::Zone;
use proto::frame::{Frame, Header};
use proto::key::Key;
use proto::message::level::FEATURE_FORMAT_3;
use proto::message::stream::feature_streams;
use proto::message::{Action, Answer, Change, Condition, Expiry, LookupMode, Request, Role};
use proto::peer::NodeName;
use proto::time::Now;
use replication::ReplicaConfig;
use storage::shard::ShardConfig;

use super::Input;
use super::frames::params;

/// Carries out the steps in `data`, each an operation and its argument. Returns the number of
/// writes that were stored.
///
/// # Panics
/// When a core panics, or sends a broken frame.
pub fn peers(data: &[u8]) -> usize {
    let (mut input, mut net) = (Input(data), Net::new());
    for step in 0..STEPS_MAX {
        if input.0.is_empty() {
            break;
        }
        let (operation, argument) = (input.byte(), input.byte());
        let (node, what) = (usize::from(argument) % NODES, usize::from(argument) / NODES);
        match operation % 8 {
            0 => net.run(argument % 32),
            1 => net.deliver(argument.into()),
            2 => net.pass(u64::from(argument) * 20),
            3 => net.ask(node, what, Ticket(step)),
            4 => net.on(node, |core, now| {
                let other = (node + 1 + what % (NODES - 1)) % NODES;
                core.handle_unreachable(&name(other), true, now);
            }),
            5 => drop(net.wire.pop_front()),
            6 => net.wire.extend(net.wire.front().cloned()),
            _ => {
                if let Some(sent) = net.wire.front_mut() {
                    sent.change(argument, &mut input);
                }
            }
        }
    }
    net.run(8);
    net.stored
}

/// Nodes of one core each.
struct Net {
    cores: Vec<Core>,
    wire: VecDeque<Sent>,
    now_ms: u64,
    stored: usize,
}

/// A frame on its way.
#[derive(Clone)]
struct Sent {
    from: usize,
    to: NodeName,
    is_answer: bool,
    header: Header,
    body: Vec<u8>,
}

impl Net {
    fn new() -> Self {
        let mut net = Self {
            cores: (0..NODES).map(|node| Core::new(config(node))).collect(),
            wire: VecDeque::new(),
            now_ms: 1_000_000,
            stored: 0,
        };
        for node in 0..NODES {
            net.on(node, |core, now| {
                core.recover(&[], now);
                core.start(now);
                let next = name((node + 1) % NODES);
                let runs = FEATURE_BATCHES | FEATURE_RUNS | feature_streams(1);
                core.handle_hello(&next, FEATURE_FORMAT_3 | runs, true)
                    .expect("the same version");
            });
        }
        net
    }

    /// Lets the nodes work undisturbed for so many quarters of a second.
    fn run(&mut self, quarters: u8) {
        for _ in 0..quarters {
            self.deliver(200);
            self.pass(250);
        }
    }

    fn pass(&mut self, ms: u64) {
        self.now_ms += ms;
        (0..NODES).for_each(|node| self.on(node, Core::handle_timeout));
    }

    /// Lets a client or an operator ask for something that makes the node talk to its peers.
    fn ask(&mut self, node: usize, what: usize, ticket: Ticket) {
        let text = KEYS[what / 10 % KEYS.len()].as_bytes();
        let key = Key::from_name(text);
        let scan = ScanRequest {
            pattern: b"*".to_vec(),
            count: (what % 2) as u32,
            ..ScanRequest::default()
        };
        let value = &b"1"[..];
        let change = Change::put(Condition::IsPresent, Expiry::After(900), value);
        self.on(node, |core, now| {
            let request = match what % 10 {
                _ if what > 80 => return core.handle_scan(ticket, scan, now),
                _ if what == 80 => return core.ask_levels(),
                0 => Request::put(key, 0, value),
                1 => Request::get(key),
                2 => Request::delete(key),
                3 => Request::new(key, Action::Change(change)),
                4 => return core.handle_lookup(ticket, key.position(), LookupMode::Traced, now),
                5 => return core.handle_lookup(ticket, key.position(), LookupMode::Iterative, now),
                6 => return core.handle_admin(ticket, AdminRequest::Hosts, now),
                7 => return core.compare_copies(now),
                8 => return core.retire(true, now),
                _ => return core.handle_admin(ticket, AdminRequest::Leave, now),
            };
            core.handle_request(ticket, request.named(text), now);
        });
    }

    fn deliver(&mut self, frames: usize) {
        for _ in 0..frames {
            let Some(sent) = self.wire.pop_front() else {
                return;
            };
            let Some(to) = (0..NODES).find(|node| name(*node) == sent.to) else {
                self.on(sent.from, |core, now| {
                    core.handle_unreachable(&sent.to, false, now);
                });
                continue;
            };
            let (from, bytes) = (name(sent.from), sent.encode());
            let frame = Frame::split(&bytes).ok().flatten().expect("a whole frame");
            self.on(to, |core, now| {
                if !sent.is_answer {
                    core.handle_frames(sent.from as u64, &from, Role::Node, [frame], now);
                } else if core.handle_answer(&from, &frame, now).is_err() {
                    core.handle_unreachable(&from, true, now);
                }
            });
        }
    }

    /// Gives a core an input, and puts its frames on the wire.
    fn on(&mut self, node: usize, input: impl FnOnce(&mut Core, Now)) {
        let core = &mut self.cores[node];
        input(core, Now::at_ms(self.now_ms));
        while let Some(output) = core.poll_effect() {
            let (to, is_answer, frames) = match output {
                Effect::Send { to, frames } => (to, false, frames),
                Effect::Reply { link, frames } => (name(link as usize), true, frames),
                Effect::Answers(answers) => {
                    answers.each(|_, answer| {
                        self.stored += usize::from(matches!(answer, Answer::Stored(_)));
                    });
                    continue;
                }
                _ => continue,
            };
            for frame in codec::frames(&frames) {
                let Frame { header, body, .. } = frame.expect("cores send whole frames");
                self.wire.push_back(Sent {
                    from: node,
                    to: to.clone(),
                    is_answer,
                    header,
                    body: body.to_vec(),
                });
            }
        }
    }
}

impl Sent {
    fn change(&mut self, how: u8, input: &mut Input<'_>) {
        let number = input.byte();
        match how % 10 {
            0 => self.header.kind = number,
            1 => self.header.flags = number.into(),
            2 => self.header.request.0 ^= 1 << (number % 64),
            3 => self.is_answer = !self.is_answer,
            4 => self.from = usize::from(number) % NODES,
            5 => self.to = name(usize::from(number) % NODES),
            6 => {
                let length = input.short();
                (self.header.kind, self.body) = (number, input.slice(length).to_vec());
            }
            way => {
                // The fields of a message are at the end of its body.
                let skipped = usize::from(number) % self.body.len().max(1);
                let bytes = self.body.iter_mut().rev().skip(skipped);
                for byte in bytes.take(1 + usize::from(how / 10) % 8) {
                    *byte = if way == 7 { u8::MAX } else { input.byte() };
                }
            }
        }
    }

    fn encode(&self) -> Vec<u8> {
        let body_len = u32::try_from(self.body.len()).expect("a short body");
        let mut bytes = Vec::new();
        Header {
            body_len,
            ..self.header
        }
        .write(&mut bytes);
        bytes.extend(&self.body);
        bytes
    }
}

fn name(node: usize) -> NodeName {
    NodeName::parse(NAMES[node]).expect("a name")
}

fn config(node: usize) -> CoreConfig {
    let mut slots = KEYS.map(|key| Key::from_name(key).slot()).to_vec();
    slots.sort_unstable();
    CoreConfig {
        core: 0,
        cores: 1,
        params: params(),
        name: name(node),
        virtual_nodes: 1,
        chord: ChordConfig {
            params: params(),
            stabilize_interval: Duration::from_secs(1),
            finger_bits: 1,
            pace: Pace::Adaptive,
            bootstrap: (node > 0).then(|| name(0)).into_iter().collect(),
            cluster_port: 0,
        },
        router: RouterConfig::new(params(), name(node)),
        shard: ShardConfig {
            memory_max: 1 << 24,
            tombstone_age_ms: 60_000,
            seed: 1,
        },
        copies: ReplicaConfig {
            copies: 2,
            write_quorum: 2,
            write_quorum_min: 1,
            zone: Zone::default(),
            compare_interval: Duration::from_secs(10),
            reach_timeout: Duration::from_millis(500),
            repair_delay: Duration::ZERO,
            repair_rate: 1 << 20,
        },
        slots,
        log: None,
        request_deadline: Duration::from_secs(2),
        operations_max: 100,
        operations_bytes_max: 1 << 20,
        seed: node as u64,
    }
}

const NAMES: [&str; 3] = ["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"];
const NODES: usize = NAMES.len();

/// The nodes keep only the slots of these keys, which makes a run short.
const KEYS: [&str; 4] = [
    "a",
    "b",
    "c",
    "a name that is longer than the bytes of a key",
];

const STEPS_MAX: u64 = 100;
