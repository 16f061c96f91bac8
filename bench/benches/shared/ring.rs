//! Nodes in memory that form a ring, without sockets, TLS, mailboxes or threads.

use std::time::Duration;

use node::engine::core::{Core, CoreConfig};
use node::engine::output::Output;
use node::engine::replica::ReplicaConfig;
use node::engine::request::Ticket;
use node::engine::shard::ShardConfig;
use proto::chord::{ChordConfig, Pace, RouterConfig};
use proto::codec;
use proto::codec::batch::FEATURE_BATCHES;
use proto::copy_rules::Zone;
use proto::key::Key;
use proto::message::level::FEATURE_FORMAT_3;
use proto::message::stream::feature_streams;
use proto::message::{Answer, Request, Role};
use proto::peer::{NodeName, RingParams};
use proto::slot::Slot;
use proto::time::Now;

use super::disk::{Disk, log_config};

pub(crate) struct Ring {
    /// The cores of one node, or one core of each node.
    cores: Vec<Core>,
    names: Vec<NodeName>,
    now: Now,
    /// Answers with a value, or that say that a quorum has stored one.
    good: usize,
}

impl Ring {
    /// Three nodes with three copies, which are in sync, and a log each.
    pub(crate) fn of_three(shard: ShardConfig) -> Self {
        let mut ring = Self::new(NODES, |names| {
            (0..NODES).map(|node| config(names, node, shard)).collect()
        });
        for node in 0..NODES {
            ring.cores[node].recover(&[], ring.now);
            ring.deliver();
            ring.cores[node].start(ring.now);
            for (own, other) in (0..node).flat_map(|other| [(node, other), (other, node)]) {
                ring.cores[own]
                    .handle_hello(
                        &ring.names[other],
                        FEATURE_FORMAT_3 | FEATURE_BATCHES | feature_streams(1),
                        true,
                    )
                    .expect("the same version");
            }
            ring.settle(node + 1);
        }
        assert!(
            ring.cores
                .iter()
                .all(|it| it.replica().keeps_marks() && it.copies_report().incomplete() == 0)
        );
        ring
    }

    /// A lone node of two cores, without a log.
    pub(crate) fn of_two_cores(shard: ShardConfig) -> Self {
        let of_core = |names: &[NodeName], core| CoreConfig {
            core,
            cores: 2,
            log: None,
            ..config(names, 0, shard)
        };
        let mut ring = Self::new(1, |names| vec![of_core(names, 0), of_core(names, 1)]);
        ring.cores.iter_mut().for_each(|core| core.start(ring.now));
        ring.settle(2);
        ring
    }

    fn new(nodes: usize, configs: impl Fn(&[NodeName]) -> Vec<CoreConfig>) -> Self {
        let name = |port| NodeName::parse(&format!("127.0.0.1:{port}")).expect("a name");
        let names = Vec::from_iter((1..=nodes).map(name));
        Self {
            cores: configs(&names).into_iter().map(Core::new).collect(),
            names,
            now: Now::at_ms(1_000),
            good: 0,
        }
    }

    /// Whether the first node serves a key.
    pub(crate) fn is_local(&self, key: &Key) -> bool {
        self.cores[0].serves(key)
    }

    /// Gives the first core a request for each key in one turn, and checks their answers.
    pub(crate) fn ask<'a>(&mut self, keys: &[Key], request: impl Fn(Key) -> Request<&'a [u8]>) {
        for (ticket, key) in (0..).zip(keys) {
            self.cores[0].handle_request(Ticket(ticket), request(*key), self.now);
        }
        self.deliver();
        assert_eq!(std::mem::take(&mut self.good), keys.len());
    }

    /// Lets ten seconds pass for the cores that have started.
    fn settle(&mut self, started: usize) {
        for _ in 0..500 {
            self.deliver();
            self.now = Now::at_ms(self.now.wall_ms + 20);
            for core in &mut self.cores[..started] {
                core.handle_timeout(self.now);
            }
        }
        self.deliver();
    }

    fn deliver(&mut self) {
        let mut is_busy = true;
        while std::mem::take(&mut is_busy) {
            for node in 0..self.cores.len() {
                while let Some(output) = self.cores[node].poll_output() {
                    self.carry_out(node, output);
                    is_busy = true;
                }
            }
        }
    }

    fn carry_out(&mut self, node: usize, output: Output) {
        let (now, quorum) = (self.now, self.names.len() / 2 + 1);
        match output {
            Output::Send { to, frames } => {
                self.cores[usize::from(to.port()) - 1].handle_frames(
                    node as u64,
                    &self.names[node],
                    Role::Node,
                    codec::frames(&frames).flatten(),
                    now,
                );
            }
            Output::Reply { link, frames } => {
                for frame in codec::frames(&frames).flatten() {
                    self.cores[link as usize]
                        .handle_answer(&self.names[node], &frame, now)
                        .expect("a valid answer");
                }
            }
            Output::Mail { to, parcel } => self.cores[usize::from(to)].handle_mail(parcel, now),
            Output::Disk(job) => {
                self.cores[node].handle_disk(Disk::that_forgets().carry_out(job), now);
            }
            Output::Answers(answers) => answers.each(|_, answer| {
                self.good += usize::from(match answer {
                    Answer::Stored(it) => usize::from(it.hosts) >= quorum,
                    other => matches!(other, Answer::Value(_)),
                });
            }),
            _ => {}
        }
    }
}

fn config(names: &[NodeName], node: usize, shard: ShardConfig) -> CoreConfig {
    let params = RingParams {
        ring: "bench".into(),
        successors: 4,
        virtual_nodes_max: 32,
        value_max: 1_024,
    };
    let second = Duration::from_secs(1);
    CoreConfig {
        core: 0,
        cores: 1,
        name: names[node].clone(),
        virtual_nodes: 32,
        chord: ChordConfig {
            params: params.clone(),
            stabilize_interval: second,
            finger_bits: 4,
            pace: Pace::Adaptive,
            bootstrap: names[..node].to_vec(),
            cluster_port: 0,
        },
        router: RouterConfig::new(params.clone(), names[node].clone()),
        params,
        shard,
        copies: ReplicaConfig {
            copies: NODES,
            write_quorum: 2,
            write_quorum_min: 1,
            zone: Zone::default(),
            compare_interval: second * 600,
            reach_timeout: second,
            repair_delay: Duration::ZERO,
            repair_rate: u64::MAX,
        },
        slots: Slot::all().collect(),
        log: Some(log_config()),
        request_deadline: second * 5,
        operations_max: 1_000,
        operations_bytes_max: 1 << 20,
        seed: node as u64,
    }
}

const NODES: usize = 3;
