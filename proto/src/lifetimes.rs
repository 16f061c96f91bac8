//! Lifetimes of the values that clients of the DHT API store. Their PUT may leave
//! the lifetime open, so there are a default and bounds. All other writers choose a lifetime
//! themselves.

use std::time::Duration;

/// The default and the bounds, in seconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lifetimes {
    default_s: u32,
    min_s: u32,
    max_s: u32,
}

impl Lifetimes {
    /// `min` must not be above `max`.
    #[must_use]
    pub fn new(default: Duration, min: Duration, max: Duration) -> Self {
        let seconds = |time: Duration| u32::try_from(time.as_secs()).unwrap_or(u32::MAX);
        Self {
            default_s: seconds(default),
            min_s: seconds(min),
            max_s: seconds(max),
        }
    }

    /// The lifetime in seconds of a value whose PUT asks for `ttl_s` seconds; 0 asks for the
    /// default.
    #[must_use]
    pub fn of_put(self, ttl_s: impl Into<u32>) -> u32 {
        match ttl_s.into() {
            0 => self.default_s,
            wanted_s => wanted_s.clamp(self.min_s, self.max_s),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lifetime_is_kept_within_its_bounds() {
        let lifetimes = Lifetimes {
            default_s: 100,
            min_s: 10,
            max_s: 1_000,
        };
        let given = [0, 1, 50, u16::MAX].map(|ttl_s| lifetimes.of_put(ttl_s));
        assert_eq!(given, [100, 10, 50, 1_000]);
    }
}
