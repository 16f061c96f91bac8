//! The limits of the runtime: bytes, counts and deadlines. Relations between them are checked at
//! compile time.

use std::time::Duration;

use proto::limits::{FRAME_BODY_BYTES_MAX, VALUE_BYTES_MAX};
use proto::{dht_api, resp};

/// Entries of each worker's submission queue. They are few, because rings count towards
/// RLIMIT_MEMLOCK.
pub(crate) const RING_ENTRIES: u32 = 256;

/// Messages from other shards that are handled in one turn.
pub(crate) const MAILS_PER_TURN: usize = 256;

/// Size at which a receive buffer starts, and to which it shrinks back.
pub(crate) const RECEIVE_BYTES_MIN: usize = 4 * 1024;

/// Largest receive buffer while messages are short. It holds more than one whole DHT API message,
/// and limits what a connection receives in one turn of the event loop.
pub(crate) const RECEIVE_BYTES_MAX: usize = 128 * 1024;

/// The receive buffer for the longest command of a Redis client that has not logged in. A larger buffer
/// grows only when it is nearly full.
pub(crate) const MESSAGE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The most room that a shard offers to the long answers of a turn.
pub(crate) const OFFER_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Bytes of long answers on their way to a shard, from which it fetches no further ones. Short answers
/// wait behind them on the links.
pub(crate) const WINDOW_BYTES: usize = 2 * LINK_CHUNK_BYTES;

/// Bytes of the long values that the clients of all HTTP servers send or read at a time, if `buffers_max` allows it.
pub(crate) const HTTP_VALUES_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Time after which a client with unread answers checks again whether there is memory for more.
pub(crate) const BACKLOG_PAUSE: Duration = Duration::from_millis(500);

/// Bytes of unsent answers on an API connection at which the node stops reading its requests, or
/// moves the answers to the backlog of a Redis client.
pub(crate) const API_OUTPUT_BYTES_PAUSE: usize = 64 * 1024;

/// Memory that a connection keeps for its next answers.
pub(crate) const OUTPUT_BYTES_KEPT: usize = 16 * 1024;
/// The longest time that the first answers to a pipeline wait for the others.
pub(crate) const PIPELINE_WAIT: Duration = Duration::from_millis(10);

/// Requests of one API connection that may be in progress on other shards and nodes.
pub(crate) const API_IN_FLIGHT_MAX: usize = 256;

/// Bytes of a value that count as one more request.
pub(crate) const BYTES_PER_REQUEST: usize = 2 * 1024;

/// Requests that a connection with a backlog may start before others have their turn.
pub(crate) const REQUESTS_PER_SLICE: usize = 32;

/// Memory that a connection may always take, however little is left of `buffers_max`.
pub(crate) const MEMORY_ALLOWANCE: usize = 2 * RECEIVE_BYTES_MIN;

/// Silence of a client after which its connection may be closed to make room for others.
pub(crate) const REST_MIN: Duration = Duration::from_secs(1);

/// The same for a client that has not sent anything yet: its first request may be on its way.
pub(crate) const SILENCE_MIN: Duration = Duration::from_millis(50);

/// The most idle connections of each kind that give their buffers back in one turn.
pub(crate) const SHRINKS_PER_SWEEP: usize = 1024;

/// Age of an unfinished handshake at which its link may be closed to make room for others.
pub(crate) const HANDSHAKE_AGE_MIN: Duration = Duration::from_millis(250);

/// Requests that a sparse client may always have in progress, however many others there are.
pub(crate) const REQUESTS_ALLOWANCE: usize = 24;

/// Time without an answer after which a client gives up its part of `requests_max`, if others wait for it.
pub(crate) const STALL_TIME: Duration = Duration::from_millis(100);

/// A client is sparse while it sends no more than this at a time.
pub(crate) const SPARSE_BYTES_MAX: usize = RECEIVE_BYTES_MIN / 4 * 3;

/// Work for one connection before others have their turn. One unit is a GET of a small value.
pub(crate) const SLICE_WORK: usize = 256;

/// Waiting frames of peers get so many times as long as the last timeout took, before the next one.
pub(crate) const TIMEOUT_REST: u32 = 4;

/// Time in a turn of the event loop after which received requests wait for the next turn.
pub(crate) const TURN_MAX: Duration = Duration::from_millis(1);

/// Work between two readings of the clock.
pub(crate) const WORK_PER_LOOK: usize = 64;

/// Work after which received requests wait for the next turn, however fast it was done: answers are
/// only sent when the turn is over.
///
/// Measured with logged PUTs at depth 64: half the length costs 4 %. Turns and slices of twice the
/// length are slower too, because their data leave the processor's cache. Four times the length
/// with unchanged batches saves 2 to 5 %, but other clients wait longer.
pub(crate) const WORK_PER_TURN: usize = 2048;

/// Bytes received or sent that take as long as a GET of a small value.
pub(crate) const BYTES_PER_WORK: usize = 512;

/// Connections of peers, and as many of clients, that are served before the event loop asks the
/// kernel for new events, if there is time.
pub(crate) const SLICES_PER_PASS: usize = 64;

/// Steps of TLS handshakes of each kind before the event loop asks again. Each takes up to 0.2 ms,
/// but one with a key share of P-384 can take longer than [`TURN_MAX`].
pub(crate) const HANDSHAKES_PER_PASS: usize = 2;

/// Number of links, or of clients, that wait for a step of their handshake at which no further one
/// is accepted.
pub(crate) const HANDSHAKES_WAITING_MAX: usize = 64;

/// Bytes that the requests in progress of one API connection may hold: values to be stored, answers
/// that wait for an earlier one, and expected answers, estimated by the size of the last ones.
pub(crate) const API_IN_FLIGHT_BYTES_MAX: usize = 1024 * 1024;

/// Bytes of values that all requests in progress on one shard may hold.
pub(crate) const OPERATIONS_BYTES_MAX: usize = 64 * 1024 * 1024;

pub(crate) const API_CONNECTIONS_MAX: usize = 16 * 1024;

/// Time for a client to send a whole message, from its first byte on.
pub(crate) const FRAME_DEADLINE: Duration = Duration::from_secs(10);

/// A client gets one more second for so many bytes that have arrived.
pub(crate) const UPLOAD_BYTES_PER_S_MIN: u32 = 8 * 1024;

/// The time that a client earns by sending or reading `bytes`.
pub(crate) fn time_earned(bytes: usize) -> Duration {
    Duration::from_secs(bytes as u64) / UPLOAD_BYTES_PER_S_MIN
}

/// Time for a peer to finish TLS and the Hello exchange.
pub(crate) const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(5);

/// Time to connect to a peer.
pub(crate) const DIAL_DEADLINE: Duration = Duration::from_secs(2);

/// How long a peer may still read the last answer when its connection is being closed.
pub(crate) const LINGER_DEADLINE: Duration = Duration::from_secs(1);

/// Age of an attempt to connect at which news of the peer starts another one. The kernel would wait
/// for a second or more.
pub(crate) const CONNECT_AGE_MIN: Duration = Duration::from_millis(20);

/// Links of one shard in each direction.
pub(crate) const LINKS_MAX: usize = 4096;

/// Bytes queued for a link that is not up yet; more are dropped.
pub(crate) const LINK_DIALLING_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Bytes of queued answers on an accepted link at which the node stops reading its requests.
pub(crate) const LINK_OUTPUT_BYTES_PAUSE: usize = 2 * 1024 * 1024;

/// Bytes queued on a link above which its peer has to make progress: otherwise it counts as stuck
/// and the link is closed.
pub(crate) const LINK_OUTPUT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Frames of a link that the shard handles before the resulting outputs are carried out.
pub(crate) const LINK_FRAMES_PER_BATCH: usize = 64;

/// Bytes of frames that are encrypted and sent at once.
pub(crate) const LINK_CHUNK_BYTES: usize = 128 * 1024;

/// So many sends of a turn go straight to the kernel. A write with three copies needs two.
pub(crate) const FIRST_SENDS: u8 = 2;

/// Unacknowledged data for this long ends a connection between nodes.
pub(crate) const LINK_USER_TIMEOUT: Duration = Duration::from_secs(8);

/// The same for a link on which a write was not answered in time: at least, and at most.
pub(crate) const LINK_STUCK_AGES: [Duration; 2] =
    [Duration::from_millis(250), Duration::from_secs(1)];

/// Silence of a peer after which TCP asks whether it is alive, and how often it asks.
pub(crate) const LINK_KEEPALIVE: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(2)];

/// The same for API clients. It is longer, because thousands of them may be idle.
pub(crate) const API_KEEPALIVE: [Duration; 2] = [Duration::from_secs(60), Duration::from_secs(10)];

/// Bytes of answers that the kernel buffers for a client beyond what the client's window takes.
pub(crate) const API_UNSENT_BYTES_MAX: u32 = 16 * 1024;

/// Bytes of requests that the kernel buffers for a client while the node does not read them.
pub(crate) const API_UNREAD_BYTES_MAX: usize = 64 * 1024;

/// Rough estimate of the kernel's memory for a client that does not read. It is added to the
/// connection's buffers while a send is in progress.
pub(crate) const KERNEL_BYTES: usize = 32 * 1024;
/// The buffers of both ends of a connection hold fewer bytes than this, unless the kernel is tuned.
pub(crate) const SOCKET_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A client that reads no byte of its answers for this long loses its connection.
pub(crate) const API_USER_TIMEOUT: Duration = Duration::from_secs(30);

/// Most connections taken from a listener before other work has its turn.
pub(crate) const ACCEPTS_PER_TURN: usize = 64;

/// Pause after an accept that failed because there was no descriptor or memory.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(crate) const LISTEN_BACKLOG: i32 = 4096;

/// Calls from the admin thread that may wait for a shard.
pub(crate) const CONTROL_QUEUE: usize = 256;

/// Jobs that may wait for a worker's disk thread: more than a log or a recovery ever has in
/// progress.
pub(crate) const DISK_QUEUE: usize = 256;

/// Segments that a worker's ring has open: the last ones that were written or recovered.
pub(crate) const RING_FILES_MAX: usize = 8;

/// Files that the log of one shard has open: two handles for each on its ring, those of its disk
/// thread, and some on the way from one to the other.
pub(crate) const DISK_FILES_MAX: usize = 2 * RING_FILES_MAX + data::segments::OPEN_FILES_MAX + 5;

/// Connections that each HTTP server may have in any case. The admin server has no others.
pub(crate) const HTTP_PLACES_RESERVED: usize = 64;

/// Connections at `http_address`, if memory and open files allow them.
pub(crate) const HTTP_CONNECTIONS_MAX: usize = 16 * 1024;

/// The memory with which such a connection counts: its task, and the buffers of hyper and rustls.
pub(crate) const HTTP_CONNECTION_BYTES: usize = 32 * 1024;

/// The longest value or answer over HTTP that never waits for memory.
pub(crate) const HTTP_ALLOWANCE_BYTES: usize = 4 * 1024;

/// The announced time for which an HTTP connection may be idle. Most pools and proxies close theirs earlier.
pub(crate) const HTTP_KEEP_ALIVE: Duration = Duration::from_secs(120);

/// Requests of HTTP clients that are on their way to a shard. The rest of its queue is for probes and operators.
pub(crate) const HTTP_CALLS_MAX: usize = CONTROL_QUEUE / 4;

/// Connections to one HTTP server that may watch keys. Each watched key has a lease that shard 0 renews.
pub(crate) const WATCHERS_MAX: usize = 512;

/// TLS handshakes of one address at `http_address`. A pool with one thread could not continue many more in time.
pub(crate) const HTTPS_HANDSHAKES_MAX: usize = 64;

/// Time for which a silent HTTPS client waits in the kernel, where it takes no place. A pool with one thread opens all
/// its connections before it sends on any, and may need 10 ms for each.
pub(crate) const HTTPS_SILENCE_MAX: Duration = Duration::from_secs(60);

/// Time after which a full HTTP server looks again for a connection whose grace is over.
pub(crate) const PLACE_PAUSE: Duration = Duration::from_millis(20);

/// The most time beyond [`API_USER_TIMEOUT`] that an HTTP client earns for a pause, by the bytes that it has read.
pub(crate) const HTTP_READ_PAUSE_MAX: Duration = Duration::from_secs(600);

/// Time for an admin client to send its first request, and for a step of an HTTP client while others wait for places.
pub(crate) const ADMIN_PEER_DEADLINE: Duration = Duration::from_secs(5);

/// Client addresses that have an allowance of their own; all further addresses share one.
pub(crate) const RATE_ADDRESSES_MAX: usize = 64 * 1024;

/// Time between two searches for addresses that can be forgotten.
pub(crate) const RATE_SWEEP_PAUSE: Duration = Duration::from_secs(10);

/// Time between two log lines about one address that has reached a limit.
pub(crate) const RATE_LOG_PAUSE: Duration = Duration::from_secs(60);

/// Time that a call from the admin thread to a shard may take.
pub(crate) const ADMIN_DEADLINE: Duration = Duration::from_secs(15);

/// The longest time for which a connection stops reading in order to move. That covers the writes of a slow disk.
pub(crate) const MOVE_DEADLINE: Duration = Duration::from_millis(250);

/// A connection that has missed that deadline stays for so long, so that further attempts cost its client little.
pub(crate) const MOVE_PAUSE: Duration = Duration::from_secs(30);

/// Time to finish client requests in flight at shutdown.
pub(crate) const DRAIN_DEADLINE: Duration = Duration::from_secs(5);

/// Time to leave the ring at shutdown.
pub(crate) const LEAVE_DEADLINE: Duration = Duration::from_secs(10);

/// Time for other hosts to take over the records of this one at shutdown.
pub(crate) const HAND_OVER_DEADLINE: Duration = Duration::from_secs(10);

/// Time for links and workers to end at shutdown.
pub(crate) const FINISH_DEADLINE: Duration = Duration::from_secs(3);

/// Time between two log lines about the same peer and kind of problem.
pub(crate) const LOG_PAUSE: Duration = Duration::from_secs(5);

/// Peers whose log lines are counted. While all of these are recent, further peers are not logged.
pub(crate) const LOG_PEERS_MAX: usize = 1024;

const _: () = assert!(RECEIVE_BYTES_MAX >= 2 * dht_api::MESSAGE_BYTES_MAX);
const _: () = assert!(MESSAGE_BYTES_MAX >= resp::COMMAND_BYTES_MAX + 2);
const _: () = assert!(LINK_OUTPUT_BYTES_PAUSE > FRAME_BODY_BYTES_MAX);
const _: () = assert!(LINK_OUTPUT_BYTES_MAX > LINK_OUTPUT_BYTES_PAUSE);
const _: () = assert!(API_IN_FLIGHT_BYTES_MAX >= VALUE_BYTES_MAX);
const _: () = assert!(HTTP_VALUES_BYTES_MAX >= proto::limits::LONG_VALUE_BYTES_MAX);
