//! The counts of a shard. Each of the shard's state machines has counts of its own, and a report adds
//! them up. Counts are never reset.

use std::time::Duration;

use proto::chord::LookupResult;
use proto::message::copies::{Request, Response};
use proto::time::Now;
use replication::{Output, Replica, Votes};

use super::latency::Latencies;
use super::request::Terms;

/// Counts since the shard started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counters {
    /// Clients' requests that were sent to another node.
    pub gateway_requests: u64,
    /// Requests that other nodes' gateways sent to this node.
    pub owner_requests: u64,
    /// Requests handed to another shard of this node.
    pub mailbox_hops: u64,
    /// Reads.
    pub gets: u64,
    /// Reads that found a value.
    pub hits: u64,
    /// Reads that waited for a write of their key.
    pub waited_reads: u64,
    /// Reads that a lease has covered when they arrived.
    pub leased_reads: u64,
    /// Reads that votes have confirmed.
    pub voted_reads: u64,
    /// Reads, and writes without effect, that waited for a round. Those of a read batch count as voted too.
    pub confirmed_reads: u64,
    /// Reads that another shard has served in a visit. They may count as leased or voted too.
    pub visited_reads: u64,
    /// Puts.
    pub puts: u64,
    /// Deletes of a key that was there.
    pub deletes: u64,
    /// Values that were evicted, without their copies.
    pub evicted: u64,
    /// Values that have expired, without their copies.
    pub expired: u64,
    /// Writes that were refused because a replica has reached its `memory_max`.
    pub refused_for_replica: u64,
    /// Requests of clients and gateways that ended without success.
    pub failed_requests: u64,
    /// Requests that waited for the disk until their deadline.
    pub disk_timeouts: u64,
    /// Records that were sent to other hosts because these lacked them. New writes do not count.
    pub copied_records: u64,
    /// Bytes of their values.
    pub copied_bytes: u64,
    /// Newer records that other hosts sent to this one before it served their slots.
    pub claimed_records: u64,
    /// Writes that were there already when another node sent them again.
    pub repeated_writes: u64,
    /// Nodes that were asked for a key and did not own it.
    pub disowned: u64,
    /// Owners that did not answer in time.
    pub owner_timeouts: u64,
    /// Requests that were relayed to a third node, because the owner did not answer.
    pub relayed_requests: u64,
    /// Frames received from peers and native clients.
    pub frames_in: u64,
    /// Lookups started for requests of clients and operators.
    pub lookups_client: u64,
    /// Lookups started for the ring itself: joining, fingers, merging.
    pub lookups_ring: u64,
    /// Lookups that ended without an owner.
    pub lookups_failed: u64,
    /// RPCs of lookups that found an owner.
    pub lookup_rpcs: u64,
    /// The part of them that the lookups for requests took.
    pub lookup_client_rpcs: u64,
    /// Nodes that those lookups found dead on their way.
    pub lookup_timeouts: u64,
    /// Recursive lookups passed on or answered for others.
    pub lookups_relayed: u64,
    /// Answers whose request id this node cannot have given.
    pub stray_answers: u64,
    /// Links closed because the peer broke the rules.
    pub misbehaviours: u64,
    /// The latencies of clients' requests and of the log's batches.
    pub latencies: Latencies,
}

impl Counters {
    /// Counts a read that a lease or these votes have covered.
    #[inline(always)]
    pub(super) fn count_proof(&mut self, replica: &Replica, votes: &Votes) {
        if replica.uses_leases() {
            self.leased_reads += 1;
        } else {
            self.voted_reads += u64::from(!votes.is_empty());
            // A host that needs no vote is the only member of its rounds.
            self.confirmed_reads += u64::from(votes.has_waited() || votes.is_empty());
        }
    }

    pub(super) fn count_write(&mut self, is_put: bool) {
        self.puts += u64::from(is_put);
        self.deletes += u64::from(!is_put);
    }

    pub(super) fn count_copies(&mut self, message: &Output) {
        let records = match message {
            Output::Request { request, .. } => match &**request {
                Request::Store {
                    write: None,
                    records,
                    ..
                } => records,
                _ => return,
            },
            Output::Response {
                response: Response::Fetched { records },
                ..
            } => records,
            _ => return,
        };
        let values = records.iter().filter_map(|copied| copied.value.as_ref());
        self.copied_records += records.len() as u64;
        self.copied_bytes += values.map(|value| value.len() as u64).sum::<u64>();
    }

    #[inline]
    pub(super) fn count_get(&mut self, is_hit: bool) {
        self.gets += 1;
        self.hits += u64::from(is_hit);
    }

    /// Counts a request that is answered now. The latencies of other nodes' requests are left out,
    /// because those nodes count them.
    #[inline(always)]
    pub(super) fn count_answer(
        &mut self,
        terms: &Terms,
        is_write: bool,
        is_failed: bool,
        now: Now,
    ) {
        self.failed_requests += u64::from(is_failed);
        if !terms.asker.is_client() {
            return;
        }
        if !is_write && now.mono == terms.since {
            return self.latencies.reads.record_at_once();
        }
        self.count_latency(is_write, now.mono.saturating_sub(terms.since));
    }

    /// Counts the time that a client has waited for an answer.
    #[inline]
    pub(super) fn count_latency(&mut self, is_write: bool, latency: Duration) {
        let histogram = if is_write {
            &mut self.latencies.writes
        } else {
            &mut self.latencies.reads
        };
        histogram.record(latency);
    }

    pub(super) fn count_lookup_answer(&mut self, terms: &Terms, is_failed: bool, now: Now) {
        self.failed_requests += u64::from(is_failed);
        let latency = now.mono.saturating_sub(terms.since);
        self.latencies.lookups.record(latency);
    }

    pub(super) fn count_lookup(&mut self, result: &LookupResult) {
        match result {
            Ok(found) => {
                self.lookup_rpcs += u64::from(found.route.rpcs);
                self.lookup_timeouts += u64::from(found.route.timeouts);
            }
            Err(_) => self.lookups_failed += 1,
        }
    }

    /// A number that grows with each request of a client, also of one of another node.
    pub(super) const fn requests(&self) -> u64 {
        let served = self.gets + self.puts + self.deletes;
        served + self.gateway_requests + self.owner_requests + self.lookups_client
    }

    /// The sum of these counts and others.
    #[must_use]
    pub fn plus(self, other: &Self) -> Self {
        Self {
            gateway_requests: self.gateway_requests + other.gateway_requests,
            owner_requests: self.owner_requests + other.owner_requests,
            mailbox_hops: self.mailbox_hops + other.mailbox_hops,
            gets: self.gets + other.gets,
            hits: self.hits + other.hits,
            waited_reads: self.waited_reads + other.waited_reads,
            leased_reads: self.leased_reads + other.leased_reads,
            voted_reads: self.voted_reads + other.voted_reads,
            confirmed_reads: self.confirmed_reads + other.confirmed_reads,
            visited_reads: self.visited_reads + other.visited_reads,
            puts: self.puts + other.puts,
            deletes: self.deletes + other.deletes,
            evicted: self.evicted + other.evicted,
            expired: self.expired + other.expired,
            refused_for_replica: self.refused_for_replica + other.refused_for_replica,
            failed_requests: self.failed_requests + other.failed_requests,
            disk_timeouts: self.disk_timeouts + other.disk_timeouts,
            copied_records: self.copied_records + other.copied_records,
            copied_bytes: self.copied_bytes + other.copied_bytes,
            claimed_records: self.claimed_records + other.claimed_records,
            repeated_writes: self.repeated_writes + other.repeated_writes,
            disowned: self.disowned + other.disowned,
            owner_timeouts: self.owner_timeouts + other.owner_timeouts,
            relayed_requests: self.relayed_requests + other.relayed_requests,
            frames_in: self.frames_in + other.frames_in,
            lookups_client: self.lookups_client + other.lookups_client,
            lookups_ring: self.lookups_ring + other.lookups_ring,
            lookups_failed: self.lookups_failed + other.lookups_failed,
            lookup_rpcs: self.lookup_rpcs + other.lookup_rpcs,
            lookup_client_rpcs: self.lookup_client_rpcs + other.lookup_client_rpcs,
            lookup_timeouts: self.lookup_timeouts + other.lookup_timeouts,
            lookups_relayed: self.lookups_relayed + other.lookups_relayed,
            stray_answers: self.stray_answers + other.stray_answers,
            misbehaviours: self.misbehaviours + other.misbehaviours,
            latencies: Latencies {
                reads: self.latencies.reads.plus(&other.latencies.reads),
                writes: self.latencies.writes.plus(&other.latencies.writes),
                lookups: self.latencies.lookups.plus(&other.latencies.lookups),
                commits: self.latencies.commits.plus(&other.latencies.commits),
            },
        }
    }
}
