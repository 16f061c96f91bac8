//! Judges whether the requests of one connection on two keys of a slot took effect in their order.
//!
//! Each write stores its own position in the pipeline. So a value lists the writes that made it, in
//! the order in which they were applied.

use std::collections::BTreeSet;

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
}

/// The end of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum End {
    /// The request has succeeded. Its answer shows these keys and values.
    Done(Vec<(usize, Value)>),
    Refused,
    Unknown,
}

/// The positions of the writes in a value. An absent key has none.
pub(super) type Value = Vec<u16>;

/// The promise of a ring. Each includes the ones before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Promise {
    /// A refused write has no effect, an answer shows no later write, and acknowledged writes are
    /// applied in their order. Writes may be lost.
    Acknowledged,
    /// Writes with an unknown outcome keep their place too. This needs clocks that agree, because
    /// only its time limit stops a late attempt.
    Ordered,
    /// Each answer shows exactly the writes before it.
    Exact,
}

impl Step {
    pub(super) const fn is_write(self) -> bool {
        !matches!(self, Self::Get(_) | Self::Query)
    }

    fn apply(self, position: u16, values: &mut [Value; 2]) {
        match self {
            Self::Append(key) => values[key].push(position),
            Self::Put(key) => values[key] = vec![position],
            Self::Delete(key) => values[key].clear(),
            Self::Run => values.iter_mut().for_each(|it| it.push(position)),
            Self::Get(_) | Self::Query => {}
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

/// Fails if the requests break the promise. The error shows those before the first wrong answer.
pub(super) fn judge(requests: &[(Step, End)], promise: Promise) -> Result<(), String> {
    let mut checked = check_values(requests, promise);
    if promise == Promise::Exact {
        checked = checked.and_then(|()| replay(requests));
    }
    checked.map_err(|(position, why)| {
        let lines = requests.iter().enumerate().take(position + LINES_AFTER + 1);
        let lines = lines.skip(position.saturating_sub(LINES_BEFORE));
        let lines = lines.map(|(at, (step, end))| format!("    {at}: {step:?} -> {end:?}\n"));
        format!("request {position} {why}\n{}", String::from_iter(lines))
    })
}

/// The position of a wrong answer, and its fault.
type Finding = (usize, String);

/// Checks each value by itself.
fn check_values(requests: &[(Step, End)], promise: Promise) -> Result<(), Finding> {
    for (position, (_, end)) in requests.iter().enumerate() {
        for (_, value) in end.shown() {
            let mut last = None;
            for write in value.iter().copied().map(usize::from) {
                let fault = match requests.get(write).filter(|_| write <= position) {
                    None => "which was given later",
                    Some((_, End::Refused)) => "which was refused",
                    Some((_, End::Unknown)) if promise < Promise::Ordered => continue,
                    Some(_) if last == Some(write) => "which was applied twice",
                    Some(_) if last > Some(write) => "which was applied after a later one",
                    Some(_) => {
                        last = Some(write);
                        continue;
                    }
                };
                return Err((position, format!("sees write {write}, {fault}")));
            }
        }
    }
    Ok(())
}

/// Applies the requests in their order, and compares each answer with the values that are possible.
///
/// A write with an unknown outcome counts as applied if any answer shows it. Otherwise it makes no
/// difference, unless it is a delete: then both cases stay possible.
fn replay(requests: &[(Step, End)]) -> Result<(), Finding> {
    let shown = requests.iter().flat_map(|(_, end)| end.shown());
    let seen: BTreeSet<u16> = shown.flat_map(|(_, value)| value).copied().collect();
    let mut possible = BTreeSet::from([<[Value; 2]>::default()]);
    // A write may still take effect, because no later request has succeeded. A plain read does not
    // count: it gives no such promise.
    let mut is_unsettled = false;
    for (position, (step, end)) in (0u16..).zip(requests) {
        let applied = possible.iter().cloned().map(|mut values| {
            step.apply(position, &mut values);
            values
        });
        let mut applied = BTreeSet::from_iter(applied);
        match (step, end) {
            (_, End::Refused) => {}
            (Step::Get(_) | Step::Query, End::Unknown) => {}
            (Step::Get(_), End::Done(_)) if is_unsettled => {}
            (_, End::Unknown) => {
                is_unsettled = true;
                if seen.contains(&position) {
                    possible = applied;
                } else if matches!(step, Step::Delete(_)) {
                    possible.append(&mut applied);
                }
            }
            (_, End::Done(shown)) => {
                is_unsettled = false;
                let fits = |values: &[Value; 2]| shown.iter().all(|(key, it)| values[*key] == *it);
                if !applied.iter().any(fits) {
                    return Err((position.into(), format!("should see one of {applied:?}")));
                }
                applied.retain(fits);
                possible = applied;
            }
        }
    }
    Ok(())
}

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
        promises.find(|it| judge(requests, *it).is_err())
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
    fn a_program_ends_the_time_of_an_unknown_write_and_a_plain_read_does_not() {
        let reads = |step| {
            let late = (Query, both(&[0], &[]));
            broken(&[(Put(0), Unknown), (step, first(&[])), late])
        };
        assert_eq!([Get(0), Query].map(reads), [None, Some(Exact)]);
    }

    #[test]
    fn a_read_sees_the_acknowledged_writes_before_it() {
        let reads = |value| broken(&[(Put(0), End::Done(Vec::new())), (Get(0), first(value))]);
        assert_eq!([&[0][..], &[]].map(reads), [None, Some(Exact)]);
    }
}
