//! The cursor that a client gets: a rank, and check bits below it.
//!
//! The check bits also cover the set of slots that is scanned. So a scan of one node's slots fails
//! when these change. Cursors stay below 2^53, because JavaScript reads them as floating point.

use proto::message::scan::Rank;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The cursor at `rank`; 0 at the end. `scope` is a hash of the scanned slots.
pub(super) fn encode(rank: Rank, scope: u64) -> u64 {
    if rank >= Rank::END {
        return 0;
    }
    rank.0 << CHECK_BITS
        | xxh3_64_with_seed(&rank.0.to_le_bytes(), scope) >> (u64::BITS - CHECK_BITS)
}

pub(super) fn decode(cursor: u64, scope: u64) -> Option<Rank> {
    let rank = Rank(cursor >> CHECK_BITS);
    (cursor == 0 || cursor == encode(rank, scope)).then_some(rank)
}

const CHECK_BITS: u32 = 11;

const _: () = assert!(Rank::END.0 << CHECK_BITS == 1 << 53);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cursor_of_the_same_scope_is_accepted() {
        let last = Rank(Rank::END.0 - 1);
        let cursor = encode(last, 7);
        assert_eq!(decode(cursor, 7), Some(last));
        assert_eq!(decode(cursor, 8), None);
        assert_eq!(
            [cursor ^ 1, 1 << 53, u64::MAX].map(|it| decode(it, 7)),
            [None; 3]
        );
    }
}
