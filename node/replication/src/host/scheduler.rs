//! Decides when a slot may begin background work: a catch-up, claim, comparison or offer. All slots
//! want to at the same time, and clients' requests would queue behind theirs on the links.
//!
//! Each peer has a *credit*: the number of slots that may wait for its answers. An answer returns
//! the credit, and the next slots in that peer's queue go on. Slots for which clients wait go first.
//!
//! News about a host or the ring concerns thousands of slots, and a core that stepped them all would
//! stand still. So these slots are *swept*, a portion at a time.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use proto::peer::NodeName;
use proto::slot::{Slot, SlotSet};
use smallvec::SmallVec;

use super::window::Windows;
use crate::unhashed::Unhashed;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Scheduler {
    accounts: BTreeMap<NodeName, Account>,
    pub(crate) windows: Unhashed<Windows>,
    /// The hosts whose answers each slot waits for.
    awaited: BTreeMap<Slot, SmallVec<[NodeName; 4]>>,
    /// The slots in the queues. An entry of a queue counts only if its slot is here.
    waiting: BTreeMap<Slot, Work>,
    /// The slots that wait for `repair_rate`, and when the records so far have used up their share.
    paced: VecDeque<Slot>,
    paced_until: Duration,
    /// The slots that the sweep has yet to visit, the last one that it has visited, and when it goes on.
    pub(crate) unswept: SlotSet,
    swept: Option<Slot>,
    pub(crate) sweep_at: Option<Duration>,
    /// The number of slots in a portion of the sweep.
    portion: usize,
    /// Until when the core counts as having clients.
    busy_until: Duration,
    /// Whether this host leaves for good, and had clients until then.
    leaves_clients: bool,
    /// The slot that needs no credit in its present step.
    pub(crate) hurried: Option<Slot>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Account {
    open: usize,
    /// Whether the credit has run out, and less than half of it has returned since. So the next slots
    /// go on together, and share frames.
    is_spent: bool,
    queue: VecDeque<Slot>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Work {
    /// The slot is not served, or writes wait for it.
    Urgent,
    Background,
    /// It may move records, so `repair_rate` applies too.
    Repair,
}

impl Scheduler {
    /// The scheduler of a core with these slots, in ascending order.
    pub(crate) fn new(slots: &[Slot]) -> Self {
        Self {
            unswept: slots
                .last()
                .copied()
                .map(SlotSet::up_to)
                .unwrap_or_default(),
            portion: (slots.len() / 32).clamp(PORTION_MIN, PORTION_MAX),
            ..Self::default()
        }
    }

    /// Whether a slot may send requests to these hosts. If not, it waits for [`Scheduler::next`].
    pub(crate) fn admit<'a>(
        &mut self,
        slot: Slot,
        work: Work,
        hosts: impl IntoIterator<Item = &'a NodeName>,
        now: Duration,
    ) -> bool {
        let is_spent = |host: &&NodeName| self.accounts.get(*host).is_some_and(|it| it.is_spent);
        let spent = hosts.into_iter().find(is_spent);
        let must_rest = work == Work::Repair && self.rests_until(now).is_some();
        if self.hurried == Some(slot) || spent.is_none() && !must_rest {
            self.waiting.remove(&slot);
            return true;
        }
        if self.waiting.insert(slot, work) != Some(work) {
            match spent.and_then(|host| self.accounts.get_mut(host)) {
                Some(account) if work == Work::Urgent => account.queue.push_front(slot),
                Some(account) => account.queue.push_back(slot),
                None => self.paced.push_back(slot),
            }
        }
        false
    }

    /// Whether a slot that has credit may send or fetch records now. Otherwise it waits for the window.
    pub(crate) fn admit_records(&mut self, slot: Slot, host: &NodeName) -> bool {
        self.windows.0.admit(host, slot, self.hurried == Some(slot))
    }

    /// The next waiting slot that may try again.
    pub(crate) fn next(&mut self, now: Duration) -> Option<Slot> {
        if let Some(slot) = self.windows.0.next() {
            return Some(slot);
        }
        while !self.waiting.is_empty() {
            let may_repair = self.rests_until(now).is_none();
            let mut accounts = self.accounts.values_mut().filter(|it| !it.is_spent);
            let next = accounts.find_map(|it| it.queue.pop_front());
            let slot = next.or_else(|| may_repair.then(|| self.paced.pop_front())?)?;
            if self.waiting.remove(&slot).is_some() {
                return Some(slot);
            }
        }
        None
    }

    #[inline]
    pub(crate) fn is_waiting(&self, slot: Slot) -> bool {
        self.unswept.contains(slot)
            || self.waiting.contains_key(&slot)
            || self.windows.0.is_waiting(slot)
    }

    /// The most slots whose timers one turn handles, and the time until the next such turn.
    pub(crate) fn timer_portion(&self, now: Duration) -> (usize, Duration) {
        match self.leaves_clients {
            true => (self.portion, PAUSE_BUSY),
            false => (self.portion * 4, self.pause(now)),
        }
    }

    /// This host leaves for good. Its clients go to the others, for which each of its offers is work.
    pub(crate) fn note_leaving(&mut self, now: Duration) {
        self.leaves_clients = now < self.busy_until;
    }

    pub(crate) fn note_clients(&mut self, now: Duration) {
        self.busy_until = now + BUSY_TIME;
    }

    fn pause(&self, now: Duration) -> Duration {
        if now < self.busy_until {
            PAUSE_BUSY
        } else {
            PAUSE_IDLE
        }
    }

    pub(crate) fn sweep(&mut self, slots: impl Iterator<Item = Slot>, now: Duration) {
        slots.for_each(|slot| self.unswept.set(slot, true));
        self.sweep_at.get_or_insert(now);
    }

    /// The next portion of the sweep, if that is due. It has only slots that `is_meant` accepts.
    pub(crate) fn take_portion(
        &mut self,
        is_meant: impl Fn(Slot) -> bool,
        now: Duration,
    ) -> Vec<Slot> {
        if self.sweep_at.is_none_or(|at| at > now) {
            return Vec::new();
        }
        // The sweep wraps around, or the last slots would wait for as long as news keeps coming.
        let (all, swept) = (|| self.unswept.iter(), self.swept);
        let later = all().skip_while(|it| Some(*it) <= swept);
        let (mut visited, mut portion) = (Vec::new(), Vec::new());
        for slot in later.chain(all().take_while(|it| Some(*it) <= swept)) {
            if portion.len() == self.portion {
                break;
            }
            visited.push(slot);
            portion.extend(is_meant(slot).then_some(slot));
        }
        visited.iter().for_each(|it| self.unswept.set(*it, false));
        let goes_on = self.unswept.iter().next().is_some();
        self.swept = visited.pop().filter(|_| goes_on);
        self.sweep_at = goes_on.then(|| now + self.pause(now));
        portion
    }

    /// A slot has taken a step, so the sweep need not visit it.
    pub(crate) fn note_step(&mut self, slot: Slot) {
        self.hurried = None;
        if self.sweep_at.is_some() {
            self.unswept.set(slot, false);
        }
    }

    /// Notes the hosts whose answers a slot waits for after its step.
    pub(crate) fn set_awaited<'a>(
        &mut self,
        slot: Slot,
        hosts: impl Iterator<Item = &'a NodeName> + Clone,
    ) {
        if hosts
            .clone()
            .eq(self.awaited.get(&slot).into_iter().flatten())
        {
            return;
        }
        let hosts = SmallVec::from_iter(hosts.cloned());
        for host in &hosts {
            let account = self.accounts.entry(NodeName::clone(host)).or_default();
            account.open += 1;
        }
        let before = match hosts.is_empty() {
            true => self.awaited.remove(&slot),
            false => self.awaited.insert(slot, hosts),
        };
        for host in before.into_iter().flatten() {
            let account = self
                .accounts
                .get_mut(&host)
                .expect("it has an open request");
            account.open -= 1;
            account.is_spent &= account.open > CREDIT / 2;
            if account.open == 0 && (account.queue.is_empty() || self.waiting.is_empty()) {
                self.accounts.remove(&host);
            }
        }
        for host in self.awaited.get(&slot).into_iter().flatten() {
            let account = self.accounts.get_mut(host).expect("it was just counted");
            account.is_spent |= account.open >= CREDIT;
        }
    }

    /// Whether a slot waits for the answer of any host.
    pub(crate) fn is_asking(&self, slot: Slot) -> bool {
        self.awaited.contains_key(&slot)
    }

    pub(crate) fn awaited_hosts(&self) -> impl Iterator<Item = &NodeName> {
        let owing = self.accounts.iter().filter(|(_, it)| it.open > 0);
        owing.map(|(host, _)| host)
    }

    /// Notes the bytes of records that were sent or taken to make copies equal. `rate` is the most
    /// bytes in a second.
    pub(crate) fn pace(&mut self, bytes: usize, rate: u64, now: Duration) {
        let nanos = (bytes as u64).saturating_mul(1_000_000_000) / rate.max(1);
        self.paced_until = self.paced_until.max(now) + Duration::from_nanos(nanos);
    }

    /// The time until which no more records may be sent to make copies equal.
    pub(crate) fn rests_until(&self, now: Duration) -> Option<Duration> {
        let until = self.paced_until.saturating_sub(BURST);
        (until > now).then_some(until)
    }

    /// When the next slot may go on, if it waits only for that time.
    pub(crate) fn next_due(&self, now: Duration) -> Option<Duration> {
        self.rests_until(now).filter(|_| !self.paced.is_empty())
    }
}

/// The most slots of a core that wait for one peer.
const CREDIT: usize = 128;
/// The least and the most slots in a portion of the sweep. A portion takes a fraction of a millisecond.
const PORTION_MIN: usize = 8;
const PORTION_MAX: usize = 64;
/// The pauses between two portions, without and with clients. A portion causes work on
/// several hosts, which must leave time for requests.
const PAUSE_IDLE: Duration = Duration::from_millis(1);
const PAUSE_BUSY: Duration = Duration::from_millis(6);
/// A core has clients for so long after a request.
const BUSY_TIME: Duration = Duration::from_millis(500);

/// Records may be sent ahead of the rate limit by this time, because a core runs the timers of its slots
/// only every 20 ms.
const BURST: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_answer_returns_credit_and_urgent_slots_get_it_first() {
        let [slow, other] = ["a:1", "b:1"].map(|it| NodeName::parse(it).unwrap());
        let (mut scheduler, now) = (Scheduler::default(), Duration::ZERO);
        for slot in (0..CREDIT as u16).map(Slot::new) {
            assert!(scheduler.admit(slot, Work::Background, [&slow, &other], now));
            scheduler.set_awaited(slot, [&slow, &other].into_iter());
            scheduler.set_awaited(slot, [&slow].into_iter());
        }
        let [first, urgent, hurried] = [1_000, 1_001, 1_002].map(Slot::new);
        assert!(scheduler.admit(first, Work::Background, [&other], now));
        assert!(!scheduler.admit(first, Work::Background, [&slow], now));
        assert!(!scheduler.admit(urgent, Work::Urgent, [&slow], now));
        scheduler.hurried = Some(hurried);
        assert!(scheduler.admit(hurried, Work::Background, [&slow], now));
        assert_eq!(scheduler.next(Duration::from_secs(60)), None);
        for slot in (0..CREDIT as u16 / 2).map(Slot::new) {
            assert_eq!(scheduler.next(now), None);
            scheduler.set_awaited(slot, [].into_iter());
        }
        assert_eq!(scheduler.next(now), Some(urgent));
        assert_eq!(scheduler.next(now), Some(first));
    }

    #[test]
    fn the_sweep_goes_round_and_leaves_time_for_clients() {
        let slots = Vec::from_iter((0..20).map(Slot::new));
        let (mut scheduler, now) = (Scheduler::new(&slots), Duration::ZERO);
        let is_meant = |slot: Slot| slot.number() != 1;
        let next = |scheduler: &mut Scheduler| {
            let portion = scheduler.take_portion(is_meant, scheduler.sweep_at.unwrap());
            Vec::from_iter(portion.into_iter().map(Slot::number))
        };
        scheduler.sweep(slots.iter().copied(), now);
        assert_eq!(next(&mut scheduler), [0, 2, 3, 4, 5, 6, 7, 8]);
        assert_eq!(scheduler.take_portion(is_meant, now), []);
        assert_eq!(scheduler.sweep_at, Some(PAUSE_IDLE));
        scheduler.note_clients(now);
        scheduler.note_step(Slot::new(9));
        assert_eq!(next(&mut scheduler), [10, 11, 12, 13, 14, 15, 16, 17]);
        assert_eq!(scheduler.sweep_at, Some(PAUSE_IDLE + PAUSE_BUSY));
        scheduler.sweep(slots[..3].iter().copied(), now);
        assert_eq!(next(&mut scheduler), [18, 19, 0, 2]);
        assert_eq!(scheduler.sweep_at, None);
        scheduler.note_leaving(now);
        assert_eq!(
            scheduler.timer_portion(BUSY_TIME),
            (PORTION_MIN, PAUSE_BUSY)
        );
    }

    #[test]
    fn only_repairs_wait_for_the_rate() {
        let (mut scheduler, second) = (Scheduler::default(), Duration::from_secs(1));
        scheduler.pace(2_000, 1_000, Duration::ZERO);
        assert!(scheduler.admit(Slot::new(1), Work::Urgent, [], second));
        assert!(!scheduler.admit(Slot::new(2), Work::Repair, [], second));
        assert_eq!(scheduler.next(second), None);
        let due = scheduler.next_due(second).unwrap();
        assert_eq!(scheduler.next(due), Some(Slot::new(2)));
    }
}
