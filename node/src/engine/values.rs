//! Values and answers that travel together. The values lie one after another in one buffer: a
//! buffer for each value would cost more than the copy.

use proto::message::Answer;

use super::request::Ticket;

/// Several values, one after another.
#[derive(Debug, Default)]
pub struct Values(Vec<u8>);

/// The place of a value in [`Values`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span {
    start: usize,
    len: usize,
}

/// Answers to the requests of a core's own servers.
#[derive(Debug, Default)]
pub struct Answers {
    /// The answers in their order.
    pub items: Vec<(Ticket, Answer<Span>)>,
    /// The values in the answers.
    pub values: Values,
}

/// The usual lengths of `N` lists, so that new lists get enough room at once.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usual<const N: usize>(pub(super) [usize; N]);

impl Values {
    pub(super) fn with_capacity(bytes: usize) -> Self {
        Self(Vec::with_capacity(bytes))
    }

    /// Adds a copy of a value.
    pub(super) fn add(&mut self, value: &[u8]) -> Span {
        let start = self.0.len();
        self.0.extend_from_slice(value);
        Span {
            start,
            len: value.len(),
        }
    }

    /// The value at `span`, which was added to these values.
    #[inline]
    #[must_use]
    pub fn get(&self, span: Span) -> &[u8] {
        &self.0[span.start..span.start + span.len]
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.len()
    }
}

impl Answers {
    pub(super) fn with_room(usual: Usual<2>) -> Self {
        let [items, bytes] = usual.room();
        Self {
            items: Vec::with_capacity(items),
            values: Values::with_capacity(bytes),
        }
    }

    #[inline(always)]
    pub(super) fn add(&mut self, ticket: Ticket, answer: Answer<&[u8]>) {
        let answer = answer.map(|value| self.values.add(value));
        self.items.push((ticket, answer));
    }

    pub(super) fn lengths(&self) -> [usize; 2] {
        [self.items.len(), self.values.bytes()]
    }

    /// Passes each answer to `hand`.
    #[inline(always)]
    pub fn each(self, mut hand: impl FnMut(Ticket, Answer<&[u8]>)) {
        for (ticket, answer) in self.items {
            match answer {
                // A call of its own lets the compiler leave out what concerns other answers.
                Answer::Stored(stored) => hand(ticket, Answer::Stored(stored)),
                answer => hand(ticket, answer.map(|span| self.values.get(span))),
            }
        }
    }
}

impl<const N: usize> Usual<N> {
    /// The room for new lists. It has few different sizes, so that the allocator reuses memory that
    /// is still in the cache.
    pub(super) fn room(self) -> [usize; N] {
        self.0.map(|length| match length {
            0 => 0,
            _ => length.next_power_of_two(),
        })
    }

    /// Learns the lengths of other lists. The greatest of the last few counts.
    pub(super) fn learn(&mut self, lengths: [usize; N]) {
        for (usual, length) in self.0.iter_mut().zip(lengths) {
            *usual = length.max(*usual - usual.div_ceil(4));
        }
    }
}

impl<const N: usize> Default for Usual<N> {
    fn default() -> Self {
        Self([0; N])
    }
}
