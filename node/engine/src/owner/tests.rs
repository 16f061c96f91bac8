//! Tests of the owner through its own interface, with its log on a disk in memory.

mod changes;
mod log;
mod programs;
mod serving;
mod waits;

use std::collections::{BTreeMap, VecDeque};

use proto::version::{Version, WriteId};
use storage::store::ScanCursor;
use storage::wal::memory_disk::MemoryDisk;
use storage::wal::settings::SyncPolicy;

use super::*;
use crate::request::{Asker, Ticket};

/// An owner, its disk, and the jobs that the disk has not carried out yet.
struct Rig {
    owner: Owner,
    disk: MemoryDisk,
    jobs: VecDeque<DiskJob>,
    answers: BTreeMap<Ticket, Answer<Vec<u8>>>,
    asked: u64,
    /// Whether an earlier owner may have applied the requests that are asked from now on.
    is_doubtful: bool,
    now: Now,
}

/// A record as the tests compare it: version, expiry, and value if it is no tombstone.
type Kept = (Version, u64, Option<Vec<u8>>);

fn config(log: Option<LogConfig>) -> OwnerConfig {
    OwnerConfig {
        shard: 0,
        shards: 1,
        id_high: 7 << 40,
        store: crate::testnet::shard(),
        log,
        value_max: 65_495,
        request_deadline: REQUEST_DEADLINE,
        waits_max: 1_000,
        waits_bytes_max: 2 << 20,
    }
}

/// The copies of a host that is in no ring.
fn replica() -> Replica {
    let params = crate::testnet::params();
    let name = crate::testnet::name(0);
    let copies = crate::testnet::no_copies();
    Replica::new(copies, &params, &name, Slot::all().collect())
}

fn log(sync: SyncPolicy) -> LogConfig {
    LogConfig {
        node: 7,
        shard: 0,
        segment_bytes: 256 * 1024,
        sync,
        space_percent: 200,
        seed: 3,
    }
}

fn key(tag: u16) -> Key {
    let mut bytes = [0; 32];
    bytes[..2].copy_from_slice(&tag.to_be_bytes());
    Key::from_bytes(bytes)
}

impl Rig {
    /// Starts an owner on the files of a disk and lets it open its log.
    fn start(disk: MemoryDisk, config: OwnerConfig, now: Now) -> Self {
        let mut owner = Owner::new(config, replica());
        owner.recover(&disk.files(), None);
        let mut rig = Self {
            owner,
            disk,
            jobs: VecDeque::new(),
            answers: BTreeMap::new(),
            asked: 0,
            is_doubtful: false,
            now,
        };
        rig.run();
        rig
    }

    /// An owner whose writes are acknowledged when the disk has them.
    fn durable() -> Self {
        let config = config(Some(log(SyncPolicy::Always)));
        Self::start(MemoryDisk::default(), config, Now::at_ms(1_000_000))
    }

    /// An owner without a log.
    fn in_memory() -> Self {
        Self::start(MemoryDisk::default(), config(None), Now::at_ms(1_000_000))
    }

    /// Ends the process without notice and starts another one.
    fn restart(self, now: Now) -> Self {
        Self::start(self.disk, config(Some(log(SyncPolicy::Always))), now)
    }

    /// The end of a turn: the jobs wait to be carried out.
    fn end_turn(&mut self) {
        self.jobs
            .extend(std::iter::from_fn(|| self.owner.poll_job(self.now)));
        self.collect();
    }

    /// Ends a turn and carries out one job. Returns whether there was one.
    fn step(&mut self) -> bool {
        self.end_turn();
        let Some(job) = self.jobs.pop_front() else {
            return false;
        };
        let done = self.disk.carry_out(job);
        self.owner.handle_disk(done, self.now);
        self.collect();
        true
    }

    /// Carries out all jobs, also those that the log asks for a moment after the last batch.
    fn run(&mut self) {
        loop {
            while self.step() {}
            let soon = self.now.mono + Duration::from_millis(100);
            let Some(due) = self.owner.poll_timeout().filter(|due| *due <= soon) else {
                return;
            };
            if due > self.now.mono {
                self.pass_ms(u64::try_from((due - self.now.mono).as_millis()).unwrap() + 1);
            }
            self.owner.run_timers(self.now);
            self.collect();
        }
    }

    fn pass_ms(&mut self, ms: u64) {
        self.now.wall_ms += ms;
        self.now.mono += Duration::from_millis(ms);
    }

    fn put(&mut self, tag: u16, value: &[u8]) -> Ticket {
        self.ask(Request::put(key(tag), 0, value))
    }

    fn get(&mut self, tag: u16) -> Ticket {
        self.ask(Request::get(key(tag)))
    }

    fn delete(&mut self, tag: u16) -> Ticket {
        self.ask(Request::delete(key(tag)))
    }

    /// The terms of the next request, whose ticket is `asked`.
    fn terms(&mut self) -> Terms {
        self.asked += 1;
        let ticket = Ticket(self.asked);
        Terms {
            asker: Asker::Front { thread: 0, ticket },
            since: self.now.mono,
            deadline: self.now.mono + REQUEST_DEADLINE,
            is_doubtful: self.is_doubtful,
        }
    }

    fn ask(&mut self, request: Request<&[u8]>) -> Ticket {
        let terms = self.terms();
        let answer = self.owner.handle_request(&terms, &request, None, self.now);
        if let Some(answer) = answer.map(Answer::into_owned) {
            self.note(terms.asker, answer);
        }
        self.collect();
        Ticket(self.asked)
    }

    fn can_change(&mut self, request: &Request<&[u8]>) -> bool {
        let probe = self.owner.shard().prepare(&request.key);
        self.owner.can_run(request, probe, self.now)
    }

    fn collect(&mut self) {
        while let Some((asker, answer)) = self
            .owner
            .poll_answer(self.now, |to, it| (to, it.into_owned()))
        {
            self.note(asker, answer);
        }
    }

    fn note(&mut self, asker: Asker, answer: Answer<Vec<u8>>) {
        let Asker::Front { ticket, .. } = asker else {
            panic!("{asker:?} has not asked")
        };
        let earlier = self.answers.insert(ticket, answer);
        assert!(earlier.is_none(), "{ticket:?} is answered twice");
    }

    fn is_answered(&self, ticket: Ticket) -> bool {
        self.answers.contains_key(&ticket)
    }

    /// The version of a write that was applied.
    fn stored(&self, ticket: Ticket) -> Version {
        match self.answers.get(&ticket) {
            Some(Answer::Stored(stored)) => stored.version,
            other => panic!("the write was not applied: {other:?}"),
        }
    }

    fn assert_stored(&self, writes: &[Ticket]) {
        for write in writes {
            self.stored(*write);
        }
    }

    /// The value that a read has found.
    fn found(&self, ticket: Ticket) -> Option<&[u8]> {
        match self.answers.get(&ticket) {
            Some(Answer::Value(found)) => Some(&found.value),
            Some(Answer::Absent(_)) => None,
            other => panic!("the read has found neither a value nor none: {other:?}"),
        }
    }

    fn code(&self, ticket: Ticket) -> FailureCode {
        match self.answers.get(&ticket) {
            Some(Answer::Failed(failed)) => failed.code,
            other => panic!("the request did not fail: {other:?}"),
        }
    }

    /// The value in the store, which may be older than the last write.
    fn held(&self, tag: u16) -> Option<&[u8]> {
        let shard = self.owner.shard();
        let record = shard.read(shard.prepare(&key(tag)), &key(tag), self.now);
        record.map(|record| record.value)
    }

    /// All records, including tombstones.
    fn records(&self) -> BTreeMap<Key, Kept> {
        let mut records = BTreeMap::new();
        let mut cursor = Some(ScanCursor::default());
        while let Some(at) = cursor {
            let store = self.owner.shard().store();
            cursor = store.scan(at, self.now.wall_ms, |record| {
                let value = record.value.map(<[u8]>::to_vec);
                records.insert(record.key, (record.version, record.expiry_ms, value));
            });
        }
        records
    }
}

const REQUEST_DEADLINE: Duration = Duration::from_secs(5);
