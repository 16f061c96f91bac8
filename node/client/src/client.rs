//! Sends each request to the owner of its key, and to other nodes if that is safe.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use proto::id::Id;
use proto::key::Key;
use proto::message::{
    Action, Answer, Change, Condition, Expiry, Lookup, LookupAnswer, LookupMode, Message, Request,
};
use proto::peer::NodeName;
use proto::version::Version;
use tokio::time::{Instant, sleep, timeout_at};

use crate::connection::{Connection, ConnectionError};
use crate::routes::Routes;
use crate::{Error, Identity, SetupError};

/// A client of a ring. Clones share their connections, and each request in flight uses one of them.
#[derive(Clone, Debug)]
pub struct Client {
    identity: Identity,
    timeout: Duration,
    routes: Arc<Mutex<Routes>>,
}

/// A value that was read.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Found {
    /// Its bytes.
    pub value: Vec<u8>,
    /// Its version, for [`Client::compare_and_set`].
    pub version: Version,
    /// The time of its expiry, if it has one.
    pub expires: Option<SystemTime>,
}

impl Client {
    /// A client of the ring that has these nodes, each given as `HOST:PORT`. It connects at its
    /// first request.
    pub fn new(
        identity: Identity,
        nodes: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<Self, SetupError> {
        let nodes = nodes.into_iter().map(|it| NodeName::parse(it.as_ref()));
        let routes = Routes::new(nodes.collect::<Result<_, _>>()?).ok_or(SetupError::NoNodes)?;
        Ok(Self {
            identity,
            timeout: TIMEOUT,
            routes: Arc::new(Mutex::new(routes)),
        })
    }

    /// Sets the time for a request with all its attempts. The default is 10 s, and the most is a day.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self {
            timeout: timeout.min(TIMEOUT_MAX),
            ..self
        }
    }

    /// Reads a value. `None` means that the key has none.
    pub async fn get(&self, name: impl AsRef<[u8]>) -> Result<Option<Found>, Error> {
        match self.request(Request::get(Key::from_name(name))).await? {
            Answer::Value(found) => {
                let expires = SystemTime::UNIX_EPOCH + Duration::from_millis(found.expiry_ms);
                let expires = (found.expiry_ms != 0).then_some(expires);
                Ok(Some(Found {
                    value: found.value,
                    version: found.version,
                    expires,
                }))
            }
            Answer::Absent(_) => Ok(None),
            _ => Err(unexpected(false)),
        }
    }

    /// Stores a value for a lifetime, or with `None` until it is deleted. Returns its version.
    pub async fn put(
        &self,
        name: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lifetime: Option<Duration>,
    ) -> Result<Version, Error> {
        let change = Change::put(Condition::Always, expiry(lifetime), value.as_ref());
        self.change(name.as_ref(), change)
            .await?
            .ok_or_else(|| unexpected(true))
    }

    /// Stores a value only if the key still has the `expected` version, or with `None` only if it
    /// has no value. Returns the new version, or `None` if the condition did not hold.
    pub async fn compare_and_set(
        &self,
        name: impl AsRef<[u8]>,
        expected: Option<Version>,
        value: impl AsRef<[u8]>,
        lifetime: Option<Duration>,
    ) -> Result<Option<Version>, Error> {
        let condition = expected.map_or(Condition::IsAbsent, |_| Condition::HasVersion);
        let change = Change {
            version: expected.unwrap_or_default(),
            ..Change::put(condition, expiry(lifetime), value.as_ref())
        };
        self.change(name.as_ref(), change).await
    }

    /// Deletes a value. Returns whether the key had one.
    pub async fn delete(&self, name: impl AsRef<[u8]>) -> Result<bool, Error> {
        match self.request(Request::delete(Key::from_name(name))).await? {
            Answer::Stored(_) => Ok(true),
            Answer::Absent(_) => Ok(false),
            _ => Err(unexpected(true)),
        }
    }

    /// Finds the owner of a key, and the path of the lookup through the ring.
    pub async fn lookup(&self, name: impl AsRef<[u8]>) -> Result<LookupAnswer, Error> {
        let (target, mode) = (Key::from_name(name).position(), LookupMode::Traced);
        let (lookup, deadline) = (
            Message::Lookup(Lookup { target, mode }),
            Instant::now() + self.timeout,
        );
        match self.repeat(&lookup, None, deadline).await? {
            Answer::Owner(found) => {
                self.routes().learn(&found);
                Ok(*found)
            }
            _ => Err(unexpected(false)),
        }
    }

    async fn change(&self, name: &[u8], change: Change<&[u8]>) -> Result<Option<Version>, Error> {
        let request = Request::new(Key::from_name(name), Action::Change(change));
        match self.request(request.named(name)).await? {
            Answer::Stored(stored) => Ok(Some(stored.version)),
            Answer::Changed(changed) => Ok(changed.is_applied.then_some(changed.version)),
            _ => Err(unexpected(true)),
        }
    }

    async fn request(&self, request: Request<&[u8]>) -> Result<Answer<Vec<u8>>, Error> {
        let deadline = Instant::now() + self.timeout;
        let owner = self.owner(request.key.position(), deadline).await;
        self.repeat(&Message::Request(request), owner, deadline)
            .await
    }

    /// The owner of a position, from the cache or from one lookup. A request also works without it.
    async fn owner(&self, target: Id, deadline: Instant) -> Option<NodeName> {
        if let Some(owner) = self.routes().owner(&target) {
            return Some(owner);
        }
        let lookup = Message::Lookup(Lookup {
            target,
            mode: LookupMode::Cached,
        });
        let gateway = self.routes().gateway();
        let Ok(Answer::Owner(found)) = self
            .attempt(&gateway, &lookup, ATTEMPT_TIMEOUT, deadline)
            .await
        else {
            return None;
        };
        self.routes().learn(&found);
        Some(found.owner.name().clone())
    }

    /// Asks the owner first, and then other nodes, as long as the request has certainly changed nothing.
    async fn repeat(
        &self,
        message: &Message<'_>,
        mut owner: Option<NodeName>,
        deadline: Instant,
    ) -> Result<Answer<Vec<u8>>, Error> {
        let (mut attempt_timeout, mut pause) = (ATTEMPT_TIMEOUT, Duration::ZERO);
        loop {
            let node = owner.take().unwrap_or_else(|| self.routes().gateway());
            match self
                .attempt(&node, message, attempt_timeout, deadline)
                .await
            {
                Err(error)
                    if error.is_transient()
                        && Instant::now() + pause < deadline
                        && !self.routes().is_rejected_by_all() =>
                {
                    sleep(pause).await;
                }
                ended => return ended,
            }
            // A long value may need more time on a slow network.
            attempt_timeout += ATTEMPT_TIMEOUT;
            pause = (pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
        }
    }

    /// Asks one node. A write cannot be repeated once it is sent, so it waits until the deadline.
    async fn attempt(
        &self,
        node: &NodeName,
        message: &Message<'_>,
        attempt_timeout: Duration,
        deadline: Instant,
    ) -> Result<Answer<Vec<u8>>, Error> {
        let is_write = matches!(message, Message::Request(it) if it.is_write());
        let soon = deadline.min(Instant::now() + attempt_timeout);
        let answered = async {
            let idle = self.routes().take_idle(node);
            let mut connection = match idle {
                Some(connection) => connection,
                None => within(soon, node, self.connect(node), false).await?,
            };
            // A write that left now would end as unknown at once.
            if Instant::now() >= deadline {
                return Err(Error::unanswered(
                    "no node has answered in time".into(),
                    false,
                ));
            }
            let by = if is_write { deadline } else { soon };
            let answer = within(by, node, connection.ask(message.clone()), is_write).await?;
            self.routes().keep_idle(node, connection);
            Ok(answer)
        };
        let answered: Result<_, Error> = answered.await;
        match answered.inspect_err(|_| self.routes().avoid(node))? {
            Answer::Failed(failed) => {
                let error = Error::refused(failed, is_write);
                if error.is_transient() {
                    self.routes().ask_last(node);
                }
                Err(error)
            }
            mut answer => {
                let is_forwarded = answer.route_mut().is_some_and(|it| it.rpcs > 0);
                if is_forwarded && matches!(message, Message::Request(_)) {
                    self.routes().forget_arcs(node);
                }
                Ok(answer)
            }
        }
    }

    async fn connect(&self, node: &NodeName) -> Result<Connection, ConnectionError> {
        let opened = Connection::open(&self.identity.0, node).await;
        let is_rejected = opened.as_ref().is_err_and(ConnectionError::is_rejection);
        self.routes().note_handshake(node, is_rejected);
        opened
    }

    fn routes(&self) -> MutexGuard<'_, Routes> {
        self.routes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn within<T, E: ToString>(
    deadline: Instant,
    node: &NodeName,
    work: impl Future<Output = Result<T, E>>,
    may_be_applied: bool,
) -> Result<T, Error> {
    let reason = match timeout_at(deadline, work).await {
        Ok(Ok(done)) => return Ok(done),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("{node} did not answer in time"),
    };
    Err(Error::unanswered(reason, may_be_applied))
}

fn expiry(lifetime: Option<Duration>) -> Expiry {
    let ms = |it: Duration| u64::try_from(it.as_millis()).unwrap_or(u64::MAX).max(1);
    lifetime.map(ms).map_or(Expiry::Never, Expiry::After)
}

fn unexpected(is_write: bool) -> Error {
    Error::unanswered(
        "the node's answer does not fit the request".into(),
        is_write,
    )
}

const TIMEOUT: Duration = Duration::from_secs(10);
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3_600);

/// The time for the first attempt to connect or to read. A ring replaces a silent host in about a second.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The bounds of the pause between two attempts.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);
