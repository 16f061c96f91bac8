//! Decides when a slot may begin background work: a catch-up, claim, comparison or offer. All slots
//! want to at the same time, and clients' requests would queue behind theirs on the links.
//!
//! Each peer has a *credit*: the number of slots that may wait for its answers. An answer returns
//! the credit, and the next slot in that peer's queue goes on. Slots for which clients wait go first.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use proto::peer::NodeName;
use proto::slot::Slot;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Scheduler {
    accounts: BTreeMap<NodeName, Account>,
    /// The hosts whose answers each slot waits for.
    awaited: BTreeMap<Slot, Vec<NodeName>>,
    /// The slots in the queues. An entry of a queue counts only if its slot is here.
    waiting: BTreeMap<Slot, Work>,
    /// The slots that wait for `repair_rate`, and when the records so far have used up their share.
    paced: VecDeque<Slot>,
    paced_until: Duration,
    /// The slot that needs no credit in its present step.
    pub(super) hurried: Option<Slot>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Account {
    open: usize,
    queue: VecDeque<Slot>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Work {
    /// The slot is not served, or writes wait for it.
    Urgent,
    Background,
    /// It may move records, so `repair_rate` applies too.
    Repair,
}

impl Scheduler {
    /// Whether a slot may send requests to these hosts. If not, it waits for [`Scheduler::next`].
    pub(super) fn admit<'a>(
        &mut self,
        slot: Slot,
        work: Work,
        hosts: impl IntoIterator<Item = &'a NodeName>,
        now: Duration,
    ) -> bool {
        let is_spent = |host: &&NodeName| self.accounts.get(*host).is_some_and(Account::is_spent);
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

    /// The next waiting slot that may try again.
    pub(super) fn next(&mut self, now: Duration) -> Option<Slot> {
        while !self.waiting.is_empty() {
            let may_repair = self.rests_until(now).is_none();
            let mut accounts = self.accounts.values_mut().filter(|it| !it.is_spent());
            let next = accounts.find_map(|it| it.queue.pop_front());
            let slot = next.or_else(|| may_repair.then(|| self.paced.pop_front())?)?;
            if self.waiting.remove(&slot).is_some() {
                return Some(slot);
            }
        }
        None
    }

    pub(super) fn is_waiting(&self, slot: Slot) -> bool {
        self.waiting.contains_key(&slot)
    }

    /// Notes the hosts whose answers a slot waits for after its step.
    pub(super) fn set_awaited<'a>(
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
        let hosts = Vec::from_iter(hosts.cloned());
        for host in &hosts {
            self.accounts.entry(host.clone()).or_default().open += 1;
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
            if account.open == 0 && (account.queue.is_empty() || self.waiting.is_empty()) {
                self.accounts.remove(&host);
            }
        }
    }

    /// The hosts that owe answers.
    pub(super) fn awaited_hosts(&self) -> impl Iterator<Item = &NodeName> {
        let owing = self.accounts.iter().filter(|(_, it)| it.open > 0);
        owing.map(|(host, _)| host)
    }

    /// Notes the bytes of records that were sent or taken to make copies equal. `rate` is the most
    /// bytes in a second.
    pub(super) fn pace(&mut self, bytes: usize, rate: u64, now: Duration) {
        let nanos = (bytes as u64).saturating_mul(1_000_000_000) / rate.max(1);
        self.paced_until = self.paced_until.max(now) + Duration::from_nanos(nanos);
    }

    /// The time until which no more records may be sent to make copies equal.
    pub(super) fn rests_until(&self, now: Duration) -> Option<Duration> {
        let until = self.paced_until.saturating_sub(BURST);
        (until > now).then_some(until)
    }

    /// When the next slot may go on, if it waits only for that time.
    pub(super) fn next_due(&self, now: Duration) -> Option<Duration> {
        self.rests_until(now).filter(|_| !self.paced.is_empty())
    }
}

impl Account {
    const fn is_spent(&self) -> bool {
        self.open >= CREDIT
    }
}

/// The most slots of a core that wait for one peer. Each may have a long message on its way.
const CREDIT: usize = 128;

/// Records may be sent ahead of the rate limit by this time, because a core looks after its slots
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
        scheduler.set_awaited(Slot::new(0), [].into_iter());
        assert_eq!(scheduler.next(now), Some(urgent));
        assert_eq!(scheduler.next(now), Some(first));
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
