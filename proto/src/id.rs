//! Ids, the positions on the circle of 2^256, and the arcs between them.
//!
//! An id is an unsigned 256-bit integer stored as 32 big-endian bytes: comparing the bytes compares
//! the numbers. All arithmetic is modulo 2^256.

use std::cmp::Ordering;
use std::fmt;

use sha2::{Digest, Sha256};

/// Number of bits of an [`Id`].
pub(crate) const ID_BITS: u32 = 256;

/// A position on the circle: a big-endian unsigned integer modulo 2^256.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
#[repr(align(8))]
pub struct Id([u8; 32]);

impl Id {
    /// The smallest id.
    pub const ZERO: Self = Self([0; 32]);

    /// The id with these 32 big-endian bytes.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// The id whose most significant 64 bits are `high` and whose other bits are zero. Tests and
    /// plots use it to choose ids by hand.
    #[inline]
    #[must_use]
    pub fn from_high(high: u64) -> Self {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&high.to_be_bytes());
        Self(bytes)
    }

    /// A point so close behind this member's id that the next member owns it.
    #[must_use]
    pub fn just_after(&self) -> Self {
        Self::from_high(self.high().wrapping_add(1))
    }

    /// The 32 big-endian bytes.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// The most significant 64 bits.
    #[must_use]
    pub fn high(&self) -> u64 {
        u64::from_be_bytes(self.0.as_chunks().0[0])
    }

    /// SHA-256 over the concatenation of `parts`.
    #[must_use]
    pub fn digest(parts: &[&[u8]]) -> Self {
        let mut hasher = Sha256::new();
        for part in parts {
            hasher.update(part);
        }
        Self(hasher.finalize().into())
    }

    /// `self + 2^exponent`; exponents of `ID_BITS` and more add nothing.
    #[must_use]
    pub fn plus_pow2(&self, exponent: u32) -> Self {
        if exponent >= ID_BITS {
            return *self;
        }
        let mut power = [0; 32];
        power[31 - (exponent / 8) as usize] = 1 << (exponent % 8);
        self.plus(&Self(power))
    }

    /// `self + other` modulo 2^256.
    #[must_use]
    pub fn plus(&self, other: &Self) -> Self {
        let (low, carry) = self.low().overflowing_add(other.low());
        let high = self
            .top()
            .wrapping_add(other.top())
            .wrapping_add(u128::from(carry));
        Self::from_halves(high, low)
    }

    /// The clockwise distance from `self` to `other`: `other − self` modulo 2^256.
    #[must_use]
    pub fn distance_to(&self, other: &Self) -> Self {
        let (low, borrow) = other.low().overflowing_sub(self.low());
        let high = other
            .top()
            .wrapping_sub(self.top())
            .wrapping_sub(u128::from(borrow));
        Self::from_halves(high, low)
    }

    /// The distance of Kademlia.
    #[must_use]
    pub fn xor(&self, other: &Self) -> Self {
        Self::from_halves(self.top() ^ other.top(), self.low() ^ other.low())
    }

    /// Whether `self` lies strictly between `after` and `before`, clockwise. If `after == before`,
    /// every other id lies between them (docs/design/ring.md; Zave 2017).
    #[must_use]
    pub fn is_between(&self, after: &Self, before: &Self) -> bool {
        if after < before {
            after < self && self < before
        } else {
            after < self || self < before
        }
    }

    fn top(&self) -> u128 {
        u128::from_be_bytes(self.0.as_chunks().0[0])
    }

    fn low(&self) -> u128 {
        u128::from_be_bytes(self.0.as_chunks().0[1])
    }

    fn from_halves(top: u128, low: u128) -> Self {
        let mut bytes = [0; 32];
        bytes[..16].copy_from_slice(&top.to_be_bytes());
        bytes[16..].copy_from_slice(&low.to_be_bytes());
        Self(bytes)
    }
}

/// The order of the numbers. Two comparisons of halves take less time than one of 32 bytes.
impl Ord for Id {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let top = self.top().cmp(&other.top());
        top.then_with(|| self.low().cmp(&other.low()))
    }
}

impl PartialOrd for Id {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// All 64 hexadecimal digits.
impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// The first eight hexadecimal digits: enough to tell ids apart in logs and failed assertions.
impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0[..4]
            .iter()
            .try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// The half-open arc `(after, upto]`; the whole circle when both ends are equal.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct IdArc {
    /// The end that is not part of the arc: the predecessor's id.
    pub after: Id,
    /// The end that is part of the arc: the owner's id.
    pub upto: Id,
}

impl IdArc {
    /// The arc `(after, upto]`.
    #[must_use]
    pub const fn new(after: Id, upto: Id) -> Self {
        Self { after, upto }
    }

    /// Whether `id` lies in `(after, upto]`.
    #[inline]
    #[must_use]
    pub fn contains(&self, id: &Id) -> bool {
        if self.after < self.upto {
            self.after < *id && *id <= self.upto
        } else {
            self.after < *id || *id <= self.upto
        }
    }

    /// Whether the arc is the whole circle.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.after == self.upto
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn betweenness_with_equal_ends_is_everything_else() {
        let a = Id::from_high(7);
        assert!(Id::from_high(3).is_between(&a, &a));
        assert!(!a.is_between(&a, &a));
    }

    #[test]
    fn full_arc_contains_everything() {
        let arc = IdArc::new(Id::from_high(9), Id::from_high(9));
        assert!(arc.contains(&Id::ZERO) && arc.contains(&Id::from_high(9)));
    }

    #[test]
    fn adding_a_power_carries_over_bytes() {
        let all = Id::from_bytes([0xff; 32]);
        assert_eq!(all.plus_pow2(0), Id::ZERO);
        assert_eq!(Id::ZERO.plus_pow2(255), Id::from_high(1 << 63));
        assert_eq!(Id::ZERO.plus_pow2(256), Id::ZERO);
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

        #[test]
        fn distance_undoes_addition(a: [u8; 32], b: [u8; 32]) {
            let (a, b) = (Id::from_bytes(a), Id::from_bytes(b));
            prop_assert_eq!(a.plus(&a.distance_to(&b)), b);
        }

        #[test]
        fn betweenness_is_the_order_of_distances(a: [u8; 32], b: [u8; 32], x: [u8; 32]) {
            let (a, b, x) = (Id::from_bytes(a), Id::from_bytes(b), Id::from_bytes(x));
            let by_distance = x != a && (a == b || a.distance_to(&x) < a.distance_to(&b));
            prop_assert_eq!(x.is_between(&a, &b), by_distance);
        }

        #[test]
        fn ids_are_in_the_order_of_their_bytes(a: [u8; 32], b: [u8; 32], same in 0usize..33) {
            let mut b = b;
            b[..same].copy_from_slice(&a[..same]);
            prop_assert_eq!(Id::from_bytes(a).cmp(&Id::from_bytes(b)), a.cmp(&b));
        }

        #[test]
        fn a_power_is_an_addition(a: [u8; 32], e in 0u32..256) {
            let a = Id::from_bytes(a);
            prop_assert_eq!(a.plus_pow2(e), a.plus(&Id::ZERO.plus_pow2(e)));
        }
    }
}
