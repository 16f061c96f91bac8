//! Commands on ranges of sorted sets: by rank, by score or by member.

use std::cmp::Ordering;
use std::ops::Range;

use super::args::{Args, SYNTAX};
use super::call::{Call, Done, Fault};
use super::collection::Collection;
use super::members::Listing;
use super::packed::Pair;
use super::packed::Type::SortedSet;
use super::{scores, set_algebra};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum By {
    Rank,
    Score,
    Member,
}

enum Bounds<'a> {
    Ranks(i64, i64),
    /// The least and the greatest, each with whether it is left out.
    Between([(Bound<'a>, bool); 2]),
}

enum Bound<'a> {
    Score(f64),
    Member(&'a [u8]),
    /// All members compare to it like this.
    End(Ordering),
}

/// The range and the options of a command like ZRANGE.
struct Selection<'a> {
    bounds: Bounds<'a>,
    is_reversed: bool,
    has_scores: bool,
    /// The offset and the count.
    limit: (i64, i64),
}

/// `fixed` has the order and the direction of a command whose name says them.
pub(super) fn list(call: &mut Call<'_, '_>, fixed: Option<(By, bool)>) -> Done {
    let selection = Selection::parse(call.args, 1, fixed)?;
    let listing = Listing {
        of: SortedSet,
        has_values: selection.has_scores,
        is_resp3: call.mode.is_resp3,
    };
    let (set, out) = call.show(1, SortedSet)?;
    let pairs = selection.pairs(set);
    listing.begin(out, pairs.len());
    pairs.for_each(|pair| listing.add(out, pair));
    Ok(())
}

pub(super) fn store(call: &mut Call<'_, '_>) -> Done {
    let selection = Selection::parse(call.args, 2, None)?;
    let pairs = selection.pairs(call.collection(2, SortedSet)?);
    let (count, packed) = (pairs.len(), SortedSet.pack(pairs));
    set_algebra::store(call, SortedSet, count, packed)
}

pub(super) fn count(call: &mut Call<'_, '_>, by: By) -> Done {
    let bounds = Bounds::parse(call.args, by, [2, 3])?;
    let count = bounds.ranks(call.collection(1, SortedSet)?).len();
    call.count(count)
}

pub(super) fn remove(call: &mut Call<'_, '_>, by: By) -> Done {
    let (bounds, set) = (
        Bounds::parse(call.args, by, [2, 3])?,
        call.collection(1, SortedSet)?,
    );
    let ranks = bounds.ranks(set);
    call.view.budget.visit(2 * ranks.len(), 0)?;
    let set = call.collection(1, SortedSet)?;
    let before = set.packed_bytes();
    set.remove_ranks(ranks.clone());
    let bytes = before - set.packed_bytes();
    call.view.budget.visit(0, bytes)?;
    call.count(ranks.len())
}

/// The ranks from `first` to `last`. Negative ones count from the end.
pub(super) fn between(first: i64, last: i64, len: usize) -> Range<usize> {
    let place = |at: i64| if at < 0 { at + len as i64 } else { at };
    let end = place(last).saturating_add(1).clamp(0, len as i64);
    place(first).clamp(0, end) as usize..end as usize
}

impl<'a> Selection<'a> {
    /// The key is in word `key`, which is 2 in ZRANGESTORE.
    fn parse(args: Args<'a>, key: usize, fixed: Option<(By, bool)>) -> Result<Self, Fault> {
        let (mut by, mut is_reversed) = fixed.unzip();
        let (mut has_scores, mut limit) = (false, (0, -1));
        let mut options = key + 3..args.words.len();
        while let Some(index) = options.next() {
            match &args.word(index).to_ascii_uppercase()[..] {
                b"WITHSCORES" if key == 1 => has_scores = true,
                b"LIMIT" if options.nth(1).is_some() => {
                    limit = (args.number(index + 1)?, args.number(index + 2)?);
                }
                b"REV" if is_reversed.is_none() => is_reversed = Some(true),
                b"BYSCORE" if by.is_none() => by = Some(By::Score),
                b"BYLEX" if by.is_none() => by = Some(By::Member),
                _ => return Err(SYNTAX.into()),
            }
        }
        let (by, is_reversed) = (by.unwrap_or(By::Rank), is_reversed == Some(true));
        if limit.1 != -1 && by == By::Rank {
            return Err("ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX".into());
        }
        if has_scores && by == By::Member {
            return Err(
                "ERR syntax error, WITHSCORES not supported in combination with BYLEX".into(),
            );
        }
        let words = if is_reversed && by != By::Rank {
            [key + 2, key + 1]
        } else {
            [key + 1, key + 2]
        };
        Ok(Self {
            bounds: Bounds::parse(args, by, words)?,
            is_reversed,
            has_scores,
            limit,
        })
    }

    fn pairs<'c>(&self, set: &'c Collection<'_>) -> impl ExactSizeIterator<Item = Pair<'c>> {
        let (mut ranks, len, is_reversed) = (self.bounds.ranks(set), set.len(), self.is_reversed);
        if matches!(self.bounds, Bounds::Between(_)) {
            if is_reversed {
                ranks = len - ranks.end..len - ranks.start;
            }
            let [offset, count] =
                [self.limit.0, self.limit.1].map(|it| usize::try_from(it).unwrap_or(len));
            ranks.start += offset.min(ranks.len());
            ranks.end = ranks.start + count.min(ranks.len());
        }
        if is_reversed {
            ranks = len - ranks.end..len - ranks.start;
        }
        set.range(ranks, is_reversed)
    }
}

impl<'a> Bounds<'a> {
    fn parse(args: Args<'a>, by: By, [least, greatest]: [usize; 2]) -> Result<Self, Fault> {
        let bound = |index| match (by, args.word(index)) {
            (By::Score, word) => {
                let digits = word.strip_prefix(b"(");
                let score = scores::parse_bound(digits.unwrap_or(word))
                    .ok_or("ERR min or max is not a float")?;
                Ok((Bound::Score(score), digits.is_some()))
            }
            (_, b"-") => Ok((Bound::End(Ordering::Greater), true)),
            (_, b"+") => Ok((Bound::End(Ordering::Less), true)),
            (_, [sign @ (b'(' | b'['), member @ ..]) => Ok((Bound::Member(member), *sign == b'(')),
            _ => Err("ERR min or max not valid string range item"),
        };
        Ok(match by {
            By::Rank => Self::Ranks(args.number(least)?, args.number(greatest)?),
            By::Score | By::Member => Self::Between([bound(least)?, bound(greatest)?]),
        })
    }

    fn ranks(&self, set: &Collection<'_>) -> Range<usize> {
        let count = |bound: &Bound<'_>, has_equal: bool| match bound {
            Bound::Score(it) => set.count_below(*it, has_equal),
            Bound::Member(it) => {
                set.partition_point(|member| member < *it || has_equal && member == *it)
            }
            Bound::End(Ordering::Less) => set.len(),
            Bound::End(_) => 0,
        };
        match self {
            Self::Ranks(first, last) => between(*first, *last, set.len()),
            Self::Between([(least, lacks_least), (greatest, lacks_greatest)]) => {
                let start = count(least, *lacks_least);
                start..count(greatest, !lacks_greatest).max(start)
            }
        }
    }
}
