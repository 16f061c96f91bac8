//! The formats that all nodes of the ring can read, and the capabilities that follow from them.
//!
//! Each format from 3 on has a [level](FormatLevels) of its own. Only a ring with an authority follows those
//! of formats 4 and 5, because a stranger could raise them in an open ring. Format 4 also needs
//! `minority = refuse`. The later levels are always told first, so that a new host has ranks from the
//! moment at which it keeps memberships.
//!
//! After any call that takes `&mut self`, read [`Formats::capabilities`], and call
//! [`Formats::poll_output`] until it returns `None`, before any other output of the shard.

use proto::doubt::DoubtRules;
use proto::key::DATABASES;
use proto::label::Kind;
use proto::message::level::{Format, FormatLevel};
use proto::message::{Action, Edit, Failed, FailureCode, Message, Request};
use proto::payload::Payload;
use redis_commands::outcome::invalid;
use redis_commands::table::NEEDS_FORMAT_5;
use replication::Protocol;

use super::format_levels::{FormatLevels, LevelOutput};
use crate::request::failure;

#[derive(Debug)]
pub(crate) struct Formats {
    /// Every ring follows these.
    pub(crate) names: FormatLevels,
    ranks: FormatLevels,
    deltas: FormatLevels,
    pub(crate) doubt_rules: DoubtRules,
}

/// The things that this node may write and send now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Capabilities {
    pub(crate) names: Support,
    pub(crate) deltas: Support,
    /// Whether messages may have names. A founder only stores them, because it may meet a ring of format 2.
    pub(crate) sends_names: bool,
    pub(crate) has_ranks: bool,
    pub(crate) has_deltas: bool,
}

/// Whether the ring takes the requests that need a format.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Support {
    /// This node has not met its ring yet.
    Unknown,
    Off,
    On,
}

impl Formats {
    pub(crate) fn new() -> Self {
        let new = |format| FormatLevels::stored(format, FormatLevel::Joining);
        Self {
            names: new(Format::Names),
            ranks: new(Format::Ranks),
            deltas: new(Format::Deltas),
            doubt_rules: DoubtRules::standard(true),
        }
    }

    pub(crate) fn restore(&mut self, format: Format, level: FormatLevel) {
        *self.stored_mut(format) = FormatLevels::stored(format, level);
    }

    pub(crate) const fn set_open(&mut self, is_open: bool) {
        self.names.is_open = is_open;
    }

    pub(crate) const fn is_open(&self) -> bool {
        self.names.is_open
    }

    /// The protocol to which the settings lead once the ring has its last format.
    pub(crate) const fn final_protocol(&self) -> Protocol {
        Protocol::of(self.doubt_rules, true, true)
    }

    /// The levels of a format, if the ring follows them.
    pub(crate) fn levels(&self, format: Format) -> Option<&FormatLevels> {
        match format {
            Format::Names => Some(&self.names),
            Format::Ranks => {
                (self.final_protocol().ranks_copies() && !self.is_open()).then_some(&self.ranks)
            }
            Format::Deltas => (!self.is_open()).then_some(&self.deltas),
        }
    }

    pub(crate) fn capabilities(&self) -> Capabilities {
        let own = |format| self.levels(format).map(FormatLevels::own);
        let (names, sends_names) = (
            Support::of(own(Format::Names)),
            self.names.own().is_agreed(),
        );
        Capabilities {
            names,
            deltas: Support::of(own(Format::Deltas)),
            sends_names,
            has_ranks: sends_names && own(Format::Ranks).is_some_and(FormatLevel::is_agreed),
            has_deltas: names == Support::On && Support::of(Some(self.deltas.own())) == Support::On,
        }
    }

    /// Passes an input to the levels of one format, if the ring follows them.
    pub(crate) fn tell(&mut self, format: Format, input: impl FnOnce(&mut FormatLevels)) {
        if self.levels(format).is_some() {
            input(self.stored_mut(format));
        }
    }

    pub(crate) fn tell_all(&mut self, mut input: impl FnMut(&mut FormatLevels)) {
        for format in Format::ALL {
            self.tell(format, &mut input);
        }
    }

    pub(crate) fn poll_output(&mut self) -> Option<(Format, LevelOutput)> {
        let poll = |format| Some((format, self.stored_mut(format).poll_output()?));
        Format::ALL.into_iter().find_map(poll)
    }

    const fn stored_mut(&mut self, format: Format) -> &mut FormatLevels {
        match format {
            Format::Names => &mut self.names,
            Format::Ranks => &mut self.ranks,
            Format::Deltas => &mut self.deltas,
        }
    }
}

impl Capabilities {
    /// Refuses the requests that need a format which the ring does not write.
    #[inline(always)]
    pub(crate) fn admit(self, request: &Request<&[u8]>) -> Result<(), Failed> {
        let needs_names = || {
            request.is_call()
                || request.key.database() != 0
                || matches!(request.action, Action::Change(it) if it.edit == Edit::PutHash)
        };
        match self.names {
            Support::Unknown if needs_names() => return Err(failure(FailureCode::NotMember)),
            Support::Off if needs_names() => {
                return Err(invalid(
                    "this needs format 3: run `chordite upgrade`".into(),
                ));
            }
            _ => {}
        }
        let is_flush = request.key.flushed_database().is_some();
        let needs_deltas = is_flush
            || request.key.database() >= DATABASES
            || matches!(request.action, Action::Change(it) if it.edit == Edit::PutHash && Payload::of(Kind::Hash, it.operand).needs_format_5());
        if !needs_deltas {
            return Ok(());
        }
        match (self.deltas, request.action) {
            (Support::Unknown, _) => Err(failure(FailureCode::NotMember)),
            (Support::Off, _) => Err(invalid(NEEDS_FORMAT_5.into())),
            // A flush tombstone can only be deleted.
            (_, Action::Put { .. } | Action::Change(_)) if is_flush && !request.is_call() => {
                Err(invalid("this key is reserved for FLUSHDB".into()))
            }
            _ => Ok(()),
        }
    }

    /// The message in a form that every node of the ring may get.
    #[inline(always)]
    pub(crate) fn fit(self, mut message: Message<'_>) -> Message<'_> {
        if !self.sends_names {
            message.remove_names();
        }
        message
    }
}

impl Support {
    const fn of(level: Option<FormatLevel>) -> Self {
        match level {
            Some(FormatLevel::Joining) => Self::Unknown,
            None | Some(FormatLevel::Compatible) => Self::Off,
            Some(FormatLevel::Founding | FormatLevel::New | FormatLevel::Upgraded) => Self::On,
        }
    }
}
