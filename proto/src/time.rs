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

    /// The time at `mono`, if both clocks have advanced alike since this reading.
    #[inline]
    #[must_use]
    pub const fn advanced_to(self, mono: Duration) -> Self {
        let since_ms = mono.saturating_sub(self.mono).as_millis() as u64;
        Self {
            mono,
            wall_ms: self.wall_ms.saturating_add(since_ms),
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

/// The earliest of some timeouts. Each turn asks for dozens of them, and an iterator would not be unrolled.
#[inline(always)]
pub const fn earliest<const N: usize>(times: [Option<Duration>; N]) -> Option<Duration> {
    let (mut first, mut at) = (u128::MAX, 0);
    while at < N {
        if let Some(time) = times[at] {
            let time = (time.as_secs() as u128) << 64 | time.subsec_nanos() as u128;
            if time < first {
                first = time;
            }
        }
        at += 1;
    }
    match first as u32 {
        nanos @ ..1_000_000_000 => Some(Duration::new((first >> 64) as u64, nanos)),
        _ => None,
    }
}
