//! The nodes that a run has ended and has not seen ready since.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Clones share the names, so that the thread for signals can tell them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stopped(Arc<Mutex<BTreeSet<String>>>);

impl Stopped {
    /// The names, separated by commas. `None` if all nodes are back.
    #[must_use]
    pub(crate) fn list(&self) -> Option<String> {
        let names = Vec::from_iter(self.names().iter().cloned());
        (!names.is_empty()).then(|| names.join(", "))
    }

    pub(super) fn names(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
