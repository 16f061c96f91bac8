//! Values and answers that travel together. The values lie one after another in one buffer: a
//! buffer for each value would cost more than the copy.

use proto::message::{Answer, Route};
use storage::store::prefetch_start;

use super::request::{AHEAD_MAX, Ticket};

/// Several values, one after another.
#[derive(Debug, Default)]
pub struct Values(pub(crate) Vec<u8>);

/// The place of a value in [`Values`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span {
    start: usize,
    len: usize,
}

/// Answers to the requests of a shard's own servers. They take few bytes, because each cache line
/// that travels to another shard costs time.
#[derive(Debug, Default)]
pub struct Answers {
    /// Each has the length of its value in place of the value.
    items: Vec<(Ticket, Answer<u32>)>,
    /// The values of the items, in their order.
    values: Values,
}

impl Values {
    /// Adds a copy of a value.
    #[inline]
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
}

impl Answers {
    #[inline(always)]
    pub(super) fn add(&mut self, ticket: Ticket, answer: &Answer<&[u8]>) {
        if self.items.is_empty() {
            give_room(&mut self.items, 1);
        }
        if let Answer::Value(found) = answer
            && self.values.0.capacity() == 0
        {
            give_room(&mut self.values.0, found.value.len());
        }
        let keep = |value| u32::try_from(self.values.add(value).len).expect("it is below 4 GiB");
        // The item is built in its place, because the processor stalls when it copies what it has just stored.
        self.items.push((ticket, Answer::Absent(Route::default())));
        if let Some((_, item)) = self.items.last_mut() {
            convert(
                answer,
                keep,
                #[inline(always)]
                |it| std::mem::forget(std::mem::replace(item, it)),
            );
        }
    }

    /// The number of answers.
    pub(super) const fn len(&self) -> usize {
        self.items.len()
    }

    /// Begins to load the first answers into the processor's cache.
    pub(super) fn prefetch(&self) {
        prefetch_start(&self.items);
        prefetch_start(&self.values.0);
    }

    /// Passes each answer to `hand`.
    #[inline(always)]
    pub fn each(&self, mut hand: impl FnMut(Ticket, Answer<&[u8]>)) {
        let mut values = &self.values.0[..];
        for (ticket, item) in &self.items {
            let take = |len| values.split_off(..len as usize).expect("it was added");
            convert(
                item,
                take,
                #[inline(always)]
                |answer| hand(*ticket, answer),
            );
        }
    }
}

/// Gives a new list room for a batch of items as long as its first one. An unused list allocates nothing, because
/// it is slow to free memory on another shard. There are few different sizes, so that the allocator
/// reuses memory that is still in the cache.
#[cold]
pub(super) fn give_room<T>(list: &mut Vec<T>, first: usize) {
    *list = Vec::with_capacity(AHEAD_MAX * first.min(ITEM_ROOM_MAX).next_power_of_two());
}

/// Passes an answer to `hand` with its value in another form. A call for each kind lets the compiler leave
/// out what concerns the other kinds.
#[inline(always)]
fn convert<V: Copy, W>(
    answer: &Answer<V>,
    form: impl FnOnce(V) -> W,
    hand: impl FnOnce(Answer<W>),
) {
    match answer {
        Answer::Value(it) => hand(Answer::Value(it.with(form(it.value)))),
        Answer::Stored(it) => hand(Answer::Stored(*it)),
        Answer::Changed(it) => hand(Answer::Changed(it.with(it.value.map(form)))),
        Answer::Absent(route) => hand(Answer::Absent(*route)),
        Answer::Owner(_) | Answer::Failed(_) => hand(answer.clone().map(form)),
    }
}

const ITEM_ROOM_MAX: usize = 2 * 1024;

#[cfg(test)]
mod tests {
    use proto::message::{Changed, FailureCode, Stored, Value};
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
        numbered().for_each(|(ticket, answer)| answers.add(ticket, &answer));
        let mut expected = numbered();
        answers.each(|ticket, answer| assert_eq!(Some((ticket, answer)), expected.next()));
        assert_eq!(expected.next(), None);
    }
}
