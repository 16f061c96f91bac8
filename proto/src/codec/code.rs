//! The single bytes that stand for roles, modes and reasons on the wire.
//!
//! A code never gets another meaning. An unknown code is the peer's fault, because a kind
//! of message gets no new codes.

use crate::message::group::{CopyState, Progress};
use crate::message::health::ClockState;
use crate::message::level::FormatLevel;
use crate::message::{Condition, Edit, FailureCode, LookupFailure, LookupMode, Returned, Role};

/// An enum whose variants have no fields, with one byte for each variant.
pub(super) trait Code: Copy + 'static {
    /// The name of the enum in error messages.
    const WHAT: &'static str;
    /// Every variant with its byte.
    const TABLE: &'static [(u8, Self)];

    fn to_byte(self) -> u8;

    fn from_byte(byte: u8) -> Option<Self> {
        let found = Self::TABLE.iter().find(|(code, _)| *code == byte);
        found.map(|(_, variant)| *variant)
    }
}

/// Writes both directions of the conversion from one table, so that they cannot differ.
macro_rules! codes {
    ($enum:ident, $what:literal, { $($variant:ident = $byte:literal),+ $(,)? }) => {
        impl Code for $enum {
            const WHAT: &'static str = $what;
            const TABLE: &'static [(u8, Self)] = &[$(($byte, $enum::$variant)),+];

            fn to_byte(self) -> u8 {
                match self {
                    $($enum::$variant => $byte),+
                }
            }
        }
    };
}

codes!(Role, "role", { Node = 1, Client = 2 });

codes!(FormatLevel, "level", { Joining = 1, Founding = 2, New = 3, Compatible = 4, Upgraded = 5 });

codes!(LookupFailure, "reason of a failed lookup", {
    HopLimit = 1,
    NoRoute = 2,
    Deadline = 3,
    NotMember = 4,
});

codes!(LookupMode, "lookup mode", {
    Cached = 0,
    Recursive = 1,
    Traced = 2,
    Iterative = 3,
});

codes!(Condition, "condition", {
    Always = 0,
    IsAbsent = 1,
    IsPresent = 2,
    HasVersion = 3,
    HasNoExpiry = 4,
    HasExpiry = 5,
    ExpiresEarlier = 6,
    ExpiresLater = 7,
    HasLaterExpiry = 8,
});

codes!(Edit, "edit", {
    Keep = 0,
    Put = 1,
    Delete = 2,
    Append = 3,
    Add = 4,
    AddFraction = 5,
    PutHash = 6,
    Run = 7,
    Query = 8,
    Broker = 9,
});

codes!(CopyState, "state of a copy", { Unseen = 0, Merged = 1, InSync = 2 });

codes!(Progress, "progress", { Ready = 0, Wait = 1, Stranger = 2 });
codes!(ClockState, "state of a clock", { Comparing = 1, Unconfirmed = 2, Right = 3, Wrong = 4 });

codes!(Returned, "returned value", { Nothing = 0, Old = 1, New = 2 });

codes!(FailureCode, "failure code", {
    Invalid = 1,
    Forbidden = 2,
    MemoryFull = 3,
    Overloaded = 4,
    NoRoute = 5,
    NotMember = 6,
    Unknown = 7,
    StorageFull = 8,
    StorageFailed = 9,
    TooFewHosts = 10,
});

#[cfg(test)]
mod tests {
    use super::*;
    use std::fmt::Debug;

    fn both_ways<C: Code + PartialEq + Debug>(bytes: &[u8]) {
        let table: Vec<u8> = C::TABLE.iter().map(|(byte, _)| *byte).collect();
        assert_eq!(table, bytes, "{}", C::WHAT);
        for byte in 0..=255 {
            let back = C::from_byte(byte).map(C::to_byte);
            assert_eq!(back, bytes.contains(&byte).then_some(byte), "{}", C::WHAT);
        }
    }

    #[test]
    fn codes_are_kept_and_lead_both_ways() {
        both_ways::<Role>(&[1, 2]);
        both_ways::<LookupFailure>(&[1, 2, 3, 4]);
        both_ways::<LookupMode>(&[0, 1, 2, 3]);
        both_ways::<Condition>(&[0, 1, 2, 3, 4, 5, 6, 7, 8]);
        both_ways::<Edit>(&[0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
        both_ways::<Returned>(&[0, 1, 2]);
        both_ways::<FailureCode>(&[1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
    }
}
