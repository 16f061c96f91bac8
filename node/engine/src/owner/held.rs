//! The answers that are held until a majority has confirmed that this host still serves their slots.
//!
//! A request gets its ticket when it arrives, so that its round travels while the request may still wait
//! for a write of its key. The verdict and the answer come in any order. Each ticket keeps its buffer for
//! the next answer, so a short value allocates nothing, and a stuck answer pins only its own memory.

use std::collections::VecDeque;
use std::time::Duration;

use proto::key::Key;
use proto::message::Answer;

use crate::request::Terms;

#[derive(Debug, Default)]
pub(super) struct HeldAnswers {
    /// By ticket.
    entries: Vec<Entry>,
    free: Vec<u32>,
    /// The verdicts that have come before their answers, once these are here too.
    ready: VecDeque<(u32, bool)>,
    /// The value of the last answer whose ticket does not keep its buffer.
    leaving: Vec<u8>,
    pub(super) len: usize,
    pub(super) bytes: usize,
}

#[derive(Debug, Default)]
struct Entry {
    state: State,
    /// It stays in its place after the end, because a move would cost as much as the read.
    held: Option<Held>,
    value: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum State {
    #[default]
    Open,
    Judged(bool),
    Holding,
    /// The request has ended in another way.
    Abandoned,
}

/// An answer for which nothing was written, without its value.
#[derive(Debug)]
pub(super) struct Held {
    pub(super) terms: Terms,
    pub(super) request: Unwritten,
    pub(super) answer: Answer<()>,
}

/// The kind of its request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Unwritten {
    /// A read of this key, which another host can answer too.
    Read(Key),
    /// A program that only reads.
    Query,
    /// A write that has found nothing to change.
    Write,
}

impl HeldAnswers {
    pub(super) fn terms(&self) -> impl Iterator<Item = &Terms> {
        let holding = self.entries.iter().filter(|it| it.state == State::Holding);
        holding.filter_map(|it| Some(&it.held.as_ref()?.terms))
    }

    /// A new ticket. It needs a verdict, and either an answer or [`HeldAnswers::abandon`].
    #[inline]
    pub(super) fn begin(&mut self) -> u32 {
        self.free.pop().unwrap_or_else(|| {
            self.entries.push(Entry::default());
            u32::try_from(self.entries.len() - 1).expect("the requests that wait are bounded")
        })
    }

    /// A new ticket that needs no verdict.
    pub(super) fn begin_confirmed(&mut self) -> u32 {
        let ticket = self.begin();
        self.entries[ticket as usize].state = State::Judged(true);
        ticket
    }

    #[inline(always)]
    pub(super) fn hold(
        &mut self,
        ticket: u32,
        terms: &Terms,
        request: Unwritten,
        answer: Answer<&[u8]>,
    ) {
        let entry = &mut self.entries[ticket as usize];
        entry.value.clear();
        let answer = answer.map(|value| entry.value.extend_from_slice(value));
        entry.held = Some(Held {
            terms: *terms,
            request,
            answer,
        });
        (self.len, self.bytes) = (self.len + 1, self.bytes + entry.value.len());
        if let State::Judged(is_confirmed) = std::mem::replace(&mut entry.state, State::Holding) {
            self.ready.push_back((ticket, is_confirmed));
        }
    }

    /// The request gets no answer from here.
    pub(super) fn abandon(&mut self, ticket: Option<u32>) {
        if let Some(ticket) = ticket
            && std::mem::replace(&mut self.entries[ticket as usize].state, State::Abandoned)
                != State::Open
        {
            self.free(ticket);
        }
    }

    /// The next ticket that has both its answer and its verdict. Call [`HeldAnswers::end`] for it.
    #[inline]
    pub(super) fn poll(
        &mut self,
        mut poll_verdict: impl FnMut() -> Option<(u32, bool)>,
    ) -> Option<(u32, bool)> {
        loop {
            let (ticket, is_confirmed) = self.ready.pop_front().or_else(&mut poll_verdict)?;
            match &mut self.entries[ticket as usize].state {
                State::Holding => return Some((ticket, is_confirmed)),
                State::Abandoned => self.free(ticket),
                state @ (State::Open | State::Judged(_)) => *state = State::Judged(is_confirmed),
            }
        }
    }

    /// Frees a ticket, and returns its answer and its value.
    #[inline(always)]
    pub(super) fn end(&mut self, ticket: u32) -> (&Held, &[u8]) {
        self.free(ticket);
        let entry = &mut self.entries[ticket as usize];
        (self.len, self.bytes) = (self.len - 1, self.bytes - entry.value.len());
        let held = entry.held.as_ref().expect("the ticket has its answer");
        if ticket < BUFFERS_KEPT && entry.value.capacity() <= BUFFER_BYTES_KEPT {
            return (held, &entry.value);
        }
        self.leaving = std::mem::take(&mut entry.value);
        (held, &self.leaving)
    }

    /// Removes the answers whose deadline is not after `by`.
    pub(super) fn take_overdue(&mut self, by: Duration) -> Vec<Held> {
        self.leaving = Vec::new();
        // After a burst, the tickets with buffers have to come first again.
        self.free.sort_unstable_by_key(|it| std::cmp::Reverse(*it));
        let mut overdue = Vec::new();
        for entry in self
            .entries
            .iter_mut()
            .filter(|it| it.state == State::Holding)
        {
            if let Some(held) = entry.held.take_if(|it| it.terms.deadline <= by) {
                (self.len, self.bytes) = (self.len - 1, self.bytes - entry.value.len());
                (entry.state, entry.value) = (State::Abandoned, Vec::new());
                overdue.push(held);
            }
        }
        overdue
    }

    #[inline]
    fn free(&mut self, ticket: u32) {
        self.entries[ticket as usize].state = State::Open;
        self.free.push(ticket);
    }
}

/// So many tickets keep buffers of up to so many bytes.
const BUFFERS_KEPT: u32 = 4_096;
const BUFFER_BYTES_KEPT: usize = 2_048;
