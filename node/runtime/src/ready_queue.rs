//! The queue of connections that have received more requests than one turn may serve. Each
//! connection is served a slice of its requests; then the event loop asks the kernel for new
//! events; then the next connections have their slice. So the backlog of one client does not delay
//! other clients, links or timers.

use std::cell::{Cell, RefCell};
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

use super::limits::{
    HANDSHAKES_PER_PASS, HANDSHAKES_WAITING_MAX, RECEIVE_BYTES_MAX, REQUESTS_PER_SLICE,
    ROOM_SLICES_PER_PASS, SLICES_PER_PASS, TURN_MAX, WORK_PER_LOOK, WORK_PER_TURN,
};
use super::notify::Notify;
use super::share::Part;

/// The waiting connections of a core, in one line for each reason.
#[derive(Default)]
pub(crate) struct ReadyQueue {
    /// Work done for connections in this turn, and how much of it when the clock was last read.
    work: Cell<usize>,
    looked_at: Cell<usize>,
    /// When the clock was first read in this turn.
    since: Cell<Option<Duration>>,
    is_turn_over: Cell<bool>,
    peers: Line,
    clients: Line,
    are_clients_first: Cell<bool>,
    /// Handshakes of links, and those of clients: a flood of one kind does not delay the other.
    handshakes: Line,
    client_handshakes: Line,
    /// Clients that wait until fewer requests are in progress.
    requests: Line,
    /// Clients that wait for the memory of a larger buffer.
    memory: Line,
    /// There may be room for connections that still wait: the next pass wakes more of them.
    has_room: Cell<bool>,
    joined: Notify,
    /// Notified when handshakes have been served.
    handshakes_served: Notify,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Want {
    /// A turn to handle messages of another node.
    Peer,
    /// A turn to handle requests of a client.
    Client,
    /// The same, when too many requests are in progress.
    Request,
    /// The same for a client that has not taken any answer yet. Such clients get every second turn
    /// of that line, so thousands that never read do not hold up the others.
    FirstRequest,
    /// Memory for a larger buffer.
    Memory,
    /// A turn for a step of a link's TLS handshake, which costs as much as hundreds of requests.
    Handshake,
    /// The same for a client that speaks the protocol of Redis.
    ClientHandshake,
}

/// Connections that wait in the order of their arrival.
#[derive(Default)]
struct Line {
    waiting: RefCell<VecDeque<Rc<Notify>>>,
    /// Those with [`Want::FirstRequest`], which take turns with the others.
    newcomers: RefCell<VecDeque<Rc<Notify>>>,
    is_newcomer_next: Cell<bool>,
    /// Connections that were woken but found the turn's time used up: they come first in the next
    /// turn.
    called: RefCell<VecDeque<Rc<Notify>>>,
    len: Cell<usize>,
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
    pub(crate) fn end_turn(&self, free_requests: usize, free_bytes: usize) {
        if self.is_empty() {
            self.begin();
        }
        let with_room = self.with_room(free_requests, free_bytes);
        if with_room.iter().any(|(_, count)| *count > 0) {
            self.note_room();
        }
    }

    /// How many of the clients that wait for requests or memory may go on.
    fn with_room(&self, free_requests: usize, free_bytes: usize) -> [(&Line, usize); 2] {
        let of_requests = free_requests / REQUESTS_PER_SLICE;
        let of_memory = free_bytes.div_ceil(RECEIVE_BYTES_MAX);
        [(&self.requests, of_requests), (&self.memory, of_memory)]
            .map(|(line, count)| (line, count.min(line.len.get()).min(ROOM_SLICES_PER_PASS)))
    }

    /// Waits for the connection's next slice. Also returns when `reader` is notified because the
    /// connection ends.
    pub(crate) async fn turn(&self, want: Want, reader: &Rc<Notify>) {
        let line = self.line(want);
        match want {
            Want::FirstRequest => line.push(&line.newcomers, reader),
            _ => line.push(&line.waiting, reader),
        }
        self.joined.notify();
        reader.notified().await;
        // Connections that waited for requests or memory go on at once: only a few are woken at a
        // time, and one that has ended must not wait again.
        let is_timed = !matches!(want, Want::Request | Want::FirstRequest | Want::Memory);
        while is_timed && self.is_turn_over() {
            line.push(&line.called, reader);
            self.joined.notify();
            reader.notified().await;
        }
    }

    /// How many requests a connection may start now. `part` counts the requests that it has in
    /// progress, and `is_called` says that it has waited in the queue. Free requests belong to the
    /// connections that wait for them. Besides, each connection has an allowance, unless it has
    /// sent more requests than that: `has_many` tells.
    pub(crate) fn requests_allowed(
        &self,
        part: &Part,
        is_called: bool,
        has_many: impl FnOnce() -> bool,
    ) -> usize {
        if is_called {
            return REQUESTS_PER_SLICE;
        }
        let free = if self.requests.len.get() > 0 {
            0
        } else {
            part.free()
        };
        if free >= part.allowance_left() || has_many() {
            free
        } else {
            part.allowance_left()
        }
    }

    /// Waits until another handshake of this kind may start. Until then, new connections wait in
    /// the kernel's queue.
    pub(crate) async fn handshakes_wanted(&self, want: Want) {
        while self.line(want).len.get() >= HANDSHAKES_WAITING_MAX {
            self.handshakes_served.notified().await;
        }
    }

    /// Call this when requests or memory have become free: the next pass wakes connections that
    /// wait for them.
    pub(crate) fn note_room(&self) {
        if self.requests.len.get() + self.memory.len.get() > 0 {
            self.has_room.set(true);
            self.joined.notify();
        }
    }

    /// Wakes the loop of the queue, so that it can end.
    pub(crate) fn end(&self) {
        self.joined.notify();
    }

    const fn line(&self, want: Want) -> &Line {
        match want {
            Want::Peer => &self.peers,
            Want::Client => &self.clients,
            Want::Request | Want::FirstRequest => &self.requests,
            Want::Memory => &self.memory,
            Want::Handshake => &self.handshakes,
            Want::ClientHandshake => &self.client_handshakes,
        }
    }

    fn is_empty(&self) -> bool {
        let served = [
            Want::Peer,
            Want::Client,
            Want::Handshake,
            Want::ClientHandshake,
        ];
        served.iter().all(|want| self.line(*want).len.get() == 0)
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

    pub(crate) fn has_work(&self) -> bool {
        self.has_room.take() || !self.is_empty()
    }

    /// Serves the next connections. Of those that wait for requests or memory, it serves only as
    /// many as the free requests and the free memory allow.
    pub(crate) fn serve_next(&self, free_requests: usize, free_bytes: usize) {
        self.begin();
        // Handshakes come first, a few in each pass: busy clients would leave no time for them.
        self.handshakes.wake(HANDSHAKES_PER_PASS);
        self.client_handshakes.wake(HANDSHAKES_PER_PASS);
        // Peers and clients take turns at being first, because the first may use up the time.
        let mut lines = [&self.peers, &self.clients];
        if self
            .are_clients_first
            .replace(!self.are_clients_first.get())
        {
            lines.reverse();
        }
        lines[0].wake(SLICES_PER_PASS);
        for (line, count) in self.with_room(free_requests, free_bytes) {
            line.wake(count);
        }
        lines[1].wake(SLICES_PER_PASS);
        self.handshakes_served.notify();
    }
}

impl Line {
    fn push(&self, line: &RefCell<VecDeque<Rc<Notify>>>, reader: &Rc<Notify>) {
        line.borrow_mut().push_back(Rc::clone(reader));
        self.len.set(self.len.get() + 1);
    }

    fn wake(&self, count: usize) {
        let count = count.min(self.len.get());
        if count == 0 {
            return;
        }
        self.len.set(self.len.get() - count);
        for _ in 0..count {
            let order = match self.is_newcomer_next.replace(!self.is_newcomer_next.get()) {
                true => [&self.called, &self.newcomers, &self.waiting],
                false => [&self.called, &self.waiting, &self.newcomers],
            };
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
    use crate::driver;

    #[test]
    fn clients_that_have_taken_no_answer_take_turns_with_the_others() {
        let queue = ReadyQueue::default();
        let wants = [[Want::FirstRequest; 3], [Want::Request; 3]].concat();
        let readers = Vec::from_iter(wants.iter().map(|_| Rc::default()));
        let turns = wants.iter().zip(&readers);
        let turns = turns.map(|(want, reader)| Box::pin(queue.turn(*want, reader)));
        let mut turns = Vec::from_iter(turns.enumerate());
        let (mut context, mut served) = (Context::from_waker(Waker::noop()), Vec::new());
        for _ in 0..=wants.len() {
            let ended = turns.extract_if(.., |it| it.1.as_mut().poll(&mut context).is_ready());
            served.extend(ended.map(|(number, _)| number));
            queue.serve_next(REQUESTS_PER_SLICE, 0);
        }
        assert_eq!(served, [3, 0, 4, 1, 5, 2]);
    }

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
