//! Links between nodes, as `runtime` has them: dialled on the first send, with a handshake
//! and deadlines. A link keeps the order of its messages.
//!
//! The kernels below are simulated as well: they refuse connections, retransmit, and reset
//! connections that they do not know.

use std::mem;
use std::time::Duration;

use proto::codec::{decode, frames, kind};
use proto::founding_id::{FoundingId, Told};
use proto::message::Message;
use proto::peer::NodeName;

use super::host::{Input, Place};
use super::link::{Cargo, Link, LinkId, Status};
use super::net::{Side, nanos};
use super::node_events::NodeEvent;
use super::setup::Setup;
use super::tally::FaultKind;
use super::world::{Deadline, Event, World};

impl World {
    /// Sends frames over a shard's own link to a node. Dials the node if there is no link.
    pub(super) fn send(&mut self, from: Place, to: &NodeName, frames: Vec<u8>) {
        let node = Setup::node_of(to);
        let id = LinkId::of(self.net.links.len());
        let Some(seat) = self.seat(from) else { return };
        if let Some(link) = seat.dialled[node] {
            return self.send_over(link, frames);
        }
        seat.dialled[node] = Some(id);
        let mut link = Link::new(from, node);
        link.queue_bytes = frames.len();
        link.queue.push(frames);
        self.net.links.push(link);
        self.transmit(id, Side::Acceptor, Cargo::Syn);
        self.watch_for(id, Side::Dialler, Deadline::Dial, DIAL_DEADLINE);
    }

    /// Closes a shard's own link to a node if messages are held back there. The kernel drops them.
    /// A link without a connection connects again.
    pub(super) fn end_if_stuck(&mut self, from: Place, to: &NodeName) {
        let node = Setup::node_of(to);
        let Some(seat) = self.seat(from) else { return };
        let Some(link) = seat.dialled[node] else {
            return;
        };
        let it = self.net.link_mut(link);
        let is_unanswered = it.status(Side::Dialler) == Status::Opening && it.acceptor.is_none();
        let way = it.way_mut(Side::Acceptor);
        let is_dropped = is_unanswered && way.under_way() == 0;
        if mem::take(&mut way.held).is_empty() && !is_dropped {
            return;
        }
        if self.net.link(link).status(Side::Dialler) == Status::Opening {
            self.net.link_mut(link).way_mut(Side::Acceptor).is_resuming = false;
            self.transmit(link, Side::Acceptor, Cargo::Syn);
        } else {
            self.close_end(link, Side::Dialler);
            self.transmit(link, Side::Acceptor, Cargo::End);
        }
    }

    /// Sends answers over a link that the shard has accepted. Drops them when the link is closed.
    pub(super) fn reply(&mut self, from: Place, link: LinkId, frames: Vec<u8>) {
        let it = self.net.link(link);
        if it.acceptor == Some(from) && it.status(Side::Acceptor) == Status::Up {
            self.transmit(link, Side::Dialler, Cargo::Frames(frames));
        }
    }

    /// Closes a link because the peer broke the protocol.
    pub(super) fn refuse(&mut self, link: LinkId, side: Side, reason: String) {
        let it = self.net.link(link);
        if !it.has_open(side) {
            return;
        }
        let (node, peer) = (it.node(side), it.node(side.other()));
        self.node_events
            .push_back(NodeEvent::Misbehaved { node, peer, reason });
        self.close_end(link, side);
        self.transmit(link, side.other(), Cargo::End);
    }

    /// Begins the handshake, at the dialling shard.
    pub(super) fn shake(&mut self, link: LinkId) {
        if self.net.link(link).status(Side::Dialler) == Status::Shaking {
            self.transmit(link, Side::Acceptor, Cargo::Hello);
        }
    }

    /// Completes the handshake, at the accepting shard.
    pub(super) fn welcome(&mut self, link: LinkId) {
        let it = self.net.link_mut(link);
        if it.status(Side::Acceptor) == Status::Shaking {
            it.set_status(Side::Acceptor, Status::Up);
            self.transmit(link, Side::Dialler, Cargo::Welcome);
        }
    }

    /// Sends the frames that waited at the dialling shard until the link was up.
    pub(super) fn come_up(&mut self, link: LinkId) {
        let it = self.net.link_mut(link);
        if it.status(Side::Dialler) != Status::Shaking {
            return;
        }
        it.set_status(Side::Dialler, Status::Up);
        it.queue_bytes = 0;
        let (from, peer) = (it.dialler, self.names[it.host].clone());
        for mut frames in mem::take(&mut self.net.link_mut(link).queue) {
            if let Some(seat) = self.seat(from) {
                seat.core.remove_given_up(&peer, &mut frames);
            }
            self.transmit(link, Side::Acceptor, Cargo::Frames(frames));
        }
    }

    /// Closes an end of a link. Its shard is told in its next turn.
    fn close_end(&mut self, link: LinkId, side: Side) {
        let it = self.net.link_mut(link);
        if !it.has_open(side) {
            return;
        }
        it.was_up |= side == Side::Dialler && it.status(side) == Status::Up;
        it.set_status(side, Status::Closed);
        if side == Side::Dialler {
            it.queue = Vec::new();
        }
        if let Some(place) = it.place(side) {
            self.deliver_later(place, Input::Ended(link, side));
        }
    }

    /// Delivers a message, or holds it back while the other host cannot be reached.
    pub(super) fn carry(
        &mut self,
        link: LinkId,
        toward: Side,
        number: u32,
        sent_at: u64,
        cargo: Cargo,
    ) {
        let it = self.net.link_mut(link);
        let (from, to) = (it.node(toward.other()), it.node(toward));
        let way = it.way_mut(toward);
        way.arrived += 1;
        if way.lost.contains(&number) {
            return;
        }
        let must_wait = way.is_resuming || !way.held.is_empty();
        if must_wait || !self.is_passable(from, to) {
            self.tally.count(FaultKind::HeldMessage);
            self.net
                .link_mut(link)
                .way_mut(toward)
                .held
                .push_back(cargo);
            return;
        }
        if from != to && self.net.is_overtaken(from, to, sent_at) {
            self.tally.count(FaultKind::Reordered);
        }
        self.arrive(link, toward, cargo);
    }

    /// Delivers the messages that were held back: the sender's kernel has retransmitted them.
    pub(super) fn resume_link(&mut self, link: LinkId, toward: Side) {
        let it = self.net.link_mut(link);
        let (from, to) = (it.node(toward.other()), it.node(toward));
        it.way_mut(toward).is_resuming = false;
        if !self.is_passable(from, to) {
            return;
        }
        let held = mem::take(&mut self.net.link_mut(link).way_mut(toward).held);
        for cargo in held {
            self.arrive(link, toward, cargo);
        }
    }

    /// Closes an end of a link if it has missed its deadline.
    pub(super) fn miss_deadline(&mut self, link: LinkId, side: Side, deadline: Deadline) {
        let it = self.net.link(link);
        let (status, node, peer) = (it.status(side), it.node(side), it.node(side.other()));
        let has_other = it.has_open(side.other());
        let is_missed = match deadline {
            Deadline::Dial => status == Status::Opening,
            Deadline::Shake => status == Status::Shaking,
            Deadline::Stall(since) => {
                let is_cut = self.net.is_cut_since(node, peer, since);
                it.has_open(side) && (is_cut || !has_other || !self.hosts[peer].has_power)
            }
        };
        if is_missed {
            self.close_end(link, side);
            self.transmit(link, side.other(), Cargo::End);
        }
    }

    /// Plans the check of a deadline after `time`.
    pub(super) fn watch_for(
        &mut self,
        link: LinkId,
        side: Side,
        deadline: Deadline,
        time: Duration,
    ) {
        let event = Event::Deadline {
            link,
            side,
            deadline,
        };
        self.agenda.plan(self.now + nanos(time), event);
    }

    /// An attempt of a lookup may circle round a silent owner, but only up to its hop limit.
    fn check_hops(&self, bytes: &[u8]) {
        let all = frames(bytes).flatten();
        for frame in all.filter(|it| it.header.kind == kind::FIND_SUCCESSOR) {
            let message = decode(&self.setup.params, &frame.header, frame.body);
            if let Ok(Message::FindSuccessor(find)) = message {
                let hops = find.hops;
                assert!(hops <= self.setup.hops_max(), "a lookup takes {hops} hops");
            }
        }
    }

    /// Sends a message to one end of a link. It arrives after all messages sent there before.
    pub(super) fn transmit(&mut self, link: LinkId, toward: Side, cargo: Cargo) {
        let it = self.net.link(link);
        let (from, to) = (it.node(toward.other()), it.node(toward));
        let path = *self.net.path(from, to);
        let (mut delay, is_slow) = path.delay(&mut self.dice);
        if is_slow {
            self.tally.count(FaultKind::SlowMessage);
        }
        let mut copy = None;
        if let Cargo::Frames(bytes) = &cargo {
            delay += bytes.len() as u64 * NANOS_PER_BYTE;
            self.work.count_sent(bytes);
            self.check_hops(bytes);
            let is_doubled = path.duplicate_one_in > 0 && self.dice.one_in(path.duplicate_one_in);
            if is_doubled && toward == Side::Acceptor {
                copy = repeatable(bytes);
            }
        }
        let at = self.now + delay;
        if matches!(cargo, Cargo::Hello | Cargo::Welcome | Cargo::Frames(_))
            && let Some(own) = self.hosts[from]
                .process
                .as_ref()
                .and_then(|it| it.founding.own())
            && !mem::replace(
                &mut self.net.link_mut(link).way_mut(toward).has_founding,
                true,
            )
        {
            self.push(link, toward, at, Cargo::Founding(own));
        }
        self.push(link, toward, at, cargo);
        if let Some(copy) = copy {
            self.tally.count(FaultKind::Duplicate);
            let (again, _) = path.delay(&mut self.dice);
            self.push(link, toward, at + again, Cargo::Frames(copy));
        }
    }

    fn push(&mut self, link: LinkId, toward: Side, at: u64, cargo: Cargo) {
        let way = self.net.link_mut(link).way_mut(toward);
        let at = at.max(way.last_at);
        way.last_at = at;
        let number = way.sent;
        way.sent += 1;
        let event = Event::Carry {
            link,
            toward,
            number,
            sent_at: self.now,
            cargo,
        };
        self.agenda.plan(at, event);
    }

    fn send_over(&mut self, link: LinkId, frames: Vec<u8>) {
        let it = self.net.link_mut(link);
        match it.status(Side::Dialler) {
            Status::Up => self.transmit(link, Side::Acceptor, Cargo::Frames(frames)),
            Status::Opening | Status::Shaking => {
                if it.queue_bytes + frames.len() <= DIALLING_BYTES_MAX {
                    it.queue_bytes += frames.len();
                    it.queue.push(frames);
                }
            }
            Status::Nothing | Status::Closed => {}
        }
    }

    /// Whether messages can get from one host to the other now.
    fn is_passable(&self, from: usize, to: usize) -> bool {
        self.hosts[to].has_power && self.net.cut_since(from, to).is_none()
    }

    fn arrive(&mut self, link: LinkId, toward: Side, cargo: Cargo) {
        let it = self.net.link(link);
        let status = it.status(toward);
        let Some(place) = it.place(toward) else {
            return self.take_syn(link, &cargo);
        };
        match cargo {
            Cargo::Syn => {}
            Cargo::End => self.close_end(link, toward),
            _ if !it.has_open(toward) => self.transmit(link, toward.other(), Cargo::End),
            Cargo::SynAck if status == Status::Opening => {
                self.net.link_mut(link).set_status(toward, Status::Shaking);
                self.watch_for(link, toward, Deadline::Shake, HANDSHAKE_DEADLINE);
                self.deliver(place, Input::SynAck(link));
            }
            Cargo::SynAck => {}
            Cargo::Founding(theirs) => self.take_founding(link, toward, theirs),
            Cargo::Hello => self.deliver(place, Input::Hello(link)),
            Cargo::Welcome => self.deliver(place, Input::Welcome(link)),
            Cargo::Frames(bytes) => {
                let input = match toward {
                    Side::Dialler => Input::Answers(link, bytes),
                    Side::Acceptor => Input::Frames(link, bytes),
                };
                self.deliver(place, input);
            }
        }
    }

    /// Ends the link if the host at this end has another founding.
    fn take_founding(&mut self, link: LinkId, side: Side, theirs: FoundingId) {
        let process = self.hosts[self.net.link(link).node(side)].process.as_mut();
        let process = process.expect("the end of a process closes its links");
        if let Err(refusal) = process.founding.meet(Told::Founding(theirs)) {
            self.net.link_mut(link).refusal = Some(refusal);
            self.close_end(link, side);
            self.transmit(link, side.other(), Cargo::End);
        }
    }

    /// Lets the kernel of the dialled host answer: one of the shards that listen gets the
    /// connection, or the host refuses it.
    fn take_syn(&mut self, link: LinkId, cargo: &Cargo) {
        let it = self.net.link(link);
        let node = it.node(Side::Acceptor);
        if !matches!(cargo, Cargo::Syn) || it.status(Side::Dialler) != Status::Opening {
            return;
        }
        if self.hosts[node].closed_to.contains(&it.node(Side::Dialler)) {
            return;
        }
        let listeners = self.listeners(node);
        if listeners.is_empty() || self.hosts[node].refuses_dials {
            if !listeners.is_empty() {
                self.tally.count(FaultKind::DialRefused);
            }
            return self.transmit(link, Side::Dialler, Cargo::End);
        }
        let home = listeners
            .iter()
            .find(|place| self.moves_links_home && place.shard == it.dialler.shard);
        let place = *home.unwrap_or(&listeners[self.dice.index(listeners.len())]);
        let it = self.net.link_mut(link);
        it.acceptor = Some(place);
        it.set_status(Side::Acceptor, Status::Shaking);
        self.watch_for(link, Side::Acceptor, Deadline::Shake, HANDSHAKE_DEADLINE);
        self.transmit(link, Side::Dialler, Cargo::SynAck);
    }

    fn listeners(&self, node: usize) -> Vec<Place> {
        let Some(process) = &self.hosts[node].process else {
            return Vec::new();
        };
        let seats = process.seats.iter().zip(0u8..);
        let open = seats.filter(|(seat, _)| seat.is_open);
        open.map(|(_, shard)| Place::new(node, shard, process.boot))
            .collect()
    }
}

/// The first frame that may arrive twice: a request that its sender may send again.
fn repeatable(bytes: &[u8]) -> Option<Vec<u8>> {
    let is_meant = |kind: u8| {
        matches!(
            kind,
            kind::PING
                | kind::GET_NEIGHBOURS
                | kind::NOTIFY
                | kind::JOIN
                | kind::FIND_SUCCESSOR
                | kind::NEXT_HOP
                | kind::FIND_NODE
        )
    };
    let mut whole = frames(bytes).flatten();
    let frame = whole.find(|frame| is_meant(frame.header.kind))?;
    Some(frame.bytes.to_vec())
}

/// The speed of a link: one gigabit per second.
const NANOS_PER_BYTE: u64 = 8;

// The same values as in `node/runtime/src/limits.rs`.
const DIAL_DEADLINE: Duration = Duration::from_secs(2);
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(5);
const DIALLING_BYTES_MAX: usize = 4 * 1024 * 1024;
