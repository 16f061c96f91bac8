//! A ring of nodes that each have a network namespace of their own, as if they were on different
//! hosts. Tests cut their connections.

use crate::circle::Circle;
use crate::hosts::Hosts;
use crate::namespace::Switch;
use crate::native::Native;

/// The ring; its nodes and namespaces are removed when it is dropped.
pub struct RingOfHosts {
    hosts: Hosts,
    pub switch: Switch,
    pub circle: Circle,
}

impl RingOfHosts {
    /// Starts `nodes` nodes with these lines in `[dht]` and waits until they form a ring with all
    /// copies. Node `n` is in namespace `n`.
    #[must_use]
    pub fn start(ring: &str, nodes: usize, settings: &[&str]) -> Self {
        let defaults = ["shards = 1", "data_dir =", "segment_bytes = 32MiB"];
        let builder = super::ring(nodes, &defaults).set(settings).named(ring);
        let mut hosts = builder.bootstrappers(1).in_namespaces().plan();
        let switch = hosts.switch.take().expect("the hosts have namespaces");
        for host in 0..nodes {
            hosts.start_with(host, |plan| plan.start_in(&switch.name(host)));
        }
        let circle = hosts.circle();
        switch.inside(0, || circle.wait_whole(&circle.all()));
        Self {
            hosts,
            switch,
            circle,
        }
    }

    /// Connects to the native API of node `index`. Call it inside the node's namespace.
    #[must_use]
    pub fn native(&self, index: usize) -> Native {
        self.hosts.native(index)
    }

    /// Runs `work` for every node at the same time, each in the namespace of its node. Returns the
    /// results in the order of the nodes.
    pub fn everywhere<T: Send>(&self, work: impl Fn(usize) -> T + Sync) -> Vec<T> {
        self.switch.everywhere(work)
    }
}
