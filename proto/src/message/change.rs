//! Writes whose result depends on the record that the key has, such as an increment. The owner
//! reads the record and applies the change in one step.

use super::Route;
use crate::version::{Version, WriteId};

/// A change of a key's record. Its operand is borrowed or owned like the value of a
/// [`Request`](super::Request).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Change<V> {
    /// The id of the write. Clients send 0, and the gateway chooses the id.
    pub write: WriteId,
    /// The change is applied only if this holds.
    pub condition: Condition,
    /// The version for [`Condition::HasVersion`].
    pub version: Version,
    /// The change of the value.
    pub edit: Edit,
    /// The change of the expiry.
    pub expiry: Expiry,
    /// The value that the answer contains.
    pub returned: Returned,
    /// The operand of the edit; empty if it has none.
    pub operand: V,
}

/// A condition on the record that a key has. A deleted or expired value counts as absent.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Condition {
    /// No condition.
    Always,
    /// The key has no value.
    IsAbsent,
    /// The key has a value.
    IsPresent,
    /// The key has a value of this version.
    HasVersion,
    /// The key has a value that does not expire.
    HasNoExpiry,
    /// The key has a value that expires.
    HasExpiry,
    /// The key has a value that expires before the new expiry.
    ExpiresEarlier,
    /// The key has a value that expires after the new expiry, or not at all.
    ExpiresLater,
    /// The key has a value that expires, and does so after the new expiry.
    HasLaterExpiry,
}

/// The change of a value.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Edit {
    /// It stays as it is. If the key has none, nothing is changed.
    Keep,
    /// The operand replaces it.
    Put,
    /// It is deleted.
    Delete,
    /// The operand is added at its end.
    Append,
    /// The operand, a whole number in decimal digits, is added to it.
    Add,
    /// The same for numbers with a fraction.
    AddFraction,
    /// The operand, a packed hash, replaces it.
    PutHash,
    /// The operand is a program of Redis commands on keys of the same slot. The answer has its replies.
    Run,
    /// The same for a program that only reads.
    Query,
    /// The operand is for the broker of messages that serves the key's slot. No record changes.
    Broker,
}

impl Edit {
    /// Whether the operand has instructions, and no value.
    #[must_use]
    #[inline]
    pub const fn is_call(self) -> bool {
        matches!(self, Self::Run | Self::Query | Self::Broker)
    }
}

/// The change of a value's expiry.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Expiry {
    /// It stays as it is. A new value does not expire.
    Keep,
    /// The value does not expire.
    Never,
    /// The value expires so many milliseconds after the change.
    After(u64),
    /// The value expires at this time, in milliseconds since 1970.
    At(u64),
}

/// The value in the answer to a change.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Returned {
    /// None.
    Nothing,
    /// The value before the change.
    Old,
    /// The value after the change.
    New,
}

/// The answer to a [`Change`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Changed<V> {
    /// Whether the record was changed. It was not if the condition did not hold, or if there was
    /// nothing to change.
    pub is_applied: bool,
    /// The version of the value that the key has now; 0 if it has none.
    pub version: Version,
    /// The expiry of this value in milliseconds since 1970; 0 means never.
    pub expiry_ms: u64,
    /// The length of this value in bytes.
    pub value_bytes: u32,
    /// Number of distinct hosts that store the change as durably as configured.
    pub hosts: u8,
    /// How the owner was reached.
    pub route: Route,
    /// The value that was asked for, if there is one.
    pub value: Option<V>,
}

impl<V> Change<V> {
    /// Stores a value if a condition holds.
    #[must_use]
    pub const fn put(condition: Condition, expiry: Expiry, value: V) -> Self {
        Self {
            write: WriteId(0),
            condition,
            version: Version {
                stamp: 0,
                source: 0,
            },
            edit: Edit::Put,
            expiry,
            returned: Returned::Nothing,
            operand: value,
        }
    }

    /// Whether the outcome does not depend on the record that the key has. The change may then be
    /// sent again if its outcome is unknown.
    #[must_use]
    pub fn is_repeatable(&self) -> bool {
        self.condition == Condition::Always
            && self.edit == Edit::Put
            && self.expiry != Expiry::Keep
            && self.returned == Returned::Nothing
            || self.edit == Edit::Query
    }

    /// The same change with another operand.
    #[must_use]
    pub const fn with<W>(&self, operand: W) -> Change<W> {
        Change {
            write: self.write,
            condition: self.condition,
            version: self.version,
            edit: self.edit,
            expiry: self.expiry,
            returned: self.returned,
            operand,
        }
    }
}

impl<V> Changed<V> {
    /// The same answer with another value.
    #[must_use]
    pub const fn with<W>(&self, value: Option<W>) -> Changed<W> {
        Changed {
            is_applied: self.is_applied,
            version: self.version,
            expiry_ms: self.expiry_ms,
            value_bytes: self.value_bytes,
            hosts: self.hosts,
            route: self.route,
            value,
        }
    }
}
