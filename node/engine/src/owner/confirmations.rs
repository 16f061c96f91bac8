//! The answers that wait until a majority has confirmed that this host still serves their slots.
//!
//! A request gets its ticket when it arrives, so that the probe travels while the request may still
//! wait for a write of its key. The verdict and the answer come in any order.

use std::collections::VecDeque;
use std::time::Duration;

use proto::key::Key;
use proto::message::Answer;
use storage::ShortValue;

use crate::request::Terms;

#[derive(Debug, Default)]
pub(super) struct Confirmations {
    /// By ticket.
    entries: Vec<Entry>,
    free: Vec<u32>,
    /// The tickets that have both their answer and their verdict.
    ready: VecDeque<u32>,
    pub(super) len: usize,
    pub(super) held_bytes: usize,
}

#[derive(Debug, Default)]
struct Entry {
    answer: Option<Held>,
    /// Whether a majority has confirmed it, once the copies have said so.
    verdict: Option<bool>,
    /// Whether the request has ended in another way.
    is_abandoned: bool,
}

/// An answer for which nothing was written.
#[derive(Debug)]
pub(super) struct Held {
    pub(super) terms: Terms,
    pub(super) request: Unwritten,
    pub(super) answer: Answer<ShortValue>,
    pub(super) bytes: usize,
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

impl Confirmations {
    pub(super) fn terms(&self) -> impl Iterator<Item = &Terms> {
        self.entries
            .iter()
            .filter_map(|it| Some(&it.answer.as_ref()?.terms))
    }

    /// A new ticket. It needs a verdict, and either an answer or [`Confirmations::abandon`].
    #[inline]
    pub(super) fn begin(&mut self) -> u32 {
        self.free.pop().unwrap_or_else(|| {
            self.entries.push(Entry::default());
            u32::try_from(self.entries.len() - 1).expect("the requests that wait are bounded")
        })
    }

    #[inline]
    pub(super) fn hold(&mut self, ticket: u32, held: Held) {
        (self.len, self.held_bytes) = (self.len + 1, self.held_bytes + held.bytes);
        self.entries[ticket as usize].answer = Some(held);
        self.check(ticket);
    }

    #[inline]
    pub(super) fn handle_verdict(&mut self, ticket: u32, is_confirmed: bool) {
        self.entries[ticket as usize].verdict = Some(is_confirmed);
        self.check(ticket);
    }

    /// The request gets no answer from here.
    pub(super) fn abandon(&mut self, ticket: Option<u32>) {
        if let Some(ticket) = ticket {
            self.entries[ticket as usize].is_abandoned = true;
            self.check(ticket);
        }
    }

    /// The next answer that waits no longer, and whether it is confirmed.
    #[inline]
    pub(super) fn pop(&mut self) -> Option<(Held, bool)> {
        let ticket = self.ready.pop_front()?;
        let entry = std::mem::take(&mut self.entries[ticket as usize]);
        self.free.push(ticket);
        let held = entry.answer.expect("a ready ticket has its answer");
        (self.len, self.held_bytes) = (self.len - 1, self.held_bytes - held.bytes);
        Some((held, entry.verdict == Some(true)))
    }

    /// Removes the answers without a verdict whose deadline is not after `by`.
    pub(super) fn take_overdue(&mut self, by: Duration) -> Vec<Held> {
        let mut overdue = Vec::new();
        for entry in self.entries.iter_mut().filter(|it| it.verdict.is_none()) {
            if let Some(held) = entry.answer.take_if(|it| it.terms.deadline <= by) {
                (self.len, self.held_bytes) = (self.len - 1, self.held_bytes - held.bytes);
                entry.is_abandoned = true;
                overdue.push(held);
            }
        }
        overdue
    }

    #[inline]
    fn check(&mut self, ticket: u32) {
        let entry = &mut self.entries[ticket as usize];
        if entry.verdict.is_some() && entry.answer.is_some() {
            self.ready.push_back(ticket);
        } else if entry.verdict.is_some() && entry.is_abandoned {
            *entry = Entry::default();
            self.free.push(ticket);
        }
    }
}
