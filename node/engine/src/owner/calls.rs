//! Carries out programs and calls to the broker. A program runs against a view of its slot. It is then
//! committed and concluded like any command that writes.

use std::time::Duration;

use proto::message::{Action, Answer, Failed, FailureCode, Request};
use proto::time::Now;
use redis_commands::abort::Abort;
use redis_commands::budget::{Budget, Stopwatch};
use redis_commands::bulks;
use redis_commands::program::{Call, Outcome, first_command};
use redis_commands::runner::{Absence, Runner};
use redis_commands::view::{Indexes, Used, View};

use super::eviction::RECORD_BYTES;
use super::replies::{Asked, Until};
use super::txn::{Trace, Txn};
use super::{Owner, WATCH_TIME};
use crate::broker::{HUB, needs_confirmation};
use crate::request::{Terms, failure};

#[derive(Debug, Default)]
pub(crate) struct Programs {
    runner: Runner,
    pub(crate) indexes: Indexes,
    pub(crate) stopwatch: Option<Stopwatch>,
    /// Reads monotonic time, which also passes while the thread waits for a processor.
    pub(crate) clock: Option<fn() -> Duration>,
    /// No further program starts when others have run for so long without a pause.
    pub(crate) time_max: Duration,
    /// The time limit of a script, if it is not `time_max`.
    pub(crate) script_time_max: Option<Duration>,
    /// A long program advances this by more than its own time, so that other work gets a share of the shard.
    busy_until: Duration,
    /// The longest of the last slow programs that began together: its first command, start and time.
    slowest: Option<(&'static str, Duration, Duration)>,
}

impl Programs {
    pub(super) fn may_run(&self, now: Duration) -> bool {
        self.busy_until <= now + self.time_max
    }

    /// Restores the indexes after a program whose writes were refused.
    #[cold]
    fn take_back(&mut self, used: &mut [Used]) {
        for Used { key, write, .. } in used {
            if let Some(index) = write.as_mut().and_then(|it| it.index.take()) {
                self.indexes.recent.settle(*key, index, None);
            }
        }
    }

    /// A short program delays other work no more than a command does, so it leaves no pause.
    fn charge(&mut self, program: &[u8], mut used: Duration, start: Duration, now: Duration) {
        if used >= SLOW_PROGRAM_TIME
            && self
                .slowest
                .is_none_or(|(_, at, most)| at < now || most < used)
        {
            self.slowest = Some((first_command(program), now, used));
        }
        // On a crowded host a program holds the shard for longer than its processor time.
        if let Some(read) = self.clock.filter(|_| used > SHORT_PROGRAM_TIME) {
            used = read()
                .saturating_sub(start)
                .clamp(used, used * SLOWDOWN_MAX);
        }
        let pause = used.saturating_sub(SHORT_PROGRAM_TIME) / 2;
        self.busy_until = self.busy_until.max(now) + used + pause;
    }
}

/// The call has changed nothing, and can probably be carried out in a moment.
pub(crate) struct NotNow;

impl Owner {
    /// The first command of a slow program that has run since the last call, and its start.
    pub(crate) fn take_slowest_command(&mut self) -> Option<(&'static str, Duration)> {
        self.programs.slowest.take().map(|(name, at, _)| (name, at))
    }

    /// The memory of the indexes of collections.
    pub const fn index_bytes(&self) -> usize {
        self.programs.indexes.recent.bytes()
    }

    /// Carries out a call, as [`Owner::handle_request`] does other requests. `is_ring_new` says that
    /// the neighbours have changed recently.
    pub(crate) fn handle_call(
        &mut self,
        terms: &Terms,
        request: &Request<&[u8]>,
        is_ring_new: bool,
        now: Now,
    ) -> Result<Option<Answer<&[u8]>>, NotNow> {
        let Action::Change(change) = &request.action else {
            unreachable!("a call is a change")
        };
        let done = match Call::of(change) {
            Call::Program(program) => self.run_program(terms, request, program, now),
            Call::Wait(upto) => self.count_replicas(request, upto, now),
            Call::Broker(words) => match self.call_broker(request, words, is_ring_new, now) {
                Ok(bytes) => return Ok(self.answer_for_broker(terms, request, words, bytes, now)),
                Err(failed) => Err(failed),
            },
        };
        let is_write = request.is_write();
        match done {
            Ok((bytes, trace)) => {
                let reply = &mut Outcome::answer(bytes.into());
                Ok(self.conclude((terms, request, is_write), reply, trace, now))
            }
            Err(failed) if failed.code == FailureCode::Overloaded => Err(NotNow),
            Err(failed) => Ok(Some(self.fail(terms, is_write, failed, now))),
        }
    }

    /// Tells the broker in which term this shard serves the hub.
    pub(crate) fn note_tenure(&mut self, now: Now) {
        let (replica, slot) = (&self.replica, HUB.slot());
        self.broker
            .handle_tenure(replica.tenure(slot), || replica.successors(slot), now.mono);
    }

    fn call_broker(
        &mut self,
        request: &Request<&[u8]>,
        words: &[u8],
        is_ring_new: bool,
        now: Now,
    ) -> Result<Vec<u8>, Failed> {
        self.note_tenure(now);
        let slot = request.key.slot();
        if self.confirms(request, words) {
            // The subscribers may be at another broker.
            if !self.replica.is_serving(slot) {
                return Err(self.replica.doubt_error(slot));
            }
            if !self.has_room(0) {
                return Err(failure(FailureCode::Overloaded));
            }
        }
        let may_be_new = is_ring_new && !self.is_alone;
        self.broker
            .handle_call(request.key, words, may_be_new, now.mono)
    }

    /// Unlike a value, a missed message cannot be read again. So `reads = local` does not apply.
    fn confirms(&self, request: &Request<&[u8]>, words: &[u8]) -> bool {
        needs_confirmation(request.key, words) && self.must_confirm(true)
    }

    /// The broker answers like a read: only one that has not been replaced knows all subscribers and messages.
    fn answer_for_broker(
        &mut self,
        terms: &Terms,
        request: &Request<&[u8]>,
        words: &[u8],
        bytes: Vec<u8>,
        now: Now,
    ) -> Option<Answer<&[u8]>> {
        let slot = request.key.slot();
        if !self.confirms(request, words) || self.use_proof(slot, false, now) {
            return Some(self.seen.insert(Outcome::answer(bytes.into())).as_deref());
        }
        // The call has taken effect, so it fails like a write, and the gateway does not repeat it.
        let place = self.replies.push(terms, Asked::Write, true, 0);
        self.replies.set_answer(place, Outcome::answer(&bytes[..]));
        self.replies.wait(place, None);
        self.sweep.expect(terms.deadline);
        self.join_round(place, true, slot, now);
        None
    }

    /// Checks that the slot takes the call, and that its answer has room to wait.
    fn admit_call(&self, request: &Request<&[u8]>, now: Now) -> Result<(), Failed> {
        match self.refusal(request, now) {
            Some(failed) => Err(failed),
            None if self.has_room(0) => Ok(()),
            None => Err(failure(FailureCode::Overloaded)),
        }
    }

    /// Counts the replicas that have the slot's writes up to `upto`, or else all its writes.
    fn count_replicas(
        &mut self,
        request: &Request<&[u8]>,
        upto: Option<u64>,
        now: Now,
    ) -> Result<(Vec<u8>, Trace), Failed> {
        self.admit_call(request, now)?;
        let upto = upto.unwrap_or_else(|| self.replica.last_sent());
        let count = self.replica.count_caught_up(request.key.slot(), upto) as u64;
        let bytes = bulks::pack([&upto.to_le_bytes()[..], &count.to_le_bytes()]);
        Ok((bytes, Trace::default()))
    }

    /// Runs a program and commits its writes. Returns its encoded outcome.
    fn run_program(
        &mut self,
        terms: &Terms,
        request: &Request<&[u8]>,
        program: &[u8],
        now: Now,
    ) -> Result<(Vec<u8>, Trace), Failed> {
        self.admit_call(request, now)?;
        let mut request = *request;
        let (slot, probe) = (request.slot(), self.shard.prepare(&request.key));
        let programs = &mut self.programs;
        let script_time_max = programs.script_time_max.unwrap_or(programs.time_max);
        let start = programs.clock.map(|read| read()).unwrap_or_default();
        let mut budget = Budget::new(programs.stopwatch, script_time_max);
        budget.allow(3 * programs.time_max);
        programs.indexes.recent.shrink(self.shard.store());
        let value_max = self.config.value_max as usize;
        let mut view = View::new(
            (&self.shard, &mut programs.indexes),
            slot,
            value_max,
            budget,
            now,
        );
        view.has_format_5 = self.has_format_5;
        view.prepared = Some((request.key, probe));
        let absence = |key| Absence {
            process: self.tie,
            term: self.shard.hard_state(slot).term.counter,
            number: self.absences.number(key, now.mono),
        };
        let outcome = programs
            .runner
            .run(program, request.is_write(), &mut view, absence);
        let (budget, reads, has_listed) = (view.budget.clone(), view.reads, view.has_listed);
        let (mut used, has_moved) = (Vec::new(), view.has_moved);
        let has_only_values = outcome.is_ok() && !view.has_missed && !has_listed;
        match outcome {
            Ok(_) => used = view.finish(),
            Err(_) => {
                view.abandon();
                drop(view);
            }
        }
        self.shard.set_moving(has_moved);
        let mut done = self.end_program(
            (terms, request),
            outcome,
            (&mut used, reads, has_listed),
            now,
        );
        self.shard.set_moving(false);
        match &mut done {
            Ok((_, trace)) => trace.has_only_values = has_only_values,
            Err(_) => self.programs.take_back(&mut used),
        }
        self.programs
            .charge(program, budget.used(), start, now.mono);
        done
    }

    /// Commits the writes of a program, unless it has failed.
    fn end_program(
        &mut self,
        (terms, mut request): (&Terms, Request<&[u8]>),
        outcome: Result<Vec<u8>, Abort>,
        (used, [misses, hits], has_listed): (&mut [Used], [u64; 2], bool),
        now: Now,
    ) -> Result<(Vec<u8>, Trace), Failed> {
        let slot = request.slot();
        let outcome = match outcome {
            Ok(done) => done,
            Err(Abort::Refused(text)) => {
                // The refusal may depend on any pending write of the slot.
                let last = self.replica.last_unconfirmed(slot);
                let trace = Trace {
                    until: last
                        .filter(|_| self.replica.protocol().confirms_reads())
                        .map(Until::Confirmed),
                    ..Trace::default()
                };
                return Ok((Outcome::Failed(text).encode(), trace));
            }
            Err(Abort::Elsewhere(key)) => {
                return Ok((Outcome::encode_elsewhere(&key), Trace::default()));
            }
            Err(Abort::Indexing) => return Err(failure(FailureCode::Overloaded)),
            Err(Abort::Pending) => {
                // The program has stopped at its first pending key and may use more, so watch all keys.
                self.watched.fill(now.mono + WATCH_TIME);
                return Err(failure(FailureCode::Overloaded));
            }
        };
        // A slot in doubt serves a program only if it reads one value that this host has.
        if self.replica.is_in_doubt(|| slot) && (used.len() != 1 || misses > 0 || hits == 0) {
            return Err(self.replica.doubt_error(slot));
        }
        if !self.room.take(&terms.asker, outcome.len()) {
            return Err(failure(FailureCode::Overloaded));
        }
        let probe = self.shard.prepare(&request.key);
        let mut trace = Txn::new(self, &request, probe, now)
            .commit_program(used)
            .map_err(|failed| self.retry_after_eviction(failed, used, now))?;
        if has_listed && !trace.has_written {
            let committed = || {
                self.shard
                    .is_storing(slot)
                    .then(|| Until::Committed(self.shard.appended()))
            };
            trace.until = self
                .replica
                .last_unconfirmed(slot)
                .map(Until::Confirmed)
                .or_else(committed);
        }
        trace.is_aborted = Outcome::is_conflict(&outcome);
        self.counters.gets += misses + hits;
        self.counters.hits += hits;
        Ok((outcome, trace))
    }

    /// Lets a program try again if evictions will make room for its writes.
    #[cold]
    fn retry_after_eviction(&mut self, failed: Failed, used: &[Used], now: Now) -> Failed {
        let writes = used.iter().filter_map(|it| it.write.as_ref());
        let sizes = writes.map(|it| {
            let value_bytes = it.value.as_ref().map_or(0, |(_, value)| value.len());
            value_bytes + it.name.as_ref().map_or(0, Vec::len) + RECORD_BYTES
        });
        if failed.code == FailureCode::MemoryFull
            && self
                .evictor
                .will_free(sizes.sum(), self.shard.store(), now.mono)
        {
            failure(FailureCode::Overloaded)
        } else {
            failed
        }
    }
}

const SHORT_PROGRAM_TIME: Duration = Duration::from_micros(25);
/// Bounds the pause after a program during which the whole process stood still.
const SLOWDOWN_MAX: u32 = 4;
const SLOW_PROGRAM_TIME: Duration = Duration::from_millis(10);
