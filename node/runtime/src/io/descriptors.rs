//! Divides the file descriptors of the process. The log, the links to peers and the admin server
//! have a reserve that clients cannot use. The limit of open files decides how many connections
//! there may be. The clients of all threads share one limit, because their connections move.
//! The HTTP port borrows the files that they do not use.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use files::config::Config;
use rustix::process::{Resource, getrlimit, setrlimit};
use storage::wal::settings::SyncPolicy;
use tokio::sync::Notify;

use crate::limits::{
    ACCEPTS_PER_TURN, API_CONNECTIONS_MAX, DISK_FILES_MAX, HTTP_PLACES_RESERVED, LINKS_MAX,
};

#[derive(Clone, Debug)]
pub(crate) struct ConnectionsMax {
    /// Connections of the clients of Redis and of the DHT API, on all threads together.
    pub(crate) api: usize,
    /// Accepted links of each shard, of peers and native clients.
    pub(crate) accepted: usize,
    /// Dialled links of each thread.
    pub(crate) dialled: usize,
    /// The threads for which there are files.
    pub(crate) threads: u8,
    shards: usize,
    files: Arc<ClientFiles>,
}

/// The use of the files for clients, which all threads share.
#[derive(Debug)]
struct ClientFiles {
    /// The connections for which the node has files. Each takes two.
    places: usize,
    open: AtomicUsize,
    /// Notified when a connection closes on any thread.
    closed: Notify,
    /// The files that the HTTP port has borrowed.
    lent: AtomicUsize,
}

/// How many connections one turn accepts if there may be `max` of them. As many places are kept
/// free for the next turn.
pub(crate) fn accepts_per_turn(max: usize) -> usize {
    ACCEPTS_PER_TURN.min(max / 4)
}

impl ConnectionsMax {
    /// The limits if the process may open `limit` files. Spare threads get at most an eighth of them.
    pub(crate) fn of(limit: usize, threads: u8, shards: u8) -> Self {
        let spares = usize::from(threads - shards).min(limit / 8 / FILES_OF_SPARE_THREAD);
        let (shards, threads) = (usize::from(shards), usize::from(shards) + spares);
        let reserve = FILES_OF_PROCESS
            + shards * (FILES_OF_SHARD + DISK_FILES_MAX)
            + spares * FILES_OF_SPARE_THREAD;
        let quarter = limit.saturating_sub(reserve) / 4;
        Self {
            api: quarter.clamp(CONNECTIONS_MIN * shards, API_CONNECTIONS_MAX * threads),
            accepted: (quarter / 2 / shards).clamp(CONNECTIONS_MIN, LINKS_MAX),
            dialled: (quarter / 4 / threads).clamp(DIALLED_MIN, LINKS_MAX),
            threads: threads as u8,
            shards,
            files: Arc::new(ClientFiles {
                places: quarter,
                open: AtomicUsize::new(0),
                closed: Notify::new(),
                lent: AtomicUsize::new(0),
            }),
        }
    }

    /// The connections of all threads.
    pub(crate) fn open(&self) -> usize {
        self.files.open.load(Relaxed)
    }

    pub(crate) fn note_opened(&self) {
        self.files.open.fetch_add(1, Relaxed);
    }

    pub(crate) fn note_closed(&self) {
        self.files.open.fetch_sub(1, Relaxed);
        self.files.closed.notify_waiters();
    }

    /// The connections that the node has to close before it accepts further ones.
    pub(crate) fn excess(&self) -> usize {
        (self.open() + self.accepted_at_once()).saturating_sub(self.api)
    }

    /// Waits until there is no excess.
    pub(crate) async fn room(&self) {
        loop {
            // The wait begins before the check, so that it misses no close on another thread.
            let closed = self.files.closed.notified();
            if self.excess() == 0 {
                return;
            }
            closed.await;
        }
    }

    /// The part of [`ConnectionsMax::api`] by which one shard paces its accepts.
    pub(crate) const fn of_acceptor(&self) -> usize {
        self.api / self.shards
    }

    /// The connections that all shards may accept in one turn each. As many places are kept free.
    pub(crate) fn accepted_at_once(&self) -> usize {
        accepts_per_turn(self.of_acceptor()) * self.shards
    }

    /// The files that the HTTP port may borrow, and those beyond which the shards have to wait. The gap lets the port
    /// give files back with notice to its clients.
    pub(crate) fn lendable(&self) -> [usize; 2] {
        let used = |turns| self.open() + turns * self.accepted_at_once();
        [2, 1].map(|turns| self.files.places.saturating_sub(used(turns)) * 2)
    }

    pub(crate) fn set_lent(&self, files: usize) {
        self.files.lent.store(files, Relaxed);
    }

    /// Whether the shards have to wait for the HTTP port before they accept further connections.
    pub(crate) fn awaits_files(&self) -> bool {
        let lent = self.files.lent.load(Relaxed).div_ceil(2);
        lent > 0 && self.open() + lent + self.accepted_at_once() > self.files.places
    }

    /// The accepted links from which on further native clients would take the places for new links of peers.
    pub(crate) fn of_clients(&self) -> usize {
        // Handshakes in the last places of all are closed early.
        (self.accepted - 2 * accepts_per_turn(self.accepted)).max(CONNECTIONS_MIN)
    }

    /// Raises the limit of open files as far as possible and divides it between the threads. The
    /// usual soft limit of 1,024 exists for programs that use `select`, which this one does not.
    ///
    /// Fails if the shards alone would use up the limit, because the node could then serve no client.
    pub(crate) fn of_process(config: &Config) -> io::Result<Self> {
        let shards = usize::from(config.shards.max(1));
        let mut limit = getrlimit(Resource::Nofile);
        let soft = limit.current;
        limit.current = limit.maximum;
        if let Err(error) = setrlimit(Resource::Nofile, limit) {
            tracing::warn!(%error, "cannot raise the limit of open files");
            limit.current = soft;
        }
        let files = limit.current.and_then(|files| usize::try_from(files).ok());
        let files = files.unwrap_or(usize::MAX);
        let needed = FILES_OF_PROCESS_MIN + shards * files_of_shard_min(config);
        if files < needed {
            let at = config.place_of("shards");
            return Err(io::Error::other(format!(
                "it can be at most {files}, but shards = {shards} ({at}) needs {needed}: raise the hard limit \
                 (ulimit -Hn, or LimitNOFILE= of the service), or lower shards"
            )));
        }
        let max = Self::of(files, config.threads, config.shards);
        if max.of_acceptor() < CONNECTIONS_TOLD || max.threads < config.threads {
            let (clients, links) = (max.api, max.accepted * shards);
            tracing::warn!(
                files,
                threads = max.threads,
                clients,
                links,
                peers = max.dialled,
                "the limit of open files (ulimit -n) allows only so many threads, clients and links, and each thread dials only so many peers: raise it, or LimitNOFILE= of the service"
            );
        }
        Ok(max)
    }
}

/// The files that a shard needs for its first write, without any connection. Its log keeps more open as it grows, up to
/// [`DISK_FILES_MAX`]. But a small log works with these, so the node does not insist on the rest.
fn files_of_shard_min(config: &Config) -> usize {
    // The event loop with its waker, two timers with two handles each, and a pair of sockets.
    const OF_EVENT_LOOP: usize = 8;
    let listeners = 3 + usize::from(config.trusts_local_clients);
    // The log's folder, and the handles of its last segment with io_uring.
    let of_log = match (&config.data_dir, config.fsync) {
        (None, _) => 0,
        (Some(_), SyncPolicy::Always) => 3,
        (Some(_), SyncPolicy::Interval(_) | SyncPolicy::Never) => 4,
    };
    OF_EVENT_LOOP + 2 * listeners + of_log
}

/// The files that an idle process has open beside those of its shards, and enough for a few connections.
const FILES_OF_PROCESS_MIN: usize = 32;

/// The reserves of the two HTTP servers, and standard streams, listeners, the log file, the data
/// folder's lock and what libraries keep open.
const FILES_OF_PROCESS: usize = 2 * HTTP_PLACES_RESERVED + 64;

/// A shard's ring or epoll instance, wakers, timers, listeners, and connections that are closing.
const FILES_OF_SHARD: usize = 48;

/// The event loop and the timers of a spare thread, and its links in a small ring.
const FILES_OF_SPARE_THREAD: usize = 24;

/// Links to peers that a shard may have in any case.
const DIALLED_MIN: usize = 16;

/// Connections of each other kind that a shard may have in any case.
const CONNECTIONS_MIN: usize = 32;

/// If a shard may have fewer clients than this, the log says so.
const CONNECTIONS_TOLD: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_lets_the_most_shards_dial_a_thousand_peers() {
        let unit = include_str!("../../../../deploy/chordite.service");
        let limit = unit
            .lines()
            .find_map(|it| it.strip_prefix("LimitNOFILE="))
            .unwrap();
        let max = ConnectionsMax::of(limit.parse().unwrap(), 64, 64);
        assert!(
            max.dialled >= 1_000 && max.of_acceptor() >= CONNECTIONS_TOLD,
            "{max:?}"
        );
    }

    #[test]
    fn the_http_port_borrows_only_files_that_are_unused() {
        for shards in [1, 2, 4] {
            let max = ConnectionsMax::of(1024, shards, shards);
            assert!(max.lendable()[0] >= 100, "{shards}: {max:?}");
            max.set_lent(max.lendable()[0]);
            while !max.awaits_files() {
                max.note_opened();
            }
            assert!(max.open() > max.api / 5);
            max.set_lent(max.lendable()[1]);
            assert!(!max.awaits_files());
            (max.open()..max.api).for_each(|_| max.note_opened());
            assert_eq!(max.lendable(), [0, 0]);
        }
    }

    #[test]
    fn connections_follow_the_limit_and_leave_the_reserve() {
        for (limit, threads, shards) in [(1024, 1, 1), (1024, 2, 2), (4096, 8, 2), (1 << 20, 64, 8)]
        {
            let max = ConnectionsMax::of(limit, threads, shards);
            assert_eq!(max.threads, threads);
            let (threads, shards) = (usize::from(threads), usize::from(shards));
            let files = 2 * max.api + 2 * max.accepted * shards + 4 * max.dialled * threads;
            let reserve = FILES_OF_PROCESS + shards * (FILES_OF_SHARD + DISK_FILES_MAX);
            assert!(files + reserve <= limit, "{limit} {shards}: {max:?}");
            assert!(max.api >= 64 * shards, "{limit} {shards}: {max:?}");
        }
        let unlimited = ConnectionsMax::of(usize::MAX, 8, 2);
        assert_eq!(
            (unlimited.api, unlimited.accepted),
            (8 * API_CONNECTIONS_MAX, LINKS_MAX)
        );
        assert_eq!(ConnectionsMax::of(64, 1, 1).api, CONNECTIONS_MIN);
    }

    #[test]
    fn spare_threads_leave_most_files_to_the_clients() {
        let [few, many] = [2, 64].map(|threads| ConnectionsMax::of(1024, threads, 2));
        assert!(
            many.threads == 7 && many.api >= few.api * 3 / 4,
            "{few:?} {many:?}"
        );
    }
}
