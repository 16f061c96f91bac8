//! The messages and writes of all slots on their way to other hosts.
//!
//! Writes collect in open frames, while other messages are queued at once. [`Outbox::send`] ends those frames first.
//! Otherwise a comparison or a membership could reach a replica before the writes that it covers.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use proto::message::ReplyTo;
use proto::message::copies::Response;
use storage::wal::names::Lsn;

use super::route::{Route, WriteQuorum};
use super::senders::Senders;
use crate::output::Output;
use crate::unhashed::Unhashed;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) outputs: VecDeque<Output>,
    pub(crate) senders: Senders,
    /// The number of the last write that was sent to replicas. The first one is 1.
    pub(crate) number: u64,
    /// The value of `number` when the replicas last changed. A former replica has no later write.
    pub(crate) number_at_change: u64,
    /// The writes that may be acknowledged, each with the number of hosts that have it.
    pub(crate) stored: VecDeque<(Lsn, usize)>,
    /// The routes of recent writes. Most slots have the same route as many others.
    routes: Unhashed<BTreeSet<Arc<Route>>>,
    quorums: Unhashed<BTreeSet<Arc<WriteQuorum>>>,
}

impl Outbox {
    pub(crate) fn reply(&mut self, to: ReplyTo, response: Response) {
        self.send(Output::Response { to, response });
    }

    /// Sends a message behind the writes so far.
    pub(crate) fn send(&mut self, output: Output) {
        self.flush();
        self.outputs.push_back(output);
    }

    /// Adds an output that may overtake the writes so far.
    #[inline]
    pub(crate) fn push(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    /// Ends the frames of the writes so far.
    #[inline]
    pub(crate) fn flush(&mut self) {
        self.senders.flush(&mut self.outputs);
    }

    pub(crate) fn share_route(&mut self, mut route: Route) -> Arc<Route> {
        route.write_quorum = intern(&mut self.quorums.0, &route.write_quorum);
        intern(&mut self.routes.0, &Arc::new(route))
    }
}

/// The known item that is equal to this one, so that slots share its memory.
pub(crate) fn intern<T: Ord + ?Sized>(known: &mut BTreeSet<Arc<T>>, item: &Arc<T>) -> Arc<T> {
    if let Some(known) = known.get(item) {
        return Arc::clone(known);
    }
    if known.len() >= INTERNED_MAX {
        known.clear();
    }
    known.insert(Arc::clone(item));
    Arc::clone(item)
}

/// Bounds a set of `intern`, which never learns that an item is unused. Clearing the set only loses some sharing.
const INTERNED_MAX: usize = 1_024;
