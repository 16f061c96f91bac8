//! The buckets of a node. Bucket i has contacts whose ids share exactly i leading bits with its own.

use std::time::Duration;

use crate::id::Id;
use crate::peer::Peer;

/// The buckets up to that of the closest contact so far.
#[derive(Clone, Debug)]
pub struct Table {
    me: Id,
    k: usize,
    buckets: Vec<Bucket>,
}

#[derive(Clone, Debug, Default)]
struct Bucket {
    /// The least recently heard one first.
    contacts: Vec<Peer>,
    /// Nodes that were heard while the bucket was full, in the same order.
    replacements: Vec<Peer>,
    next_ping: Duration,
    next_refresh: Duration,
}

/// The bucket of `me` for `id`. The last one, 64, takes all ids that share even more bits.
#[must_use]
pub fn bucket_of(me: &Id, id: &Id) -> usize {
    (me.high() ^ id.high()).leading_zeros() as usize
}

impl Table {
    pub(super) const fn new(me: Id, k: usize) -> Self {
        Self {
            me,
            k,
            buckets: Vec::new(),
        }
    }

    /// The contacts and the replacements of each bucket.
    pub fn buckets(&self) -> impl Iterator<Item = (&[Peer], &[Peer])> {
        self.buckets
            .iter()
            .map(|it| (&it.contacts[..], &it.replacements[..]))
    }

    /// The contacts of all buckets.
    pub fn contacts(&self) -> impl Iterator<Item = &Peer> {
        self.buckets.iter().flat_map(|it| &it.contacts)
    }

    /// All contacts, the closest first. The distances of two buckets do not overlap.
    pub(super) fn closest(&self, target: &Id) -> impl Iterator<Item = &Peer> {
        let mut buckets = Vec::from_iter(self.buckets.iter().map(|it| &it.contacts));
        buckets.sort_by_key(|it| it.first().map(|peer| peer.id().high() ^ target.high()));
        buckets.into_iter().flat_map(|contacts| {
            let mut sorted = Vec::from_iter(contacts);
            sorted.sort_by_key(|peer| peer.id().xor(target));
            sorted
        })
    }

    /// Notes a message of `peer`. If its bucket is full, returns the contact to ping.
    pub(super) fn hear(&mut self, peer: Peer, now: Duration) -> Option<Peer> {
        let (k, bucket) = (self.k, self.bucket(&peer)?);
        bucket.forget(&peer);
        if bucket.contacts.len() < k {
            bucket.contacts.push(peer);
            return None;
        }
        if bucket.replacements.len() == k {
            bucket.replacements.remove(0);
        }
        bucket.replacements.push(peer);
        (bucket.next_ping <= now).then(|| {
            bucket.next_ping = now + PING_PAUSE;
            bucket.contacts[0].clone()
        })
    }

    /// Adds a node that was not heard itself, if there is room.
    pub(super) fn offer(&mut self, peer: &Peer) {
        let k = self.k;
        if let Some(bucket) = self
            .bucket(peer)
            .filter(|it| it.contacts.len() < k && !it.contacts.contains(peer))
        {
            bucket.contacts.insert(0, peer.clone());
        }
    }

    /// Drops a node that has failed. The newest replacement takes its place.
    pub(super) fn remove(&mut self, peer: &Peer) {
        if let Some(bucket) = self.buckets.get_mut(bucket_of(&self.me, &peer.id())) {
            bucket.forget(peer);
            if bucket.contacts.len() < self.k {
                bucket.contacts.extend(bucket.replacements.pop());
            }
        }
    }

    pub(super) fn next_refresh(&self) -> Option<(Duration, usize)> {
        self.buckets.iter().map(|it| it.next_refresh).zip(0..).min()
    }

    pub(super) fn put_off_refresh(&mut self, target: &Id, until: Duration) {
        if let Some(bucket) = self.buckets.get_mut(bucket_of(&self.me, target)) {
            bucket.next_refresh = until;
        }
    }

    /// Ends a join. It has filled the buckets of the k closest nodes; others with room are due now.
    pub(super) fn refresh_unfilled(&mut self, now: Duration, mut later: impl FnMut() -> Duration) {
        let mut closer = 0;
        for bucket in self.buckets.iter_mut().rev() {
            closer += bucket.contacts.len();
            bucket.next_refresh = if closer >= self.k && bucket.contacts.len() < self.k {
                now
            } else {
                later()
            };
        }
    }

    /// A random position in the range of a bucket.
    pub(super) fn position_in(&self, bucket: usize, random: u64) -> Id {
        Id::from_high(self.me.high() ^ (random | 1 << 63).unbounded_shr(bucket as u32))
    }

    fn bucket(&mut self, peer: &Peer) -> Option<&mut Bucket> {
        let index = (peer.id() != self.me).then(|| bucket_of(&self.me, &peer.id()))?;
        self.buckets
            .resize_with(self.buckets.len().max(index + 1), Bucket::default);
        self.buckets.get_mut(index)
    }
}

impl Bucket {
    fn forget(&mut self, peer: &Peer) {
        self.contacts.retain(|it| it.id() != peer.id());
        self.replacements.retain(|it| it.id() != peer.id());
    }
}

/// In a large network most messages come from strangers, and each would cause a ping.
const PING_PAUSE: Duration = Duration::from_secs(5);
