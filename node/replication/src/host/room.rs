//! Whether this host's disk is full, and which other hosts could serve in its place.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::peer::NodeName;

use crate::unhashed::Unhashed;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Room {
    /// When the disk was last seen full, unless it has had room for long enough since.
    full_at: Option<Duration>,
    /// The hosts that have said that their disks work and have room, and when they last did.
    writable: BTreeMap<NodeName, Unhashed<Duration>>,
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

    /// Notes whether another host has room. Returns whether this host can now use it.
    pub(crate) fn note_other(&mut self, host: &NodeName, has_room: bool, now: Duration) -> bool {
        if !has_room {
            self.writable.remove(host);
        }
        has_room && self.writable.insert(host.clone(), Unhashed(now)).is_none()
    }

    /// Forgets the hosts that have stopped answering. Their disks may have blocked them.
    pub(crate) fn expire_others(&mut self, now: Duration) {
        self.writable.retain(|_, at| now < at.0 + ANSWER_LIFETIME);
    }

    /// This host asks no longer, so the answers become old.
    pub(crate) fn forget_others(&mut self) {
        self.writable.clear();
    }
}

/// Less than the time from a late disk to a hanging one.
const ANSWER_LIFETIME: Duration = Duration::from_millis(1_500);
/// A full host takes its slots back when it has had room for so long. Compaction may free a segment
/// that is full again at once.
const ROOM_TIME: Duration = Duration::from_secs(3);
