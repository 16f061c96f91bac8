//! Nodes in memory that form a ring, without sockets, TLS, mailboxes or threads.
//!
//! The cores get their settings from a node's `Config`, in the order of the node's runtime
//! (`node/runtime/src/node/worker.rs`). `init.txt` has the settings that `chordite init` chooses for
//! three hosts, and a test in `bench/src/subjects/ring.rs` keeps that file true.

use std::hint::black_box;
use std::mem;
use std::time::Duration;

use engine::core::effect::Effect;
use engine::core::{Core, CoreConfig, OPERATIONS_MAX};
use engine::request::Ticket;
use files::config::{Config, Flag};
use proto::chord::{ChordConfig, Pace, RouterConfig};
use proto::codec;
use proto::key::Key;
use proto::message::level::FEATURE_CONFIRMED_READS;
use proto::message::{Answer, Hello, Request, Role};
use proto::peer::{NodeName, Peer};
use proto::proximity::FEATURE_PROXIMITY;
use proto::slot::Slot;
use proto::time::Now;
use replication::ReplicaConfig;
use storage::shard::ShardConfig;
use storage::wal::settings::LogConfig;

use super::disk::Disk;

pub(crate) struct Ring {
    /// The cores of one node, or one core of each node.
    seats: Vec<Seat>,
    now: Now,
    /// The outputs of the present turn.
    outputs: Vec<Effect>,
    quorum: usize,
    /// Answers with a value, or that say that a quorum has stored one.
    good: usize,
}

/// A core, and what its shell knows.
struct Seat {
    core: Core,
    hello: Hello,
    /// The nodes that this core has dialled.
    dialled: [bool; NODES],
    /// Whether the core has had an input since its last turn.
    is_due: bool,
}

impl Ring {
    /// The ring of `chordite init` on three hosts with one shard each, with this value of `reads`.
    pub(crate) fn of_three(reads: &str) -> Self {
        let names = Vec::from_iter((1..=NODES).map(address));
        let of_node = |name: &String| {
            config(&format!(
                "{INIT}p2p_address={name}\nbootstrapper={}\nbootstrap_expect=all\n\
                 data_dir=data\nshards=1\nreads={reads}",
                names.join(",")
            ))
        };
        let configs = Vec::from_iter(names.iter().map(of_node));
        let seats = (0..).zip(&configs).map(|(seed, it)| Seat::new(it, 0, seed));
        let ring = Self::start(seats.collect(), configs[0].write_quorum.into());
        let mut served = 0;
        for Seat { core, .. } in &ring.seats {
            assert!(core.is_member() && core.protocol().ranks_copies() && core.has_format_5());
            assert!(core.protocol().writes_need_majority() && core.shard().has_log());
            assert_eq!(core.confirms_reads(), reads == "confirmed");
            let copies = core.copies_report();
            assert_eq!(copies.incomplete() + copies.unserved, 0);
            served += copies.served;
        }
        assert_eq!(served, Slot::all().count() as u64);
        assert_eq!((configs[0].virtual_nodes, ring.quorum), (32, 2));
        ring
    }

    /// A lone node of two cores, without a log.
    pub(crate) fn of_two_cores() -> Self {
        let config = config(&format!("p2p_address={}\nshards=2", address(1)));
        let seats = (0..2).map(|core| Seat::new(&config, core, core.into()));
        let ring = Self::start(seats.collect(), 1);
        assert!(ring.seats.iter().all(|it| it.core.has_format_5()));
        ring
    }

    fn start(seats: Vec<Seat>, quorum: usize) -> Self {
        let mut ring = Self {
            seats,
            now: START,
            outputs: Vec::new(),
            quorum,
            good: 0,
        };
        ring.give_all(|core, now| {
            core.handle_clock(now, now.mono);
            core.recover(&[], now);
        });
        ring.give_all(|core, now| {
            core.restore_roster(None, now);
            core.start(now);
        });
        ring.pass_time();
        ring.give_all(|core, _| core.confirm_formats());
        ring.pass_time();
        ring
    }

    /// Whether the first core serves a key.
    pub(crate) fn is_local(&self, key: &Key) -> bool {
        self.seats[0].core.serves(key)
    }

    /// Gives the first core a request for each key in one turn, and checks their answers. Returns
    /// the number of answers that needed no other core and no disk.
    pub(crate) fn ask<'a>(
        &mut self,
        keys: &[Key],
        request: impl Fn(Key) -> Request<&'a [u8]>,
    ) -> usize {
        let first = &mut self.seats[0].core;
        for (ticket, key) in (0..).zip(keys) {
            first.handle_request(Ticket(ticket), request(*key), self.now);
        }
        self.turn(0);
        let at_once = self.good;
        self.deliver();
        assert_eq!(mem::take(&mut self.good), keys.len());
        at_once
    }

    /// The number of cores that store `value` under `key`.
    pub(crate) fn copies(&self, key: &Key, value: &[u8]) -> usize {
        let has_copy = |seat: &&Seat| {
            let shard = seat.core.shard();
            let found = shard.read(shard.prepare(key), key, self.now);
            found.is_some_and(|record| record.value == value)
        };
        self.seats.iter().filter(has_copy).count()
    }

    /// The frames that all cores have received.
    pub(crate) fn frames(&self) -> u64 {
        self.seats
            .iter()
            .map(|it| it.core.counters().frames_in)
            .sum()
    }

    /// Advances the monotonic clock without running the timers.
    pub(crate) fn advance(&mut self, time: Duration) {
        self.now.mono += time;
    }

    /// Lets five seconds pass.
    fn pass_time(&mut self) {
        for _ in 0..5_000 / TICK_MS {
            self.now.mono += Duration::from_millis(TICK_MS);
            self.now.wall_ms += TICK_MS;
            self.give_all(|core, now| {
                core.handle_clock(now, now.mono);
                core.handle_timeout(now);
            });
        }
    }

    fn give_all(&mut self, input: impl Fn(&mut Core, Now)) {
        for seat in &mut self.seats {
            input(seat.wake(), self.now);
        }
        self.deliver();
    }

    /// Gives turns to the cores that have had inputs, until all are at rest.
    fn deliver(&mut self) {
        while self.seats.iter().any(|seat| seat.is_due) {
            for node in 0..self.seats.len() {
                if self.seats[node].is_due {
                    self.turn(node);
                }
            }
        }
    }

    /// Ends a turn as the shell does. An answer of the disk is an input of the next turn.
    fn turn(&mut self, node: usize) {
        let (seat, mut outputs) = (&mut self.seats[node], mem::take(&mut self.outputs));
        while let Some(output) = seat.core.poll_effect() {
            outputs.push(output);
        }
        black_box(seat.core.poll_timeout());
        seat.is_due = false;
        for output in outputs.drain(..) {
            self.carry_out(node, output);
        }
        self.outputs = outputs;
    }

    fn carry_out(&mut self, node: usize, output: Effect) {
        let now = self.now;
        match output {
            Effect::Send { to, frames } => {
                let to = usize::from(to.port()) - 1;
                if !mem::replace(&mut self.seats[node].dialled[to], true) {
                    self.dial(node, to);
                }
                let (name, frames) = (self.name(node), codec::frames(&frames).flatten());
                let core = self.seats[to].wake();
                core.handle_frames(node as u64, &name, Role::Node, frames, now);
            }
            Effect::Reply { link, frames } => {
                let name = self.name(node);
                let core = self.seats[link as usize].wake();
                for frame in codec::frames(&frames).flatten() {
                    let handled = core.handle_answer(&name, &frame, now);
                    handled.expect("a valid answer");
                }
            }
            Effect::Mail { to, parcel } => {
                self.seats[usize::from(to)]
                    .wake()
                    .handle_parcel(parcel, now);
            }
            Effect::Disk(job) => {
                let done = Disk::that_forgets().carry_out(job);
                self.seats[node].wake().handle_disk(done, now);
            }
            Effect::Answers(answers) => answers.each(|_, answer| {
                self.good += usize::from(match answer {
                    Answer::Stored(it) => usize::from(it.hosts) >= self.quorum,
                    other => matches!(other, Answer::Value(_)),
                });
            }),
            Effect::Close { reason, .. } => panic!("a link is closed: {reason}"),
            _ => {}
        }
    }

    /// Tells both ends of a new link who the peer is.
    #[cold]
    fn dial(&mut self, from: usize, to: usize) {
        let now = self.now;
        for (own, peer, is_dialled) in [(to, from, false), (from, to, true)] {
            let hello = self.seats[peer].hello.clone();
            let core = self.seats[own].wake();
            core.note_time(now);
            let met = core.handle_hello(&hello.name, hello.features, is_dialled);
            met.expect("the same version");
            core.handle_zone(&hello.name, hello.copies.zone, now);
            if is_dialled {
                core.handle_replication(&hello.name, hello.copies.replication, now);
                core.ring_mut().expect("core 0 dials").handle_hello(&hello);
            }
        }
    }

    fn name(&self, node: usize) -> NodeName {
        self.seats[node].hello.name.clone()
    }
}

impl Seat {
    fn new(config: &Config, number: u8, seed: u64) -> Self {
        let mut features = config.features();
        let core = runtime::builder(core_config(config, number, seed), config).build();
        if config.has_proximity() {
            features |= FEATURE_PROXIMITY;
        }
        if !config.has_local_reads() {
            features |= FEATURE_CONFIRMED_READS;
        }
        Self {
            core,
            hello: Hello {
                role: Role::Node,
                name: config.advertise.clone(),
                params: config.ring_params(),
                copies: config.copy_rules(),
                features,
            },
            dialled: [false; NODES],
            is_due: false,
        }
    }

    /// The core, for an input.
    fn wake(&mut self) -> &mut Core {
        self.is_due = true;
        &mut self.core
    }
}

/// The defaults of a node, with a setting in each line on top. No file is opened.
fn config(settings: &str) -> Config {
    let lines = SAME_EVERYWHERE.into_iter().chain(settings.lines());
    let flags = Vec::from_iter(lines.map(|line| Flag::set(line).expect("a setting")));
    Config::load(None, [], &flags).expect("valid settings")
}

fn core_config(config: &Config, core: u8, seed: u64) -> CoreConfig {
    let (params, name) = (config.ring_params(), &config.advertise);
    let node = Peer::derive(&params, name, 0).map_or(0, |peer| peer.id().high());
    CoreConfig {
        core,
        cores: config.shards,
        name: name.clone(),
        virtual_nodes: config.virtual_nodes,
        chord: ChordConfig {
            params: params.clone(),
            stabilize_interval: config.stabilize_interval,
            finger_bits: config.finger_bits,
            pace: Pace::Adaptive,
            bootstrap: config.bootstrapper.clone(),
            cluster_port: 0,
        },
        router: RouterConfig::new(params.clone(), name.clone()),
        params,
        shard: ShardConfig {
            memory_max: config.memory_max / u64::from(config.shards),
            tombstone_age_ms: config.tombstone_age.as_millis() as u64,
            seed: 0x5eed,
        },
        copies: ReplicaConfig {
            copies: config.replication.into(),
            write_quorum: config.write_quorum.into(),
            write_quorum_min: config.write_quorum_min.into(),
            zone: config.zone,
            compare_interval: config.compare_interval,
            reach_timeout: config.reach_timeout,
            repair_delay: config.repair_delay,
            repair_rate: config.repair_rate / u64::from(config.shards),
        },
        slots: Slot::all().collect(),
        log: config.data_dir.is_some().then_some(LogConfig {
            node,
            shard: core.into(),
            segment_bytes: config.segment_bytes,
            sync: config.fsync,
            space_percent: config.wal_space_percent,
            seed,
        }),
        request_deadline: config.request_deadline,
        operations_max: OPERATIONS_MAX,
        operations_bytes_max: 64 << 20,
        seed,
    }
}

/// The port of a node is its number, counted from 1.
fn address(port: usize) -> String {
    format!("127.0.0.1:{port}")
}

pub(crate) const NODES: usize = 3;

const INIT: &str = include_str!("init.txt");

/// The settings that have no default, or whose default depends on the machine.
const SAME_EVERYWHERE: [&str; 4] = [
    "hostkey=key.pem",
    "hostcert=cert.pem",
    "ca_cert=ca.pem",
    "memory_max=2GiB",
];

const START: Now = Now {
    mono: Duration::from_secs(1),
    wall_ms: 1_800_000_000_000,
};

const TICK_MS: u64 = 20;
