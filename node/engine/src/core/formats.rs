//! Connects the two levels of a ring to the peers, the other cores, the shell and the owner.
//!
//! Only a ring with `minority = refuse` and an authority follows its rank level: in an open ring, a
//! stranger could switch it. The rank level is always told first, so a new host has ranks from the
//! moment at which it keeps marks.

use proto::codec;
use proto::message::level::{Level, LevelReport};
use proto::message::{Message, RequestId};
use proto::peer::NodeName;

use super::frames::{BrokenRule, Sender};
use super::{Core, NO_LINK, TAG_LEVEL};
use crate::levels::{LevelOutput, Levels, TooOld};
use crate::mail::Mail;

/// This node is alone in a ring. That is a founding only if it has known no other ring.
pub(super) fn found(core: &mut Core) {
    if core.levels.own() <= Level::Founding {
        steer(core, |levels| levels.raise(Level::Founding));
    }
}

/// A link to a node with these features is up.
pub(super) fn greet(
    core: &mut Core,
    host: &NodeName,
    features: u64,
    is_dialled: bool,
) -> Result<(), TooOld> {
    let mut met = Ok(());
    steer(core, |levels| {
        if met.is_ok() {
            met = levels.handle_hello(host, features, is_dialled);
        }
    });
    met
}

/// Passes an input to both levels, and passes on their outputs.
pub(super) fn steer(core: &mut Core, mut input: impl FnMut(&mut Levels)) {
    if core.rank_levels().is_some() {
        input(&mut core.rank_levels);
    }
    input(&mut core.levels);
    drain(core);
}

/// Handles the rank level of a peer, or of another core.
#[cold]
pub(super) fn take_rank_level(
    core: &mut Core,
    sender: &Sender<'_>,
    body: &[u8],
) -> Result<(), BrokenRule> {
    let level = codec::decode_rank_level(body)?;
    if sender.reply.link == NO_LINK {
        core.rank_levels.raise(level);
        drain(core);
    } else if core.rank_levels().is_some() {
        core.rank_levels.handle_level(level);
        drain(core);
        let frame = codec::encode_rank_level(sender.reply.request, core.rank_levels.own());
        core.outbox.reply_frame(sender.reply, frame);
    }
    Ok(())
}

#[cold]
pub(super) fn take_rank_answer(
    core: &mut Core,
    from: &NodeName,
    body: &[u8],
) -> Result<(), BrokenRule> {
    let (level, lost) = (codec::decode_rank_level(body)?, Vec::new());
    if core.rank_levels().is_some() {
        core.rank_levels
            .handle_answer(from, LevelReport { level, lost });
        drain(core);
    }
    Ok(())
}

/// Call this right after an input to the levels: all later outputs may depend on these.
pub(super) fn drain(core: &mut Core) {
    let own = core.config.core;
    let others = (0..core.config.cores).filter(|it| *it != own);
    core.gateway.handle_level(core.levels.own());
    switch_ranks(core);
    while let Some(output) = core.rank_levels.poll_output() {
        let frame = codec::encode_rank_level(request_id(core), core.rank_levels.own());
        match output {
            LevelOutput::Risen(_) => {
                core.outbox.levels.push_back(core.levels.own());
                others.clone().for_each(|to| core.mail_frame(to, &frame));
            }
            LevelOutput::Ask(host) => core.outbox.send_frame(host, frame),
        }
    }
    while let Some(output) = core.levels.poll_output() {
        match output {
            LevelOutput::Risen(level) => {
                core.outbox.levels.push_back(level);
                core.owner.handle_level(level, core.now);
                for to in others.clone() {
                    core.outbox.mail(to, Mail::Level(level));
                }
            }
            LevelOutput::Ask(host) => {
                let (id, message) = (request_id(core), request(core));
                core.outbox.send(&host, id, &message);
            }
        }
    }
}

/// The frames that tell a peer the levels that it knows.
pub(super) fn frames(core: &Core, peer: &NodeName) -> Vec<u8> {
    let ranks = core.rank_levels().filter(|it| !it.is_old(peer));
    let mut frames = ranks.map_or_else(Vec::new, |it| {
        codec::encode_rank_level(request_id(core), it.own())
    });
    codec::encode(&mut frames, request_id(core), &request(core));
    frames
}

/// Ranks are on while both levels refuse old nodes.
pub(super) fn switch_ranks(core: &mut Core) {
    let is_on =
        core.levels.own().refuses_old() && core.rank_level().is_some_and(Level::refuses_old);
    if is_on != core.has_ranks {
        core.has_ranks = is_on;
        core.owner.handle_ranks(is_on, core.now);
    }
}

fn request_id(core: &Core) -> RequestId {
    RequestId::of(core.config.core, TAG_LEVEL, 0, 0)
}

fn request(core: &Core) -> Message<'static> {
    Message::Level(LevelReport {
        level: core.levels.own(),
        lost: Vec::new(),
    })
}
