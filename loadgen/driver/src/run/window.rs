//! The requests in flight on one connection, in the order they were sent.
//!
//! Without request ids, answers arrive in that order; with ids, in any order. A request that times
//! out frees its slot at once and becomes *overdue*, because its answer may still arrive.

use std::collections::{BTreeMap, VecDeque};

use super::source::Due;
use crate::workload::Request;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Pending {
    pub(crate) request: Request,
    /// Planned send time in nanoseconds on the run's clock.
    pub(crate) intended_ns: u64,
    /// When the request was handed to the kernel.
    pub(crate) sent_ns: u64,
    /// The number of its target, once a connection has taken it.
    pub(crate) target: Option<u16>,
    /// Whether it belongs to the measured part.
    pub(crate) measured: bool,
    /// Whether it was sent before. Its delay is then not the generator's send lag.
    pub(crate) is_repeat: bool,
    /// Whether it follows an ASK redirection.
    pub(crate) is_asking: bool,
    /// Whether an outage has delayed it, which is no send lag either.
    pub(crate) is_held: bool,
    /// Whether a write of the key was confirmed before, so that "absent" means lost.
    pub(crate) stored_before: bool,
    /// For a read or an increment: its floor. For a write: its start on the clock of its key.
    pub(crate) tick: u64,
    /// Whether the request gets its own answer. Otherwise the next answer completes it too.
    pub(crate) answered: bool,
    /// Whether it has timed out.
    pub(crate) is_overdue: bool,
    /// Whether it still takes a slot.
    is_waiting: bool,
}

impl Pending {
    pub(crate) fn new(request: Request, intended_ns: u64, measured: bool) -> Self {
        Self {
            request,
            intended_ns,
            sent_ns: u64::MAX,
            target: None,
            measured,
            is_repeat: false,
            is_asking: false,
            is_held: false,
            stored_before: false,
            tick: 0,
            answered: true,
            is_overdue: false,
            is_waiting: true,
        }
    }

    /// The next attempt of this request.
    pub(crate) const fn again(&self) -> Due {
        Due {
            is_repeat: true,
            ..Due::new(self.request, self.intended_ns, self.measured)
        }
    }
}

/// The request that an answer belongs to.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Match {
    /// A request that was waiting for its answer, or was overdue.
    Request(Pending),
    /// A request that has had its answer.
    Answered,
    /// No request was sent for this answer.
    Nobody,
}

#[derive(Debug, Default)]
pub(crate) struct Window {
    slots: VecDeque<Pending>,
    /// Id of the first slot.
    base: u64,
    /// Number of requests that wait for an answer.
    live: usize,
    /// Ids below this were handed to the kernel.
    sent: u64,
    /// By id. All of them were sent before the first slot.
    overdue: BTreeMap<u64, Pending>,
}

impl Window {
    pub(crate) const fn live(&self) -> usize {
        self.live
    }

    /// When the oldest overdue request was sent.
    pub(crate) fn overdue_since_ns(&self) -> Option<u64> {
        self.overdue.values().next().map(|it| it.sent_ns)
    }

    /// Adds a request and returns its id, which the answer repeats.
    pub(crate) fn push(&mut self, pending: Pending) -> u64 {
        self.slots.push_back(pending);
        self.live += 1;
        self.base + self.slots.len() as u64 - 1
    }

    /// Sets whether the last request gets its own answer.
    pub(crate) fn set_answered(&mut self, answered: bool) {
        if let Some(last) = self.slots.back_mut() {
            last.answered = answered;
        }
    }

    /// Called when everything pushed so far is handed to the kernel.
    pub(crate) fn mark_sent(&mut self, now_ns: u64) {
        let from = self.sent.saturating_sub(self.base) as usize;
        for pending in self.slots.range_mut(from.min(self.slots.len())..) {
            pending.sent_ns = now_ns;
        }
        self.sent = self.base + self.slots.len() as u64;
    }

    /// Without ids: takes the next request that has its own answer. Requests before it without one
    /// are completed too and passed to `with_it`.
    pub(crate) fn complete_next(&mut self, mut with_it: impl FnMut(Pending)) -> Match {
        loop {
            let overdue = self.overdue.pop_first().map(|(_, pending)| pending);
            let Some(pending) = overdue.or_else(|| self.pop()) else {
                return Match::Nobody;
            };
            if pending.answered {
                return Match::Request(pending);
            }
            with_it(pending);
        }
    }

    /// With ids: takes the request `id`.
    pub(crate) fn complete(&mut self, id: u64) -> Match {
        let Some(index) = id.checked_sub(self.base) else {
            return self
                .overdue
                .remove(&id)
                .map_or(Match::Answered, Match::Request);
        };
        let Some(slot) = usize::try_from(index)
            .ok()
            .and_then(|i| self.slots.get_mut(i))
        else {
            return Match::Nobody;
        };
        if !std::mem::take(&mut slot.is_waiting) {
            return Match::Answered;
        }
        let found = Match::Request(*slot);
        self.live -= 1;
        self.trim();
        found
    }

    /// Makes every request overdue that was sent before `limit_ns`, after `each` has seen it.
    pub(crate) fn expire(&mut self, limit_ns: u64, mut each: impl FnMut(&mut Pending)) {
        while self.slots.front().is_some_and(|it| it.sent_ns < limit_ns)
            && let Some(mut pending) = self.pop()
        {
            each(&mut pending);
            pending.is_overdue = true;
            self.overdue.insert(self.base - 1, pending);
            self.trim();
        }
    }

    /// The requests that will get no answer, because the connection has ended.
    pub(crate) fn abandon(self) -> impl Iterator<Item = Pending> {
        let waiting = self.slots.into_iter().filter(|it| it.is_waiting);
        self.overdue.into_values().chain(waiting)
    }

    /// Takes the first slot, which is always waiting.
    fn pop(&mut self) -> Option<Pending> {
        let pending = self.slots.pop_front()?;
        self.base += 1;
        self.live -= 1;
        Some(pending)
    }

    fn trim(&mut self) {
        while self.slots.front().is_some_and(|it| !it.is_waiting) {
            self.slots.pop_front();
            self.base += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::Kind;

    fn pending(key: u64) -> Pending {
        let request = Request {
            kind: Kind::Get,
            key,
            sequence: 0,
            bytes: 0,
        };
        Pending::new(request, key * 10, true)
    }

    fn key(found: Match) -> Option<u64> {
        match found {
            Match::Request(pending) => Some(pending.request.key).filter(|_| !pending.is_overdue),
            Match::Answered | Match::Nobody => None,
        }
    }

    fn is_late(found: Match, key: u64) -> bool {
        matches!(found, Match::Request(it) if it.is_overdue && it.request.key == key)
    }

    #[test]
    fn answers_in_order_go_to_overdue_requests_first() {
        let mut window = Window::default();
        for number in 0..3 {
            window.push(pending(number));
            window.mark_sent(number * 100);
        }
        let mut expired = Vec::new();
        window.expire(150, |pending| expired.push(pending.request.key));
        assert_eq!((expired, window.live()), (vec![0, 1], 1));
        assert!(is_late(window.complete_next(|_| ()), 0));
        assert!(is_late(window.complete_next(|_| ()), 1));
        assert_eq!(key(window.complete_next(|_| ())), Some(2));
        assert!(matches!(window.complete_next(|_| ()), Match::Nobody));
        assert_eq!(window.live(), 0);
    }

    #[test]
    fn an_answer_ends_the_requests_before_it_that_have_none() {
        let mut window = Window::default();
        for number in 0..3 {
            let mut pending = pending(number);
            pending.answered = false;
            window.push(pending);
        }
        window.set_answered(true);
        let mut with_it = Vec::new();
        let found = window.complete_next(|pending| with_it.push(pending.request.key));
        assert_eq!(
            (with_it, key(found), window.live()),
            (vec![0, 1], Some(2), 0)
        );
    }

    #[test]
    fn answers_by_id_come_in_any_order_and_only_once() {
        let mut window = Window::default();
        let ids: Vec<_> = (0..4).map(|number| window.push(pending(number))).collect();
        assert_eq!(key(window.complete(ids[2])), Some(2));
        assert!(matches!(window.complete(ids[2]), Match::Answered));
        assert_eq!(key(window.complete(ids[0])), Some(0));
        assert_eq!(key(window.complete(ids[1])), Some(1));
        assert!(matches!(window.complete(ids[1]), Match::Answered));
        assert!(matches!(window.complete(99), Match::Nobody));
        assert_eq!(window.live(), 1);
    }

    #[test]
    fn timed_out_ids_give_their_slots_back() {
        let mut window = Window::default();
        let first = window.push(pending(0));
        let second = window.push(pending(1));
        window.mark_sent(10);
        window.expire(11, |_| ());
        assert!(window.slots.is_empty());
        assert!(is_late(window.complete(first), 0));
        assert_eq!(window.overdue_since_ns(), Some(10));
        let third = window.push(pending(2));
        assert_eq!(third, second + 1);
        assert_eq!(key(window.complete(third)), Some(2));
    }

    #[test]
    fn sent_times_are_those_of_the_hand_over() {
        let mut window = Window::default();
        window.push(pending(0));
        window.mark_sent(5);
        window.push(pending(1));
        window.expire(u64::MAX, |_| ());
        window.mark_sent(7);
        assert_eq!(window.live(), 1);
        assert!(window.abandon().map(|pending| pending.sent_ns).eq([5, 7]));
    }

    #[test]
    fn an_abandoned_window_tells_what_was_waiting() {
        let mut window = Window::default();
        let ids = [3, 4].map(|number| window.push(pending(number)));
        window.complete(ids[1]);
        assert!(window.abandon().map(|it| it.request.key).eq([3]));
    }
}
