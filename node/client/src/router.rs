//! Sends each request to the owner of its key, and to other nodes if that is safe.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use proto::id::Id;
use proto::message::{Answer, Lookup, LookupMode, Message, Request};
use proto::peer::NodeName;
use proto::slot::Slot;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::channel;
use crate::connection::ConnectionError;
use crate::routes::Routes;
use crate::shards::{FURTHER_MAX, Shards};
use crate::{Error, Identity};

#[derive(Debug)]
pub(crate) struct Router {
    identity: Identity,
    routes: Mutex<Routes>,
    /// Limits the connections to further shards.
    room: Arc<Semaphore>,
}

type Answered = Result<Answer<Vec<u8>>, Error>;

impl Router {
    pub(crate) fn new(identity: Identity, routes: Routes) -> Self {
        Self {
            identity,
            routes: Mutex::new(routes),
            room: Arc::new(Semaphore::new(FURTHER_MAX)),
        }
    }

    pub(crate) async fn request(&self, request: Request<&[u8]>, deadline: Instant) -> Answered {
        let target = request.key.position();
        let owner = self.owner(target, deadline).await;
        let mut answer = self
            .repeat(&Message::Request(request), owner.clone(), deadline)
            .await?;
        if let Some(owner) = owner
            && answer.route_mut().is_some_and(|it| it.rpcs > 0)
        {
            self.routes().forget_arcs(&owner);
        }
        Ok(answer)
    }

    /// The owner of a position, from the cache or from one lookup. A request also works without it.
    async fn owner(&self, target: Id, deadline: Instant) -> Option<NodeName> {
        if let Some(owner) = self.routes().owner(&target) {
            return Some(owner);
        }
        let (gateway, mode) = (self.routes().gateway(), LookupMode::Cached);
        let lookup = Message::Lookup(Lookup { target, mode });
        let soon = deadline.min(Instant::now() + 2 * PATIENCE);
        self.attempt((&gateway, None), &lookup, PATIENCE, soon)
            .await
            .ok()?;
        self.routes().owner(&target)
    }

    /// Asks the owner first, and then other nodes, as long as the request has certainly changed nothing.
    pub(crate) async fn repeat(
        &self,
        message: &Message<'_>,
        mut owner: Option<NodeName>,
        deadline: Instant,
    ) -> Answered {
        let (mut patience, mut pause) = (PATIENCE, Duration::ZERO);
        loop {
            // Any shard of another node can forward the request.
            let slot = match message {
                Message::Request(request) if owner.is_some() => Some(request.key.slot()),
                _ => None,
            };
            let node = owner.take().unwrap_or_else(|| self.routes().gateway());
            match self
                .attempt((&node, slot), message, patience, deadline)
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
            // A slow network may need more time.
            patience += PATIENCE;
            pause = (pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
        }
    }

    /// Asks one node, at the shard of `slot` if that is given.
    async fn attempt(
        &self,
        (node, slot): (&NodeName, Option<Slot>),
        message: &Message<'_>,
        patience: Duration,
        deadline: Instant,
    ) -> Answered {
        let dial = self.routes().dial(node);

        let opened = timeout_at(
            deadline,
            dial.get_or_init(|| Box::pin(self.connect(node, patience))),
        );
        let answered = match opened.await {
            Ok(Ok(shards)) => {
                let channel = shards
                    .channel(slot, &self.identity, &self.room, deadline)
                    .await;
                channel.set_choice(self.routes().has_several());
                channel.ask(message.clone(), patience, deadline).await
            }
            Ok(Err(error)) => Err(error.clone()),
            Err(_) => Err(Error::unanswered(channel::late(node), false)),
        };
        match answered.inspect_err(|_| self.routes().note_failure(node, &dial))? {
            Answer::Failed(failed) => {
                let error = Error::refused(failed, channel::is_write(message));
                if error.is_transient() {
                    self.routes().ask_last(node);
                }
                Err(error)
            }
            Answer::Owner(found) => {
                self.routes().learn(&found);
                Ok(Answer::Owner(found))
            }
            answer => Ok(answer),
        }
    }

    async fn connect(&self, node: &NodeName, limit: Duration) -> Result<Shards, Error> {
        let opened = timeout(limit, Shards::open(&self.identity, node)).await;
        let opened = opened.map_err(|_| Error::unanswered(channel::late(node), false))?;
        let is_rejected = opened.as_ref().is_err_and(ConnectionError::is_rejection);
        self.routes().note_handshake(node, is_rejected);
        opened.map_err(|error| Error::unanswered(error.to_string(), false))
    }

    fn routes(&self) -> MutexGuard<'_, Routes> {
        self.routes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The time for the first attempt to connect, or to read from a node that sends nothing. A ring replaces a
/// silent host in about a second.
const PATIENCE: Duration = Duration::from_millis(1_200);

/// The bounds of the pause between two attempts.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);
