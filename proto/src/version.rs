//! Versions decide which of two records of a key is newer. Every host comes to the same result.

use std::fmt;

/// A version, compared as one number of 128 bits. The record with the highest version wins.
///
/// ```text
/// bits  field
///   48  milliseconds since 1970 by the clock of the host that served the write
///   16  counter of the writes of that millisecond
///   24  the highest bits of the host's id
///   40  the id of the write, chosen at random by the gateway
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Version {
    /// The upper half: milliseconds and counter.
    pub stamp: u64,
    /// The lower half: host and id of the write.
    pub source: u64,
}

/// The id of a write in the lowest 40 bits. A write that is repeated keeps its id.
///
/// The other 24 bits tell until when the owner may apply the write, in units of 8 ms since 1970
/// without the higher bits; 0 means no limit. A gateway that gets no answer asks again, and its
/// client's next write may follow. If the owner read the first attempt only then, that one would
/// replace the newer value.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct WriteId(pub u64);

/// Two numbers of 16 hexadecimal digits: stamp and source.
impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}.{:016x}", self.stamp, self.source)
    }
}

impl Version {
    /// Reads a version as it is displayed.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (stamp, source) = text.split_once('.')?;
        let number = |digits: &str| {
            let has_all_digits = digits.len() == 16 && !digits.starts_with('+');
            has_all_digits.then(|| u64::from_str_radix(digits, 16).ok())?
        };
        Some(Self {
            stamp: number(stamp)?,
            source: number(source)?,
        })
    }

    /// The time of the stamp in milliseconds since 1970.
    #[must_use]
    pub const fn wall_ms(&self) -> u64 {
        self.stamp >> COUNTER_BITS
    }

    /// The highest 24 bits of the id of the host that served the write.
    #[must_use]
    pub const fn host(&self) -> u64 {
        self.source >> WRITE_BITS
    }

    /// The id of the write that this version belongs to.
    #[must_use]
    pub const fn write(&self) -> WriteId {
        WriteId(self.source & WRITE_MASK)
    }
}

impl WriteId {
    /// The id with the lowest 40 bits of a number.
    #[must_use]
    pub const fn new(number: u64) -> Self {
        Self(number & WRITE_MASK)
    }

    /// The same write, which the owner may apply until `wall_ms`.
    #[must_use]
    pub const fn valid_until(self, wall_ms: u64) -> Self {
        let mut units = (wall_ms / UNIT_MS) & UNITS_MASK;
        if units == 0 {
            units = 1;
        }
        Self((self.0 & WRITE_MASK) | (units << WRITE_BITS))
    }

    /// The time in which the owner may still apply the write at `wall_ms`, in milliseconds; `None`
    /// if there is no limit.
    #[must_use]
    pub const fn left_ms(self, wall_ms: u64) -> Option<u64> {
        let until = self.0 >> WRITE_BITS;
        if until == 0 {
            return None;
        }
        let left = until.wrapping_sub(wall_ms / UNIT_MS) & UNITS_MASK;
        // The upper half of the range stands for times that have passed.
        Some(if left > UNITS_MASK / 2 {
            0
        } else {
            left * UNIT_MS
        })
    }

    /// Whether a version belongs to this write.
    #[must_use]
    pub const fn has_version(self, version: &Version) -> bool {
        self.0 & WRITE_MASK == version.write().0
    }
}

/// The least stamp of a millisecond since 1970.
#[must_use]
pub const fn stamp_at(wall_ms: u64) -> u64 {
    wall_ms << COUNTER_BITS
}

/// Gives versions that always ascend, even if the wall clock is set back.
#[derive(Clone, Debug)]
pub struct VersionClock {
    /// The least stamp that this clock has given.
    first: u64,
    last: u64,
    host: u64,
}

impl VersionClock {
    /// The clock of the host whose id has these highest 64 bits.
    #[must_use]
    pub const fn new(id_high: u64) -> Self {
        let host = id_high & !WRITE_MASK;
        Self {
            first: u64::MAX,
            last: 0,
            host,
        }
    }

    /// The version of a write at wall time `wall_ms`: higher than every version given or seen
    /// before. If the counter overflows, the version has the time of the next millisecond.
    #[inline]
    pub fn next(&mut self, wall_ms: u64, write: WriteId) -> Version {
        self.last = stamp_at(wall_ms).max(self.last.saturating_add(1));
        self.first = self.first.min(self.last);
        Version {
            stamp: self.last,
            source: self.host | write.0 & WRITE_MASK,
        }
    }

    /// Whether this clock has given that version, and not one of an earlier process.
    #[must_use]
    pub const fn has_given(&self, version: Version) -> bool {
        version.source & !WRITE_MASK == self.host && version.stamp >= self.first
    }

    /// The greatest stamp given or seen; 0 before the first.
    #[must_use]
    pub const fn last(&self) -> u64 {
        self.last
    }

    /// Notes a stamp that was given elsewhere, so that the next one is greater.
    #[inline]
    pub fn observe(&mut self, stamp: u64) {
        self.last = self.last.max(stamp);
    }
}

const COUNTER_BITS: u32 = 16;
const WRITE_BITS: u32 = 40;
const WRITE_MASK: u64 = (1 << WRITE_BITS) - 1;
const UNIT_MS: u64 = 8;
const UNITS_MASK: u64 = u64::MAX >> WRITE_BITS;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    #[test]
    fn stamps_grow_while_the_wall_clock_steps_back() {
        let mut clock = VersionClock::new(1);
        let first = clock.next(1_000, WriteId(1));
        let second = clock.next(900, WriteId(0));
        assert!(second > first);
        assert_eq!(second.wall_ms(), 1_000);
    }

    #[test]
    fn observed_stamps_are_passed() {
        let mut clock = VersionClock::new(1);
        clock.observe(5_000 << 16);
        assert!(clock.next(10, WriteId(0)).stamp > 5_000 << 16);
    }

    #[test]
    fn a_version_names_its_host_and_its_write() {
        let mut clock = VersionClock::new(u64::MAX);
        let version = clock.next(7, WriteId(0xff_0000_0000_0005));
        assert_eq!(version.source, 0xffff_ff00_0000_0005);
        assert_eq!(version.write(), WriteId(5));
        assert_eq!(Version::parse(&version.to_string()), Some(version));
        assert_eq!(Version::parse("7.5"), None);
    }

    #[test]
    fn a_write_has_a_time_limit_that_is_no_part_of_its_id() {
        let write = WriteId(5);
        assert_eq!(write.left_ms(1_000), None);
        // Near the moment at which the higher bits are lost, and far from it.
        for wall_ms in [1_766_000_000_000, (UNITS_MASK + 1) * UNIT_MS - 80] {
            let limited = write.valid_until(wall_ms + 1_000);
            assert_eq!(limited.left_ms(wall_ms), Some(1_000));
            assert_eq!(limited.left_ms(wall_ms + 1_000), Some(0));
            assert_eq!(limited.left_ms(wall_ms + 60_000), Some(0));
            let version = VersionClock::new(1).next(wall_ms, limited);
            assert!(limited.has_version(&version) && write.has_version(&version));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

        /// Two hosts with wall clocks of their own write, and sometimes see a version of the other.
        #[test]
        fn versions_grow_on_each_host_and_no_two_writes_share_one(
            writes in vec((0..2usize, 0..9u64, 0..3u64, any::<bool>()), 1..200),
        ) {
            let mut clocks = [1, 2].map(|host| VersionClock::new(host << 40));
            let mut given: [Vec<Version>; 2] = Default::default();
            for (host, wall_ms, write, sees_other) in writes {
                if sees_other {
                    let seen = clocks[1 - host].last();
                    clocks[host].observe(seen);
                }
                let seen = clocks[host].last();
                let version = clocks[host].next(wall_ms, WriteId(write));
                prop_assert!(version.stamp > seen && version.wall_ms() >= wall_ms);
                given[host].push(version);
            }
            prop_assert!(given.iter().all(|versions| versions.is_sorted_by(|a, b| a < b)));
            prop_assert!(given[0].iter().all(|version| !given[1].contains(version)));
        }
    }
}
