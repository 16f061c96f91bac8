//! Slots: the 16,384 groups into which all keys are divided. The keys of a slot always have the
//! same owner.
//!
//! A name has the same slot as in Redis Cluster, so that clients for Redis Cluster compute the
//! right slot of a key.

use crc::{CRC_16_XMODEM, Crc, Table};
use fixedbitset::FixedBitSet;

use crate::id::Id;

/// The number of slots.
pub const SLOTS: u16 = 1 << SLOT_BITS;

/// A slot, by its number below [`SLOTS`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Slot(u16);

impl Slot {
    /// The slot with this number. Only the lowest 14 bits count.
    #[must_use]
    pub const fn new(number: u16) -> Self {
        Self(number % SLOTS)
    }

    /// All slots, in ascending order.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..SLOTS).map(Self)
    }

    /// The slot of a name. Names with the same part between `{` and `}` share a slot.
    #[must_use]
    pub fn of_name(name: &[u8]) -> Self {
        Self::of_bytes(hashed_part(name))
    }

    /// The slot of a name without a pair of braces, or of the part between `{` and `}`.
    #[inline]
    pub(crate) fn of_bytes(bytes: &[u8]) -> Self {
        Self::new(CHECKSUM.checksum(bytes))
    }

    /// Its number.
    #[must_use]
    pub const fn number(self) -> u16 {
        self.0
    }

    /// Its position on the ring. The slots divide the ring into equal parts.
    #[inline]
    #[must_use]
    pub fn position(self) -> Id {
        Id::from_high(u64::from(self.0) << (u64::BITS - SLOT_BITS))
    }

    /// The shard that holds the slot on a node with `shards` shards. Neighbouring slots are on
    /// different shards, so that the slots of a node are spread over all its shards.
    #[inline]
    #[must_use]
    pub fn shard(self, shards: u8) -> u8 {
        let shards = u16::from(shards.max(1));
        // A division is slow, and most nodes do not need it.
        let shard = if shards.is_power_of_two() {
            self.0 & (shards - 1)
        } else {
            self.0 % shards
        };
        u8::try_from(shard).unwrap_or(0)
    }
}

/// A set of slots. It takes a bit for each slot, so it stays in the processor's cache.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct SlotSet(FixedBitSet);

impl SlotSet {
    /// An empty set with room for the slots up to `last`.
    #[must_use]
    pub fn up_to(last: Slot) -> Self {
        Self(FixedBitSet::with_capacity(usize::from(last.0) + 1))
    }

    /// The slots for whose positions `is_in` returns true. `bounds` cut the ring into arcs, and
    /// `is_in` has to return the same for all positions of an arc.
    pub(crate) fn from_arcs(bounds: impl Iterator<Item = Id>, is_in: impl Fn(&Id) -> bool) -> Self {
        let next = |bound: Id| (bound.high() >> (u64::BITS - SLOT_BITS)) as u16 + 1;
        let mut firsts: Vec<u16> = bounds.map(next).chain([0, SLOTS]).collect();
        firsts.sort_unstable();
        let mut set = Self::up_to(Slot(SLOTS - 1));
        for (first, end) in firsts.iter().zip(&firsts[1..]) {
            let part = usize::from(*first)..usize::from(*end);
            set.0.set_range(part, is_in(&Slot::new(*first).position()));
        }
        set
    }

    /// Whether the set has this slot.
    #[inline]
    #[must_use]
    pub fn contains(&self, slot: Slot) -> bool {
        self.0.contains(usize::from(slot.0))
    }

    /// Whether `other` has all slots of this set.
    #[must_use]
    pub fn is_subset(&self, other: &Self) -> bool {
        self.0.is_subset(&other.0)
    }

    /// The slots of the set, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = Slot> {
        self.0.ones().map(|number| Slot(number as u16))
    }

    /// The first slot of the set that is not before `slot`.
    #[must_use]
    pub fn first_from(&self, slot: Slot) -> Option<Slot> {
        (slot.0..SLOTS).map(Slot).find(|slot| self.contains(*slot))
    }

    /// A hash of the set, which is the same on all hosts.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        let bytes: Vec<_> = self
            .0
            .as_slice()
            .iter()
            .flat_map(|it| it.to_le_bytes())
            .collect();
        Id::digest(&[&bytes]).high()
    }

    /// Appends a bit for each slot, up to the byte with the last slot of the set.
    pub(crate) fn write_bits(&self, out: &mut Vec<u8>) {
        let end = out.len() + self.0.maximum().map_or(0, |last| last / 8 + 1);
        out.extend(self.0.as_slice().iter().flat_map(|it| it.to_le_bytes()));
        out.truncate(end);
    }

    /// Reads such bits, unless there are more than slots.
    pub(crate) fn from_bits(bits: &[u8]) -> Option<Self> {
        let mut all = [0; SLOTS as usize / 8];
        all.get_mut(..bits.len())?.copy_from_slice(bits);
        let blocks = all.as_chunks().0.iter().map(|it| usize::from_le_bytes(*it));
        Some(Self(FixedBitSet::with_capacity_and_blocks(
            SLOTS.into(),
            blocks,
        )))
    }

    /// Adds or removes a slot, for which the set must have room.
    #[inline]
    pub fn set(&mut self, slot: Slot, is_in: bool) {
        self.0.set(usize::from(slot.0), is_in);
    }
}

impl FromIterator<Slot> for SlotSet {
    fn from_iter<I: IntoIterator<Item = Slot>>(slots: I) -> Self {
        let mut set = Self::up_to(Slot(SLOTS - 1));
        slots.into_iter().for_each(|slot| set.set(slot, true));
        set
    }
}

/// The part of a name that decides its slot: the text between the first `{` and the next `}`, or
/// the whole name if there is no such text.
fn hashed_part(name: &[u8]) -> &[u8] {
    // Most names have none, which this finds out faster than the search below.
    if !name.contains(&b'{') {
        return name;
    }
    let tagged = name.iter().position(|byte| *byte == b'{').and_then(|open| {
        let rest = name.get(open + 1..)?;
        let close = rest.iter().position(|byte| *byte == b'}')?;
        rest.get(..close).filter(|tag| !tag.is_empty())
    });
    tagged.unwrap_or(name)
}

const SLOT_BITS: u32 = 14;

static CHECKSUM: Crc<u16, Table<16>> = Crc::<u16, Table<16>>::new(&CRC_16_XMODEM);

#[cfg(test)]
mod tests {
    use super::*;

    /// Numbers that `CLUSTER KEYSLOT` of redis-server 7.0 gives.
    #[test]
    fn slots_are_those_of_redis_cluster() {
        let known: [(&[u8], u16); 9] = [
            (b"", 0),
            (b"123456789", 12_739),
            (b"foo", 12_182),
            (b"{user1000}.following", 3_443),
            (b"user1000", 3_443),
            (b"foo{}{bar}", 8_363),
            (b"foo{{bar}}zap", 4_015),
            (b"foo{bar}{zap}", 5_061),
            (b"bar", 5_061),
        ];
        for (name, slot) in known {
            assert_eq!(Slot::of_name(name).number(), slot, "{name:?}");
        }
    }

    #[test]
    fn positions_divide_the_circle_into_equal_parts() {
        assert_eq!(Slot::new(0).position(), Id::ZERO);
        assert_eq!(Slot::new(SLOTS + 5), Slot::new(5));
        for number in 0..SLOTS {
            let part = u64::from(number) * (1 << 50);
            assert_eq!(Slot::new(number).position(), Id::from_high(part));
        }
    }

    #[test]
    fn every_number_of_shards_shares_the_slots_evenly_and_parts_neighbours() {
        for shards in 1..=255 {
            let shard = |number| usize::from(Slot::new(number).shard(shards));
            let mut counts = vec![0; usize::from(shards)];
            (0..SLOTS).for_each(|number| counts[shard(number)] += 1);
            let (least, most) = (counts.iter().min(), counts.iter().max());
            assert!(most.unwrap() - least.unwrap() <= 1, "{counts:?}");
            let are_parted = (1..SLOTS).all(|number| shard(number) != shard(number - 1));
            assert!(are_parted || shards == 1, "{shards} shards");
        }
    }
}
