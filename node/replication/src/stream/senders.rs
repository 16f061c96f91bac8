//! The sending side of the streams of writes: numbers the peers, fills a frame for each core of
//! each replica, and remembers the writes that are not acknowledged.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use proto::codec::AppendFrame;
use proto::message::stream::{Ack, Streamed};
use proto::peer::NodeName;
use proto::rank::Rank;
use proto::slot::Slot;
use storage::store::copied::copy_of;

use super::route::{PeerId, Route};
use crate::message::{Authority, Request};
use crate::output::Output;
use crate::wire::unstreamed;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Senders {
    ids: BTreeMap<NodeName, PeerId>,
    peers: Vec<Peer>,
    /// The streams that have got a frame since the last flush.
    filled: Vec<(PeerId, u8)>,
    streams_opened: u64,
    /// The encoded head of the last record.
    head: Vec<u8>,
    /// Whether the next write is followed by another one of its transaction.
    pub(crate) is_continued: bool,
    /// Whether new frames have room for ranks.
    pub(crate) sends_ranks: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Peer {
    name: NodeName,
    /// One for each of its cores, from the Hello of a link to its end.
    streams: Vec<Sender>,
    /// The records that went as a `Store` each: bases of deltas, and writes that found no stream.
    singles: VecDeque<Sent>,
    acked_at: Duration,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Sender {
    stream: u64,
    /// The position of the first write in `sent`.
    first: u64,
    sent: VecDeque<Sent>,
    /// The sum of their bytes.
    sent_bytes: usize,
    frame: Option<AppendFrame>,
    /// The length of the longest of the last few frames.
    usual_frame_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Sent {
    pub(crate) number: u64,
    pub(crate) slot: Slot,
    at: Duration,
    /// The length of its value.
    bytes: u32,
    is_base: bool,
}

impl Sent {
    pub(crate) const fn new(number: u64, slot: Slot, bytes: usize, at: Duration) -> Self {
        Self {
            number,
            slot,
            at,
            bytes: bytes as u32,
            is_base: false,
        }
    }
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
                singles: VecDeque::new(),
                acked_at: Duration::ZERO,
            });
            id
        })
    }

    pub(crate) fn name(&self, id: PeerId) -> &NodeName {
        &self.peers[id.0 as usize].name
    }

    /// The number of a peer's cores, or 0 without a link to it.
    pub(crate) fn cores(&self, id: PeerId) -> u8 {
        self.peers[id.0 as usize].streams.len() as u8
    }

    pub(crate) fn find(&self, name: &NodeName) -> Option<PeerId> {
        self.ids.get(name).copied()
    }

    /// Opens a stream to each of a peer's cores, unless it has streams already.
    pub(crate) fn open(&mut self, name: &NodeName, cores: u8) {
        let id = self.id(name);
        let streams = &mut self.peers[id.0 as usize].streams;
        if streams.is_empty() {
            streams.resize_with(cores.into(), || {
                self.streams_opened += 1;
                Sender {
                    stream: self.streams_opened,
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

    /// Expects no acknowledgement of the writes so far.
    pub(crate) fn give_up(&mut self, name: &NodeName) {
        let Some(id) = self.find(name) else { return };
        let peer = &mut self.peers[id.0 as usize];
        peer.singles = VecDeque::new();
        for sender in &mut peer.streams {
            sender.first += std::mem::take(&mut sender.sent).len() as u64;
            sender.sent_bytes = 0;
        }
    }

    /// Encodes a write once, and adds it to the frames for the targets of its route. `position` is that
    /// of the slot before it.
    pub(crate) fn send(
        &mut self,
        route: &Route,
        (number, position): (u64, u64),
        record: &Streamed<'_>,
        at: Duration,
        outputs: &mut Outputs,
    ) {
        let (slot, value) = (record.slot, record.value.unwrap_or_default());
        let sent = Sent::new(number, slot, value.len(), at);
        self.head.clear();
        record.encode_head(&mut self.head);
        for id in &route.targets {
            let before = route.expected(*id, position);
            let peer = &mut self.peers[id.0 as usize];
            let core = slot.core(peer.streams.len() as u8);
            let Some(sender) = peer.streams.get_mut(usize::from(core)) else {
                peer.send_single(sent, record, before, outputs);
                continue;
            };
            let frame = sender.frame.get_or_insert_with(|| {
                self.filled.push((*id, core));
                let first = sender.first + sender.sent.len() as u64;
                AppendFrame::new(
                    sender.stream,
                    first,
                    sender
                        .usual_frame_bytes
                        .next_power_of_two()
                        .min(FRAME_BYTES * 2),
                )
                .ranked(self.sends_ranks)
            });
            frame.push_after(before, &self.head, value);
            sender.sent.push_back(sent);
            sender.sent_bytes += value.len();
            if frame.bytes() >= FRAME_BYTES && !record.is_continued {
                peer.flush(core, outputs);
            }
        }
    }

    /// Ends all frames. Call this before any other message, which must not overtake the writes.
    #[inline]
    pub(crate) fn flush(&mut self, outputs: &mut Outputs) {
        while let Some((id, core)) = self.filled.pop() {
            self.peers[id.0 as usize].flush(core, outputs);
        }
    }

    /// Removes the next write whose outcome follows from an acknowledgement, and tells whether it is
    /// stored. A write in the gap before the acknowledgement is not: a full mailbox drops frames.
    #[inline]
    pub(crate) fn pop_acked(&mut self, id: PeerId, ack: &Ack) -> Option<(Sent, bool)> {
        let streams = &mut self.peers[id.0 as usize].streams;
        let core = ack.span.stream.checked_sub(streams.first()?.stream)?;
        let sender = streams
            .get_mut(core as usize)
            .filter(|it| it.first < ack.span.end())?;
        let sent = sender.pop()?;
        Some((sent, ack.is_stored && sender.first > ack.span.first))
    }

    /// The writes that an acknowledgement concerns, if there is no gap.
    pub(crate) fn acked(&self, id: PeerId, ack: &Ack) -> impl Iterator<Item = &Sent> {
        let sender = self.peers[id.0 as usize]
            .streams
            .iter()
            .find(|it| it.stream == ack.span.stream);
        sender
            .into_iter()
            .flat_map(|it| &it.sent)
            .take(ack.span.count as usize)
    }

    pub(crate) fn note_ack(&mut self, id: PeerId, now: Duration) {
        self.peers[id.0 as usize].acked_at = now;
    }

    /// Whether a peer has a backlog, unless it has made no progress on it `since`.
    pub(crate) fn is_backlogged(&self, id: PeerId, since: Duration) -> bool {
        let peer = &self.peers[id.0 as usize];
        let singles = peer.singles.iter().map(|it| it.bytes as usize);
        let streams = peer.streams.iter().map(|it| it.sent_bytes);
        singles.chain(streams).sum::<usize>() >= BACKLOG_BYTES_MAX
            && (peer.acked_at >= since || peer.oldest().all(|it| it.at >= since))
    }

    pub(crate) fn begin_base(&mut self, id: PeerId, sent: Sent) {
        self.peers[id.0 as usize].singles.push_back(Sent {
            is_base: true,
            ..sent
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

    /// A peer has refused a `Store` of a slot. The refusal does not say which of those up to `upto`.
    pub(crate) fn end_singles(&mut self, name: &NodeName, slot: Slot, upto: u64) {
        if let Some(id) = self.find(name) {
            self.peers[id.0 as usize]
                .singles
                .retain(|it| it.slot != slot || it.number > upto);
        }
    }

    /// Removes a write that was sent to a host by this time.
    pub(crate) fn pop_overdue(&mut self, id: PeerId, by: Duration) -> Option<Sent> {
        let peer = &mut self.peers[id.0 as usize];
        let is_overdue = |sent: &VecDeque<Sent>| sent.front().is_some_and(|it| it.at <= by);
        if is_overdue(&peer.singles) {
            return peer.singles.pop_front();
        }
        let sender = peer.streams.iter_mut().find(|it| is_overdue(&it.sent))?;
        sender.pop()
    }

    /// Whether a host has not acknowledged a write whose number is at most `upto`.
    pub(crate) fn is_lagging(&self, name: &NodeName, upto: u64) -> bool {
        self.find(name).is_some_and(|id| {
            self.peers[id.0 as usize]
                .oldest()
                .any(|it| it.number <= upto)
        })
    }

    /// For each stream that waits for an acknowledgement, its peer and since when.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = (&NodeName, Duration)> {
        self.peers
            .iter()
            .flat_map(|peer| peer.oldest().map(|sent| (&peer.name, sent.at)))
    }
}

impl Sender {
    #[inline]
    fn pop(&mut self) -> Option<Sent> {
        let sent = self.sent.pop_front()?;
        self.first += 1;
        self.sent_bytes -= sent.bytes as usize;
        Some(sent)
    }
}

impl Peer {
    #[cold]
    fn send_single(
        &mut self,
        sent: Sent,
        record: &Streamed<'_>,
        before: Option<Rank>,
        outputs: &mut Outputs,
    ) {
        self.singles.push_back(sent);
        // A part of a transaction must not leave a copy whole, so it follows no position.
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
                vnode: record.member,
                mandate: record.mandate,
                expected,
            },
            write: Some(sent.number),
            records: vec![copy_of(&unstreamed(record))],
        });
        outputs.push_back(Output::Request {
            to: self.name.clone(),
            slot: sent.slot,
            round: None,
            request,
        });
    }

    fn flush(&mut self, core: u8, outputs: &mut Outputs) {
        let sender = &mut self.streams[usize::from(core)];
        if let Some(frame) = sender.frame.take() {
            sender.usual_frame_bytes = frame.bytes().max(sender.usual_frame_bytes / 8 * 7);
            outputs.push_back(Output::Append {
                to: self.name.clone(),
                core,
                frame,
            });
        }
    }

    fn oldest(&self) -> impl Iterator<Item = &Sent> {
        self.streams
            .iter()
            .filter_map(|it| it.sent.front())
            .chain(self.singles.front())
    }
}

/// The explorer's fingerprint: only the writes on their way tell two states apart.
impl Hash for Senders {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        for (name, id) in &self.ids {
            let peer = &self.peers[id.0 as usize];
            let sent = peer
                .streams
                .iter()
                .flat_map(|it| &it.sent)
                .chain(&peer.singles);
            sent.for_each(|it| (name, it.number).hash(hasher));
        }
    }
}

/// Long writes wait while a peer has so many bytes of this core left to acknowledge.
const BACKLOG_BYTES_MAX: usize = 16 << 20;

/// A frame ends with the record or transaction that takes it to this length.
const FRAME_BYTES: usize = 48 * 1024;

const _: () = {
    use proto::limits::{FRAME_BODY_BYTES_MAX, NAME_BYTES_MAX, VALUE_BYTES_MAX};
    assert!(FRAME_BYTES + VALUE_BYTES_MAX + NAME_BYTES_MAX + 1024 < FRAME_BODY_BYTES_MAX);
};

/// No copy has this position, so a write that follows it leaves a gap.
const NO_POSITION: u64 = u64::MAX;
