//! The connections to one node. A request that arrives at the shard of its key needs no second thread there.
//!
//! The first connection ends at a random shard, and its Hello tells how many the node has. The others open when
//! a request needs them. They only save time, so the first one stands in for any that is not available.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use proto::features;
use proto::peer::NodeName;
use proto::slot::Slot;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use crate::Identity;
use crate::channel::{Channel, Silence};
use crate::connection::ConnectionError;

#[derive(Debug)]
pub(crate) struct Shards {
    first: Arc<Channel>,
    first_shard: u8,
    count: u8,
    /// The time for which a request waits for a further connection.
    patience: Duration,
    further: Mutex<Vec<Arc<OnceCell<Attempt>>>>,
}

/// A further connection with its part of the client's limit, or the time of the next attempt.
type Attempt = Result<(Arc<Channel>, OwnedSemaphorePermit), Instant>;

impl Shards {
    pub(crate) async fn open(
        identity: &Identity,
        node: &NodeName,
    ) -> Result<Self, ConnectionError> {
        let (start, named) = (
            Instant::now(),
            RandomState::new().hash_one(()) as u8 % u8::MAX,
        );
        let first = Channel::open(identity, node, named, Silence::new(false)).await?;
        let count = features::offered_shards(first.hello().features).unwrap_or(1);
        Ok(Self {
            first: Arc::new(first),
            first_shard: named % count,
            count,
            patience: PATIENCE_MIN.max(2 * start.elapsed()),
            further: Mutex::new((0..count).map(|_| Arc::default()).collect()),
        })
    }

    /// The connection for a request on this slot. A new one needs a permit of `room`.
    pub(crate) async fn channel(
        &self,
        slot: Option<Slot>,
        identity: &Identity,
        room: &Arc<Semaphore>,
        deadline: Instant,
    ) -> Arc<Channel> {
        let shard = slot.map_or(self.first_shard, |it| it.shard(self.count));
        if shard == self.first_shard {
            return Arc::clone(&self.first);
        }
        let (attempt, now) = (self.attempt(shard), Instant::now());
        // The request keeps half of its time for the first connection.
        let limit = now
            + self
                .patience
                .min(deadline.saturating_duration_since(now) / 2);
        let open = || {
            Box::pin(async {
                let opened = timeout_at(limit, self.open_further(shard, identity, room)).await;
                opened.ok().flatten().ok_or(now + RETRY)
            })
        };
        // Another request, which has more time, may be opening the connection.
        match timeout_at(limit, attempt.get_or_init(open)).await {
            Ok(Ok((channel, _))) => Arc::clone(channel),
            Ok(Err(_)) | Err(_) => Arc::clone(&self.first),
        }
    }

    /// Whether any connection has ended. The node is then in question, and all of them are opened anew.
    pub(crate) fn has_ended(&self) -> bool {
        let has_ended =
            |it: &Arc<OnceCell<Attempt>>| matches!(it.get(), Some(Ok((it, _))) if it.has_ended());
        self.first.has_ended() || self.further().iter().any(has_ended)
    }

    fn attempt(&self, shard: u8) -> Arc<OnceCell<Attempt>> {
        let attempt = &mut self.further()[usize::from(shard)];
        if matches!(attempt.get(), Some(Err(retry_at)) if *retry_at <= Instant::now()) {
            *attempt = Arc::default();
        }
        Arc::clone(attempt)
    }

    async fn open_further(
        &self,
        shard: u8,
        identity: &Identity,
        room: &Arc<Semaphore>,
    ) -> Option<(Arc<Channel>, OwnedSemaphorePermit)> {
        let permit = Arc::clone(room).try_acquire_owned().ok()?;
        let channel = self.first.open_sibling(identity, shard).await.ok()?;
        // The node may have filled up since the first connection.
        features::offered_shards(channel.hello().features).map(|_| (Arc::new(channel), permit))
    }

    fn further(&self) -> MutexGuard<'_, Vec<Arc<OnceCell<Attempt>>>> {
        self.further.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The most connections of a client besides the first one to each node. Many processes may open only 1,024 files.
pub(crate) const FURTHER_MAX: usize = 128;

const PATIENCE_MIN: Duration = Duration::from_millis(200);
const RETRY: Duration = Duration::from_secs(10);
