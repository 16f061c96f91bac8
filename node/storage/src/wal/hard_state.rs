//! The entry of a log that gives one hard state to some slots, byte by byte.

use proto::membership::{HardState, Membership, Term};
use proto::peer::NodeName;
use proto::rank::Rank;
use proto::slot::{SLOTS, Slot};

/// The fields of an entry of kind 5. A name is its length in 2 bytes, and then its text.
///
/// ```text
/// offset  bytes  field
///     24      4  flags: 1 has a membership, 2 has a name, 4 void, 8 stale, 16 has a floor,
///                32 has a rank, 64 has positions
///     28      4  n
///     32      n  slots: 2 bytes for each, or a bitmap of all slots if n is 2,048
///            16  term: counter, tie
///             8  floor, if it has one
///            25  rank, if it has one: see `Rank::to_bytes`. That of a whole copy has position 0
///                the host's own name, if it has one
///            16  term of the membership, if there is one, and then:
///             4  step
///             8  origin
///                the names of the group, up to the end of the entry
/// ```
///
/// Format 4 adds the flags 32 and 64. An entry with positions has no slots, and no other flag. Its
/// term is followed by pairs of a slot in 2 bytes and a stamp in 8. The position of a whole copy is
/// the greatest of these stamps and of those of the slot's records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HardStateEntry<'a>(&'a [u8]);

/// Owns the bytes of a [`HardStateEntry`].
#[derive(Clone, Debug)]
pub struct EncodedHardState(Vec<u8>);

impl<'a> HardStateEntry<'a> {
    /// The entry with these fields, if they are valid.
    #[cold]
    pub(super) fn decode(bytes: &'a [u8]) -> Option<Self> {
        hard_state_in(bytes).map(|_| Self(bytes))
    }

    /// The hard state of its slots.
    #[must_use]
    pub fn hard_state(self) -> HardState {
        hard_state_in(self.0).expect("the entry was checked").0
    }

    /// The rank of its slots. See [`HardStateEntry::positions`] for the position of a whole copy.
    #[must_use]
    pub fn rank(self) -> Option<Rank> {
        hard_state_in(self.0).expect("the entry was checked").1
    }

    /// Slots whose positions are at least these stamps.
    #[must_use]
    pub fn positions(self) -> Vec<(Slot, u64)> {
        let (.., positions) = hard_state_in(self.0).expect("the entry was checked");
        let position = |[low, high, stamp @ ..]: &[u8; POSITION_BYTES]| {
            (
                Slot::new(u16::from_le_bytes([*low, *high])),
                u64::from_le_bytes(*stamp),
            )
        };
        positions.iter().map(position).collect()
    }

    /// Its slots.
    #[must_use]
    pub fn slots(self) -> Vec<Slot> {
        let (_, bytes) = Fields(self.0).head().expect("the entry was checked");
        if bytes.len() == BITMAP_BYTES {
            let is_set = |(at, bit): (usize, u8)| bytes[at] & bit != 0;
            return Slot::all().filter(|slot| is_set(bit_of(*slot))).collect();
        }
        let numbers = bytes.as_chunks().0.iter().copied().map(u16::from_le_bytes);
        numbers.map(Slot::new).collect()
    }

    pub(super) const fn as_bytes(self) -> &'a [u8] {
        self.0
    }
}

impl EncodedHardState {
    /// Encodes the hard state of these slots.
    #[must_use]
    pub fn new(hard_state: &HardState, slots: &[Slot]) -> Self {
        Self::ranked(hard_state, None, slots)
    }

    /// Encodes the positions of slots.
    #[must_use]
    pub fn of_positions(positions: &[(Slot, u64)]) -> Self {
        let mut out = Self(HAS_POSITIONS.to_le_bytes().to_vec());
        out.put_slots(&[]);
        out.put_term(Term::default());
        for (slot, stamp) in positions {
            out.0.extend(slot.number().to_le_bytes());
            out.0.extend(stamp.to_le_bytes());
        }
        out
    }

    /// Encodes the hard state and the rank of these slots.
    #[must_use]
    pub fn ranked(hard_state: &HardState, rank: Option<Rank>, slots: &[Slot]) -> Self {
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        let flags = flag(hard_state.membership.is_some(), HAS_MEMBERSHIP)
            | flag(hard_state.name.is_some(), HAS_NAME)
            | flag(hard_state.is_void, VOID)
            | flag(hard_state.is_stale, STALE)
            | flag(hard_state.floor > 0, HAS_FLOOR)
            | flag(rank.is_some(), HAS_RANK);
        let mut out = Self(flags.to_le_bytes().to_vec());
        out.put_slots(slots);
        out.put_term(hard_state.term);
        if hard_state.floor > 0 {
            out.0.extend(hard_state.floor.to_le_bytes());
        }
        out.0.extend(rank.into_iter().flat_map(Rank::to_bytes));
        hard_state.name.iter().for_each(|name| out.put_name(name));
        if let Some(membership) = &hard_state.membership {
            out.put_term(membership.term);
            out.0.extend(membership.step.to_le_bytes());
            out.0.extend(membership.origin.to_le_bytes());
            membership.group.iter().for_each(|name| out.put_name(name));
        }
        out
    }

    /// The entry.
    #[must_use]
    pub fn entry(&self) -> HardStateEntry<'_> {
        HardStateEntry(&self.0)
    }

    fn put_slots(&mut self, slots: &[Slot]) {
        let bytes = slots_bytes(slots.len());
        self.0.extend((bytes as u32).to_le_bytes());
        if bytes < BITMAP_BYTES {
            let numbers = slots.iter().flat_map(|slot| slot.number().to_le_bytes());
            return self.0.extend(numbers);
        }
        let mut bitmap = [0; BITMAP_BYTES];
        for (at, bit) in slots.iter().copied().map(bit_of) {
            bitmap[at] |= bit;
        }
        self.0.extend(bitmap);
    }

    fn put_term(&mut self, term: Term) {
        self.0.extend(term.counter.to_le_bytes());
        self.0.extend(term.tie.to_le_bytes());
    }

    fn put_name(&mut self, name: &NodeName) {
        self.0.extend((name.as_str().len() as u16).to_le_bytes());
        self.0.extend(name.as_str().as_bytes());
    }
}

pub(crate) fn slots_bytes(slots: usize) -> usize {
    BITMAP_BYTES.min(2 * slots)
}

/// The hard state, the rank and the positions.
type Content<'a> = (HardState, Option<Rank>, &'a [[u8; POSITION_BYTES]]);

fn hard_state_in(bytes: &[u8]) -> Option<Content<'_>> {
    let mut fields = Fields(bytes);
    let (flags, _) = fields.head()?;
    let mut hard_state = HardState {
        term: fields.term()?,
        is_void: flags & VOID != 0,
        is_stale: flags & STALE != 0,
        ..HardState::default()
    };
    if flags & HAS_FLOOR != 0 {
        hard_state.floor = u64::from_le_bytes(fields.array()?);
    }
    let rank = match flags & HAS_RANK {
        0 => None,
        _ => Some(Rank::from_bytes(&fields.array()?)?),
    };
    if flags & HAS_NAME != 0 {
        hard_state.name = Some(fields.name()?);
    }
    if flags & HAS_MEMBERSHIP != 0 {
        hard_state.membership = Some(fields.membership()?);
    }
    let (positions, rest) = match flags {
        HAS_POSITIONS => fields.0.as_chunks(),
        _ => (&[][..], fields.0),
    };
    rest.is_empty().then_some((hard_state, rank, positions))
}

/// The fields that are not read yet.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    /// The flags and the bytes of the slots.
    fn head(&mut self) -> Option<(u32, &'a [u8])> {
        let flags = u32::from_le_bytes(self.array()?);
        let bytes = u32::from_le_bytes(self.array()?) as usize;
        let is_valid = flags <= FLAGS_MAX && bytes <= BITMAP_BYTES && bytes.is_multiple_of(2);
        is_valid.then_some((flags, self.0.split_off(..bytes)?))
    }

    fn membership(&mut self) -> Option<Membership> {
        Some(Membership {
            term: self.term()?,
            step: u32::from_le_bytes(self.array()?),
            origin: u64::from_le_bytes(self.array()?),
            group: std::iter::from_fn(|| (!self.0.is_empty()).then(|| self.name()))
                .collect::<Option<_>>()?,
        })
    }

    fn term(&mut self) -> Option<Term> {
        Some(Term {
            counter: u64::from_le_bytes(self.array()?),
            tie: u64::from_le_bytes(self.array()?),
        })
    }

    fn name(&mut self) -> Option<NodeName> {
        let bytes = usize::from(u16::from_le_bytes(self.array()?));
        NodeName::parse(str::from_utf8(self.0.split_off(..bytes)?).ok()?).ok()
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }
}

/// The byte and the bit of a slot in a bitmap.
fn bit_of(slot: Slot) -> (usize, u8) {
    (usize::from(slot.number() / 8), 1 << (slot.number() % 8))
}

/// Each entry is written so many times, so that one bad byte does not cost its slots their membership.
pub const HARD_STATE_COPIES: usize = 2;

const BITMAP_BYTES: usize = SLOTS as usize / 8;

const HAS_MEMBERSHIP: u32 = 1;
const HAS_NAME: u32 = 2;
const VOID: u32 = 4;
const STALE: u32 = 8;
const HAS_FLOOR: u32 = 16;
const HAS_RANK: u32 = 32;
const HAS_POSITIONS: u32 = 64;
const FLAGS_MAX: u32 = HAS_POSITIONS;
const POSITION_BYTES: usize = 10;
