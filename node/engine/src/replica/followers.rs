//! The part of a host that does not serve a slot: it stores the records of the host that it
//! follows, checks whether that one still serves, claims the slot when the ring names it, and hands
//! its own records over when it leaves the ring.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::id::Id;
use proto::message::ReplyTo;
use proto::message::copies::{Ask, Copied, Reply};
use proto::peer::{NodeName, Peer};
use proto::planted::{self, Bug};
use proto::slot::Slot;
use proto::time::Now;

use super::message::record_of;
use super::records;
use super::share::{Followed, Owed, OwedAnswer, Role, Unhashed};
use super::talk::{Stage, Talk};
use super::{Copies, HAND_OVER_PAUSE, LOOK_PAUSE, RETRY, Replica, ReplicaOutput};
use crate::wal::names::Lsn;

impl Replica {
    /// Stops to serve, because this host is about to leave the ring: for good, or until it starts
    /// again. See [`Replica::has_handed_over`].
    pub fn retire(&mut self, is_for_good: bool, copies: &impl Copies, now: Now) {
        (self.is_retired, self.is_gone) = (true, is_for_good);
        self.leave(copies, now);
    }

    /// Stops to serve, because this host is in no ring.
    pub(super) fn leave(&mut self, copies: &impl Copies, now: Now) {
        if self.is_leaving {
            return;
        }
        self.is_leaving = true;
        for slot in self.slots.select(|_| true) {
            let was_serving = self.is_serving(slot);
            self.stop(slot);
            let share = self.slots.get_mut(slot);
            share.is_named = false;
            share.is_needed = copies.committed() < copies.appended() || copies.has_records(slot);
            share.is_owing = was_serving && share.is_needed;
            let asks_at = share.is_needed.then_some(now.mono + HAND_OVER_PAUSE);
            share.compare_at = asks_at;
            asks_at.into_iter().for_each(|at| self.plan(slot, at));
        }
        self.unserved = 0;
        self.queue.clear();
        self.tell_leaving();
    }

    /// A host leaves the ring. It serves nothing any more, but still hands over records.
    pub fn handle_leaving(&mut self, host: &NodeName, copies: &mut impl Copies, now: Now) {
        self.left.insert(host.clone());
        for slot in self.slots.select(|_| true) {
            let share = self.slots.get_mut(slot);
            if share.is_following(host) {
                share.unfollow();
            }
            share.level.remove(host);
            if share.role == Role::Serving {
                share.talks.remove(host);
                self.talk_to(slot, host, true, copies);
            } else if share.role == Role::Claiming && !share.talks.contains_key(host) {
                self.ask_for_claim(slot, host, false, copies, now);
            }
            self.look_after(slot, copies, now);
        }
    }

    /// A host has confirmed that it knows that this one leaves.
    pub fn handle_told(&mut self, host: &NodeName) {
        self.untold.remove(host);
    }

    /// Whether all hosts after this one know that it leaves.
    #[must_use]
    pub fn has_told(&self) -> bool {
        self.untold.is_empty()
    }

    /// Whether this host, which has left the ring, may end. If it has left for good, all hosts that
    /// should have copies must have all of its records. Otherwise other hosts must serve what this
    /// one served, or have left the ring as well.
    #[must_use]
    pub fn has_handed_over(&self) -> bool {
        let mut shares = self.slots.iter().map(|(_, share)| share);
        if self.is_gone {
            shares.all(|share| !share.is_needed)
        } else {
            self.is_last() || shares.all(|share| !share.is_owing)
        }
    }

    /// Whether all hosts after this one have left the ring, too.
    fn is_last(&self) -> bool {
        self.places
            .neighbours()
            .all(|host| self.left.contains(host))
    }

    pub(super) fn tell_leaving(&mut self) {
        for to in self.places.neighbours() {
            if self.told.insert(to.clone()) {
                let to = to.clone();
                self.untold.insert(to.clone());
                self.outputs.push_back(ReplicaOutput::Leaving { to });
            }
        }
    }

    /// The host that this one follows, if it is nearer to the slot than the claimant `from`.
    pub(super) fn nearer(&self, slot: Slot, from: &NodeName, distance: &Id) -> Option<NodeName> {
        let share = self.slots.get(slot).filter(|_| !self.is_leaving)?;
        if share.role != Role::Holder {
            let own = self.places.own_distance(slot)?;
            return (own < *distance).then(|| self.places.name.clone());
        }
        let followed = share.follows.as_ref()?;
        (followed.host != *from && followed.distance < *distance).then(|| followed.host.clone())
    }

    /// Whether this host follows one that is nearer to the slot, although the ring does not tell of
    /// that one yet.
    pub(super) fn follows_nearer(&self, slot: Slot) -> bool {
        let followed = self.slots.get(slot).and_then(|it| it.follows.as_ref());
        followed.is_some_and(|it| Some(it.distance) < self.places.own_distance(slot))
    }

    /// Follows a host that wants to serve a slot, unless this one knows a nearer host.
    pub(super) fn take_claim(
        &mut self,
        slot: Slot,
        (from, to): (&NodeName, ReplyTo),
        distance: Id,
        at_ms: u64,
        copies: &mut impl Copies,
        now: Now,
    ) {
        if let Some(host) = self.nearer(slot, from, &distance) {
            self.doubt(slot, copies, now);
            return self.reply(to, Reply::Follows { host });
        }
        self.left.remove(from);
        let share = self.slots.get_mut(slot);
        if share.is_offered {
            // The answer to the offer will be out of date.
            share.offer_again(now.mono);
        }
        let compare_at = match share.role {
            // If the claimant does not serve in the end, another host needs the records.
            Role::Serving => {
                self.reach.note_claim(now.mono);
                Some(now.mono + RETRY)
            }
            Role::Claiming | Role::Holder => share.compare_at,
        };
        // The claimant needs the records that this host is still taking from others, and those of
        // hosts that have left the ring and are still up. Two hosts that leave do not name each
        // other: a claimant would never come to an end.
        let left = self.left.iter().filter(|_| !self.is_leaving);
        let sources = share.talks.keys().chain(left);
        let sources = sources.filter(|host| *host != from);
        for host in sources.cloned().collect::<Vec<_>>() {
            self.reply(to, Reply::Elsewhere { host });
        }
        self.stop(slot);
        let host = from.clone();
        let share = self.slots.get_mut(slot);
        share.follows = Some(Followed { host, distance });
        share.compare_at = compare_at;
        self.owe(slot, from, to, OwedAnswer::Held { at_ms }, copies);
    }

    /// Whether the next host on the ring may serve a slot of this core: this one has not begun to
    /// claim it, and follows no other.
    #[must_use]
    pub fn may_serve(&self, slot: Slot, next: &NodeName) -> bool {
        let share = self.slots.get(slot);
        let share = share.filter(|share| share.role == Role::Holder);
        share.is_some_and(|share| share.follows.is_none() || share.is_following(next))
    }

    /// Asks all hosts in reach for their copies, and to follow this one. A host that has just
    /// joined the ring claims only some slots at the same time, because others still serve the
    /// rest.
    pub(super) fn claim(&mut self, slot: Slot, copies: &mut impl Copies, now: Now) {
        if self.is_new && !self.claims.may_begin(now.mono) {
            self.slots.get_mut(slot).due = Some(now.mono + LOOK_PAUSE);
            return;
        }
        records::take_head_start(copies, now);
        let mut hosts = if planted::is(Bug::ClaimAsksFew) {
            self.places.holders(slot).to_vec()
        } else {
            self.places.hosts_after(slot).cloned().collect()
        };
        let left = self.left.iter();
        let left = left.filter(|_| !planted::is(Bug::LeaverNotAsked));
        let others = self.reminding.iter().chain(left);
        let others = others.filter(|host| !hosts.contains(host));
        let others: BTreeSet<_> = others.cloned().collect();
        hosts.extend(others);
        self.set_role(slot, Role::Claiming);
        self.slots.get_mut(slot).follows = None;
        for host in hosts {
            self.ask_for_claim(slot, &host, false, copies, now);
        }
    }

    /// Chooses the next host from which a claimant takes records. It takes them from one host after
    /// the other and leaves out those with an equal copy, because most hosts have the same records.
    pub(super) fn choose_source(&mut self, slot: Slot, copies: &impl Copies) {
        let share = self.slots.get_mut(slot);
        let mut stages = share.talks.values().map(|talk| &talk.stage);
        let is_busy = stages.any(|stage| *stage == Stage::Queued || stage.is_moving());
        if is_busy || !share.has_committed(copies.committed()) {
            return;
        }
        let is_equal = |talk: &Talk| talk.held == Some(records::digest(slot, talk.at_ms, copies));
        let talks = &mut share.talks;
        let outdone = &mut share.outdone;
        talks.retain(|host, talk| {
            let is_done = |_: &u64| talk.stage == Stage::Syncing && is_equal(talk);
            let equal = talk.held.filter(is_done);
            outdone.extend(equal.map(|digest| (host.clone(), digest)));
            equal.is_none()
        });
        let next = talks.values_mut().find(|talk| talk.stage == Stage::Syncing);
        next.into_iter().for_each(|talk| talk.stage = Stage::Queued);
    }

    /// This core did not run for longer than [`super::ReplicaConfig::pause_max`], so that others
    /// may have begun to serve its slots. Claims these again before it answers anybody.
    pub fn handle_pause(&mut self, copies: &mut impl Copies, now: Now) {
        if !self.places.has_others() || planted::is(Bug::SleeperAnswers) {
            return;
        }
        for slot in self.slots.select(|share| share.role != Role::Holder) {
            self.stop(slot);
            self.look_after(slot, copies, now);
        }
    }

    pub(super) fn ask_for_claim(
        &mut self,
        slot: Slot,
        host: &NodeName,
        is_repeated: bool,
        copies: &impl Copies,
        now: Now,
    ) {
        let talk = Talk::claim(is_repeated, self.is_new, now);
        self.slots.get_mut(slot).begin(host, talk);
        let ask = Ask::Claim {
            member: self.places.member_number(slot),
            clock: copies.stamp(),
            at_ms: now.wall_ms,
        };
        self.ask(host, slot, ask);
    }

    /// Claims the slot again after a pause.
    pub(super) fn postpone(&mut self, slot: Slot, now: Now) {
        let share = self.slots.get_mut(slot);
        let pause = CLAIM_PAUSE_MIN * (1 << share.refused.min(CLAIM_PAUSE_DOUBLINGS));
        share.refused += 1;
        share.due = Some(now.mono + pause);
    }

    /// Becomes a holder that follows no host. The outcomes of the writes in progress are unknown.
    pub(super) fn stop(&mut self, slot: Slot) {
        self.set_role(slot, Role::Holder);
        let share = self.slots.get_mut(slot);
        share.unfollow();
        share.due = None;
        share.talks.clear();
        share.level.clear();
        share.outdone.clear();
        share.rest_until = None;
        let unknown = std::mem::take(&mut share.writes).unanswered;
        self.slots.note_writes(slot);
        let unknown = unknown.into_iter().map(|write| write.lsn);
        self.outputs
            .extend(unknown.map(|lsn| ReplicaOutput::Unknown { lsn }));
    }

    /// Asks the followed host whether it serves the slot, because another host wants to.
    pub(super) fn doubt(&mut self, slot: Slot, copies: &impl Copies, now: Now) {
        let share = self.slots.get_mut(slot);
        let followed = share.follows.as_ref().filter(|_| !share.is_doubted);
        let Some(host) = followed.map(|followed| followed.host.clone()) else {
            return;
        };
        let by = now.mono + self.config.reach_timeout;
        share.is_doubted = true;
        share.due = Some(by);
        self.plan(slot, by);
        self.offer(slot, &host, copies, now);
    }

    /// Asks each followed host about one slot. A host that served only during a cut and has died
    /// may have left its newest records here. Nothing else would tell that it is gone.
    pub(super) fn doubt_followed(&mut self, copies: &impl Copies, now: Now) {
        let mut asked = BTreeMap::new();
        for (slot, share) in self.slots.iter() {
            if let Some(followed) = &share.follows {
                asked.entry(&followed.host).or_insert(slot);
            }
        }
        for slot in asked.into_values().collect::<Vec<_>>() {
            self.doubt(slot, copies, now);
        }
    }

    /// Whether another host may drop its copy. If the copy differs, takes what is newer there.
    pub(super) fn judge_spare(
        &mut self,
        slot: Slot,
        from: &NodeName,
        other: u64,
        at_ms: u64,
        copies: &impl Copies,
        now: Now,
    ) -> Reply {
        if let Some(host) = self.nearer_than_self(slot, from) {
            return Reply::Elsewhere { host };
        }
        let holders = self.places.holders(slot);
        let copies_needed = self.config.copies - 1;
        let share = self.slots.get_mut(slot);
        // The log is hardly ever at rest, so only the records that came from other hosts count.
        // Digests leave out those that are not committed.
        let has_committed = share.has_committed(copies.committed());
        let is_serving = share.role == Role::Serving;
        let is_claiming = share.role == Role::Claiming;
        let is_outdone = share.outdone.get(from) == Some(&other);
        let is_known = is_outdone || other == records::digest(slot, at_ms, copies);
        if !is_known && !planted::is(Bug::LevelForEver) {
            // The copy may be newer: another host may have served the slot meanwhile.
            share.level.remove(from);
        }
        let has_all = is_serving && has_committed && is_known;
        let mut others = holders.iter().filter(|host| *host != from);
        let are_level = others.all(|host| share.is_up_to_date(host, self.number_at_change));
        let is_surplus = is_serving && !holders.contains(from);
        let are_level = is_surplus && has_all && share.writes.is_empty() && are_level;
        let is_released = are_level || planted::is(Bug::ReleaseTooEarly) && has_all;
        if is_surplus && is_released && holders.len() == copies_needed {
            return Reply::Release;
        }
        // A substitute gets no old records yet, but may have newer ones.
        let is_compared = || !is_surplus && !self.places.is_substitute(slot, from);
        if is_serving && !has_all && !is_compared() {
            self.talk_to(slot, from, true, copies);
            let talk = self.slots.get_mut(slot).talks.get_mut(from);
            // An exchange that has begun may have missed records of this copy.
            let talk = talk.filter(|talk| matches!(talk.stage, Stage::Syncing | Stage::Queued));
            talk.into_iter().for_each(|talk| talk.held = Some(other));
        }
        if is_claiming && !is_known && !self.slots.get_mut(slot).talks.contains_key(from) {
            // The other host was out of reach when this one asked for its copy.
            self.ask_for_claim(slot, from, true, copies, now);
        }
        Reply::Keep {
            is_serving: is_serving || is_claiming,
            has_all,
            are_level,
        }
    }

    /// Takes the followed host's answer to `Spare`.
    pub(super) fn take_verdict(&mut self, slot: Slot, reply: Reply, now: Now) {
        let share = self.slots.get_mut(slot);
        (share.is_doubted, share.is_offered) = (false, false);
        match reply {
            Reply::Release => {
                (share.is_owing, share.is_needed) = (false, false);
                // The records of a host that leaves stay on its disk. It may come back.
                if !self.is_leaving {
                    self.outputs.push_back(ReplicaOutput::Drop { slot });
                }
            }
            Reply::Keep {
                is_serving,
                has_all,
                are_level,
            } => {
                share.is_owing &= !has_all;
                share.is_needed &= !are_level;
                if !is_serving {
                    share.unfollow();
                    share.due = None;
                } else if has_all {
                    share.unlike = 0;
                } else {
                    share.offer_again(now.mono);
                }
            }
            Reply::Elsewhere { host } => {
                share.unfollow();
                share.nearest = Some(host);
                share.compare_at = Some(now.mono);
            }
            _ => {}
        }
    }

    /// The host that the ring names for a slot, as far as this one can tell.
    pub(super) fn nearest(&mut self, slot: Slot) -> Option<NodeName> {
        // Another host's word counts only once: it may be out of date.
        let told = self.slots.get_mut(slot).nearest.take();
        let told = told.filter(|host| *host != self.places.name);
        let may_ask = |peer: &Peer| !self.is_leaving || !self.reach.is_away(peer.name());
        let other = || self.places.other(slot, may_ask);
        told.or_else(|| other().map(|peer| peer.name().clone()))
    }

    /// The host that `from` should ask in place of this one, which is not nearest to the slot.
    pub(super) fn nearer_than_self(&self, slot: Slot, from: &NodeName) -> Option<NodeName> {
        let share = self.slots.get(slot)?;
        if share.role != Role::Holder || share.is_named {
            return None;
        }
        let followed = share.follows.as_ref().map(|followed| &followed.host);
        let known = || {
            let other = self.places.other(slot, |_| true)?;
            let distance = slot.position().distance_to(&other.id());
            (Some(distance) < self.places.own_distance(slot)).then(|| other.name())
        };
        let host = followed.filter(|host| *host != from).or_else(known);
        host.filter(|host| *host != from).cloned()
    }

    /// Whether this host stores records for `from`. If it follows another host, it says so.
    pub(super) fn may_store(
        &mut self,
        slot: Slot,
        from: &NodeName,
        to: ReplyTo,
        member: u16,
        now: Now,
    ) -> bool {
        if self.is_leaving {
            self.reply(to, Reply::Failed);
            return false;
        }
        let share = self.slots.get_mut(slot);
        let other = match (&share.role, &share.follows) {
            (Role::Claiming | Role::Serving, _) => Some(&self.places.name),
            (Role::Holder, Some(followed)) if followed.host != *from => Some(&followed.host),
            (Role::Holder, _) => None,
        };
        let other = other.filter(|_| !planted::is(Bug::StoresForAll));
        if let Some(host) = other.cloned() {
            self.reply(to, Reply::Follows { host });
            return false;
        }
        // Perhaps no other host knows of this copy, and `from` stops to serve before it has the
        // records. So this host offers them again soon.
        let soon = now.mono + RETRY;
        if share.is_following(from) && share.is_offered {
            // The answer to the offer will be out of date.
            share.offer_again(now.mono);
        } else if share.is_following(from) && share.unlike == 0 {
            share.compare_at = share.compare_at.filter(|at| *at <= soon);
        } else if !share.is_following(from) {
            let Some(distance) = self.places.distance(slot, from, member) else {
                return false;
            };
            let host = from.clone();
            let before = share.follows.replace(Followed { host, distance });
            share.compare_at = before.is_none().then_some(soon);
        }
        (share.is_doubted, share.is_offered) = (false, false);
        share.round.0 += 1;
        true
    }

    /// Stores records of the followed host.
    pub(super) fn store(
        &mut self,
        slot: Slot,
        (from, to): (&NodeName, ReplyTo),
        number: u64,
        records: &[Copied],
        copies: &mut impl Copies,
        now: Now,
    ) {
        for copied in records {
            copies.observe(copied.entry.version.stamp);
            if copies.apply(&record_of(copied), slot, now).is_err() {
                return self.reply(to, Reply::Failed);
            }
        }
        self.owe(slot, from, to, OwedAnswer::Stored { number }, copies);
    }

    /// Handles the reminder of a host that serves a slot of this one.
    pub(super) fn take_reminder(&mut self, slot: Slot, from: &NodeName, to: ReplyTo) {
        self.reminding.insert(from.clone());
        let share = self.slots.get_mut(slot);
        // The answer of the followed host does not matter any more. While a share is doubted, this
        // host reminds no other one.
        (share.is_doubted, share.due) = (false, None);
        if share.role == Role::Serving && share.is_named {
            self.stop(slot);
        } else if let Some(host) = self.nearer_than_self(slot, from) {
            self.reply(to, Reply::Elsewhere { host });
        }
    }

    /// Refuses the claims of a host that this one follows no longer, and that still wait for this
    /// host's disk. Perhaps only one link has broken: then the claimant is there, and claims again.
    pub(super) fn refuse_owed_claims(&mut self, host: &NodeName) {
        let is_claim =
            |owed: &Owed| owed.host == *host && matches!(owed.answer, OwedAnswer::Held { .. });
        for slot in self.slots.select(|share| share.owed.iter().any(is_claim)) {
            let owed = &mut self.slots.get_mut(slot).owed;
            let refused: Vec<_> = owed
                .iter()
                .filter(|it| is_claim(it))
                .map(|it| it.to.0)
                .collect();
            owed.retain(|it| !is_claim(it));
            for to in refused {
                let host = self.places.name.clone();
                self.reply(to, Reply::Follows { host });
            }
        }
    }

    /// Answers once this host's disk has everything that is appended now.
    pub(super) fn owe(
        &mut self,
        slot: Slot,
        host: &NodeName,
        to: ReplyTo,
        answer: OwedAnswer,
        copies: &impl Copies,
    ) {
        let is_early = match answer {
            OwedAnswer::Stored { .. } => planted::is(Bug::StoredBeforeDisk),
            OwedAnswer::Held { .. } => planted::is(Bug::HeldBeforeDisk),
            OwedAnswer::Compared { .. } => false,
        };
        let owed = Owed {
            lsn: if is_early { Lsn(0) } else { copies.appended() },
            host: host.clone(),
            to: Unhashed(to),
            answer,
        };
        let all = &mut self.slots.get_mut(slot).owed;
        if is_early {
            all.push_front(owed);
        } else {
            all.push_back(owed);
        }
        self.pay(slot, copies);
    }

    pub(super) fn pay(&mut self, slot: Slot, copies: &impl Copies) {
        let committed = copies.committed();
        loop {
            let owed = &mut self.slots.get_mut(slot).owed;
            if owed.front().is_none_or(|owed| owed.lsn > committed) {
                return;
            }
            let Some(owed) = owed.pop_front() else {
                return;
            };
            let reply = match owed.answer {
                OwedAnswer::Held { at_ms } => Reply::Held {
                    digest: records::digest(slot, at_ms, copies),
                    clock: copies.stamp(),
                },
                OwedAnswer::Compared { digest, at_ms } => Reply::Compared {
                    is_same: digest == records::digest(slot, at_ms, copies),
                },
                OwedAnswer::Stored { number } => Reply::Stored { number },
            };
            self.reply(owed.to.0, reply);
        }
    }
}

/// The pause after a claim that was refused. It doubles with each refusal in a row.
const CLAIM_PAUSE_MIN: Duration = Duration::from_millis(50);
const CLAIM_PAUSE_DOUBLINGS: u32 = 4;
