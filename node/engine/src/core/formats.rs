//! Connects the formats of a ring to the peers, the other shards, the shell and the owner.

use proto::codec;
use proto::message::level::{Format, FormatLevel, LevelReport};
use proto::message::{Message, ReplyTo, RequestId};
use proto::peer::NodeName;
use replication::Protocol;

use super::Core;
use super::effect::Effect;
use super::mail::Mail;
use crate::cluster::format_levels::{FormatLevels, LevelOutput};
use crate::cluster::formats::{Formats, Support};
use crate::ids::TAG_LEVEL;

impl Core {
    /// The newest format that the ring writes.
    #[must_use]
    pub fn format(&self) -> u8 {
        let newest = match self.capabilities {
            it if it.has_deltas => Format::Deltas,
            it if it.has_ranks => Format::Ranks,
            it if it.names == Support::On => Format::Names,
            _ => return 2,
        };
        newest as u8
    }

    /// Whether the ring writes format 5: deltas, sets, flush tombstones and the databases from 16 on.
    #[inline]
    #[must_use]
    pub const fn has_format_5(&self) -> bool {
        self.capabilities.has_deltas
    }

    /// The protocol that follows from the ring's formats. After a start, this shard's replica follows it only
    /// once it knows the time, and clients may send commands before that.
    #[inline]
    #[must_use]
    pub fn protocol(&self) -> Protocol {
        let has_memberships = self.capabilities.names == Support::On;
        Protocol::of(
            self.formats.doubt_rules,
            has_memberships,
            self.capabilities.has_ranks,
        )
    }

    /// The levels of this node and its peers for a format, if the settings of the ring allow it.
    #[must_use]
    pub fn levels(&self, format: Format) -> Option<&FormatLevels> {
        self.formats.levels(format)
    }

    /// The level of this node for a format, if the settings of the ring allow it.
    #[must_use]
    pub fn level(&self, format: Format) -> Option<FormatLevel> {
        self.levels(format).map(FormatLevels::own)
    }

    /// The level of this node for format 3, which every ring allows.
    #[must_use]
    pub const fn name_level(&self) -> FormatLevel {
        self.formats.names.own()
    }

    /// Asks all peers for their levels, which then appear in [`Core::levels`].
    pub fn ask_levels(&mut self) {
        self.tell_levels(FormatLevels::ask_all);
    }

    /// Switches the whole ring to the newest format that its settings allow. Check
    /// [`FormatLevels::obstacles`] of all levels first.
    #[cold]
    pub fn upgrade(&mut self) {
        self.tell_levels(|levels| levels.raise(FormatLevel::Upgraded));
    }

    /// Makes the formats with which the ring was founded final. It switches no format on.
    #[cold]
    pub fn confirm_formats(&mut self) {
        self.tell_levels(|levels| {
            if levels.own() == FormatLevel::New {
                levels.raise(FormatLevel::Upgraded);
            }
        });
    }

    /// This node is alone in a ring. That is a founding only if it has known no other ring.
    pub(super) fn found_formats(&mut self) {
        if self.name_level() <= FormatLevel::Founding {
            self.tell_levels(|levels| levels.raise(FormatLevel::Founding));
        }
    }

    /// Answers a peer that has told its level. The shard of the link has taken over that of format 3 already.
    pub(super) fn answer_level(&mut self, reply: ReplyTo, told: &LevelReport) {
        let answer = match told.format {
            Format::Names => Some(self.formats.names.report()),
            format => {
                self.steer_formats(|it| it.tell(format, |it| it.handle_level(told.level)));
                self.own_level(format)
            }
        };
        if let Some(answer) = answer {
            self.outbox.reply(reply, &Message::Level(answer));
        }
    }

    pub(super) fn take_level(&mut self, from: &NodeName, report: LevelReport) {
        self.steer_formats(|it| it.tell(report.format, |it| it.handle_answer(from, report)));
    }

    pub(super) fn tell_levels(&mut self, input: impl FnMut(&mut FormatLevels)) {
        self.steer_formats(|it| it.tell_all(input));
    }

    /// Passes an input to the formats, and passes on their outputs. All later outputs of the shard may
    /// depend on these.
    pub(super) fn steer_formats<T>(&mut self, input: impl FnOnce(&mut Formats) -> T) -> T {
        let result = input(&mut self.formats);
        self.drain_formats();
        result
    }

    fn drain_formats(&mut self) {
        let had_ranks = self.capabilities.has_ranks;
        self.capabilities = self.formats.capabilities();
        self.gateway.capabilities = self.capabilities;
        self.owner.has_format_5 = self.capabilities.has_deltas;
        if self.capabilities.has_ranks != had_ranks {
            self.owner.handle_ranks(!had_ranks, self.now);
        }
        while let Some((format, output)) = self.formats.poll_output() {
            match output {
                LevelOutput::Risen(level) if format == Format::Names => {
                    self.outbox.first.push_back(Effect::Level(level));
                    self.owner.handle_level(level, self.now);
                    self.mail_threads(|| Mail::Level(format, level));
                }
                LevelOutput::Risen(level) => {
                    let names = self.formats.names.own();
                    self.outbox.first.push_back(Effect::Level(names));
                    self.mail_threads(|| Mail::Level(format, level));
                }
                LevelOutput::Ask(host) => {
                    self.outbox.send_frame(host, self.level_frames(&[format]));
                }
            }
        }
    }

    /// The frames that tell the levels of these formats, as far as the ring follows them.
    pub(super) fn level_frames(&self, formats: &[Format]) -> Vec<u8> {
        let id = RequestId::of(self.config.thread, TAG_LEVEL, 0, 0);
        let levels = formats.iter().filter_map(|it| self.own_level(*it));
        levels
            .flat_map(|it| codec::frame(id, &Message::Level(it)))
            .collect()
    }

    fn own_level(&self, format: Format) -> Option<LevelReport> {
        let (level, lost) = (self.formats.levels(format)?.own(), Vec::new());
        Some(LevelReport {
            format,
            level,
            lost,
        })
    }
}
