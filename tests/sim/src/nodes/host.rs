//! One simulated host: its clock, its disks and, while the node runs, the process with its shards.
//! Inputs wait in a shard's inbox until the shard's next turn.

use std::collections::BTreeSet;
use std::mem::swap;
use std::time::Duration;

use engine::core::mail::Parcel;
use engine::core::{Core, Leases};
use engine::operators::AdminRequest;
use engine::request::Ticket;
use engine::scan::ScanRequest;
use proto::chord::Seconding;
use proto::founding_id::{FoundingId, HostFounding};
use proto::id::Id;
use proto::key::Key;
use proto::limits::THREADS_MAX;
use proto::message::level::FormatLevel;
use proto::message::{LookupMode, Request};
use proto::peer::NodeName;
use proto::roster::Remembered;
use proto::time::Now;
use proto::version::Version;
use storage::shard::GenerationCounter;
use storage::wal::disk::DiskDone;
use storage::wal::sharing::BackgroundPlace;

use super::clock::{HostClock, Rate};
use super::drive::{DiskMood, Drive};
use super::link::LinkId;
use super::net::Side;
use super::standstill::Thread;
use super::volume::Volume;

/// The address of a shard within one process. When a node restarts, its shards get new places.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Place {
    pub(super) node: u16,
    pub(super) shard: u8,
    pub(super) boot: u32,
}

pub(super) struct Host {
    pub(super) clock: HostClock,
    /// That of its monotonic clock. It changes only between two processes.
    pub(super) rate: Rate,
    /// The disk of each shard.
    pub(super) drives: Vec<Drive>,
    pub(super) volume: Volume,
    /// The level in its manifest.
    pub(super) level: FormatLevel,
    /// The rank level in its manifest.
    pub(super) rank_level: FormatLevel,
    /// The delta level in its manifest.
    pub(super) delta_level: FormatLevel,
    /// Whether its manifest says that it has founded a ring.
    pub(super) is_founder: bool,
    pub(super) seconding: Seconding,
    /// The founding in its folder.
    pub(super) founding: Option<FoundingId>,
    /// Whether its folder has the note of `chordite wal distrust`.
    pub(super) is_distrusted: bool,
    /// The hosts that a restored folder remembers.
    pub(super) restored_peers: Option<Remembered>,
    /// The nodes through which its last process was to join.
    pub(super) bootstrap: Vec<NodeName>,
    /// Its own limit of memory for each shard, and the room on each of its disks.
    pub(super) memory_max: Option<u64>,
    pub(super) capacity: Option<u64>,
    /// Whether its memory limit is below what it holds.
    pub(super) is_memory_full: bool,
    /// The hosts whose dials its firewall drops.
    pub(super) closed_to: Vec<usize>,
    /// The records that its nodes have set aside.
    pub(super) set_aside: BTreeSet<(Key, Version)>,
    pub(super) mood: DiskMood,
    pub(super) has_power: bool,
    /// Whether the host refuses connections although its node listens.
    pub(super) refuses_dials: bool,
    /// The stalls of the shards: one in so many turns, and the longest stall.
    pub(super) stalls: (u64, Duration),
    /// The delays between the shards: one in so many messages, and the longest delay.
    pub(super) slow_mail: (u64, Duration),
    /// The number of processes started so far.
    pub(super) boots: u32,
    pub(super) process: Option<Process>,
    /// For each shard, the last one that had read its log and has ended. Its store shows what the
    /// disk must have.
    pub(super) last: Vec<Option<Core>>,
}

/// A data folder that no host has mounted: the fields of a [`Host`] that go with its disks.
#[derive(Default)]
pub(super) struct Folder {
    drives: Vec<Drive>,
    last: Vec<Option<Core>>,
    level: FormatLevel,
    rank_level: FormatLevel,
    delta_level: FormatLevel,
    is_founder: bool,
    seconding: Seconding,
    founding: Option<FoundingId>,
    is_distrusted: bool,
    restored_peers: Option<Remembered>,
}

pub(super) struct Process {
    pub(super) boot: u32,
    /// Simulated time of the start, in nanoseconds.
    pub(super) since: u64,
    pub(super) founding: HostFounding,
    /// Those of the shards, and then those of the spare threads that have started.
    pub(super) seats: Vec<Seat>,
    pub(super) leases: Leases,
    pub(super) generations: GenerationCounter,
    pub(super) background: BackgroundPlace,
    pub(super) stage: Stage,
    /// The deadline of the current stage of stopping.
    pub(super) stage_until: u64,
    /// Whether every stage of stopping so far ended before its deadline.
    pub(super) is_graceful: bool,
    /// The request to leave the ring, until the shard has answered it.
    pub(super) leave: Option<Ticket>,
    /// Whether the node leaves for good when it stops.
    pub(super) is_for_good: bool,
    pub(super) is_paused: bool,
    /// The beginning of the last pause.
    pub(super) paused_at: u64,
    /// Whether its clocks stand still during this pause, and for how long they have in earlier ones.
    pub(super) is_frozen: bool,
    pub(super) frozen_for: u64,
}

/// The stages in the life of a process, in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Stage {
    /// The process reads its logs.
    Recovering,
    /// The shards open their sockets, one after the other.
    Opening,
    /// The node serves requests.
    Serving,
    /// The node finishes the requests of its clients.
    Draining,
    /// The node serves nothing any more, and tells the hosts with copies.
    Retiring,
    /// The node leaves the ring.
    Leaving,
    /// Other nodes take over its records.
    HandingOver,
    /// The node finishes the requests of other nodes.
    Emptying,
    /// The shards close their logs.
    Closing,
}

/// A shard with the state that the runtime keeps for it.
pub(super) struct Seat {
    /// The hosts that the process before has remembered, until the shard opens.
    pub(super) stored_peers: Option<Remembered>,
    pub(super) core: Core,
    pub(super) inbox: Vec<Input>,
    pub(super) thread: Thread,
    /// The end of the current turn.
    pub(super) busy_until: u64,
    /// The time for which the shard did not run before the next turn.
    pub(super) slept: u64,
    /// The monotonic time of the last turn, once the shard is drained.
    pub(super) lent_since: Option<Duration>,
    /// Whether the next turn is planned.
    pub(super) is_planned: bool,
    /// When the timer fires.
    pub(super) timer_at: Option<u64>,
    /// Whether the timer has fired.
    pub(super) is_due: bool,
    /// Whether the shard has read its log.
    pub(super) is_recovered: bool,
    /// Whether the shard accepts links.
    pub(super) is_open: bool,
    /// The shard's own link to each node.
    pub(super) dialled: Vec<Option<LinkId>>,
    /// The latest sending time among the messages that have arrived from other shards.
    pub(super) mail_latest: u64,
    /// For each shard, the arrival time of the last message that this shard has sent to it.
    pub(super) mail_at: Vec<u64>,
}

/// An input that a shard handles in a turn.
#[derive(Debug)]
pub(super) enum Input {
    Ask(Ticket, Asked),
    Admin(Ticket, AdminRequest),
    Scan(Ticket, ScanRequest),
    /// A call of the admin thread.
    Engine(fn(&mut Core, Now)),
    AcceptLoss,
    /// The memory limit has changed.
    Renew,
    /// There is memory for answers that wait.
    Grant,
    Mail(Parcel),
    Disk(DiskDone),
    SynAck(LinkId),
    Hello(LinkId),
    Welcome(LinkId),
    /// Requests of a peer that dialled this shard.
    Frames(LinkId, Vec<u8>),
    /// Answers of a peer that this shard dialled.
    Answers(LinkId, Vec<u8>),
    Ended(LinkId, Side),
    Open,
    RefuseClients,
    Retire {
        is_for_good: bool,
    },
    CloseLog,
}

/// A client's request.
#[derive(Clone, Debug)]
pub enum Asked {
    Key(Request<Vec<u8>>),
    Lookup(Id, LookupMode),
}

impl Place {
    pub(super) fn new(node: usize, shard: u8, boot: u32) -> Self {
        let node = u16::try_from(node).expect("few nodes");
        Self { node, shard, boot }
    }
}

impl Host {
    pub(super) fn new(drives: Vec<Drive>, mood: DiskMood) -> Self {
        Self {
            clock: HostClock::new(),
            rate: Rate::TRUE,
            last: drives.iter().map(|_| None).collect(),
            drives,
            volume: Volume::default(),
            level: FormatLevel::Joining,
            rank_level: FormatLevel::Joining,
            delta_level: FormatLevel::Joining,
            is_founder: false,
            seconding: Seconding::default(),
            founding: None,
            is_distrusted: false,
            restored_peers: None,
            bootstrap: Vec::new(),
            memory_max: None,
            capacity: None,
            is_memory_full: false,
            closed_to: Vec::new(),
            set_aside: BTreeSet::new(),
            mood,
            has_power: true,
            refuses_dials: false,
            stalls: (0, Duration::ZERO),
            slow_mail: (0, Duration::ZERO),
            boots: 0,
            process: None,
        }
    }

    pub(super) fn swap_folder(&mut self, folder: &mut Folder) {
        assert!(self.process.is_none(), "a folder in use stays");
        swap(&mut self.drives, &mut folder.drives);
        swap(&mut self.last, &mut folder.last);
        swap(&mut self.level, &mut folder.level);
        swap(&mut self.rank_level, &mut folder.rank_level);
        swap(&mut self.delta_level, &mut folder.delta_level);
        swap(&mut self.is_founder, &mut folder.is_founder);
        swap(&mut self.seconding, &mut folder.seconding);
        swap(&mut self.founding, &mut folder.founding);
        swap(&mut self.is_distrusted, &mut folder.is_distrusted);
        swap(&mut self.restored_peers, &mut folder.restored_peers);
    }

    /// Removes the process.
    pub(super) fn end_process(&mut self) {
        let seats = self.process.take().map(|process| process.seats);
        let seats = seats.into_iter().flatten();
        for (last, seat) in self.last.iter_mut().zip(seats) {
            if seat.core.shard().is_serving() {
                *last = Some(seat.core);
            }
        }
    }

    /// The readings of its clocks after `at` nanoseconds of simulated time.
    pub(super) fn now(&self, at: u64) -> Now {
        let since = self
            .process
            .as_ref()
            .map_or(0, |it| it.since + it.frozen_for);
        Now {
            mono: Duration::from_nanos(self.rate.reading(at - since)),
            wall_ms: self.clock.wall_ms(at),
        }
    }

    /// The shard at `place`; `None` when that process has ended.
    pub(super) fn seat(&mut self, place: Place) -> Option<&mut Seat> {
        let process = self.process.as_mut()?;
        let is_meant = process.boot == place.boot;
        is_meant.then(|| &mut process.seats[usize::from(place.shard)])
    }
}

impl Folder {
    pub(super) fn empty(drives: Vec<Drive>) -> Self {
        Self {
            last: drives.iter().map(|_| None).collect(),
            drives,
            ..Self::default()
        }
    }
}

impl Seat {
    pub(super) fn new(core: Core, nodes: usize) -> Self {
        Self {
            stored_peers: None,
            core,
            inbox: Vec::new(),
            thread: Thread::default(),
            busy_until: 0,
            slept: 0,
            lent_since: None,
            is_planned: false,
            timer_at: None,
            is_due: false,
            is_recovered: false,
            is_open: false,
            dialled: vec![None; nodes],
            mail_latest: 0,
            mail_at: vec![0; THREADS_MAX],
        }
    }
}
