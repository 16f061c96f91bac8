//! Mailboxes, through which the threads of a node send each other messages.
//!
//! There is a channel for each ordered pair of threads. Mail is visible to the receiver at once, but a
//! sleeping receiver is woken only by [`MailPort::flush`], once a turn. If too much mail waits in the
//! channel, the sender gets further mail back. Only mail for a thread that has ended is lost.
//!
//! The waker of the runtime wakes a sleeping thread: monoio's `sync` feature does that with an
//! eventfd. A message and its answer between sleeping threads take 11 µs. With an eventfd of our own
//! it would be 9 µs (`bench/benches/mailbox.rs`), but reading it would block a thread in epoll mode.

use std::cell::Cell;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering, fence};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use crossbeam_channel::{Receiver, Sender, unbounded};

/// One thread's access to all mailboxes. It belongs to the thread. Each item is the mail of
/// one turn.
pub struct MailPort<M> {
    thread: u8,
    outboxes: Vec<Sender<M>>,
    /// A bit for each thread that has got mail since the last flush.
    fresh: Cell<u64>,
    inboxes: Vec<Receiver<M>>,
    /// Only so many of the first threads have ever sent mail. Most spare threads never start, and each turn looks into
    /// the inboxes several times.
    senders: Arc<AtomicUsize>,
    /// The inbox to look into first. It changes, so that every inbox has its turn.
    turn: Cell<usize>,
    /// So many mails in a channel are no backlog yet.
    usual: usize,
    sleep_states: Arc<[SleepState]>,
    /// The number of mails received since the mailboxes were last empty.
    streak: Cell<usize>,
    /// The number of mails sent, each the mail of a turn.
    sent: Cell<u64>,
    /// The number of sleeping threads that a flush has woken.
    wakes: Cell<u64>,
}

/// Mail that found its channel full.
#[derive(Debug)]
pub struct Undelivered<M>(pub M);

/// Whether a thread may be asleep, and the waker that wakes it.
#[derive(Default)]
#[repr(align(128))]
struct SleepState {
    is_asleep: AtomicBool,
    waker: Mutex<Option<Waker>>,
}

/// The ports of a node's threads, in their order.
#[must_use]
pub fn ports<M: Send>(threads: u8) -> Vec<MailPort<M>> {
    with_usual(threads, USUAL_MAILS)
}

fn with_usual<M: Send>(threads: u8, usual: usize) -> Vec<MailPort<M>> {
    let sleep_states: Arc<[SleepState]> = (0..threads).map(|_| SleepState::default()).collect();
    assert!(u32::from(threads) <= u64::BITS, "each thread has a bit");
    let senders = Arc::default();
    let mut ports = Vec::from_iter((0..threads).map(|thread| MailPort {
        thread,
        outboxes: Vec::new(),
        fresh: Cell::new(0),
        inboxes: Vec::new(),
        senders: Arc::clone(&senders),
        turn: Cell::new(0),
        usual,
        sleep_states: Arc::clone(&sleep_states),
        streak: Cell::new(0),
        sent: Cell::new(0),
        wakes: Cell::new(0),
    }));
    for from in 0..ports.len() {
        for to in 0..ports.len() {
            let (sender, receiver) = unbounded();
            ports[from].outboxes.push(sender);
            ports[to].inboxes.push(receiver);
        }
    }
    ports
}

impl<M> MailPort<M> {
    /// Sends mail to thread `to`, after all earlier mail for it. If that thread sleeps, it gets the
    /// mail after [`MailPort::flush`].
    pub fn send(&self, to: u8, mail: M) -> Result<(), Undelivered<M>> {
        assert_ne!(to, self.thread, "a thread does not write to itself");
        if self.outboxes[usize::from(to)].len() >= self.usual + BACKLOG_MAX {
            return Err(Undelivered(mail));
        }
        self.insist(to, mail);
        Ok(())
    }

    /// Sends mail like [`MailPort::send`], but keeps it when there is no room.
    pub fn insist(&self, to: u8, mail: M) {
        if self.sent.replace(self.sent.get() + 1) == 0 {
            let count = usize::from(self.thread) + 1;
            self.senders.fetch_max(count, Ordering::SeqCst);
        }
        let is_sent = self.outboxes[usize::from(to)].send(mail).is_ok();
        self.fresh.update(|it| it | u64::from(is_sent) << to);
    }

    /// Wakes the sleeping threads that got mail since the last flush. Call this once a turn.
    pub fn flush(&self) {
        let mut fresh = self.fresh.take();
        while fresh != 0 {
            let has_woken = self.sleep_states[fresh.trailing_zeros() as usize].wake();
            self.wakes.update(|it| it + u64::from(has_woken));
            fresh &= fresh - 1;
        }
    }

    /// Waits for the next mail. The sending threads take turns. After some hundred mails in a row,
    /// other tasks run first. The future can be dropped at any time without losing mail.
    pub async fn recv(&self) -> M {
        poll_fn(|context| self.poll_recv(context)).await
    }

    /// The next mail, if there is any. Otherwise the task is woken when mail arrives.
    pub fn poll_recv(&self, context: &mut Context<'_>) -> Poll<M> {
        if self.streak.get() >= STREAK_MAX {
            self.streak.set(0);
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        if let Some(mail) = self.try_recv() {
            self.stay_awake();
            return Poll::Ready(mail);
        }
        *self.sleep_state().waker() = Some(context.waker().clone());
        self.flush();
        self.may_sleep();
        Poll::Pending
    }

    /// Notes that the thread is awake. Others need not wake it, because it looks for mail
    /// before it sleeps.
    pub(crate) fn stay_awake(&self) {
        self.sleep_state().is_asleep.store(false, Ordering::Relaxed);
    }

    /// Notes that the thread may sleep from now on. If mail has arrived in the meantime,
    /// wakes the task that receives it.
    pub(crate) fn may_sleep(&self) {
        self.sleep_state().is_asleep.store(true, Ordering::Relaxed);
        // Pairs with the fence of a thread that wakes others: either this thread sees the mail below, or the
        // other one sees that this thread sleeps.
        fence(Ordering::SeqCst);
        if self.used_inboxes().iter().any(|it| !it.is_empty()) {
            self.sleep_state().wake();
        }
    }

    /// The next mail, if there is any.
    pub fn try_recv(&self) -> Option<M> {
        let (turn, streak) = (self.turn.get(), self.streak.take() + 1);
        let mut senders = (turn..self.used_inboxes().len()).chain(0..turn);
        let from = senders.find(|it| !self.inboxes[*it].is_empty())?;
        let mail = self.inboxes[from].try_recv().ok()?;
        self.streak.set(streak);
        self.turn
            .set(from + usize::from(streak.is_multiple_of(TURN_MAILS)));
        if self.inboxes[from].len() == self.usual {
            // The sender may wait for the end of its backlog.
            self.sleep_states[from].wake();
        }
        Some(mail)
    }

    /// The number of mails by which other threads are far behind. A waiting task is woken when one catches up.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn backlog(&self) -> usize {
        let waiting = self.outboxes.iter().map(Sender::len);
        waiting.map(|it| it.saturating_sub(self.usual)).sum()
    }

    /// The numbers of mails that this thread has sent, and of times that it woke another thread for them.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (self.sent.get(), self.wakes.get())
    }

    fn used_inboxes(&self) -> &[Receiver<M>] {
        &self.inboxes[..self.senders.load(Ordering::Relaxed)]
    }

    fn sleep_state(&self) -> &SleepState {
        &self.sleep_states[usize::from(self.thread)]
    }
}

/// A thread that has ended is not woken any more.
impl<M> Drop for MailPort<M> {
    fn drop(&mut self) {
        self.stay_awake();
        self.sleep_state().waker().take();
    }
}

impl SleepState {
    /// Wakes the thread if it sleeps, and returns whether it did.
    fn wake(&self) -> bool {
        fence(Ordering::SeqCst);
        let was_asleep =
            self.is_asleep.load(Ordering::Relaxed) && self.is_asleep.swap(false, Ordering::AcqRel);
        if was_asleep {
            self.waker().iter().for_each(Waker::wake_by_ref);
        }
        was_asleep
    }

    fn waker(&self) -> MutexGuard<'_, Option<Waker>> {
        self.waker.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The mails of several turns.
const USUAL_MAILS: usize = 1024;
/// The most mails beyond these that wait in one channel.
const BACKLOG_MAX: usize = 64 * 1024;
/// Items received from one thread before the next one has its turn.
const TURN_MAILS: usize = 32;

/// Items received in a row before other tasks run.
const STREAK_MAX: usize = 512;

const _: () = assert!(STREAK_MAX.is_multiple_of(TURN_MAILS));

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::task::Wake;
    use std::thread;
    use std::time::Duration;

    use super::*;

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    fn pair(usual: usize) -> (MailPort<u32>, MailPort<u32>) {
        let mut ports = with_usual(2, usual);
        let second = ports.pop().unwrap();
        (ports.pop().unwrap(), second)
    }

    #[test]
    fn one_flush_wakes_a_sleeper_once_and_nobody_else() {
        let (a, b) = pair(8);
        let count = Arc::new(Count::default());
        let waker = Waker::from(Arc::clone(&count));
        let mut context = Context::from_waker(&waker);
        let woken = || count.0.swap(0, Ordering::SeqCst);
        a.send(1, 10).unwrap();
        a.flush();
        assert_eq!(b.poll_recv(&mut context), Poll::Ready(10));
        assert_eq!((b.poll_recv(&mut context), woken()), (Poll::Pending, 0));
        a.flush();
        assert_eq!(woken(), 0, "there was no mail");
        a.send(1, 11).unwrap();
        a.send(1, 12).unwrap();
        assert_eq!(woken(), 0);
        a.flush();
        a.send(1, 13).unwrap();
        a.flush();
        assert_eq!(woken(), 1);
        for mail in 11..14 {
            assert_eq!(b.poll_recv(&mut context), Poll::Ready(mail));
        }
        drop(b);
        a.send(1, 14).unwrap();
        a.flush();
        assert_eq!((woken(), a.counts()), (0, (5, 1)));
    }

    #[test]
    fn the_end_of_a_backlog_wakes_its_sender() {
        let (a, b) = pair(4);
        let count = Arc::new(Count::default());
        let waker = Waker::from(Arc::clone(&count));
        let mut context = Context::from_waker(&waker);
        for mail in 0..10 {
            a.send(1, mail).unwrap();
        }
        assert_eq!(a.backlog(), 6);
        assert_eq!(a.poll_recv(&mut context), Poll::Pending);
        for mail in 0..10 {
            assert_eq!(b.try_recv(), Some(mail));
            assert_eq!(count.0.load(Ordering::SeqCst), usize::from(mail >= 5));
        }
        assert_eq!((b.try_recv(), a.backlog()), (None, 0));
    }

    #[test]
    fn mail_beyond_every_bound_is_handed_back() {
        let (a, b) = pair(4);
        let most = 4 + u32::try_from(BACKLOG_MAX).unwrap();
        for mail in 0..most {
            a.send(1, mail).unwrap();
        }
        assert_eq!(a.send(1, most).unwrap_err().0, most);
        assert_eq!(b.try_recv(), Some(0));
        a.flush();
        a.send(1, most).unwrap();
        for mail in 1..=most {
            a.flush();
            assert_eq!(b.try_recv(), Some(mail));
        }
    }

    #[test]
    fn a_flood_lets_others_have_their_turn() {
        let mut ports = with_usual(3, 1024);
        for mail in 0..1000 {
            ports[1].send(0, (1, mail)).unwrap();
            ports[2].send(0, (2, mail)).unwrap();
        }
        let port = ports.swap_remove(0);
        let first: Vec<_> = (0..2 * TURN_MAILS)
            .filter_map(|_| port.try_recv())
            .collect();
        assert_eq!(first.iter().filter(|mail| mail.0 == 1).count(), TURN_MAILS);
        let count = Arc::new(Count::default());
        let waker = Waker::from(Arc::clone(&count));
        let mut context = Context::from_waker(&waker);
        let ready = (0..1000)
            .take_while(|_| port.poll_recv(&mut context).is_ready())
            .count();
        assert_eq!(ready, STREAK_MAX - 2 * TURN_MAILS);
        assert_eq!(count.0.load(Ordering::SeqCst), 1);
        assert!(port.poll_recv(&mut context).is_ready());
    }

    /// Every shard floods every other and counts what it gets, in order.
    #[test]
    fn nothing_is_lost_between_runtimes_that_sleep_and_wake() {
        let (done, all_done) = mpsc::channel();
        for port in with_usual(3, 4) {
            let done = done.clone();
            thread::spawn(move || {
                run(exchange(&port));
                done.send(port).unwrap();
            });
        }
        let ports: Vec<_> = (0..3)
            .map(|_| all_done.recv_timeout(DEADLINE).unwrap())
            .collect();
        assert!(ports.iter().all(|port| port.backlog() == 0));
    }

    async fn exchange(port: &MailPort<(u8, u32)>) {
        let mut heard = [0; 3];
        let mut hear = |(from, mail): (u8, u32)| {
            let next = &mut heard[usize::from(from)];
            assert_eq!(mail, *next, "mail of shard {from} is out of order");
            *next += 1;
            heard.iter().sum::<u32>() == 2 * MAILS
        };
        for mail in 0..MAILS {
            for to in (0..3).filter(|&to| to != port.thread) {
                port.send(to, (port.thread, mail)).unwrap();
            }
            if mail % 29 == 0 {
                port.flush();
                hear(port.recv().await);
            }
        }
        port.flush();
        while !hear(port.recv().await) {}
        poll_fn(|context| {
            assert!(port.poll_recv(context).is_pending(), "all mail was heard");
            if port.backlog() == 0 {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    #[test]
    fn two_runtimes_answer_each_other() {
        let (a, b) = pair(16);
        let (done, is_done) = mpsc::channel();
        let echo = thread::spawn(move || {
            run(async {
                loop {
                    let mail = b.recv().await;
                    b.send(0, mail).unwrap();
                    b.flush();
                    if mail == 2_000 {
                        return;
                    }
                }
            });
        });
        thread::spawn(move || {
            run(async {
                for mail in 0..=2_000 {
                    a.send(1, mail).unwrap();
                    a.flush();
                    assert_eq!(a.recv().await, mail);
                }
            });
            done.send(()).unwrap();
        });
        is_done.recv_timeout(DEADLINE).unwrap();
        echo.join().unwrap();
    }

    fn run<F: Future>(future: F) -> F::Output {
        let runtime = monoio::RuntimeBuilder::<monoio::FusionDriver>::new().with_entries(256);
        runtime.build().unwrap().block_on(future)
    }

    const MAILS: u32 = 20_000;
    const DEADLINE: Duration = Duration::from_secs(60);
}
