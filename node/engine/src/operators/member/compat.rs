//! The advice on slots in doubt that earlier releases offered.

use super::advise_safely;

/// Tells an operator about slots in doubt: the hosts that they wait for, and the way out.
#[must_use]
pub fn explain_doubt(slots: u64, awaited: impl IntoIterator<Item = impl ToString>) -> String {
    advise_on_doubt(slots, awaited, None)
}

/// Explains a doubt, unless running hosts exclude this one. They may serve the slots, so that nothing is lost.
#[must_use]
pub fn advise_on_doubt(
    slots: u64,
    awaited: impl IntoIterator<Item = impl ToString>,
    exclusion: Option<&str>,
) -> String {
    advise_safely(slots, awaited, exclusion, true)
}
