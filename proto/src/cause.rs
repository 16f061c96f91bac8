//! The causes of errors. On the wire an error is a text with at most a [`FailureCode`], so one table
//! gives each cause its code and its text, and reads the texts of peers. No other module looks at
//! the text of an error to decide what happens to a request.

use crate::message::Failed;
use crate::message::FailureCode::{self, Forbidden, Invalid};

/// The reason for a failure, as far as its code and its text tell it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// The owner does not know the command.
    UnknownCommand,
    /// A script has called a command that the owner does not know.
    UnknownScriptCommand,
    /// The keys lie in several slots.
    CrossSlot,
    /// The setting `flush` forbids the command.
    FlushDisabled,
    /// The client's role forbids a flush.
    FlushForbidden,
    /// The ring needs `chordite upgrade`.
    OldFormat,
    /// The command exceeds its limit of bytes.
    CommandTooLong,
    /// The value exceeds `value_max`.
    ValueTooLong,
    /// A script or a transaction exceeds a limit of the owner.
    StepTooLarge,
    /// A command or a transaction exceeds a limit of the gateway.
    RequestTooLarge,
    /// A program has used up its time.
    TimeLimit,
    /// The key has a value of another type.
    WrongType,
    /// The peer does not accept this certificate.
    Certificate,
    /// The code tells all that is known.
    General(FailureCode),
}

impl Cause {
    /// Finds the cause by the text, among those with the same code.
    pub fn of(failed: &Failed) -> Self {
        Self::find(&failed.reason, |it| it.code() == failed.code)
            .unwrap_or(Self::General(failed.code))
    }

    /// The cause of a Redis error. Its first word decides the code, and the rest can only refine it.
    pub fn of_reply(text: &str) -> Option<Self> {
        let word = text.split(' ').next()?;
        let mut all = TABLE.iter().map(|row| row.0);
        let general = all.find(|it| matches!(it, Self::General(_)) && it.word() == Some(word));
        let fits =
            |it: Self| general.is_none_or(|of| of.code() == it.code() || it.word() == Some(word));
        Self::find(text, fits).or(general)
    }

    /// The cause for which a peer has refused a link.
    pub fn of_refusal(reason: &str) -> Option<Self> {
        Self::find(reason, |it| it == Self::Certificate)
    }

    /// The code under which the failure travels.
    pub fn code(self) -> FailureCode {
        self.row().1
    }

    /// The failure with the standard text of this cause.
    #[cold]
    pub fn failed(self) -> Failed {
        let (_, code, _, text) = *self.row();
        Failed {
            code,
            reason: text.to_owned(),
        }
    }

    /// The first word of its Redis error, unless its text begins with one.
    pub fn word(self) -> Option<&'static str> {
        Some(self.row().2).filter(|it| !it.is_empty())
    }

    fn find(text: &str, fits: impl Fn(Self) -> bool) -> Option<Self> {
        let row = TABLE.iter().find(|row| fits(row.0) && text.contains(row.3));
        row.map(|row| row.0)
    }

    fn row(self) -> &'static Row {
        let row = TABLE.iter().find(|row| row.0 == self);
        row.expect("each cause has a row")
    }
}

/// Whether a Redis error says that the write may have been applied.
pub fn is_outcome_unknown(text: &str) -> bool {
    Cause::of_reply(text) == Some(Cause::General(FailureCode::Unknown))
}

/// The refusal of a value of so many `bytes`.
#[cold]
pub fn value_too_long(value_max: usize, bytes: usize) -> Failed {
    Failed {
        code: Invalid,
        reason: format!("a value has at most {value_max} bytes (value_max), this one has {bytes}"),
    }
}

/// An owner's refusal of a request whose gateway has no room for an answer of this length.
#[cold]
pub fn lacks_room(bytes: usize) -> Failed {
    Failed {
        code: FailureCode::Overloaded,
        reason: format!("{LACKS_ROOM}{bytes}"),
    }
}

/// The length in a failure of [`lacks_room`].
pub fn room_lacked(failed: &Failed) -> Option<usize> {
    failed.reason.strip_prefix(LACKS_ROOM)?.parse().ok()
}

const LACKS_ROOM: &str = "nothing was changed, because the answer needs room for so many bytes: ";

/// The text that Redis has for [`Cause::WrongType`].
pub const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

/// A cause, its code, its first word for Redis clients, and a text that all its errors contain.
type Row = (Cause, FailureCode, &'static str, &'static str);

/// The first row that matches wins. Nodes of 0.4.0 send these texts, so none may change.
#[rustfmt::skip]
static TABLE: [Row; 23] = [
    (Cause::UnknownCommand, Invalid, "ERR", "unknown command"),
    (Cause::UnknownScriptCommand, Invalid, "ERR", "Unknown Redis command"),
    (Cause::CrossSlot, Invalid, "", "CROSSSLOT"),
    (Cause::FlushDisabled, Invalid, "ERR", "`flush = allow`"),
    (Cause::FlushForbidden, Forbidden, "NOPERM", "run the 'flush"),
    (Cause::OldFormat, Invalid, "ERR", "`chordite upgrade`"),
    (Cause::CommandTooLong, Invalid, "ERR", "the command is too long"),
    (Cause::ValueTooLong, Invalid, "ERR", "value_max"),
    (Cause::StepTooLarge, Invalid, "ERR", "one step"),
    (Cause::RequestTooLarge, Invalid, "ERR", "split it"),
    (Cause::TimeLimit, Invalid, "ERR", "time limit"),
    (Cause::WrongType, Invalid, "", WRONG_TYPE),
    general(Invalid, "ERR", "the request is not valid"),
    general(Forbidden, "NOPERM", "the certificate does not allow this request"),
    general(FailureCode::MemoryFull, "OOM", "the memory cap is reached: nothing was changed"),
    general(FailureCode::StorageFull, "OOM", "the owner's disk is full: nothing was changed, try again later"),
    general(FailureCode::StorageFailed, "MISCONF", "the owner's disk failed: nothing was changed"),
    general(FailureCode::Overloaded, "TRYAGAIN", "too many requests are under way on this node: try again"),
    general(FailureCode::NoRoute, "CLUSTERDOWN", "no owner of the key answered in time: nothing was changed"),
    general(FailureCode::NotMember, "CLUSTERDOWN", "this node is not a member of a ring now: try again"),
    general(FailureCode::TooFewHosts, "NOREPLICAS", "too few hosts are in reach to store copies: nothing was changed, try again later"),
    general(FailureCode::Unknown, "TIMEOUT", "the owner did not answer in time: the write may have been applied"),
    (Cause::Certificate, Forbidden, "NOPERM", "certificate"),
];

const fn general(code: FailureCode, word: &'static str, text: &'static str) -> Row {
    (Cause::General(code), code, word, text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::frame::{HEADER_BYTES, Header};
    use crate::message::{Answer, Message, RequestId};
    use crate::peer::RingParams;

    #[test]
    fn every_cause_survives_the_wire() {
        let params = RingParams {
            ring: "r".into(),
            successors: 16,
            virtual_nodes_max: 64,
            value_max: 1024,
        };
        for (cause, ..) in TABLE {
            let (sent, mut frame) = (Message::Answer(Answer::Failed(cause.failed())), Vec::new());
            codec::encode(&mut frame, RequestId(1), &sent);
            let got = codec::decode(
                &params,
                &Header::parse(&frame).unwrap().unwrap(),
                &frame[HEADER_BYTES..],
            );
            let Ok(Message::Answer(Answer::Failed(failed))) = got else {
                panic!("{cause:?}: {got:?}");
            };
            assert_eq!(Cause::of(&failed), cause);
            let reply = format!("{} {}", cause.word().unwrap_or_default(), failed.reason);
            assert_eq!(Cause::of_reply(reply.trim_start()), Some(cause));
        }
    }

    #[test]
    fn the_texts_of_released_nodes_are_understood() {
        #[rustfmt::skip]
        let replies = [
            (Cause::UnknownScriptCommand, "ERR Unknown Redis command called from script: 'x'; scripts have only the commands on strings and hashes"),
            (Cause::CrossSlot, "CROSSSLOT Keys in request don't hash to the same slot: give them the same {tag}"),
            (Cause::OldFormat, "ERR this needs format 3: run `chordite upgrade`"),
            (Cause::CommandTooLong, "ERR the command is too long: a value has at most 9 bytes (value_max)"),
            (Cause::ValueTooLong, "ERR string exceeds maximum allowed size of 9 bytes (value_max)"),
            (Cause::StepTooLarge, "ERR one step writes at most 9 bytes into a slot, with 9 for each key: split it"),
            (Cause::StepTooLarge, "ERR the replies of one step have at most 9 bytes: ask for less"),
            (Cause::TimeLimit, "ERR a script or transaction may take 9 ms, and this one has reached that time limit"),
            (Cause::General(Invalid), "ERR a watched key is malformed; nothing was changed"),
            // Later words never turn an unknown outcome into a refusal.
            (Cause::General(FailureCode::Unknown), "TIMEOUT split it"),
        ];
        for (cause, text) in replies {
            assert_eq!(Cause::of_reply(text), Some(cause), "{text}");
        }
        assert_eq!(Cause::of(&value_too_long(1, 2)), Cause::ValueTooLong);
        assert_eq!(Cause::of_reply("NOAUTH Authentication required."), None);
        assert_eq!(
            Cause::of_refusal("our certificate is revoked"),
            Some(Cause::Certificate)
        );
        assert_eq!(
            Cause::of_refusal("too many connections from this address"),
            None
        );
    }
}
