//! A connection that all tasks share. They queue their requests, and a [`Driver`] sends them and
//! hands out the answers.

mod driver;

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use proto::codec;
use proto::link::Link;
use proto::message::{Answer, Hello, Message, RequestId};
use proto::peer::NodeName;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, timeout_at};

use self::driver::Driver;
use crate::connection::{self, Connection, ConnectionError};
use crate::{Error, Identity};

/// The connection closes when this is dropped.
#[derive(Debug)]
pub(crate) struct Channel {
    node: NodeName,
    hello: Hello,
    /// [`Health::room`] bounds this queue.
    calls: mpsc::UnboundedSender<Call>,
    last_id: AtomicU32,
    health: Arc<Health>,
}

/// The state that the callers share with the driver.
#[derive(Debug)]
struct Health {
    room: Arc<Semaphore>,
    /// A count that grows whenever the node sends or takes bytes.
    progress: AtomicU64,
    /// The reason why the channel takes no further requests.
    end: OnceLock<String>,
    /// Whether the client knows another node. Otherwise it gains nothing by leaving a silent one.
    has_choice: AtomicBool,
    silence: Silence,
}

/// Whether any connection has found its node silent. The others to that node then need not wait as long again.
pub(crate) type Silence = watch::Sender<bool>;

/// A request in flight.
#[derive(Debug)]
struct Call {
    id: RequestId,
    frame: Arc<Unsent>,
    answer: oneshot::Sender<Answer<Vec<u8>>>,
    _room: OwnedSemaphorePermit,
}

/// The frame of a request. Either the driver takes it to send it, or the caller takes it back. So the
/// caller knows whether a write has left.
#[derive(Debug)]
struct Unsent(Mutex<Option<Vec<u8>>>);

impl Channel {
    pub(crate) async fn open(
        identity: &Identity,
        node: &NodeName,
        shard: u8,
        silence: Silence,
    ) -> Result<Self, ConnectionError> {
        let start = Instant::now();
        let link = Link::dial(&identity.0, Some(node))?.with_shard(shard);
        let connection = Connection::dial(link, node).await?;
        let (calls, queue) = mpsc::unbounded_channel();
        let channel = Self {
            node: node.clone(),
            hello: connection.hello().clone(),
            calls,
            last_id: AtomicU32::new(0),
            health: Arc::new(Health {
                room: Arc::new(Semaphore::new(REQUESTS_MAX)),
                progress: AtomicU64::new(0),
                end: OnceLock::new(),
                has_choice: AtomicBool::new(false),
                silence,
            }),
        };
        let driver = Driver::new(connection, queue, Arc::clone(&channel.health));
        tokio::spawn(driver.run(identity.clone(), start.elapsed()));
        Ok(channel)
    }

    /// Opens a connection to another shard of the same node.
    pub(crate) async fn open_sibling(
        &self,
        identity: &Identity,
        shard: u8,
    ) -> Result<Self, ConnectionError> {
        Self::open(identity, &self.node, shard, self.health.silence.clone()).await
    }

    pub(crate) const fn hello(&self) -> &Hello {
        &self.hello
    }

    pub(crate) fn set_choice(&self, has_choice: bool) {
        self.health.has_choice.store(has_choice, Ordering::Relaxed);
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.health.end.get().is_some() || self.calls.is_closed()
    }

    /// Sends a request when there is room, and waits for its answer. After `patience` without any
    /// progress, later requests need a new connection, and a read gives up. A write cannot be repeated, so it
    /// waits while the node lives.
    pub(crate) async fn ask(
        &self,
        mut message: Message<'_>,
        patience: Duration,
        deadline: Instant,
    ) -> Result<Answer<Vec<u8>>, Error> {
        if let Err(failed) = connection::fit(&mut message, &self.hello) {
            return Ok(Answer::Failed(failed));
        }
        let unsent = || Error::unanswered(self.reason(), false);
        let (frame, mut answer) = self.queue(&message, deadline).await.ok_or_else(unsent)?;
        loop {
            let progress = self.health.progress();
            let start = Instant::now();
            let until = deadline.min(start + patience);
            match timeout_at(until, &mut answer).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(_)) => break,
                Err(_) => {}
            }
            let is_stuck = progress == self.health.progress() && until >= start + STUCK_MIN;
            if is_stuck {
                self.health.end(late(&self.node));
            }
            if until == deadline || is_stuck && !is_write(&message) {
                break;
            }
        }
        let was_sent = frame.take().is_none();
        Err(Error::unanswered(
            self.reason(),
            was_sent && is_write(&message),
        ))
    }

    async fn queue(
        &self,
        message: &Message<'_>,
        deadline: Instant,
    ) -> Option<(Arc<Unsent>, oneshot::Receiver<Answer<Vec<u8>>>)> {
        let weight = match message {
            Message::Request(it) => REQUESTS_MAX.min(1 + it.value_bytes() / BYTES_PER_REQUEST),
            _ => 1,
        };
        let room = Arc::clone(&self.health.room).acquire_many_owned(weight as u32);
        let room = timeout_at(deadline, room).await.ok()?.ok()?;
        // A write that left now would only end as unknown.
        if Instant::now() >= deadline || self.has_ended() {
            return None;
        }
        let number = self.last_id.fetch_add(1, Ordering::Relaxed);
        let (id, mut bytes) = (RequestId::of(0, 0, 0, number), Vec::new());
        codec::encode(&mut bytes, id, message);
        let frame = Arc::new(Unsent(Mutex::new(Some(bytes))));
        let (answer, answered) = oneshot::channel();
        let call = Call {
            id,
            frame: Arc::clone(&frame),
            answer,
            _room: room,
        };
        self.calls.send(call).ok().map(|()| (frame, answered))
    }

    fn reason(&self) -> String {
        self.health
            .end
            .get()
            .map_or_else(|| late(&self.node), String::clone)
    }
}

impl Health {
    fn progress(&self) -> u64 {
        self.progress.load(Ordering::Relaxed)
    }

    /// Also turns away the requests that wait for room.
    fn end(&self, reason: String) {
        self.end.get_or_init(|| reason);
        self.room.close();
    }
}

impl Unsent {
    fn take(&self) -> Option<Vec<u8>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

pub(crate) fn is_write(message: &Message<'_>) -> bool {
    matches!(message, Message::Request(it) if it.is_write())
}

pub(crate) fn late(node: &NodeName) -> String {
    format!("{node} did not answer in time")
}

/// A shorter wait says nothing about a connection.
const STUCK_MIN: Duration = Duration::from_millis(100);
/// The most requests in flight on one connection.
const REQUESTS_MAX: usize = 256;
/// So many bytes of a value take the room of a further request.
const BYTES_PER_REQUEST: usize = 16 << 10;
