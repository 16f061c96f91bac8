//! The paths between a shard's machines and the shell's links. Frames leave on the path that the
//! failure detector names, and its findings reach all machines from here.

use proto::codec::{self, TUNNEL_BYTES_MAX, kind};
use proto::features;
use proto::limits::VALUE_BYTES_MAX;
use proto::message::peers::{Finding, Rumour, Tunnel};
use proto::message::{Message, ReplyTo, RequestId, Role};
use proto::peer::NodeName;

use super::Core;
use super::effect::Effect;
use super::frames::{BrokenRule, Sender};
use super::mail::Mail;
use crate::cluster::peers::{Path, PeersOutput, Via};
use crate::ids::{self, Origin, TAG_CARRIED, TAG_PEERS, TAG_ROUTER};

impl Core {
    /// Puts an effect on its path. Returns it unless it has gone into a tunnel or was dropped.
    #[inline]
    pub(super) fn route_effect(&mut self, effect: Effect) -> Option<Effect> {
        match effect {
            Effect::Send { to, frames } => self.route_frames(to, frames),
            Effect::Reply { link, frames } => self.route_reply(link, frames),
            Effect::Close { link, .. } => match Origin::of(link) {
                Origin::Tunnel(number) => {
                    self.close_tunnel(self.tunnels.end_of(number));
                    None
                }
                Origin::Link(_) | Origin::Gateway => Some(effect),
            },
            effect => Some(effect),
        }
    }

    fn route_frames(&mut self, to: NodeName, frames: Vec<u8>) -> Option<Effect> {
        match self.peers.route(&to, self.now.mono) {
            Path::Direct => return Some(Effect::Send { to, frames }),
            Path::Tunnel(via) => {
                let mut wanted = Vec::with_capacity(frames.len());
                for frame in codec::frames(&frames).map_while(Result::ok) {
                    if self.steer_gateway(|it, cx| it.wants(&frame, &to, cx)) {
                        wanted.extend_from_slice(frame.bytes);
                    }
                }
                match wrap(
                    self.tunnel_id(&via),
                    &wanted,
                    self.config.params.value_max as usize,
                ) {
                    Some(frames) => self.outbox.send_frame(via.witness, frames),
                    None => self.peers.handle_closed(&via, self.now.mono),
                }
            }
            Path::Failing | Path::Down => {}
        }
        self.drain_peers();
        None
    }

    fn route_reply(&mut self, link: u64, frames: Vec<u8>) -> Option<Effect> {
        match Origin::of(link) {
            Origin::Link(_) => return Some(Effect::Reply { link, frames }),
            Origin::Tunnel(number) => {
                let to = self.tunnels.end_of(number)?;
                match wrap(to.request, &frames, self.config.params.value_max as usize) {
                    Some(frames) => self.outbox.reply_frame(to, frames),
                    None => self.close_tunnel(Some(to)),
                }
            }
            Origin::Gateway => self.answer_gateway(&frames),
        }
        None
    }

    /// Passes the answers of this node's shards to the gateway, which has asked them like a peer.
    #[cold]
    fn answer_gateway(&mut self, frames: &[u8]) {
        let name = self.config.name.clone();
        for frame in codec::frames(frames).map_while(Result::ok) {
            // The gateway treats an answer that it cannot read like a lost one, and asks again.
            self.take_answer_frame(&name, &frame, true).ok();
        }
    }

    /// Sends a message of the router. The origin of a lookup has just run, even if this thread has not reached it since
    /// it was down. So its answer passes the verdict, together with a ping that may end it.
    pub(super) fn tell_router(&mut self, to: NodeName, id: RequestId, message: &Message<'_>) {
        if id.tag() == TAG_ROUTER && self.peers.lacks_path(&to) {
            let mut frames = codec::frame(id, message);
            let ping = ids::of_ping(self.config.thread, self.now.mono);
            codec::encode(&mut frames, ping, &Message::Ping);
            self.outbox.first.push_back(Effect::Send { to, frames });
        } else {
            self.outbox.send(&to, id, message);
        }
    }

    /// Handles the rumour of another host, which waits for an answer at `reply`, or of another shard.
    #[cold]
    pub(super) fn take_rumour(&mut self, from: &NodeName, reply: Option<ReplyTo>, rumour: Rumour) {
        self.peers.handle_rumour(from, reply, rumour, self.now.mono);
        self.drain_peers();
    }

    /// Handles a request to the witness of a tunnel, or to its end.
    #[cold]
    pub(super) fn take_tunnel(&mut self, sender: &Sender<'_>, tunnel: Tunnel<'_>) {
        let (reply, now) = (sender.reply, self.now);
        match tunnel {
            // A stranger must not speak for another host.
            _ if self.peers.is_open || Origin::of(reply.link).is_tunnel() => {
                self.close_tunnel(Some(reply));
            }
            Tunnel::Open(target) if self.peers.is_linked(&target) => {
                let displaced = self.tunnels.open(sender.name, reply, target);
                self.close_tunnel(displaced);
            }
            Tunnel::Frames(frames) => match self.tunnels.onward(reply) {
                Some((number, target)) => {
                    let id = RequestId::of(self.config.thread, TAG_CARRIED, 0, number);
                    let frame = codec::frame(
                        id,
                        &Message::Tunnel(Tunnel::From(sender.name.clone(), frames)),
                    );
                    self.outbox.send_frame(target.clone(), frame);
                }
                None => self.close_tunnel(Some(reply)),
            },
            Tunnel::From(origin, frames) if !self.peers.is_refused(&origin) => {
                let (number, is_new) = self.tunnels.accept(reply);
                let (link, frames) = (Origin::Tunnel(number).link(), codec::frames(frames));
                if is_new {
                    self.peers.handle_tunnel(&origin, now.mono);
                    self.drain_peers();
                }
                self.handle_frames(link, &origin, Role::Node, frames.map_while(Result::ok), now);
            }
            _ => self.close_tunnel(Some(reply)),
        }
    }

    /// Handles an answer from the end of a tunnel, or from its witness.
    #[cold]
    pub(super) fn take_tunnel_answer(
        &mut self,
        id: RequestId,
        from: &NodeName,
        tunnel: Tunnel<'_>,
    ) {
        if id.tag() == TAG_CARRIED {
            if let Some(origin) = self.tunnels.back(id.sequence(), from) {
                self.outbox.reply(origin, &Message::Tunnel(tunnel));
            }
            return;
        }
        let via = Via {
            witness: from.clone(),
            number: id.sequence(),
        };
        let is_intact = match tunnel {
            Tunnel::Frames(frames) => self.take_relayed(&via, frames).is_ok(),
            _ => false,
        };
        if !is_intact {
            self.peers.handle_closed(&via, self.now.mono);
        }
        self.drain_peers();
    }

    fn take_relayed(&mut self, via: &Via, frames: &[u8]) -> Result<(), BrokenRule> {
        let Some((host, is_path)) = self.peers.handle_relayed(via, self.now.mono) else {
            return Ok(());
        };
        let frames = codec::frames(frames).map_while(Result::ok);
        frames
            .filter(|it| it.header.kind != kind::TUNNEL)
            .try_for_each(|frame| self.take_answer_frame(&host, &frame, is_path))
    }

    /// Whether this shard refuses to work with a host that sends requests, but cannot be reached.
    pub(super) fn shuts_out(&mut self, host: &NodeName) -> bool {
        let is_shut_out = self.peers.shuts_out(host, self.now.mono);
        self.drain_peers();
        is_shut_out
    }

    pub(super) fn judge_peers(&mut self) {
        if self.peers.is_due(self.now.mono) {
            let mut awaited = self.gateway.awaited();
            awaited.extend(self.replica().awaited_hosts().cloned());
            self.peers.handle_timeout(&awaited, self.now.mono);
            let slack = self.peers.slack(self.now.mono);
            self.owner.without_effects().replica.set_slack(slack);
            self.router.set_lateness(self.peers.lateness(self.now.mono));
            self.drain_peers();
        }
    }

    /// Passes on the outputs of the detector. Call this right after each input to it, so that no request
    /// takes a path that has ended.
    #[inline]
    pub(super) fn drain_peers(&mut self) {
        while let Some(output) = self.peers.poll_output() {
            self.apply_finding(output);
        }
    }

    #[cold]
    fn apply_finding(&mut self, output: PeersOutput) {
        let (id, now) = (RequestId::of(self.config.thread, TAG_PEERS, 0, 0), self.now);
        match output {
            PeersOutput::Ping(to) => {
                let frames =
                    codec::frame(ids::of_ping(self.config.thread, now.mono), &Message::Ping);
                self.outbox.first.push_back(Effect::Send { to, frames });
            }
            PeersOutput::PingVia(to) => self.outbox.send(&to, id, &Message::Ping),
            PeersOutput::Tell(to, rumour) => {
                let frames = codec::frame(id, &Message::Rumour(rumour));
                self.outbox.first.push_back(Effect::Send { to, frames });
            }
            PeersOutput::Answer(to, rumour) => self.outbox.reply(to, &Message::Rumour(rumour)),
            PeersOutput::TellShards(rumour) => self.mail_threads(|| Mail::Rumour(rumour.clone())),
            PeersOutput::Open(host, via) => {
                let frames =
                    codec::frame(self.tunnel_id(&via), &Message::Tunnel(Tunnel::Open(host)));
                let to = via.witness;
                self.router.retry_lookups(true, now);
                self.outbox.first.push_back(Effect::Send { to, frames });
            }
            PeersOutput::Unstick(peer, silence) => {
                let effect = Effect::EndIfStuck { peer, silence };
                self.outbox.first.push_back(effect);
            }
            PeersOutput::Lost { host, was_up } => {
                self.steer_gateway(|it, cx| it.handle_lost(&host, was_up, cx));
                self.lose_host(&host);
            }
            PeersOutput::Dropped(host) => {
                self.lose_host(&host);
                if let Some(ring) = self.ring.as_mut().filter(|_| self.peers.is_down(&host)) {
                    ring.handle_down(&host, now);
                }
            }
            PeersOutput::Rerouted(host) => self.owner.handle_unreachable(&host, now),
            PeersOutput::Stalled(host) => self
                .owner
                .steer_copies(|it, shard| it.handle_stalled(&host, shard, now)),
            PeersOutput::Stranded(host) => {
                self.steer_gateway(|it, cx| it.handle_lost(&host, true, cx));
            }
            PeersOutput::Suspect(host, is_suspect) => {
                self.router.set_suspect(&host, is_suspect, now);
                self.gateway.set_avoided(&host, is_suspect);
            }
            PeersOutput::Down { host, is_dead } => {
                if let Some(ring) = &mut self.ring {
                    ring.handle_down(&host, now);
                }
                self.router.handle_down(&host);
                self.router.retry_lookups(true, now);
                self.steer_gateway(|it, cx| it.handle_down(&host, is_dead, cx));
            }
            PeersOutput::Up {
                host,
                mut features,
                is_back,
            } => {
                if self.peers.is_relayed(&host) {
                    // The witness may have named the features of an earlier process.
                    features &= !features::VOTES;
                    self.tell_levels(|levels| levels.handle_link(&host));
                } else {
                    self.tell_levels(|levels| levels.handle_up(&host));
                }
                self.take_features(&host, features);
                if is_back {
                    self.repeat_notice(&host, id);
                }
                self.announce_probation(|peer| *peer == host);
                self.owner.handle_up(&host, is_back, now);
                if let Some(ring) = self.ring.as_mut().filter(|_| is_back) {
                    ring.handle_return(&host, now);
                }
            }
            // For a host that is alone, this is the end of a partition.
            PeersOutput::Readmitted(by) if self.replica().lacks_hosts() => {
                self.owner.handle_up(&by, true, now);
                self.rejoin(&by);
            }
            PeersOutput::Readmitted(_) => {}
            PeersOutput::OnProbation(host, left) => self.take_probation(host, left),
            PeersOutput::GivenUp(by) => {
                self.owner
                    .steer_copies(|it, shard| it.handle_given_up(shard, now));
                self.announce_probation(|_| true);
                self.pager.forget();
                self.rejoin(&by);
            }
        }
    }

    /// A path to a host with these features is up.
    pub(super) fn take_features(&mut self, host: &NodeName, features: u64) {
        self.gateway.slot_map.set_features(host, features);
        self.owner.replica.handle_link(host, features);
        if let Some(roster) = &mut self.roster {
            roster.handle_link(host);
            if self
                .ring
                .iter()
                .any(|it| it.members()[0].bootstrappers().contains(host))
            {
                roster.handle_bootstrapper(host, self.now);
            }
        }
    }

    /// Tells a host that answers again that the ring has gone on without it. The notice at the verdict is lost with
    /// its link, and a host at rest may have noticed nothing. It would refuse the new owners of its slots.
    fn repeat_notice(&mut self, host: &NodeName, id: RequestId) {
        let replica = self.replica();
        // A host that was cut off has lost all others, whose slots have not moved.
        let was_replaced = replica.has_neighbours()
            && replica.places().has_lost(host)
            && self.view.hops.iter().all(|hop| hop.name() != host);
        if was_replaced && !self.peers.is_open {
            let notice = Rumour {
                host: host.clone(),
                finding: Finding::Down,
            };
            // The detector's own rumours take only the link, and the path may be a tunnel.
            self.outbox
                .send_frame(host.clone(), codec::frame(id, &Message::Rumour(notice)));
        }
    }

    /// Lets the ring merge with that of a host which has gone on without this one. A notice that another
    /// shard has passed on has the name of this host.
    fn rejoin(&mut self, host: &NodeName) {
        if let Some(ring) = self.ring.as_mut().filter(|_| *host != self.config.name) {
            ring.handle_return(host, self.now);
        }
    }

    /// The requests that were sent to a host get no answers.
    fn lose_host(&mut self, host: &NodeName) {
        let now = self.now;
        for origin in self.tunnels.close(host) {
            self.close_tunnel(Some(origin));
        }
        self.operators.handle_unreachable(host);
        self.tell_levels(|levels| levels.handle_unreachable(host));
        if let Some(roster) = &mut self.roster {
            roster.handle_unreachable(host);
            if let Some(ring) = self.ring.as_mut().filter(|_| roster.is_gone(host)) {
                ring.forget_host(host);
            }
        }
        self.scans.handle_unreachable(host, now);
        self.router.handle_unreachable(host, now);
        self.owner.handle_unreachable(host, now);
    }

    fn close_tunnel(&mut self, origin: Option<ReplyTo>) {
        if let Some(origin) = origin {
            self.outbox.reply(origin, &Message::Tunnel(Tunnel::Closed));
        }
    }

    fn tunnel_id(&self, via: &Via) -> RequestId {
        RequestId::of(self.config.thread, TAG_PEERS, 0, via.number)
    }
}

/// The messages of a tunnel that carry these frames; `None` if one of them is too long for that.
fn wrap(id: RequestId, frames: &[u8], value_max: usize) -> Option<Vec<u8>> {
    let (mut wrapped, mut rest) = (Vec::new(), frames);
    while !rest.is_empty() {
        let fitting = &rest[..rest.len().min(TUNNEL_BYTES_MAX)];
        let whole = codec::frames(fitting).map_while(Result::ok);
        let part = rest.split_off(..whole.map(|it| it.bytes.len()).sum())?;
        // Only a ring with a `value_max` above 1 MiB has longer frames, and takes longer messages.
        let part = match part {
            [] => rest.split_off(..codec::frames(rest).next()?.ok()?.bytes.len())?,
            part => part,
        };
        if part.len() > TUNNEL_BYTES_MAX + value_max.saturating_sub(VALUE_BYTES_MAX) {
            return None;
        }
        codec::encode(&mut wrapped, id, &Message::Tunnel(Tunnel::Frames(part)));
    }
    Some(wrapped)
}
