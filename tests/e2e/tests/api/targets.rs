//! The targets of the DHT API tests: a single node, and a node in a ring that does not own the
//! requested keys. Tests that run at the same time share them.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};

use harness::builder::RingBuilder;
use harness::dht::{Client, KeyBytes};
use harness::ring::Ring;
use harness::serve::Serve;

pub(crate) enum Target {
    /// A ring of one.
    Single(Arc<Serve>),
    /// Node 0 of a ring of three.
    Gateway(Arc<Ring>),
}

impl Target {
    pub(crate) fn single() -> Self {
        static NODE: Mutex<Weak<Serve>> = Mutex::new(Weak::new());
        Self::Single(share(&NODE, || RingBuilder::new(1).set(SETTINGS).single()))
    }

    pub(crate) fn gateway() -> Self {
        static RING: Mutex<Weak<Ring>> = Mutex::new(Weak::new());
        Self::Gateway(share(&RING, || {
            RingBuilder::new(3).set(SETTINGS).shared().dev()
        }))
    }

    pub(crate) fn api(&self) -> SocketAddr {
        match self {
            Self::Single(node) => node.plan.api(),
            Self::Gateway(ring) => ring.nodes[0].api,
        }
    }

    pub(crate) fn client(&self) -> Client {
        Client::connect(self.api())
    }

    /// A key that starts with `text`. In a ring, a node other than the gateway owns it.
    pub(crate) fn key(&self, text: &str) -> KeyBytes {
        let Self::Gateway(ring) = self else {
            return harness::dht::key(text);
        };
        let all = ring.all();
        let keys = (0..1000).map(|at| harness::dht::key(&format!("{text} {at}")));
        let mut remote = keys.filter(|key| ring.owner(&all, key) != 0);
        remote.next().expect("a gateway does not own everything")
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        match self {
            Self::Single(node) => vec![node.process.pid()],
            Self::Gateway(ring) => ring.nodes.iter().map(|node| node.pid).collect(),
        }
    }
}

/// Returns what `shared` holds if another test still uses it. Otherwise starts a new one.
fn share<T>(shared: &Mutex<Weak<T>>, start: impl FnOnce() -> T) -> Arc<T> {
    let mut shared = shared
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner);
    if let Some(running) = shared.upgrade() {
        return running;
    }
    let started = Arc::new(start());
    *shared = Arc::downgrade(&started);
    started
}

/// A value with the shortest lifetime has to outlast a slow read.
const SETTINGS: &[&str] = &["ttl_min=30s"];
