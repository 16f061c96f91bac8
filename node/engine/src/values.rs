//! Values and answers that travel together. The values lie one after another in one buffer: a
//! buffer for each value would cost more than the copy.

use std::iter;

use proto::message::{Answer, Changed, Route, Stored, Value};
use storage::store::prefetch_start;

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

/// Answers to the requests of a core's own servers. They take few bytes, because each cache line
/// that travels to another core costs time.
#[derive(Debug, Default)]
pub struct Answers {
    items: Vec<(Ticket, Item)>,
    /// The values of the items, in their order.
    values: Values,
    /// The answers of the items that are [`Item::Other`], in their order.
    others: Vec<Answer<u32>>,
}

/// An answer, with the length of its value in place of the value.
#[derive(Clone, Copy, Debug)]
enum Item {
    Value(Value<u32>),
    Absent(Route),
    Stored(Stored),
    Changed(Changed<u32>),
    Other,
}

/// The usual length of a list, so that a new one gets enough room at once.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usual(usize);

impl Values {
    /// Adds a copy of a value.
    #[inline(always)]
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

    pub(super) fn give_room(&mut self, usual: Usual) {
        usual.give_room(&mut self.0);
    }

    pub(super) const fn bytes(&self) -> usize {
        self.0.len()
    }
}

impl Answers {
    #[inline]
    pub(super) fn give_room(&mut self, [items, bytes]: [Usual; 2]) {
        if self.items.capacity() == 0 {
            items.give_room(&mut self.items);
            self.values.give_room(bytes);
        }
    }

    #[inline(always)]
    pub(super) fn add(&mut self, ticket: Ticket, answer: Answer<&[u8]>) {
        let item = match answer {
            Answer::Value(found) => {
                let len = self.keep(found.value);
                // Unlike `push`, this builds the item in its place, which avoids a stall.
                let item = iter::once_with(|| (ticket, Item::Value(found.with(len))));
                return self.items.extend(item);
            }
            Answer::Absent(route) => Item::Absent(route),
            Answer::Stored(stored) => {
                return self
                    .items
                    .extend(iter::once_with(|| (ticket, Item::Stored(stored))));
            }
            Answer::Changed(changed) => {
                let len = changed.value.map(|it| self.keep(it));
                return self.items.extend(iter::once_with(|| {
                    (ticket, Item::Changed(changed.with(len)))
                }));
            }
            other => {
                let other = other.map(|value| self.keep(value));
                self.others.push(other);
                Item::Other
            }
        };
        self.items.push((ticket, item));
    }

    /// Adds a copy of a value, and returns its length.
    #[inline(always)]
    fn keep(&mut self, value: &[u8]) -> u32 {
        u32::try_from(self.values.add(value).len).expect("a value is below 4 GiB")
    }

    /// The number of answers, and the bytes of their values.
    pub(super) const fn lengths(&self) -> [usize; 2] {
        [self.items.len(), self.values.bytes()]
    }

    /// Begins to load the first answers into the processor's cache.
    pub(super) fn prefetch(&self) {
        prefetch_start(&self.items);
        prefetch_start(&self.values.0);
    }

    /// Passes each answer to `hand`.
    #[inline(always)]
    pub fn each(&self, mut hand: impl FnMut(Ticket, Answer<&[u8]>)) {
        let (mut values, mut others) = (&self.values.0[..], self.others.iter());
        let mut take = |len: u32| {
            values
                .split_off(..len as usize)
                .expect("each value was added")
        };
        for (ticket, item) in &self.items {
            // A call for each kind lets the compiler leave out what concerns the other kinds.
            match *item {
                Item::Value(found) => {
                    let found = found.with(take(found.value));
                    hand(*ticket, Answer::Value(found));
                }
                Item::Stored(stored) => hand(*ticket, Answer::Stored(stored)),
                Item::Changed(changed) => hand(
                    *ticket,
                    Answer::Changed(changed.with(changed.value.map(&mut take))),
                ),
                Item::Absent(route) => hand(*ticket, Answer::Absent(route)),
                Item::Other => {
                    let other = others.next().expect("each answer was added");
                    hand(*ticket, other.clone().map(&mut take));
                }
            }
        }
    }
}

impl Usual {
    /// Gives a new list its room. There are few different sizes, so that the allocator reuses
    /// memory that is still in the cache.
    #[inline]
    pub(super) fn give_room<T>(self, list: &mut Vec<T>) {
        if list.capacity() == 0 && self.0 > 0 {
            list.reserve_exact(self.0.next_power_of_two());
        }
    }

    /// Learns the length of another list. The greatest of the last few counts.
    pub(super) fn learn(&mut self, length: usize) {
        self.0 = length.max(self.0 - self.0.div_ceil(4));
    }
}

#[cfg(test)]
mod tests {
    use proto::message::{Changed, FailureCode};
    use proto::version::Version;

    use super::*;
    use crate::request::failure;

    #[test]
    fn answers_of_all_kinds_keep_their_order_and_their_values() {
        let (version, route) = (Version::default(), Route::default());
        let found = Value {
            version,
            expiry_ms: 7,
            route,
            value: &b"first"[..],
        };
        let changed = Changed {
            is_applied: true,
            version,
            expiry_ms: 0,
            value_bytes: 6,
            hosts: 1,
            route,
            value: Some(&b"second"[..]),
        };
        let hosts = 2;
        let all = [
            Answer::Value(found),
            Answer::Failed(failure(FailureCode::NoRoute)),
            Answer::Changed(changed),
            Answer::Absent(route),
            Answer::Stored(Stored {
                version,
                hosts,
                route,
            }),
            Answer::Value(found.with(&b""[..])),
            Answer::Value(found.with(&b"third"[..])),
        ];
        let mut answers = Answers::default();
        let numbered = || (0..).map(Ticket).zip(all.clone());
        numbered().for_each(|(ticket, answer)| answers.add(ticket, answer));
        let mut expected = numbered();
        answers.each(|ticket, answer| assert_eq!(Some((ticket, answer)), expected.next()));
        assert_eq!(expected.next(), None);
    }
}
