//! Runs a shard with its log on a simulated disk. An oracle records what the shard promised, and
//! only the driver moves the clock.
//!
//! A seed decides the order in which disk jobs complete. After every job that is submitted or
//! completes, the caller can check the state.

mod subject;

use std::collections::BTreeMap;
use std::time::Duration;

use harness::random::Dice;
use proto::key::Key;
use proto::message::Request;
use proto::time::Now;
use storage::wal::cipher::{Encryption, MasterKey};
use storage::wal::log::{AppendError, LogReport};
use storage::wal::settings::{LogConfig, SyncPolicy};

pub use self::subject::{Answer, Subject};
use crate::disk::{SimDisk, describe};
use crate::log_oracle::{Clocks, Found, Oracle, WriteId};
use crate::log_script::{Action, key_of, value_of};

pub struct SimShard {
    pub disk: SimDisk,
    pub oracle: Oracle,
    pub now: Now,
    pub key: Option<MasterKey>,
    config: LogConfig,
    subject: Subject,
    dice: Dice,
    latest_ms: u64,
    asked: BTreeMap<u64, Asked>,
    next: u64,
    refused_reads: u64,
    /// The number of jobs submitted plus the number completed.
    steps: u64,
    /// Descriptions of the jobs that were submitted or completed.
    trace: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
enum Asked {
    Put(WriteId),
    Delete(WriteId, Key),
    Get(Key),
}

/// A check that runs after every step. An error ends the run.
pub type Look<'a> = &'a mut dyn FnMut(&SimShard) -> Result<(), String>;

impl SimShard {
    /// Starts a shard on the files of the disk. Its recovery has not begun yet.
    #[must_use]
    pub fn start(config: LogConfig, disk: SimDisk, oracle: Oracle, now: Now, seed: u64) -> Self {
        let mut dice = Dice::new(seed);
        let subject = Subject::open(seeded(config, &mut dice), None, &disk.files());
        Self {
            disk,
            oracle,
            now,
            config,
            subject,
            key: None,
            dice,
            latest_ms: now.wall_ms,
            asked: BTreeMap::new(),
            next: 0,
            refused_reads: 0,
            steps: 0,
            trace: Vec::new(),
        }
    }

    /// Lets a shard that has just been started encrypt its log.
    #[must_use]
    pub fn with_key(mut self, key: Option<MasterKey>) -> Self {
        self.key = key;
        if key.is_some() {
            self.open();
        }
        self
    }

    fn open(&mut self) {
        let encryption = self.key.map(|key| Encryption {
            key,
            entropy: std::array::from_fn(|_| self.dice.roll() as u8),
        });
        self.subject = Subject::open(
            seeded(self.config, &mut self.dice),
            encryption,
            &self.disk.files(),
        );
    }

    /// Runs the recovery. Fails when the shard refuses the files.
    pub fn recover(&mut self, look: Look<'_>) -> Result<(), String> {
        for _ in 0..ROUNDS_MAX {
            if let Some(error) = self.subject.refusal() {
                return Err(format!("refused to start: {error}"));
            }
            if self.subject.is_open() {
                return Ok(());
            }
            self.submit_all(look)?;
            self.end_jobs(usize::MAX, look)?;
            self.pass_time_if_idle();
        }
        Err("the recovery does not end".to_owned())
    }

    /// Carries out one action, then lets some disk jobs begin and complete.
    pub fn act(&mut self, action: &Action, look: Look<'_>) -> Result<(), String> {
        match action {
            Action::Put { key, bytes, ttl_s } => self.put(*key, *bytes, *ttl_s),
            Action::Delete { key } => self.delete(*key),
            Action::Get { key } => self.get(*key),
            Action::Rest { ms } => self.pass(Duration::from_millis(*ms)),
            Action::Settle => return self.settle(look),
            Action::Restart => return self.restart(look),
        }
        self.hear()?;
        if self.dice.one_in(3) {
            return Ok(());
        }
        self.submit_all(look)?;
        let ended = self.dice.index(3);
        self.end_jobs(ended, look)?;
        if self.dice.one_in(4) {
            let pause_ms = self.dice.below(9);
            self.pass(Duration::from_millis(1 + pause_ms));
        }
        Ok(())
    }

    /// Waits until every request has an answer and no disk job is in progress.
    pub fn settle(&mut self, look: Look<'_>) -> Result<(), String> {
        for _ in 0..ROUNDS_MAX {
            self.submit_all(look)?;
            if self.disk.in_flight() > 0 {
                self.end_jobs(usize::MAX, look)?;
            } else if self.asked.is_empty() {
                return Ok(());
            } else {
                self.pass_time_if_idle();
            }
        }
        Err(format!("requests without an answer: {:?}", self.asked))
    }

    /// Closes the log and starts the shard again on the same disk.
    fn restart(&mut self, look: Look<'_>) -> Result<(), String> {
        self.settle(look)?;
        self.subject.close();
        for _ in 0..ROUNDS_MAX {
            self.submit_all(look)?;
            self.end_jobs(usize::MAX, look)?;
            if self.disk.in_flight() == 0 && self.subject.is_at_rest() {
                break;
            }
            self.pass_time_if_idle();
        }
        if !self.subject.is_at_rest() {
            return Err("the shard does not come to rest".to_owned());
        }
        if self.write_refusal().is_none() {
            self.oracle.promise_all();
        }
        self.reopen(look)
    }

    /// Starts the shard again on the same disk, without closing the log first.
    pub fn reopen(&mut self, look: Look<'_>) -> Result<(), String> {
        self.disk.forget_doomed();
        self.open();
        self.asked.clear();
        self.recover(look)?;
        let records = self.records();
        let clocks = self.clocks();
        self.oracle.check(&records, clocks)?;
        self.oracle.settle(&records, clocks, false);
        Ok(())
    }

    /// All records of the shard.
    #[must_use]
    pub fn records(&self) -> BTreeMap<Key, Found> {
        self.subject.records(self.now)
    }

    /// The clocks that decide which records have expired.
    #[must_use]
    pub fn clocks(&self) -> Clocks {
        Clocks {
            wall_ms: self.now.wall_ms,
            latest_ms: self.latest_ms,
        }
    }

    /// Whether the wall clock reads less than before.
    #[must_use]
    pub fn is_set_back(&self) -> bool {
        self.now.wall_ms < self.latest_ms
    }

    #[must_use]
    pub fn config(&self) -> LogConfig {
        self.config
    }

    /// The number of reads that were refused.
    #[must_use]
    pub fn refused_reads(&self) -> u64 {
        self.refused_reads
    }

    /// The number of jobs submitted plus the number completed.
    #[must_use]
    pub fn steps(&self) -> u64 {
        self.steps
    }

    /// Descriptions of the last jobs.
    #[must_use]
    pub fn trace(&self) -> &[String] {
        &self.trace[self.trace.len().saturating_sub(TRACE_LINES)..]
    }

    /// The figures of the log, once it is open.
    #[must_use]
    pub fn report(&self) -> Option<LogReport> {
        self.subject.report()
    }

    /// Why the log refuses writes now, if it does.
    #[must_use]
    pub fn write_refusal(&self) -> Option<AppendError> {
        self.report()?.refusal
    }

    /// Whether an acknowledged write must survive a crash with this policy.
    #[must_use]
    pub fn is_strict(policy: SyncPolicy) -> bool {
        policy == SyncPolicy::Always
    }

    /// Sets the wall clock, forward or back.
    pub fn set_wall(&mut self, wall_ms: u64) {
        self.now.wall_ms = wall_ms;
        self.latest_ms = self.latest_ms.max(wall_ms);
    }

    fn put(&mut self, key: u16, bytes: usize, ttl_s: u32) {
        let key = key_of(key);
        let expiry_ms = self.now.wall_ms + u64::from(ttl_s) * 1000;
        let value = value_of(self.dice.roll(), bytes);
        let id = self.oracle.put(key, &value, expiry_ms);
        let token = self.ask(Asked::Put(id));
        let request = Request::put(key, ttl_s, &value[..]);
        self.subject.ask(token, &request, self.now);
    }

    fn delete(&mut self, key: u16) {
        let key = key_of(key);
        let id = self.oracle.delete(key);
        let token = self.ask(Asked::Delete(id, key));
        self.subject.ask(token, &Request::delete(key), self.now);
    }

    fn get(&mut self, key: u16) {
        let key = key_of(key);
        let token = self.ask(Asked::Get(key));
        self.subject.ask(token, &Request::get(key), self.now);
    }

    fn ask(&mut self, asked: Asked) -> u64 {
        self.next += 1;
        self.asked.insert(self.next, asked);
        self.next
    }

    /// Passes all new answers to the oracle.
    fn hear(&mut self) -> Result<(), String> {
        let clocks = self.clocks();
        for (token, answer) in self.subject.poll_answers() {
            let asked = self.asked.remove(&token).ok_or("answered twice")?;
            match (asked, answer) {
                (Asked::Put(id) | Asked::Delete(id, _), Answer::Stored(version)) => {
                    self.oracle.acknowledge(id, version)?;
                }
                (Asked::Delete(id, key), Answer::Absent) => {
                    self.oracle.find_absent(id, key, clocks)?;
                }
                (Asked::Put(id) | Asked::Delete(id, _), Answer::Refused(_)) => {
                    self.oracle.refuse(id)?;
                }
                (Asked::Put(id) | Asked::Delete(id, _), Answer::Unknown(_)) => {
                    self.oracle.fail(id)?;
                }
                (Asked::Get(key), Answer::Absent) => self.oracle.read(key, None, clocks)?,
                (Asked::Get(key), Answer::Value(found)) => {
                    self.oracle.read(key, Some(&found), clocks)?;
                }
                (Asked::Get(_), Answer::Refused(_)) => self.refused_reads += 1,
                (asked, answer) => return Err(format!("{asked:?} was answered with {answer:?}")),
            }
        }
        Ok(())
    }

    fn submit_all(&mut self, look: Look<'_>) -> Result<(), String> {
        while let Some(job) = self.subject.poll_job(self.now) {
            self.trace
                .push(format!("{} begins: {}", self.steps, describe(&job.op)));
            self.disk.submit(job);
            self.hear()?;
            self.steps += 1;
            look(self)?;
        }
        self.hear()
    }

    /// Completes up to `count` jobs in a random order.
    fn end_jobs(&mut self, count: usize, look: Look<'_>) -> Result<(), String> {
        for _ in 0..count {
            if self.disk.in_flight() == 0 {
                return Ok(());
            }
            let index = self.dice.index(self.disk.in_flight());
            let (name, done) = (self.disk.name_of(index), self.disk.complete(index));
            let how = done
                .result
                .as_ref()
                .map_or_else(ToString::to_string, ToString::to_string);
            self.trace
                .push(format!("{} ends: {name}: {how}", self.steps));
            self.subject.handle_disk(done, self.now);
            self.hear()?;
            self.steps += 1;
            look(self)?;
        }
        Ok(())
    }

    /// Moves the clock to the next timer when no disk job is in progress.
    fn pass_time_if_idle(&mut self) {
        if self.disk.in_flight() == 0 {
            let due = self.subject.poll_timeout();
            let wait = due.map_or(IDLE, |due| due.saturating_sub(self.now.mono));
            self.pass(wait.max(Duration::from_millis(1)));
        }
    }

    fn pass(&mut self, time: Duration) {
        self.now.mono += time;
        self.set_wall(
            self.now.wall_ms + u64::try_from(time.as_millis()).expect("pauses are short"),
        );
        self.subject.handle_timeout(self.now);
    }
}

/// Gives the log a new seed, so that every start uses other salts.
fn seeded(mut config: LogConfig, dice: &mut Dice) -> LogConfig {
    config.seed = dice.roll();
    config
}

/// A loop that takes more rounds than this is taken to hang.
const ROUNDS_MAX: usize = 10_000;

/// A pause when no timer is set.
const IDLE: Duration = Duration::from_millis(100);

const TRACE_LINES: usize = 24;
