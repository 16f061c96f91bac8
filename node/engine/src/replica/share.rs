//! The state of one slot, and the table of all slots.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use proto::id::Id;
use proto::message::ReplyTo;
use proto::peer::NodeName;
use proto::slot::{SLOTS, Slot, SlotSet};

use super::reach::RETRY;
use super::talk::{Stage, Talk};
use super::writes::Writes;
use crate::store::prefetch_whole;
use crate::wal::names::Lsn;

/// The slots of a core, in ascending order, with this host's part in each.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Slots {
    slots: Vec<Slot>,
    shares: Vec<Share>,
    /// The slots that this host serves. Every request asks for that, and the shares do not fit
    /// into the CPU's cache.
    served: SlotSet,
    /// The slots that may have something to do later, each with a time that is not too late.
    plans: BTreeSet<(Duration, Slot)>,
    /// The slots with unanswered writes. Their timeouts are not in `plans`, because it is slow to
    /// change such a large set for each write.
    writing: BTreeSet<Slot>,
}

impl Slots {
    /// These slots, for which this host does nothing yet.
    pub(super) fn new(slots: Vec<Slot>) -> Self {
        let shares = vec![Share::default(); slots.len()];
        Self {
            served: slots
                .last()
                .copied()
                .map(SlotSet::up_to)
                .unwrap_or_default(),
            slots,
            shares,
            plans: BTreeSet::new(),
            writing: BTreeSet::new(),
        }
    }

    /// Notes that a slot has something to do at this time.
    pub(super) fn plan(&mut self, slot: Slot, at: Duration) {
        let planned = &mut self.get_mut(slot).planned;
        let before = *planned;
        if before.is_none_or(|before| at < before) {
            *planned = Some(at);
            before.map(|before| self.plans.remove(&(before, slot)));
            self.plans.insert((at, slot));
        }
    }

    /// Call this when a slot may have got its first unanswered write, or lost its last one.
    pub(super) fn note_writes(&mut self, slot: Slot) {
        if self.get_mut(slot).writes.is_empty() {
            self.writing.remove(&slot);
        } else {
            self.writing.insert(slot);
        }
    }

    /// Whether all writes are answered.
    pub(super) fn is_quiet(&self) -> bool {
        self.writing.is_empty()
    }

    /// The slots that may have something to do by now. They have to be planned again.
    pub(super) fn take_due(&mut self, reach_timeout: Duration, now: Duration) -> Vec<Slot> {
        let timeouts = self.write_timeouts(reach_timeout);
        let late: Vec<_> = timeouts.filter(|(at, _)| *at <= now).collect();
        // By way of the plans, each slot is taken only once.
        late.into_iter().for_each(|(at, slot)| self.plan(slot, at));
        let mut due = Vec::new();
        while let Some((_, slot)) = self.plans.first().copied().filter(|(at, _)| *at <= now) {
            self.plans.pop_first();
            self.get_mut(slot).planned = None;
            due.push(slot);
        }
        due
    }

    /// When a slot may have something to do next.
    pub(super) fn next_due(&self, reach_timeout: Duration) -> Option<Duration> {
        let timeouts = self.write_timeouts(reach_timeout);
        let next = timeouts.chain(self.plans.first().copied());
        next.map(|(at, _)| at).min()
    }

    /// For each slot with unanswered writes, when the oldest of them has waited too long.
    fn write_timeouts(&self, reach_timeout: Duration) -> impl Iterator<Item = (Duration, Slot)> {
        self.writing.iter().filter_map(move |&slot| {
            let writes = self.get(slot)?.writes.unanswered.iter();
            Some((writes.map(|it| it.since).min()? + reach_timeout, slot))
        })
    }

    /// Begins to load the share of a slot into the processor's cache.
    pub(super) fn prefetch(&self, slot: Slot) {
        self.get(slot).into_iter().for_each(prefetch_whole);
    }

    /// The place of a slot in the table. If the slots are evenly spread, as those of a core are,
    /// the first guess is right.
    fn place(&self, slot: Slot) -> Option<usize> {
        let guess = usize::from(slot.number()) * self.slots.len() / usize::from(SLOTS);
        if self.slots.get(guess) == Some(&slot) {
            return Some(guess);
        }
        self.slots.binary_search(&slot).ok()
    }

    /// Whether the core has this slot.
    pub(super) fn has(&self, slot: Slot) -> bool {
        self.place(slot).is_some()
    }

    /// This host's part in a slot, unless the slot belongs to another core.
    pub(super) fn get(&self, slot: Slot) -> Option<&Share> {
        self.place(slot).map(|place| &self.shares[place])
    }

    /// The same, to change it. The core must have the slot.
    pub(super) fn get_mut(&mut self, slot: Slot) -> &mut Share {
        let place = self.place(slot).expect("the core has the slot");
        &mut self.shares[place]
    }

    /// Whether this host serves a slot.
    pub(super) fn is_served(&self, slot: Slot) -> bool {
        self.served.contains(slot)
    }

    /// Changes the role of this host in a slot, which the core must have.
    pub(super) fn set_role(&mut self, slot: Slot, role: Role) {
        let share = self.get_mut(slot);
        (share.role, share.unlike) = (role, 0);
        self.served.set(slot, role == Role::Serving);
    }

    /// All slots with this host's part in each.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Slot, &Share)> {
        self.slots.iter().copied().zip(&self.shares)
    }

    /// The slots in whose shares `is_meant` finds something.
    pub(super) fn select(&self, is_meant: impl Fn(&Share) -> bool) -> Vec<Slot> {
        let meant = self.iter().filter(|(_, share)| is_meant(share));
        meant.map(|(slot, _)| slot).collect()
    }
}

/// This host's part in one slot.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Share {
    /// Changed only by [`Slots::set_role`].
    pub(super) role: Role,
    /// Whether the ring names this host for the slot.
    pub(super) is_named: bool,
    /// The host whose records a holder stores.
    pub(super) follows: Option<Followed>,
    /// The host that is nearest to the slot, if another host has named it.
    pub(super) nearest: Option<NodeName>,
    /// Whether the followed host was asked whether it serves, and has not answered.
    pub(super) is_doubted: bool,
    /// Whether the followed host was offered this copy, and has not answered.
    pub(super) is_offered: bool,
    /// Whether this host leaves, and the next serving host has not said that it has all records.
    pub(super) is_owing: bool,
    /// Whether this host leaves, and some host that should have a copy may lack records.
    pub(super) is_needed: bool,
    /// Grows with each exchange, when the followed host asks to store or compare records, and when
    /// this host stops following. It tells late answers from awaited ones.
    pub(super) round: Unhashed<u32>,
    /// Comparisons in a row that found a difference, or offers of this copy that may have done so,
    /// and when a serving host may begin another comparison.
    pub(super) unlike: u32,
    pub(super) rest_until: Option<Duration>,
    /// Claims that were refused in a row.
    pub(super) refused: u32,
    /// The time in [`Slots::plans`].
    planned: Option<Duration>,
    /// When to look after the slot again.
    pub(super) due: Option<Duration>,
    /// When a serving host compares the copies again, and when a holder whose copy was not compared
    /// asks whether it is still needed.
    pub(super) compare_at: Option<Duration>,
    /// The exchanges in progress: of a claim, or with the holders of the copies.
    pub(super) talks: BTreeMap<NodeName, Talk>,
    /// Holders whose copies are equal to this one, apart from the writes in progress.
    pub(super) level: BTreeSet<NodeName>,
    /// Copies of other hosts whose records this one has as well or in a newer version, by their
    /// digests.
    pub(super) outdone: BTreeMap<NodeName, u64>,
    pub(super) writes: Writes,
    /// The last lsn of the records that this host has taken from others when it began to serve.
    pub(super) taken: Option<Lsn>,
    /// Answers that wait until this host's disk has everything that was appended before.
    pub(super) owed: VecDeque<Owed>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) enum Role {
    /// Stores records for the serving host.
    #[default]
    Holder,
    /// Wants to serve, and waits for the answers to its claim.
    Claiming,
    /// Answers clients.
    Serving,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Followed {
    pub(super) host: NodeName,
    /// The distance from the slot to the host.
    pub(super) distance: Id,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Owed {
    pub(super) lsn: Lsn,
    pub(super) host: NodeName,
    pub(super) to: Unhashed<ReplyTo>,
    pub(super) answer: OwedAnswer,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum OwedAnswer {
    Held { at_ms: u64 },
    Compared { digest: u64, at_ms: u64 },
    Stored { number: u64 },
}

impl Share {
    /// The host that this one follows.
    #[must_use]
    pub fn followed(&self) -> Option<&NodeName> {
        self.follows.as_ref().map(|followed| &followed.host)
    }

    /// Whether this host follows another one.
    pub(super) fn is_following(&self, host: &NodeName) -> bool {
        self.followed() == Some(host)
    }

    /// The requests whose answers wait for this host's disk.
    pub fn owed(&self) -> impl Iterator<Item = ReplyTo> {
        self.owed.iter().map(|owed| owed.to.0)
    }

    /// Whether this host waits for an answer with this number.
    #[must_use]
    pub fn is_awaited(&self, from: &NodeName, round: u32) -> bool {
        match self.role {
            Role::Holder => self.is_following(from) && round == self.round.0,
            Role::Claiming | Role::Serving => {
                let talk = self.talks.get(from);
                talk.is_some_and(|talk| talk.round.0 == round)
            }
        }
    }

    /// Follows no host any more, and ignores its answers to earlier offers. The next comparison
    /// comes earlier then.
    pub(super) fn unfollow(&mut self) {
        self.follows = None;
        self.round.0 += 1;
        (self.is_offered, self.unlike) = (false, 0);
        self.compare_at = None;
        if std::mem::take(&mut self.is_doubted) {
            self.due = None;
        }
    }

    /// Plans to offer this copy again. The serving host may lack some of its records, and the link
    /// to it may break while it takes them.
    pub(super) fn offer_again(&mut self, now: Duration) {
        let again = now + RETRY * (1 << self.unlike.min(OFFER_DOUBLINGS));
        self.unlike += 1;
        self.compare_at = Some(self.compare_at.map_or(again, |at| at.min(again)));
    }

    /// Whether this host's disk has all records that came from other hosts.
    pub(super) fn has_committed(&self, committed: Lsn) -> bool {
        self.taken <= Some(committed)
    }

    /// Whether something waits until this host's disk has more than the records up to `committed`.
    pub(super) fn is_waiting(&self, committed: Lsn) -> bool {
        let owed = self.owed.back().map(|owed| owed.lsn);
        let write = self.writes.unanswered.last().map(|write| write.lsn);
        let mut talks = self.talks.values();
        owed.max(write) > Some(committed) || talks.any(|talk| talk.stage == Stage::Syncing)
    }

    /// Whether the copies are equal to those of all `holders`, and no exchange is in progress.
    pub(super) fn is_settled(&self, holders: &[NodeName]) -> bool {
        self.talks.is_empty()
            && self.rest_until.is_none()
            && self.level.len() == holders.len()
            && holders.iter().all(|host| self.level.contains(host))
    }

    /// Whether a holder's copy was compared, and it has confirmed the answered writes with numbers
    /// up to `upto`.
    pub(super) fn is_up_to_date(&self, host: &NodeName, upto: u64) -> bool {
        self.level.contains(host) && !self.writes.is_lagging(host, upto)
    }

    /// Whether the ring names this host for the slot, and it does not serve yet.
    pub(super) fn is_unserved(&self) -> bool {
        self.is_named && self.role != Role::Serving
    }

    /// Whether there may be something to do after a change of the ring.
    pub(super) const fn is_of_interest(&self) -> bool {
        self.is_named || !matches!(self.role, Role::Holder) || self.compare_at.is_none()
    }

    /// Whether the loss of a host may change anything.
    pub(super) fn depends_on(&self, host: &NodeName) -> bool {
        self.is_following(host)
            || self.talks.contains_key(host)
            || self.level.contains(host)
            || !self.writes.is_empty()
            || self.owed.iter().any(|owed| owed.host == *host)
    }

    /// When there is something to do next, if no message comes before. [`Slots`] knows the timeouts
    /// of writes.
    pub(super) fn next_due(&self, reach_timeout: Duration) -> Option<Duration> {
        let talks = self.talks.values();
        let talks = talks.filter_map(|talk| talk.until(reach_timeout));
        let others = [self.due, self.compare_at, self.rest_until];
        talks.chain(others.into_iter().flatten()).min()
    }

    /// Begins an exchange with a host, in place of an earlier one.
    pub(super) fn begin(&mut self, host: &NodeName, mut talk: Talk) {
        self.round.0 += 1;
        talk.round = self.round;
        self.talks.insert(host.clone(), talk);
    }
}

/// The number of a request, or where its answer goes. Hashes leave it out, because it depends on
/// all earlier requests. The explorer hashes whether the answer is awaited instead.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Unhashed<T>(pub(super) T);

impl<T> Hash for Unhashed<T> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// The least time between two looks at all slots for what is due.
pub(super) const LOOK_PAUSE: Duration = Duration::from_millis(20);

/// The pause before the next offer of a copy doubles up to this many times.
const OFFER_DOUBLINGS: u32 = 7;
