//! Lets a shard read from a sleeping sibling, so that neither thread has to be woken.
//!
//! A *visit* equals a mail that is delivered at once. The shell tries one for each parcel that has reads, and posts
//! the rest of the parcel as usual. The visited shard, the *owner*, changes only its counters and the recency of its
//! keys. It gets no output and no earlier timeout, because it has no turn in which to act on them.

use std::time::Duration;

use proto::codec::request_batch::{self, Entry};
use proto::codec::{batch, kind};
use proto::key::Key;
use proto::planted::{self, Shortcut};
use proto::time::Now;
use redis_commands::program::Outcome;
use redis_commands::query::Cost;
use replication::Votes;
use smallvec::SmallVec;

use super::Core;
use super::mail::{Mail, Parcel};
use crate::ids;
use crate::owner::answers::show;
use crate::owner::{Located, Owner, queries};
use crate::request::{AHEAD_MAX, Asker, Terms};

/// The mails at the start of a parcel that a visit can serve, all or none. Answers among them stay in the parcel.
#[derive(Clone, Copy, Debug)]
pub struct Visit {
    mails: usize,
}

/// The clocks of a visit.
#[derive(Clone, Copy, Debug)]
pub struct VisitTime {
    /// The owner's last reading of the host's clocks. The owner has checked for a pause since that reading.
    pub reading: Now,
    /// The monotonic time, read after the visitor has got the owner's shard.
    pub mono: Duration,
}

struct Read<'a> {
    located: Located,
    key: Key,
    terms: Terms,
    /// Whether it is in the frame of another node's gateway, and not in a request batch of the visitor.
    is_forwarded: bool,
    /// The place of its votes among those of the visit.
    votes: usize,
    /// The program of a query. A GET has none.
    program: Option<&'a [u8]>,
    /// The length of a query's outcome and its cost, once it has run.
    outcome: (usize, Cost),
}

#[derive(Default)]
struct Reads<'a> {
    all: SmallVec<[Read<'a>; AHEAD_MAX]>,
    votes: SmallVec<[Votes; 2]>,
}

impl Visit {
    /// The visit for a parcel, unless a write or other mail comes before its first read. This needs no lock.
    #[must_use]
    pub fn of(visitor: &Core, parcel: &Parcel) -> Option<Self> {
        let needs_votes = visitor.owner.needs_votes();
        let (mut mails, mut reads) = (0, 0);
        for mail in &parcel.mail {
            match count_reads(mail, parcel, needs_votes) {
                Some(count) if reads + count <= READS_MAX => reads += count,
                _ => break,
            }
            mails += 1;
        }
        (reads > 0).then_some(Self { mails })
    }
}

impl Core {
    /// Serves the reads of a `visit` from the drained shard to which their `parcel` is addressed, and removes
    /// them from the parcel. Returns whether it has. Call this right after the parcel was polled.
    pub fn visit(
        &mut self,
        owner: &mut Self,
        visit: Visit,
        parcel: &mut Parcel,
        time: VisitTime,
    ) -> bool {
        let place = parcel.place.expect("a parcel with reads has a place");
        assert_eq!(
            place.from, self.config.thread,
            "only the sender of a parcel visits"
        );
        // An earlier parcel may have a write that these reads have to see.
        let is_next = owner.parcels_handled[usize::from(place.from)] + 1 == place.number
            || planted::takes(Shortcut::VisitOvertakesMail);
        let Some(now) = owner.time_of_visit(time).filter(|_| is_next) else {
            return false;
        };
        {
            let mut reads = Reads::default();
            if !owner.admit_visit(visit, parcel, &mut reads, now)
                || !owner.try_visit(&mut reads, &mut self.visit_outcomes, now)
            {
                return false;
            }
            self.answer_visit(owner, &reads, now);
        }

        let mut places = 0..;
        parcel
            .mail
            .retain(|mail| places.next() >= Some(visit.mails) || mail.is_answer());
        if parcel.mail.iter().all(Mail::is_answer) {
            owner.note_parcel(parcel);
            parcel.place = None;
        }
        true
    }

    /// The time that this shard would give to an input now, unless it would first look for a pause.
    fn time_of_visit(&self, VisitTime { reading, mono }: VisitTime) -> Option<Now> {
        let age = mono.saturating_sub(reading.mono);
        // After a pause, other hosts may serve the slots. Only this shard's own turn notices that.
        if age > READING_AGE_MAX.min(self.config.copies.pause_max())
            && !planted::takes(Shortcut::VisitSkipsPause)
        {
            return None;
        }
        if planted::takes(Shortcut::VisitByOldClock) {
            return Some(self.now);
        }
        // By the visitor's own wall clock, a key that has expired here could be back.
        Some(self.clock.corrected(reading.advanced_to(mono)))
    }

    /// Collects the reads of a visit. Returns whether this shard takes requests from their senders now.
    fn admit_visit<'a>(
        &self,
        visit: Visit,
        parcel: &'a Parcel,
        reads: &mut Reads<'a>,
        now: Now,
    ) -> bool {
        if !self.shard().is_serving() {
            return false;
        }
        for mail in &parcel.mail[..visit.mails] {
            let (terms, bytes, len, votes) = match mail {
                // The gateway here may hold an earlier write of the same client.
                Mail::RequestBatch(_) if self.gateway.may_hold_own(now) => return false,
                Mail::RequestBatch(request_batch) => (
                    request_batch.terms,
                    &parcel.values.0[request_batch.start..],
                    request_batch.len,
                    request_batch.votes,
                ),
                Mail::Frame { from, .. } if self.peers.is_shut_out(from, now.mono) => return false,
                Mail::Frame {
                    reply,
                    from,
                    header,
                    body,
                    ..
                } => {
                    let (entries, vote) =
                        request_batch::split(header.kind, body).expect("its reads were counted");
                    let terms = self.terms(Asker::Gateway(*reply));
                    let votes = self.owner.votes_of_gateway(from, vote);
                    (terms, entries, READS_MAX, votes)
                }
                _ => continue,
            };
            if reads.votes.last() != Some(&votes) {
                reads.votes.push(votes);
            }
            for entry in request_batch::entries(bytes).take(len) {
                reads.all.push(Read {
                    located: self.owner.locate_in(Some(entry.slot), &entry.key),
                    key: entry.key,
                    terms: terms.with_id(entry.id),
                    is_forwarded: matches!(mail, Mail::Frame { .. }),
                    votes: reads.votes.len() - 1,
                    program: queries::program_in(&entry),
                    outcome: Default::default(),
                });
            }
        }
        for read in &mut reads.all {
            self.warm(&mut read.located.prepared);
        }
        true
    }

    /// Returns whether this shard can answer all reads without a turn. An answer cannot be taken back, and only a
    /// query's run tells the length of its reply. So all queries run first, and their `outcomes` are kept.
    fn try_visit(&mut self, reads: &mut Reads<'_>, outcomes: &mut Vec<u8>, now: Now) -> bool {
        let mut work = 0;
        outcomes.clear();
        let mut admits = |owner: &mut Owner, read: &mut Read<'_>| {
            let steps = match read.program {
                None => owner.quiet_read_bytes(&read.located, &read.key, now),
                Some(program) => owner
                    .query_quietly((&read.located, &read.key), program, now)
                    .map(|(outcome, cost)| {
                        outcomes.extend_from_slice(outcome);
                        read.outcome = (outcome.len(), cost);
                        // A command can repeat a value.
                        cost.steps.max(outcome.len())
                    }),
            };
            work += steps.unwrap_or(0);
            steps.is_some() && work <= STEPS_MAX
        };
        let mut rows = reads.all.chunk_by_mut(|a, b| a.votes == b.votes);
        rows.all(|row| {
            self.with_votes(&reads.votes[row[0].votes], |core| {
                let owner = core.owner.without_effects();
                row.iter_mut().all(|read| admits(owner, read))
            })
        })
    }

    fn answer_visit(&mut self, owner: &mut Self, reads: &Reads<'_>, now: Now) {
        let wanted_round = owner.replica().wants_round();
        let buffer = std::mem::take(&mut self.visit_outcomes);
        let mut outcomes = &buffer[..];
        for row in reads.all.chunk_by(|a, b| a.votes == b.votes) {
            owner.with_votes(&reads.votes[row[0].votes], |owner| {
                for read in row {
                    self.answer_visited(owner, read, &mut outcomes, now);
                }
            });
        }
        self.visit_outcomes = buffer;
        let visited = owner.owner.without_effects();
        visited.counters.visited_reads += reads.all.len() as u64;
        assert_eq!(
            visited.replica.wants_round(),
            wanted_round,
            "a visit asks for no round"
        );
    }

    /// Answers one read of a visit. That of a query is at the start of `outcomes`.
    #[inline(always)]
    fn answer_visited(
        &mut self,
        owner: &mut Self,
        read: &Read<'_>,
        outcomes: &mut &[u8],
        now: Now,
    ) {
        let visited = owner.owner.without_effects();
        if read.program.is_some() {
            let (bytes, cost) = read.outcome;
            let outcome = outcomes.split_off(..bytes).expect("the query has run");
            visited.count_query(Some(&read.terms), cost, now);
            self.outbox
                .answer(read.terms.asker, &Outcome::answer(outcome));
        } else {
            let found = visited.read_for(&read.terms, &read.located, &read.key, now);
            self.outbox.answer(
                read.terms.asker,
                &show(found.expect("the owner has admitted the read")),
            );
        }
        if read.is_forwarded {
            owner.counters.owner_requests += 1;
        } else {
            // The request is not handed to another shard after all.
            self.outbox.mailed_requests -= 1;
            self.end_handed_over(read.terms.asker);
        }
    }
}

/// The number of GETs and queries in a mail; `None` if it may change its receiver. In a ring that `needs_votes`, so does
/// a read without any, because only a turn of the owner begins a round.
fn count_reads(mail: &Mail, parcel: &Parcel, needs_votes: bool) -> Option<usize> {
    let is_read = |entry: Entry<'_>| queries::has_simple_read(&entry);
    match mail {
        Mail::RequestBatch(request_batch) if !needs_votes || !request_batch.votes.is_empty() => {
            request_batch
                .entries(&parcel.values)
                .all(is_read)
                .then_some(request_batch.len)
        }
        // The owner gets a malformed request batch as mail, and closes its link.
        Mail::Frame { header, body, .. } if kind::is_request_batch(header.kind) => {
            let (mut rest, vote) = request_batch::split(header.kind, body)?;
            (vote.is_some() || !needs_votes).then_some(())?;
            let mut count = 0;
            while !rest.is_empty() {
                let entry = Entry::take(&mut rest).filter(|it| ids::is_batched(it.id))?;
                count += is_read(entry).then_some(1)?;
            }
            Some(count)
        }
        _ => mail.is_answer().then_some(0),
    }
}

/// A shell reads the wall clock again after this time, so the turn for a declined visit allows the next ones.
pub const READING_AGE_MAX: Duration = Duration::from_millis(50);

/// An owner that wakes has to wait for the visit, which these bounds keep about as short as a wake.
const READS_MAX: usize = 128;
/// Each byte of a value counts as a step.
const STEPS_MAX: usize = 32 * 1024;

const _: () = assert!(READS_MAX <= batch::REQUESTS_MAX);

#[cfg(test)]
mod tests;
