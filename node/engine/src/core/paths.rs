//! The paths between a core's machines and the shell's links. Frames leave on the path that the
//! failure detector names, and its findings reach all machines from here.

use proto::codec::{self, TUNNEL_BYTES_MAX, kind};
use proto::frame::Frame;
use proto::limits::VALUE_BYTES_MAX;
use proto::message::peers::{Rumour, Tunnel};
use proto::message::stream::streams_of;
use proto::message::{Message, ReplyTo, RequestId, Role};
use proto::peer::NodeName;

use super::batches;
use super::formats;
use super::frames::{BrokenRule, Sender};
use super::{Core, NO_LINK, TAG_CARRIED, TAG_COPIES, TAG_PEERS};
use crate::gateway::OWN_LINK;
use crate::output::Output;
use crate::peers::tunnels::is_tunnel;
use crate::peers::{Path, PeersOutput, Via};

/// Puts an output on its path. Returns it unless it has gone into a tunnel or was dropped.
#[inline]
pub(super) fn pass(core: &mut Core, output: Output) -> Option<Output> {
    match output {
        Output::Send { to, frames } => send(core, to, frames),
        Output::Reply {
            link: OWN_LINK,
            frames,
        } => {
            answer_gateway(core, &frames);
            None
        }
        Output::Reply { link, frames } => reply(core, link, frames),
        Output::Close { link, .. } if is_tunnel(link) => {
            close(core, core.tunnels.end_of(link));
            None
        }
        output => Some(output),
    }
}

fn send(core: &mut Core, to: NodeName, mut frames: Vec<u8>) -> Option<Output> {
    match core.peers.route(&to, core.now.mono) {
        Path::Direct => {
            if core.outbox.has_slots() && core.peers.is_linked(&to) {
                frames = codec::join_slots(&frames, TAG_COPIES);
            }
            return Some(Output::Send { to, frames });
        }
        Path::Tunnel(via) => {
            let mut wanted = Vec::with_capacity(frames.len());
            for frame in codec::frames(&frames).map_while(Result::ok) {
                batches::keep_wanted(core, &frame, &to, &mut wanted);
            }
            match wrap(
                tunnel_id(core, &via),
                &wanted,
                core.config.params.value_max as usize,
            ) {
                Some(frames) => core.outbox.send_frame(via.witness, frames),
                None => core.peers.handle_closed(&via, core.now.mono),
            }
        }
        Path::Failing | Path::Down => {}
    }
    drain(core);
    None
}

fn reply(core: &mut Core, link: u64, mut frames: Vec<u8>) -> Option<Output> {
    if is_tunnel(link) {
        let to = core.tunnels.end_of(link)?;
        match wrap(to.request, &frames, core.config.params.value_max as usize) {
            Some(frames) => core.outbox.reply_frame(to, frames),
            None => close(core, Some(to)),
        }
        return None;
    }
    if core.outbox.has_slots() {
        frames = codec::join_slots(&frames, TAG_COPIES);
    }
    Some(Output::Reply { link, frames })
}

/// Passes the answers of this node's shards to the gateway, which has asked them like a peer.
#[cold]
fn answer_gateway(core: &mut Core, frames: &[u8]) {
    let name = core.config.name.clone();
    for frame in codec::frames(frames).map_while(Result::ok) {
        // The gateway treats an answer that it cannot read like a lost one, and asks again.
        core.take_answer_frame(&name, &frame, true).ok();
    }
}

/// The messages of a tunnel that carry these frames; `None` if one of them is too long for that.
fn wrap(id: RequestId, frames: &[u8], value_max: usize) -> Option<Vec<u8>> {
    let joined = codec::join_slots(frames, TAG_COPIES);
    let (mut wrapped, mut rest) = (Vec::new(), &joined[..]);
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
        wrapped.extend(codec::encode_tunnel(id, &Tunnel::Frames(part)));
    }
    Some(wrapped)
}

/// Handles a request of the kind `Rumour` or `Tunnel`.
#[cold]
pub(super) fn take_request(
    core: &mut Core,
    sender: &Sender<'_>,
    kind: u8,
    body: &[u8],
) -> Result<(), BrokenRule> {
    let (reply, now) = (sender.reply, core.now);
    if kind == kind::RUMOUR {
        let reply = (reply.link != NO_LINK).then_some(reply);
        let rumour = codec::decode_rumour(body)?;
        core.peers
            .handle_rumour(sender.name, reply, rumour, now.mono);
        drain(core);
        return Ok(());
    }
    match codec::decode_tunnel(body)? {
        // A stranger must not speak for another host.
        _ if core.peers.is_open || is_tunnel(reply.link) => close(core, Some(reply)),
        Tunnel::Open(target) if core.peers.is_linked(&target) => {
            let displaced = core.tunnels.open(sender.name, reply, target);
            close(core, displaced);
        }
        Tunnel::Frames(frames) => match core.tunnels.onward(reply) {
            Some((number, target)) => {
                let id = RequestId::of(core.config.core, TAG_CARRIED, 0, number);
                let frame = codec::encode_tunnel(id, &Tunnel::From(sender.name.clone(), frames));
                core.outbox.send_frame(target.clone(), frame);
            }
            None => close(core, Some(reply)),
        },
        Tunnel::From(origin, frames) if !core.peers.is_refused(&origin) => {
            let ((link, is_new), frames) = (core.tunnels.link(reply), codec::frames(frames));
            if is_new {
                core.peers.handle_tunnel(&origin, now.mono);
                drain(core);
            }
            core.handle_frames(link, &origin, Role::Node, frames.map_while(Result::ok), now);
        }
        _ => close(core, Some(reply)),
    }
    Ok(())
}

/// Handles an answer of the kind `Rumour` or `Tunnel`.
#[cold]
pub(super) fn take_answer(
    core: &mut Core,
    from: &NodeName,
    frame: &Frame<'_>,
) -> Result<(), BrokenRule> {
    let (id, now) = (frame.header.request, core.now.mono);
    if frame.header.kind == kind::RUMOUR {
        let rumour = codec::decode_rumour(frame.body)?;
        core.peers.handle_testimony(from, &rumour, now);
        drain(core);
        return Ok(());
    }
    let tunnel = codec::decode_tunnel(frame.body)?;
    if id.tag() == TAG_CARRIED {
        if let Some(origin) = core.tunnels.back(id.sequence(), from) {
            let frame = codec::encode_tunnel(origin.request, &tunnel);
            core.outbox.reply_frame(origin, frame);
        }
        return Ok(());
    }
    let via = Via {
        witness: from.clone(),
        number: id.sequence(),
    };
    let is_intact = match tunnel {
        Tunnel::Frames(frames) => take_relayed(core, &via, frames).is_ok(),
        _ => false,
    };
    if !is_intact {
        core.peers.handle_closed(&via, now);
    }
    drain(core);
    Ok(())
}

fn take_relayed(core: &mut Core, via: &Via, frames: &[u8]) -> Result<(), BrokenRule> {
    let Some((host, is_path)) = core.peers.handle_relayed(via, core.now.mono) else {
        return Ok(());
    };
    let frames = codec::frames(frames).map_while(Result::ok);
    frames
        .filter(|it| it.header.kind != kind::TUNNEL)
        .try_for_each(|frame| core.take_answer_frame(&host, &frame, is_path))
}

/// Whether this core refuses to work with a host that sends requests, but cannot be reached.
pub(super) fn shuts_out(core: &mut Core, host: &NodeName) -> bool {
    let is_shut_out = core.peers.shuts_out(host, core.now.mono);
    drain(core);
    is_shut_out
}

/// Lets the detector judge, if that is due.
pub(super) fn handle_timeout(core: &mut Core) {
    if core.peers.is_due(core.now.mono) {
        let mut awaited = core.gateway.awaited();
        awaited.extend(core.replica().awaited_hosts().cloned());
        core.peers.handle_timeout(&awaited, core.now.mono);
        let slack = core.peers.slack(core.now.mono);
        core.owner.without_effects().set_slack(slack);
        drain(core);
    }
}

/// Passes on the outputs of the detector. Call this right after each input to it, so that no request
/// takes a path that has ended.
#[inline]
pub(super) fn drain(core: &mut Core) {
    while let Some(output) = core.peers.poll_output() {
        carry_out(core, output);
    }
}

#[cold]
fn carry_out(core: &mut Core, output: PeersOutput) {
    let (id, now) = (RequestId::of(core.config.core, TAG_PEERS, 0, 0), core.now);
    match output {
        PeersOutput::Ping(to) => {
            let mut frames = Vec::new();
            codec::encode(&mut frames, id, &Message::Ping);
            core.outbox.direct.push_back(Output::Send { to, frames });
        }
        PeersOutput::PingVia(to) => core.outbox.send(&to, id, &Message::Ping),
        PeersOutput::Tell(to, rumour) => {
            let frames = codec::encode_rumour(id, &rumour);
            core.outbox.direct.push_back(Output::Send { to, frames });
        }
        PeersOutput::Answer(to, rumour) => {
            let frame = codec::encode_rumour(to.request, &rumour);
            core.outbox.reply_frame(to, frame);
        }
        PeersOutput::TellCores(rumour) => tell_cores(core, id, &rumour),
        PeersOutput::Open(host, via) => {
            let frames = codec::encode_tunnel(tunnel_id(core, &via), &Tunnel::Open(host));
            let to = via.witness;
            core.router.retry_lookups(true, now);
            core.outbox.direct.push_back(Output::Send { to, frames });
        }
        PeersOutput::Unstick(peer, silence) => {
            let output = Output::EndIfStuck { peer, silence };
            core.outbox.direct.push_back(output);
        }
        PeersOutput::Lost { host, was_up } => {
            core.gateway.handle_lost(&host, was_up, &core.router, now);
            lose(core, &host);
        }
        PeersOutput::Dropped(host) => {
            lose(core, &host);
            if let Some(ring) = core.ring.as_mut().filter(|_| core.peers.is_down(&host)) {
                ring.handle_down(&host, now);
            }
        }
        PeersOutput::Rerouted(host) => core.owner.handle_unreachable(&host, now),
        PeersOutput::Stranded(host) => core.gateway.handle_lost(&host, true, &core.router, now),
        PeersOutput::Suspect(host, is_suspect) => {
            core.router.set_suspect(&host, is_suspect, now);
            core.gateway.set_avoided(&host, is_suspect);
        }
        PeersOutput::Down { host, is_dead } => {
            if let Some(ring) = &mut core.ring {
                ring.handle_down(&host, now);
            }
            core.router.forget_node(&host);
            core.router.retry_lookups(true, now);
            core.gateway.handle_down(&host, is_dead, &core.router, now);
        }
        PeersOutput::Up {
            host,
            features,
            is_back,
        } => {
            if core.peers.is_relayed(&host) {
                // A witness names only hosts that are not too old.
                let _ = formats::greet(core, &host, features, true);
            } else {
                formats::steer(core, |levels| levels.handle_up(&host));
            }
            core.gateway.handle_features(&host, features);
            core.owner.handle_streams(&host, streams_of(features));
            core.owner.handle_up(&host, is_back, now);
            if let Some(roster) = &mut core.roster {
                roster.handle_hello(&host, features);
            }
            if let Some(ring) = core.ring.as_mut().filter(|_| is_back) {
                ring.handle_return(&host, now);
            }
        }
        // For a host that is alone, this is the end of a partition.
        PeersOutput::Readmitted(by) if core.replica().lacks_hosts() => {
            core.owner.handle_up(&by, true, now);
            rejoin(core, &by);
        }
        PeersOutput::Readmitted(_) => {}
        PeersOutput::GivenUp(by) => {
            core.owner.handle_given_up(now);
            core.pager.forget();
            rejoin(core, &by);
        }
    }
}

/// Lets the ring merge with that of a host which has gone on without this one. A notice that another
/// core has passed on has the name of this host.
fn rejoin(core: &mut Core, host: &NodeName) {
    if let Some(ring) = core.ring.as_mut().filter(|_| *host != core.config.name) {
        ring.handle_return(host, core.now);
    }
}

/// The requests that were sent to a host get no answers.
fn lose(core: &mut Core, host: &NodeName) {
    let now = core.now;
    for origin in core.tunnels.close(host) {
        close(core, Some(origin));
    }
    core.operators.handle_unreachable(host);
    formats::steer(core, |levels| levels.handle_unreachable(host));
    if let Some(roster) = &mut core.roster {
        roster.handle_unreachable(host);
    }
    core.scans.handle_unreachable(host, now);
    core.router.handle_unreachable(host, now);
    core.owner.handle_unreachable(host, now);
}

fn close(core: &mut Core, origin: Option<ReplyTo>) {
    if let Some(origin) = origin {
        let frame = codec::encode_tunnel(origin.request, &Tunnel::Closed);
        core.outbox.reply_frame(origin, frame);
    }
}

fn tell_cores(core: &mut Core, id: RequestId, rumour: &Rumour) {
    let frame = codec::encode_rumour(id, rumour);
    for other in 0..core.config.cores {
        if other != core.config.core {
            core.mail_frame(other, &frame);
        }
    }
}

fn tunnel_id(core: &Core, via: &Via) -> RequestId {
    RequestId::of(core.config.core, TAG_PEERS, 0, via.number)
}
