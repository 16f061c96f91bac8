//! The bits of `Hello::features`, by which a side of a link tells its abilities and settings.

/// The bits that every node announces. A node without them runs a version before 0.4.0, and is refused. A node of
/// 0.4.0 reads each of them as one ability, and would send frames that this program does not take if one were missing.
pub const REQUIRED: u64 = 1
    | 1 << 16
    | 1 << 17
    | 1 << 18
    | 1 << 19
    | LONG_VALUES
    | 1 << 23
    | 1 << 24
    | 1 << 27
    | 1 << 28
    | 1 << 30;

/// The node has `minority = refuse`. Nodes that differ in this refuse each other.
pub const MAJORITY: u64 = 1 << 1;
/// The node has `routing = kademlia`. Nodes that differ in this refuse each other.
pub const KADEMLIA: u64 = 1 << 2;
/// The place of the two bits that tell the node's `eviction`.
pub const EVICTION_SHIFT: u32 = 3;
/// The node routes by proximity. This is only for reports.
pub const PROXIMITY: u64 = 1 << 20;
/// The node confirms its reads with a majority in format 4. This is only for reports.
pub const CONFIRMED_READS: u64 = 1 << 21;
/// The side takes values above 1 MiB. A node of 0.4.0 sends none to a client without this bit.
pub const LONG_VALUES: u64 = 1 << 22;
/// The node has `reads = leased`. This is only for reports.
pub const LEASED_READS: u64 = 1 << 25;
/// The node moves a client's link to the shard that the client names, and has room for a link to each shard.
pub(crate) const SHARD_LINKS: u64 = 1 << 29;
/// The node tells its founding, and takes a second Hello.
pub const FOUNDING_ID: u64 = 1 << 31;
/// The node tells a client that its ring has never had data of format 1.
pub const NO_FORMAT_1: u64 = 1 << 40;
/// The node takes request batches with a vote, and probes that ask for its generation.
pub const VOTES: u64 = 1 << 41;
/// The node takes runs: one request about the copies of many slots.
pub const RUNS: u64 = 1 << 42;

/// The bits of a node with so many shards, apart from those of its settings.
#[must_use]
pub const fn of_node(shards: u8) -> u64 {
    REQUIRED | FOUNDING_ID | VOTES | RUNS | (shards as u64) << SHARDS_SHIFT
}

/// The number of shards of a node with these features.
#[must_use]
pub const fn shards(features: u64) -> u8 {
    (features >> SHARDS_SHIFT) as u8
}

/// The number of a node's shards, if it invites a client to dial each of them.
#[must_use]
pub fn offered_shards(features: u64) -> Option<u8> {
    Some(shards(features)).filter(|it| *it > 0 && features & SHARD_LINKS != 0)
}

/// The bits that name the shard which dials, or the one that a client wants.
pub(crate) const fn of_dialler(shard: u8) -> u64 {
    (shard.wrapping_add(1) as u64) << DIALLER_SHIFT
}

/// The shard that has dialled with these features, if they name it.
#[must_use]
pub const fn dialling_shard(features: u64) -> Option<u8> {
    ((features >> DIALLER_SHIFT) as u8).checked_sub(1)
}

/// Whether a node with these features may evict values that have no lifetime.
#[must_use]
pub const fn evicts_all_keys(features: u64) -> bool {
    (features >> EVICTION_SHIFT) & 3 == 1
}

const SHARDS_SHIFT: u32 = 32;
const DIALLER_SHIFT: u32 = 56;
