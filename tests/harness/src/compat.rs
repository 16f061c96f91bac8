//! The released launchers, as wrappers of [`RingBuilder`]. Their rings have the program's defaults.

pub mod ring_of_hosts;

use std::path::Path;
use std::time::Duration;

use crate::builder::RingBuilder;
use crate::certs::Authority;
use crate::circle::Circle;
use crate::durable::Durable;
use crate::ring::Ring;
use crate::serve::Serve;

impl Circle {
    /// Waits until the copies of node `index` are in sync.
    pub fn wait_level(&self, index: usize, limit: Duration) {
        self.wait_in_sync(index, limit);
    }
}

impl Ring {
    /// Starts `nodes` nodes at once and waits until `dev` prints `ready`.
    pub fn start(nodes: usize) -> Self {
        Self::with(nodes, &[])
    }

    /// Like `start`, with settings `key=value` for every node.
    pub fn with(nodes: usize, settings: &[&str]) -> Self {
        ring(nodes, settings).dev()
    }

    /// Like `with`, while no other test runs: for tests that measure time.
    pub fn alone(nodes: usize, settings: &[&str]) -> Self {
        ring(nodes, settings).alone().dev()
    }

    /// Like `alone`, with all files in `dir`, for example on a disk of its own.
    pub fn alone_in(dir: &Path, nodes: usize, settings: &[&str]) -> Self {
        ring(nodes, settings).alone().in_folder(dir).dev()
    }

    /// Like `alone`, with all nodes on one core.
    pub fn on_one_core(nodes: usize, settings: &[&str]) -> Self {
        ring(nodes, settings).alone().on_one_core().dev()
    }

    /// Like `with`, without a permit: for a ring that several tests share.
    pub fn shared(nodes: usize, settings: &[&str]) -> Self {
        ring(nodes, settings).shared().dev()
    }

    /// Like `with`. [`Ring::resize`] may change the number of nodes, up to `most`.
    pub fn resizable(nodes: usize, most: usize, settings: &[&str]) -> Self {
        ring(nodes, settings).growing_to(most).dev()
    }
}

impl Serve {
    /// Starts a single node in a new ring called `name`, with `settings` added, and waits until it
    /// is ready.
    pub fn single(name: &str, settings: &[&str]) -> Self {
        Self::signed_by(&Authority::create("test"), name, settings)
    }

    /// Like `single`, with a given authority, so that the test can also issue client certificates.
    pub fn signed_by(authority: &Authority, name: &str, settings: &[&str]) -> Self {
        ring(1, settings).named(name).single_signed_by(authority)
    }
}

impl Durable {
    /// A ring of one node with its log in `data`, and with `settings` added to its configuration.
    /// The node is not started yet.
    pub fn create(name: &str, data: &Path, settings: &[&str]) -> Self {
        ring(1, settings).named(name).durable(data)
    }
}

fn ring(nodes: usize, settings: &[&str]) -> RingBuilder {
    RingBuilder::without_init(nodes).set(settings)
}
