//! The plan of an exploration: the hosts, the events, and how often each event may happen.

use proto::doubt::DoubtRules;
use proto::version::WriteId;

use super::world::Number;

/// The sizes and budgets of an exploration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Plan {
    pub hosts: Number,
    /// The hosts that are not in the ring at the start, and may join.
    pub(crate) joiners: &'static [Number],
    pub copies: usize,
    pub write_quorum: usize,
    /// The lifetimes of the values in milliseconds; 0 means for ever. A value that replaces another
    /// one is needed for as long as that one could live.
    pub(crate) lives_ms: [u64; 3],
    pub start: Start,
    pub left: Budget,
    /// The rules for known slots, if the ring keeps memberships.
    pub(crate) memberships: Option<DoubtRules>,
    /// The use of ranks, which need [`REFUSE`].
    pub ranks: Option<Ranks>,
}

/// The settings of a ring with ranks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ranks {
    /// The writes that clients choose from.
    pub changes: &'static [Change],
    /// Whether writes travel in streams. Otherwise each record is a request of its own.
    pub(crate) has_streams: bool,
    /// Whether the ring begins without ranks, and its hosts hear of them one by one.
    pub(crate) is_upgrade: bool,
}

/// The way in which the reads of a ring with ranks are confirmed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reads {
    /// By rounds. The hosts have different numbers of shards, which only their answers tell.
    Confirmed,
    /// By rounds and leases. All clocks advance together, at different rates.
    Leased,
}

/// A write in a slot with two keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    SetFirst,
    SetSecond,
    DeleteFirst,
    /// A transaction that sets both keys.
    SetBoth,
    /// A transaction that sets the first key and deletes the second one.
    Move,
}

impl Change {
    pub(super) const fn keys(self) -> &'static [usize] {
        match self {
            Self::SetFirst | Self::DeleteFirst => &[0],
            Self::SetSecond => &[1],
            Self::SetBoth | Self::Move => &[0, 1],
        }
    }

    pub(super) const fn deleted(self) -> Option<usize> {
        match self {
            Self::DeleteFirst => Some(0),
            Self::Move => Some(1),
            Self::SetFirst | Self::SetSecond | Self::SetBoth => None,
        }
    }
}

/// The state in which an exploration begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// All members are up and know each other, and none serves yet.
    Fresh,
    /// One host serves, and all copies have an answered write.
    Quiet,
    /// The same, and another write has begun.
    Writing,
}

/// How often each event may still happen.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Budget {
    pub writes: u8,
    /// Writes without an answer that are sent again.
    pub retries: u8,
    pub crashes: u8,
    /// Crashes that also lose the disk; they count as crashes as well.
    pub(crate) wipes: u8,
    pub joins: u8,
    pub leaves: u8,
    /// Hosts that stop to run for some time.
    pub sleeps: u8,
    pub cuts: u8,
    /// Hosts whose memory runs full.
    pub fills: u8,
    /// Timers that run out.
    pub(crate) ticks: u8,
    /// Confirmed reads. These and the following events need ranks.
    pub reads: u8,
    /// Frames of streams that are lost.
    pub(crate) skips: u8,
    /// Disks that run full.
    pub stalls: u8,
    /// Hosts that drop their tombstones.
    pub(crate) sheds: u8,
}

/// An event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The first message from one host arrives at another one.
    Deliver(Number, Number),
    /// The disk writes of a host end.
    Sync(Number),
    /// A host notices that its link to another one is broken.
    Notice(Number, Number),
    /// A host learns of another one in the ring. When a new host learns of itself, it begins to
    /// follow what the ring tells it: others may know it earlier.
    Learn(Number, Number),
    /// A host learns that another one has left the ring.
    Forget(Number, Number),
    Tick(Number),
    Write(Number),
    /// A gateway sends a write without an answer to a host again.
    Retry(Number, WriteId),
    Crash(Number),
    Wipe(Number),
    /// A host starts again, or joins.
    Start(Number),
    Leave(Number),
    /// A host stops to run, and the others notice.
    Sleep(Number),
    Wake(Number),
    Cut(Number, Number),
    Heal(Number, Number),
    /// A host refuses records from now on.
    Fill(Number),
    Free(Number),
    /// A write in a ring with ranks.
    Change(Number, Change),
    Read(Number),
    /// A host appends its hard state to its log.
    EndTurn(Number),
    /// Only the first disk write of a host ends.
    SyncFirst(Number),
    /// A full mailbox drops a frame of the stream from one host to another one.
    Skip(Number, Number),
    /// The disk of a host runs full until [`Step::Free`], and its log drops its tail.
    Stall(Number),
    /// A host crashes, and its disk has the tail that the log has dropped.
    Tear(Number),
    /// A host drops its tombstones for lack of memory.
    Shed(Number),
    /// A host crashes, its disk falls back to the start of the exploration, and the host knows that.
    Salvage(Number),
    /// A host hears that all hosts know ranks.
    Upgrade(Number),
}

/// A ring that has had ranks since its founding, with all kinds of writes.
pub(crate) const RANKS: Ranks = Ranks {
    changes: &[
        Change::SetBoth,
        Change::SetFirst,
        Change::SetSecond,
        Change::Move,
        Change::DeleteFirst,
    ],
    has_streams: true,
    is_upgrade: false,
};

/// Rules under which time alone ends no doubt.
pub(crate) const SERVE: DoubtRules = DoubtRules {
    doubt_wait: None,
    give_up_after: None,
    needs_majority: false,
};
pub const REFUSE: DoubtRules = DoubtRules {
    needs_majority: true,
    ..SERVE
};
