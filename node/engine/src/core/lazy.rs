//! Lets a turn pass over the state machines that have had no input.
//!
//! A shard without load has lost its caches when a request wakes it. Asking every machine for its
//! outputs and its timeout then takes longer than the request itself.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

/// A state machine, and whether it may have outputs. Any mutable access counts as an input.
pub(super) struct Lazy<M> {
    machine: M,
    state: State,
}

#[derive(Clone, Copy)]
enum State {
    Changed,
    /// The machine has no outputs, apart from those that wait for the end of the turn.
    Settled,
    /// The machine has no outputs, and this timeout.
    Drained(Option<Duration>),
}

impl<M> Lazy<M> {
    pub(super) const fn new(machine: M) -> Self {
        let state = State::Changed;
        Self { machine, state }
    }

    /// Whether the machine has had an input since its outputs were taken.
    pub(super) const fn is_changed(&self) -> bool {
        matches!(self.state, State::Changed)
    }

    pub(super) const fn is_drained(&self) -> bool {
        matches!(self.state, State::Drained(_))
    }

    pub(super) const fn note_changed(&mut self) {
        self.state = State::Changed;
    }

    /// Notes that the caller takes all outputs that do not wait for the end of the turn.
    pub(super) const fn note_settled(&mut self) {
        self.state = State::Settled;
    }

    /// The machine, for a call that makes no output and does not change the timeout.
    #[inline]
    pub(super) const fn without_effects(&mut self) -> &mut M {
        &mut self.machine
    }

    /// The timeout of the machine. `poll` asks the machine itself.
    pub(super) fn timeout(&self, poll: impl FnOnce(&M) -> Option<Duration>) -> Option<Duration> {
        match self.state {
            State::Changed | State::Settled => poll(&self.machine),
            State::Drained(timeout) => {
                debug_assert_eq!(timeout, poll(&self.machine));
                timeout
            }
        }
    }

    /// Notes that the machine has no more outputs. `poll` asks it for its timeout.
    pub(super) fn note_drained(&mut self, poll: impl FnOnce(&M) -> Option<Duration>) {
        self.state = State::Drained(self.timeout(poll));
    }
}

impl<M> Deref for Lazy<M> {
    type Target = M;

    #[inline]
    fn deref(&self) -> &M {
        &self.machine
    }
}

impl<M> DerefMut for Lazy<M> {
    #[inline]
    fn deref_mut(&mut self) -> &mut M {
        self.state = State::Changed;
        &mut self.machine
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drained_machine_stays_so_until_it_is_changed() {
        let poll = |machine: &(u64, u64)| Some(Duration::from_secs(machine.0));
        let mut lazy = Lazy::new((5, 0));
        assert!(lazy.is_changed());
        lazy.note_drained(poll);
        lazy.without_effects().1 += 1;
        assert!(!lazy.is_changed());
        assert_eq!(lazy.timeout(poll), Some(Duration::from_secs(5)));
        lazy.0 = 3;
        assert!(lazy.is_changed());
        assert_eq!(lazy.timeout(poll), Some(Duration::from_secs(3)));
    }
}
