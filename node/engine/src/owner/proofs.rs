//! The proof that no later owner had replaced this one when a read arrived: a lease, or the votes that the read brings.
//! A read without a proof waits for a round after it has run (docs/design/reads.md).

use proto::key::Key;
use proto::message::round::Generation;
use proto::peer::NodeName;
use proto::slot::Slot;
use proto::time::Now;
use replication::Votes;

use super::Owner;

impl Owner {
    /// Whether the answer to a request has to be confirmed if nothing is written for it.
    #[inline]
    pub(crate) const fn must_confirm(&self, is_write: bool) -> bool {
        self.replica.protocol().confirms_reads() && (is_write || !self.reads_locally)
    }

    /// Whether reads are confirmed, and without leases.
    #[inline]
    pub(crate) const fn confirms_reads(&self) -> bool {
        self.must_confirm(false) && !self.replica.uses_leases()
    }

    /// Whether no read takes the fast path without votes.
    #[inline]
    pub(crate) fn needs_votes(&self) -> bool {
        self.must_confirm(false) && self.replica.needs_votes()
    }

    /// The vote of this host for all requests that have arrived so far.
    pub(crate) fn own_vote(&self) -> Option<Generation> {
        self.confirms_reads().then(|| self.shard.generation())?
    }

    /// The votes that count for the reads in a request batch of a `gateway`, which has brought its `vote`.
    #[inline]
    pub(crate) fn votes_of_gateway(&self, gateway: &NodeName, vote: Option<Generation>) -> Votes {
        Votes::of_gateway(gateway, vote.filter(|_| self.confirms_reads()))
    }

    /// Whether a read of a slot has its proof, or needs none. A round may become due.
    #[inline(always)]
    pub(crate) fn is_proven(&mut self, slot: impl FnOnce() -> Slot, now: Now) -> bool {
        !self.must_confirm(false) || self.replica.covers(slot(), &self.votes, now)
    }

    /// Whether [`Owner::is_proven`] would be true, and make no round due.
    #[inline(always)]
    pub(super) fn is_proven_quietly(&self, slot: Slot, now: Now) -> bool {
        !self.must_confirm(false) || self.replica.covers_quietly(slot, &self.votes, now)
    }

    /// Whether the proof of a read also shows that these keys of its slot are absent, if they have no value. Votes are
    /// older than the read, and a later owner may have extended a lifetime that has ended here since.
    #[inline(always)]
    pub(super) fn proves_absence<'a>(
        &self,
        slot: impl FnOnce() -> Slot,
        keys: impl IntoIterator<Item = &'a Key>,
        now: Now,
    ) -> bool {
        self.votes.is_empty() || self.votes_prove_absence(slot(), keys, now)
    }

    #[inline(never)]
    fn votes_prove_absence<'a>(
        &self,
        slot: Slot,
        keys: impl IntoIterator<Item = &'a Key>,
        now: Now,
    ) -> bool {
        self.replica.covers_absence(slot, &self.votes)
            && !keys.into_iter().any(|it| self.shard.has_expired(it, now))
    }

    /// Whether a request that has left the fast path still has a proof, which is then counted. `takes_votes` says that it
    /// depends on no absence, or only on a proven one. Without a proof, the request has to join a round.
    #[inline(always)]
    pub(super) fn use_proof(&mut self, slot: Slot, takes_votes: bool, now: Now) -> bool {
        if !takes_votes && !self.votes.is_empty() {
            self.replica.prefer_voters(slot, &self.votes);
            return false;
        }
        let is_proven = self.replica.covers(slot, &self.votes, now);
        if is_proven {
            self.counters.count_proof(&self.replica, &self.votes);
        }
        is_proven
    }

    /// Asks the copies to confirm the request in this place.
    #[inline]
    pub(super) fn join_round(&mut self, place: usize, may_use_lease: bool, slot: Slot, now: Now) {
        let ticket = u32::try_from(place).expect("the requests that wait are bounded");
        self.counters.confirmed_reads += 1;
        self.replica.join_round(slot, ticket, may_use_lease, now);
        self.replica.hurry_read(slot, &mut self.shard, now);
    }
}
