//! Deadlines of connections. Each connection has a watchdog; the watchdogs of a shard share one queue
//! and one timer. When a watchdog is disarmed or armed again, its old entry stays in the queue and
//! is skipped when its time comes. So arming costs at most one push, and none if an earlier entry
//! is still there.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use super::socket::Closer;

/// Ends a connection at a deadline unless it is disarmed before.
pub(crate) struct Watchdog {
    closer: Closer,
    due: Cell<Option<Duration>>,
    queued: Cell<Option<Duration>>,
    has_expired: Cell<bool>,
}

#[derive(Default)]
pub(crate) struct Deadlines {
    /// The address tells watchdogs with the same time apart.
    queue: RefCell<BTreeMap<(Duration, *const Watchdog), Weak<Watchdog>>>,
}

impl Watchdog {
    /// A disarmed watchdog for the connection of `closer`.
    pub(crate) fn new(closer: Closer) -> Rc<Self> {
        let (due, queued, has_expired) = (Cell::default(), Cell::default(), Cell::default());
        Rc::new(Self {
            closer,
            due,
            queued,
            has_expired,
        })
    }

    pub(crate) fn closer(&self) -> &Closer {
        &self.closer
    }

    pub(crate) fn disarm(&self) {
        self.due.set(None);
    }

    /// Gives a running deadline `more` time, but none beyond `latest`.
    pub(crate) fn postpone(&self, more: Duration, latest: Duration) {
        let later = |due: Duration| (due + more).min(latest).max(due);
        self.due.set(self.due.get().map(later));
    }

    pub(crate) fn is_armed(&self) -> bool {
        self.due.get().is_some()
    }

    pub(crate) fn has_expired(&self) -> bool {
        self.has_expired.get()
    }
}

impl Deadlines {
    /// Ends the watchdog's connection at `at`, unless it is disarmed or armed again before.
    pub(crate) fn arm(&self, watchdog: &Rc<Watchdog>, at: Duration) {
        watchdog.due.set(Some(at));
        if watchdog.queued.get().is_none_or(|queued| at < queued) {
            watchdog.queued.set(Some(at));
            let (key, entry) = ((at, Rc::as_ptr(watchdog)), Rc::downgrade(watchdog));
            self.queue.borrow_mut().insert(key, entry);
        }
    }

    /// When `expire` is due next.
    pub(crate) fn next(&self) -> Option<Duration> {
        self.queue.borrow().keys().next().map(|(at, _)| *at)
    }

    /// Ends every connection whose deadline has come by `now`.
    pub(crate) fn expire(&self, now: Duration) {
        while let Some(watchdog) = self.pop(now) {
            match watchdog.due.get() {
                Some(due) if due <= now => {
                    watchdog.due.set(None);
                    watchdog.has_expired.set(true);
                    watchdog.closer.end();
                }
                Some(due) => self.arm(&watchdog, due),
                None => {}
            }
        }
    }

    /// The next watchdog whose entry is due and not superseded by an earlier one.
    fn pop(&self, now: Duration) -> Option<Rc<Watchdog>> {
        while self.next()? <= now {
            let ((at, _), watchdog) = self.queue.borrow_mut().pop_first()?;
            if let Some(watchdog) = watchdog.upgrade().filter(|it| it.queued.get() == Some(at)) {
                watchdog.queued.set(None);
                return Some(watchdog);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    fn watchdog() -> Rc<Watchdog> {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let stream = TcpStream::connect(listener.local_addr().expect("an address"));
        Watchdog::new(Closer::of(stream.expect("a connection")))
    }

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_deadline_moved_back_is_kept_at_its_new_time() {
        let (deadlines, dog) = (Deadlines::default(), watchdog());
        deadlines.arm(&dog, s(5));
        deadlines.arm(&dog, s(9));
        assert_eq!(deadlines.next(), Some(s(5)));
        deadlines.expire(s(5));
        assert!(!dog.has_expired() && dog.is_armed());
        assert_eq!(deadlines.next(), Some(s(9)));
        deadlines.expire(s(9));
        assert!(dog.has_expired());
        assert_eq!(deadlines.next(), None);
    }

    #[test]
    fn a_deadline_moved_forward_comes_first_and_the_old_one_is_stale() {
        let (deadlines, dog) = (Deadlines::default(), watchdog());
        deadlines.arm(&dog, s(9));
        deadlines.arm(&dog, s(2));
        deadlines.expire(s(2));
        assert!(dog.has_expired());
        deadlines.expire(s(9));
        assert_eq!(deadlines.next(), None);
    }

    #[test]
    fn a_disarmed_watchdog_stays_quiet() {
        let (deadlines, dog) = (Deadlines::default(), watchdog());
        deadlines.arm(&dog, s(1));
        dog.disarm();
        deadlines.expire(s(3));
        assert!(!dog.has_expired());
    }
}
