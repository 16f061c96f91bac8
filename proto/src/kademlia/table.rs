//! The buckets of a node. Bucket i has contacts whose ids share exactly i leading bits with its own.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::id::Id;
use crate::peer::Peer;
use crate::proximity::{CANDIDATES_MAX, is_nearer};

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
    /// The contacts that have failed while there was no replacement (section 4.1 of the paper).
    stale: Vec<Id>,
    /// The measured round trips of contacts and replacements.
    round_trips: BTreeMap<Id, Duration>,
    next_ping: Duration,
    next_refresh: Duration,
    /// When the next replacements may be measured, and the pause before that.
    next_survey: Duration,
    survey_pause: Duration,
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

    /// The contacts of all buckets, also the stale ones.
    pub fn contacts(&self) -> impl Iterator<Item = &Peer> {
        self.buckets.iter().flat_map(|it| &it.contacts)
    }

    /// The contacts that have failed, and stay because they have no replacement.
    pub fn stale(&self) -> impl Iterator<Item = &Peer> {
        let buckets = self.buckets.iter();
        buckets.flat_map(|bucket| bucket.contacts.iter().filter(|it| bucket.is_stale(it)))
    }

    /// The other contacts.
    pub(crate) fn fresh(&self) -> impl Iterator<Item = &Peer> {
        self.buckets.iter().flat_map(Bucket::fresh)
    }

    /// All contacts that are not stale, the closest first. The distances of two buckets do not overlap.
    pub(super) fn closest(&self, target: &Id) -> impl Iterator<Item = &Peer> {
        let mut buckets = Vec::from_iter(&self.buckets);
        buckets.sort_by_key(|it| {
            it.contacts
                .first()
                .map(|peer| peer.id().high() ^ target.high())
        });
        buckets.into_iter().flat_map(|bucket| {
            let mut sorted = Vec::from_iter(bucket.fresh());
            sorted.sort_by_key(|peer| peer.id().xor(target));
            sorted
        })
    }

    /// Notes a message of `peer`. If its bucket is full, returns the contact to ping.
    pub(super) fn hear(&mut self, peer: Peer, now: Duration) -> Option<Peer> {
        let (k, bucket) = (self.k, self.bucket(&peer)?);
        bucket.forget(&peer.id());
        if let Some(&stale) = bucket.stale.first().filter(|_| bucket.contacts.len() >= k) {
            bucket.forget(&stale);
        }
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

    /// A node has failed. A contact gives way to a replacement, or else stays as stale: the failure may be
    /// that of this node's own network.
    pub(super) fn fail(&mut self, peer: &Peer) {
        let Some(bucket) = self.buckets.get_mut(bucket_of(&self.me, &peer.id())) else {
            return;
        };
        if !bucket.contacts.contains(peer) {
            return bucket.forget(&peer.id());
        }
        match bucket.best_replacement() {
            Some(at) => {
                let next = bucket.replacements.remove(at);
                bucket.forget(&peer.id());
                bucket.contacts.push(next);
            }
            None if bucket.is_stale(peer) => {}
            None => bucket.stale.push(peer.id()),
        }
    }

    /// The nodes in a bucket whose round trips are to be measured now: the new contacts and
    /// the newest replacements. The pauses between the surveys of a bucket grow up to `pause_max`.
    pub(super) fn begin_survey(
        &mut self,
        index: usize,
        pause_max: Duration,
        now: Duration,
    ) -> Option<Vec<Peer>> {
        let bucket = self.buckets.get_mut(index)?;
        if now < bucket.next_survey
            || bucket.replacements.len() < self.k.min(CANDIDATES_MAX).div_ceil(2)
        {
            return None;
        }
        bucket.survey_pause = (bucket.survey_pause * 4)
            .max(SURVEY_PAUSE_MIN)
            .min(pause_max);
        bucket.next_survey = now + bucket.survey_pause;
        let is_new = |it: &&Peer| !bucket.round_trips.contains_key(&it.id());
        let replacements = bucket
            .replacements
            .iter()
            .rev()
            .filter(is_new)
            .take(CANDIDATES_MAX);
        Some(
            bucket
                .fresh()
                .filter(is_new)
                .chain(replacements)
                .cloned()
                .collect(),
        )
    }

    /// Takes the round trips of a survey. Clearly nearer nodes replace the furthest contacts.
    pub(super) fn end_survey(&mut self, index: usize, results: Vec<(Peer, Option<Duration>)>) {
        for (peer, round_trip) in results {
            let (k, bucket) = (self.k, &mut self.buckets[index]);
            let Some(round_trip) = round_trip else {
                self.fail(&peer);
                continue;
            };
            bucket.round_trips.insert(peer.id(), round_trip);
            if !bucket.contacts.contains(&peer) {
                bucket.promote(peer, round_trip, (index, k));
            }
        }
        let Bucket {
            contacts,
            replacements,
            round_trips,
            ..
        } = &mut self.buckets[index];
        round_trips.retain(|id, _| {
            contacts
                .iter()
                .chain(&*replacements)
                .any(|it| it.id() == *id)
        });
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
    fn forget(&mut self, id: &Id) {
        self.contacts.retain(|it| it.id() != *id);
        self.replacements.retain(|it| it.id() != *id);
        self.stale.retain(|it| it != id);
    }

    fn is_stale(&self, peer: &Peer) -> bool {
        self.stale.contains(&peer.id())
    }

    fn fresh(&self) -> impl Iterator<Item = &Peer> {
        self.contacts.iter().filter(|it| !self.is_stale(it))
    }

    fn round_trip(&self, peer: &Peer) -> Option<Duration> {
        self.round_trips.get(&peer.id()).copied()
    }

    /// The place of the nearest replacement. Of those that were not measured, the newest one counts.
    fn best_replacement(&self) -> Option<usize> {
        let places = (0..self.replacements.len()).rev();
        places.min_by_key(|at| {
            self.round_trip(&self.replacements[*at])
                .unwrap_or(Duration::MAX)
        })
    }

    /// Lets a node change places with the furthest contact, if it is clearly nearer. The last contact in
    /// one of about k parts of the bucket's range gives way only to a node of that part: contacts that lie
    /// close together would cost lookups more rounds.
    fn promote(&mut self, peer: Peer, round_trip: Duration, (index, k): (usize, usize)) {
        let bits = (index as u32 + 1 + k.ilog2()).min(u64::BITS);
        let part = |it: &Peer| it.id().high() >> (u64::BITS - bits);
        let is_spare = |it: &Peer| {
            self.contacts
                .iter()
                .chain([&peer])
                .filter(|other| part(other) == part(it))
                .count()
                > 1
        };
        let contacts = self
            .contacts
            .iter()
            .enumerate()
            .filter(|(_, it)| is_spare(it));
        let furthest = contacts
            .filter_map(|(at, it)| Some((self.round_trip(it)?, at)))
            .max();
        if let Some((_, at)) = furthest.filter(|it| is_nearer(round_trip, it.0)) {
            let former = self.contacts[at].clone();
            let has_failed = self.is_stale(&former);
            self.forget(&peer.id());
            self.forget(&former.id());
            self.contacts.push(peer);
            if !has_failed && self.replacements.len() < k {
                self.replacements.insert(0, former);
            }
        }
    }
}

/// In a large network most messages come from strangers, and each would cause a ping.
const PING_PAUSE: Duration = Duration::from_secs(5);
const SURVEY_PAUSE_MIN: Duration = Duration::from_secs(30);
