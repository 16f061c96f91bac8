//! The part of the serving host: it sends writes to the holders of copies, counts the hosts that
//! have a write on their disks, and makes the copies equal.
//!
//! Two hosts compare digests first. If these differ, the asking host lists the records of the other
//! one, fetches the newer ones, and sends those that the other one lacks.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use proto::key::Key;
use proto::message::copies::{Ask, Copied, Reply};
use proto::peer::NodeName;
use proto::planted::{self, Bug};
use proto::slot::Slot;
use proto::time::Now;

use super::message::{copy_of, record_of};
use super::records::{between, digest, digest_to_offer, fetch, newer};
use super::share::{Followed, Share};
use super::talk::{Stage, Talk};
use super::writes::Write;
use super::{Copies, CopiesReport, PUSHED, Replica, ReplicaOutput, Role};
use crate::mail::SharedView;
use crate::store::record::Record;
use crate::wal::names::Lsn;

impl Replica {
    /// Sends a write to the holders. This host serves the slot, and has appended the record with
    /// this lsn. Ends in a [`ReplicaOutput::Stored`] or [`ReplicaOutput::Unknown`].
    pub fn write(
        &mut self,
        slot: Slot,
        record: &Record<'_>,
        lsn: Lsn,
        copies: &impl Copies,
        now: Now,
    ) {
        self.number += 1;
        let (member, number) = (self.places.member_number(slot), self.number);
        // A host that is being compared gets the writes that come meanwhile, even if it is away.
        let mut hosts = self.places.holders(slot).to_vec();
        let talks = &self.slots.get_mut(slot).talks;
        hosts.retain(|host| !self.reach.is_away(host) || talks.contains_key(host));
        for host in &hosts {
            let records = vec![copy_of(record)];
            let ask = Ask::Store {
                member,
                number,
                records,
            };
            self.ask(host, slot, ask);
        }
        self.slots.get_mut(slot).writes.unanswered.push(Write {
            number,
            lsn,
            key: record.key,
            since: now.mono,
            asked: hosts,
            confirmed: Vec::new(),
        });
        self.waiting.insert(slot);
        self.expect(now.mono + self.config.reach_timeout);
        self.answer_writes(slot, copies);
    }

    /// The state of all copies.
    #[must_use]
    pub fn report(&self, copies: &impl Copies) -> CopiesReport {
        let mut report = CopiesReport {
            unserved: self.unserved as u64,
            ..CopiesReport::default()
        };
        for (slot, share) in self.slots.iter() {
            report.leaving += u64::from(share.is_needed);
            if share.role == Role::Serving {
                let holders = self.places.holders(slot);
                // A host that should have no copy may have newer records. They count on the disk.
                let is_asking = share.talks.values().any(|talk| talk.is_spare)
                    || !share.has_committed(copies.committed());
                let are_level = !is_asking && holders.iter().all(|host| share.level.contains(host));
                report.served += 1;
                report.lacking += u64::from(!are_level);
                report.misplaced += u64::from(!share.is_named);
            } else if (share.follows.is_none() || share.is_offered) && !self.is_leaving {
                report.loose += u64::from(copies.has_records(slot));
            }
        }
        report
    }

    /// The number of slots that a view names this host for, and that it does not serve.
    #[must_use]
    pub fn count_unserved(&self, view: &SharedView) -> u64 {
        let is_unserved = |slot: Slot, share: &Share| {
            share.role != Role::Serving && view.owner_of(&slot.position()).is_some()
        };
        let unserved = self.slots.iter();
        unserved
            .filter(|(slot, share)| is_unserved(*slot, share))
            .count() as u64
    }

    /// Compares all copies now.
    pub fn compare_all(&mut self, now: Now) {
        for slot in self.slots.select(|share| share.role == Role::Serving) {
            self.slots.get_mut(slot).compare_at = Some(now.mono);
            self.plan(slot, now.mono);
        }
    }

    /// Whether no other host should have a copy of a slot now.
    #[must_use]
    pub fn is_single(&self, slot: Slot) -> bool {
        self.config.copies < 2 || self.places.holders(slot).is_empty()
    }

    /// Whether no write waits for other hosts.
    #[must_use]
    pub fn is_quiet(&self) -> bool {
        self.slots.is_quiet()
    }

    /// The last write of a key, up to `upto`, that not enough hosts have confirmed.
    #[must_use]
    pub fn unconfirmed(&self, slot: Slot, key: &Key, upto: Lsn) -> Option<Lsn> {
        let writes = self.slots.get(slot)?.writes.unanswered.iter().rev();
        let mut meant = writes.filter(|write| write.key == *key && write.lsn <= upto);
        meant.next().map(|write| write.lsn)
    }

    /// Answers the writes that enough hosts have, and notes whether the slot has others left.
    pub(super) fn answer_writes(&mut self, slot: Slot, copies: &impl Copies) {
        if self.slots.get(slot).is_none_or(|it| it.writes.is_empty()) {
            return;
        }
        let (holders, reach) = (self.places.holders(slot), &self.reach);
        let holders = holders.iter().filter(|host| !reach.is_away(host));
        let needed = self.config.write_quorum.min(1 + holders.clone().count());
        let least = self.config.write_quorum_min;
        let committed = copies.committed();
        self.slots.get_mut(slot).writes.answer(|write| {
            let others = holders.clone().filter(|it| write.confirmed.contains(it));
            let hosts = 1 + match planted::is(Bug::SurplusCounted) {
                true => write.confirmed.len(),
                false => others.count(),
            };
            let is_stored = write.lsn <= committed && hosts >= needed;
            let lsn = write.lsn;
            if is_stored {
                self.outputs.push_back(if hosts < least {
                    ReplicaOutput::Unknown { lsn }
                } else {
                    ReplicaOutput::Stored { lsn, hosts }
                });
            }
            is_stored
        });
        self.slots.note_writes(slot);
    }

    /// The hosts that have not answered in one of these slots for too long.
    pub(super) fn silent(&mut self, slots: &[Slot], now: Now) -> BTreeSet<NodeName> {
        let patience = self.config.reach_timeout;
        let mut silent = BTreeSet::new();
        for &slot in slots {
            let holders = self.holders_in_reach(slot);
            let share = self.slots.get_mut(slot);
            let late = share.writes.unanswered.iter_mut();
            for write in late.filter(|write| write.since + patience <= now.mono) {
                let missing = holders.iter().filter(|it| !write.confirmed.contains(it));
                if missing.clone().next().is_none() {
                    write.since = now.mono;
                }
                silent.extend(missing.cloned());
            }
            for (host, talk) in &mut share.talks {
                let answered_at = self.reach.claim_answered_at(host);
                if let (Stage::Claimed { .. }, Some(at)) = (&talk.stage, answered_at) {
                    // A busy host answers one claim after the other.
                    talk.since = talk.since.max(at);
                }
                if talk.until(patience).is_some_and(|at| at <= now.mono) {
                    silent.insert(host.clone());
                }
            }
            let is_doubted = share.is_doubted && share.due.is_some_and(|at| at <= now.mono);
            let followed = share.follows.iter().filter(|_| is_doubted);
            silent.extend(followed.map(|followed| followed.host.clone()));
        }
        silent
    }

    /// Whether enough hosts are in reach for a write.
    #[must_use]
    #[inline(always)]
    pub fn may_write(&self, slot: impl FnOnce() -> Slot) -> bool {
        let needed = self.config.write_quorum_min;
        needed <= 1 || self.holders_in_reach(slot()).len() + 1 >= needed
    }

    fn holders_in_reach(&self, slot: Slot) -> Vec<NodeName> {
        let mut holders = self.places.holders(slot).to_vec();
        holders.retain(|host| !self.reach.is_away(host));
        holders
    }

    /// Gives up the lost hosts that have not come back in time. Other hosts get copies in their
    /// place, for a few slots at a time, so that enough time is left for clients.
    pub(super) fn replace_lost(&mut self, copies: &mut impl Copies, now: Now) {
        if !self.places.give_up_overdue(now.mono) {
            return;
        }
        let time = (self.config.repair_delay / REPAIR_SHARE).min(REPAIR_TIME_MAX);
        let portion = time / REPAIR_PORTIONS;
        let may_wait = |share: &Share| share.role == Role::Serving && share.writes.is_empty();
        for slot in self.slots.select(may_wait) {
            let holders = self.places.holders(slot);
            let level = &self.slots.get_mut(slot).level;
            if holders.iter().all(|host| level.contains(host)) {
                continue;
            }
            let number = u32::from(slot.number()) % REPAIR_PORTIONS;
            self.slots.get_mut(slot).rest_until = Some(now.mono + portion * number);
        }
        self.look_after_all(copies, now);
    }

    /// Tries to reach the hosts that are away, each with the comparison of one slot. Forgets those
    /// that should have no copy.
    pub(super) fn try_away_again(&mut self, copies: &mut impl Copies, now: Now) {
        let retries = self.reach.take_retries(now.mono);
        if retries.is_empty() {
            return;
        }
        let serving = self.slots.select(|it| it.role == Role::Serving);
        for host in retries {
            let mut slots = serving.iter();
            if let Some(slot) = slots.find(|slot| self.places.holders(**slot).contains(&host)) {
                self.talk_to(*slot, &host, false, copies);
                self.look_after(*slot, copies, now);
            } else {
                self.reach.forget(&host);
            }
        }
    }

    /// Tells the host that the ring names that this one serves, so that it claims the slot. If that
    /// host has begun with other slots, a reminder might cross its claim: it would start over.
    pub(super) fn remind(&mut self, slot: Slot, now: Now) {
        let share = self.slots.get_mut(slot);
        let is_off = planted::is(Bug::NoReminder) || self.reach.is_being_claimed(now.mono);
        if share.role != Role::Serving || share.is_named || is_off {
            return;
        }
        if let Some(host) = self.nearest(slot) {
            self.ask(&host, slot, Ask::Remind);
        }
    }

    /// Begins to compare copies with the holders that are in reach and may lack records.
    pub(super) fn talk_to_holders(&mut self, slot: Slot, copies: &impl Copies, now: Now) {
        let holders = self.places.holders(slot);
        let reach = &self.reach;
        let share = self.slots.get_mut(slot);
        if share.is_settled(&holders) {
            return;
        }
        share.talks.retain(|host, talk| {
            // A host that should have no copy any more may still have newer records.
            talk.is_spare |= !holders.contains(host);
            !talk.is_spare || talk.stage != Stage::Pushing
        });
        share.level.retain(|host| holders.contains(host));
        share.rest_until = share.rest_until.filter(|at| *at > now.mono);
        let may_begin = share.rest_until.is_none();
        for host in holders.iter().filter(|_| may_begin) {
            let has_talk = share.talks.contains_key(host);
            let is_known = share.level.contains(host) || reach.is_away(host);
            // A write that began before the host was a holder waits for it.
            let mut writes = share.writes.unanswered.iter();
            let is_urgent = writes.any(|write| !write.asked.contains(host));
            let may_wait = || !is_urgent && self.places.is_substitute(slot, host);
            if !has_talk && !is_known && !may_wait() {
                share.begin(host, Talk::comparison(copies.appended(), false));
            }
        }
        // This host's disk must have all records that the digest covers.
        let committed = copies.committed();
        for talk in self.slots.get_mut(slot).talks.values_mut() {
            if talk.stage == Stage::Syncing && talk.covers <= committed {
                talk.stage = Stage::Queued;
            }
        }
    }

    /// Compares the copies again: those of the holders if this host serves. Otherwise asks the
    /// followed host, or the one that the ring names, whether this host's copy is still needed.
    pub(super) fn compare_again(&mut self, slot: Slot, copies: &impl Copies, now: Now) {
        let share = self.slots.get_mut(slot);
        if share.role == Role::Serving {
            for host in self.holders_in_reach(slot) {
                if !self.places.is_substitute(slot, &host) {
                    self.talk_to(slot, &host, false, copies);
                }
            }
            return;
        }
        let is_over = share.role == Role::Claiming || share.is_named;
        // A host that leaves must not overlook records that are still on their way to its disk.
        if is_over || self.is_leaving && copies.committed() < copies.appended() {
            return;
        }
        if !copies.has_records(slot) {
            (share.is_owing, share.is_needed) = (false, false);
            return;
        }
        if share.follows.is_none()
            && let Some(host) = self.nearest(slot)
        {
            // It may have a nearer member, which does no harm: its next message tells.
            let distance = self.places.distance(slot, &host, 0);
            let followed = distance.map(|distance| Followed { host, distance });
            self.slots.get_mut(slot).follows = followed;
        }
        let share = self.slots.get_mut(slot);
        if let Some(followed) = share.follows.clone() {
            share.is_offered = true;
            self.offer(slot, &followed.host, copies, now);
        }
    }

    /// Asks a host that this one follows whether it still needs the copy.
    pub(super) fn offer(&mut self, slot: Slot, host: &NodeName, copies: &impl Copies, now: Now) {
        let at_ms = now.wall_ms;
        let digest = digest_to_offer(slot, at_ms, copies);
        let is_gone = self.is_gone;
        let ask = Ask::Spare {
            digest,
            at_ms,
            is_gone,
        };
        self.ask(host, slot, ask);
    }

    /// Begins to compare copies with a host, unless an exchange is in progress.
    pub(super) fn talk_to(
        &mut self,
        slot: Slot,
        host: &NodeName,
        is_spare: bool,
        copies: &impl Copies,
    ) {
        let share = self.slots.get_mut(slot);
        if !share.talks.contains_key(host) {
            share.begin(host, Talk::comparison(copies.appended(), is_spare));
        }
    }

    /// Continues the exchanges of a slot that were queued.
    pub(super) fn leave_queue(&mut self, slot: Slot, copies: &impl Copies, now: Now) {
        let share = self.slots.get_mut(slot);
        let is_claim = share.role == Role::Claiming;
        let queued = share.talks.iter_mut();
        let queued = queued.filter(|(_, talk)| talk.stage == Stage::Queued);
        let hosts: Vec<_> = queued
            .map(|(host, talk)| {
                talk.since = now.mono;
                if !is_claim {
                    (talk.stage, talk.at_ms) = (Stage::Comparing, now.wall_ms);
                }
                host.clone()
            })
            .collect();
        if is_claim {
            hosts.iter().for_each(|host| self.list(host, slot, None));
        } else {
            let ask = Ask::Compare {
                member: self.places.member_number(slot),
                digest: digest(slot, now.wall_ms, copies),
                at_ms: now.wall_ms,
            };
            hosts
                .iter()
                .for_each(|host| self.ask(host, slot, ask.clone()));
        }
        self.plan(slot, now.mono + self.config.reach_timeout);
    }

    /// Continues the exchange with a host after its answer.
    pub(super) fn go_on(
        &mut self,
        from: &NodeName,
        slot: Slot,
        reply: Reply,
        copies: &mut impl Copies,
        now: Now,
    ) {
        let Some(talk) = self.slots.get_mut(slot).talks.get_mut(from) else {
            return;
        };
        talk.since = now.mono;
        match (&mut talk.stage, reply) {
            (
                Stage::Claimed { .. },
                Reply::Held {
                    digest: held,
                    clock,
                },
            ) => {
                copies.observe(clock);
                (talk.stage, talk.held) = (Stage::Syncing, Some(held));
            }
            (Stage::Comparing, Reply::Compared { is_same: true }) => {
                self.slots.get_mut(slot).unlike = 0;
                self.end_talk(from, slot);
            }
            (Stage::Comparing, Reply::Compared { is_same: false }) => {
                let share = self.slots.get_mut(slot);
                share.level.remove(from);
                // Copies that never become equal, for example in a full memory, must not be
                // compared all the time.
                let pauses = 1 << share.unlike.min(UNLIKE_MAX);
                share.unlike += 1;
                share.rest_until = Some(now.mono + UNLIKE_PAUSE * (pauses - 1));
                self.list(from, slot, None);
            }
            (Stage::Listing { after }, Reply::Listed { entries, is_last }) => {
                let last = entries.last().map(|entry| entry.key).filter(|_| !is_last);
                let own = between(slot, (*after, last), talk.at_ms, copies);
                let listed = entries.iter().map(|entry| (entry.key, *entry)).collect();
                talk.lacks.extend(newer(&own, &listed));
                let keys = newer(&listed, &own).collect();
                talk.stage = Stage::Fetching { keys, next: last };
                self.fetch(from, slot, copies, now);
            }
            (Stage::Fetching { .. }, Reply::Fetched { records }) => {
                self.take_records(from, slot, &records, copies, now);
            }
            (Stage::Pushing, Reply::Stored { number: PUSHED }) => {
                self.push(from, slot, copies, now);
            }
            _ => {}
        }
    }

    /// Takes over records that this host lacked.
    fn take_records(
        &mut self,
        from: &NodeName,
        slot: Slot,
        records: &[Copied],
        copies: &mut impl Copies,
        now: Now,
    ) {
        let talk = self.slots.get_mut(slot).talks.get_mut(from);
        let Some(Stage::Fetching { keys, .. }) = talk.map(|talk| &mut talk.stage) else {
            return;
        };
        if records.is_empty() {
            // All that were asked for are gone.
            keys.drain(..keys.len().min(FETCH_KEYS_MAX));
        } else {
            let got: BTreeSet<_> = records.iter().map(|copied| copied.entry.key).collect();
            keys.retain(|key| !got.contains(key));
        }
        for copied in records {
            copies.observe(copied.entry.version.stamp);
            // Without room for the records this host must not serve: it asks again later.
            if copies.apply(&record_of(copied), slot, now).is_err() {
                self.stop(slot);
                return self.postpone(slot, now);
            }
        }
        let share = self.slots.get_mut(slot);
        if !records.is_empty() {
            share.taken = Some(copies.appended());
        }
        if share.role == Role::Serving && !records.is_empty() {
            // The other holders may lack these records.
            share.level.clear();
            let others = share.talks.iter_mut().filter(|(host, _)| *host != from);
            others.for_each(|(_, talk)| talk.is_outdated = true);
            self.queue.pace(records, self.config.repair_rate, now.mono);
        }
        self.fetch(from, slot, copies, now);
    }

    fn list(&mut self, from: &NodeName, slot: Slot, after: Option<Key>) {
        if let Some(talk) = self.slots.get_mut(slot).talks.get_mut(from) {
            talk.stage = Stage::Listing { after };
            let at_ms = talk.at_ms;
            self.ask(from, slot, Ask::List { after, at_ms });
        }
    }

    /// Asks for the next records, or goes on if there are none.
    fn fetch(&mut self, from: &NodeName, slot: Slot, copies: &impl Copies, now: Now) {
        let share = self.slots.get_mut(slot);
        let is_claim = share.role == Role::Claiming;
        let Some(talk) = share.talks.get_mut(from) else {
            return;
        };
        let Stage::Fetching { keys, next } = &talk.stage else {
            return;
        };
        if !keys.is_empty() {
            let keys = keys.iter().take(FETCH_KEYS_MAX).copied().collect();
            return self.ask(from, slot, Ask::Fetch { keys });
        }
        if let Some(after) = *next {
            return self.list(from, slot, Some(after));
        }
        if is_claim || talk.is_spare {
            return self.end_talk(from, slot);
        }
        self.push(from, slot, copies, now);
    }

    /// Goes on to send records after a rest.
    pub(super) fn end_rest(&mut self, slot: Slot, copies: &impl Copies, now: Now) {
        let talks = self.slots.get_mut(slot).talks.iter();
        let resting = talks.filter(|(_, talk)| talk.stage == Stage::Resting);
        for host in resting.map(|(host, _)| host.clone()).collect::<Vec<_>>() {
            self.push(&host, slot, copies, now);
        }
    }

    /// Sends the next records that the other host lacks. Ends the exchange if there are none.
    fn push(&mut self, from: &NodeName, slot: Slot, copies: &impl Copies, now: Now) {
        let share = self.slots.get_mut(slot);
        let may_rest = share.writes.is_empty();
        let Some(talk) = share.talks.get_mut(from) else {
            return;
        };
        if let Some(at) = self.queue.rests_until(now.mono).filter(|_| may_rest) {
            talk.stage = Stage::Resting;
            return self.plan(slot, at);
        }
        talk.stage = Stage::Pushing;
        let mut lacks = mem::take(&mut talk.lacks);
        let records = fetch(slot, &lacks, copies);
        if records.is_empty() {
            return self.end_talk(from, slot);
        }
        let sent: BTreeSet<_> = records.iter().map(|copied| copied.entry.key).collect();
        lacks.retain(|key| !sent.contains(key));
        talk.lacks = lacks;
        self.queue.pace(&records, self.config.repair_rate, now.mono);
        let (member, number) = (self.places.member_number(slot), PUSHED);
        let ask = Ask::Store {
            member,
            number,
            records,
        };
        self.ask(from, slot, ask);
    }

    fn end_talk(&mut self, from: &NodeName, slot: Slot) {
        let share = self.slots.get_mut(slot);
        let Some(talk) = share.talks.remove(from) else {
            return;
        };
        if share.role == Role::Claiming || talk.is_spare {
            let offered = talk.held.map(|digest| (from.clone(), digest));
            return share.outdone.extend(offered);
        }
        if share.role != Role::Serving {
            return;
        }
        share.writes.confirm_all(from, talk.covers);
        if !talk.is_outdated {
            share.level.insert(from.clone());
        }
    }
}

/// The pause after two comparisons in a row that found a difference. It doubles with each further
/// one.
const UNLIKE_PAUSE: Duration = Duration::from_millis(5);
const UNLIKE_MAX: u32 = 8;

/// The copies of a lost host are replaced within this share of `repair_delay`, but within no more
/// than this time, in so many portions.
const REPAIR_SHARE: u32 = 4;
const REPAIR_TIME_MAX: Duration = Duration::from_secs(4);
const REPAIR_PORTIONS: u32 = 64;

/// The most keys in one request for records.
const FETCH_KEYS_MAX: usize = 1_024;
