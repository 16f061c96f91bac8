//! The time, which the caller passes to a state machine with every input. No machine reads a clock,
//! so that a simulation can control the time.

use std::time::Duration;

/// The moment of an input: monotonic time for timers, the wall clock for versions and expiry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Now {
    /// Monotonic time since an arbitrary start that is the same for all machines of a process.
    pub mono: Duration,
    /// Milliseconds since 1970.
    pub wall_ms: u64,
}

impl Now {
    /// The same moment on a wall clock that is ahead by so many milliseconds.
    #[inline]
    #[must_use]
    pub const fn shifted(self, ms: i64) -> Self {
        Self {
            mono: self.mono,
            wall_ms: self.wall_ms.saturating_add_signed(ms),
        }
    }

    /// A moment with the same value on both clocks, for tests and simulations.
    #[must_use]
    pub fn at_ms(ms: u64) -> Self {
        Self {
            mono: Duration::from_millis(ms),
            wall_ms: ms,
        }
    }
}
