//! The choices that follow from a seed: the nodes, their clients and the faults that may hit them.
//!
//! Each seed turns off about half of the kinds of faults, because a fault that is always present
//! hides what another one would show (Groce et al., "Swarm testing", ISSTA 2012).

use std::collections::BTreeSet;
use std::time::Duration;

use harness::random::Dice;
use proto::kademlia::KademliaConfig;
use proto::slot::Slot;
use storage::wal::settings::{SEGMENT_BYTES_MIN, SyncPolicy};

use super::drive::DiskMood;
use super::ledger::LEDGER_KEYS;
use super::net::Path;
use super::setup::{LogSetup, Setup};
use crate::log_script::key_of;

#[derive(Clone, Debug)]
pub(crate) struct Swarm {
    pub profile: Profile,
    pub setup: Setup,
    /// How long faults are injected.
    pub(crate) safety: Duration,
    /// The requests of the clients.
    pub load: Load,
    /// The kinds of faults that are on, each with the mean time between two of them.
    pub faults: Vec<(Act, Duration)>,
    /// Whether the ring changes only in the ways that the proof of its invariant assumes. The
    /// invariant must then hold after every change.
    pub(crate) is_calm: bool,
    /// Whether the ring begins with format 2, and is upgraded amid the faults.
    pub(crate) has_format_2: bool,
    /// Whether a host with empty disks founds a ring while the hosts of the first one are down.
    pub(crate) may_refound: bool,
}

/// A kind of seed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Profile {
    /// One or two nodes with small logs, constant writes and frequent power cuts.
    Log,
    /// Many nodes that join, leave, crash and lose contact with each other.
    Ring,
    /// A ring whose members only join, leave and crash, one at a time.
    Calm,
    /// A little of everything.
    Mixed,
    /// Nodes that crash, leave and run full, many at a time, and are never cut off or slow.
    Crashes,
}

/// The requests of the clients.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// Number of keys.
    pub keys: usize,
    /// Mean time between two requests.
    pub pause: Duration,
    /// Out of `of` requests, `puts` are puts, `deletes` are deletes, `lookups` are lookups, and the
    /// others are reads.
    pub of: u64,
    pub puts: u64,
    pub deletes: u64,
    pub lookups: u64,
    /// Length of the longest value in bytes.
    pub bytes_max: u64,
    /// One in so many puts has a lifetime of a few seconds.
    pub(crate) short_one_in: u64,
    /// Most requests in one burst.
    pub(crate) burst_max: u64,
}

/// A kind of fault that the driver injects.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Act {
    /// Kill a process.
    Kill,
    /// Cut the power of a host.
    CutPower,
    /// Cut the power of a host whose logs are at rest, and flip a bit on each of its disks.
    FlipBit,
    /// Replace the disks of a host by empty ones.
    Wipe,
    /// Make a node leave the ring.
    Leave,
    /// Pause a process, or the thread of one of its shards, for a while.
    Pause,
    /// Pause a process together with the clocks of its host.
    Freeze,
    /// Stall the shards of a node, and delay the messages between them, for a while.
    Stall,
    /// Cut a set of hosts off from the others, in one or both directions.
    Partition,
    /// Break the links between two hosts.
    BreakLinks,
    /// Make a host refuse new connections for a while.
    RefuseDials,
    /// Make messages between two hosts slow, and some requests arrive twice, for a while.
    SlowPath,
    /// Set a wall clock.
    SetClock,
    /// Make disk operations fail for a while.
    DiskErrors,
    /// Make some writes incomplete for a while.
    ShortWrites,
    /// Interrupt disk operations for a while.
    Interrupts,
    /// Make the disks full for a while.
    FillDisk,
    /// Make reads return wrong bits for a while.
    FlippedReads,
    /// Make the disks slow for a while.
    SlowDisk,
    /// Make the disks stuck for a while.
    StickDisk,
    /// End all nodes and start them again, together or one after the other.
    RestartRing,
    /// Leave a host no room in its memory for a while.
    FillMemory,
    /// Let some hosts not dial a host that can dial them, for a while.
    OneWayLinks,
    /// Make a node of a level ring leave for good. A host with empty disks takes its name.
    Replace,
}

/// In a hundred million seeds from this one on, the ring changes while a host is cut off.
const ISOLATING_SEEDS: u64 = 200_000_000;

/// The last ten million of them have all slots, and 32 virtual nodes for each host.
pub(crate) const FULL_SCALE_ISOLATING_SEEDS: u64 = 290_000_000;

/// In a hundred million seeds from this one on, hosts start with empty folders and later get their real ones back.
pub(crate) const MOUNTING_SEEDS: u64 = 300_000_000;

/// The rings of a hundred million seeds from this one on become full.
pub(crate) const FILLING_SEEDS: u64 = 400_000_000;

/// The seeds from this one on route with Kademlia.
pub const KADEMLIA_SEEDS: u64 = 1_000_000_000;

/// The kinds of ring that have a range of seeds of their own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Variant {
    /// Each process has its own setting of `reads`, which is `leased` or `confirmed`.
    Usual,
    /// The ring of `init` with `reads = confirmed` on all hosts, which may freeze. It has three or five copies, and one,
    /// two or eight shards, or hosts that differ in them. Every 16th of the first seeds has it too.
    ConfirmedReads,
    /// The ring of `init` with `reads = leased` on all hosts, whose monotonic clocks run at different rates.
    LeasedReads,
    /// `admission = work`, with either setting of `minority`.
    Open,
    /// The ring of `init` with `reads = local`.
    LocalReads,
    /// The ring of `init`, whose hosts return with earlier images of their disks.
    Restored,
    /// The ring of `init`, which becomes full. Every 32nd of the first seeds has it too.
    Filling,
    /// The ring of `init`, whose volumes are mounted late. Every 32nd of the first seeds has it too.
    Mounting,
    /// The ring of `init`, which changes while a host is cut off. Every 32nd of the first seeds has it too.
    Isolating,
}

impl Variant {
    pub(super) const fn of(seed: u64) -> Self {
        match seed {
            FILLING_SEEDS..500_000_000 => Self::Filling,
            MOUNTING_SEEDS..FILLING_SEEDS => Self::Mounting,
            ISOLATING_SEEDS..MOUNTING_SEEDS => Self::Isolating,
            ..MOUNTING_SEEDS if seed % 32 == 7 => Self::Isolating,
            ..MOUNTING_SEEDS if seed % 32 == 29 => Self::Filling,
            ..MOUNTING_SEEDS if seed % 32 == 14 => Self::Mounting,
            ..MOUNTING_SEEDS if seed % 16 == 11 => Self::ConfirmedReads,
            500_000_000..600_000_000 => Self::ConfirmedReads,
            600_000_000..700_000_000 => Self::LeasedReads,
            700_000_000..800_000_000 => Self::Open,
            800_000_000..900_000_000 => Self::LocalReads,
            900_000_000..KADEMLIA_SEEDS => Self::Restored,
            _ => Self::Usual,
        }
    }
}

impl Swarm {
    /// The choices that follow from `seed`.
    #[must_use]
    pub(crate) fn new(seed: u64) -> Self {
        let mut dice = Dice::new(seed ^ 0x5a17_0f5e_ed00);
        let variant = Variant::of(seed);
        let is_init = !matches!(variant, Variant::Usual | Variant::Open);
        let profile = match dice.below(12) {
            // Old reads and old disks matter only where hosts lose contact.
            roll if is_init => [Profile::Ring, Profile::Mixed][usize::from(roll >= 6)],
            0..=3 => Profile::Log,
            4..=6 => Profile::Ring,
            7 => Profile::Calm,
            8 | 9 => Profile::Crashes,
            _ => Profile::Mixed,
        };
        let mut setup = setup(seed, profile, &mut dice);
        if is_init {
            (setup.nodes, setup.copies, setup.write_quorum) = (setup.nodes.clamp(3, 5), 3, 2);
            setup.doubt.needs_majority = true;
            setup
                .log
                .iter_mut()
                .for_each(|it| it.sync = SyncPolicy::Always);
        }
        let mut faults = faults(profile, &setup, &mut dice);
        if variant == Variant::ConfirmedReads {
            vary_votes(&mut setup, &mut dice);
            // A lease would not survive this.
            let mean = Duration::from_millis(1_500 + dice.below(3_000));
            faults.extend(dice.one_in(2).then_some((Act::Freeze, mean)));
        }
        if variant == Variant::Restored {
            // A restore begins only in a sound ring, which needs pauses between the other faults.
            faults.iter_mut().for_each(|(_, mean)| *mean *= 3);
        }
        let safety = Duration::from_millis(12_000 + dice.below(16_000));
        let load = load(profile, &mut dice);
        setup.slots = slots(load.keys + LEDGER_KEYS);
        setup.compares_clocks = !faults
            .iter()
            .any(|it| matches!(it.0, Act::SetClock | Act::Freeze));
        setup.kademlia = (seed >= KADEMLIA_SEEDS).then(|| KademliaConfig {
            k: [1, 2, 3, 20][dice.index(4)],
            alpha: 1 + dice.index(3),
            refresh: Duration::from_secs([5, 600][dice.index(2)]),
        });
        match variant {
            Variant::Filling => setup = super::filling::setup(seed),
            Variant::Mounting => setup = super::mounts::setup(seed),
            Variant::Isolating => setup = super::isolation::setup(seed),
            _ => {}
        }
        let serves = !setup.doubt.needs_majority;
        Self {
            // An open ring has no folders of format 2.
            has_format_2: serves && variant != Variant::Open && dice.one_in(4),
            may_refound: serves && dice.one_in(4),
            load,
            setup,
            safety,
            faults,
            is_calm: profile == Profile::Calm,
            profile,
        }
    }

    pub(super) const fn variant(&self) -> Variant {
        Variant::of(self.setup.seed)
    }

    /// Whether all hosts vote on the founding. In the other seeds, one host founds the ring alone.
    pub(super) fn is_founded_by_vote(&self) -> bool {
        let (setup, may_vote) = (&self.setup, self.has_ranks() && !self.is_calm);
        // In a tight memory, the writes during the founding would leave no room for the first counters.
        let has_room = setup.memory_max > TIGHT_MEMORY_MAX;
        may_vote
            && has_room
            && setup.nodes >= 2
            && setup.copies >= 2
            && !(setup.seed / 3).is_multiple_of(3)
    }

    /// Whether answers have to wait for room.
    pub(super) const fn has_scarce_room(&self) -> bool {
        self.setup.seed % 3 == 2
    }

    /// Whether the copies have ranks, so that the ring promises linearizable slots.
    pub(super) fn has_ranks(&self) -> bool {
        self.setup.doubt.needs_majority && self.variant() != Variant::Open
    }

    /// Whether an acknowledged write must survive a power cut.
    #[must_use]
    pub(crate) fn is_strict(&self) -> bool {
        let sync = self.setup.log.map(|log| log.sync);
        sync == Some(SyncPolicy::Always)
    }
}

fn setup(seed: u64, profile: Profile, dice: &mut Dice) -> Setup {
    let nodes = match profile {
        Profile::Log => 1 + dice.index(2),
        Profile::Ring => 3 + dice.index(5),
        Profile::Calm => 5 + dice.index(4),
        Profile::Mixed => 2 + dice.index(4),
        Profile::Crashes => 2 + dice.index(5),
    };
    let is_log = profile == Profile::Log;
    let mut setup = Setup::new(seed, nodes);
    let one_shard_in = if is_log { 4 } else { 2 };
    setup.shards = if dice.below(one_shard_in) > 0 {
        1
    } else {
        u8::try_from(2 + dice.below(3)).expect("few shards")
    };
    let successors = u8::try_from(2 + dice.below(3)).expect("few successors");
    // The proof needs one member more than a list has entries. With lists of at most 3, it still
    // applies when one of the 5 nodes or more is down.
    setup.params.successors = if profile == Profile::Calm {
        successors.min(3)
    } else {
        successors
    };
    let many = !is_log && profile != Profile::Calm && dice.one_in(4);
    setup.virtual_nodes = if many { 2 } else { 1 };
    setup.stabilize_interval = Duration::from_millis([250, 500, 1_000][dice.index(3)]);
    setup.finger_bits = [1, 2, 4][dice.index(3)];
    let sync = match dice.below(8) {
        _ if profile == Profile::Crashes => SyncPolicy::Always,
        0 => SyncPolicy::Interval(Duration::from_millis(25)),
        1 => SyncPolicy::Never,
        _ => SyncPolicy::Always,
    };
    let factor = if dice.one_in(4) { 2 } else { 1 };
    setup.log = Some(LogSetup {
        sync,
        segment_bytes: SEGMENT_BYTES_MIN * factor,
        space_percent: [150, 200, 400][dice.index(3)],
    });
    let replication = match profile {
        Profile::Calm => 2 + dice.index(2),
        _ => 1 + dice.index(3),
    };
    setup.copies = replication;
    setup.write_quorum = if replication == 1 { 1 } else { 2 };
    if profile == Profile::Calm {
        // Longer than any disk takes: a host that is silent would count as one that is away.
        setup.reach_timeout = Duration::from_secs(3);
    }
    if is_log {
        // Many tombstones have ended when a node reads its log again. Then the log alone has to
        // keep the older records away.
        setup.tombstone_age_ms = 1_000;
    }
    // In a full memory tombstones have no place, and deleted values may come back.
    let is_tight = dice.one_in(6) && profile != Profile::Calm;
    setup.memory_max = if is_tight { TIGHT_MEMORY_MAX } else { 1 << 24 };
    setup.request_deadline = Duration::from_millis(2_000 + 1_000 * dice.below(4));
    if profile == Profile::Calm {
        // A write may have to wait until a silent host counts as out of reach, also at a node that
        // relays it.
        setup.request_deadline += 2 * setup.reach_timeout;
    }
    if dice.one_in(8) {
        setup.operations_max = 8;
    }
    setup.path = path(profile, dice);
    // With a slow disk, compaction often meets writes that are in flight.
    let latency_factor = if is_log && !is_tight { 5 } else { 1 };
    setup.disk = DiskMood {
        latency_max: latency_factor * Duration::from_micros(200 + dice.below(4_000)),
        ..DiskMood::default()
    };
    if !is_log {
        setup.repair_delay = Duration::from_secs(2 * dice.below(2));
        if dice.one_in(4) {
            setup.zones = 2 + dice.index(2);
        }
    }
    let has_cuts = matches!(profile, Profile::Ring | Profile::Mixed);
    // Only with `fsync = always` does such a ring promise a linearizable history.
    let sixths = match (has_cuts, sync == SyncPolicy::Always) {
        (true, true) => 4,
        (false, true) => 3,
        (true, false) => 2,
        (false, false) => 1,
    };
    setup.doubt.needs_majority = dice.below(6) < sixths;
    if setup.doubt.needs_majority && dice.one_in(2) {
        // Only a group of three goes on without one of its hosts.
        (setup.copies, setup.write_quorum) = (3, 2);
    }
    let wait_ms = [None, None, Some(60_000), Some(5_000), Some(1_500), Some(0)];
    setup.doubt.doubt_wait = wait_ms[dice.index(wait_ms.len())].map(Duration::from_millis);
    setup
}

/// Chooses the numbers that decide whose votes a read needs, and which shard asks for them.
fn vary_votes(setup: &mut Setup, dice: &mut Dice) {
    if dice.one_in(3) {
        (setup.nodes, setup.params.successors) = (5 + dice.index(2), 4);
        (setup.copies, setup.write_quorum) = (5, 3);
    }
    match dice.index(4) {
        3 => {
            setup.uneven_shards = (0..setup.nodes)
                .map(|_| [1, 2, 3, 8][dice.index(4)])
                .collect();
        }
        even => setup.shards = [1, 2, 8][even],
    }
}

/// The slots of the first keys.
fn slots(keys: usize) -> Vec<Slot> {
    let keys = 0..u16::try_from(keys).expect("few keys");
    let slots: BTreeSet<_> = keys.map(|key| key_of(key).slot()).collect();
    slots.into_iter().collect()
}

fn path(profile: Profile, dice: &mut Dice) -> Path {
    let is_rough = !matches!(profile, Profile::Calm | Profile::Crashes) && dice.one_in(2);
    Path {
        delay_max: Duration::from_micros(200 + dice.below(5_000)),
        slow_one_in: if is_rough { 50 + dice.below(200) } else { 0 },
        duplicate_one_in: if is_rough { 20 + dice.below(100) } else { 0 },
        ..Path::default()
    }
}

fn load(profile: Profile, dice: &mut Dice) -> Load {
    let is_log = profile == Profile::Log;
    let keys = if is_log {
        4 + dice.index(60)
    } else {
        4 + dice.index(26)
    };
    let pause_ms = if is_log {
        8 + dice.below(40)
    } else {
        50 + dice.below(200)
    };
    Load {
        keys,
        pause: Duration::from_millis(pause_ms),
        of: 20,
        puts: 8 + dice.below(6),
        deletes: if is_log { 2 } else { 1 } * (1 + dice.below(3)),
        lookups: u64::from(!is_log),
        bytes_max: if is_log {
            [300, 3_000, 4_096][dice.index(3)]
        } else {
            400
        },
        short_one_in: [1_000, 3, 8][dice.index(3)],
        burst_max: [1, 4, 12][dice.index(3)],
    }
}

/// The kinds of faults that are on, each with the mean time between two of them.
fn faults(profile: Profile, setup: &Setup, dice: &mut Dice) -> Vec<(Act, Duration)> {
    let mut faults = Vec::new();
    for (act, mean_ms) in kinds(profile) {
        let needs_peers = matches!(
            act,
            Act::Partition | Act::BreakLinks | Act::RefuseDials | Act::SlowPath | Act::OneWayLinks
        );
        let is_off = match act {
            // A lost disk ends most promises.
            Act::Wipe => !dice.one_in(4),
            _ if profile == Profile::Crashes => dice.one_in(3),
            _ => dice.one_in(2),
        };
        if is_off || (needs_peers && setup.nodes < 2) {
            continue;
        }
        let mean_ms = mean_ms / 2 + dice.below(*mean_ms);
        faults.push((*act, Duration::from_millis(mean_ms)));
    }
    faults
}

/// All kinds of faults of a profile, each with the usual time between two of them in milliseconds.
const fn kinds(profile: Profile) -> &'static [(Act, u64)] {
    match profile {
        Profile::Log => &[
            (Act::Kill, 4_000),
            (Act::CutPower, 1_500),
            (Act::FlipBit, 4_000),
            (Act::Wipe, 30_000),
            (Act::Leave, 12_000),
            (Act::Pause, 8_000),
            (Act::Stall, 5_000),
            (Act::BreakLinks, 4_000),
            (Act::Partition, 8_000),
            (Act::SlowPath, 8_000),
            (Act::SetClock, 4_000),
            (Act::DiskErrors, 5_000),
            (Act::ShortWrites, 4_000),
            (Act::Interrupts, 4_000),
            (Act::FillDisk, 5_000),
            (Act::FlippedReads, 5_000),
            (Act::SlowDisk, 4_000),
            (Act::StickDisk, 5_000),
            (Act::RestartRing, 20_000),
        ],
        Profile::Ring => &[
            (Act::Kill, 5_000),
            (Act::CutPower, 6_000),
            (Act::Wipe, 15_000),
            (Act::Leave, 6_000),
            (Act::Pause, 5_000),
            (Act::Stall, 4_000),
            (Act::Partition, 5_000),
            (Act::BreakLinks, 1_500),
            (Act::RefuseDials, 4_000),
            (Act::SlowPath, 3_000),
            (Act::SetClock, 3_000),
            (Act::SlowDisk, 8_000),
            (Act::RestartRing, 16_000),
            (Act::FillMemory, 10_000),
            (Act::OneWayLinks, 8_000),
            (Act::Replace, 5_000),
        ],
        Profile::Crashes => &[
            (Act::Kill, 2_500),
            (Act::CutPower, 4_000),
            (Act::Leave, 5_000),
            (Act::RestartRing, 9_000),
            (Act::FillMemory, 12_000),
            (Act::Replace, 3_000),
        ],
        Profile::Calm => &[
            (Act::Kill, 7_000),
            (Act::Leave, 9_000),
            (Act::SetClock, 6_000),
            (Act::SlowDisk, 6_000),
        ],
        Profile::Mixed => &[
            (Act::Kill, 5_000),
            (Act::CutPower, 4_000),
            (Act::FlipBit, 8_000),
            (Act::Wipe, 15_000),
            (Act::Leave, 8_000),
            (Act::Pause, 6_000),
            (Act::Stall, 4_000),
            (Act::Partition, 6_000),
            (Act::BreakLinks, 2_000),
            (Act::RefuseDials, 5_000),
            (Act::SlowPath, 4_000),
            (Act::SetClock, 3_000),
            (Act::DiskErrors, 10_000),
            (Act::ShortWrites, 8_000),
            (Act::Interrupts, 8_000),
            (Act::FillDisk, 8_000),
            (Act::FlippedReads, 8_000),
            (Act::SlowDisk, 5_000),
            (Act::StickDisk, 6_000),
            (Act::RestartRing, 16_000),
            (Act::FillMemory, 10_000),
            (Act::OneWayLinks, 8_000),
        ],
    }
}

const TIGHT_MEMORY_MAX: u64 = 1 << 19;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_always_is_about_the_same_and_every_kind_comes_up() {
        let shown = |seed| format!("{:?}", Swarm::new(seed));
        assert_eq!(shown(5), shown(5));
        let acts = |profile: Profile| {
            let swarms = (0..400).map(Swarm::new);
            let mut acts: Vec<Act> = swarms
                .filter(|swarm| {
                    swarm.profile == profile && swarm.variant() != Variant::ConfirmedReads
                })
                .flat_map(|swarm| swarm.faults)
                .map(|(act, _)| act)
                .collect();
            acts.sort_unstable();
            acts.dedup();
            acts.len()
        };
        for profile in [
            Profile::Log,
            Profile::Ring,
            Profile::Calm,
            Profile::Mixed,
            Profile::Crashes,
        ] {
            assert_eq!(acts(profile), kinds(profile).len(), "{profile:?}");
        }
    }
}
