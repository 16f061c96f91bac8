//! Makes a shard with all its settings, for the node, the simulator and the benchmarks.

use std::time::Duration;

use proto::chord::{FoundingRule, Seconding};
use proto::doubt::DoubtRules;
use proto::kademlia::KademliaConfig;
use proto::message::level::{Format, FormatLevel};
use redis_commands::budget::Stopwatch;
use storage::shard::GenerationCounter;
use storage::store::Eviction;

use super::{Core, CoreConfig};
use crate::owner::room::SHORT_ANSWER_BYTES;
use crate::request::{StringReaders, Ticket};

/// The settings of a shard. Name those that differ from [`Builder::new`], and call [`Builder::build`].
pub struct Builder {
    /// The settings that have no default.
    pub config: CoreConfig,
    /// The levels in the data folder.
    pub stored: StoredLevels,
    /// The state of a founder's wait in the data folder.
    pub seconding: Seconding,
    /// Routes by buckets instead of fingers.
    pub kademlia: Option<KademliaConfig>,
    /// Chooses fingers or contacts by their round trips.
    pub has_proximity: bool,
    /// Makes the shard a cache.
    pub eviction: Eviction,
    /// Limits scripts by their processor time instead of by their steps.
    pub stopwatch: Option<Stopwatch>,
    /// Reads monotonic time, so that the pause after a long program grows if the host is crowded.
    pub clock: Option<fn() -> Duration>,
    /// The time limit of a script, instead of a fifth of `reach_timeout`.
    pub script_time_max: Option<Duration>,
    /// Tells the tickets of servers whose GET needs only the type of a collection.
    pub reads_strings: Option<fn(Ticket) -> bool>,
    /// An answer up to this length needs no room. The simulator lowers it, because its values are short.
    pub short_answer_bytes: usize,
    /// Whether any host can be a peer.
    pub is_open: bool,
    /// The rules for slots in doubt.
    pub doubt_rules: DoubtRules,
    /// Lets commands that can only read skip the confirmation by a majority.
    pub has_local_reads: bool,
    /// The part that the shard takes in leases.
    pub leases: Leases,
    /// The counter that all shards of the process share. Without one, the shard gives no votes.
    pub generations: Option<GenerationCounter>,
    /// The log may lack writes that this host has acknowledged, so its copies count for no majority
    /// until they are mirrored. Set this at each start until [`Core::has_distrusted`] is true.
    pub is_distrusted: bool,
    /// The rule by which the node may found a ring, if it has never met one.
    pub founding_rule: Option<FoundingRule>,
    /// The number of other hosts that the successor lists should have.
    pub hosts_wanted: Option<usize>,
    /// Lets the replicas of a busy shard take turns.
    pub staggers_frames: bool,
}

/// Unless this is `Off`, the monotonic time of each input has to count suspension, and to be read after
/// the input was received.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Leases {
    /// The shard makes no promises.
    Off,
    /// It makes promises to other owners.
    Granted,
    /// It also reads from leases itself.
    Used,
}

/// The levels that an earlier process has stored.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoredLevels {
    /// The level for format 3.
    pub names: FormatLevel,
    /// The level for format 4.
    pub ranks: FormatLevel,
    /// The level for format 5.
    pub deltas: FormatLevel,
    /// Whether `names` has ever been `FormatLevel::Founding`.
    pub is_founder: bool,
}

impl Builder {
    /// The settings of a new shard in a ring with an authority and `minority = serve`.
    #[must_use]
    pub fn new(config: CoreConfig) -> Self {
        Self {
            stored: StoredLevels::default(),
            seconding: Seconding::default(),
            kademlia: None,
            has_proximity: false,
            eviction: Eviction::default(),
            stopwatch: None,
            clock: None,
            script_time_max: None,
            reads_strings: None,
            short_answer_bytes: SHORT_ANSWER_BYTES,
            is_open: false,
            doubt_rules: DoubtRules::standard(config.log.is_some()),
            has_local_reads: false,
            leases: Leases::Off,
            generations: None,
            is_distrusted: false,
            founding_rule: None,
            hosts_wanted: None,
            staggers_frames: false,
            config,
        }
    }

    /// Makes a shard that has not started yet.
    #[must_use]
    pub fn build(self) -> Core {
        let (mut core, stored) = (Core::new(self.config), self.stored);
        core.steer_formats(|it| it.restore(Format::Names, stored.names));
        core.owner.handle_level(stored.names, core.now);
        core.steer_formats(|it| it.restore(Format::Ranks, stored.ranks));
        core.steer_formats(|it| it.restore(Format::Deltas, stored.deltas));
        if stored.is_founder {
            core.owner.handle_level(FormatLevel::Founding, core.now);
        }
        core.set_routing(self.kademlia, self.has_proximity);
        core.set_open(self.is_open);
        core.set_doubt_rules(self.doubt_rules);
        if self.seconding == Seconding::Awaited {
            core.begin_seconding();
        }
        core.owner.set_eviction(self.eviction);
        core.owner.count_generations(self.generations);
        core.owner.programs.stopwatch = self.stopwatch;
        core.owner.programs.clock = self.clock;
        core.owner.programs.script_time_max = self.script_time_max;
        core.owner.room.string_readers = StringReaders(self.reads_strings);
        core.gateway.request_batches.string_readers = StringReaders(self.reads_strings);
        core.owner.room.short_bytes = self.short_answer_bytes;
        core.owner.reads_locally = self.has_local_reads;
        if self.leases != Leases::Off {
            core.owner.replica.trust_clock(self.leases == Leases::Used);
        }
        if self.staggers_frames {
            core.owner.replica.stagger_frames();
        }
        core.owner.memberships.distrusts = self.is_distrusted;
        if let Some(ring) = &mut core.ring {
            match self.founding_rule {
                Some(rule) if stored.names == FormatLevel::Joining => {
                    ring.set_founding_rule(rule);
                }
                Some(_) => ring.skip_founding(),
                None => {}
            }
            if let Some(hosts) = self.hosts_wanted {
                ring.want_hosts(hosts);
            }
        }
        core
    }
}

impl Core {
    /// Limits scripts by this measure of processor time from now on.
    pub fn set_stopwatch(&mut self, stopwatch: Stopwatch) {
        self.owner.programs.stopwatch = Some(stopwatch);
    }

    fn set_routing(&mut self, kademlia: Option<KademliaConfig>, has_proximity: bool) {
        if let Some(config) = kademlia {
            let seed = !self.config.seed ^ u64::from(self.config.thread);
            self.router.use_kademlia(config, seed);
            self.ring.iter_mut().for_each(|it| it.drop_fingers());
        }
        if has_proximity {
            self.router.use_proximity();
            self.ring.iter_mut().for_each(|it| it.use_proximity());
        }
    }

    const fn set_open(&mut self, is_open: bool) {
        self.formats.set_open(is_open);
        self.peers.is_open = is_open;
        self.gateway.majority.is_open = is_open;
    }

    fn set_doubt_rules(&mut self, rules: DoubtRules) {
        self.owner.replica.set_doubt_rules(rules);
        self.steer_formats(|it| it.doubt_rules = rules);
        // The gateway acts before the ring has its last format.
        let resends = self.formats.final_protocol().resends_writes();
        self.gateway.sends_once = !resends;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testnet::config;

    /// Otherwise the Redis port would split an MSET into single writes right after a restart.
    #[test]
    fn a_restarted_shard_knows_the_protocol_of_its_ring_before_any_input() {
        let mut builder = Builder::new(config(0, 0, 1, &[]));
        builder.doubt_rules.needs_majority = true;
        (builder.stored.names, builder.stored.ranks) =
            (FormatLevel::Upgraded, FormatLevel::Upgraded);
        let core = builder.build();
        assert!(core.protocol().keeps_commands_whole());
        assert_eq!(core.format(), 4);
    }
}
