//! The requests of a client, and the meaning of their answers.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use proto::key::Key;
use proto::message::{
    Action, Answer, Change, Condition, Edit, Expiry, Lookup, LookupAnswer, LookupMode, Message,
    Request, Returned,
};
use proto::peer::NodeName;
use proto::version::Version;
use tokio::time::Instant;

use crate::router::Router;
use crate::routes::Routes;
use crate::{Error, Identity, Outcome, SetupError};

/// A client of a ring. All its clones and tasks share one connection to each shard of each node.
#[derive(Clone, Debug)]
pub struct Client {
    timeout: Duration,
    router: Arc<Router>,
}

/// A value that was read.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Found {
    /// Its bytes.
    pub value: Vec<u8>,
    /// Its version, for [`Client::put_if_version`] and [`Client::delete_if_version`].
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
            timeout: TIMEOUT,
            router: Arc::new(Router::new(identity, routes)),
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

    /// Stores a value only if the key has none. With a lifetime, this takes a lock.
    pub async fn put_if_absent(
        &self,
        name: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lifetime: Option<Duration>,
    ) -> Result<Outcome<Version>, Error> {
        let stored = self.compare_and_set(name, None, value, lifetime);
        stored.await.map(Outcome::of)
    }

    /// Stores a value only if the key still has the `expected` version.
    pub async fn put_if_version(
        &self,
        name: impl AsRef<[u8]>,
        expected: Version,
        value: impl AsRef<[u8]>,
        lifetime: Option<Duration>,
    ) -> Result<Outcome<Version>, Error> {
        let stored = self.compare_and_set(name, Some(expected), value, lifetime);
        stored.await.map(Outcome::of)
    }

    /// Stores a value only if the key still has the `expected` version, or with `None` only if it
    /// has no value. Returns the new version, or `None` if the condition did not hold.
    ///
    /// Prefer [`Client::put_if_absent`] and [`Client::put_if_version`], whose outcomes cannot be overlooked.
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

    /// Deletes a value only if it still has the `expected` version. This releases a lock.
    pub async fn delete_if_version(
        &self,
        name: impl AsRef<[u8]>,
        expected: Version,
    ) -> Result<Outcome, Error> {
        let change = Change {
            version: expected,
            edit: Edit::Delete,
            ..Change::put(Condition::HasVersion, Expiry::Keep, &[][..])
        };
        let deleted = self.change(name.as_ref(), change).await?;
        Ok(Outcome::of(deleted.map(drop)))
    }

    /// Adds to a counter in one step, and returns its new value. A counter is a decimal number, as for
    /// `INCRBY` of Redis. An absent one counts as 0, and a present one keeps its lifetime. The request
    /// fails if the value is no such number, or if the sum would overflow.
    pub async fn increment(&self, name: impl AsRef<[u8]>, by: i64) -> Result<i64, Error> {
        let digits = by.to_string();
        let change = Change {
            edit: Edit::Add,
            returned: Returned::New,
            ..Change::put(Condition::Always, Expiry::Keep, digits.as_bytes())
        };
        let sum = match self.request(change_of(name.as_ref(), change)).await? {
            Answer::Changed(changed) => changed.value,
            _ => None,
        };
        let sum = sum.and_then(|it| str::from_utf8(&it).ok()?.parse().ok());
        sum.ok_or_else(|| unexpected(true))
    }

    /// Finds the owner of a key, and the path of the lookup through the ring.
    pub async fn lookup(&self, name: impl AsRef<[u8]>) -> Result<LookupAnswer, Error> {
        let (target, mode) = (Key::from_name(name).position(), LookupMode::Traced);
        let (lookup, deadline) = (
            Message::Lookup(Lookup { target, mode }),
            Instant::now() + self.timeout,
        );
        match self.router.repeat(&lookup, None, deadline).await? {
            Answer::Owner(found) => Ok(*found),
            _ => Err(unexpected(false)),
        }
    }

    async fn change(&self, name: &[u8], change: Change<&[u8]>) -> Result<Option<Version>, Error> {
        match self.request(change_of(name, change)).await? {
            Answer::Stored(stored) => Ok(Some(stored.version)),
            Answer::Changed(changed) => Ok(changed.is_applied.then_some(changed.version)),
            _ => Err(unexpected(true)),
        }
    }

    async fn request(&self, request: Request<&[u8]>) -> Result<Answer<Vec<u8>>, Error> {
        let deadline = Instant::now() + self.timeout;
        self.router.request(request, deadline).await
    }
}

fn change_of<'a>(name: &'a [u8], change: Change<&'a [u8]>) -> Request<&'a [u8]> {
    Request::new(Key::from_name(name), Action::Change(change)).named(name)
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
