//! The limits that the clients of a core share, and the waits for them.
//!
//! | limit | counted in | when it is used up |
//! |---|---|---|
//! | time in a turn | `ready_queue` | Connections and links take turns, a slice at a time. |
//! | `requests_max` | a `share` | The node reads no further pipelines. A client that sends little at a time has an allowance. |
//! | `buffers_max` | a `share`, sized by `buffer_pool` | Long requests wait, and so do long answers (`shell::long_answers`). One client at a time gets a `loan`, or all would wait for each other. |
//! | requests and connections of an address | `rate_limits` | Requests wait, and further connections are refused. |
//! | connections (`io::descriptors`) | each port | An idle or stalled connection is closed after a grace. Until there is one, newcomers wait. |
//!
//! A client that makes progress is not closed to make room, and an idle one gives its buffers back.
//! If the buffers are full and no long value has moved for a second, the node closes the clients that have stopped
//! reading or sending. After two in a row have stopped in their turn, it also closes those that wait with a part of a
//! request.
//!
//! An answer gets no room in advance if a third node passes it on, if its request exceeds 256 KiB and goes to another
//! node, or if the gateway or the owner runs an older release.
//!
//! A core takes at most two steps of TLS handshakes at the peer port, and two at the ports for Redis, before it serves
//! waiting clients and peers again.
//!
//! Each client has an `account` with its parts of the shares. Clients wait in one `fair_queue`, whatever they need.

pub(crate) mod account;
pub(crate) mod buffer_pool;
pub(crate) mod fair_queue;
pub(crate) mod loan;
pub(crate) mod rate_limits;
pub(crate) mod ready_queue;
pub(crate) mod share;

use std::rc::Rc;
use std::sync::Arc;

use files::config::Config;

use self::buffer_pool::{BufferPool, Claims};
use self::fair_queue::Supply;
use self::rate_limits::RateLimits;
use self::ready_queue::ReadyQueue;
use self::share::{Share, requests_of_core};
use crate::limits::{SLICES_PER_PASS, WINDOW_BYTES};

pub(crate) struct Admission {
    /// The limit of clients' requests in progress.
    pub(crate) requests: Rc<Share>,
    /// The limit of memory for the buffers of clients' connections, in bytes.
    pub(crate) memory: Rc<Share>,
    /// Sets that limit.
    pub(crate) buffers: BufferPool,
    /// The limit of the long answers that are on their way after a wait, in bytes.
    pub(crate) window: Rc<Share>,
    pub(crate) ready: ReadyQueue,
    /// Shared by all cores.
    pub(crate) rate_limits: Arc<RateLimits>,
}

impl Admission {
    pub(crate) fn new(config: &Config, claims: Claims, rate_limits: Arc<RateLimits>) -> Self {
        let buffers = BufferPool::new(claims, config.shards, config.buffers_max);
        Self {
            requests: Share::new(requests_of_core(config)),
            memory: Rc::clone(&buffers.share),
            buffers,
            window: Share::new(WINDOW_BYTES),
            ready: ReadyQueue::default(),
            rate_limits,
        }
    }

    pub(crate) fn renew(&self, config: &Config) {
        self.requests.set_max(requests_of_core(config));
        self.buffers.set_max(config.buffers_max);
    }

    /// The free requests that no client waits for.
    pub(crate) fn spare_requests(&self) -> usize {
        self.requests
            .free()
            .saturating_sub(self.ready.clients().requests)
    }

    /// The free memory that no client waits for.
    pub(crate) fn spare_bytes(&self) -> usize {
        self.memory
            .free()
            .saturating_sub(self.ready.clients().bytes)
    }

    /// The means for the clients that wait. `has_room` says whether the engine takes their requests.
    pub(crate) fn supply(&self, has_room: bool) -> Supply {
        Supply {
            slices: SLICES_PER_PASS,
            requests: if has_room { self.requests.free() } else { 0 },
            bytes: self.buffers.supply(),
            window: self.window.free(),
            has_overdraft: self.buffers.may_overdraw(),
        }
    }
}
