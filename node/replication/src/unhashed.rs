//! State that the explorer's fingerprints leave out.
//!
//! The *explorer* is a test that visits all states which a few hosts can reach (`tests/sim/src/copies/explore.rs`). It
//! recognises a visited state by its hash, the *fingerprint*. A counter in that hash would make states with the same
//! future differ, and multiply their number.

use std::hash::{Hash, Hasher};

/// A field that `Hash` skips, although `Eq` compares it. It suits caches, statistics, and numbers that depend on all
/// earlier steps, such as that of a request. In place of such a number, the explorer hashes whether its answer is still
/// awaited.
///
/// The explorer takes states that differ only in such fields for the same one, and follows just one of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Unhashed<T>(pub(crate) T);

impl<T> Hash for Unhashed<T> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}
