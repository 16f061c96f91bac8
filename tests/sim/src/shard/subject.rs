//! The owner of one shard's keys, with answers in the form that the oracle takes.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::owner::{Owner, OwnerConfig};
use engine::request::{Asker, Terms, Ticket};
use proto::copy_rules::Zone;
use proto::key::Key;
use proto::message::{self, FailureCode, Request};
use proto::peer::{NodeName, RingParams};
use proto::time::Now;
use proto::version::Version;
use replication::{Replica, ReplicaConfig};
use storage::shard::{Phase, ShardConfig};
use storage::wal::cipher::Encryption;
use storage::wal::disk::{DiskDone, DiskJob};
use storage::wal::log::LogReport;
use storage::wal::recovery::FoundFile;
use storage::wal::settings::LogConfig;

use crate::log_oracle::{Found, values_in};

/// An owner with its answers.
pub struct Subject {
    owner: Owner,
    answers: Vec<(u64, Answer)>,
}

/// The answer to a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// A write was applied.
    Stored(Version),
    /// The key has no record.
    Absent,
    /// A read found this record.
    Value(Found),
    /// The request failed and changed nothing.
    Refused(String),
    /// The write failed, but it may have been applied.
    Unknown(String),
}

impl Subject {
    /// Starts an owner whose shard recovers from these files.
    #[must_use]
    pub fn open(config: LogConfig, encryption: Option<Encryption>, files: &[FoundFile]) -> Self {
        let owner = OwnerConfig {
            shard: 0,
            shards: 1,
            id_high: config.node,
            store: ShardConfig {
                memory_max: 1 << 30,
                tombstone_age_ms: TOMBSTONE_AGE_MS,
                seed: config.seed,
            },
            value_max: 65_495,
            log: Some(config),
            request_deadline: NEVER,
            waits_max: usize::MAX,
            waits_bytes_max: usize::MAX,
        };
        let params = RingParams {
            ring: "shard".into(),
            successors: 1,
            virtual_nodes_max: 1,
            value_max: 65_495,
        };
        let copies = ReplicaConfig {
            copies: 1,
            write_quorum: 1,
            compare_interval: NEVER,
            reach_timeout: NEVER,
            write_quorum_min: 1,
            zone: Zone::default(),
            repair_delay: Duration::ZERO,
            repair_rate: u64::MAX,
        };
        let name = NodeName::parse("127.0.0.1:1").expect("an address and a port");
        let mut owner = Owner::new(owner, Replica::new(copies, &params, &name, Vec::new()));
        owner.recover(files, encryption);
        let answers = Vec::new();
        Self { owner, answers }
    }

    /// Whether the shard serves requests.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.owner.is_recovered()
    }

    /// Why the shard refuses to start, if it does.
    #[must_use]
    pub fn refusal(&self) -> Option<String> {
        match self.owner.shard().phase() {
            Phase::Failed(error) => Some(error.to_string()),
            Phase::Memory | Phase::Recovering(_) | Phase::Open(_) => None,
        }
    }

    /// The figures of the log, once it is open.
    #[must_use]
    pub fn report(&self) -> Option<LogReport> {
        match self.owner.shard().phase() {
            Phase::Open(report) => Some(report),
            Phase::Memory | Phase::Recovering(_) | Phase::Failed(_) => None,
        }
    }

    /// Sends a request. The answer comes with `Subject::poll_answers`.
    pub fn ask(&mut self, token: u64, request: &Request<&[u8]>, now: Now) {
        let terms = Terms {
            asker: Asker::Front {
                thread: 0,
                ticket: Ticket(token),
            },
            since: now.mono,
            deadline: now.mono + NEVER,
            is_doubtful: false,
        };
        if let Some(answer) = self.owner.handle_request(&terms, request, None, now) {
            self.answers.push((token, answer_of(answer)));
        }
        self.hear(now);
    }

    /// Takes the answers so far.
    pub(crate) fn poll_answers(&mut self) -> Vec<(u64, Answer)> {
        std::mem::take(&mut self.answers)
    }

    /// Handles the result of a disk job.
    pub fn handle_disk(&mut self, done: DiskDone, now: Now) {
        self.owner.handle_disk(done, now);
        self.hear(now);
    }

    /// Handles the passing of time.
    pub fn handle_timeout(&mut self, now: Now) {
        self.owner.run_timers(now);
        self.hear(now);
    }

    /// The next disk job.
    pub fn poll_job(&mut self, now: Now) -> Option<DiskJob> {
        let job = self.owner.poll_job(now);
        self.hear(now);
        job
    }

    /// When to call [`Subject::handle_timeout`].
    #[must_use]
    pub(crate) fn poll_timeout(&self) -> Option<Duration> {
        self.owner.poll_timeout()
    }

    /// Closes the log.
    pub fn close(&mut self) {
        self.owner.close_log();
    }

    /// Whether the log is closed and has no more jobs.
    #[must_use]
    pub(crate) fn is_at_rest(&self) -> bool {
        self.owner.shard().is_log_at_rest()
    }

    #[must_use]
    pub fn records(&self, now: Now) -> BTreeMap<Key, Found> {
        values_in(self.owner.shard().store(), now.wall_ms)
    }

    fn hear(&mut self, now: Now) {
        while let Some((asker, answer)) = self.owner.poll_answer(now, |to, it| (to, it)) {
            let Asker::Front { ticket, .. } = asker else {
                panic!("no other node has asked");
            };
            self.answers.push((ticket.0, answer_of(answer)));
        }
    }
}

fn answer_of(answer: message::Answer<&[u8]>) -> Answer {
    match answer {
        message::Answer::Stored(stored) => Answer::Stored(stored.version),
        message::Answer::Absent(_) => Answer::Absent,
        message::Answer::Value(value) => Answer::Value(Found {
            version: value.version,
            expiry_ms: value.expiry_ms,
            value: value.value.to_vec(),
        }),
        message::Answer::Failed(failed) if failed.code == FailureCode::Unknown => {
            Answer::Unknown(failed.reason)
        }
        message::Answer::Failed(failed) => Answer::Refused(failed.reason),
        other @ (message::Answer::Owner(_) | message::Answer::Changed(_)) => {
            panic!("the answer fits no read, put or delete: {other:?}")
        }
    }
}

/// The driver ends a run that waits too long.
const NEVER: Duration = Duration::from_secs(1 << 40);

const TOMBSTONE_AGE_MS: u64 = 60_000;
