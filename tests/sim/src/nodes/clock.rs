//! The clocks of a host. Version stamps and lifetimes use its wall clock: true time plus a skew and a drift
//! that the driver chooses. Timers and leases use its monotonic clock, which has a rate.

use harness::random::Dice;

/// The error of a host's wall clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HostClock {
    /// Milliseconds ahead of true time at the moment when the clock was last set.
    skew_ms: i64,
    /// Microseconds that the clock gains in a second.
    drift_ppm: i64,
    /// Simulated time at which the clock was last set, in nanoseconds.
    set_at: u64,
}

impl HostClock {
    /// A clock without an error.
    pub(super) const fn new() -> Self {
        Self {
            skew_ms: 0,
            drift_ppm: 0,
            set_at: 0,
        }
    }

    /// The reading after `at` nanoseconds of simulated time, in milliseconds since 1970.
    pub(super) const fn wall_ms(&self, at: u64) -> u64 {
        // Round the sum, not its parts: otherwise a slow clock could step back.
        let ns = at.cast_signed() + self.ahead_ns(at);
        EPOCH_MS.saturating_add_signed(ns.div_euclid(NANOS_PER_MS.cast_signed()))
    }

    /// Milliseconds ahead of true time at `at`.
    pub(super) const fn ahead_ms(&self, at: u64) -> i64 {
        self.ahead_ns(at) / NANOS_PER_MS.cast_signed()
    }

    const fn ahead_ns(&self, at: u64) -> i64 {
        let since_us = (at.saturating_sub(self.set_at) / 1_000).cast_signed();
        self.skew_ms * NANOS_PER_MS.cast_signed() + since_us * self.drift_ppm / 1_000
    }

    /// The clock has stood still for the `pause` nanoseconds before `at`.
    pub(super) const fn stand_still(&mut self, at: u64, pause: u64) {
        // A clock that loses its fraction of a millisecond would step back.
        let ahead_ns = self.ahead_ns(at) - pause.cast_signed();
        let ahead_ms = ahead_ns.div_euclid(NANOS_PER_MS.cast_signed()) + 1;
        self.set(at, ahead_ms, self.drift_ppm);
    }

    /// Sets the clock at the simulated time `at`.
    pub(super) const fn set(&mut self, at: u64, skew_ms: i64, drift_ppm: i64) {
        *self = Self {
            skew_ms,
            drift_ppm,
            set_at: at,
        };
    }
}

/// The nanoseconds that a monotonic clock counts in 1,200 true ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Rate(u64);

impl Rate {
    pub(super) const TRUE: Self = Self(1_200);

    /// A time service slews a clock by up to a twelfth.
    pub(super) fn choose(dice: &mut Dice) -> Self {
        Self([1_100, 1_100 + dice.below(201), 1_300][dice.index(3)])
    }

    /// The reading after so many true nanoseconds.
    pub(super) const fn reading(self, nanos: u64) -> u64 {
        (nanos as u128 * self.0 as u128 / Self::TRUE.0 as u128) as u64
    }

    /// The true nanoseconds until a reading.
    pub(super) const fn time_until(self, reading: u64) -> u64 {
        (reading as u128 * Self::TRUE.0 as u128).div_ceil(self.0 as u128) as u64
    }
}

/// The wall clock at the start of a simulation: a day in 2027.
const EPOCH_MS: u64 = 1_800_000_000_000;

pub(super) const NANOS_PER_MS: u64 = 1_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_runs_ahead_by_its_drift() {
        let mut clock = HostClock::new();
        let second = 1_000 * NANOS_PER_MS;
        clock.set(10 * second, -200, 1_000);
        assert_eq!(clock.ahead_ms(10 * second), -200);
        assert_eq!(clock.ahead_ms(20 * second), -190);
        assert_eq!(clock.wall_ms(20 * second), EPOCH_MS + 20_000 - 190);
    }

    /// Found by a seed: a slow clock stepped back, because the time and the drift were rounded
    /// separately.
    #[test]
    fn a_slow_clock_never_goes_back() {
        let mut clock = HostClock::new();
        clock.set(3, -7, -900);
        let readings = (0..100_000).map(|step| clock.wall_ms(step * 7_001));
        assert!(readings.is_sorted());
    }
}
