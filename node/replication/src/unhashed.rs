//! State that the explorer's fingerprints leave out.

use std::hash::{Hash, Hasher};

/// A part of the state that depends on all earlier steps and not on their outcome, such as the
/// number of a request. Hashes leave it out. The explorer hashes whether an answer is awaited
/// instead.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Unhashed<T>(pub(crate) T);

impl<T> Hash for Unhashed<T> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}
