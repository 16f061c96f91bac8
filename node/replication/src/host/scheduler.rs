//! Decides when a slot may do background work: a catch-up, claim, comparison or offer. All slots want to
//! at the same time, and clients' requests would queue behind theirs.
//!
//! News about a host or the ring, timers and returned credit only put slots into the *backlog*, which
//! the replica works off at one [`Pace`]. Received messages never wait here, because their order with the
//! streams matters. Neither does a slot that has to stop serving, or for which a client waits.
//!
//! Four limits can hold a slot up. The pace protects this shard's clients. A peer's [`Credit`] bounds the slots that wait
//! for its answers, and [`Windows`] bound the bytes in flight to or from it. `repair_rate` bounds the bytes in a second.

use std::collections::VecDeque;
use std::time::Duration;

use proto::peer::NodeName;
use proto::slot::{Slot, SlotSet};

use super::budget::Part;
use super::credit::{Credit, Queue};
use super::pace::Pace;
use super::rate::{Booker, Booking};
use super::window::Windows;
use crate::unhashed::Unhashed;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Scheduler {
    pub(crate) pace: Unhashed<Pace>,
    pub(crate) credit: Unhashed<Credit>,
    pub(crate) windows: Unhashed<Windows>,
    /// A shard without one has the whole `repair_rate`.
    pub(crate) booker: Unhashed<Option<Booker>>,
    /// The slots that wait for the pace. An entry counts only while its slot is `outdated` or `overdue`.
    /// Slots that this host has yet to serve go before `backlog`: clients and deputies depend on their steps.
    unserved: VecDeque<Slot>,
    backlog: VecDeque<Slot>,
    /// The slots that have an entry in `unserved`. They may have an older one in `backlog` too.
    in_unserved: SlotSet,
    /// The slots that have taken no step since some news, and those whose timers are due.
    outdated: SlotSet,
    overdue: SlotSet,
    /// The slots that wait for credit or for `repair_rate`, for each kind of [`Work`]. An entry of those queues
    /// counts only while its slot is here.
    blocked: [SlotSet; 4],
    /// The slots that wait for `repair_rate`, and when the records so far have used up their share.
    throttled: Queue,
    throttled_until: Duration,
    /// When the next portion is due.
    pub(crate) due: Option<Duration>,
    /// The priority of the slot that takes a step now.
    priority: Priority,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Work {
    /// Requests or another host wait for it, so it needs only credit. [`Priority::Hurried`] waives that too.
    Urgent,
    /// The slot is not served meanwhile, so it gets credit before other paced work.
    Claim,
    Background,
    /// It may move records, so `repair_rate` applies too.
    Repair,
}

/// The limits that apply to the requests that a slot sends in one step.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) enum Priority {
    /// The requests need credit and, unless they are urgent, room in the pace.
    #[default]
    Background,
    /// The slot has requests or an exchange in progress, so the pace does not apply.
    Unpaced,
    /// A client's request has caused this very step, so it needs no credit either, and is first in a window's queue.
    Hurried,
}

impl Scheduler {
    /// The scheduler of a shard with these slots, in ascending order.
    pub(crate) fn new(slots: &[Slot]) -> Self {
        let none = || {
            slots
                .last()
                .copied()
                .map(SlotSet::up_to)
                .unwrap_or_default()
        };
        Self {
            pace: Unhashed(Pace::new(slots.len())),
            in_unserved: none(),
            outdated: none(),
            overdue: none(),
            blocked: [(); 4].map(|()| none()),
            ..Self::default()
        }
    }

    pub(crate) fn share_budgets(&mut self, shards: u8) {
        let part = Part::among(shards);
        (self.credit.0.part, self.windows.0.part) = (part, part);
    }

    /// Whether a slot may send requests to these hosts. If not, it waits for [`Scheduler::next`].
    pub(crate) fn admit<'a>(
        &mut self,
        slot: Slot,
        work: Work,
        hosts: impl IntoIterator<Item = &'a NodeName>,
        now: Duration,
    ) -> bool {
        let was_blocked = self.blocked[work as usize].contains(slot);
        self.unblock(slot);
        if self.priority == Priority::Hurried {
            return true;
        }
        let mut hosts = hosts.into_iter().peekable();
        let is_paced =
            work != Work::Urgent && self.priority == Priority::Background && hosts.peek().is_some();
        let must_rest = work == Work::Repair && self.rests_until(now).is_some();
        let queue = self.credit.0.queue_of_spent(hosts);
        if let Some(queue) = queue.or(must_rest.then_some(&mut self.throttled)) {
            match work {
                // The slot keeps its earlier entry, so that repeated steps do not fill the queue.
                _ if was_blocked => {}
                Work::Urgent => queue.urgent.push_back(slot),
                // The front puts claims before other work. Their order among each other does not matter, because a
                // request hurries its own slot.
                Work::Claim => queue.paced.push_front(slot),
                Work::Background | Work::Repair => queue.paced.push_back(slot),
            }
            self.blocked[work as usize].set(slot, true);
            return false;
        }
        // The pace comes last, so that a slot without credit waits in its peer's queue and not in the backlog.
        let must_wait = is_paced && !self.pace.0.allows_exchange(now);
        if must_wait {
            self.push(slot, work == Work::Claim);
        }
        !must_wait
    }

    /// Whether a slot that has credit may send or fetch records now. Otherwise it waits for the window.
    pub(crate) fn admit_records(&mut self, slot: Slot, host: &NodeName) -> bool {
        self.windows
            .0
            .admit(host, slot, self.priority == Priority::Hurried)
    }

    /// A slot has to take a step.
    pub(crate) fn push(&mut self, slot: Slot, is_unserved: bool) {
        self.enqueue(slot, is_unserved);
        self.outdated.set(slot, true);
    }

    /// A slot has to handle its timers.
    pub(crate) fn push_overdue(&mut self, slot: Slot, is_unserved: bool) {
        self.enqueue(slot, is_unserved);
        self.overdue.set(slot, true);
    }

    /// Whether a slot has to handle its timers. Tells that only once.
    pub(crate) fn take_overdue(&mut self, slot: Slot) -> bool {
        let is_overdue = self.overdue.contains(slot);
        self.overdue.set(slot, false);
        is_overdue
    }

    pub(crate) fn has_unserved(&self) -> bool {
        !self.unserved.is_empty()
    }

    /// Whether [`Scheduler::next`] may return a slot.
    pub(crate) fn has_work(&self, now: Duration) -> bool {
        self.has_unserved()
            || !self.backlog.is_empty()
            || self.credit.0.has_returned()
            || !self.throttled.paced.is_empty() && self.rests_until(now).is_none()
    }

    /// The next slot that has got room in a window, or credit for urgent work. The credit bounds their number.
    pub(crate) fn next_unpaced(&mut self) -> Option<Slot> {
        while let Some(slot) = self.credit.0.next(|it| &mut it.urgent) {
            if self.is_blocked(slot) {
                self.unblock(slot);
                return Some(slot);
            }
        }
        self.windows.0.next()
    }

    /// The next slot of a portion. Those that have waited for credit or the rate come first, even before `unserved`:
    /// they have had their turn once already, and credit and rate bound their number.
    pub(crate) fn next(&mut self, now: Duration) -> Option<Slot> {
        let may_repair = self.rests_until(now).is_none();
        while let Some(slot) = self
            .credit
            .0
            .next(|it| &mut it.paced)
            .or_else(|| may_repair.then(|| self.throttled.paced.pop_front())?)
        {
            if self.is_blocked(slot) {
                self.unblock(slot);
                return Some(slot);
            }
        }
        while let Some(slot) = self
            .unserved
            .pop_front()
            .or_else(|| self.backlog.pop_front())
        {
            self.in_unserved.set(slot, false);
            if self.is_in_backlog(slot) {
                return Some(slot);
            }
        }
        None
    }

    #[inline]
    pub(crate) fn is_waiting(&self, slot: Slot) -> bool {
        self.is_in_backlog(slot) || self.is_blocked(slot) || self.windows.0.is_waiting(slot)
    }

    /// Whether a slot has yet to take a step after some news.
    #[inline]
    pub(crate) fn is_outdated(&self, slot: Slot) -> bool {
        self.outdated.contains(slot)
    }

    /// Any step takes all news into account.
    pub(crate) fn begin_step(&mut self, slot: Slot, priority: Priority) {
        assert_eq!(self.priority, Priority::Background, "steps do not nest");
        self.priority = priority;
        self.outdated.set(slot, false);
    }

    pub(crate) const fn end_step(&mut self) {
        self.priority = Priority::Background;
    }

    /// Notes the bytes of records that were sent or taken to make copies equal. `rate` is the most
    /// bytes of the host in a second.
    pub(crate) fn throttle(&mut self, bytes: usize, rate: u64, now: Duration) {
        let nanos = (bytes as u64).saturating_mul(1_000_000_000) / rate.max(1);
        let booking = Booking {
            now,
            cost: Duration::from_nanos(nanos),
            paid_at: self.throttled_until,
        };
        self.throttled_until = match &self.booker.0 {
            Some(booker) => booker.book(booking),
            None => booking.paid_with_part(1),
        };
    }

    /// The time until which no more records may be sent to make copies equal.
    pub(crate) fn rests_until(&self, now: Duration) -> Option<Duration> {
        let until = self.throttled_until.saturating_sub(BURST);
        (until > now).then_some(until)
    }

    /// When the next slot may go on, if it waits only for `repair_rate`.
    pub(crate) fn next_due(&self, now: Duration) -> Option<Duration> {
        self.rests_until(now)
            .filter(|_| !self.throttled.paced.is_empty())
    }

    fn enqueue(&mut self, slot: Slot, is_unserved: bool) {
        if is_unserved && !self.in_unserved.contains(slot) {
            self.in_unserved.set(slot, true);
            self.unserved.push_back(slot);
        } else if !is_unserved && !self.is_in_backlog(slot) {
            self.backlog.push_back(slot);
        }
    }

    #[inline]
    fn is_in_backlog(&self, slot: Slot) -> bool {
        self.outdated.contains(slot) || self.overdue.contains(slot)
    }

    #[inline]
    fn is_blocked(&self, slot: Slot) -> bool {
        self.blocked.iter().any(|it| it.contains(slot))
    }

    fn unblock(&mut self, slot: Slot) {
        self.blocked.iter_mut().for_each(|it| it.set(slot, false));
    }
}

/// Records may be sent ahead of the rate limit by this time, because a shard runs the timers of its slots
/// only every 20 ms.
const BURST: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::credit::{Awaited, CREDIT};

    fn scheduler() -> Scheduler {
        Scheduler::new(&Vec::from_iter(Slot::all()))
    }

    #[test]
    fn only_an_answer_returns_credit_and_urgent_slots_get_it_first() {
        let [slow, other] = ["a:1", "b:1"].map(|it| NodeName::parse(it).unwrap());
        let (mut scheduler, now) = (scheduler(), Duration::ZERO);
        let mut rows = vec![Awaited::default(); CREDIT];
        for (slot, row) in Slot::all().zip(&mut rows) {
            assert!(scheduler.admit(slot, Work::Background, [&slow, &other], now));
            scheduler
                .credit
                .0
                .set_awaited(row, [&slow, &other].into_iter());
            scheduler.credit.0.set_awaited(row, [&slow].into_iter());
        }
        let [first, urgent, hurried] = [1_000, 1_001, 1_002].map(Slot::new);
        assert!(scheduler.admit(first, Work::Background, [&other], now));
        assert!(!scheduler.admit(first, Work::Background, [&slow], now));
        assert!(!scheduler.admit(urgent, Work::Urgent, [&slow], now));
        scheduler.begin_step(hurried, Priority::Hurried);
        assert!(scheduler.admit(hurried, Work::Background, [&slow], now));
        assert_eq!(scheduler.next(Duration::from_secs(60)), None);
        for row in &mut rows[..CREDIT / 2] {
            assert_eq!(scheduler.next(now), None);
            scheduler.credit.0.set_awaited(row, [].into_iter());
        }
        assert_eq!(scheduler.next_unpaced(), Some(urgent));
        assert_eq!(scheduler.next(now), Some(first));
    }

    /// Regression: each of 16 shards had whole budgets, and clients timed out while an empty host was repaired.
    #[test]
    fn up_to_16_shards_send_a_peer_no_more_than_two_do() {
        let (peer, now) = (NodeName::parse("a:1").unwrap(), Duration::ZERO);
        for (shards, slots, kib) in [
            (1, 128, 2_048),
            (2, 256, 4_096),
            (8, 256, 4_096),
            (16, 256, 4_096),
            (64, 1_024, 16_384),
        ] {
            let mut scheduler = scheduler();
            scheduler.share_budgets(shards);
            let asked = Slot::all().position(|slot| {
                let must_wait = !scheduler.admit(slot, Work::Urgent, [&peer], now);
                let credit = &mut scheduler.credit.0;
                credit.set_awaited(&mut Awaited::default(), [&peer].into_iter());
                must_wait
            });
            let pushed = Slot::all().position(|slot| {
                let must_wait = !scheduler.admit_records(slot, &peer);
                scheduler.windows.0.begin_push(&peer, slot, 1_024);
                must_wait
            });
            let of_host = [asked, pushed].map(|it| it.unwrap() * usize::from(shards));
            assert_eq!(of_host, [slots, kib], "{shards} shards");
        }
    }

    #[test]
    fn a_step_settles_the_news_of_a_slot_but_not_its_timers() {
        let (mut scheduler, [told, overdue, other]) = (scheduler(), [1, 2, 3].map(Slot::new));
        scheduler.push(told, false);
        scheduler.push_overdue(overdue, false);
        scheduler.push(other, false);
        scheduler.push(other, false);
        scheduler.begin_step(told, Priority::Background);
        scheduler.end_step();
        scheduler.begin_step(overdue, Priority::Background);
        let order = std::iter::from_fn(|| scheduler.next(Duration::ZERO));
        assert_eq!(Vec::from_iter(order), [overdue, other]);
    }

    #[test]
    fn a_slot_that_becomes_unserved_passes_the_backlog() {
        let (mut scheduler, slots) = (scheduler(), [1, 2].map(Slot::new));
        slots
            .into_iter()
            .for_each(|slot| scheduler.push(slot, false));
        scheduler.push(slots[1], true);
        assert_eq!(scheduler.next(Duration::ZERO), Some(slots[1]));
    }

    #[test]
    fn a_held_pace_stops_only_the_exchanges_for_which_nothing_waits() {
        let (mut scheduler, host) = (scheduler(), NodeName::parse("a:1").unwrap());
        let (slot, now) = (Slot::new(1), Duration::ZERO);
        scheduler.pace.0.is_held = true;
        assert!(scheduler.admit(slot, Work::Claim, [], now));
        assert!(scheduler.admit(slot, Work::Urgent, [&host], now));
        assert!(!scheduler.admit(slot, Work::Claim, [&host], now));
        assert!(scheduler.is_waiting(slot));
        scheduler.begin_step(slot, Priority::Unpaced);
        assert!(scheduler.admit(slot, Work::Claim, [&host], now));
    }

    #[test]
    fn only_repairs_wait_for_the_rate() {
        let (mut scheduler, second) = (scheduler(), Duration::from_secs(1));
        scheduler.throttle(2_000, 1_000, Duration::ZERO);
        assert!(scheduler.admit(Slot::new(1), Work::Urgent, [], second));
        assert!(!scheduler.admit(Slot::new(2), Work::Repair, [], second));
        assert_eq!(scheduler.next(second), None);
        let due = scheduler.next_due(second).unwrap();
        assert_eq!(scheduler.next(due), Some(Slot::new(2)));
    }
}
