//! A link comes up: the shard learns about the peer, and sifts the frames that have waited for it.

use proto::codec::{self, kind};
use proto::message::Hello;
use proto::message::level::Format;
use proto::peer::NodeName;
use proto::time::Now;

use crate::core::Core;
use crate::core::inbound::{self, Needs};

impl Core {
    /// A link to the node with this Hello is up.
    pub fn handle_hello(&mut self, hello: &Hello, is_dialled: bool, now: Now) {
        self.now = now;
        let (name, features) = (&hello.name, hello.features);
        if is_dialled {
            self.tell_levels(|levels| levels.handle_link(name));
            self.take_features(name, features);
        }
        if *name != self.config.name {
            self.peers
                .handle_hello(name, features, is_dialled, self.now.mono);
            if is_dialled {
                self.announce_probation(|peer| peer == name);
            } else {
                self.forget_probation(name);
            }
            self.drain_peers();
            self.steer_clock(|clock, _| clock.handle_link(name));
        }
        self.handle_zone(name, hello.copies.zone, now);
        if is_dialled {
            self.note_copies_wanted(name, hello.copies.replication, now);
        }
    }

    /// Notes the setting `replication` of a host that this shard has dialled. The largest one holds,
    /// except in an open ring, where a stranger could fill the others with copies.
    fn note_copies_wanted(&mut self, host: &NodeName, replication: u8, now: Now) {
        if self.formats.is_open() {
            return;
        }
        let copies = usize::from(replication).min(usize::from(self.config.params.successors) + 1);
        self.owner
            .steer_copies(|it, shard| it.note_copies_wanted(host, copies, shard, now));
        if let Some(ring) = self.ring.as_mut().filter(|it| it.hosts_wanted() <= copies) {
            ring.want_hosts(copies + 1);
        }
    }

    /// Removes the requests that this shard has given up from frames that have waited until the link
    /// to a peer was up. Another attempt may have succeeded, and the late write would replace the
    /// writes after it.
    pub fn remove_given_up(&mut self, peer: &NodeName, frames: &mut Vec<u8>) {
        let mut kept = Vec::with_capacity(frames.len());
        let mut is_level_told = false;
        for frame in codec::frames(frames).map_while(Result::ok) {
            let kind = frame.header.kind;
            let may_leave = match inbound::rules(kind).needs {
                Needs::Nothing => true,
                Needs::Link => self.peers.is_linked(peer),
                Needs::Runs => self.peers.takes_runs(peer) == Some(true),
                Needs::SameLink => false,
            };
            if !may_leave {
                continue;
            }
            // Announce the ring's format first, or the peer would store these records without key names and ranks.
            if !is_level_told && kind::needs_upgrade(kind) {
                is_level_told = true;
                kept.extend(self.level_frames(&Format::ALL));
            }
            if self.steer_gateway(|it, cx| it.wants(&frame, peer, cx)) {
                kept.extend_from_slice(frame.bytes);
            }
        }
        *frames = kept;
    }
}
