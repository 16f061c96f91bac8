//! This host's disk is full or hangs: it finds out which other hosts can write, and steps aside if
//! they are enough. If the others are full instead, it takes no values that they cannot copy.
//!
//! Every commit needs the owner's own disk, so its slots complete no write while that disk hangs. To *step aside* is to
//! hand them to other hosts. The host asks first, because a hand-over to hosts that cannot write helps no client
//! (docs/design/failover.md#a-disk-that-hangs).
//!
//! A *refuser* is a host that has refused records. A refusal can have other reasons than a full disk, so the refuser
//! counts as full only when it says so. `Request::HasRoom` serves both questions.
//!
//! An *overfull* replica refuses nothing yet. It tells its owners in time that its values exceed `memory_max`.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::message::copies::Request;
use proto::peer::NodeName;
use proto::slot::Slot;
use proto::time::Now;

use super::Replica;
use crate::claim::group::Group;
use crate::copies::Copies;
use crate::host::Host;
use crate::host::hang::DiskState;
use crate::host::reach::RECHECK_PAUSE;

impl Replica {
    /// The time without progress after which a disk hangs.
    #[must_use]
    pub fn hang_timeout(&self) -> Duration {
        (self.host.config.reach_timeout * HANG_FACTOR).max(HANG_TIMEOUT_MIN)
    }

    /// The state that was last passed to [`Replica::handle_disk_state`].
    #[inline]
    #[must_use]
    pub const fn disk_state(&self) -> DiskState {
        self.host.hang.disk()
    }

    /// Whether the disk has hung, and has not worked for long enough since.
    #[inline]
    #[must_use]
    pub fn is_disk_hung(&self) -> bool {
        self.host.hang.has_hung()
    }

    /// Whether so many hosts of a slot's group are full that no majority could store a value. This host would
    /// keep it alone, and could then confirm neither reads nor deletes of the slot.
    #[inline]
    pub fn lacks_room(&self, slot: impl FnOnce() -> Slot) -> bool {
        self.host.room.has_refusers() && self.is_group_full(slot())
    }

    /// A host of a slot's group whose values exceed its limit, so that the slot must take no more data.
    #[inline]
    pub fn overfull_replica(&self, slot: impl FnOnce() -> Slot) -> Option<&NodeName> {
        match self.host.room.overfull.is_empty() {
            true => None,
            false => self.find_overfull(slot()),
        }
    }

    /// Leaves this host's slots to others until its log has had room for a while.
    ///
    /// Call this also at a start on a full file system. The log may reuse its segments, and so notice nothing. But if
    /// the file system copies on write, a later batch fails, and the outcomes of its writes would be unknown.
    #[cold]
    pub fn note_full_disk(&mut self, copies: &impl Copies, now: Now) {
        if self.protocol().logs_memberships() && self.host.room.note_own(true, now.mono) {
            self.recheck_now(copies, now);
        }
    }

    /// Call this when the progress of the disk changes.
    #[cold]
    pub fn handle_disk_state(&mut self, disk: DiskState, copies: &mut impl Copies, now: Now) {
        self.host.hang.note(disk, now.mono);
        // Both calls read the new state. The neighbours are asked as soon as the disk is late, so their answers are
        // usually there when it hangs. Otherwise `take_room` decides.
        self.recheck_now(copies, now);
        self.judge_hang(copies, now);
    }

    #[cold]
    fn is_group_full(&self, slot: Slot) -> bool {
        let Host { room, reach, .. } = &self.host;
        self.group_of(slot).is_some_and(|group| {
            let can_store = |it: &NodeName| !room.is_full(it) && !reach.is_away(slot, it);
            // Hosts that are only away are no lack of room, so at least one replica has to be full.
            self.places()
                .replicas(slot)
                .iter()
                .any(|it| room.is_full(it))
                && !group.is_majority(self.host.name(), can_store)
        })
    }

    /// Only the group counts. Another host refuses the records that do not fit, and no majority needs it.
    #[cold]
    fn find_overfull(&self, slot: Slot) -> Option<&NodeName> {
        let mut hosts = self.group_of(slot)?.groups().flatten();
        hosts.find(|it| self.host.room.overfull.contains_key(*it))
    }

    fn group_of(&self, slot: Slot) -> Option<&Group> {
        self.slots.get(slot)?.leadership.group()
    }

    /// Asks a host that has refused records whether it is full. Only its first refusal does so, and `recheck_disk`
    /// repeats the question.
    pub(super) fn note_refusal(&mut self, host: &NodeName, slot: Slot, now: Now) {
        if !self.protocol().writes_need_majority() {
            return;
        }
        // The host may have a new disk, and then takes its own slots for new ones, which get less memory.
        let is_missed = |group: &Group| group.membership.names(host) && !group.counts(host);
        if self.group_of(slot).is_some_and(is_missed) {
            self.host.ask(host, slot, None, Request::InGroup);
        }
        if self.host.room.note_refusal(host, slot) {
            self.host.ask(host, slot, None, Request::HasRoom);
            self.plan_recheck(now);
        }
    }

    /// Takes [`Response::Overfull`](proto::message::copies::Response::Overfull).
    pub(super) fn take_overfull(
        &mut self,
        from: &NodeName,
        slot: Slot,
        is_overfull: bool,
        now: Now,
    ) {
        if is_overfull {
            self.host.room.overfull.insert(from.clone(), slot);
            self.plan_recheck(now);
        } else {
            self.host.room.overfull.remove(from);
        }
    }

    fn plan_recheck(&mut self, now: Now) {
        self.recheck_at.get_or_insert(now.mono + RECHECK_PAUSE);
        self.wake_by(self.recheck_at);
    }

    /// Makes the periodic check of hosts and disks due, and runs it.
    fn recheck_now(&mut self, copies: &dyn Copies, now: Now) {
        self.recheck_at = Some(now.mono);
        self.recheck_hosts(copies, now);
        self.wake_by(self.recheck_at);
    }

    /// Notices that the disk has recovered. Until then, asks the neighbours about their disks. It also asks the
    /// refusers and the overfull hosts again.
    pub(super) fn recheck_disk(&mut self, copies: &dyn Copies, now: Now) {
        let host = &mut self.host;
        // A recovery takes time without trouble, and no event marks its end. So the own disk is noted again first, and
        // the steps below stop the checks and the questions if it has recovered.
        if host.room.is_lacking() {
            host.room.note_own(copies.is_full(), now.mono);
        }
        host.hang.note(host.hang.disk(), now.mono);
        // A host that is down must not stop the writes. It tells again when it is back.
        host.room.overfull.retain(|it, _| !host.reach.is_lost(it));
        let has_questions = host.room.has_refusers() || !host.room.overfull.is_empty();
        if host.room.is_lacking() || host.hang.has_incident() || has_questions {
            self.recheck_at = Some(now.mono + RECHECK_PAUSE);
        }
        for (replica, slot) in host.room.overfull.clone() {
            host.ask(&replica, slot, None, Request::IsOverfull);
        }
        for (refuser, slot) in host.room.refusers() {
            host.ask(&refuser, slot, None, Request::HasRoom);
        }
        // The question is not about a slot, but every request names one. Any slot of this shard will do.
        match self.slots.iter().next().filter(|_| host.seeks_deputies()) {
            Some((slot, _)) => BTreeSet::from_iter(host.placement.neighbours().cloned())
                .iter()
                .for_each(|it| host.ask(it, slot, None, Request::HasRoom)),
            None => host.room.forget_others(),
        }
    }

    /// Takes the answer to [`Request::HasRoom`].
    pub(super) fn take_room(
        &mut self,
        from: &NodeName,
        has_room: bool,
        copies: &mut impl Copies,
        now: Now,
    ) {
        let host = &mut self.host;
        host.room.judge(from, !has_room);
        // An answer is kept only while this host asks, or it could be old when it is needed. The slots take a step only
        // if the answer adds a possible deputy, and if this host is giving them up.
        if host.seeks_deputies()
            && host.room.note_other(from, has_room, now.mono)
            && host.gives_up_slots()
        {
            // Writes fail here until their slots are handed over, so these steps cannot wait in the backlog.
            self.advance_all_now(copies, now);
        }
        // The disk may hang already, and with this answer enough hosts may be writable for this one to step aside.
        self.judge_hang(copies, now);
    }

    /// Steps aside if the disk hangs, and enough other hosts can write.
    fn judge_hang(&mut self, copies: &mut impl Copies, now: Now) {
        let host = &mut self.host;
        if host.hang.disk() != DiskState::Hung || host.hang.is_aside() {
            return;
        }
        // Old answers must not count, because the disks of those hosts may have stalled together with this one.
        host.room.expire_others(now.mono);
        let others = BTreeSet::from_iter(host.placement.neighbours());
        let able = others.iter().filter(|it| host.room.is_writable(it)).count();
        // A group has `copies` hosts, unless this host and its neighbours are fewer.
        if host.are_enough(able, host.placement.copies.min(1 + others.len())) {
            // This comes first, because the slots refuse requests and hand over only if this host is aside.
            self.host.hang.step_aside(now.mono);
            // Other owners must not wait for acknowledgements that need this disk.
            self.refuse_receipts(copies.committed(), copies);
            // The slots that wait for the disk refuse their requests, and return their credit.
            self.handle_committed(copies, now);
            self.advance_all_now(copies, now);
        }
    }
}

/// A disk hangs after so many times `reach_timeout`, and after this time at the earliest.
const HANG_FACTOR: u32 = 6;
const HANG_TIMEOUT_MIN: Duration = Duration::from_secs(3);
