//! Reports the inputs and outputs of shards: as text to the watcher, and as bytes to the hash of a
//! run. It also notes when a slot is in doubt while clients read it.

use std::time::Duration;

use engine::cluster::peers::PeerState;
use engine::core::Core;
use engine::core::effect::Effect;
use proto::slot::Slot;
use storage::wal::disk::{DiskDone, DiskOp};

use super::entries::CLIENT_LINKS;
use super::host::{Asked, Input, Place};
use super::link::LinkId;
use super::net::Side;
use super::node_events::NodeState;
use super::setup::Setup;
use super::watch::{Spoken, plain};
use super::world::World;
use crate::disk::describe;

/// A slot that clients are reading.
#[derive(Default)]
pub(super) struct DoubtWatch {
    readers: usize,
    /// The last turn in which a shard had the slot in doubt.
    doubted_at: Option<Duration>,
}

impl World {
    /// Begins to watch a slot for a read.
    pub(super) fn watch_doubt(&mut self, slot: Slot) {
        self.doubts.entry(slot).or_default().readers += 1;
    }

    /// Ends a watch. Returns when the slot was last seen in doubt.
    pub(super) fn unwatch_doubt(&mut self, slot: Slot) -> Option<Duration> {
        let watch = self.doubts.get_mut(&slot)?;
        watch.readers -= 1;
        let doubted_at = watch.doubted_at;
        self.doubts.retain(|_, watch| watch.readers > 0);
        doubted_at
    }

    pub(super) fn note_doubt(&mut self, at: Place) {
        for (slot, watch) in &mut self.doubts {
            let seat = self.hosts[usize::from(at.node)].seat(at);
            if slot.shard(self.setup.shards_of(at.node.into())) == at.shard
                && seat.is_some_and(|seat| seat.core.is_in_doubt(*slot))
            {
                watch.doubted_at = Some(Duration::from_nanos(self.now));
            }
        }
    }

    /// Counts it if a shard has just given up a host that runs and is in its reach. It had given up
    /// hosts so many times `before`.
    pub(super) fn count_given_up(&mut self, at: Place, before: u64) {
        let node = usize::from(at.node);
        let peers = self.core(node, at.shard).map(Core::peers);
        let Some(peers) = peers.filter(|it| it.given_up() > before) else {
            return;
        };
        let down = peers.states().filter(|(_, it)| *it == PeerState::Down);
        let is_live = |other: usize| {
            self.state(other) == NodeState::Serving
                && !self.is_paused(other)
                && !self.is_cut(node, other)
                && !self.is_cut(other, node)
                && !self.hosts[other].closed_to.contains(&node)
        };
        let live = down.filter(|(host, _)| is_live(Setup::node_of(host)));
        self.work.cost.live_given_up += live.count() as u64;
    }

    pub(super) fn observe_timeout(&mut self, to: Place) {
        if self.is_observed() {
            self.take(to, TIMEOUT, &[]);
            self.note(usize::from(to.node), Some(to.shard), || "timer");
        }
    }

    pub(super) fn observe_input(&mut self, to: Place, input: &Input) {
        if !self.is_observed() {
            return;
        }
        match input {
            Input::Frames(link, bytes) | Input::Answers(link, bytes) => {
                self.take(to, LINK, &link.number().to_le_bytes());
                self.take(to, FRAMES, bytes);
            }
            Input::Disk(done) => self.take(to, DONE, &digest_of(done)),
            // The address of the function differs between builds.
            Input::Engine(_) => self.take(to, INPUT, &[]),
            other => self.take(to, INPUT, plain(other).as_bytes()),
        }
        let told = self.has_watcher().then(|| self.tell_input(input));
        if let Some(told) = told {
            self.note(usize::from(to.node), Some(to.shard), || told);
        }
    }

    pub(super) fn observe_effect(&mut self, from: Place, effect: &Effect) {
        if !self.is_observed() {
            return;
        }
        match effect {
            Effect::Send { to, frames } => {
                self.take(from, LINK, to.as_str().as_bytes());
                self.take(from, SEND, frames);
            }
            Effect::Reply { link, frames } => {
                self.take(from, LINK, &link.to_le_bytes());
                self.take(from, REPLY, frames);
            }
            Effect::Disk(job) => {
                self.take(from, JOB, describe(&job.op).as_bytes());
                if let DiskOp::Write { buffer, .. } = &job.op {
                    self.take(from, JOB, buffer.as_bytes());
                }
            }
            other => self.take(from, OUTPUT, plain(other).as_bytes()),
        }
        // `answer_client` reports the answers to clients.
        let is_answer = matches!(
            effect,
            Effect::Answers(_)
                | Effect::Reply {
                    link: CLIENT_LINKS..,
                    ..
                }
        );
        let told = (self.has_watcher() && !is_answer).then(|| self.tell_effect(effect));
        if let Some(told) = told {
            self.note(usize::from(from.node), Some(from.shard), || told);
        }
    }

    fn take(&mut self, place: Place, tag: u64, bytes: &[u8]) {
        let (node, shard) = (u64::from(place.node), u64::from(place.shard));
        let tag = self.now ^ node << 48 ^ shard << 56 ^ tag << 60;
        if let Some(digest) = &mut self.digest {
            digest.take(tag, bytes);
        }
    }

    fn tell_input(&self, input: &Input) -> String {
        let peer = |link: &LinkId, side| self.net.link(*link).node(side);
        match input {
            Input::Frames(link, bytes) => {
                let from = peer(link, Side::Dialler);
                format!("<- {from}: {}", Spoken(&self.setup.params, bytes))
            }
            Input::Answers(link, bytes) => {
                let from = peer(link, Side::Acceptor);
                format!("<= {from}: {}", Spoken(&self.setup.params, bytes))
            }
            Input::Ended(link, Side::Dialler) => {
                format!("link to {} ended", peer(link, Side::Acceptor))
            }
            Input::Ended(link, Side::Acceptor) => {
                format!("link from {} ended", peer(link, Side::Dialler))
            }
            Input::Ask(ticket, Asked::Key(request)) => {
                format!("client {} asks: {}", ticket.0, shown(&plain(request)))
            }
            Input::Disk(done) => match &done.result {
                Ok(bytes) => format!("disk ends {}: {bytes}", done.id.0),
                Err(error) => format!("disk fails {}: {error}", done.id.0),
            },
            Input::Engine(_) => "Engine".to_owned(),
            other => shown(&plain(other)).to_owned(),
        }
    }

    fn tell_effect(&self, effect: &Effect) -> String {
        match effect {
            Effect::Send { to, frames } => {
                format!("-> {to}: {}", Spoken(&self.setup.params, frames))
            }
            Effect::Reply { link, frames } => {
                let to = self.net.link(LinkId::of_shard(*link)).node(Side::Dialler);
                format!("=> {to}: {}", Spoken(&self.setup.params, frames))
            }
            Effect::Disk(job) => format!("disk begins {}: {}", job.id.0, describe(&job.op)),
            other => shown(&plain(other)).to_owned(),
        }
    }
}

/// The result of a disk job as bytes, with the contents of its buffer.
fn digest_of(done: &DiskDone) -> Vec<u8> {
    let mut bytes = plain(&(done.id, &done.result)).into_bytes();
    if let Some(buffer) = &done.buffer {
        bytes.extend_from_slice(buffer.as_bytes());
    }
    bytes
}

/// The beginning of a text, as much as a line shows.
fn shown(text: &str) -> &str {
    let end = text.char_indices().nth(CHARS_MAX).map(|(at, _)| at);
    end.map_or(text, |end| &text[..end])
}

const CHARS_MAX: usize = 400;

const TIMEOUT: u64 = 1;
const FRAMES: u64 = 2;
const DONE: u64 = 3;
const INPUT: u64 = 4;
const SEND: u64 = 5;
const REPLY: u64 = 6;
const JOB: u64 = 7;
const OUTPUT: u64 = 8;
const LINK: u64 = 9;
