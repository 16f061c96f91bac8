//! The links of the net. A shard dials a host when it first sends to it, and the shard of the same
//! number accepts the link.

use std::mem;

use proto::codec::{self, kind};
use proto::frame::Frame;
use proto::message::Role;
use proto::peer::NodeName;

use super::{Event, Place, TestNet};

pub(super) struct Link {
    pub(super) from: Place,
    pub(super) to: usize,
    stage: Stage,
}

enum Stage {
    /// These frames wait until the link is up.
    Dialling(Vec<u8>),
    Up,
    Ended,
}

/// Whole frames on their way.
#[derive(Clone, Debug)]
pub struct Sent {
    pub from: usize,
    pub to: Place,
    pub is_answer: bool,
    pub frames: Vec<u8>,
    link: usize,
}

impl TestNet {
    /// Breaks the links that one host has dialled to another. Their requests still arrive, but their
    /// answers are lost.
    pub fn break_links(&mut self, from: usize, to: usize) {
        for link in 0..self.links.len() {
            if self.links[link].from.0 == from && self.links[link].to == to {
                self.end(link);
            }
        }
        self.end_turns();
    }

    /// Lets the requests arrive that [`TestNet::delays`] has kept back.
    #[cfg(test)]
    pub(crate) fn free_requests(&mut self) {
        for sent in mem::take(&mut self.delayed_requests) {
            self.deliver_frame(sent);
        }
    }

    /// Takes the next frame off the wire, once all other events before it have happened.
    pub fn take_frame(&mut self) -> Option<Sent> {
        self.is_tampered = true;
        let mut sent = loop {
            match self.next_event()? {
                Event::Frames(sent) => break sent,
                other => self.carry_out(other),
            }
            self.end_turns();
        };
        let first_bytes = whole(&sent.frames).next()?.bytes.len();
        let frames = sent.frames.split_off(first_bytes);
        if !frames.is_empty() {
            self.put_first(Sent { frames, ..sent });
        }
        Some(sent)
    }

    /// Puts frames on the wire before all others.
    pub fn put_first(&mut self, sent: Sent) {
        self.events.push_front(Event::Frames(sent));
    }

    /// Puts frames on the wire behind all others.
    pub fn put_last(&mut self, sent: Sent) {
        self.events.push_back(Event::Frames(sent));
    }

    /// Lets a frame arrive in a turn of its own.
    pub fn deliver_frame(&mut self, sent: Sent) {
        self.receive(sent);
        self.end_turns();
    }

    /// Gives a shard the frames of a peer outside the net, and lets everything arrive.
    pub fn inject(&mut self, to: Place, from: &NodeName, role: Role, frames: &[u8]) {
        self.on(to, |core, now| {
            core.handle_frames(STRANGER, from, role, whole(frames), now);
        });
        self.deliver();
    }

    /// The frames that were sent to such peers since the last call.
    #[cfg(test)]
    pub(crate) fn take_replies(&mut self) -> Vec<u8> {
        mem::take(&mut self.clients.replies)
    }

    /// The reasons for which shards have closed links.
    #[must_use]
    pub fn closed(&self) -> &[String] {
        &self.closed
    }

    pub(super) fn send(&mut self, from: Place, name: &NodeName, frames: Vec<u8>) {
        let Some(to) = self.hosts.iter().position(|host| host.hello.name == *name) else {
            return self.tell_unreachable(from, name, false);
        };
        let dialled = &mut self.hosts[from.0].seats[usize::from(from.1)].dialled[to];
        let link = *dialled.get_or_insert_with(|| {
            let (link, stage) = (self.links.len(), Stage::Dialling(Vec::new()));
            self.links.push(Link { from, to, stage });
            self.events.push_back(Event::Dial { link });
            link
        });
        match &mut self.links[link].stage {
            Stage::Dialling(waiting) => waiting.extend(frames),
            Stage::Up => self.put_last(self.requests(link, frames)),
            Stage::Ended => unreachable!("a shard forgets a link that has ended"),
        }
    }

    pub(super) fn reply(&mut self, from: usize, link: u64, frames: Vec<u8>) {
        if link == STRANGER {
            return self.clients.replies.extend(frames);
        }
        self.put_last(Sent {
            from,
            to: self.links[link as usize].from,
            is_answer: true,
            frames,
            link: link as usize,
        });
    }

    pub(super) fn close(&mut self, link: u64, reason: String) {
        if link != STRANGER {
            assert!(self.is_tampered, "a shard has broken a rule: {reason}");
            self.end(link as usize);
        }
        self.closed.push(reason);
    }

    /// Lets both ends of a new link meet, and sends the frames that have waited for it.
    #[cold]
    pub(super) fn connect(&mut self, link: usize) {
        let Link { from, to, .. } = self.links[link];
        let Stage::Dialling(waiting) = &mut self.links[link].stage else {
            return;
        };
        let mut frames = mem::take(waiting);
        if !self.meet((to, from.1), from.0, false) || !self.meet(from, to, true) {
            return self.end(link);
        }
        self.links[link].stage = Stage::Up;
        let name = self.hosts[to].hello.name.clone();
        let (core, _) = self.wake(from).expect("links end with their process");
        core.remove_given_up(&name, &mut frames);
        if !frames.is_empty() {
            self.put_last(self.requests(link, frames));
        }
    }

    pub(super) fn receive(&mut self, mut sent: Sent) {
        let name = self.hosts[sent.from].hello.name.clone();
        if sent.is_answer {
            return self.receive_answers(&name, &sent);
        }
        if let Some(delays) = self.delays {
            self.keep_back(&mut sent, delays);
        }
        if !sent.frames.is_empty()
            && let Some((core, now)) = self.wake(sent.to)
        {
            core.handle_frames(
                sent.link as u64,
                &name,
                Role::Node,
                whole(&sent.frames),
                now,
            );
        }
    }

    fn receive_answers(&mut self, from: &NodeName, sent: &Sent) {
        if matches!(self.links[sent.link].stage, Stage::Up)
            && let Some((core, now)) = self.wake(sent.to)
            && let Err(broken) =
                whole(&sent.frames).try_for_each(|frame| core.handle_answer(from, &frame, now))
        {
            self.close(sent.link as u64, broken.to_string());
        }
    }

    fn keep_back(&mut self, sent: &mut Sent, delays: fn(usize, u8) -> bool) {
        for Frame { header, bytes, .. } in whole(&mem::take(&mut sent.frames)) {
            if !delays(sent.from, header.kind) {
                sent.frames.extend(bytes);
            } else if kind::is_on_key(header.kind) || kind::is_request_batch(header.kind) {
                let frames = bytes.to_vec();
                self.delayed_requests.push(Sent { frames, ..*sent });
            }
        }
    }

    /// Gives a shard the Hello of a peer. Returns whether the shard runs.
    fn meet(&mut self, place: Place, peer: usize, is_dialled: bool) -> bool {
        let hello = self.hosts[peer].hello.clone();
        let Some((core, now)) = self.wake(place) else {
            return false;
        };
        core.handle_hello(&hello, is_dialled, now);
        true
    }

    fn end(&mut self, link: usize) {
        let Link { from, to, .. } = self.links[link];
        let was_up = match mem::replace(&mut self.links[link].stage, Stage::Ended) {
            Stage::Dialling(_) => false,
            Stage::Up => true,
            Stage::Ended => return,
        };
        if let Some(seat) = self.hosts[from.0].seats.get_mut(usize::from(from.1)) {
            seat.dialled[to] = None;
            self.tell_unreachable(from, &self.hosts[to].hello.name.clone(), was_up);
        }
    }

    fn tell_unreachable(&mut self, place: Place, name: &NodeName, was_up: bool) {
        let (core, now) = self.wake(place).expect("the dialler runs");
        if !was_up && let Some(roster) = core.roster_mut() {
            roster.handle_dial_failed(name, None, now);
        }
        core.handle_unreachable(name, was_up, now);
    }

    fn requests(&self, link: usize, frames: Vec<u8>) -> Sent {
        let Link { from, to, .. } = self.links[link];
        Sent {
            from: from.0,
            to: (to, from.1),
            is_answer: false,
            frames,
            link,
        }
    }
}

fn whole(frames: &[u8]) -> impl Iterator<Item = Frame<'_>> {
    codec::frames(frames).map(|frame| frame.expect("shards send whole frames"))
}

/// The link of the peers of [`TestNet::inject`].
const STRANGER: u64 = u64::MAX;
