//! Three cores in memory that form a ring with three copies and a log each, without sockets and TLS.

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
    cores: Vec<Core>,
    names: Vec<NodeName>,
    now: Now,
    stored: usize,
}

impl Ring {
    /// A ring in which all copies are level.
    pub(crate) fn new(shard: ShardConfig) -> Self {
        let names: Vec<_> = (1..=NODES)
            .map(|port| NodeName::parse(&format!("127.0.0.1:{port}")).expect("a name"))
            .collect();
        let cores = (0..NODES)
            .map(|node| Core::new(config(&names, node, shard)))
            .collect();
        let mut ring = Self {
            cores,
            names,
            now: Now::at_ms(1_000),
            stored: 0,
        };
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
            for _ in 0..500 {
                ring.deliver();
                ring.now = Now::at_ms(ring.now.wall_ms + 20);
                ring.cores[..=node]
                    .iter_mut()
                    .for_each(|core| core.handle_timeout(ring.now));
            }
        }
        ring.deliver();
        assert!(
            ring.cores
                .iter()
                .all(|it| it.replica().keeps_marks() && it.copies_report().incomplete() == 0)
        );
        ring
    }

    /// Whether the first node serves a key.
    pub(crate) fn is_local(&self, key: &Key) -> bool {
        self.cores[0].serves(key)
    }

    /// Writes these keys in one turn of the first node, until all three nodes have them.
    pub(crate) fn write(&mut self, keys: &[Key], value: &[u8]) {
        for (ticket, key) in (0..).zip(keys) {
            self.cores[0].handle_request(Ticket(ticket), Request::put(*key, 0, value), self.now);
        }
        self.deliver();
        assert_eq!(std::mem::take(&mut self.stored), keys.len());
    }

    fn deliver(&mut self) {
        let mut is_busy = true;
        while std::mem::take(&mut is_busy) {
            for node in 0..NODES {
                while let Some(output) = self.cores[node].poll_output() {
                    self.carry_out(node, output);
                    is_busy = true;
                }
            }
        }
    }

    fn carry_out(&mut self, node: usize, output: Output) {
        let (from, now) = (&self.names[node], self.now);
        match output {
            Output::Send { to, frames } => {
                self.cores[usize::from(to.port()) - 1].handle_frames(
                    node as u64,
                    from,
                    Role::Node,
                    codec::frames(&frames).flatten(),
                    now,
                );
            }
            Output::Reply { link, frames } => {
                for frame in codec::frames(&frames).flatten() {
                    self.cores[link as usize]
                        .handle_answer(from, &frame, now)
                        .expect("a valid answer");
                }
            }
            Output::Disk(job) => {
                self.cores[node].handle_disk(Disk::that_forgets().carry_out(job), now);
            }
            Output::Answers(answers) => answers.each(|_, answer| {
                self.stored += usize::from(matches!(answer, Answer::Stored(it) if it.hosts >= 2));
            }),
            _ => {}
        }
    }
}

pub(crate) fn config(names: &[NodeName], node: usize, shard: ShardConfig) -> CoreConfig {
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
