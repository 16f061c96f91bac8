//! The report of a node about itself and the hosts that it knows. It is the request and the answer.

use std::collections::{BTreeMap, BTreeSet};

use crate::peer::NodeName;

/// The report of one node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// The facts that its summary lacks.
    pub vitals: Vitals,
    /// The hosts that it misses.
    pub down: BTreeSet<NodeName>,
    /// The hosts that have left or were forgotten, each with the time in milliseconds since 1970.
    pub gone: BTreeMap<NodeName, u64>,
}

/// The settings and limits of a node that an operator has to watch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Vitals {
    /// Its own setting `replication`.
    pub replication: u8,
    /// Its setting `memory_max`, in bytes.
    pub memory_max: u64,
    /// Whether it refuses writes at that limit.
    pub is_full: bool,
    /// The first end among its certificates, in seconds since 1970.
    pub certificate_end_s: u64,
    /// Whether its disk hangs.
    pub is_disk_hung: bool,
}
