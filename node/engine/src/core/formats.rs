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

impl Core {
    /// This node is alone in a ring. That is a founding only if it has known no other ring.
    pub(super) fn found_formats(&mut self) {
        if self.levels.own() <= Level::Founding {
            self.steer_formats(|levels| levels.raise(Level::Founding));
        }
    }

    /// A link to a node with these features is up.
    pub(super) fn greet(
        &mut self,
        host: &NodeName,
        features: u64,
        is_dialled: bool,
    ) -> Result<(), TooOld> {
        let mut met = Ok(());
        self.steer_formats(|levels| {
            if met.is_ok() {
                met = levels.handle_hello(host, features, is_dialled);
            }
        });
        met
    }

    /// Passes an input to all levels, and passes on their outputs.
    pub(super) fn steer_formats(&mut self, mut input: impl FnMut(&mut Levels)) {
        for kind in LATER_KINDS {
            self.later_mut(kind).into_iter().for_each(&mut input);
        }
        input(&mut self.levels);
        self.drain_formats();
    }

    /// The levels that the frames of this kind tell, if the ring follows them.
    pub(super) fn later(&self, kind: u8) -> Option<&Levels> {
        match kind {
            kind::RANK_LEVEL => self.rank_levels(),
            kind::DELTA_LEVEL => self.delta_levels(),
            _ => None,
        }
    }

    fn later_mut(&mut self, kind: u8) -> Option<&mut Levels> {
        self.later(kind)?;
        Some(match kind {
            kind::RANK_LEVEL => &mut self.rank_levels,
            _ => &mut self.delta_levels,
        })
    }

    /// Handles the rank level or the delta level of a peer, or of another core.
    pub(super) fn take_later_level(
        &mut self,
        sender: &Sender<'_>,
        kind: u8,
        body: &[u8],
    ) -> Result<(), BrokenRule> {
        let level = codec::decode_rank_level(body)?;
        let Some(levels) = self.later_mut(kind) else {
            return Ok(());
        };
        if sender.reply.link == NO_LINK {
            levels.raise(level);
            self.drain_formats();
        } else {
            levels.handle_level(level);
            let frame = codec::encode_level(kind, sender.reply.request, levels.own());
            self.drain_formats();
            self.outbox.reply_frame(sender.reply, frame);
        }
        Ok(())
    }

    pub(super) fn take_later_answer(
        &mut self,
        from: &NodeName,
        kind: u8,
        body: &[u8],
    ) -> Result<(), BrokenRule> {
        let (level, lost) = (codec::decode_rank_level(body)?, Vec::new());
        if let Some(levels) = self.later_mut(kind) {
            levels.handle_answer(from, LevelReport { level, lost });
            self.drain_formats();
        }
        Ok(())
    }

    /// Call this right after an input to the levels: all later outputs may depend on these.
    pub(super) fn drain_formats(&mut self) {
        let own = self.config.core;
        let others = (0..self.config.cores).filter(|it| *it != own);
        self.gateway.handle_level(self.levels.own());
        self.switch_formats();
        for kind in LATER_KINDS {
            while let Some((output, level)) = self
                .later_mut(kind)
                .and_then(|it| Some((it.poll_output()?, it.own())))
            {
                let frame = codec::encode_level(kind, self.level_id(), level);
                match output {
                    LevelOutput::Risen(_) => {
                        self.outbox.levels.push_back(self.levels.own());
                        others.clone().for_each(|to| self.mail_frame(to, &frame));
                    }
                    LevelOutput::Ask(host) => self.outbox.send_frame(host, frame),
                }
            }
        }
        while let Some(output) = self.levels.poll_output() {
            match output {
                LevelOutput::Risen(level) => {
                    self.outbox.levels.push_back(level);
                    self.owner.handle_level(level, self.now);
                    for to in others.clone() {
                        self.outbox.mail(to, Mail::Level(level));
                    }
                }
                LevelOutput::Ask(host) => {
                    let (id, message) = (self.level_id(), self.level_request());
                    self.outbox.send(&host, id, &message);
                }
            }
        }
    }

    /// The frames that tell a peer the levels that it knows.
    pub(super) fn level_frames(&self, peer: &NodeName) -> Vec<u8> {
        let mut frames = Vec::new();
        for kind in LATER_KINDS {
            if let Some(levels) = self.later(kind).filter(|it| !it.is_old(peer)) {
                frames.extend(codec::encode_level(kind, self.level_id(), levels.own()));
            }
        }
        codec::encode(&mut frames, self.level_id(), &self.level_request());
        frames
    }

    /// Ranks are on while their level and the first one refuse old nodes. A founder has deltas at once.
    pub(super) fn switch_formats(&mut self) {
        self.owner.has_format_5 = self.has_format_5();
        let is_on =
            self.levels.own().refuses_old() && self.rank_level().is_some_and(Level::refuses_old);
        if is_on != self.has_ranks {
            self.has_ranks = is_on;
            self.owner.handle_ranks(is_on, self.now);
        }
    }

    fn level_id(&self) -> RequestId {
        RequestId::of(self.config.core, TAG_LEVEL, 0, 0)
    }

    fn level_request(&self) -> Message<'static> {
        Message::Level(LevelReport {
            level: self.levels.own(),
            lost: Vec::new(),
        })
    }
}

const LATER_KINDS: [u8; 2] = [kind::RANK_LEVEL, kind::DELTA_LEVEL];
