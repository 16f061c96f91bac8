//! The copies of a core's slots, and which host serves each slot.
//!
//! For each slot one host serves: the live host nearest to the slot's position. It keeps copies on
//! the hosts after it. A host that begins to serve first *claims* the slot: each host that it can
//! reach hands over the records that the claimant lacks, and follows it from then on. A host stores
//! records only for the host that it follows, so that two hosts cannot both get answers to writes.
//!
//! `holders` has the part of the serving host, and `followers` that of the hosts with the other
//! copies.
//!
//! After any call that takes `&mut self`, call [`Replica::poll_output`] until it returns `None`,
//! then [`Replica::poll_timeout`]. Call [`Replica::handle_committed`] when the disk has more.

mod doubt;
mod followers;
mod holders;
pub mod message;
mod output;
mod places;
mod queue;
mod reach;
mod records;
mod share;
mod talk;
mod writes;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use proto::copy_rules::Zone;
use proto::message::ReplyTo;
use proto::message::copies::{Ask, Reply};
use proto::peer::{NodeName, RingParams};
use proto::planted::{self, Bug};
use proto::slot::Slot;
use proto::time::Now;

pub use self::doubt::{DoubtReport, DoubtRules};
pub use self::output::{Copies, CopiesReport, ReplicaConfig, ReplicaOutput};
pub use self::places::Places;
use self::queue::{Claims, Queue};
use self::reach::{HAND_OVER_PAUSE, RETRY, Reach};
pub use self::share::Share;
use self::share::{LOOK_PAUSE, OwedAnswer, Role, Slots};
use self::talk::next_comparison;
use super::mail::SharedView;
use super::wal::names::Lsn;

/// The copies of a core's slots.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Replica {
    config: ReplicaConfig,
    places: Places,
    slots: Slots,
    /// The number of slots that the ring names this host for, and that it does not serve yet.
    unserved: usize,
    claims: Claims,
    /// Slots in which something waits for this host's disk.
    waiting: BTreeSet<Slot>,
    queue: Queue,
    reach: Reach,
    /// Hosts that have left the ring and may still hand over records.
    left: BTreeSet<NodeName>,
    /// Hosts that serve slots of this one. They may not be among the hosts after this one.
    reminding: BTreeSet<NodeName>,
    /// Whether this host has not served all its slots since it joined the ring.
    is_new: bool,
    /// Whether this host leaves the ring or has left it, whether it did so on purpose, and whether
    /// it will not come back.
    is_leaving: bool,
    is_retired: bool,
    is_gone: bool,
    /// Hosts that were told that this one leaves, and those of them that have not confirmed it.
    told: BTreeSet<NodeName>,
    untold: BTreeSet<NodeName>,
    /// The number of the last write that was sent to holders.
    number: u64,
    /// The same when the holders last changed. A host that is no holder has no later write.
    number_at_change: u64,
    /// No slot has anything to do before this time.
    next_look: Option<Duration>,
    outputs: VecDeque<ReplicaOutput>,
}

impl Replica {
    /// The copies of `slots`, which are those of one core of the host `name`, in ascending order.
    /// The host follows no other one and serves nothing.
    #[must_use]
    pub fn new(
        config: ReplicaConfig,
        params: &RingParams,
        name: &NodeName,
        slots: Vec<Slot>,
    ) -> Self {
        let mut places = Places::new(params, name, config.copies);
        places.set_zone(name, config.zone);
        Self {
            config,
            places,
            slots: Slots::new(slots),
            unserved: 0,
            claims: Claims::default(),
            waiting: BTreeSet::new(),
            queue: Queue::default(),
            reach: Reach::default(),
            left: BTreeSet::new(),
            reminding: BTreeSet::new(),
            is_new: true,
            is_leaving: false,
            is_retired: false,
            is_gone: false,
            told: BTreeSet::new(),
            untold: BTreeSet::new(),
            number: PUSHED,
            number_at_change: PUSHED,
            next_look: None,
            outputs: VecDeque::new(),
        }
    }

    /// Takes over a new routing view.
    pub fn handle_view(&mut self, view: &SharedView, copies: &mut impl Copies, now: Now) {
        let is_member = view.is_serving();
        if self.places.is_member() && !is_member {
            self.leave(copies, now);
        }
        self.is_new |= !self.places.is_member();
        // A host that has left remembers its neighbours, because they take over its records.
        if self.is_leaving && view.own.is_empty() {
            return;
        }
        let is_back = is_member && self.is_leaving && !self.is_retired;
        let kept_until = now.mono + self.config.repair_delay;
        if !self.places.set_view(view, kept_until) && !is_back {
            return;
        }
        self.number_at_change = self.number;
        let given_up = self.places.next_given_up();
        given_up.into_iter().for_each(|at| self.expect(at));
        if is_back {
            self.is_leaving = false;
            self.told.clear();
        }
        if self.is_leaving {
            self.tell_leaving();
        }
        for slot in self.slots.select(|_| true) {
            let is_named = !self.is_leaving && self.places.is_named(slot);
            let share = self.slots.get_mut(slot);
            if share.role == Role::Serving && share.is_named && !is_named {
                // Usually the other host claims the slot by itself.
                share.due = Some(now.mono + HAND_OVER_PAUSE);
            }
            share.is_named = is_named;
            if is_back {
                (share.is_owing, share.is_needed) = (false, false);
            }
        }
        self.unserved = self.slots.select(Share::is_unserved).len();
        self.is_new &= !is_member || !self.is_whole();
        self.doubt_followed(copies, now);
        self.look_after_all(copies, now);
    }

    /// Notes the zone of a host.
    pub fn handle_zone(&mut self, host: &NodeName, zone: Zone, copies: &mut impl Copies, now: Now) {
        if self.places.set_zone(host, zone) {
            self.number_at_change = self.number;
            self.look_after_all(copies, now);
        }
    }

    /// Handles a request of another host about a slot.
    pub fn handle_ask(
        &mut self,
        from: &NodeName,
        to: ReplyTo,
        slot: Slot,
        ask: Ask,
        copies: &mut impl Copies,
        now: Now,
    ) {
        if !self.slots.has(slot) {
            return;
        }
        match ask {
            Ask::Claim {
                member,
                clock,
                at_ms,
            } => {
                if let Some(distance) = self.places.distance(slot, from, member) {
                    copies.observe(clock);
                    self.take_claim(slot, (from, to), distance, at_ms, copies, now);
                }
            }
            Ask::Store {
                member,
                number,
                records,
            } => {
                if self.may_store(slot, from, to, member, now) {
                    self.store(slot, (from, to), number, &records, copies, now);
                }
            }
            Ask::Compare {
                member,
                digest,
                at_ms,
            } => {
                if self.is_leaving || self.may_store(slot, from, to, member, now) {
                    let answer = OwedAnswer::Compared { digest, at_ms };
                    self.owe(slot, from, to, answer, copies);
                }
            }
            Ask::List { after, at_ms } => {
                let (entries, is_last) = records::page(slot, after, at_ms, copies);
                self.reply(to, Reply::Listed { entries, is_last });
            }
            Ask::Fetch { keys } => {
                let records = records::fetch(slot, &keys, copies);
                self.reply(to, Reply::Fetched { records });
            }
            Ask::Remind => self.take_reminder(slot, from, to),
            Ask::Spare {
                digest,
                at_ms,
                is_gone,
            } => {
                let until = now.mono + self.config.repair_delay;
                if is_gone && self.places.forget_lost(from, until) {
                    self.look_after_all(copies, now);
                }
                let reply = self.judge_spare(slot, from, digest, at_ms, copies, now);
                self.reply(to, reply);
            }
        }
        self.heard(from, slot, copies, now);
    }

    /// Handles the answer of a host. `round` is that of the request.
    pub fn handle_reply(
        &mut self,
        from: &NodeName,
        slot: Slot,
        round: u32,
        reply: Reply,
        copies: &mut impl Copies,
        now: Now,
    ) {
        if !self.slots.has(slot) {
            return;
        }
        if matches!(reply, Reply::Held { .. }) {
            self.reach.note_claim_answered(from, now.mono);
        }
        let share = self.slots.get_mut(slot);
        let is_current = share.is_awaited(from, round);
        let is_asked =
            |host: &NodeName| share.role == Role::Claiming && share.talks.contains_key(host);
        match reply {
            reply if share.role == Role::Holder && is_current => {
                self.take_verdict(slot, reply, now);
            }
            _ if share.role == Role::Holder => {}
            Reply::Follows { .. } if is_current && planted::is(Bug::RefusalIgnored) => {
                share.talks.remove(from);
            }
            // The host has followed another one since it answered the claim, or before.
            Reply::Follows { .. } if share.role == Role::Serving || is_current => {
                let was_claiming = share.role == Role::Claiming;
                self.stop(slot);
                if was_claiming {
                    self.postpone(slot, now);
                }
            }
            Reply::Elsewhere { host } if host == self.places.name || is_asked(&host) => {}
            Reply::Elsewhere { host } if share.role == Role::Claiming => {
                self.ask_for_claim(slot, &host, false, copies, now);
            }
            Reply::Elsewhere { host } => {
                share.nearest = Some(host);
                share.due = Some(now.mono);
            }
            Reply::Stored { number } if number != PUSHED => share.writes.confirm(from, number),
            Reply::Failed => {
                self.reach.refuse(from);
                return self.give_up(from, copies, now);
            }
            reply if is_current => self.go_on(from, slot, reply, copies, now),
            // The answer to the claim comes too late, and the host may have newer records.
            Reply::Held { .. } if share.role == Role::Serving => {
                self.talk_to(slot, from, true, copies);
            }
            Reply::Held { .. } if !share.talks.contains_key(from) => {
                self.ask_for_claim(slot, from, true, copies, now);
            }
            _ => {}
        }
        self.heard(from, slot, copies, now);
    }

    /// The link to a host is refused, broken or silent.
    pub fn handle_unreachable(&mut self, host: &NodeName, copies: &mut impl Copies, now: Now) {
        // A host that leaves has to remember which others have left.
        if !self.is_leaving {
            self.left.remove(host);
        }
        self.untold.remove(host);
        self.do_without(host, copies, now);
        self.refuse_owed_claims(host);
    }

    /// Goes on without a host that is out of reach or does not do its part.
    fn do_without(&mut self, host: &NodeName, copies: &mut impl Copies, now: Now) {
        let retry_at = self.reach.lose(host, now.mono);
        self.expect(retry_at);
        for slot in self.slots.select(|share| share.depends_on(host)) {
            let share = self.slots.get_mut(slot);
            if share.is_following(host) {
                share.unfollow();
            }
            if !planted::is(Bug::LevelForEver) {
                share.level.remove(host);
            }
            share.writes.give_up(host, now.mono);
            if let Some(talk) = share.talks.remove(host)
                && share.role == Role::Claiming
                && !talk.is_repeated
            {
                // Perhaps only the link has broken.
                self.ask_for_claim(slot, host, true, copies, now);
            }
            self.look_after(slot, copies, now);
        }
    }

    /// The log has dropped all records from this lsn on.
    pub fn handle_dropped(&mut self, from: Lsn, copies: &mut impl Copies, now: Now) {
        let lacks_records = |share: &Share| share.taken >= Some(from);
        let kept = Lsn(from.0.saturating_sub(1));
        for slot in self
            .slots
            .select(|it| it.is_waiting(kept) || lacks_records(it))
        {
            let share = self.slots.get_mut(slot);
            let writes = &mut share.writes.unanswered;
            let lost = writes.extract_if(.., |write| write.lsn >= from).count();
            if lost > 0 {
                // The holders may have these writes, and the tombstones among them end some day.
                share.level.clear();
            }
            for talk in share.talks.values_mut() {
                talk.covers = talk.covers.min(kept);
            }
            let has_lost = lacks_records(share);
            let dropped = share.owed.partition_point(|owed| owed.lsn < from);
            for owed in share.owed.split_off(dropped) {
                self.reply(owed.to.0, Reply::Failed);
            }
            self.slots.note_writes(slot);
            if has_lost {
                // This host lacks the records of others again, so it has to ask for them again.
                self.slots.get_mut(slot).taken = None;
                self.stop(slot);
                self.postpone(slot, now);
            }
            self.look_after(slot, copies, now);
        }
    }

    /// Call this when the log has committed more records.
    pub fn handle_committed(&mut self, copies: &mut impl Copies, now: Now) {
        for slot in std::mem::take(&mut self.waiting) {
            self.pay(slot, copies);
            self.look_after(slot, copies, now);
        }
    }

    /// Call this at the time given by [`Replica::poll_timeout`].
    pub fn handle_timeout(&mut self, copies: &mut impl Copies, now: Now) {
        if self.next_look.is_none_or(|at| at > now.mono) {
            return;
        }
        self.next_look = None;
        self.try_away_again(copies, now);
        self.replace_lost(copies, now);
        let due = self.slots.take_due(self.config.reach_timeout, now.mono);
        let silent = self.silent(&due, now);
        for host in self.reach.still_silent(silent) {
            self.give_up(&host, copies, now);
        }
        let is_due = |at: Option<Duration>| at.is_some_and(|at| at <= now.mono);
        for slot in due {
            let share = self.slots.get_mut(slot);
            if is_due(share.due) && !share.is_doubted {
                share.due = None;
                self.remind(slot, now);
            }
            let share = self.slots.get_mut(slot);
            if is_due(share.compare_at) {
                share.compare_at = None;
                self.compare_again(slot, copies, now);
            }
            self.look_after(slot, copies, now);
        }
        self.start_queued(copies, now);
        let next = [
            self.slots.next_due(self.config.reach_timeout),
            self.reach.retry_at(),
            self.places.next_given_up(),
            self.queue.next_due(now.mono),
        ];
        let next = next.into_iter().flatten().min();
        self.next_look = next.map(|at| at.max(now.mono + LOOK_PAUSE));
    }

    /// When [`Replica::handle_timeout`] is due, in monotonic time.
    #[must_use]
    pub const fn poll_timeout(&self) -> Option<Duration> {
        self.next_look
    }

    /// The next effect.
    pub fn poll_output(&mut self) -> Option<ReplicaOutput> {
        self.outputs.pop_front()
    }

    /// Whether this host answers clients about a slot.
    #[must_use]
    pub fn is_serving(&self, slot: Slot) -> bool {
        self.slots.is_served(slot)
    }

    /// This host's part in a slot, unless the slot belongs to another core.
    #[must_use]
    pub fn share(&self, slot: Slot) -> Option<&Share> {
        self.slots.get(slot)
    }

    /// Begins to load this host's part in a slot into the processor's cache.
    pub fn prefetch(&self, slot: Slot) {
        self.slots.prefetch(slot);
    }

    /// The place of this host in the ring.
    #[must_use]
    pub const fn places(&self) -> &Places {
        &self.places
    }

    /// Whether this host serves slots and knows no other host for their copies.
    #[must_use]
    pub fn lacks_hosts(&self) -> bool {
        let mut shares = self.slots.iter().map(|(_, share)| share);
        self.places.neighbours().next().is_none() && shares.any(|it| it.role == Role::Serving)
    }

    /// Whether this host serves all slots that the ring names it for.
    #[must_use]
    pub const fn is_whole(&self) -> bool {
        self.unserved == 0
    }
}

impl Replica {
    /// Goes on without a host that does not do its part. Its claims are not repeated.
    fn give_up(&mut self, host: &NodeName, copies: &mut impl Copies, now: Now) {
        for slot in self.slots.select(|share| share.talks.contains_key(host)) {
            let talk = self.slots.get_mut(slot).talks.get_mut(host);
            talk.into_iter().for_each(|talk| talk.is_repeated = true);
        }
        self.do_without(host, copies, now);
    }

    fn reply(&mut self, to: ReplyTo, reply: Reply) {
        self.outputs.push_back(ReplicaOutput::Reply { to, reply });
    }

    fn ask(&mut self, to: &NodeName, slot: Slot, ask: Ask) {
        let share = self.slots.get_mut(slot);
        let round = share.talks.get(to).map_or(share.round, |talk| talk.round).0;
        let to = to.clone();
        self.outputs.push_back(ReplicaOutput::Ask {
            to,
            slot,
            round,
            ask,
        });
    }

    fn set_role(&mut self, slot: Slot, role: Role) {
        let share = self.slots.get_mut(slot);
        self.unserved -= usize::from(share.is_unserved());
        self.claims.count -= usize::from(share.role == Role::Claiming);
        self.slots.set_role(slot, role);
        let share = self.slots.get_mut(slot);
        self.unserved += usize::from(share.is_unserved());
        self.claims.count += usize::from(share.role == Role::Claiming);
    }

    /// Something is due for a slot at this time.
    fn plan(&mut self, slot: Slot, at: Duration) {
        self.slots.plan(slot, at);
        self.expect(at);
    }

    /// Something is due at this time.
    fn expect(&mut self, at: Duration) {
        self.next_look = Some(self.next_look.map_or(at, |next| next.min(at)));
    }

    /// A host that has sent something is in reach.
    fn heard(&mut self, from: &NodeName, slot: Slot, copies: &mut impl Copies, now: Now) {
        if self.reach.hear(from) {
            self.look_after_all(copies, now);
        }
        self.look_after(slot, copies, now);
    }

    fn look_after_all(&mut self, copies: &mut impl Copies, now: Now) {
        for slot in self.slots.select(Share::is_of_interest) {
            self.look_after(slot, copies, now);
        }
    }

    /// Begins the next step for a slot, if there is one.
    fn look_after(&mut self, slot: Slot, copies: &mut impl Copies, now: Now) {
        let share = self.slots.get_mut(slot);
        let is_named = share.is_named;
        if share.role == Role::Holder && is_named && share.due.is_none() {
            if self.follows_nearer(slot) {
                self.doubt(slot, copies, now);
            } else {
                self.claim(slot, copies, now);
            }
        }
        if self.slots.get_mut(slot).role == Role::Claiming {
            self.choose_source(slot, copies);
        }
        let share = self.slots.get_mut(slot);
        let has_answers = share.talks.is_empty() || planted::is(Bug::ServesAtOnce);
        if share.role == Role::Claiming && has_answers {
            // A holder compares its copy less often.
            (share.refused, share.compare_at) = (0, None);
            self.set_role(slot, Role::Serving);
            records::take_head_start(copies, now);
            if self.is_whole() {
                self.reminding.clear();
                self.reach.end_claims();
                self.is_new = false;
            }
        }
        let share = self.slots.get_mut(slot);
        if share.compare_at.is_none() && self.places.has_others() {
            let is_loose = share.role == Role::Holder && share.follows.is_none();
            // An answer is owed for records on their way to the disk, which are not found yet.
            let is_owing = !share.owed.is_empty();
            let at = if share.is_needed {
                now.mono + HAND_OVER_PAUSE
            } else if is_loose && (is_owing || copies.has_records(slot)) {
                // No host has asked for this copy, which may have what the others lack.
                now.mono + RETRY
            } else {
                next_comparison(slot, share.role, self.config.compare_interval, now)
            };
            share.compare_at = Some(at);
        }
        if share.role == Role::Serving {
            if !is_named {
                share.due.get_or_insert(now.mono + RETRY);
            }
            self.end_rest(slot, copies, now);
            self.talk_to_holders(slot, copies, now);
            self.answer_writes(slot, copies);
        }
        let share = self.slots.get_mut(slot);
        let next = share.next_due(self.config.reach_timeout);
        if share.is_waiting(copies.committed()) {
            self.waiting.insert(slot);
        }
        next.into_iter().for_each(|at| self.plan(slot, at));
        self.queue.set(slot, self.slots.get_mut(slot));
        self.start_queued(copies, now);
    }

    /// Continues queued exchanges as far as their limits allow.
    fn start_queued(&mut self, copies: &impl Copies, now: Now) {
        while let Some(slot) = self.queue.next(now.mono) {
            self.leave_queue(slot, copies, now);
        }
        let due = self.queue.next_due(now.mono);
        due.into_iter().for_each(|at| self.expect(at));
    }
}

/// The number of a `Store` that makes copies equal and is not a client's write.
pub(super) const PUSHED: u64 = 0;

#[cfg(test)]
mod tests;
