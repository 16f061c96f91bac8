//! The four protocols of replication, and the decisions in which they differ. No other module can
//! tell the protocols apart: it asks a [`Protocol`] what to do.

pub(crate) mod known;
pub(crate) mod ranked;

use proto::doubt::DoubtRules;
use proto::membership::Term;

/// The protocol that a ring runs. It changes when the ring is upgraded, and a claim keeps the one with
/// which it began.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Protocol(Variant);

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Variant {
    /// Format 2, and a node that has met no peer yet: no terms and no memberships. A claim merges all copies that it
    /// can reach.
    #[default]
    NoMemberships,
    /// `minority = serve` from format 3 on: memberships tell whether a claim has merged a complete copy.
    Merging,
    /// `minority = refuse` at format 3 and in open rings: writes and claims need a majority.
    MajorityMerging,
    /// `minority = refuse` from format 4 on: a claim chooses one copy, and the others mirror it.
    Ranked,
}

/// Turns each row into a method that returns true for the protocols of that row.
macro_rules! decisions {
    ($($(#[$doc:meta])* $name:ident: $($variant:ident)|+;)*) => {
        impl Protocol {$(
            $(#[$doc])*
            #[inline]
            #[must_use]
            pub const fn $name(self) -> bool {
                matches!(self.0, $(Variant::$variant)|+)
            }
        )*}
    };
}

decisions! {
    // Whether a slot is known. The module `known` has the verdict.

    /// Each host logs the terms and memberships of its slots, shows them in answers and offers, and refuses lower
    /// terms. Only then does a claim ask the nearest hosts first, catch up before it begins, and end in doubt if it
    /// reaches no complete copy. Only then does a full host hand its slots to another one.
    logs_memberships: Merging | MajorityMerging | Ranked;
    /// A slot in doubt still shows the values that it has, and stores plain writes.
    serves_in_doubt: NoMemberships | Merging;
    /// A program can read wherever a plain read can, because all hosts know programs, and a slot in doubt takes
    /// neither.
    queries_every_slot: Ranked;
    /// A claimant logs its term even if no other host has answered. With majorities, a partitioned host
    /// would return with a higher term and depose the owner.
    logs_unanswered_terms: NoMemberships | Merging;

    // Which copy counts.

    /// Each copy has a rank, by which a claim chooses one copy.
    ranks_copies: Ranked;
    /// A host with a salvaged or restored data folder waits with marking its copies as lost, because only a rank can
    /// say that. It marks them if an upgrade brings ranks before they are merged with those of the other hosts.
    defers_distrust: MajorityMerging;
    /// A host whose log is stuck goes on with the memberships in its memory. A majority cannot rest on those.
    trusts_unlogged_memberships: NoMemberships | Merging;

    // Which quorum holds.

    /// A write needs a majority of its slot's group.
    writes_need_majority: MajorityMerging | Ranked;
    /// A group changes by one host at a time, and each change needs a majority.
    changes_need_majority: MajorityMerging | Ranked;
    /// An answer that has written nothing waits until a majority has confirmed the owner.
    confirms_reads: Ranked;
    /// A read waits in the gateway while the owner has no room to hold its answer.
    reserves_room_for_reads: MajorityMerging | Ranked;

    // Whether to accept a write.

    /// The owner assigns stamps only up to a bound that a majority has logged.
    bounds_stamps: MajorityMerging | Ranked;
    /// Each write and membership names the position that precedes it, so that a replica notices a gap.
    checks_gaps: Ranked;
    /// A host that leaves still stores writes, because a majority may need it until the group changes.
    stores_while_leaving: MajorityMerging | Ranked;
    /// A command on several keys of a slot is one step, and is not repeated key by key after a failover.
    keeps_commands_whole: Ranked;
    /// A gateway may resend a write that has perhaps been applied.
    resends_writes: NoMemberships | Merging;

    // Which way repair goes.

    /// A comparison makes the replica equal to the owner, and takes no records from it.
    mirrors: Ranked;
    /// A claimant gives the records that only it has to another host of the group before it serves.
    shares_during_claim: NoMemberships | Merging;
}

impl Protocol {
    /// The protocol of a ring with these settings, once its format has memberships or ranks.
    #[must_use]
    pub const fn of(doubt: DoubtRules, has_memberships: bool, has_ranks: bool) -> Self {
        Self(match (has_memberships, doubt.needs_majority, has_ranks) {
            (false, ..) => Variant::NoMemberships,
            (true, false, _) => Variant::Merging,
            (true, true, false) => Variant::MajorityMerging,
            (true, true, true) => Variant::Ranked,
        })
    }

    /// Whether a claim that began with the protocol `claimed` still holds. Memberships begin and end without
    /// a new claim, but only a claim gives a copy its first rank.
    pub(crate) const fn continues(self, claimed: Self) -> bool {
        self.ranks_copies() == claimed.ranks_copies()
    }

    /// The protocol of an owner that gets its first membership without a claim, and so without a rank.
    pub(crate) const fn without_claim(self) -> Self {
        match self.0 {
            Variant::Ranked => Self(Variant::MajorityMerging),
            _ => self,
        }
    }
}

/// The settings and the format of the ring, from which its protocol follows.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Rules {
    doubt: DoubtRules,
    /// The random number in this shard's terms, which orders two claims with the same counter. It is `None` unless the
    /// ring keeps memberships.
    tie: Option<u64>,
    /// Whether all hosts know ranks, and the settings allow them. The memberships may begin later.
    pub(crate) allows_ranks: bool,
    protocol: Protocol,
}

impl Rules {
    pub(crate) fn new() -> Self {
        Self {
            doubt: DoubtRules::standard(true),
            tie: None,
            allows_ranks: false,
            protocol: Protocol::default(),
        }
    }

    #[inline]
    pub(crate) const fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// This shard's term with a counter, if the protocol has terms.
    pub(crate) fn term(&self, counter: u64) -> Option<Term> {
        self.tie.map(|tie| Term { counter, tie })
    }

    /// Call this before [`Rules::set_ranks`], because only that method computes `allows_ranks` from these settings.
    pub(crate) const fn set_doubt(&mut self, doubt: DoubtRules) {
        self.doubt = doubt;
        self.update();
    }

    /// Begins the memberships with the tie of this shard, or ends them.
    pub(crate) const fn set_memberships(&mut self, tie: Option<u64>) {
        self.tie = tie;
        self.update();
    }

    /// Sets whether all hosts know ranks. Returns whether `allows_ranks` has changed.
    pub(crate) const fn set_ranks(&mut self, are_known: bool) -> bool {
        let before = self.allows_ranks;
        self.allows_ranks = are_known && self.doubt.needs_majority;
        self.update();
        self.allows_ranks != before
    }

    const fn update(&mut self) {
        self.protocol = Protocol::of(self.doubt, self.tie.is_some(), self.allows_ranks);
    }
}
