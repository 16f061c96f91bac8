//! The hosts that a node remembers across restarts.

use std::collections::BTreeMap;

use crate::peer::NodeName;

/// The part of a roster that outlasts the process. Times are milliseconds since 1970.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Remembered {
    /// The other hosts, each with the time since which it is known as a member.
    pub members: BTreeMap<NodeName, u64>,
    /// The hosts that have left or were forgotten, each with the time. This node is among them if
    /// it has left.
    pub gone: BTreeMap<NodeName, u64>,
}
