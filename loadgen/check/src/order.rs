//! The order of the calls on one connection (docs/GUARANTEES.md#writes). Their times do not show it:
//! the calls of a pipeline overlap, and a write with an unknown outcome never ends.

use std::collections::BTreeMap;

use history::Entry;

/// The place of a call among the answered calls of its connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    /// The index of the connection in [`Progress`].
    connection: usize,
    /// The number of answered calls before this one.
    earlier: u32,
    is_answered: bool,
    /// The same number for the next answered write.
    next_write: Option<u32>,
}

/// For each connection, the number of its answered calls that have taken effect. It follows from the
/// calls that a search has ordered, so it adds no states to that search.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Progress(Vec<u32>);

/// Whether a call may come next.
pub(crate) enum Turn {
    /// An earlier call of its connection has to come first.
    Early,
    Due,
    /// A later write has succeeded, so this unknown one can have no effect any more.
    Missed,
}

impl Progress {
    /// Lets the call at this place come next.
    pub(crate) fn advance(&mut self, place: Place) -> Turn {
        self.0.resize(self.0.len().max(place.connection + 1), 0);
        let done = &mut self.0[place.connection];
        if *done < place.earlier {
            return Turn::Early;
        }
        if place.next_write.is_some_and(|write| *done > write) {
            assert!(!place.is_answered, "no call passes an answered one");
            return Turn::Missed;
        }
        *done += u32::from(place.is_answered);
        Turn::Due
    }
}

/// The place of each call that names its connection. Each comes with whether it counts as answered.
pub(crate) fn places(calls: &[(&Entry, bool)]) -> Vec<Option<Place>> {
    let mut connections = BTreeMap::<u64, Vec<(u64, usize)>>::new();
    for (at, (entry, _)) in calls.iter().enumerate() {
        if let Some(order) = entry.order {
            let sent = connections.entry(order.connection).or_default();
            sent.push((order.number, at));
        }
    }
    let mut places = vec![None; calls.len()];
    for (connection, mut sent) in connections.into_values().enumerate() {
        sent.sort_unstable();
        let mut earlier: u32 = sent.iter().map(|(_, at)| u32::from(calls[*at].1)).sum();
        let mut next_write = None;
        for (_, at) in sent.into_iter().rev() {
            let (entry, is_answered) = calls[at];
            earlier -= u32::from(is_answered);
            places[at] = Some(Place {
                connection,
                earlier,
                is_answered,
                next_write,
            });
            if is_answered && entry.call.is_write() {
                next_write = Some(earlier);
            }
        }
    }
    places
}
