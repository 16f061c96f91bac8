//! Mailboxes, through which the cores of a node send each other messages. They share nothing else.
//!
//! There is a bounded ring buffer for each ordered pair of cores. Mail is visible to the receiver
//! at once, but a sleeping receiver is woken only by [`MailPort::flush`], once a turn. If the ring
//! is full, the mail waits in a bounded overflow queue of the sender. If that is full too, the
//! sender gets the mail back. Only mail for a core that has ended is lost.
//!
//! The waker of the runtime wakes a sleeping core: monoio's `sync` feature does that with an
//! eventfd. A message and its answer between sleeping cores take 11 µs. With an eventfd of our own
//! it would be 9 µs (`bench/benches/mailbox.rs`), but reading it would block a core in epoll mode.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

use rtrb::{Consumer, Producer, PushError, RingBuffer};

/// The mailboxes of a node.
pub struct Mailboxes;

/// One core's access to all mailboxes. It belongs to the core's thread. Each item is the mail of
/// one turn.
pub struct MailPort<M = engine::mail::Parcel> {
    core: u8,
    outboxes: RefCell<Vec<Outbox<M>>>,
    inboxes: RefCell<Inboxes<M>>,
    sleep_states: Arc<[SleepState]>,
    /// The number of mails received since the mailboxes were last empty.
    streak: Cell<usize>,
    /// A copy of the waker in this core's [`SleepState`].
    waker: RefCell<Option<Waker>>,
    /// The number of mails sent, each the mail of a turn.
    sent: Cell<u64>,
    /// The number of sleeping cores that a flush has woken.
    wakes: Cell<u64>,
}

/// Mail that found both the ring and the overflow queue full.
#[derive(Debug)]
pub struct Undelivered<M>(pub M);

/// Whether a core's thread may be asleep, and the waker that wakes it.
#[derive(Default)]
#[repr(align(128))]
struct SleepState {
    is_asleep: AtomicBool,
    waker: Mutex<Option<Waker>>,
}

struct Outbox<M> {
    /// `None` for the core itself.
    ring: Option<Producer<M>>,
    overflow: VecDeque<M>,
    /// Whether mail was sent since the last flush.
    is_fresh: bool,
    wants_room: Arc<AtomicBool>,
}

struct Inboxes<M> {
    boxes: Vec<Inbox<M>>,
    /// The inbox to look into first. It changes, so that every inbox has its turn.
    turn: usize,
}

struct Inbox<M> {
    from: u8,
    ring: Consumer<M>,
    /// Set by a sender whose mail found no room.
    wants_room: Arc<AtomicBool>,
}

impl Mailboxes {
    /// The ports of the cores, in their order.
    #[must_use]
    #[expect(clippy::new_ret_no_self, reason = "the ports are the mailboxes")]
    pub fn new<M: Send>(cores: u8) -> Vec<MailPort<M>> {
        let slots = (SLOTS_OF_NODE / usize::from(cores.max(1)).pow(2)).clamp(SLOTS_MIN, SLOTS_MAX);
        Self::with_slots(cores, slots)
    }

    fn with_slots<M: Send>(cores: u8, slots: usize) -> Vec<MailPort<M>> {
        let sleep_states: Arc<[SleepState]> = (0..cores).map(|_| SleepState::default()).collect();
        let mut ports: Vec<_> = (0..cores)
            .map(|core| MailPort::new(core, &sleep_states))
            .collect();
        for from in 0..cores {
            for to in 0..cores {
                let wants_room = Arc::new(AtomicBool::new(false));
                let mut outbox = Outbox::new(Arc::clone(&wants_room));
                if from != to {
                    let (producer, ring) = RingBuffer::new(slots);
                    outbox.ring = Some(producer);
                    let inbox = Inbox {
                        from,
                        ring,
                        wants_room,
                    };
                    ports[usize::from(to)].inboxes.get_mut().boxes.push(inbox);
                }
                ports[usize::from(from)].outboxes.get_mut().push(outbox);
            }
        }
        ports
    }
}

impl<M> MailPort<M> {
    /// Sends mail to core `to`, after all earlier mail for it. If that core sleeps, it gets the
    /// mail after [`MailPort::flush`].
    pub fn send(&self, to: u8, mail: M) -> Result<(), Undelivered<M>> {
        assert_ne!(to, self.core, "a core does not write to itself");
        self.outboxes.borrow_mut()[usize::from(to)].push(mail)?;
        self.sent.set(self.sent.get() + 1);
        Ok(())
    }

    /// Sends mail like [`MailPort::send`], but keeps it when there is no room.
    pub fn insist(&self, to: u8, mail: M) {
        let outbox = &mut self.outboxes.borrow_mut()[usize::from(to)];
        outbox.overflow.push_back(mail);
        self.sent.set(self.sent.get() + 1);
    }

    /// Wakes the sleeping cores that got mail since the last flush. Call this once a turn.
    pub fn flush(&self) {
        let mut outboxes = self.outboxes.borrow_mut();
        let mut is_fresh = false;
        for outbox in outboxes.iter_mut() {
            outbox.move_overflow();
            is_fresh |= outbox.is_fresh;
        }
        if !is_fresh {
            return;
        }
        // Pairs with the fence of a core that goes to sleep: either that core sees the mail, or
        // this one sees that it sleeps.
        fence(Ordering::SeqCst);
        for (outbox, sleep_state) in outboxes.iter_mut().zip(self.sleep_states.iter()) {
            if std::mem::take(&mut outbox.is_fresh) && sleep_state.wake() {
                self.wakes.set(self.wakes.get() + 1);
            }
        }
    }

    /// Waits for the next mail. The sending cores take turns. After some hundred mails in a row,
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
        let sleep_state = &self.sleep_states[usize::from(self.core)];
        let mut mail = self.try_recv();
        if mail.is_none() {
            self.leave_waker(sleep_state, context.waker());
            sleep_state.is_asleep.store(true, Ordering::Relaxed);
            // Pairs with the fence of a core that wakes others: either this core sees the mail
            // below, or the other one sees that this core sleeps.
            fence(Ordering::SeqCst);
            self.flush();
            self.offer_room();
            mail = self.try_recv();
        }
        match mail {
            Some(mail) => {
                sleep_state.set_awake();
                Poll::Ready(mail)
            }
            None => Poll::Pending,
        }
    }

    /// Notes that the core's thread is awake. Others need not wake it, because it looks for mail
    /// before it sleeps.
    pub fn stay_awake(&self) {
        self.sleep_states[usize::from(self.core)].set_awake();
    }

    /// Notes that the core's thread may sleep from now on. If mail has arrived in the meantime,
    /// wakes the task that receives it.
    pub fn may_sleep(&self) {
        let sleep_state = &self.sleep_states[usize::from(self.core)];
        sleep_state.is_asleep.store(true, Ordering::Relaxed);
        // Pairs with the fence of those that wake, as in `poll_recv`.
        fence(Ordering::SeqCst);
        let has_mail = |inbox: &Inbox<M>| !inbox.ring.is_empty();
        if self.inboxes.borrow().boxes.iter().any(has_mail) {
            sleep_state.set_awake();
            self.waker.borrow().iter().for_each(Waker::wake_by_ref);
        }
    }

    /// The next mail, if there is any.
    pub fn try_recv(&self) -> Option<M> {
        let mut inboxes = self.inboxes.borrow_mut();
        let count = inboxes.boxes.len();
        for _ in 0..count {
            let turn = inboxes.turn;
            let next_turn = if turn + 1 == count { 0 } else { turn + 1 };
            let inbox = &mut inboxes.boxes[turn];
            if let Ok(mail) = inbox.ring.pop() {
                inbox.offer_room(&self.sleep_states);
                let streak = self.streak.get() + 1;
                self.streak.set(streak);
                if streak.is_multiple_of(TURN_MAILS) {
                    inboxes.turn = next_turn;
                }
                return Some(mail);
            }
            inboxes.turn = next_turn;
        }
        self.streak.set(0);
        None
    }

    /// The number of mails in overflow queues. While there are any, a core should not begin more
    /// work that needs other cores.
    #[must_use]
    pub fn backlog(&self) -> usize {
        self.outboxes
            .borrow()
            .iter()
            .map(|outbox| outbox.overflow.len())
            .sum()
    }

    /// The numbers of mails that this core has sent, and of times that it woke another core for them.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (self.sent.get(), self.wakes.get())
    }

    fn new(core: u8, sleep_states: &Arc<[SleepState]>) -> Self {
        Self {
            core,
            outboxes: RefCell::new(Vec::new()),
            inboxes: RefCell::new(Inboxes {
                boxes: Vec::new(),
                turn: 0,
            }),
            sleep_states: Arc::clone(sleep_states),
            streak: Cell::new(0),
            waker: RefCell::new(None),
            sent: Cell::new(0),
            wakes: Cell::new(0),
        }
    }

    fn offer_room(&self) {
        let inboxes = self.inboxes.borrow();
        inboxes
            .boxes
            .iter()
            .for_each(|inbox| inbox.offer_room(&self.sleep_states));
    }

    fn leave_waker(&self, sleep_state: &SleepState, waker: &Waker) {
        let mut own = self.waker.borrow_mut();
        if own.as_ref().is_some_and(|own| own.will_wake(waker)) {
            return;
        }
        *own = Some(waker.clone());
        sleep_state.set_waker(Some(waker.clone()));
    }
}

/// A core that has ended is not woken any more.
impl<M> Drop for MailPort<M> {
    fn drop(&mut self) {
        let sleep_state = &self.sleep_states[usize::from(self.core)];
        sleep_state.set_awake();
        sleep_state.set_waker(None);
    }
}

impl SleepState {
    /// Wakes the core if it sleeps, and returns whether it did. The caller has put a fence between
    /// this call and the change that the core has to see.
    fn wake(&self) -> bool {
        let is_asleep = self.is_asleep.load(Ordering::Relaxed);
        if !is_asleep || !self.is_asleep.swap(false, Ordering::AcqRel) {
            return false;
        }
        let waker = self.waker.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(waker) = waker.as_ref() {
            waker.wake_by_ref();
        }
        true
    }

    fn set_awake(&self) {
        if self.is_asleep.load(Ordering::Relaxed) {
            self.is_asleep.store(false, Ordering::Relaxed);
        }
    }

    fn set_waker(&self, waker: Option<Waker>) {
        *self.waker.lock().unwrap_or_else(PoisonError::into_inner) = waker;
    }
}

impl<M> Outbox<M> {
    fn new(wants_room: Arc<AtomicBool>) -> Self {
        Self {
            ring: None,
            overflow: VecDeque::new(),
            is_fresh: false,
            wants_room,
        }
    }

    fn push(&mut self, mail: M) -> Result<(), Undelivered<M>> {
        self.is_fresh = true;
        let mail = match &mut self.ring {
            Some(ring) if self.overflow.is_empty() => match ring.push(mail) {
                Ok(()) => return Ok(()),
                Err(PushError::Full(mail)) => mail,
            },
            _ => mail,
        };
        if self.overflow.len() >= OVERFLOW_MAX {
            return Err(Undelivered(mail));
        }
        self.overflow.push_back(mail);
        Ok(())
    }

    /// Moves mail from the overflow queue into the ring. If not all of it fits, asks the receiver
    /// to wake this core when there is room.
    fn move_overflow(&mut self) {
        let Some(ring) = &mut self.ring else { return };
        while !self.overflow.is_empty() {
            if ring.is_full() {
                self.wants_room.store(true, Ordering::Relaxed);
                fence(Ordering::SeqCst);
                if ring.is_full() {
                    return;
                }
            }
            if let Some(Err(PushError::Full(mail))) =
                self.overflow.pop_front().map(|m| ring.push(m))
            {
                self.overflow.push_front(mail);
                return;
            }
            self.is_fresh = true;
        }
    }
}

impl<M> Inbox<M> {
    /// Wakes a sender that waits for room once half of the ring is free.
    fn offer_room(&self, sleep_states: &[SleepState]) {
        if !self.wants_room.load(Ordering::Relaxed) {
            return;
        }
        let capacity = self.ring.buffer().capacity();
        if self.ring.slots() * 2 <= capacity && self.wants_room.swap(false, Ordering::AcqRel) {
            fence(Ordering::SeqCst);
            sleep_states[usize::from(self.from)].wake();
        }
    }
}

/// Slots of all rings of a node together, shared by the pairs of its cores.
const SLOTS_OF_NODE: usize = 256 * 1024;

const SLOTS_MIN: usize = 64;

/// Most slots of a ring: several turns' worth of mail.
const SLOTS_MAX: usize = 1024;

/// Most items, each the mail of a turn, that wait for room in one ring.
const OVERFLOW_MAX: usize = 64 * 1024;

/// Items received from one core before the next one has its turn.
const TURN_MAILS: usize = 32;

/// Items received in a row before other tasks run.
const STREAK_MAX: usize = 512;

const _: () = assert!(SLOTS_MIN < SLOTS_MAX && SLOTS_MAX < OVERFLOW_MAX);
const _: () = assert!(STREAK_MAX.is_multiple_of(TURN_MAILS));

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;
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

    fn pair(slots: usize) -> (MailPort<u32>, MailPort<u32>) {
        let mut ports = Mailboxes::with_slots(2, slots);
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
    fn mail_without_room_follows_in_order_once_there_is_some() {
        let (a, b) = pair(4);
        let count = Arc::new(Count::default());
        let waker = Waker::from(Arc::clone(&count));
        let mut context = Context::from_waker(&waker);
        for mail in 0..10 {
            a.send(1, mail).unwrap();
        }
        assert_eq!(a.backlog(), 6);
        assert_eq!(a.poll_recv(&mut context), Poll::Pending);
        assert_eq!((b.try_recv(), count.0.load(Ordering::SeqCst)), (Some(0), 0));
        assert_eq!((b.try_recv(), count.0.load(Ordering::SeqCst)), (Some(1), 1));
        assert_eq!(a.poll_recv(&mut context), Poll::Pending);
        for mail in 2..10 {
            assert_eq!(b.try_recv(), Some(mail));
            a.flush();
        }
        assert_eq!((b.try_recv(), a.backlog()), (None, 0));
    }

    #[test]
    fn mail_beyond_every_bound_is_handed_back() {
        let (a, b) = pair(4);
        let most = 4 + u32::try_from(OVERFLOW_MAX).unwrap();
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
        let mut ports = Mailboxes::with_slots(3, 1024);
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

    /// Every core floods every other over tiny rings and counts what it gets, in order.
    #[test]
    fn nothing_is_lost_between_runtimes_that_sleep_and_wake() {
        let (done, all_done) = mpsc::channel();
        for port in Mailboxes::with_slots(3, 4) {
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
            assert_eq!(mail, *next, "mail of core {from} is out of order");
            *next += 1;
            heard.iter().sum::<u32>() == 2 * MAILS
        };
        for mail in 0..MAILS {
            for to in (0..3).filter(|&to| to != port.core) {
                port.send(to, (port.core, mail)).unwrap();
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
