//! The hosts that a node remembers across restarts.

use std::collections::BTreeMap;

use crate::copy_rules::Zone;
use crate::peer::NodeName;

/// The part of a roster that outlasts the process. Times are milliseconds since 1970.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Remembered {
    /// The other hosts, each with the time since which it is known as a member.
    pub members: BTreeMap<NodeName, u64>,
    /// The hosts that have left or were forgotten, each with the time. This node is among them if
    /// it has left.
    pub gone: BTreeMap<NodeName, u64>,
    /// The zones of the hosts that have told one.
    pub zones: BTreeMap<NodeName, Zone>,
}

/// The words for a host that sends requests to this node, and gets none from it.
pub const CANNOT_DIAL: &str =
    "this node cannot dial it: check the name, and the firewalls of both hosts";
