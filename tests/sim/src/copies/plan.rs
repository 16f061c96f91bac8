//! The plan of an exploration: the hosts, the events, and how often each event may happen.

use engine::replica::DoubtRules;
use proto::version::WriteId;

use super::world::Number;

/// The sizes and budgets of an exploration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Plan {
    pub hosts: Number,
    /// The hosts that are not in the ring at the start, and may join.
    pub joiners: &'static [Number],
    pub copies: usize,
    pub write_quorum: usize,
    /// The lifetimes of the values in milliseconds; 0 means for ever. A value that replaces another
    /// one is needed for as long as that one could live.
    pub lives_ms: [u64; 3],
    pub start: Start,
    pub left: Budget,
    /// The rules for known slots, if the ring keeps marks.
    pub marks: Option<DoubtRules>,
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
    pub wipes: u8,
    pub joins: u8,
    pub leaves: u8,
    /// Hosts that stop to run for some time.
    pub sleeps: u8,
    pub cuts: u8,
    /// Hosts whose memory runs full.
    pub fills: u8,
    /// Timers that run out.
    pub ticks: u8,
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
}

/// Rules under which time alone ends no doubt.
pub const SERVE: DoubtRules = DoubtRules {
    doubt_wait: None,
    give_up_after: None,
    needs_majority: false,
};
pub const REFUSE: DoubtRules = DoubtRules {
    needs_majority: true,
    ..SERVE
};
