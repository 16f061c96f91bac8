//! The sending side of the streams of writes: numbers the peers, fills a frame for each shard of
//! each replica, and keeps the watermark up to which each stream is acknowledged.
//!
//! The queue of writes takes a write below a watermark as stored on that peer. But a watermark also passes writes that
//! were refused or are overdue. So each method that passes one returns it, and the caller has to mark it as missed
//! before the queue looks again. Only `give_up` returns none: it voids the watermark for all writes so far.
//!
//! A write has a *number*, which counts all writes of this shard, and a *position* in each stream that carries it, which
//! counts only the writes of that stream. Acknowledgements name positions, and watermarks are numbers. The position of
//! a slot, in a rank, is unrelated. A *single* is a record that travels outside the streams, in a `Store` of its own.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use proto::codec::AppendFrame;
use proto::message::copies::{Authority, Request};
use proto::message::stream::{Ack, Streamed};
use proto::peer::NodeName;
use proto::rank::Rank;
use proto::slot::Slot;
use storage::store::copied::copy_of;
use storage::store::copied::unstreamed;

use super::route::{PeerId, Route};
use super::stagger::Stagger;
use crate::output::Output;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Senders {
    ids: BTreeMap<NodeName, PeerId>,
    peers: Vec<Peer>,
    /// The streams that have got a frame since the last flush.
    filled: Vec<(PeerId, u8)>,
    /// The id of the last stream. No id is reused, so an acknowledgement from an earlier link finds no stream.
    streams_opened: u64,
    pub(crate) stagger: Stagger,
    /// Whether the next write is followed by another one of its transaction.
    pub(crate) is_continued: bool,
    /// Whether new frames have room for ranks.
    pub(crate) sends_ranks: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Peer {
    name: NodeName,
    /// One for each of its shards, from the Hello of a link to its end.
    streams: Vec<Sender>,
    /// The number of its shards, which outlasts the link.
    shards: u8,
    /// The singles without an outcome, in the order of their numbers: bases of deltas, and writes that found no stream.
    singles: VecDeque<Single>,
    /// When the peer last acknowledged or refused writes of a stream.
    acked_at: Duration,
}

/// The stream to one shard of a peer.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Sender {
    stream: u64,
    /// The watermark does not cover the writes up to this number. They precede the stream, or were given up.
    since: u64,
    /// The position of the first write in `sent`.
    first: u64,
    /// The number and the slot of each write without an outcome. A refusal needs the slot, even if the other replicas
    /// have committed the write by then.
    sent: VecDeque<(u64, Slot)>,
    /// The starts of the frames that have these writes. The age and the bytes of a backlog are measured by frames.
    starts: VecDeque<Start>,
    /// The bytes of all values so far.
    bytes: u64,
    /// The frame that still takes writes. These are in `sent` already.
    frame: Option<AppendFrame>,
    /// The length of the longest recent frame, less an eighth for each frame since. It sizes the next buffer.
    usual_frame_bytes: usize,
}

/// The position, the sender's `bytes` and the time at the first write of a frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Start {
    position: u64,
    bytes: u64,
    at: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Single {
    number: u64,
    slot: Slot,
    at: Duration,
    /// The length of its value.
    bytes: usize,
    is_base: bool,
}

type Outputs = VecDeque<Output>;

impl Senders {
    pub(crate) fn id(&mut self, name: &NodeName) -> PeerId {
        self.find(name).unwrap_or_else(|| {
            let id = PeerId(u32::try_from(self.peers.len()).expect("fewer than 2^32 hosts"));
            self.ids.insert(name.clone(), id);
            self.peers.push(Peer {
                name: name.clone(),
                streams: Vec::new(),
                shards: 0,
                singles: VecDeque::new(),
                acked_at: Duration::ZERO,
            });
            id
        })
    }

    pub(crate) fn name(&self, id: PeerId) -> &NodeName {
        &self.peers[id.0 as usize].name
    }

    /// The number of a peer's shards, or 0 before the first link to it.
    pub(crate) fn shards(&self, id: PeerId) -> u8 {
        self.peers[id.0 as usize].shards
    }

    pub(crate) fn find(&self, name: &NodeName) -> Option<PeerId> {
        self.ids.get(name).copied()
    }

    /// Opens a stream to each of a peer's shards for the writes after `since`, unless it has streams already.
    pub(crate) fn open(&mut self, id: PeerId, shards: u8, since: u64) {
        let peer = &mut self.peers[id.0 as usize];
        if peer.streams.is_empty() {
            peer.shards = shards;
            peer.streams.resize_with(shards.into(), || {
                self.streams_opened += 1;
                Sender {
                    stream: self.streams_opened,
                    since,
                    ..Sender::default()
                }
            });
        }
    }

    /// The link to a peer has ended, and its streams with it.
    pub(crate) fn close(&mut self, name: &NodeName) {
        if let Some(id) = self.find(name) {
            self.peers[id.0 as usize].streams = Vec::new();
            self.filled.retain(|(it, _)| *it != id);
        }
    }

    /// Expects no acknowledgement of the writes so far, the last of which has this number.
    pub(crate) fn give_up(&mut self, name: &NodeName, number: u64) {
        let Some(id) = self.find(name) else { return };
        let peer = &mut self.peers[id.0 as usize];
        peer.singles = VecDeque::new();
        for sender in &mut peer.streams {
            sender.pass(u64::MAX);
            sender.sent.shrink_to_fit();
            // The watermark has just passed writes that the peer may lack, so it must not count for them.
            sender.since = number;
        }
    }

    /// Encodes a write once, and adds it to the frames for the targets of its route. `position` is not one in a stream,
    /// but that of the slot before this write.
    #[inline]
    pub(crate) fn send(
        &mut self,
        route: &Route,
        (number, position): (u64, u64),
        record: &Streamed<'_>,
        at: Duration,
        outputs: &mut Outputs,
    ) {
        let (slot, head, bytes) = (
            record.slot,
            record.head(),
            record.value.map_or(0, <[u8]>::len),
        );
        // The first write of a turn chooses the peer whose frames wait. The choice looks for writes in flight, so it
        // comes before this write is added.
        if !std::mem::replace(&mut self.stagger.has_writes, true) && self.stagger.is_on {
            self.begin_turn(route, slot, at);
        }
        // This write may need any of its targets, so it overrules that choice.
        if !route.has_spare_target {
            self.stagger.waiting = None;
        }
        for id in &route.targets {
            let before = || route.expected(*id, position);
            let peer = &mut self.peers[id.0 as usize];
            let shard = slot.shard(peer.shards);
            let Some(sender) = peer.streams.get_mut(usize::from(shard)) else {
                peer.send_single(
                    Single {
                        number,
                        slot,
                        at,
                        bytes,
                        is_base: false,
                    },
                    *record,
                    before(),
                    outputs,
                );
                continue;
            };
            if sender.frame.is_none() || sender.sent.is_empty() {
                self.filled.push((*id, shard));
                sender.start(self.sends_ranks, at);
            }
            let frame = sender.frame.as_mut().expect("a frame has begun");
            frame.push_record(before(), &head, record);
            sender.sent.push_back((number, slot));
            sender.bytes += bytes as u64;
            // A replica stores a transaction as a whole only if one frame has all of its records.
            if frame.bytes() >= FRAME_BYTES && !record.is_continued {
                peer.flush(shard, outputs);
            }
        }
    }

    #[inline(never)]
    fn begin_turn(&mut self, route: &Route, slot: Slot, now: Duration) {
        let oldest = |id: PeerId| {
            let peer = &self.peers[id.0 as usize];
            let sender = peer.streams.get(usize::from(slot.shard(peer.shards)))?;
            Some(sender.starts.front()?.at)
        };
        self.stagger.begin(&route.targets, oldest, now);
    }

    /// Whether [`Senders::end_turn`] has work.
    #[inline]
    pub(crate) const fn has_frames(&self) -> bool {
        self.stagger.has_writes
    }

    /// Ends the frames of this turn, except those for the peer that the stagger lets wait.
    #[inline]
    pub(crate) fn end_turn(&mut self, outputs: &mut Outputs) {
        if std::mem::take(&mut self.stagger.has_writes) {
            self.flush_others(self.stagger.waiting.map(|(peer, _)| peer), outputs);
        }
    }

    /// Ends all frames. Call this before any other message, which must not overtake the writes.
    #[inline]
    pub(crate) fn flush(&mut self, outputs: &mut Outputs) {
        self.stagger.has_writes = false;
        self.stagger.waiting = None;
        if !self.filled.is_empty() {
            self.flush_others(None, outputs);
        }
    }

    fn flush_others(&mut self, kept: Option<PeerId>, outputs: &mut Outputs) {
        self.filled.retain(|&(id, shard)| {
            if Some(id) != kept {
                self.peers[id.0 as usize].flush(shard, outputs);
            }
            Some(id) == kept
        });
    }

    /// The time at which the frames that wait have to be flushed.
    #[inline]
    pub(crate) const fn flush_at(&self) -> Option<Duration> {
        match self.stagger.waiting {
            Some((_, until)) => Some(until),
            None => None,
        }
    }

    /// The watermark of the stream that carries a slot to a peer, if it covers the write with this number. The stream
    /// has an outcome for all of its writes up to the watermark.
    #[inline]
    pub(crate) fn watermark(&self, id: PeerId, slot: Slot, number: u64) -> Option<u64> {
        let peer = &self.peers[id.0 as usize];
        let sender = peer.streams.get(usize::from(slot.shard(peer.shards)))?;
        let watermark = sender.sent.front().map_or(u64::MAX, |it| it.0 - 1);
        (sender.since < number && number <= watermark).then_some(watermark)
    }

    /// Moves a watermark to the end of an acknowledgement, or just past the next write that is not stored. It returns
    /// that write, whose delivery the caller has to set at once. Call this until it returns `None`. A write in the gap
    /// before the acknowledgement is not stored, because a full mailbox drops frames.
    #[inline]
    pub(crate) fn advance(&mut self, id: PeerId, ack: &Ack, now: Duration) -> Option<(u64, Slot)> {
        let Peer {
            streams, acked_at, ..
        } = &mut self.peers[id.0 as usize];
        *acked_at = now;
        // The streams of one link have consecutive ids, in the order of the peer's shards.
        let shard = ack.span.stream.checked_sub(streams.first()?.stream)?;
        let sender = streams
            .get_mut(shard as usize)
            .filter(|it| it.first < ack.span.end())?;
        if !ack.is_stored || sender.first < ack.span.first {
            return sender.pop();
        }
        sender.pass(ack.span.end() - sender.first);
        None
    }

    /// Whether long writes have to wait for a peer's backlog. They do not wait for a peer that is stuck: one that owes
    /// a write from before `since`, and has acknowledged nothing after that time.
    pub(crate) fn is_backlogged(&self, id: PeerId, since: Duration) -> bool {
        let peer = &self.peers[id.0 as usize];
        let singles = peer.singles.iter().map(|it| it.bytes);
        let streams = peer
            .streams
            .iter()
            .filter_map(|it| Some((it.bytes - it.starts.front()?.bytes) as usize));
        singles.chain(streams).sum::<usize>() >= BACKLOG_BYTES_MAX
            && (peer.acked_at >= since || peer.oldest().all(|(_, at)| at >= since))
    }

    /// Notes the base of a delta that the caller sends, so that it counts towards the peer's backlog and lag.
    pub(crate) fn begin_base(
        &mut self,
        id: PeerId,
        (number, slot): (u64, Slot),
        bytes: usize,
        at: Duration,
    ) {
        self.peers[id.0 as usize].singles.push_back(Single {
            number,
            slot,
            at,
            bytes,
            is_base: true,
        });
    }

    /// A peer has stored the oldest base of a slot.
    pub(crate) fn end_base(&mut self, id: PeerId, slot: Slot) {
        let singles = &mut self.peers[id.0 as usize].singles;
        if let Some(place) = singles.iter().position(|it| it.is_base && it.slot == slot) {
            singles.remove(place);
        }
    }

    /// A peer has stored the write of a `Store`.
    pub(crate) fn end_single(&mut self, id: PeerId, number: u64) {
        let singles = &mut self.peers[id.0 as usize].singles;
        if let Ok(place) = singles.binary_search_by_key(&number, |it| it.number) {
            singles.remove(place);
        }
    }

    /// A peer has refused a `Store` of a slot. The refusal does not say which one, so all up to the number `upto` end.
    pub(crate) fn end_singles(&mut self, name: &NodeName, slot: Slot, upto: u64) {
        if let Some(id) = self.find(name) {
            self.peers[id.0 as usize]
                .singles
                .retain(|it| it.slot != slot || it.number > upto);
        }
    }

    /// Removes a write without an outcome that was sent to a peer at `by` or earlier. The caller has to set its
    /// delivery at once.
    pub(crate) fn pop_overdue(&mut self, id: PeerId, by: Duration) -> Option<(u64, Slot)> {
        let peer = &mut self.peers[id.0 as usize];
        if peer.singles.front().is_some_and(|it| it.at <= by) {
            return peer.singles.pop_front().map(|it| (it.number, it.slot));
        }
        let is_overdue = |it: &&mut Sender| it.starts.front().is_some_and(|it| it.at <= by);
        peer.streams.iter_mut().find(is_overdue)?.pop()
    }

    /// Whether a host has not acknowledged a write whose number is at most `upto`.
    pub(crate) fn is_lagging(&self, name: &NodeName, upto: u64) -> bool {
        self.find(name).is_some_and(|id| {
            self.peers[id.0 as usize]
                .oldest()
                .any(|(number, _)| number <= upto)
        })
    }

    /// For each stream that waits for an acknowledgement, its peer and since when.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = (&NodeName, Duration)> {
        self.peers
            .iter()
            .flat_map(|peer| peer.oldest().map(|(_, at)| (&peer.name, at)))
    }
}

impl Sender {
    /// Begins a frame. If all writes of the open frame were given up, that frame goes on, and only gets a new `Start`.
    #[cold]
    fn start(&mut self, is_ranked: bool, at: Duration) {
        let position = self.first + self.sent.len() as u64;
        self.starts.push_back(Start {
            position,
            bytes: self.bytes,
            at,
        });
        let room = self
            .usual_frame_bytes
            .next_power_of_two()
            .min(FRAME_BYTES * 2);
        self.frame
            .get_or_insert_with(|| AppendFrame::new(self.stream, position, room).ranked(is_ranked));
    }

    fn pop(&mut self) -> Option<(u64, Slot)> {
        let first = *self.sent.front()?;
        self.pass(1);
        Some(first)
    }

    /// Moves the watermark past so many writes.
    fn pass(&mut self, count: u64) {
        if count >= self.sent.len() as u64 {
            self.first += self.sent.len() as u64;
            self.sent.clear();
            return self.starts.clear();
        }
        self.first += count;
        self.sent.drain(..count as usize);
        // The first start has to stay that of the frame with the oldest write in `sent`.
        while self
            .starts
            .get(1)
            .is_some_and(|it| it.position <= self.first)
        {
            self.starts.pop_front();
        }
    }
}

impl Peer {
    #[cold]
    fn send_single(
        &mut self,
        sent: Single,
        record: Streamed<'_>,
        before: Option<Rank>,
        outputs: &mut Outputs,
    ) {
        self.singles.push_back(sent);
        // Singles carry a transaction record by record. A copy with only a part of it must not stay whole, so such a
        // record names a position that no copy has.
        let expected = before.map(|it| Rank {
            position: if record.is_continued {
                NO_POSITION
            } else {
                it.position
            },
            ..it
        });
        let request = Box::new(Request::Store {
            authority: Authority {
                vnode: record.vnode,
                owner_term: record.owner_term,
                expected,
            },
            write: Some(sent.number),
            records: vec![copy_of(&unstreamed(&record))],
        });
        outputs.push_back(Output::Request {
            to: self.name.clone(),
            slot: sent.slot,
            exchange: None,
            request,
        });
    }

    fn flush(&mut self, shard: u8, outputs: &mut Outputs) {
        let sender = &mut self.streams[usize::from(shard)];
        if let Some(frame) = sender.frame.take() {
            sender.usual_frame_bytes = frame.bytes().max(sender.usual_frame_bytes / 8 * 7);
            outputs.push_back(Output::Append {
                to: self.name.clone(),
                shard,
                frame,
            });
        }
    }

    /// The number and the time of the oldest write without an outcome, for each way to the peer.
    fn oldest(&self) -> impl Iterator<Item = (u64, Duration)> {
        self.streams
            .iter()
            .filter_map(|it| Some((it.sent.front()?.0, it.starts.front()?.at)))
            .chain(self.singles.front().map(|it| (it.number, it.at)))
    }
}

/// The fingerprint for the explorer of states (`tests/sim/src/copies/explore.rs`). Only the writes on their way tell
/// two states apart.
impl Hash for Senders {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        for (name, id) in &self.ids {
            let peer = &self.peers[id.0 as usize];
            let sent = peer
                .streams
                .iter()
                .flat_map(|it| &it.sent)
                .map(|it| it.0)
                .chain(peer.singles.iter().map(|it| it.number));
            sent.for_each(|number| (name, number).hash(hasher));
        }
    }
}

/// Long writes wait while a peer has so many bytes of this shard left to acknowledge.
const BACKLOG_BYTES_MAX: usize = 16 << 20;

/// A frame ends with the record or transaction that takes it to this length.
const FRAME_BYTES: usize = 48 * 1024;

const _: () = {
    use proto::limits::{FRAME_BODY_BYTES_MAX, NAME_BYTES_MAX, VALUE_BYTES_MAX};
    assert!(FRAME_BYTES + VALUE_BYTES_MAX + NAME_BYTES_MAX + 1024 < FRAME_BODY_BYTES_MAX);
};

/// No copy has this position, so a write that follows it leaves a gap.
const NO_POSITION: u64 = u64::MAX;
