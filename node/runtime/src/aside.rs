//! Whether the node has stepped aside: it can neither serve nor relay any slot, and sends its
//! clients elsewhere, by one [`rule`]. The admin thread decides that, and the shards tell it when to look.

pub(crate) mod judge;
pub(crate) mod rule;

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering};

use engine::core::Core;
use replication::DiskState;
use tokio::sync::{Mutex, Notify};

use self::judge::Judge;

/// The decision, shared by all threads.
#[derive(Debug, Default)]
pub(crate) struct Aside {
    is_on: AtomicBool,
    /// Whether the ring needs a majority and is not open. Other rings answer pages and the DHT API as well as they can.
    is_strict: AtomicBool,
    /// Notified when the decision may be out of date.
    pub(crate) news: Notify,
    /// Notified when the disk of a shard is late, hangs or works again.
    pub(crate) disk_news: Notify,
    /// The lock is held during a look at the shards, so that an old sight never follows a newer one.
    pub(crate) judge: Mutex<Judge>,
}

impl Aside {
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    #[inline]
    pub(crate) fn is_strict(&self) -> bool {
        self.is_strict.load(Ordering::Relaxed)
    }

    /// Returns whether that is a change.
    pub(crate) fn set(&self, is_on: bool, is_strict: bool) -> bool {
        self.is_strict.store(is_strict, Ordering::Relaxed);
        self.is_on.swap(is_on, Ordering::Relaxed) != is_on
    }
}

/// Notices changes of one shard, so that the admin thread of a quiet node need not poll.
#[derive(Default)]
pub(crate) struct Lookout {
    signs: Cell<Signs>,
    disk: Cell<(DiskState, bool)>,
}

/// Facts that are cheap enough to read in every turn.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
struct Signs {
    serves_all_slots: bool,
    has_others: bool,
    /// The numbers of remembered hosts, and of those that are down.
    hosts: Option<(usize, usize)>,
}

impl Lookout {
    pub(crate) fn look(&self, core: &Core, aside: &Aside) {
        let roster = core.roster();
        let signs = Signs {
            serves_all_slots: core.replica().serves_all_slots(),
            has_others: core.replica().places().has_others(),
            hosts: roster.map(|it| (it.remembered().members.len(), it.down().count())),
        };
        let disk = (core.replica().disk_state(), core.replica().is_disk_hung());
        if self.disk.replace(disk) != disk {
            aside.disk_news.notify_one();
        }
        if self.signs.replace(signs) != signs {
            aside.news.notify_one();
        }
    }
}

/// The error for clients of Redis Cluster, which then ask another node for its map.
pub(crate) const CLUSTER_DOWN: &str = "CLUSTERDOWN this node reaches no majority, so its slots are in doubt, and nothing was changed: use another node";
