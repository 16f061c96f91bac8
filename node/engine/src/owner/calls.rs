//! Carries out programs and calls to the broker. The writes of a program become one entry of the log
//! and of each stream, and its reply waits for all that it has read or written.

use std::time::Duration;

use proto::key::Key;
use proto::message::{Action, Answer, Changed, Edit, Failed, FailureCode, Request, Route};
use proto::time::Now;
use proto::version::Version;

use super::answers::refusal;
use super::confirmations::Unwritten;
use super::replies::{Until, Wanted};
use super::txn::Txn;
use super::{Owner, WATCH_TIME};
use crate::redis::lua::{Budget, Interpreter, Stopwatch};
use crate::redis::program::{Outcome, Runner};
use crate::redis::view::{Abort, View, Write};
use crate::request::{Terms, failure};
use crate::store::record::Record;

#[derive(Debug, Default)]
pub(crate) struct Programs {
    interpreter: Interpreter,
    pub(crate) stopwatch: Option<Stopwatch>,
    pub(crate) time_max: Duration,
    /// Each program moves this on by more than its time, so that other work has its share of the core.
    busy_until: Duration,
}

impl Programs {
    pub(super) fn may_run(&self, now: Duration) -> bool {
        self.busy_until <= now + self.time_max
    }
}

/// The call has changed nothing, and can probably be carried out in a moment.
pub(crate) struct NotNow;

/// Like [`Owner::handle_request`], for a call. `is_ring_new` says that the neighbours have changed lately.
pub(crate) fn handle_call<'a>(
    owner: &'a mut Owner,
    terms: &Terms,
    request: &Request<&[u8]>,
    is_ring_new: bool,
    now: Now,
) -> Result<Option<Answer<&'a [u8]>>, NotNow> {
    let Action::Change(call) = request.action else {
        unreachable!("a call is a change")
    };
    let sent = owner.replica.last_sent();
    let done = match call.edit {
        Edit::Broker => owner
            .broker
            .handle_call(
                request.key,
                call.operand,
                is_ring_new && !owner.is_alone,
                now.mono,
            )
            .map(|answer| (answer, None)),
        _ => match owner.refusal(request, now) {
            Some(failed) => Err(failed),
            None if !owner.has_room(0) => return Err(NotNow),
            None => run(owner, request, call.operand, now),
        },
    };
    let (bytes, until) = match done {
        Ok(done) => done,
        Err(failed) if failed.code == FailureCode::Overloaded => return Err(NotNow),
        Err(failed) => return Ok(Some(owner.fail(terms, request.is_write(), failed, now))),
    };
    let held_bytes = bytes.len() + request.held_bytes();
    let answer = Answer::Changed(Changed {
        is_applied: true,
        version: Version::default(),
        expiry_ms: 0,
        value_bytes: 0,
        hosts: 1,
        route: Route::default(),
        value: Some(bytes.into()),
    });
    let is_unwritten = call.edit != Edit::Broker && owner.replica.last_sent() == sent;
    let ticket = if is_unwritten {
        owner.confirm(request.is_write(), || request.key.slot(), now)
    } else {
        None
    };
    let Some(until) = until else {
        if let Some(ticket) = ticket {
            let kind = if request.is_write() {
                Unwritten::Write
            } else {
                Unwritten::Query
            };
            owner.hold(ticket, terms, kind, answer);
            return Ok(None);
        }
        if call.edit != Edit::Broker {
            owner
                .counters
                .count_answer(terms, request.is_write(), false, now);
        }
        return Ok(Some(owner.seen.insert(answer).as_deref()));
    };
    owner.wait(
        (until, ticket),
        terms,
        || {
            if request.is_write() {
                Wanted::Written(answer)
            } else {
                Wanted::Queried(Box::new(answer))
            }
        },
        held_bytes,
    );
    Ok(None)
}

fn run(
    owner: &mut Owner,
    request: &Request<&[u8]>,
    program: &[u8],
    now: Now,
) -> Result<(Vec<u8>, Option<Until>), Failed> {
    let (slot, programs) = (request.key.slot(), &mut owner.programs);
    let mut runner = Runner {
        view: View::new(&owner.shard, slot, owner.config.value_max as usize, now),
        interpreter: &mut programs.interpreter,
        budget: Budget::new(programs.stopwatch, programs.time_max),
        may_write: request.is_write(),
    };
    // Another host may have served the slot between two terms.
    let (process, term) = (owner.tie, owner.shard.standing(slot).term.counter);
    let outcome = runner.run(program, |key| {
        format!(
            "{process:x} {term:x} {:x}",
            owner.absences.number(key, now.mono)
        )
    });
    programs.busy_until = programs.busy_until.max(now.mono) + runner.budget.used() * 3 / 2;
    let outcome = match outcome {
        Ok(outcome) => outcome,
        Err(Abort::Refused(text)) => {
            // The refusal may depend on any pending write of the slot.
            let last = owner
                .replica
                .last_unconfirmed(slot)
                .filter(|_| owner.replica.confirms());
            return Ok((Outcome::Failed(text).encode(), last.map(Until::Confirmed)));
        }
        Err(Abort::Elsewhere(key)) => return Ok((Outcome::encode_elsewhere(&key), None)),
        Err(Abort::Pending) => {
            owner.watched.fill(now.mono + WATCH_TIME);
            return Err(failure(FailureCode::Overloaded));
        }
    };
    let ([misses, hits], (keys, writes)) = (runner.view.reads, runner.view.finish());
    store(owner, request, &writes, now)?;
    owner.counters.gets += misses + hits;
    owner.counters.hits += hits;
    let pending = |key: &Key| {
        let probe = owner.shard.prepare(key);
        owner.evictor.recency.touch(probe, now);
        owner.pending(probe, key)
    };
    Ok((
        outcome.encode(),
        keys.iter().filter_map(pending).max_by_key(|it| it.lsn()),
    ))
}

fn store(
    owner: &mut Owner,
    request: &Request<&[u8]>,
    writes: &[Write],
    now: Now,
) -> Result<(), Failed> {
    let (slot, mut records) = (request.key.slot(), Vec::new());
    if writes.is_empty() {
        return Ok(());
    }
    if !owner.replica.may_write(|| slot) {
        return Err(failure(FailureCode::TooFewHosts));
    }
    for write in writes {
        let (request, probe) = (
            Request {
                key: write.key,
                ..*request
            },
            owner.shard.prepare(&write.key),
        );
        let mut txn = Txn::new(owner, &request, probe, now);
        let version = txn.next_version();
        let mut record = match &write.value {
            Some((kind, value)) => Record {
                kind: *kind,
                name: write.name.as_deref(),
                ..Record::new(write.key, version, write.expiry_ms, value)
            },
            None => Record::tombstone(write.key, version, 0),
        };
        if writes.len() == 1 {
            return txn
                .write(&mut record)
                .map_err(|failed| wait_for_room(owner, failed, record.content_bytes(), now));
        }
        txn.make_lasting(&mut record);
        records.push(record);
    }
    let bytes = records
        .iter()
        .map(|it| it.content_bytes() + super::eviction::RECORD_BYTES)
        .sum();
    let expired = records
        .iter()
        .filter(|it| owner.shard.has_expired(&it.key, now))
        .count();
    let lsns = owner
        .shard
        .apply_group(&mut records, slot, now)
        .map_err(|error| wait_for_room(owner, refusal(&error), bytes, now))?;
    owner.counters.expired += expired as u64;
    for record in &records {
        owner.note_write(record, now);
    }
    if !owner.is_alone && owner.replica.is_replicated(slot) {
        owner
            .replica
            .write_group(slot, &records, &lsns, &owner.shard, now);
    }
    Ok(())
}

fn wait_for_room(owner: &mut Owner, failed: Failed, bytes: usize, now: Now) -> Failed {
    if failed.code == FailureCode::MemoryFull
        && owner
            .evictor
            .will_free(bytes, owner.shard.store(), now.mono)
    {
        failure(FailureCode::Overloaded)
    } else {
        failed
    }
}
