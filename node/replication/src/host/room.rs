//! Whether this host's disk is full, which other hosts could serve in its place, and which of them are full.
//!
//! `writable` keeps a host with a full or hung disk from giving up its slots while too few others can write. `refusers`
//! keeps an owner from taking a value that no majority can store, which would block the slot's reads and deletes.
//! `overfull` keeps it from adding data long before a replica has to refuse any.
//! `node/replication/src/replica/disk.rs` asks the other hosts, and acts on their answers.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::peer::NodeName;
use proto::slot::Slot;

use crate::unhashed::Unhashed;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Room {
    /// When the disk was last seen full, unless it has had room for long enough since.
    full_at: Option<Duration>,
    /// The hosts that have said that their disks work and have room, and when they last did.
    writable: BTreeMap<NodeName, Unhashed<Duration>>,
    /// The hosts that have refused records, until they say that they have room.
    refusers: BTreeMap<NodeName, Refuser>,
    /// The hosts whose values exceed their limit of memory, each with a slot about which it can be asked again.
    pub(crate) overfull: BTreeMap<NodeName, Slot>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Refuser {
    /// A slot that it has refused. The shard of that slot is the one to ask.
    slot: Slot,
    /// Whether it has said that it has no room. A refusal can have other reasons.
    is_full: bool,
}

impl Room {
    /// Whether this host leaves its slots to others, if enough of them have room.
    pub(crate) const fn is_lacking(&self) -> bool {
        self.full_at.is_some()
    }

    pub(crate) fn is_writable(&self, host: &NodeName) -> bool {
        self.writable.contains_key(host)
    }

    /// Notes the state of this host's disk. Returns whether it has just become full.
    pub(crate) fn note_own(&mut self, is_full: bool, now: Duration) -> bool {
        if !is_full && self.full_at.is_some_and(|at| now >= at + ROOM_TIME) {
            self.full_at = None;
        }
        is_full && self.full_at.replace(now).is_none()
    }

    /// Notes whether another host has room. Returns whether it has just become writable.
    pub(crate) fn note_other(&mut self, host: &NodeName, has_room: bool, now: Duration) -> bool {
        if !has_room {
            self.writable.remove(host);
        }
        has_room && self.writable.insert(host.clone(), Unhashed(now)).is_none()
    }

    /// A host has refused records of a slot. Returns whether that is news.
    pub(crate) fn note_refusal(&mut self, host: &NodeName, slot: Slot) -> bool {
        let is_new = !self.refusers.contains_key(host);
        if is_new {
            let is_full = false;
            self.refusers
                .insert(host.clone(), Refuser { slot, is_full });
        }
        is_new
    }

    /// Takes the answer of a host about its room. A host with room is a refuser no longer. A full one stays a refuser,
    /// so that it is asked again until it has room.
    pub(crate) fn judge(&mut self, host: &NodeName, is_full: bool) {
        match self.refusers.get_mut(host) {
            Some(refuser) if is_full => refuser.is_full = true,
            _ => drop(self.refusers.remove(host)),
        }
    }

    #[inline]
    pub(crate) fn has_refusers(&self) -> bool {
        !self.refusers.is_empty()
    }

    /// The hosts to ask for room, each with the slot of the question.
    pub(crate) fn refusers(&self) -> Vec<(NodeName, Slot)> {
        Vec::from_iter(
            self.refusers
                .iter()
                .map(|(host, it)| (host.clone(), it.slot)),
        )
    }

    pub(crate) fn is_full(&self, host: &NodeName) -> bool {
        self.refusers.get(host).is_some_and(|it| it.is_full)
    }

    /// Forgets the hosts that have stopped answering. Their disks may have blocked them.
    pub(crate) fn expire_others(&mut self, now: Duration) {
        self.writable.retain(|_, at| now < at.0 + ANSWER_LIFETIME);
    }

    /// Call this when this host stops asking for room. Otherwise it could later give up its slots on old answers.
    pub(crate) fn forget_others(&mut self) {
        self.writable.clear();
    }
}

/// This is less than the time from a late disk to a hung one. So a neighbour whose disk has stalled together with this
/// one no longer counts as writable when this host decides whether to step aside.
const ANSWER_LIFETIME: Duration = Duration::from_millis(1_500);
/// A full host takes its slots back when it has had room for so long. Compaction may free a segment
/// that is full again at once.
const ROOM_TIME: Duration = Duration::from_secs(3);
