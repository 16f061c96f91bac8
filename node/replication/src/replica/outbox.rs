//! The messages and writes of all slots on their way to other hosts.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use proto::message::ReplyTo;
use proto::message::copies::Reply;
use proto::rank::Rank;
use proto::slot::Slot;

use super::output::{Effect, ReplicaOutput};
use super::prober::Prober;
use super::route::{Route, Write};
use super::senders::Senders;
use super::unhashed::Unhashed;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Outbox {
    pub(super) outputs: VecDeque<Effect>,
    pub(super) senders: Senders,
    pub(super) prober: Prober,
    /// The number of the last write that was sent to holders. The first one is 1.
    pub(super) number: u64,
    /// The same when the holders last changed. A host that is no holder has no later write.
    pub(super) number_at_change: u64,
    /// The slots whose next answer to a write waits only for this host's disk.
    pub(super) unsynced: Unhashed<Vec<Slot>>,
    pub(super) spare_queues: Unhashed<Vec<VecDeque<Write>>>,
    /// The routes of recent writes. Most slots have the same route as many others.
    routes: Unhashed<BTreeSet<Arc<Route>>>,
}

impl Outbox {
    pub(super) fn reply(&mut self, to: ReplyTo, reply: Reply) {
        self.send(ReplicaOutput::Reply { to, reply }, None);
    }

    /// Sends a message behind the writes so far.
    pub(super) fn send(&mut self, output: ReplicaOutput, rank: Option<Rank>) {
        self.flush();
        self.outputs.push_back(Effect { output, rank });
    }

    /// Adds an output that may overtake the writes so far.
    #[inline]
    pub(super) fn push(&mut self, output: ReplicaOutput) {
        self.outputs.push_back(output.into());
    }

    /// Ends the frames of the writes so far.
    #[inline]
    pub(super) fn flush(&mut self) {
        self.senders.flush(&mut self.outputs);
    }

    pub(super) fn share_route(&mut self, route: Route) -> Arc<Route> {
        intern(&mut self.routes.0, &Arc::new(route))
    }
}

/// The known item that is equal to this one, so that slots share its memory.
pub(super) fn intern<T: Ord + ?Sized>(known: &mut BTreeSet<Arc<T>>, item: &Arc<T>) -> Arc<T> {
    if let Some(known) = known.get(item) {
        return Arc::clone(known);
    }
    if known.len() >= INTERNED_MAX {
        known.clear();
    }
    known.insert(Arc::clone(item));
    Arc::clone(item)
}

const INTERNED_MAX: usize = 1_024;
