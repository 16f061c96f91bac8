//! The requests of one connection on one slot have the same *ordering key*, and form a *sequence*. This module keeps
//! each sequence in order, although some of its requests are repeated.
//!
//! An owner may refuse a request and accept the next one. Only within a request batch does it refuse the rest of the
//! sequence too. So the requests of a sequence are under way together only if they travel in one request batch. The
//! others wait. An operation is *under way* from when it may begin until it ends or waits again, even while it pauses
//! or looks up its owner. A *follower* is one that joins the request batch of the earlier ones.
//!
//! This module only keeps the queues. If a method returns an operation that may begin, that operation already counts as
//! under way, so the caller has to begin it.

use std::collections::VecDeque;

use hashbrown::HashTable;
use proto::key::Key;
use proto::message::{Action, Request};
use proto::planted::{self, Shortcut};
use proto::slot::Slot;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::request::Asker;

/// The hash of a client's connection and a slot. If two hashes are equal by chance, a request only
/// waits without need.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct OrderingKey(pub(super) u64);

/// The sequences that have operations. An operation is named by its index.
pub(super) struct Order {
    sequences: HashTable<(OrderingKey, Queue)>,
    seed: u64,
}

/// The operations of a sequence, in the order of their requests.
#[derive(Default)]
struct Queue {
    places: VecDeque<Place>,
    /// The number of places that are under way. These are the first ones, unless a request of a batch waits again.
    under_way: usize,
}

#[derive(Clone, Copy)]
struct Place {
    operation: u16,
    access: Access,
    state: State,
}

/// The way in which a request reads or writes its slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Access {
    /// A plain read. No write travels behind it, so that it can always be repeated.
    Get,
    /// A program that only reads. A write may travel behind it, and then keeps it from being repeated.
    Query,
    Write,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting,
    UnderWay,
    /// Under way, and last sent in the request batch with this number.
    InBatch(u32),
}

impl Access {
    pub(super) const fn of<V>(request: &Request<V>) -> Self {
        match request.action {
            Action::Get => Self::Get,
            _ if request.is_write() => Self::Write,
            _ => Self::Query,
        }
    }
}

impl Order {
    /// `seed` is secret, so that clients cannot choose slots whose hashes collide.
    pub(super) const fn new(seed: u64) -> Self {
        let sequences = HashTable::new();
        Self { sequences, seed }
    }

    /// The ordering key of a client's request. The request of another node has none, because that node keeps the order.
    #[inline]
    pub(super) fn ordering_key_of(
        &self,
        asker: &Asker,
        key: &Key,
        slot: Slot,
    ) -> Option<OrderingKey> {
        let seed = self.seed ^ asker.connection()?;
        Some(OrderingKey(match planted::takes(Shortcut::OrderByKey) {
            true => xxh3_64_with_seed(key.as_bytes(), seed),
            false => xxh3_64_with_seed(&slot.number().to_le_bytes(), seed),
        }))
    }

    /// Whether a sequence has operations, behind which its next request has to queue.
    #[inline]
    pub(super) fn holds(&self, ordering_key: OrderingKey) -> bool {
        !self.sequences.is_empty() && self.queue(ordering_key).is_some()
    }

    /// Adds an operation. Returns whether it may begin now.
    pub(super) fn join(
        &mut self,
        ordering_key: OrderingKey,
        operation: u16,
        access: Access,
    ) -> bool {
        let queue = self.open(ordering_key);
        let may_begin = queue.places.is_empty();
        queue.under_way += usize::from(may_begin);
        queue.places.push_back(Place {
            operation,
            access,
            state: if may_begin {
                State::UnderWay
            } else {
                State::Waiting
            },
        });
        may_begin
    }

    /// Puts an operation before all others, and lets it begin. Returns the former first one, which the caller has to
    /// requeue. This is for a read that returns from the owner, and is older than the rest of its sequence.
    pub(super) fn lead(
        &mut self,
        ordering_key: OrderingKey,
        operation: u16,
        access: Access,
    ) -> Option<u16> {
        let queue = self.open(ordering_key);
        let former = queue.places.front().map(|it| it.operation);
        queue.under_way += 1;
        queue.places.push_front(Place {
            operation,
            access,
            state: State::UnderWay,
        });
        former
    }

    /// Notes that an operation was sent in a request batch. If it was waiting, it is under way from now on.
    pub(super) fn note_batch(
        &mut self,
        ordering_key: OrderingKey,
        operation: u16,
        request_batch: u32,
    ) {
        if let Some(queue) = self.queue_mut(ordering_key)
            && let Some(at) = queue.find(operation)
        {
            queue.under_way += usize::from(!queue.places[at].is_under_way());
            queue.places[at].state = State::InBatch(request_batch);
        }
    }

    /// The next operation that waits, if it may travel in the request batch that has all earlier ones. Returns
    /// the number of that request batch too.
    pub(super) fn follower(&self, ordering_key: OrderingKey) -> Option<(u16, u32)> {
        let queue = self.queue(ordering_key)?;
        let (next, first) = (queue.places.get(queue.under_way)?, queue.places.front()?);
        let State::InBatch(request_batch) = first.state else {
            return None;
        };
        // All earlier operations have to be in that batch, so one that waits again stops the followers. A write does
        // not follow a plain read, whose repetition would see that write.
        let may_lead = |it: &Place| {
            it.state == first.state && (it.access, next.access) != (Access::Get, Access::Write)
        };
        let mut earlier = queue.places.range(..queue.under_way);
        earlier
            .all(may_lead)
            .then_some((next.operation, request_batch))
    }

    /// The operations of a sequence, in their order.
    pub(super) fn all(&self, ordering_key: OrderingKey) -> impl Iterator<Item = u16> {
        let places = self
            .queue(ordering_key)
            .into_iter()
            .flat_map(|it| &it.places);
        places.map(|it| it.operation)
    }

    /// The operations before this one in its sequence, the nearest first.
    pub(super) fn earlier(
        &self,
        ordering_key: OrderingKey,
        operation: u16,
    ) -> impl Iterator<Item = u16> {
        let earlier = self
            .queue(ordering_key)
            .and_then(|queue| Some(queue.places.range(..queue.find(operation)?)));
        earlier.into_iter().flatten().rev().map(|it| it.operation)
    }

    /// Lets an operation wait again, in its place. Returns the one that may begin now.
    pub(super) fn requeue(
        &mut self,
        ordering_key: OrderingKey,
        operation: u16,
        access: Access,
    ) -> Option<u16> {
        let queue = self.queue_mut(ordering_key)?;
        let at = queue.find(operation)?;
        queue.under_way -= usize::from(queue.places[at].is_under_way());
        queue.places[at].state = State::Waiting;
        queue.places[at].access = access;
        queue.go_on()
    }

    /// Removes an operation. Returns the one that may begin now.
    pub(super) fn leave(&mut self, ordering_key: OrderingKey, operation: u16) -> Option<u16> {
        let mut entry = self
            .sequences
            .find_entry(ordering_key.0, |it| it.0 == ordering_key)
            .ok()?;
        let (_, queue) = entry.get_mut();
        let place = queue.find(operation).and_then(|at| queue.places.remove(at));
        queue.under_way -= usize::from(place.is_some_and(|it| it.is_under_way()));
        let next = queue.go_on();
        if queue.places.is_empty() {
            entry.remove();
        }
        next
    }

    fn open(&mut self, ordering_key: OrderingKey) -> &mut Queue {
        let entry = self
            .sequences
            .entry(ordering_key.0, |it| it.0 == ordering_key, |it| it.0.0);
        &mut entry
            .or_insert_with(|| (ordering_key, Queue::default()))
            .into_mut()
            .1
    }

    fn queue(&self, ordering_key: OrderingKey) -> Option<&Queue> {
        Some(
            &self
                .sequences
                .find(ordering_key.0, |it| it.0 == ordering_key)?
                .1,
        )
    }

    fn queue_mut(&mut self, ordering_key: OrderingKey) -> Option<&mut Queue> {
        Some(
            &mut self
                .sequences
                .find_mut(ordering_key.0, |it| it.0 == ordering_key)?
                .1,
        )
    }
}

impl Queue {
    fn find(&self, operation: u16) -> Option<usize> {
        self.places.iter().position(|it| it.operation == operation)
    }

    /// If no operation is under way, begins the first one.
    fn go_on(&mut self) -> Option<u16> {
        let first = self.places.front_mut().filter(|_| self.under_way == 0)?;
        first.state = State::UnderWay;
        self.under_way = 1;
        Some(first.operation)
    }
}

impl Place {
    fn is_under_way(&self) -> bool {
        self.state != State::Waiting
    }
}
