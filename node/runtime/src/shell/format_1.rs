//! Tells whether a ring may have records of format 1, in which a long name had its SHA-256 as key. No record shows its
//! origin, and in a ring without such records that key belongs to another value.

use proto::founding_id::{FoundingId, Told};
use proto::message::level::FormatLevel;

use super::Shell;

/// `None` while the node knows no ring. A migration leads to format 2, and only an upgrade leads on from there.
pub(crate) fn may_exist(shell: &Shell) -> Option<bool> {
    match shell.look(engine::core::Core::name_level) {
        FormatLevel::Joining => None,
        FormatLevel::Founding | FormatLevel::New => Some(false),
        FormatLevel::Compatible => Some(true),
        // A new ring gets this level too, when its format becomes final. Only a ring that has begun without data draws
        // a number, and a migration needs a data folder.
        FormatLevel::Upgraded => {
            let founding = shell.founding.for_link()(Told::Blank).ok().flatten();
            Some(shell.data_dir.is_some() && founding.is_none_or(|it| it == FoundingId::NONE))
        }
    }
}
