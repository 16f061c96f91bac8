//! The ways in which a program ends without any effect.

use proto::key::Key;

#[derive(Clone, Debug)]
pub enum Abort {
    /// The client gets this error.
    Refused(String),
    /// This key has another slot.
    Elsewhere(Key),
    /// Only the disk has the newest value of a key now.
    Pending,
    /// The program has built enough indexes for one turn. They are kept for its next attempt.
    Indexing,
}

impl Abort {
    #[cold]
    pub(super) fn limit(what: impl std::fmt::Display) -> Self {
        Self::Refused(format!("ERR {what}; nothing was changed"))
    }
}
