//! The fast path of queries: single commands that read short values of one slot, such as HGET or MGET. It has the
//! conditions of the fast path of a GET, for each of the keys. Any other query runs as a program (`calls`).

use proto::codec::kind;
use proto::codec::request_batch::Entry;
use proto::key::Key;
use proto::message::{Action, Edit, Request};
use proto::planted::{self, Shortcut};
use proto::time::Now;
use redis_commands::program::{Outcome, only_command};
use redis_commands::query::{Cost, Query, Words};
use redis_commands::view::View;

use super::{Located, Owner};
use crate::request::Terms;

/// The buffers of the last query.
#[derive(Debug, Default)]
pub(super) struct Queries {
    reply: Vec<u8>,
    outcome: Vec<u8>,
}

/// The encoded program in the entry of a request batch, if it cannot write.
#[inline]
pub(crate) fn program_in<'a>(entry: &Entry<'a>) -> Option<&'a [u8]> {
    if entry.kind != kind::CHANGE {
        return None;
    }
    match entry.request()?.action {
        Action::Change(it) if it.edit == Edit::Query => Some(it.operand),
        _ => None,
    }
}

/// Whether a request is a GET or a query, and so may take the fast path.
#[inline(always)]
pub(crate) fn is_simple_read(request: &Request<&[u8]>) -> bool {
    match request.action {
        Action::Get => true,
        Action::Change(it) => it.edit == Edit::Query && only_command(it.operand).is_some(),
        Action::Put { .. } | Action::Delete { .. } => false,
    }
}

/// Whether the entry of a request batch is a GET or a query.
#[inline(always)]
pub(crate) fn has_simple_read(entry: &Entry<'_>) -> bool {
    entry.kind == kind::GET || program_in(entry).and_then(only_command).is_some()
}

impl Owner {
    /// The reply to the query of a client of this shard, unless it has to wait. `key` is one of its keys. Like
    /// [`Owner::read_local`], it has no effect but that a round may become due.
    #[inline]
    pub(crate) fn query_local(
        &mut self,
        located: &Located,
        key: &Key,
        query: &Query<'_>,
        now: Now,
    ) -> Option<(&[u8], Cost)> {
        self.may_read_now(located, key, now).then_some(())?;
        let cost = self.run_query(located, key, query, now)?;
        self.count_query(None, cost, now);
        Some((&self.queries.reply, cost))
    }

    /// The encoded outcome of a query that another shard or node has sent as a program, unless it has to wait.
    pub(crate) fn query_for(
        &mut self,
        terms: &Terms,
        (located, key): (&Located, &Key),
        program: &[u8],
        now: Now,
    ) -> Option<&[u8]> {
        self.may_read_now(located, key, now).then_some(())?;
        let cost = self.run_encoded(located, key, program, now)?;
        self.count_query(Some(terms), cost, now);
        Some(&self.queries.outcome)
    }

    /// The encoded outcome of a query for a visit, which may still drop it. The query changes only the recency of
    /// the keys and of their indexes, and [`Owner::count_query`] has to follow.
    pub(crate) fn query_quietly(
        &mut self,
        (located, key): (&Located, &Key),
        program: &[u8],
        now: Now,
    ) -> Option<(&[u8], Cost)> {
        self.may_read_quietly(located, key, now).then_some(())?;
        let cost = self.run_encoded(located, key, program, now)?;
        Some((&self.queries.outcome, cost))
    }

    /// Counts a query that is answered. That of another shard or node has `terms`.
    #[inline]
    pub(crate) fn count_query(&mut self, terms: Option<&Terms>, cost: Cost, now: Now) {
        let [misses, hits] = cost.reads;
        self.counters.gets += misses + hits;
        self.counters.hits += hits;
        if self.must_confirm(false) {
            self.counters.count_proof(&self.replica, &self.votes);
        }
        match terms {
            Some(terms) => self.counters.count_answer(terms, false, false, now),
            None => self.counters.latencies.reads.record_at_once(),
        }
    }

    fn run_encoded(
        &mut self,
        located: &Located,
        key: &Key,
        program: &[u8],
        now: Now,
    ) -> Option<Cost> {
        let words = &mut Words::new();
        let cost = self.run_query(located, key, &Query::decode(program, words)?, now)?;
        let Queries { reply, outcome, .. } = &mut self.queries;
        outcome.clear();
        Outcome::encode_reply(reply, outcome);
        (outcome.len() <= self.room.short_bytes).then_some(cost)
    }

    /// Runs a query whose `key` may be read now. It fails if another of its keys has to wait, if an absence lacks its
    /// proof, or if its reply needs room.
    fn run_query(
        &mut self,
        located: &Located,
        key: &Key,
        query: &Query<'_>,
        now: Now,
    ) -> Option<Cost> {
        let (probe, slot) = (located.probe()?, located.slot_of(key));
        let cost = {
            let shard = (&self.shard, &mut self.programs.indexes);
            let mut view = View::for_query(shard, slot, self.config.value_max as usize, now);
            (view.has_format_5, view.prepared) = (self.has_format_5, Some((*key, probe)));
            query.run(&mut view, &mut self.queries.reply)?
        };
        let (keys, reply) = (&self.programs.indexes.queried, &self.queries.reply);
        let others = keys.iter().filter(|(other, _)| other != key);
        let is_pending = || {
            let others = others.map(|(other, probe)| (other, *probe));
            self.pending_of_all(others, slot).is_some()
                && !planted::takes(Shortcut::QueryChecksFirstKey)
        };
        if reply.len() > self.room.short_bytes
            || is_pending()
            || cost.has_missed && !self.proves_absence(|| slot, keys.iter().map(|it| &it.0), now)
        {
            return None;
        }
        for (_, probe) in keys {
            self.evictor.recency.touch(*probe, now);
        }
        Some(cost)
    }
}
