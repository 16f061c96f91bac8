//! Bounds and times of the Chord ring, with the relations between them. The settings of operators
//! are in `ChordConfig`, sizes on the wire in `crate::limits`.

use std::time::Duration;

/// Most arcs an arc cache keeps.
pub const ARCS_MAX: usize = 4096;

/// Most routers that one router tells when an arc shrinks, each counted once for each arc.
pub(super) const CACHERS_MAX: usize = 65_536;

pub(super) const RTT_PEERS_MAX: usize = 1024;

/// Most nodes a member cache keeps beside the bootstrappers.
pub(super) const CACHED_NODES_MAX: usize = 256;

/// How often a request of the ring is sent before its receiver counts as dead.
pub(super) const ASK_TRIES_MAX: u8 = 3;

/// Time between a broken link and the second try over a new one. It is long enough for every shard
/// to report its own broken link, so that one event is not counted twice.
pub(super) const RELINK_DELAY: Duration = Duration::from_millis(50);

/// Most candidates asked in one round of stabilisation.
pub(super) const CHASES_MAX: u8 = 64;

/// After a change, members stabilise this many times more often than in a quiet ring.
pub(super) const EAGERNESS: u32 = 8;

/// Deadline of a lookup that the ring itself makes.
pub(super) const RING_LOOKUP_DEADLINE: Duration = Duration::from_secs(5);

/// First and longest pause of a joiner between two attempts.
pub(super) const JOIN_PAUSE_MIN: Duration = Duration::from_millis(100);
/// See [`JOIN_PAUSE_MIN`].
pub(super) const JOIN_PAUSE_MAX: Duration = Duration::from_secs(2);

/// Stabilise intervals between two self-lookups of a quiet member.
pub(super) const SELF_LOOKUP_INTERVALS: u32 = 10;

/// Longest time that a leaver waits for the answers of its neighbours.
pub(super) const LEAVE_WAIT: Duration = Duration::from_secs(2);

/// Longest pause between two finger lookups, in stabilise intervals.
pub(super) const FINGER_INTERVALS_MAX: u32 = 16;

/// How long a hop that did not answer is avoided.
pub(super) const SUSPICION: Duration = Duration::from_secs(3);

/// Most nodes that a router suspects at a time. Their number needs a bound because other nodes'
/// answers can add names.
pub(super) const SUSPECTS_MAX: usize = 1024;

/// Most lookups that a router has started and not ended.
pub(super) const SEARCHES_MAX: usize = 65_536;

/// Most forwarded lookups, its own and others', whose acknowledgement a router waits for.
pub(super) const HOPS_MAX: usize = 65_536;

/// First and longest pause of an origin before it tries a failed lookup again.
pub(super) const RETRY_PAUSE_MIN: Duration = Duration::from_millis(5);
/// See [`RETRY_PAUSE_MIN`].
pub(super) const RETRY_PAUSE_MAX: Duration = Duration::from_millis(500);

/// Most peers named in one step of an iterative lookup.
pub(super) const CLOSER_MAX: usize = 4;

/// A lookup that has gone past its target goes back over predecessors for a short way only: at most
/// this many times the mean gap between members.
pub(super) const NEAR_GAPS: u8 = 8;

const _: () = assert!(RETRY_PAUSE_MIN.as_millis() < RETRY_PAUSE_MAX.as_millis());
const _: () = assert!(JOIN_PAUSE_MIN.as_millis() < JOIN_PAUSE_MAX.as_millis());
const _: () = assert!(LEAVE_WAIT.as_millis() < RING_LOOKUP_DEADLINE.as_millis());
