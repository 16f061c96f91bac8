//! Judges whether the requests of a connection on two keys of a slot took effect in their order. A second
//! connection, its *rival*, may use the same keys at the same time.
//!
//! Each write stores its own [`write_id`]. So a value lists the writes that made it, in the order in which
//! they were applied.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A request. The number in it is that of a key, 0 or 1.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// Appends to a key, and returns the new value.
    Append(usize),
    Put(usize),
    Delete(usize),
    Get(usize),
    /// A program that appends to both keys, and returns both values.
    Run,
    /// A program that returns both values.
    Query,
    /// A program that returns one value, and so waits for no write of the other key.
    Peek(usize),
}

/// The end of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum End {
    /// The request has succeeded. Its answer shows these keys and values.
    Done(Vec<(usize, Value)>),
    Refused,
    Unknown,
}

/// The ids of the writes in a value. An absent key has none.
pub(super) type Value = Vec<u16>;

/// The requests of a connection, and those of its rival. The last request of the first side has begun
/// after the end of all others.
pub(super) type Sides<'a> = [&'a [(Step, End)]; 2];

/// The number that a write stores.
pub(super) fn write_id(side: usize, position: usize) -> u16 {
    assert!(position < POSITIONS, "a pipeline is short");
    u16::try_from(side * POSITIONS + position).expect("there are two sides")
}

/// The promise of a ring. Each includes the ones before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Promise {
    /// A refused write has no effect, an answer shows no later write, and acknowledged writes are
    /// applied in their order. Writes may be lost.
    Acknowledged,
    /// Writes with an unknown outcome keep their place too. This needs clocks that agree, because
    /// only its time limit stops a late attempt.
    Ordered,
    /// The requests of both sides have one order, in which each answer shows exactly the writes before it.
    Exact,
}

impl Step {
    pub(super) const fn is_write(self) -> bool {
        !matches!(self, Self::Get(_) | Self::Query | Self::Peek(_))
    }

    pub(super) const fn is_program(self) -> bool {
        matches!(self, Self::Run | Self::Query | Self::Peek(_))
    }

    /// The numbers of its keys.
    pub(super) const fn keys(self) -> Range<usize> {
        match self {
            Self::Append(key)
            | Self::Put(key)
            | Self::Delete(key)
            | Self::Get(key)
            | Self::Peek(key) => key..key + 1,
            Self::Run | Self::Query => 0..2,
        }
    }

    fn apply(self, write_id: u16, values: &mut [Value; 2]) {
        match self {
            Self::Append(key) => values[key].push(write_id),
            Self::Put(key) => values[key] = vec![write_id],
            Self::Delete(key) => values[key].clear(),
            Self::Run => values.iter_mut().for_each(|it| it.push(write_id)),
            Self::Get(_) | Self::Query | Self::Peek(_) => {}
        }
    }
}

impl End {
    fn shown(&self) -> &[(usize, Value)] {
        match self {
            Self::Done(shown) => shown,
            Self::Refused | Self::Unknown => &[],
        }
    }
}

/// Fails if the requests break the promise. The error shows those around the first wrong answer.
pub(super) fn judge(sides: Sides<'_>, promise: Promise) -> Result<(), String> {
    let mut checked = check_values(sides, promise);
    if promise == Promise::Exact {
        checked = checked.and_then(|()| replay(sides));
    }
    checked.map_err(|(positions, why)| {
        let is_near = |side: usize, at| {
            (positions[side].saturating_sub(LINES_BEFORE)..=positions[side] + LINES_AFTER)
                .contains(&at)
        };
        let near = requests(sides).filter(|(side, at, _)| is_near(*side, *at));
        let lines = near.map(|(side, at, (step, end))| {
            format!("    {}: {step:?} -> {end:?}\n", write_id(side, at))
        });
        format!("{why}\n{}", String::from_iter(lines))
    })
}

/// The place of a fault on each side, and the fault.
type Finding = ([usize; 2], String);

/// All requests, with their sides and positions.
fn requests(sides: Sides<'_>) -> impl Iterator<Item = (usize, usize, &(Step, End))> {
    (0..2).flat_map(move |side| (0..).zip(sides[side]).map(move |(at, it)| (side, at, it)))
}

/// Checks each value by itself.
fn check_values(sides: Sides<'_>, promise: Promise) -> Result<(), Finding> {
    for (reader, position, (_, end)) in requests(sides) {
        for (_, value) in end.shown() {
            let mut last = [None; 2];
            for write in value.iter().copied().map(usize::from) {
                let (side, at) = (write / POSITIONS, write % POSITIONS);
                let is_given = side != reader || at <= position;
                let fault = match sides[side].get(at).filter(|_| is_given) {
                    None => "which was given later",
                    Some((_, End::Refused)) => "which was refused",
                    Some((_, End::Unknown)) if promise < Promise::Ordered => continue,
                    Some(_) if last[side] == Some(at) => "which was applied twice",
                    Some(_) if last[side] > Some(at) => "which was applied after a later one",
                    Some(_) => {
                        last[side] = Some(at);
                        continue;
                    }
                };
                let request = write_id(reader, position);
                let why = format!("request {request} sees write {write}, {fault}");
                return Err(([position; 2], why));
            }
        }
    }
    Ok(())
}

/// Searches for an order of all requests that keeps the order of each side, and explains all answers.
fn replay(sides: Sides<'_>) -> Result<(), Finding> {
    let (seen, ends) = (Seen::of(sides), sides.map(<[_]>::len));
    // The number of requests that each side has behind it, and the values after them.
    let mut states = BTreeSet::from([([0; 2], <[Value; 2]>::default())]);
    for _ in 0..ends[0] + ends[1] {
        let mut next = BTreeSet::new();
        for (done, values) in &states {
            for side in (0..2).filter(|side| done[*side] < ends[*side]) {
                let mut after = *done;
                after[side] += 1;
                if after[0] < ends[0] || after == ends {
                    let request = &sides[side][done[side]];
                    let results = seen.results(write_id(side, done[side]), request, values);
                    next.extend(results.map(|values| (after, values)));
                }
            }
        }
        if next.is_empty() {
            let (done, values) = states.pop_last().expect("the search has come so far");
            let [own, rival] = [0, 1].map(|side| write_id(side, done[side]));
            let why = format!("neither request {own} nor {rival} can follow the values {values:?}");
            return Err((done, why));
        }
        states = next;
    }
    Ok(())
}

/// For each key and each write that an answer shows in it: the value right after that write.
struct Seen<'a>(BTreeMap<(usize, u16), &'a [u16]>);

impl<'a> Seen<'a> {
    fn of(sides: Sides<'a>) -> Self {
        let mut seen = BTreeMap::new();
        for (key, value) in requests(sides).flat_map(|(_, _, (_, end))| end.shown()) {
            seen.extend((0..value.len()).map(|at| ((*key, value[at]), &value[..=at])));
        }
        Self(seen)
    }

    /// The values that a request can leave if it finds those `before`.
    ///
    /// A write with an unknown outcome counts as applied if any answer shows it. Otherwise it makes no
    /// difference, unless it is a delete: then both cases stay possible.
    fn results(
        &self,
        write_id: u16,
        (step, end): &(Step, End),
        before: &[Value; 2],
    ) -> impl Iterator<Item = [Value; 2]> + use<> {
        let shown_later = [0, 1].map(|key| self.0.get(&(key, write_id)));
        let (may_apply, may_skip) = match end {
            End::Refused => (false, true),
            End::Unknown if shown_later == [None; 2] => (matches!(step, Step::Delete(_)), true),
            End::Unknown | End::Done(_) => (true, false),
        };
        let mut after = before.clone();
        step.apply(write_id, &mut after);
        // Without the second test, the search would try every order of two sides' unknown writes.
        let fits = end.shown().iter().all(|(key, it)| after[*key] == *it)
            && (0..2).all(|key| shown_later[key].is_none_or(|it| after[key] == *it));
        let applied = (may_apply && fits).then_some(after);
        applied.into_iter().chain(may_skip.then(|| before.clone()))
    }
}

/// The ids of the rival begin at this number.
const POSITIONS: usize = 1_000;

const LINES_BEFORE: usize = 16;
const LINES_AFTER: usize = 8;

#[cfg(test)]
mod tests {
    use super::End::{Refused, Unknown};
    use super::Promise::{Acknowledged, Exact, Ordered};
    use super::Step::{Append, Delete, Get, Put, Query, Run};
    use super::*;

    fn first(value: &[u16]) -> End {
        End::Done(vec![(0, value.into())])
    }

    fn both(first: &[u16], second: &[u16]) -> End {
        End::Done(vec![(0, first.into()), (1, second.into())])
    }

    /// The weakest promise that the requests break.
    fn broken(requests: &[(Step, End)]) -> Option<Promise> {
        let mut promises = [Acknowledged, Ordered, Exact].into_iter();
        promises.find(|it| judge([requests, &[]], *it).is_err())
    }

    #[test]
    fn a_write_with_an_unknown_outcome_is_applied_in_its_place_or_never() {
        let ends = |third, last| {
            let unknown = [(Run, Unknown), (Delete(0), Unknown)];
            broken(&[&unknown[..], &[(Append(0), third), (Query, last)]].concat())
        };
        assert_eq!(ends(first(&[2]), both(&[2], &[])), None);
        assert_eq!(ends(first(&[2]), both(&[2], &[0])), None);
        assert_eq!(ends(first(&[0, 2]), both(&[0, 2], &[0])), None);
        assert_eq!(ends(first(&[2]), both(&[2, 0], &[0])), Some(Ordered));
        assert_eq!(ends(first(&[0, 2]), both(&[], &[0])), Some(Exact));
        assert_eq!(ends(first(&[0, 2]), both(&[0, 2], &[])), Some(Exact));
    }

    #[test]
    fn no_ring_shows_a_refused_repeated_or_later_write() {
        for requests in [
            [(Append(0), Refused), (Get(0), first(&[0]))],
            [(Append(0), first(&[0])), (Get(0), first(&[0, 0]))],
            [(Query, both(&[], &[1])), (Append(1), Unknown)],
            [(Append(0), first(&[1, 0])), (Append(0), first(&[1]))],
        ] {
            assert_eq!(broken(&requests), Some(Acknowledged), "{requests:?}");
        }
    }

    #[test]
    fn an_unknown_write_does_not_appear_after_a_read_has_missed_it() {
        let reads = |step| {
            let late = (Query, both(&[0], &[]));
            broken(&[(Put(0), Unknown), (step, first(&[])), late])
        };
        assert_eq!([Get(0), Query].map(reads), [Some(Exact); 2]);
    }

    #[test]
    fn reads_do_not_go_back_in_the_writes_of_a_rival() {
        let write = [write_id(1, 0)];
        let is_legal = |get: &[u16], query: &[u16], last: &[u16]| {
            let other_key = End::Done(vec![(1, query.into())]);
            let reads = [
                (Get(0), first(get)),
                (Get(1), other_key),
                (Query, both(last, last)),
            ];
            judge([&reads, &[(Run, both(&write, &write))]], Exact).is_ok()
        };
        assert!(is_legal(&[], &[], &write) && is_legal(&[], &write, &write));
        assert!(!is_legal(&write, &[], &write));
        assert!(!is_legal(&[], &[], &[]), "the last read follows the write");
    }

    #[test]
    fn a_read_sees_the_acknowledged_writes_before_it() {
        let reads = |value| broken(&[(Put(0), End::Done(Vec::new())), (Get(0), first(value))]);
        assert_eq!([&[0][..], &[]].map(reads), [None, Some(Exact)]);
    }
}
