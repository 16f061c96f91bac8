//! Connects the levels of a ring to the peers, the other cores, the shell and the owner.
//!
//! Only a ring with an authority follows the later levels: in an open ring, a stranger could switch
//! them. The rank level also needs `minority = refuse`. They are always told first, so a new host has ranks from the
//! moment at which it keeps marks.

use proto::codec::{self, kind};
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

/// Passes an input to all levels, and passes on their outputs.
pub(super) fn steer(core: &mut Core, mut input: impl FnMut(&mut Levels)) {
    for kind in LATER_KINDS {
        later_mut(core, kind).into_iter().for_each(&mut input);
    }
    input(&mut core.levels);
    drain(core);
}

/// The levels that the frames of this kind tell, if the ring follows them.
pub(super) fn later(core: &Core, kind: u8) -> Option<&Levels> {
    match kind {
        kind::RANK_LEVEL => core.rank_levels(),
        kind::DELTA_LEVEL => core.delta_levels(),
        _ => None,
    }
}

fn later_mut(core: &mut Core, kind: u8) -> Option<&mut Levels> {
    later(core, kind)?;
    Some(match kind {
        kind::RANK_LEVEL => &mut core.rank_levels,
        _ => &mut core.delta_levels,
    })
}

/// Handles the rank level or the delta level of a peer, or of another core.
pub(super) fn take_later_level(
    core: &mut Core,
    sender: &Sender<'_>,
    kind: u8,
    body: &[u8],
) -> Result<(), BrokenRule> {
    let level = codec::decode_rank_level(body)?;
    let Some(levels) = later_mut(core, kind) else {
        return Ok(());
    };
    if sender.reply.link == NO_LINK {
        levels.raise(level);
        drain(core);
    } else {
        levels.handle_level(level);
        let frame = codec::encode_level(kind, sender.reply.request, levels.own());
        drain(core);
        core.outbox.reply_frame(sender.reply, frame);
    }
    Ok(())
}

pub(super) fn take_later_answer(
    core: &mut Core,
    from: &NodeName,
    kind: u8,
    body: &[u8],
) -> Result<(), BrokenRule> {
    let (level, lost) = (codec::decode_rank_level(body)?, Vec::new());
    if let Some(levels) = later_mut(core, kind) {
        levels.handle_answer(from, LevelReport { level, lost });
        drain(core);
    }
    Ok(())
}

/// Call this right after an input to the levels: all later outputs may depend on these.
pub(super) fn drain(core: &mut Core) {
    let own = core.config.core;
    let others = (0..core.config.cores).filter(|it| *it != own);
    core.gateway.handle_level(core.levels.own());
    switch_formats(core);
    for kind in LATER_KINDS {
        while let Some((output, level)) =
            later_mut(core, kind).and_then(|it| Some((it.poll_output()?, it.own())))
        {
            let frame = codec::encode_level(kind, request_id(core), level);
            match output {
                LevelOutput::Risen(_) => {
                    core.outbox.levels.push_back(core.levels.own());
                    others.clone().for_each(|to| core.mail_frame(to, &frame));
                }
                LevelOutput::Ask(host) => core.outbox.send_frame(host, frame),
            }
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
    let mut frames = Vec::new();
    for kind in LATER_KINDS {
        if let Some(levels) = later(core, kind).filter(|it| !it.is_old(peer)) {
            frames.extend(codec::encode_level(kind, request_id(core), levels.own()));
        }
    }
    codec::encode(&mut frames, request_id(core), &request(core));
    frames
}

/// Ranks are on while their level and the first one refuse old nodes. A founder has deltas at once.
pub(super) fn switch_formats(core: &mut Core) {
    core.owner.has_format_5 = core.has_format_5();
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

const LATER_KINDS: [u8; 2] = [kind::RANK_LEVEL, kind::DELTA_LEVEL];
