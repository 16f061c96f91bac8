//! The parts that one client has of a shard's limits, and its waits for more. Connections of all
//! protocols have an account.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use engine::core::room::Demand;
use monoio::time;

use super::Admission;
use super::fair_queue::Need;
use super::loan::{Debt, Loan, State};
use super::share::Part;
use crate::io::notify::{Notify, race};
use crate::limits::{
    RECEIVE_BYTES_MIN, REQUESTS_ALLOWANCE, REQUESTS_PER_SLICE, SPARSE_BYTES_MAX, STALL_TIME,
};

pub(crate) struct Account {
    /// The load of its requests in progress, and as much of it as counts towards the shard's limit.
    load: Cell<usize>,
    requests: Part,
    is_on_allowance: Cell<bool>,
    /// A parked client starts no request until its load is below this. It is 0 for other clients.
    parked_until: Cell<usize>,
    /// The mark of its oldest request at the last search for stalled clients.
    oldest: Cell<Option<u64>>,
    /// The memory of its buffers, and that for long answers which have not reached them yet.
    pub(crate) memory: Part,
    pub(crate) reserved: Part,
    /// The memory of the answers that its transactions keep until they have their other answers.
    pub(crate) collected: Part,
    loan: RefCell<Option<Loan>>,
    /// The bytes that it has been served, on the clock of the queue.
    served: Cell<u64>,
    /// The bytes of requests that it had sent ahead at its last receive.
    pub(crate) backlog: Cell<usize>,
    /// The bytes of its last turn, if that ended at a request which depends on an earlier one. It asks
    /// for no more next time, or it would wait behind all pipelines for each of these requests.
    pub(crate) short_turn: Cell<Option<usize>>,
    /// Its requests whose long answers have not arrived. It starts no others meanwhile.
    pub(crate) demands: RefCell<Vec<Demand>>,
    /// Wakes the task that reads its requests, and the one that fetches its long answers.
    pub(crate) reader: Rc<Notify>,
    pub(crate) fetcher: Rc<Notify>,
}

impl Account {
    pub(crate) fn new(admission: &Admission) -> Self {
        Self {
            load: Cell::default(),
            requests: Part::of(&admission.requests),
            is_on_allowance: Cell::default(),
            parked_until: Cell::default(),
            oldest: Cell::default(),
            memory: Part::of(&admission.memory),
            reserved: Part::of(&admission.memory),
            collected: Part::of(&admission.memory),
            loan: RefCell::default(),
            served: Cell::default(),
            backlog: Cell::default(),
            short_turn: Cell::default(),
            demands: RefCell::default(),
            reader: Rc::default(),
            fetcher: Rc::default(),
        }
    }

    /// The load that the client may add now. `called` is the need for which it has just waited.
    ///
    /// A client that sends little at a time has an allowance outside of the limit, because the requests of
    /// others may be stuck for seconds.
    pub(crate) fn requests_allowed(&self, admission: &Admission, called: Option<Need>) -> usize {
        if self.parked_until.get() > 0 {
            if self.is_parked() {
                return 0;
            }
            self.unpark();
        }
        let free = match called {
            Some(Need::Requests) => REQUESTS_PER_SLICE,
            _ => admission.spare_requests(),
        };
        let own = match self.is_sparse() {
            true => REQUESTS_ALLOWANCE.saturating_sub(self.load.get()),
            false => 0,
        };
        self.is_on_allowance.set(own > free);
        free.max(own)
    }

    /// Whether the answers to its own requests will let the client go on, without the queue.
    pub(crate) fn awaits_allowance(&self) -> bool {
        self.is_sparse() && self.load.get() > 0 || self.is_parked()
    }

    /// Takes the client's requests out of `requests_max`, because they only wait. In exchange it starts no
    /// further ones until its load is below `load`.
    pub(crate) fn park(&self, load: usize) {
        self.parked_until.set(load);
        self.is_on_allowance.set(true);
        self.requests.set(0);
    }

    pub(crate) fn unpark(&self) {
        self.parked_until.set(0);
    }

    /// Parks the client if it has a part of `requests_max`, and its `oldest` request is the same as at the last
    /// call. Returns whether it did.
    pub(crate) fn park_if_stalled(&self, oldest: impl FnOnce() -> u64) -> bool {
        let oldest = (self.requests.held() > 0).then(oldest);
        let is_stalled = self.oldest.replace(oldest) == oldest && oldest.is_some();
        if is_stalled {
            self.park(REQUESTS_ALLOWANCE);
        }
        is_stalled
    }

    fn is_parked(&self) -> bool {
        (1..=self.load.get()).contains(&self.parked_until.get())
    }

    pub(crate) fn set_load(&self, load: usize) {
        self.load.set(load);
        // Requests that wait for room must not keep those of others out.
        let counts = !self.is_on_allowance.get() && !self.has_demands();
        self.requests.set(if counts { load } else { 0 });
    }

    /// Sets the memory of the buffers. The overdraft ends once the `debt` is repaid.
    pub(crate) fn set_memory(&self, bytes: usize, debt: impl FnOnce() -> Debt) {
        self.memory.set(bytes);
        self.loan.borrow_mut().take_if(|loan| {
            let before = loan.state;
            loan.set_debt(debt());
            if loan.state == State::Stuck && before != State::Stuck {
                self.reader.notify();
            }
            loan.state == State::Repaid && self.reserved.held() == 0
        });
        if self.has_demands() {
            self.fetcher.notify();
        }
    }

    pub(crate) fn has_overdraft(&self) -> bool {
        self.loan.borrow().is_some()
    }

    /// Whether the request that is being received uses the overdraft.
    pub(crate) fn is_on_credit(&self) -> bool {
        self.loan
            .borrow()
            .as_ref()
            .is_some_and(|it| it.state == State::Receiving)
    }

    /// A request has arrived completely. Returns whether it has used the overdraft.
    pub(crate) fn end_request(&self) -> bool {
        self.loan
            .borrow_mut()
            .as_mut()
            .is_some_and(Loan::end_request)
    }

    pub(crate) fn note_sent(&self, bytes: usize) {
        if let Some(loan) = &mut *self.loan.borrow_mut() {
            loan.sent_bytes += bytes;
        }
    }

    pub(crate) fn has_demands(&self) -> bool {
        !self.demands.borrow().is_empty()
    }

    /// Counts the bytes of a turn for which the client has waited.
    pub(crate) fn charge(&self, admission: &Admission, bytes: usize) {
        admission.ready.clients().advance(bytes);
        self.served.set(self.served.get() + bytes as u64);
    }

    pub(crate) fn wake(&self) {
        self.reader.notify();
        self.fetcher.notify();
    }

    /// Waits in the queue until the client may take what it needs, or `has_ended`.
    pub(crate) async fn wait(
        &self,
        admission: &Admission,
        need: Need,
        has_ended: impl Fn() -> bool,
    ) {
        if need == Need::Requests {
            // The queue would call a parked client again and again.
            while self.is_parked() && !has_ended() {
                let _ = race(self.reader.notified(), time::sleep(STALL_TIME)).await;
            }
            admission.shortage.notify();
        }
        let (bytes, task) = match need {
            Need::Time | Need::Requests => {
                let wanted = self
                    .short_turn
                    .get()
                    .unwrap_or(usize::MAX)
                    .min(self.backlog.get());
                (wanted.min(RECEIVE_BYTES_MIN), &self.reader)
            }
            Need::Buffer(bytes) => (bytes, &self.reader),
            Need::Answer(bytes) => (bytes, &self.fetcher),
        };
        let place = admission.ready.clients().place(self.served.get(), bytes);
        self.served.set(place.start);
        let mut is_called = false;
        while !has_ended() && !self.may_take(admission, need, is_called) {
            is_called = admission.ready.wait(place, need, task).await;
        }
        self.charge(admission, need.bytes());
    }

    /// Waits for a turn to send messages. One message can give work to thousands of writers at once.
    pub(crate) async fn wait_to_send(&self, admission: &Admission) {
        let (place, task) = (
            admission
                .ready
                .clients()
                .place(self.served.get(), RECEIVE_BYTES_MIN),
            Rc::default(),
        );
        self.served.set(place.start);
        while !(admission.ready.wait(place, Need::Time, &task).await
            && admission.ready.admit_client())
        {}
        self.charge(admission, RECEIVE_BYTES_MIN);
    }

    /// The clients that were called before this one may have taken more than expected.
    fn may_take(&self, admission: &Admission, need: Need, is_called: bool) -> bool {
        let has_time = || is_called && admission.ready.admit_client();
        let takes = |bytes, state| {
            is_called && (bytes <= admission.buffers.supply() || self.overdraw(admission, state))
        };
        match need {
            Need::Time => has_time(),
            Need::Requests => admission.requests.free() > 0 && has_time(),
            Need::Buffer(bytes) => {
                let is_covered = self.loan.borrow_mut().as_mut().is_some_and(Loan::extend);
                is_covered || takes(bytes, State::Receiving)
            }
            Need::Answer(bytes) => self.has_overdraft() || takes(bytes, State::Draining),
        }
    }

    fn overdraw(&self, admission: &Admission, state: State) -> bool {
        let Some(overdraft) = admission.buffers.overdraw() else {
            return false;
        };
        self.loan.replace(Some(Loan::new(overdraft, state)));
        // The client's other task may wait for memory too.
        self.wake();
        true
    }

    fn is_sparse(&self) -> bool {
        self.backlog.get() <= SPARSE_BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use files::config::Config;

    use super::*;
    use crate::admission::buffer_pool::Claims;
    use crate::admission::rate_limits::RateLimits;

    #[test]
    fn a_stalled_client_gives_its_room_back_and_takes_no_more() {
        let config = Config::defaults();
        let admission = Admission::new(
            &config,
            0,
            Claims::default(),
            Default::default(),
            RateLimits::new(&config),
        );
        let account = Account::new(&admission);
        account.set_load(500);
        assert!(!account.park_if_stalled(|| 1) && !account.park_if_stalled(|| 2));
        assert_eq!(admission.requests.taken(), 500);

        assert!(account.park_if_stalled(|| 2));
        account.set_load(REQUESTS_ALLOWANCE);
        assert_eq!(
            account.requests_allowed(&admission, Some(Need::Requests)),
            0
        );
        assert_eq!(admission.requests.taken(), 0);

        account.set_load(1);
        assert!(account.requests_allowed(&admission, None) > REQUESTS_ALLOWANCE);
        account.set_load(500);
        assert_eq!(admission.requests.taken(), 500);
    }
}
