//! The settings of replication.

use std::time::Duration;

use proto::copy_rules::Zone;

/// The settings of the copies.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ReplicaConfig {
    /// The number of hosts that have a copy of each slot, the serving one included.
    pub copies: usize,
    /// The number of hosts that must have a write on their disks before it is answered, if as many
    /// are in reach. With `minority = refuse`, a write also needs a majority of its group.
    pub write_quorum: usize,
    /// The number of hosts that must be in reach for a write. With fewer it is refused.
    pub write_quorum_min: usize,
    /// The zone of this host.
    pub zone: Zone,
    /// The time between two comparisons of the same copies.
    pub compare_interval: Duration,
    /// The unit of the deadlines for other hosts. A host that does not confirm a write within four times this time
    /// counts as out of reach (docs/design/replication.md#the-life-of-a-copy).
    pub reach_timeout: Duration,
    /// The time that a lost host has to come back before another one gets copies in its place.
    pub repair_delay: Duration,
    /// The most bytes of records that the shards of a host send or take in a second to make copies equal.
    pub repair_rate: u64,
}

impl ReplicaConfig {
    /// A shard that does not run for longer may have lost its slots to other hosts, and claims them
    /// again. This time is well above `reach_timeout`, because new claims of a shard that is only
    /// busy would make it busier.
    #[must_use]
    pub fn pause_max(&self) -> Duration {
        self.reach_timeout * 4
    }
}
