//! Carries messages between hosts: takes the outputs of the state machines, counts, delays and
//! delivers the messages, and fires the timers.

use std::time::Duration;

use proto::chord::{ChordOutput, LookupResult, RouterOutput};
use proto::id::Id;
use proto::message::{LookupMode, Message, NextHop, ReplyTo, RequestId};
use proto::peer::NodeName;

use super::host::{Host, Slot};
use super::life::{Notice, TAG_RING};
use super::{Ended, RingNet};

#[derive(Debug)]
pub(super) enum Event {
    Arrive(Box<Packet>),
    /// A timer of this host may be due.
    Timer(u32),
    /// `to` learns that `node` cannot be reached.
    Lost {
        to: u32,
        node: u32,
    },
}

/// A message on its way.
#[derive(Debug)]
pub(super) struct Packet {
    from: u32,
    to: u32,
    /// The message serves a lookup that a test has started.
    asked: bool,
    /// Only in the answer to such a lookup: whether it names the true owner when it is sent.
    correct: Option<bool>,
    what: What,
}

#[derive(Debug)]
enum What {
    Request(RequestId, Message<'static>),
    OneWay(Message<'static>),
    Answer(RequestId, Message<'static>),
}

impl RingNet {
    pub(super) fn happen(&mut self, event: Event) {
        let host = match &event {
            Event::Arrive(packet) => packet.to,
            Event::Timer(host) | Event::Lost { to: host, .. } => *host,
        };
        if let Some(missed) = self.paused.get_mut(&host) {
            return missed.push(event);
        }
        match event {
            Event::Arrive(packet) => self.deliver(*packet),
            Event::Timer(host) => self.expire(host),
            Event::Lost { to, node } => self.lose(to, node),
        }
    }

    /// Carries out all outputs of a host's state machines.
    pub(super) fn pump(&mut self, at: u32) {
        loop {
            let now = self.time();
            let Slot::Up(host) = &mut self.hosts[at as usize] else {
                return;
            };
            if let Some(view) = host.ring.poll_view() {
                for router in &mut host.routers {
                    router.set_view(view.clone());
                }
                self.note_phase(at);
                self.check_invariant();
            } else if let Some(output) = host.ring.poll_output() {
                self.do_ring(at, output);
            } else if let Some((node, round_trip)) = host.ring.poll_round_trip() {
                host.routers[0].note_round_trip(&node, round_trip, now);
            } else if let Some((ticket, converged)) = host.routers[0].poll_converged() {
                self.converged.insert(ticket, converged);
            } else if let Some(output) = next_of_routers(host) {
                match output {
                    RouterOutput::Done { ticket, result } if ticket & RING_TICKET != 0 => {
                        host.ring.handle_lookup(ticket & !RING_TICKET, result, now);
                    }
                    other => self.do_router(at, other),
                }
            } else {
                return self.rest(at);
            }
        }
    }

    fn do_ring(&mut self, at: u32, output: ChordOutput) {
        match output {
            ChordOutput::Lookup {
                ticket,
                target,
                via,
                deadline,
            } => {
                let now = self.time();
                if let Slot::Up(host) = &mut self.hosts[at as usize] {
                    let (ticket, mode) = (ticket | RING_TICKET, LookupMode::Recursive);
                    host.routers[0].lookup(ticket, target, mode, via, deadline, now);
                }
            }
            ChordOutput::Ask {
                to,
                request,
                message,
            } => self.send(
                at,
                self.names.find(&to),
                What::Request(request, message),
                false,
            ),
            ChordOutput::Tell { to, message } => {
                self.send(at, self.names.find(&to), What::OneWay(message), false);
            }
            ChordOutput::Answer { reply, message } => self.reply(at, reply, message),
        }
    }

    fn do_router(&mut self, at: u32, output: RouterOutput) {
        match output {
            RouterOutput::Done { ticket, result } => self.end_lookup(at, ticket, result),
            RouterOutput::Ask {
                to,
                request,
                message,
            } => {
                let asked = self.is_asked(at, &message);
                self.send(
                    at,
                    self.names.find(&to),
                    What::Request(request, message),
                    asked,
                );
            }
            RouterOutput::Tell { to, message } => {
                let asked = self.is_asked(self.names.find(&to), &message);
                self.send(at, self.names.find(&to), What::OneWay(message), asked);
            }
            RouterOutput::Answer { reply, message } => self.reply(at, reply, message),
        }
    }

    /// No output is left: sets the host's next timer, or ends the host if it has left the ring.
    fn rest(&mut self, at: u32) {
        let Slot::Up(host) = &mut self.hosts[at as usize] else {
            return;
        };
        if let Some(notice) = host.leaving.filter(|_| host.ring.has_left()) {
            return self.crash(at, notice);
        }
        if let Some(due) = host.due().filter(|due| *due < host.armed) {
            host.armed = due;
            self.queue.push(due, Event::Timer(at));
        }
    }

    fn expire(&mut self, at: u32) {
        let now = self.time();
        let Slot::Up(host) = &mut self.hosts[at as usize] else {
            return;
        };
        if host.armed > now.mono {
            // This event is out of date: the queue has a later one for the same host.
            return;
        }
        host.armed = Duration::MAX;
        if host.due().is_some_and(|due| due <= now.mono) {
            host.ring.handle_timeout(now);
            for router in &mut host.routers {
                let before = router.hedges();
                router.handle_timeout(now);
                self.traffic.hedges += router.hedges() - before;
            }
            self.pump(at);
            let host = self.hosts[at as usize].up();
            let stays_due = host.is_some_and(|host| host.armed <= now.mono);
            let is_stuck = self.plan.strict_timers && stays_due;
            assert!(!is_stuck, "a timer of host {at} stays due");
        } else {
            self.rest(at);
        }
    }

    fn lose(&mut self, to: u32, node: u32) {
        let now = self.time();
        if let Slot::Gone(gone) = &mut self.hosts[node as usize] {
            gone.linked_by.remove(&to);
        }
        if let Slot::Up(host) = &mut self.hosts[to as usize] {
            let node = self.names.of(node);
            host.ring.handle_unreachable(&node, now);
            for router in &mut host.routers {
                router.handle_unreachable(&node, now);
            }
            self.pump(to);
        }
    }

    fn deliver(&mut self, packet: Packet) {
        let now = self.time();
        let Slot::Up(host) = &mut self.hosts[packet.to as usize] else {
            return;
        };
        let from = &self.names.of(packet.from);
        host.given = packet.correct;
        let verdict = match packet.what {
            What::Request(request, Message::Ping) => {
                return self.send(
                    packet.to,
                    packet.from,
                    What::Answer(request, Message::Pong),
                    false,
                );
            }
            What::Request(request, message) => {
                let reply = ReplyTo {
                    shard: 0,
                    link: u64::from(packet.from) << 1 | u64::from(packet.asked),
                    request,
                };
                take_request(host, reply, from, message, now)
            }
            What::OneWay(Message::Found(found)) => {
                let router = &mut host.routers[usize::from(found.lookup.shard())];
                router.handle_found(from, found, now)
            }
            What::OneWay(Message::LookupFailed(failed)) => {
                let router = &mut host.routers[usize::from(failed.lookup.shard())];
                router.handle_lookup_failed(&failed, now);
                Ok(())
            }
            What::OneWay(message) => {
                let reply = ReplyTo {
                    shard: 0,
                    link: 0,
                    request: RequestId(0),
                };
                host.ring.handle_request(reply, from, &message, now)
            }
            What::Answer(request, message) if request.tag() == TAG_RING => {
                host.ring.handle_answer(request, from, &message, now)
            }
            What::Answer(request, message) => {
                let router = &mut host.routers[usize::from(request.shard())];
                router.handle_answer(request, from, &message, now)
            }
        };
        assert_eq!(verdict, Ok(()), "honest hosts do not misbehave");
        self.pump(packet.to);
        if let Slot::Up(host) = &mut self.hosts[packet.to as usize] {
            host.given = None;
        }
    }

    pub(super) fn greet(&mut self, from: u32, to: u32) {
        self.send(
            from,
            to,
            What::Request(RequestId::default(), Message::FindNode(Id::ZERO)),
            false,
        );
    }

    fn reply(&mut self, at: u32, reply: ReplyTo, message: Message<'static>) {
        let to = u32::try_from(reply.link >> 1).expect("the number of a host");
        let what = What::Answer(reply.request, message);
        self.send(at, to, what, reply.link & 1 != 0);
    }

    fn send(&mut self, from: u32, to: u32, what: What, asked: bool) {
        assert_ne!(from, to, "a host sends to itself: {what:?}");
        let (request, message, is_reply) = match &what {
            What::Request(request, message) => (*request, message, false),
            What::OneWay(message) => (RequestId(0), message, false),
            What::Answer(request, message) => (*request, message, true),
        };
        self.traffic.count(asked, request, message);
        let correct = match message {
            Message::Found(found) if asked => {
                let target = self.target_of(to, found.lookup);
                target.map(|target| self.owner(&target) == Some(found.owner.id()))
            }
            _ => None,
        };
        let delay = self.delay(from, to);
        if self.is_cut(from, to) {
            if !is_reply {
                let lost = Event::Lost { to: from, node: to };
                self.queue.push(self.now + CUT_DEADLINE, lost);
            }
            return;
        }
        if !is_reply {
            self.use_link((from, to), message, asked);
        }
        match &mut self.hosts[to as usize] {
            Slot::Up(host) => {
                let mut leaves = self.now;
                if !is_reply {
                    let handshakes = delay * 2 * self.plan.handshakes;
                    let up = host.linked_by.entry(from).or_insert(self.now + handshakes);
                    leaves = leaves.max(*up);
                }
                let packet = Packet {
                    from,
                    to,
                    asked,
                    correct,
                    what,
                };
                let event = Event::Arrive(Box::new(packet));
                self.queue.push(leaves + delay, event);
            }
            Slot::Gone(_) if is_reply => {}
            Slot::Gone(gone) => {
                let after = match gone.notice {
                    Notice::AtOnce => delay * 2,
                    Notice::Never => return,
                    // The sender's link does not know yet that the host has gone: the message is
                    // lost.
                    Notice::Keepalive if gone.linked_by.contains_key(&from) => return,
                    Notice::Keepalive => DIAL_DEADLINE,
                };
                let lost = Event::Lost { to: from, node: to };
                self.queue.push(self.now + after, lost);
            }
        }
    }

    /// Counts the handshake if `from` needs a new link to `to`, and closes an idle link in exchange.
    fn use_link(&mut self, (from, to): (u32, u32), message: &Message<'_>, asked: bool) {
        let Some(receiver) = self.hosts[to as usize].up() else {
            return;
        };
        let is_new = !receiver.linked_by.contains_key(&from);
        self.traffic.handshakes[usize::from(asked)] += u64::from(is_new);
        let is_kademlia = self.plan.kademlia.is_some();
        if let Slot::Up(sender) = &mut self.hosts[from as usize]
            && let Some(closed) =
                sender
                    .spare_links
                    .note((to, is_new), message, is_kademlia, self.now)
        {
            self.hosts[closed as usize].linked_by().remove(&from);
        }
    }

    /// Whether a message from or to `at` serves a lookup that a test has started.
    fn is_asked(&mut self, at: u32, message: &Message<'_>) -> bool {
        let (origin, lookup) = match message {
            Message::FindSuccessor(find) => (self.names.find(find.origin.name()), find.lookup),
            Message::Found(found) => (at, found.lookup),
            Message::LookupFailed(failed) => (at, failed.lookup),
            Message::FindNode(target) | Message::NextHop(NextHop { target, .. }) => {
                return self.hosts[at as usize]
                    .up()
                    .is_some_and(|it| it.waiting.values().any(|it| it.target == *target));
            }
            _ => return false,
        };
        let Slot::Up(host) = &mut self.hosts[origin as usize] else {
            return false;
        };
        if let Message::FindSuccessor(find) = message
            && origin == at
            && !host.asked.contains_key(&lookup)
            && let Some((&ticket, waiting)) = host
                .waiting
                .iter_mut()
                .find(|(_, it)| it.target == find.target && it.lookup.is_none())
        {
            waiting.lookup = Some(lookup);
            host.asked.insert(lookup, ticket);
        }
        host.asked.contains_key(&lookup)
    }

    /// The target of a lookup that a test has started at `origin`.
    fn target_of(&self, origin: u32, lookup: RequestId) -> Option<Id> {
        let host = self.hosts[origin as usize].up()?;
        let ticket = host.asked.get(&lookup)?;
        host.waiting.get(ticket).map(|waiting| waiting.target)
    }

    fn end_lookup(&mut self, at: u32, ticket: u64, mut result: LookupResult) {
        let now = self.time();
        let Slot::Up(host) = &mut self.hosts[at as usize] else {
            return;
        };
        let waiting = host.waiting.remove(&ticket);
        let mut waiting = waiting.expect("a lookup ends once");
        if let Some(lookup) = waiting.lookup.take() {
            host.asked.remove(&lookup);
        }
        if let Some(deadline) = waiting.fallback.take() {
            match &mut result {
                Ok(found) => found.route.cached = found.route.rpcs <= 1,
                Err(_) => {
                    host.routers[usize::from(waiting.shard)].lookup(
                        ticket,
                        waiting.target,
                        LookupMode::Recursive,
                        None,
                        deadline,
                        now,
                    );
                    host.waiting.insert(ticket, waiting);
                    return;
                }
            }
        }
        let given = host.given;
        let owner = self.owner(&waiting.target);
        let named = result.as_ref().ok().map(|found| found.owner.id());
        self.ended.push_back(Ended {
            ticket,
            shard: waiting.shard,
            began: waiting.began,
            at: self.now,
            correct: named.is_some() && given.unwrap_or(named == owner),
            result,
        });
    }
}

fn next_of_routers(host: &mut Host) -> Option<RouterOutput> {
    host.routers
        .iter_mut()
        .find_map(proto::chord::Router::poll_output)
}

/// A shard handles the lookup requests of the shard with the same number on the asking host.
fn take_request(
    host: &mut Host,
    reply: ReplyTo,
    from: &NodeName,
    message: Message<'static>,
    now: proto::time::Now,
) -> Result<(), proto::chord::Misbehaviour> {
    let router = &mut host.routers[usize::from(reply.request.shard())];
    match message {
        Message::FindSuccessor(find) => {
            router.handle_find(reply, from, find, now);
            Ok(())
        }
        Message::FindNode(target) => {
            host.routers[0].handle_find_node(reply, from, &target, now);
            Ok(())
        }
        Message::NextHop(ask) => {
            router.handle_next_hop(reply, from, &ask, now);
            Ok(())
        }
        other => host.ring.handle_request(reply, from, &other, now),
    }
}

/// Marks the tickets of lookups that the ring makes for itself.
const RING_TICKET: u64 = 1 << 63;

/// How long a dial to a host without power takes to fail, as in the runtime.
const DIAL_DEADLINE: Duration = Duration::from_secs(2);

/// How long a message to the other side of a partition takes to fail.
const CUT_DEADLINE: Duration = Duration::from_secs(3);
