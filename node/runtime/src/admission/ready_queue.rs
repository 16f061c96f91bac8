//! The queue of connections that have received more requests than one turn may serve. Each
//! connection is served a slice of its requests; then the event loop asks the kernel for new
//! events; then the next connections have their slice. So the backlog of one client does not delay
//! other clients, links or timers.
//!
//! One such round is a *pass*. A single step can use up its time, so the first connections of each
//! queue are served even then.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::VecDeque;
use std::future::{Future as _, poll_fn};
use std::io;
use std::os::unix::net::UnixStream as StdStream;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use monoio::io::{AsyncReadRent as _, AsyncWriteRent as _};
use monoio::net::UnixStream;
use monoio::time;

use super::fair_queue::{FairQueue, Need, Place, Supply};
use crate::io::notify::Notify;
use crate::limits::{
    HANDSHAKES_PER_PASS, HANDSHAKES_WAITING_MAX, SLICES_PER_PASS, TURN_MAX, WORK_PER_LOOK,
    WORK_PER_TURN,
};

/// The waiting connections of a shard. Peers and handshakes have queues of their own.
#[derive(Default)]
pub(crate) struct ReadyQueue {
    /// Work done for connections in this turn, and how much of it when the clock was last read.
    work: Cell<usize>,
    looked_at: Cell<usize>,
    /// When the clock was first read in this turn.
    since: Cell<Option<Duration>>,
    is_turn_over: Cell<bool>,
    peers: WaitQueue,
    clients: RefCell<FairQueue>,
    are_clients_first: Cell<bool>,
    /// The clients that this pass still serves when its time is used up.
    clients_owed: Cell<usize>,
    /// Handshakes of links, and those of clients: a flood of one kind does not delay the other.
    handshakes: WaitQueue,
    client_handshakes: WaitQueue,
    joined: Notify,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Want {
    /// A turn to handle messages of another node.
    Peer,
    /// A turn for a step of a link's TLS handshake, which costs as much as hundreds of requests.
    Handshake,
    /// The same for a client that speaks the protocol of Redis.
    ClientHandshake,
}

/// Connections that wait in the order of their arrival.
#[derive(Default)]
struct WaitQueue {
    waiting: RefCell<VecDeque<Rc<Notify>>>,
    /// Connections that were woken but found the turn's time used up: they come first in the next
    /// turn.
    called: RefCell<VecDeque<Rc<Notify>>>,
    len: Cell<usize>,
    /// The connections that this pass still serves when its time is used up.
    owed: Cell<usize>,
    /// Notified when the queue has room again. The acceptors of several ports may wait for that.
    shortened: tokio::sync::Notify,
}

impl ReadyQueue {
    /// Counts work done for connections in this turn. `now` reads the clock.
    pub(crate) fn spend(&self, work: usize, now: impl FnOnce() -> Duration) {
        let work = self.work.get() + work;
        self.work.set(work);
        if work < self.looked_at.get() + WORK_PER_LOOK {
            return;
        }
        self.looked_at.set(work);
        let now = now();
        let since = self.since.get().unwrap_or(now);
        self.since.set(Some(since));
        let is_late = now.saturating_sub(since) >= TURN_MAX;
        self.is_turn_over.set(is_late || work >= WORK_PER_TURN);
    }

    /// Whether this turn's time is used up, so that further connections have to queue.
    pub(crate) fn is_turn_over(&self) -> bool {
        self.is_turn_over.get()
    }

    pub(crate) fn has_peers(&self) -> bool {
        self.peers.len.get() > 0
    }

    /// Begins another turn, unless connections wait for theirs: they get it when the event loop has
    /// asked the kernel for new events.
    pub(crate) fn end_turn(&self, supply: impl FnOnce() -> Supply) {
        if self.has_work(supply) {
            self.joined.notify();
        } else {
            self.begin();
        }
    }

    /// Waits for the connection's next slice. Also returns when `reader` is notified because the
    /// connection ends.
    pub(crate) async fn turn(&self, want: Want, reader: &Rc<Notify>) {
        let wait_queue = self.wait_queue(want);
        wait_queue.push(&wait_queue.waiting, reader);
        self.joined.notify();
        reader.notified().await;
        while !self.admit(&wait_queue.owed) {
            wait_queue.push(&wait_queue.called, reader);
            self.joined.notify();
            reader.notified().await;
        }
    }

    /// Whether a client that the queue has called may have its slice now. If so, it has to take it.
    pub(crate) fn admit_client(&self) -> bool {
        self.admit(&self.clients_owed)
    }

    fn admit(&self, owed: &Cell<usize>) -> bool {
        owed.replace(owed.get().saturating_sub(1)) > 0 || !self.is_turn_over()
    }

    pub(crate) fn clients(&self) -> RefMut<'_, FairQueue> {
        self.clients.borrow_mut()
    }

    /// Lets a client wait until its `task` is notified. Returns whether the queue has called it.
    pub(crate) async fn wait(&self, place: Place, need: Need, task: &Rc<Notify>) -> bool {
        self.clients().join(place, need, task);
        self.joined.notify();
        task.notified().await;
        self.clients().leave(place).is_none()
    }

    /// Waits until another handshake of this kind may start. Until then, new connections wait in
    /// the kernel's queue.
    pub(crate) async fn handshakes_wanted(&self, want: Want) {
        let wait_queue = self.wait_queue(want);
        // Each waiting port gets its turn, even if another one has filled the queue again.
        if wait_queue.is_full() {
            wait_queue.shortened.notified().await;
        }
    }

    /// Call this when requests or memory have become free: the next pass wakes connections that
    /// wait for them.
    pub(crate) fn note_room(&self) {
        if !self.clients().is_empty() {
            self.joined.notify();
        }
    }

    /// Wakes the loop of the queue, so that it can end.
    pub(crate) fn end(&self) {
        self.joined.notify();
    }

    const fn wait_queue(&self, want: Want) -> &WaitQueue {
        match want {
            Want::Peer => &self.peers,
            Want::Handshake => &self.handshakes,
            Want::ClientHandshake => &self.client_handshakes,
        }
    }

    fn begin(&self) {
        self.work.set(0);
        self.looked_at.set(0);
        self.since.set(None);
        self.is_turn_over.set(false);
    }

    /// Waits until there is something to serve.
    pub(crate) async fn joined(&self) {
        self.joined.notified().await;
    }

    pub(crate) fn has_work(&self, supply: impl FnOnce() -> Supply) -> bool {
        let (wait_queues, clients) = (
            [&self.peers, &self.handshakes, &self.client_handshakes],
            self.clients(),
        );
        wait_queues
            .iter()
            .any(|wait_queue| wait_queue.len.get() > 0)
            || !clients.is_empty() && clients.due(supply()).next().is_some()
    }

    /// Serves the next connections, and as many clients as `supply` allows.
    pub(crate) fn serve_next(&self, supply: Supply) {
        self.begin();
        self.peers.owed.set(1);
        self.clients_owed.set(1);
        // Peers and clients take turns at being first, because the first may use up the time.
        self.are_clients_first.update(|it| !it);
        if self.are_clients_first.get() {
            self.clients().call(supply);
            self.peers.wake(SLICES_PER_PASS);
        } else {
            self.peers.wake(SLICES_PER_PASS);
            self.clients().call(supply);
        }
        // Handshakes come last, because a stranger chooses how much of the time they take.
        for wait_queue in [&self.handshakes, &self.client_handshakes] {
            let was_full = wait_queue.is_full();
            wait_queue.owed.set(HANDSHAKES_PER_PASS);
            wait_queue.wake(HANDSHAKES_PER_PASS);
            if was_full && !wait_queue.is_full() {
                wait_queue.shortened.notify_waiters();
            }
        }
    }
}

impl WaitQueue {
    fn is_full(&self) -> bool {
        self.len.get() >= HANDSHAKES_WAITING_MAX
    }

    fn push(&self, wait_queue: &RefCell<VecDeque<Rc<Notify>>>, reader: &Rc<Notify>) {
        wait_queue.borrow_mut().push_back(Rc::clone(reader));
        self.len.set(self.len.get() + 1);
    }

    fn wake(&self, count: usize) {
        let count = count.min(self.len.get());
        if count == 0 {
            return;
        }
        self.len.set(self.len.get() - count);
        for _ in 0..count {
            let order = [&self.called, &self.waiting];
            let next = order.iter().find_map(|it| it.borrow_mut().pop_front());
            next.iter().for_each(|reader| reader.notify());
        }
    }
}

/// Makes the event loop ask the kernel for new events. It asks only when no task can run, and then
/// sleeps until there is an event. A byte that the worker sends to itself ends that sleep at once.
pub(crate) struct LoopWaker {
    /// A sender and its receiver. Without them, a timer ends the sleep, a little later.
    pair: Option<(UnixStream, UnixStream)>,
    byte: Vec<u8>,
}

impl LoopWaker {
    pub(crate) fn new() -> Self {
        let pair = pair().inspect_err(|error| {
            tracing::warn!(%error, "cannot make a socket pair: long backlogs take longer");
        });
        Self {
            pair: pair.ok(),
            byte: Vec::with_capacity(1),
        }
    }

    /// Returns when the event loop has asked the kernel.
    pub(crate) async fn wake(&mut self) {
        let Some((sender, receiver)) = &mut self.pair else {
            return time::sleep(TICK).await;
        };
        // The read has to begin before the write. A read that finds the byte ends at once, and does
        // not show that the event loop has asked the kernel.
        let mut read = pin!(receiver.read(std::mem::take(&mut self.byte)));
        let begun = poll_fn(|context| Poll::Ready(read.as_mut().poll(context))).await;
        let (sent, _) = sender.write(&[0][..]).await;
        let (received, byte) = match begun {
            Poll::Ready(ended) => ended,
            Poll::Pending if sent.is_ok() => read.await,
            Poll::Pending => (Ok(0), Vec::with_capacity(1)),
        };
        self.byte = byte;
        self.byte.clear();
        if let Err(error) = sent.and(received) {
            tracing::error!(%error, "the worker's socket to itself failed");
        }
    }
}

fn pair() -> io::Result<(UnixStream, UnixStream)> {
    let (sender, receiver) = StdStream::pair()?;
    for stream in [&sender, &receiver] {
        stream.set_nonblocking(monoio::utils::is_legacy())?;
    }
    Ok((
        UnixStream::from_std(sender)?,
        UnixStream::from_std(receiver)?,
    ))
}

/// The shortest timer of the event loop.
const TICK: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::task::{Context, Waker};

    use files::config::IoDriver;

    use super::*;
    use crate::io::driver;

    /// Two handshakes with P-384 used up each pass, so that no other queue was ever served.
    #[test]
    fn every_queue_moves_in_each_pass_whatever_a_step_costs() {
        let steps = steps_of_passes([WORK_PER_TURN; 4]);
        assert_eq!(
            steps,
            [[1, 1, HANDSHAKES_PER_PASS, HANDSHAKES_PER_PASS]; PASSES]
        );
    }

    #[test]
    fn costly_handshakes_take_no_time_from_peers_and_clients() {
        let steps = steps_of_passes([1, 1, WORK_PER_TURN, WORK_PER_TURN]);
        assert_eq!(
            steps,
            [[WAITING, WAITING, HANDSHAKES_PER_PASS, HANDSHAKES_PER_PASS]; PASSES]
        );
    }

    /// Only the last port that had begun to wait was woken, and the others accepted no client any more.
    #[test]
    fn all_ports_accept_again_when_the_queue_of_handshakes_has_room() {
        let (queue, task) = (ReadyQueue::default(), Rc::default());
        let wait_queue = &queue.client_handshakes;
        let fill = || {
            (0..HANDSHAKES_WAITING_MAX).for_each(|_| wait_queue.push(&wait_queue.waiting, &task));
        };
        let context = &mut Context::from_waker(Waker::noop());
        fill();
        let mut ports = [(); 2].map(|()| Box::pin(queue.handshakes_wanted(Want::ClientHandshake)));
        for port in &mut ports {
            assert!(port.as_mut().poll(context).is_pending());
        }
        queue.serve_next(Supply::default());
        for port in &mut ports {
            assert!(port.as_mut().poll(context).is_ready());
            fill();
        }
    }

    /// Counts the steps of each of [`WAIT_QUEUES`], whose connections always want another one of this cost.
    fn steps_of_passes(costs: [usize; 4]) -> Vec<[usize; 4]> {
        let choice = driver::choose(IoDriver::Epoll).expect("a driver");
        let (mut runtime, _) = driver::build(&choice, IoDriver::Epoll).expect("an event loop");
        runtime.block_on(async {
            let (queue, steps) = (Rc::<ReadyQueue>::default(), Rc::new(RefCell::new([0; 4])));
            for wait_queue in (0..WAIT_QUEUES.len()).flat_map(|wait_queue| [wait_queue; WAITING]) {
                let (queue, steps) = (Rc::clone(&queue), Rc::clone(&steps));
                drop(monoio::spawn(async move {
                    for _ in 0..PASSES {
                        wait_in(&queue, WAIT_QUEUES[wait_queue]).await;
                        queue.spend(costs[wait_queue], Duration::default);
                        steps.borrow_mut()[wait_queue] += 1;
                    }
                }));
            }
            let (mut waker, mut passes) = (LoopWaker::new(), Vec::new());
            waker.wake().await;
            for _ in 0..PASSES {
                queue.serve_next(Supply {
                    slices: SLICES_PER_PASS,
                    ..Supply::default()
                });
                waker.wake().await;
                passes.push(steps.take());
            }
            passes
        })
    }

    async fn wait_in(queue: &ReadyQueue, wait_queue: Option<Want>) {
        let task = Rc::default();
        if let Some(want) = wait_queue {
            return queue.turn(want, &task).await;
        }
        let place = queue.clients().place(0, 1);
        while !(queue.wait(place, Need::Time, &task).await && queue.admit_client()) {}
    }

    /// `None` stands for the clients.
    const WAIT_QUEUES: [Option<Want>; 4] = [
        None,
        Some(Want::Peer),
        Some(Want::Handshake),
        Some(Want::ClientHandshake),
    ];
    const WAITING: usize = 10;
    const PASSES: usize = 4;

    #[test]
    fn a_wake_takes_in_events_even_while_tasks_are_busy() {
        let choice = driver::choose(IoDriver::Auto).expect("a driver");
        let (mut runtime, _) = driver::build(&choice, IoDriver::Auto).expect("an event loop");
        runtime.block_on(async {
            let mut waker = LoopWaker::new();
            let (mut client, server) = StdStream::pair().expect("sockets");
            let is_epoll = monoio::utils::is_legacy();
            server.set_nonblocking(is_epoll).expect("a socket");
            let mut server = UnixStream::from_std(server).expect("a socket");
            let mut read = pin!(server.read(Vec::with_capacity(1)));
            let mut poll = async || poll_fn(|it| Poll::Ready(read.as_mut().poll(it))).await;
            assert!(poll().await.is_pending());
            waker.wake().await;
            let mut rounds = 0..1000;
            let busy = monoio::spawn(poll_fn(move |context| {
                context.waker().wake_by_ref();
                rounds.next().map_or(Poll::Ready(()), |_| Poll::Pending)
            }));
            client.write_all(&[0]).expect("room for a byte");
            waker.wake().await;
            assert!(matches!(poll().await, Poll::Ready((Ok(1), _))));
            busy.await;
        });
    }
}
