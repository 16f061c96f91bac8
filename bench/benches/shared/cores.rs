//! A lone node of two cores in memory, without a log. Its mail moves without mailboxes or threads.

use node::engine::core::{Core, CoreConfig};
use node::engine::output::Output;
use node::engine::request::Ticket;
use node::engine::shard::ShardConfig;
use proto::key::Key;
use proto::message::{Answer, Request};
use proto::peer::NodeName;
use proto::time::Now;

use super::ring::config;

pub(crate) struct Cores {
    cores: Vec<Core>,
    now: Now,
    /// Answers with a value, or that say that one is stored.
    good: usize,
}

impl Cores {
    /// A node that serves all slots.
    pub(crate) fn new(shard: ShardConfig) -> Self {
        let names = [NodeName::parse("127.0.0.1:1").expect("a name")];
        let new = |core| {
            Core::new(CoreConfig {
                core,
                cores: CORES,
                log: None,
                ..config(&names, 0, shard)
            })
        };
        let mut node = Self {
            cores: (0..CORES).map(new).collect(),
            now: Now::at_ms(1_000),
            good: 0,
        };
        node.cores.iter_mut().for_each(|core| core.start(node.now));
        for _ in 0..500 {
            node.deliver();
            node.now = Now::at_ms(node.now.wall_ms + 20);
            for core in &mut node.cores {
                core.handle_timeout(node.now);
            }
        }
        node.deliver();
        node
    }

    /// Whether the second core has this key.
    pub(crate) fn is_across(key: &Key) -> bool {
        key.slot().core(CORES) == 1
    }

    /// Gives the first core a request for each key in one turn, and checks their answers.
    pub(crate) fn ask<'a>(&mut self, keys: &[Key], request: impl Fn(Key) -> Request<&'a [u8]>) {
        for (ticket, key) in (0..).zip(keys) {
            self.cores[0].handle_request(Ticket(ticket), request(*key), self.now);
        }
        self.deliver();
        assert_eq!(std::mem::take(&mut self.good), keys.len());
    }

    fn deliver(&mut self) {
        let mut is_busy = true;
        while std::mem::take(&mut is_busy) {
            for core in 0..self.cores.len() {
                while let Some(output) = self.cores[core].poll_output() {
                    self.carry_out(output);
                    is_busy = true;
                }
            }
        }
    }

    fn carry_out(&mut self, output: Output) {
        match output {
            Output::Mail { to, parcel } => {
                self.cores[usize::from(to)].handle_mail(parcel, self.now);
            }
            Output::Answers(answers) => answers.each(|_, answer| {
                self.good += usize::from(matches!(answer, Answer::Stored(_) | Answer::Value(_)));
            }),
            _ => {}
        }
    }
}

const CORES: u8 = 2;
