//! Sends the owner's writes to the replicas, and lets a write be acknowledged only when its quorum has stored it.
//!
//! This is the fast path, so it uses the slot's cached route, and the slot's machines take no step unless a replica
//! misses a write. The *targets* of a slot are the hosts that get its writes. Each write gets the next *number* of this
//! shard, across all slots. A write is *released* when it moves to [`Replica::poll_stored`].
//!
//! A stream's watermark also passes the writes that a replica has refused. So each such write has to be marked as
//! missed before the next release, or it would count as stored.

use proto::features;
use proto::key::Key;
use proto::message::copies::{Authority, Request};
use proto::message::stream::Ack;
use proto::peer::NodeName;
use proto::slot::Slot;
use proto::time::Now;
use storage::store::copied::copy_of;
use storage::store::record::Record;
use storage::wal::names::Lsn;

use super::Replica;
use crate::copies::Copies;
use crate::slot::Loss;
use crate::stream::queue::Delivery;
use crate::stream::route::Peers;

impl Replica {
    /// Whether a host that gets the writes of a slot has too many bytes left to acknowledge. A host that has made no
    /// progress for twice `reach_timeout` is stuck, and holds up no write: its link ends, or its log refuses further
    /// records.
    pub fn is_backlogged(&mut self, slot: Slot, now: Now) -> bool {
        let since = now.mono.saturating_sub(self.host.config.reach_timeout * 2);
        let targets = self.targets(slot);
        targets
            .iter()
            .any(|it| self.host.outbox.senders.is_backlogged(*it, since))
    }

    /// Whether the next delta of a key has to follow [`Replica::send_base`].
    pub fn needs_base(&mut self, slot: Slot, key: &Key) -> bool {
        !self.lacking_base(slot, key).is_empty()
    }

    /// Sends the newest value of a key to the hosts that may lack it. They take it as a part of their
    /// repair, so it has no place in the stream.
    pub fn send_base(&mut self, slot: Slot, base: &Record<'_>, now: Now) {
        for peer in self.lacking_base(slot, &base.key) {
            let (state, stream, _) = self.slots.parts(slot);
            let (sending, route) = (state.sending(stream, &self.host), stream.route());
            let request = Request::Store {
                authority: Authority {
                    vnode: route.vnode,
                    owner_term: sending.owner_term,
                    expected: route.expected(peer, sending.position),
                },
                write: None,
                records: vec![copy_of(base)],
            };
            state
                .priming
                .0
                .get_or_insert_default()
                .note_base(peer, base.key);
            // The base takes a number like a write, so that it counts towards the peer's backlog and can time out.
            let outbox = &mut self.host.outbox;
            outbox.number += 1;
            outbox
                .senders
                .begin_base(peer, (outbox.number, slot), base.content_bytes(), now.mono);
            let host = outbox.senders.name(peer).clone();
            // This ends the open frames first, so the base arrives between the earlier writes and its delta.
            self.host.ask(&host, slot, None, request);
        }
        self.wake_by(Some(now.mono + self.host.timeout()));
    }

    /// The hosts that get the next write of a key, and may lack its present value.
    fn lacking_base(&mut self, slot: Slot, key: &Key) -> Peers {
        let mut peers = self.targets(slot);
        if peers.is_empty() {
            return peers;
        }
        let (state, stream, _) = self.slots.parts(slot);
        // A copy in sync has every base. A host that was told so would also refuse one, like any other repair.
        let relied_on = stream.route().relied_on.as_ref();
        peers.retain(|peer| {
            !relied_on.is_some_and(|it| it.contains(peer))
                && !state
                    .repair
                    .is_in_sync(self.host.outbox.senders.name(*peer))
        });
        // Forget the bases of the hosts that need none any more. This precedes the filter below, which also removes the
        // hosts whose bases have to be remembered.
        let priming = &mut state.priming.0;
        priming.take_if(|it| !it.retain(|peer| peers.contains(peer)));
        peers.retain(|peer| !priming.as_ref().is_some_and(|it| it.has_base(*peer, key)));
        peers
    }

    /// The number of other hosts that have all writes of a slot up to [`Replica::last_sent`] `upto`.
    pub fn count_caught_up(&mut self, slot: Slot, upto: u64) -> usize {
        // The caller may be waiting for all replicas, so no staggered frame may wait for a later write.
        self.host.outbox.flush();
        let targets = self.targets(slot);
        let hosts = targets.iter().map(|it| self.host.outbox.senders.name(*it));
        let is_in_sync = |host| {
            self.slots
                .get(slot)
                .is_some_and(|it| it.repair.is_in_sync(host))
        };
        hosts
            .filter(|it| is_in_sync(it) && !self.is_lagging(it, upto))
            .count()
    }

    /// The hosts that get the writes of a slot.
    fn targets(&mut self, slot: Slot) -> Peers {
        if !self.is_replicated(slot) {
            return Peers::new();
        }
        Peers::from_slice(&self.slots.routed(slot, &mut self.host).route().targets)
    }

    /// This shard's path to a host with these `features` is up. The host takes one stream for each of its shards.
    pub fn handle_link(&mut self, host: &NodeName, features: u64) {
        let shards = features::shards(features);
        let outbox = &mut self.host.outbox;
        let peer = outbox.senders.id(host);
        let former = outbox.senders.shards(peer);
        outbox.senders.open(peer, shards, outbox.number);
        // A route names the shard of each target that gets the slot's writes, so a new count voids all routes.
        self.host.reach.route_version.0 += u64::from(outbox.senders.shards(peer) != former);
        let voter = (features & features::VOTES != 0).then(|| host.digest());
        self.host.rounds.handle_new_link(peer, voter);
        self.host.batch_quorums.0.clear();
        self.set_shards(peer, shards);
    }

    /// Whether this host answers for a slot, and its writes concern other hosts.
    #[inline(always)]
    pub fn is_replicated(&mut self, slot: Slot) -> bool {
        (self.is_serving(slot) || self.is_in_doubt(|| slot))
            && (self.protocol().writes_need_majority()
                || !self.slots.routed(slot, &mut self.host).route().is_single)
    }

    /// Sends a write to the replicas. This host serves the slot, and has appended the record with
    /// this lsn. It ends in [`Replica::poll_stored`] or [`crate::Output::Unknown`].
    #[inline(always)]
    pub fn write(
        &mut self,
        slot: Slot,
        record: &Record<'_>,
        lsn: Lsn,
        copies: &impl Copies,
        now: Now,
    ) {
        // Only the first write of a queue sets the timer, because the later ones time out after it.
        if self.slots.write(slot, record, lsn, &mut self.host, now) {
            self.wake_by(Some(now.mono + self.host.urgent_timeout()));
        }
        // Without a log, this host has stored a write at once. If its quorum also needs no other host, no later event
        // would release it.
        if lsn <= copies.committed()
            && self
                .slots
                .stream_mut(slot)
                .route()
                .write_quorum
                .count(|_| false)
                .is_some()
        {
            self.release_writes(copies.committed());
        }
    }

    /// The next write that may be acknowledged, and the number of hosts that have it on their disks.
    #[inline]
    pub fn poll_stored(&mut self) -> Option<(Lsn, usize)> {
        storage::rewind::pop_and_rewind(&mut self.host.outbox.stored)
    }

    /// Like [`Replica::write`], for the records of a transaction.
    pub fn write_group(
        &mut self,
        slot: Slot,
        records: &[Record<'_>],
        lsns: &[Lsn],
        copies: &impl Copies,
        now: Now,
    ) {
        for (record, lsn) in records.iter().zip(lsns) {
            // This keeps the records in one frame, so that a replica takes or refuses them together.
            self.host.outbox.senders.is_continued = Some(lsn) != lsns.last();
            self.write(slot, record, *lsn, copies, now);
        }
    }

    /// Handles a replica's answer to records of a stream.
    pub fn handle_ack(&mut self, from: &NodeName, ack: &Ack, copies: &mut impl Copies, now: Now) {
        self.host.reach.note_answer(from, now.mono);
        let (peer, is_back) = (
            self.host.outbox.senders.id(from),
            self.host.reach.hear(from),
        );
        // The watermark stops after each missed write, so that the write is marked before anything is released.
        while let Some(missed) = self.host.outbox.senders.advance(peer, ack, now.mono) {
            self.fail(from, missed, copies, now);
        }
        self.release_writes(copies.committed());
        // A hand-over may have waited for the writes that were just released.
        self.after_answers(copies, now);
        // The host counted as out of reach until now, so its slots may have work with it.
        if is_back {
            self.advance_with(from, copies, now);
        }
    }

    /// Lets the frame for one replica wait for the next write while this shard is busy.
    pub const fn stagger_frames(&mut self) {
        self.host.outbox.senders.stagger.is_on = true;
    }

    pub const fn set_eviction(&mut self, eviction: storage::store::Eviction) {
        self.host.floors.0.eviction = eviction;
    }

    /// Logs the floors of a cache that have risen since the last call.
    pub fn log_floors(&mut self, copies: &mut impl Copies) {
        let live = self.slots.iter().filter(|(_, it)| it.is_live());
        let live = live.map(|(slot, _)| slot).collect();
        self.host.floors.0.log(self.slots.all(), live, copies);
    }

    /// The number of shards of another host, or 1 if this shard has had no link to it.
    pub fn shards_of(&self, host: &NodeName) -> u8 {
        let senders = &self.host.outbox.senders;
        senders.find(host).map_or(0, |it| senders.shards(it)).max(1)
    }

    /// The number of the last write that was sent to replicas.
    pub const fn last_sent(&self) -> u64 {
        self.host.outbox.number
    }

    /// Whether a host has yet to acknowledge a write up to this number.
    pub fn is_lagging(&self, host: &NodeName, upto: u64) -> bool {
        self.host.outbox.senders.is_lagging(host, upto)
    }

    /// Bounds the lag of replicas for which no write waits. A slow replica loses only the slots of its
    /// overdue writes. Returns the replicas that do not answer at all.
    pub(super) fn check_streams(&mut self, copies: &mut impl Copies, now: Now) -> Vec<NodeName> {
        let Some(by) = now.mono.checked_sub(self.host.timeout()) else {
            return Vec::new();
        };
        let behind = self
            .host
            .outbox
            .senders
            .waiting()
            .filter(|(_, since)| *since <= by);
        let (slow, silent): (Vec<_>, Vec<_>) = behind
            .map(|(host, _)| host.clone())
            .partition(|host| self.host.reach.has_answered(host, by));
        for host in slow {
            let peer = self.host.outbox.senders.id(&host);
            while let Some(sent) = self.host.outbox.senders.pop_overdue(peer, by) {
                self.fail(&host, sent, copies, now);
            }
        }
        silent
    }

    /// A host has not stored a write. Its copy then lacks a record, so the slot goes on without it until a repair.
    fn fail(
        &mut self,
        host: &NodeName,
        (number, slot): (u64, Slot),
        copies: &mut impl Copies,
        now: Now,
    ) {
        // This comes first, because the step below may release writes, and the watermark has passed this one.
        self.slots.set_delivery(
            slot,
            self.host.outbox.senders.id(host),
            number,
            Delivery::Missed,
        );
        // A write from before this host last stopped serving says nothing about the copy now. Of several refusals in a
        // row, only the first needs a step.
        if number > self.slots.get_mut(slot).gate.closed_at.0
            && !self.host.reach.is_refusing(slot, host)
        {
            self.host.reach.refuse(slot, host, now.mono);
            self.wake_by(self.host.reach.retry_at);
            self.note_refusal(host, slot, now);
            self.step(slot, copies, now, |state, cx| {
                state.lose(host, Loss::Refusal, cx);
            });
        }
    }

    #[inline]
    pub(super) fn release_writes(&mut self, committed: Lsn) {
        if !self.is_quiet() {
            self.slots.release(&mut self.host, committed);
        }
    }
}
