//! The fuzz target for the frames of peers: no request and no answer makes a shard panic.
//!
//! Arbitrary bytes would hardly ever name a member or answer an open request. So three real shards
//! form a ring, and the input changes the frames on their way.

use std::collections::BTreeSet;
use std::time::Duration;

use engine::core::Builder;
use engine::operators::AdminRequest;
use engine::scan::ScanRequest;
use engine::testnet::{Hold, Plan, Reads, Sent, TestNet};
use proto::frame::{Frame, Header};
use proto::key::Key;
use proto::message::{Action, Change, Condition, Expiry, LookupMode, Request};
use redis_commands::program::{Mode, Program};

use super::Input;

/// The first byte of `data` chooses the ring. Each step after it is an operation and its argument.
/// Returns the number of writes that were stored.
///
/// # Panics
/// When a shard panics, sends a broken frame, or answers a request twice.
pub fn peers(data: &[u8]) -> usize {
    Story::of(data).net.take_successes().writes
}

/// The run of one input.
struct Story {
    net: TestNet,
    changed_kinds: BTreeSet<u8>,
}

impl Story {
    fn of(data: &[u8]) -> Self {
        let mut input = Input(data);
        let mut story = Self {
            net: plan(input.byte()).start(),
            changed_kinds: BTreeSet::new(),
        };
        story.net.has_visits = true;
        for _ in 0..STEPS_MAX {
            if !input.0.is_empty() {
                story.step(&mut input);
            }
        }
        story.run(8);
        story
    }

    fn step(&mut self, input: &mut Input<'_>) {
        let (operation, argument) = (input.byte(), input.byte());
        let (node, what) = (usize::from(argument) % NODES, usize::from(argument) / NODES);
        match operation % 12 {
            0 => self.run(argument % 32),
            1 => self.deliver(argument.into(), None),
            2 => self.pass(u64::from(argument) * 20),
            3 => self.ask(node, what),
            4 => self.disturb(node, what),
            5 => drop(self.net.take_frame()),
            6 => {
                if let Some(sent) = self.net.take_frame() {
                    self.net.put_last(sent.clone());
                    self.net.put_first(sent);
                }
            }
            8 => self.deliver(FRAMES_MAX, Some(argument)),
            9 => self.call(node, what),
            _ => {
                if let Some(mut sent) = self.net.take_frame() {
                    self.changed_kinds.insert(frame(&sent).header.kind);
                    change(&mut sent, argument, input);
                    self.net.put_first(sent);
                }
            }
        }
    }

    /// Lets the nodes work undisturbed for so many quarters of a second.
    fn run(&mut self, quarters: u8) {
        // A node whose timers are late takes itself for busy, and gives up no silent peer.
        for _ in 0..u32::from(quarters) * 10 {
            self.deliver(FRAMES_MAX, None);
            self.pass(25);
        }
    }

    fn pass(&mut self, ms: u64) {
        self.net.skip(Duration::from_millis(ms));
        self.net.run_timers();
    }

    /// Delivers so many frames, but stops before one of this kind.
    fn deliver(&mut self, frames: usize, kind: Option<u8>) {
        for _ in 0..frames {
            match self.net.take_frame() {
                Some(sent) if Some(frame(&sent).header.kind) == kind => {
                    return self.net.put_first(sent);
                }
                Some(sent) => self.net.deliver_frame(sent),
                None => return,
            }
        }
    }

    /// Begins or ends a fault, so that the nodes claim, mirror, refuse and tunnel.
    fn disturb(&mut self, node: usize, what: usize) {
        let (net, other) = (&mut self.net, (node + 1 + what / 6 % (NODES - 1)) % NODES);
        match what % 6 {
            0 => net.break_links(node, other),
            1 if net.core((node, 0)).is_some() => net.kill(node),
            1 => net.start(node),
            2 => net.hold(Hold::Disk(node)),
            3 => net.release(Hold::Disk(node)),
            4 => net.hold(Hold::Link(node, other)),
            _ => net.release(Hold::Link(node, other)),
        }
    }

    /// Lets a client send a command of Redis. A small change of a long collection travels as a delta.
    fn call(&mut self, node: usize, what: usize) {
        let name = KEYS[what / 6 % KEYS.len()].as_bytes();
        let (may_write, words): (_, &[&[u8]]) = match what % 6 {
            0 => (true, &[b"HSET", name, b"long", &[b'v'; 600]]),
            1 => (true, &[b"HINCRBY", name, b"count", b"1"]),
            2 => (true, &[b"SADD", name, b"member"]),
            3 => (true, &[b"PEXPIRE", name, b"900"]),
            4 => (false, &[b"HGETALL", name]),
            _ => (false, &[b"MGET", name, name]),
        };
        let mut program = Program::default();
        program.push(
            Mode {
                may_write,
                ..Mode::default()
            },
            words,
        );
        let request = program
            .request(Key::from_name(name))
            .expect("a short program");
        self.net.begin((node, 0), request.borrowed());
    }

    /// Lets a client or an operator ask for something that makes the node talk to its peers.
    fn ask(&mut self, node: usize, what: usize) {
        let text = KEYS[what / 10 % KEYS.len()].as_bytes();
        let key = Key::from_name(text);
        let scan = ScanRequest {
            pattern: b"*".to_vec(),
            count: (what % 2) as u32,
            ..ScanRequest::default()
        };
        let value = &b"1"[..];
        let change = Change::put(Condition::IsPresent, Expiry::After(900), value);
        let ticket = self.net.ticket();
        self.net.on((node, 0), |core, now| {
            let request = match what % 10 {
                _ if what > 80 => return core.handle_scan(ticket, scan, now),
                _ if what == 80 => return core.ask_levels(),
                _ if what == 79 => return core.confirm_formats(),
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
}

/// Six of eight rings have ranks. The others have `minority = serve`, two copies and no log.
fn plan(choice: u8) -> Plan {
    let serving = || Plan {
        copies: 2,
        ..Plan::without_init(NODES, 1)
    };
    let plan = match choice % 8 {
        0..4 => Plan::new(NODES, 1),
        4 => Plan::new(NODES, 2),
        5 => Plan {
            reads: Reads::Confirmed,
            generations: Some(crate::generations),
            ..Plan::new(NODES, 1)
        },
        _ => serving(),
    };
    // These times pass within a short input.
    let adjust = |Builder { config, .. }: &mut Builder| {
        config.store.tombstone_age_ms = 60_000;
        config.copies.compare_interval = Duration::from_secs(10);
        config.copies.repair_delay = Duration::from_secs(2);
        config.request_deadline = Duration::from_secs(2);
        config.chord.finger_bits = 1;
    };
    let slots = KEYS
        .iter()
        .map(|name| Key::from_name(name).slot())
        .collect();
    Plan {
        slots,
        adjust,
        ..plan
    }
}

fn change(sent: &mut Sent, how: u8, input: &mut Input<'_>) {
    let Frame {
        mut header, body, ..
    } = frame(sent);
    let mut body = body.to_vec();
    let number = input.byte();
    match how % 10 {
        0 => header.kind = number,
        1 => header.flags = number.into(),
        2 => header.request.0 ^= 1 << (number % 64),
        3 => sent.is_answer = !sent.is_answer,
        4 => sent.from = usize::from(number) % NODES,
        5 => sent.to.0 = usize::from(number) % NODES,
        6 => {
            let length = input.short();
            (header.kind, body) = (number, input.slice(length).to_vec());
        }
        way => {
            // The fields of a message are at the end of its body.
            let skipped = usize::from(number) % body.len().max(1);
            let bytes = body.iter_mut().rev().skip(skipped);
            for byte in bytes.take(1 + usize::from(how / 10) % 8) {
                *byte = if way == 7 { u8::MAX } else { input.byte() };
            }
        }
    }
    let body_len = u32::try_from(body.len()).expect("a short body");
    sent.frames.clear();
    Header { body_len, ..header }.write(&mut sent.frames);
    sent.frames.extend(body);
}

fn frame(sent: &Sent) -> Frame<'_> {
    Frame::split(&sent.frames)
        .ok()
        .flatten()
        .expect("a whole frame")
}

const NODES: usize = 3;

/// The nodes keep only the slots of these keys, which makes a run short.
const KEYS: [&str; 4] = [
    "a",
    "b",
    "c",
    "a name that is longer than the bytes of a key",
];

const STEPS_MAX: u64 = 100;
const FRAMES_MAX: usize = 200;

#[cfg(test)]
mod tests {
    use std::fs;

    use proto::codec::kind;

    use super::*;

    /// A change of the protocol can shift the frames, so that an input no longer hits its target.
    #[test]
    fn the_corpus_changes_the_frames_of_rings_with_and_without_ranks() {
        let folder = harness::binaries::workspace_dir().join("tests/fuzz/corpus/peers");
        let mut missed = BTreeSet::from([
            kind::RANKED_ASK,
            kind::RANKED_REPLY,
            kind::RANKED_APPEND,
            kind::ACK,
            kind::ROUND_PROBE,
            kind::ROUND_ANSWER,
            kind::RANK_LEVEL,
            kind::DELTA_LEVEL,
            kind::REQUEST_BATCH,
            kind::VOTED_BATCH,
            kind::VOTER_ANSWER,
            kind::RUN,
            kind::RUMOUR,
            kind::TUNNEL,
            kind::APPEND,
            kind::LABELLED_REQUEST,
        ]);
        for file in fs::read_dir(folder).unwrap().map(Result::unwrap) {
            let changed = Story::of(&fs::read(file.path()).unwrap()).changed_kinds;
            println!("{}: {changed:?}", file.path().display());
            missed = &missed - &changed;
        }
        assert!(missed.is_empty(), "no input changes the kinds {missed:?}");
    }
}
