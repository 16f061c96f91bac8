//! The table of a shard's slots, and the indexes by which the replica finds those that have something to do.
//!
//! The *machines* of a slot, its [`SlotState`], are too large for the processor's cache. So a request touches only the
//! slot's small *rows*: its `Stream` on the owner, and its `Inlet` on a replica. The slot's *place* is its index in
//! each of these vectors.
//!
//! The rows and indexes repeat decisions of the machines, and a stale entry would let a former owner answer a client or
//! store a record. So a step has three parts:
//!
//! 1. `Slots::open` lends out the machines and the rows.
//! 2. `SlotState::advance` drops the cached route, and the next request computes it anew in `Slots::routed`.
//! 3. `Slots::reindex` drops the inlet's admission, and updates all indexes.
//!
//! A change of the machines outside a step needs `Slots::classify` if it concerns an index, and `Slots::withdraw` if it
//! concerns the route. `classify` leaves `serving` as it is, so a change that ends a slot's service needs `reindex`.

mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::membership::Term;
use proto::slot::{SLOTS, Slot, SlotSet};
use proto::time::Now;
use storage::store::prefetch_whole;
use storage::wal::names::Lsn;

use self::writes::SharedQueues;
use super::{DiskWait, SlotState};
use crate::copies::Copies;
use crate::host::Host;
use crate::host::context::Context;
use crate::host::credit::Awaited;
use crate::rules::ranked::Tip;
use crate::stream::Stream;
use crate::stream::route::PeerId;
use crate::unhashed::Unhashed;

/// The slots of a shard, in ascending order, with this host's part in each.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Slots {
    pub(crate) places: Places,
    streams: Vec<Stream>,
    queues: SharedQueues,
    /// The slots whose writes in flight may be in a queue of their own, and not in one of the shared `queues`.
    separated: Unhashed<BTreeSet<Slot>>,
    inlets: Vec<Inlet>,
    states: Vec<SlotState>,
    /// The hosts whose answers each slot waits for, and whose credit it therefore holds.
    awaited: Unhashed<Vec<Awaited>>,
    /// The time of each slot in `plans`.
    planned: Vec<Option<Duration>>,
    /// The slots that may have something to do later, each with a time that is not too late.
    plans: BTreeSet<(Duration, Slot)>,
    /// The slots with unanswered writes. Their timeouts are not in `plans`, because it is slow to
    /// change such a large set for each write.
    pub(crate) writing: Tally,
    /// The slots in which a step waits for this host's disk.
    pub(crate) waiting: BTreeMap<Slot, DiskWait>,
    /// The slots that this host serves. Each request reads this set and the next, in place of the machines.
    pub(crate) serving: Tally,
    /// The slots whose doubt has lasted so long that clients hear of it.
    pub(crate) in_doubt: Tally,
    /// The slots whose last claim has ended in doubt, including those whose requests still wait for a quick end of it.
    pub(crate) doubtful: Tally,
    /// The slots that the ring names this host for, and that are in neither `serving` nor `in_doubt`.
    pub(crate) unserved: Tally,
    /// The slots that have a learner or a group of several hosts, so that their writes go to other hosts even if the
    /// ring names no replicas.
    pub(crate) shared: Tally,
    /// The slots that were served, named and at rest after their last steps.
    pub(crate) steady: Tally,
    /// Those of them that were in sync. A report need not read their states.
    pub(crate) in_sync: Tally,
    /// The slots that the ring names this host for. This set and the next four spare a pass over all slots from reading
    /// their machines, and `Slots::classify` updates them.
    pub(crate) named: Tally,
    /// The slots that this host leads with all their records.
    pub(crate) complete: Tally,
    /// The slots to which a change of the ring may give work.
    pub(crate) of_interest: Tally,
    /// The slots of which this host at most keeps a copy.
    pub(crate) passive: Tally,
    /// The slots whose copy, if there is one, no owner is known to have seen.
    pub(crate) loose: Tally,
    /// The slots that were not idle after their last steps. In a large ring these are few.
    pub(crate) active: SlotSet,
    /// The slots that take no requests, and whose last requests were just answered. Each needs a step, because a
    /// hand-over or a stop may wait for that.
    pub(crate) drained: Vec<Slot>,
    /// Whether a slot has entered `serving` since the engine last asked. The engine then wakes the requests that wait.
    pub(crate) has_opened: Unhashed<bool>,
}

/// The slot at each place of the table.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Places {
    pub(crate) slots: Vec<Slot>,
    /// The slots whose place `even_place` computes rightly. That holds if the slots are evenly spread, as those of a
    /// shard are. Any other slot needs a search.
    evenly_placed: SlotSet,
}

/// The row of a slot for the records that its owner sends.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Inlet {
    /// The sender and the term whose records need no step, because the slot's last step has admitted them.
    pub(crate) admitted: Unhashed<Option<(PeerId, Term)>>,
    /// The place of this host's copy in the owner's stream.
    pub(crate) tip: Tip,
}

/// A set of slots that knows its size.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Tally {
    slots: SlotSet,
    len: usize,
}

impl Slots {
    pub(crate) fn new(slots: Vec<Slot>) -> Self {
        let none = || Tally {
            slots: slots
                .last()
                .copied()
                .map(SlotSet::up_to)
                .unwrap_or_default(),
            len: 0,
        };
        let mut table = Self {
            named: none(),
            complete: none(),
            of_interest: none(),
            passive: none(),
            loose: none(),
            awaited: Unhashed(vec![Awaited::default(); slots.len()]),
            serving: none(),
            in_doubt: none(),
            doubtful: none(),
            unserved: none(),
            shared: none(),
            steady: none(),
            in_sync: none(),
            active: none().slots,
            writing: none(),
            streams: vec![Stream::default(); slots.len()],
            inlets: vec![Inlet::default(); slots.len()],
            states: vec![SlotState::default(); slots.len()],
            planned: vec![None; slots.len()],
            places: Places {
                evenly_placed: (0..)
                    .zip(&slots)
                    .filter(|(place, it)| even_place(**it, slots.len()) == *place)
                    .map(|(_, it)| *it)
                    .collect(),
                slots,
            },
            ..Self::default()
        };
        table
            .all()
            .into_iter()
            .for_each(|slot| table.classify(slot));
        table
    }

    /// Updates the sets that follow from a slot's machines alone. Call this after a change without a step.
    pub(crate) fn classify(&mut self, slot: Slot) {
        let state = &self.states[self.places.of(slot).expect("the shard has the slot")];
        self.named.set(slot, state.leadership.is_named);
        self.complete.set(slot, state.leadership.is_complete());
        self.of_interest.set(slot, state.is_of_interest());
        self.passive.set(slot, state.is_passive());
        self.loose.set(slot, state.follower.is_loose());
    }

    /// Whether a slot has requests of clients, or an exchange with other hosts.
    pub(crate) fn is_in_progress(&self, slot: Slot) -> bool {
        let place = self.places.of(slot).expect("the shard has the slot");
        !self.streams[place].is_empty() || !self.awaited.0[place].is_empty()
    }

    /// Brings the indexes up to date after a step of a slot. Returns when its next step is due.
    pub(crate) fn reindex(
        &mut self,
        slot: Slot,
        host: &mut Host,
        committed: Lsn,
        now: Duration,
    ) -> Option<Duration> {
        let place = self.places.of(slot)?;
        self.classify(slot);
        let (state, stream) = (&self.states[place], &self.streams[place]);
        // The step may have changed the followed host or the term, so the next record has to be checked again.
        self.inlets[place].admitted.0 = None;
        let leadership = &state.leadership;
        // The founder of a larger ring waits for a second copy, so it serves no slot whose majority it is alone.
        let is_held = host.lacks_second_host
            && (leadership.group()).is_none_or(|it| it.is_majority(host.name(), |_| false));
        let (is_serving, is_in_doubt) = (
            leadership.is_known() && !state.gate.is_closed() && !is_held,
            leadership.is_in_doubt(),
        );
        // These two checks look for a change, so they precede the update of `serving`.
        if is_serving && !self.serving.contains(slot) {
            self.has_opened.0 = true;
            // Requests of this node's clients may have ended at other hosts during the claim.
            host.rounds.void_votes();
        }
        if !is_serving && self.serving.contains(slot) {
            // The replicas' promises to this host would hold up the claim of the slot's next owner.
            host.rounds.release_leases(now);
        }
        self.serving.set(slot, is_serving);
        self.in_doubt.set(slot, is_in_doubt);
        self.doubtful.set(slot, leadership.doubtful().is_some());
        self.unserved
            .set(slot, leadership.is_named && !is_serving && !is_in_doubt);
        let is_steady = is_serving && leadership.is_named && state.is_at_rest(stream);
        let is_in_sync = is_steady && state.is_in_sync(&host.placement.replicas(slot), committed);
        self.steady.set(slot, is_steady);
        self.in_sync.set(slot, is_in_sync);
        self.shared.set(slot, !state.is_private());
        self.active.set(slot, !state.is_idle());
        let (due, wait) = (state.next_due(host, now), state.disk_wait(committed));
        if let Some(wait) = wait {
            // A step that comes too early does no harm, so the slot keeps the wait that ends first.
            let noted = self.waiting.entry(slot).or_insert(wait);
            *noted = noted.or(wait);
        }
        // A slot that waits only for the disk keeps its credit, because its next requests will ask for none. With a
        // hanging disk it has to return the credit, or the other slots would wait too.
        if wait.is_none() || host.hang.is_aside() || state.asked().next().is_some() {
            host.scheduler
                .credit
                .0
                .set_awaited(&mut self.awaited.0[place], state.asked());
        }
        let is_awaited = |it: &_| state.repair.is_transferring(it);
        host.scheduler.windows.0.release(slot, is_awaited);
        self.writing.set(slot, stream.has_writes());
        due.inspect(|at| self.plan(slot, *at))
    }

    /// The machines of a slot, and the context for their next step.
    pub(crate) fn open<'a>(
        &'a mut self,
        slot: Slot,
        host: &'a mut Host,
        copies: &'a mut dyn Copies,
        now: Now,
    ) -> (&'a mut SlotState, Context<'a>) {
        // A step may change the outcomes of this slot's writes alone, which a shared queue cannot express.
        self.separate(slot);
        let (state, stream, tip) = self.parts(slot);
        (
            state,
            Context {
                slot,
                now,
                host,
                copies,
                stream,
                tip,
            },
        )
    }

    /// The machines and the rows of a slot that the shard must have.
    pub(crate) fn parts(&mut self, slot: Slot) -> (&mut SlotState, &mut Stream, &mut Tip) {
        let place = self.places.of(slot).expect("the shard has the slot");
        (
            &mut self.states[place],
            &mut self.streams[place],
            &mut self.inlets[place].tip,
        )
    }

    /// The row of a slot that this host leads, with its present route.
    #[inline(always)]
    pub(crate) fn routed(&mut self, slot: Slot, host: &mut Host) -> &mut Stream {
        let place = self.place_routed(slot, host);
        &mut self.streams[place]
    }

    #[inline(always)]
    fn place_routed(&mut self, slot: Slot, host: &mut Host) -> usize {
        let place = self.places.of(slot).expect("the shard has the slot");
        if self.streams[place]
            .route_in(host.reach.route_version.0)
            .is_none()
        {
            self.separate(slot);
            self.states[place].renew_route(slot, &mut self.streams[place], host);
        }
        debug_assert_eq!(
            *self.streams[place].route(),
            self.states[place].find_route(slot, host)
        );
        place
    }

    /// Drops the cached route and the admission of a slot, so that its next request or record asks the machines.
    pub(crate) fn withdraw(&mut self, slot: Slot) {
        self.separate(slot);
        let place = self.places.of(slot).expect("the shard has the slot");
        self.streams[place].route.0 = None;
        self.inlets[place].admitted.0 = None;
    }

    /// Notes that a read of a slot no longer waits for a round.
    #[inline]
    pub(crate) fn end_read(&mut self, slot: Slot) {
        let stream = self.stream_mut(slot);
        stream.reads -= 1;
        if stream.is_empty() && !self.serving.contains(slot) {
            self.drained.push(slot);
        }
    }

    #[inline]
    pub(crate) fn stream(&self, slot: Slot) -> Option<&Stream> {
        self.places.of(slot).map(|place| &self.streams[place])
    }

    #[inline]
    pub(crate) fn stream_mut(&mut self, slot: Slot) -> &mut Stream {
        let place = self.places.of(slot).expect("the shard has the slot");
        &mut self.streams[place]
    }

    /// `None` if the slot belongs to another shard.
    #[inline]
    pub(crate) fn inlet(&mut self, slot: Slot) -> Option<&mut Inlet> {
        self.places.of(slot).map(|place| &mut self.inlets[place])
    }

    /// Begins to load the row that a request on a slot needs into the processor's cache.
    #[inline]
    pub(crate) fn prefetch(&self, slot: Slot) {
        match self.places.of(slot) {
            Some(place) if self.serving.contains(slot) => prefetch_whole(&self.streams[place]),
            Some(place) => prefetch_whole(&self.inlets[place]),
            None => {}
        }
    }

    /// Notes that a slot has something to do at this time. An earlier plan stays, so a slot may be woken without need.
    pub(crate) fn plan(&mut self, slot: Slot, at: Duration) {
        let place = self.places.of(slot).expect("the shard has the slot");
        if self.planned[place].is_none_or(|before| at < before) {
            if let Some(before) = self.planned[place].replace(at) {
                self.plans.remove(&(before, slot));
            }
            self.plans.insert((at, slot));
        }
    }

    /// Removes the plans that are due, and returns their slots with those whose writes have waited for `timeout`. The
    /// caller has to plan each of them again, or give it a step.
    pub(crate) fn take_due(&mut self, timeout: Duration, now: Duration) -> Vec<Slot> {
        let timeouts = self.write_timeouts(timeout);
        let late: Vec<_> = timeouts.filter(|(at, _)| *at <= now).collect();
        // Late slots pass through the plans, so that each is taken only once.
        late.into_iter().for_each(|(at, slot)| self.plan(slot, at));
        let mut due = Vec::new();
        while let Some((_, slot)) = self.plans.first().copied().filter(|(at, _)| *at <= now) {
            self.plans.pop_first();
            let place = self.places.of(slot).expect("the shard has the slot");
            self.planned[place] = None;
            due.push(slot);
        }
        due
    }

    pub(crate) fn next_due(&self, timeout: Duration) -> Option<Duration> {
        let next = self
            .write_timeouts(timeout)
            .chain(self.plans.first().copied());
        next.map(|(at, _)| at).min()
    }

    /// This host's part in a slot, unless the slot belongs to another shard.
    pub(crate) fn get(&self, slot: Slot) -> Option<&SlotState> {
        self.places.of(slot).map(|place| &self.states[place])
    }

    /// This host's part in a slot that the shard must have.
    pub(crate) fn get_mut(&mut self, slot: Slot) -> &mut SlotState {
        let place = self.places.of(slot).expect("the shard has the slot");
        &mut self.states[place]
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Slot, &SlotState)> {
        self.places.slots.iter().copied().zip(&self.states)
    }

    pub(crate) fn all(&self) -> Vec<Slot> {
        self.places.slots.clone()
    }

    pub(crate) fn iter_active(&self) -> impl Iterator<Item = (Slot, &SlotState)> {
        self.active
            .iter()
            .filter_map(|slot| Some((slot, self.get(slot)?)))
    }

    pub(crate) fn iter_in<'a>(
        &'a self,
        set: &'a Tally,
    ) -> impl Iterator<Item = (Slot, &'a SlotState)> {
        set.iter().filter_map(|slot| Some((slot, self.get(slot)?)))
    }

    /// The slots that are not idle, and for which `is_meant` returns true.
    pub(crate) fn select(&self, is_meant: impl Fn(&SlotState) -> bool) -> Vec<Slot> {
        let meant = self.iter_active().filter(|(_, state)| is_meant(state));
        meant.map(|(slot, _)| slot).collect()
    }
}

impl Places {
    #[inline]
    fn of(&self, slot: Slot) -> Option<usize> {
        // The list of the slots does not stay in the processor's cache, but their set does.
        match self.evenly_placed.contains(slot) {
            true => Some(even_place(slot, self.slots.len())),
            false => self.search(slot),
        }
    }

    #[cold]
    fn search(&self, slot: Slot) -> Option<usize> {
        self.slots.binary_search(&slot).ok()
    }
}

/// The place of a slot in a table of `slots` rows, if their slots are evenly spread.
#[inline]
fn even_place(slot: Slot, slots: usize) -> usize {
    usize::from(slot.number()) * slots / usize::from(SLOTS)
}

impl Tally {
    #[inline]
    pub(crate) fn contains(&self, slot: Slot) -> bool {
        self.slots.contains(slot)
    }

    #[inline]
    pub(crate) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Slot> {
        self.slots.iter()
    }

    #[inline]
    pub(crate) fn set(&mut self, slot: Slot, is_in: bool) {
        self.len = self.len + usize::from(is_in) - usize::from(self.contains(slot));
        self.slots.set(slot, is_in);
    }
}
