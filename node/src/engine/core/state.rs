//! Questions about the state of a core. None of them changes it.

use proto::chord::{Ring, Router};
use proto::key::Key;
use proto::message::{Request, Summary};

use super::Core;
use crate::engine::counters::Counters;
use crate::engine::replica::{CopiesReport, Replica, ReplicaConfig};
use crate::engine::shard::{Phase, Shard};

impl Core {
    /// The state of the copies, for reports.
    #[must_use]
    pub fn copies_report(&self) -> CopiesReport {
        self.owner.copies_report()
    }

    /// The settings of the copies on other hosts.
    #[must_use]
    pub const fn copies_config(&self) -> &ReplicaConfig {
        &self.config.copies
    }

    /// The greatest difference between the clocks of this host and another one, in milliseconds.
    #[must_use]
    pub fn clock_skew_ms(&self) -> u64 {
        self.owner.clock_skew_ms(self.now)
    }

    /// Whether this core serves a key now.
    #[must_use]
    pub fn serves(&self, key: &Key) -> bool {
        self.owner.is_serving(&mut Request::<()>::get(*key))
    }

    /// The copies of this core's records on other hosts.
    #[must_use]
    pub fn replica(&self) -> &Replica {
        self.owner.replica()
    }

    /// Whether the disk has no more work for this core.
    #[must_use]
    pub fn is_log_at_rest(&self) -> bool {
        self.shard().is_log_at_rest()
    }

    /// The counts since this core started.
    #[must_use]
    pub fn counters(&self) -> Counters {
        let machines = self.gateway.counters().plus(self.owner.counters());
        self.counters.plus(&machines)
    }

    /// The shard: its records, memory and counters.
    #[must_use]
    pub fn shard(&self) -> &Shard {
        self.owner.shard()
    }

    /// Whether the core may take another request that holds `bytes` of a value.
    #[must_use]
    pub fn has_room(&self, bytes: usize) -> bool {
        self.gateway.has_room(bytes)
            && self.owner.has_room(bytes)
            && self.handed_over.1 < self.config.operations_max
    }

    /// The number of clients' requests in progress.
    #[must_use]
    pub fn client_operations_len(&self) -> usize {
        self.gateway.operations_len().0 + self.owner.waits_len().0 + self.handed_over.0
    }

    /// The number of all requests in progress, including those that wait for the disk.
    #[must_use]
    pub fn operations_len(&self) -> usize {
        self.gateway.operations_len().1 + self.owner.waits_len().1 + self.handed_over.1
    }

    /// The number of other nodes' members in the routing view; 0 on all cores but core 0.
    #[must_use]
    pub fn members_known(&self) -> usize {
        if self.config.core == 0 {
            self.view.hops.len()
        } else {
            0
        }
    }

    /// Whether every virtual node of this node is a member of the ring and serves.
    #[must_use]
    pub fn is_member(&self) -> bool {
        !self.view.own.is_empty() && self.view.own.iter().all(|member| member.serving)
    }

    /// The ring, which only core 0 has.
    #[must_use]
    pub fn ring(&self) -> Option<&Ring> {
        self.ring.as_deref()
    }

    /// The router.
    #[must_use]
    pub const fn router(&self) -> &Router {
        &self.router
    }

    /// The state and the load of this core: its part in the summary of the node.
    #[must_use]
    pub fn summary(&self) -> Summary {
        let (copies, counters) = (self.copies_report(), self.counters());
        let memory = self.shard().memory();
        let refuses_writes = match self.shard().phase() {
            Phase::Open(log) => log.lasting_refusal().is_some(),
            Phase::Memory => false,
            Phase::Recovering(_) | Phase::Failed(_) => true,
        };
        Summary {
            cores: self.config.cores,
            zone: self.config.copies.zone,
            refuses_writes,
            slots_served: copies.served,
            slots_unserved: copies.unserved,
            slots_lacking: copies.incomplete(),
            records: memory.records,
            store_bytes: memory.bytes_used,
            records_sent: counters.copied_records,
            bytes_sent: counters.copied_bytes,
            clock_skew_ms: self.clock_skew_ms(),
            requests: counters.latencies.requests().counts(),
        }
    }
}
