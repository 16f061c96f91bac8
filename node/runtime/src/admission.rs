//! The limits that clients share, and who pays when one is reached: the client that uses most, and no bystander.
//!
//! | limit | counted in | who pays |
//! |---|---|---|
//! | time in a turn | `ready_queue` | Connections and links take turns, a slice at a time. The one that was served most comes last. |
//! | `requests_max` | a `share`, sized by `request_pool` | Pipelines wait in the same order. A client that sends little at a time has an allowance. A client whose requests only wait is parked. |
//! | `buffers_max`: requests and long answers | a `share`, sized by `buffer_pool` | Long requests wait, and so do long answers (`shell::long_answers`). One client at a time gets a `loan`, or all would wait for each other. |
//! | `buffers_max`: long answers on their way | the `window` | Further long answers wait. That of a stuck owner leaves the window after half a second. |
//! | `buffers_max`: unread replies | the same `share` | Their client has to read before it is served again. They leave an eighth to the others. |
//! | `buffers_max`: spare buffers | the same `share` | Idle and waiting clients give them back. If idle connections alone fill the limit, some are closed. |
//! | `buffers_max`: transactions and WATCH | the same `share` | A transaction beyond a shard's equal part is refused, unless an eighth is free. The watched keys have a limit for each connection. |
//! | unread messages | `front::subscribers` | Publishers of a lagging subscriber's channels wait, and one that does not read is closed. |
//! | subscriptions of a shard | `front::subscribers` | A client has a limit of its own. A full shard closes its largest subscriber for a much smaller one. |
//! | the engine's tables of operations and replies | `Core::has_room_for` | Parked clients get half of them. Pipelines wait from three quarters on, and the rest is for the allowances. |
//! | requests of commands on many slots, such as WAIT, FLUSHDB and EXEC | `front::asks` | These commands get equal parts, and at least one request each. |
//! | a shard's time for scripts, and the broker's for patterns | `engine::owner::calls`, `engine::broker` | Further programs and costly matches wait, while plain commands go on. A script ends at `script_time_max`. |
//! | scans | `admin::keys` | One KEYS runs at a time, beside eight shorter scans. The others wait in order, one for each connection, and are refused after 15 s. |
//! | the cache of scripts | `front::resp::script_cache` | The connections that have added most lose their scripts. |
//! | a shard's mailbox | `mailbox` | Requests for that shard are refused. Answers wait. |
//! | requests and connections of an address | `rate_limits` | The requests of that address wait, and its further connections are refused. |
//! | connections (`io::descriptors`) | each port | A connection that is idle, stalled or in WAIT is closed after a grace. Until there is one, newcomers wait. |
//! | connections, handshakes, watchers and values over HTTP | `admin::places`, `admin::room` | The address with the most waits, is told to close, or is closed if it stalls. |
//! | native links | `link` | The longest idle client is closed, or else the new one is refused. Peers have places of their own. |
//! | TLS handshakes | `ready_queue`, `link` | New connections wait in the kernel. At the peer port, the oldest unfinished handshake is closed. |
//!
//! A *parked* client has no part of `requests_max`, and starts no further requests. WAIT, subscriptions and commands on
//! the whole ring park their client at once. Any other request may wait too, for a majority, a disk or the broker, so
//! `node::stalls` parks the clients that get no answers while others need their room. The values of their requests still
//! count towards `buffers_max`.
//!
//! A client that makes progress is not closed to make room, and an idle one gives its buffers back.
//! If the buffers are full and no long value has moved for a second, the node closes the clients that have stopped
//! reading or sending. After two in a row have stopped in their turn, it also closes those that wait with a part of a
//! request.
//!
//! An answer gets no room in advance if a third node passes it on, or if its request exceeds 256 KiB and goes to
//! another node.
//!
//! A shard takes at most two steps of TLS handshakes at the peer port, and two at the ports for Redis, before it serves
//! waiting clients and peers again.
//!
//! Each client has an `account` with its parts of the shares. Clients wait in one `fair_queue`, whatever they need.

pub(crate) mod account;
pub(crate) mod buffer_pool;
pub(crate) mod fair_queue;
pub(crate) mod loan;
mod own_claim;
pub(crate) mod rate_limits;
pub(crate) mod ready_queue;
mod request_pool;
pub(crate) mod share;

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use files::config::Config;

use self::buffer_pool::{BufferPool, Claims};
use self::fair_queue::Supply;
use self::rate_limits::RateLimits;
use self::ready_queue::ReadyQueue;
use self::request_pool::RequestPool;
use self::share::Share;
use crate::io::notify::Notify;
use crate::limits::{SLICES_PER_PASS, WINDOW_BYTES};

pub(crate) struct Admission {
    /// The limit of clients' requests in progress.
    pub(crate) requests: Rc<Share>,
    /// Sets that limit.
    request_pool: RequestPool,
    /// The limit of memory for the buffers of clients' connections, in bytes.
    pub(crate) memory: Rc<Share>,
    /// Sets that limit.
    pub(crate) buffers: BufferPool,
    /// The limit of the long answers that are on their way after a wait, in bytes.
    pub(crate) window: Rc<Share>,
    pub(crate) ready: ReadyQueue,
    /// Notified when a client begins to wait for `requests`.
    pub(crate) shortage: Notify,
    /// Shared by all shards.
    pub(crate) rate_limits: Arc<RateLimits>,
}

impl Admission {
    pub(crate) fn new(
        config: &Config,
        thread: u8,
        claims: Claims,
        request_claims: Arc<AtomicUsize>,
        rate_limits: Arc<RateLimits>,
    ) -> Self {
        let request_pool = RequestPool::new(
            request_claims,
            thread,
            (config.threads, config.shards),
            config.requests_max,
        );
        let buffers = BufferPool::new(claims, (config.threads, config.shards), config.buffers_max);
        Self {
            requests: Rc::clone(&request_pool.share),
            request_pool,
            memory: Rc::clone(&buffers.share),
            buffers,
            window: Share::new(WINDOW_BYTES),
            ready: ReadyQueue::default(),
            shortage: Notify::default(),
            rate_limits,
        }
    }

    pub(crate) fn renew(&self, config: &Config) {
        self.request_pool.set_max(config.requests_max);
        self.buffers.set_max(config.buffers_max);
    }

    /// Settles with the other threads, at the end of a turn.
    pub(crate) fn balance(&self) {
        self.balance_requests();
        self.buffers.balance();
    }

    /// Call this at the beginning of a turn too, because other threads may have taken the free requests meanwhile.
    pub(crate) fn balance_requests(&self) {
        self.request_pool.balance(self.ready.clients().requests);
    }

    /// The free requests that no client waits for.
    fn spare_requests(&self) -> usize {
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
