//! Divides the file descriptors of the process. The log, the links to peers and the admin server
//! have a reserve that clients cannot use. The limit of open files decides how many connections
//! there may be. The HTTP port borrows the files that the clients of the shards do not use.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use files::config::Config;
use rustix::process::{Resource, getrlimit, setrlimit};
use storage::wal::settings::SyncPolicy;

use crate::limits::{
    ACCEPTS_PER_TURN, API_CONNECTIONS_MAX, DISK_FILES_MAX, HTTP_PLACES_RESERVED, LINKS_MAX,
};

#[derive(Clone, Debug)]
pub(crate) struct ConnectionsMax {
    /// Connections of DHT API clients.
    pub(crate) api: usize,
    /// Accepted links, of peers and native clients.
    pub(crate) accepted: usize,
    pub(crate) dialled: usize,
    files: Arc<ClientFiles>,
}

/// The use of the files for clients, which all threads share.
#[derive(Debug)]
struct ClientFiles {
    /// The connections for which each shard has files. Each takes two.
    places: usize,
    /// The connections of each shard.
    open: Vec<AtomicUsize>,
    /// The files that the HTTP port has borrowed.
    lent: AtomicUsize,
}

/// How many connections one turn accepts if there may be `max` of them. As many places are kept
/// free for the next turn.
pub(crate) fn accepts_per_turn(max: usize) -> usize {
    ACCEPTS_PER_TURN.min(max / 4)
}

impl ConnectionsMax {
    /// The limits for each of `shards` shards if the process may open `limit` files.
    pub(crate) fn of(limit: usize, shards: usize) -> Self {
        let reserve = FILES_OF_PROCESS + shards * (FILES_OF_SHARD + DISK_FILES_MAX);
        let each = limit.saturating_sub(reserve) / shards;
        let part = |percent: usize, files: usize| each.saturating_mul(percent) / 100 / files;
        Self {
            api: part(50, 2).clamp(CONNECTIONS_MIN, API_CONNECTIONS_MAX),
            accepted: part(25, 2).clamp(CONNECTIONS_MIN, LINKS_MAX),
            dialled: part(25, 4).clamp(DIALLED_MIN, LINKS_MAX),
            files: Arc::new(ClientFiles {
                places: part(50, 2),
                open: (0..shards).map(|_| AtomicUsize::new(0)).collect(),
                lent: AtomicUsize::new(0),
            }),
        }
    }

    pub(crate) fn set_open(&self, shard: u8, connections: usize) {
        self.files.open[usize::from(shard)].store(connections, Relaxed);
    }

    /// The files that the HTTP port may borrow, and those beyond which a shard has to wait. The gap lets the port
    /// give files back with notice to its clients.
    pub(crate) fn lendable(&self) -> [usize; 2] {
        let ClientFiles { places, open, .. } = &*self.files;
        let most = open.iter().map(|it| it.load(Relaxed)).max().unwrap_or(0);
        let unused = |turns| places.saturating_sub(most + turns * accepts_per_turn(self.api));
        [2, 1].map(|turns| unused(turns) * 2 * open.len())
    }

    pub(crate) fn set_lent(&self, files: usize) {
        self.files.lent.store(files, Relaxed);
    }

    /// Whether a shard with `open` connections has to wait for the HTTP port before it accepts further ones.
    pub(crate) fn awaits_files(&self, open: usize) -> bool {
        let lent = self.files.lent.load(Relaxed);
        let lent = lent.div_ceil(2 * self.files.open.len());
        lent > 0 && open + lent + accepts_per_turn(self.api) > self.files.places
    }

    /// The accepted links from which on further native clients would take the places for new links of peers.
    pub(crate) fn of_clients(&self) -> usize {
        // Handshakes in the last places of all are closed early.
        (self.accepted - 2 * accepts_per_turn(self.accepted)).max(CONNECTIONS_MIN)
    }

    /// Raises the limit of open files as far as possible and divides it between the shards. The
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
        let max = Self::of(files, shards);
        if max.api < API_CONNECTIONS_MAX.min(CONNECTIONS_TOLD) {
            let (clients, links) = (max.api * shards, max.accepted * shards);
            tracing::warn!(
                files,
                clients,
                links,
                peers = max.dialled,
                "the limit of open files (ulimit -n) allows only so many clients and links, and each shard dials only so many peers: raise it, or LimitNOFILE= of the service"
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
        let max = ConnectionsMax::of(limit.parse().unwrap(), proto::limits::SHARDS_MAX);
        assert!(
            max.dialled >= 1_000 && max.api >= CONNECTIONS_TOLD,
            "{max:?}"
        );
    }

    #[test]
    fn the_http_port_borrows_only_files_that_are_unused() {
        for shards in [1, 2, 4] {
            let max = ConnectionsMax::of(1024, shards);
            assert!(max.lendable()[0] >= 100, "{shards}: {max:?}");
            assert!(!max.awaits_files(max.api));
            max.set_lent(max.lendable()[0]);
            let waits_at = (0..max.api).find(|open| max.awaits_files(*open)).unwrap();
            assert!(waits_at > max.api / 5);
            max.set_open(0, waits_at);
            max.set_lent(max.lendable()[1]);
            assert!(!max.awaits_files(waits_at));
            max.set_open(0, max.api);
            assert_eq!(max.lendable(), [0, 0]);
        }
    }

    #[test]
    fn connections_follow_the_limit_and_leave_the_reserve() {
        for (limit, shards) in [(1024, 1), (1024, 2), (4096, 2), (1 << 20, 64)] {
            let max = ConnectionsMax::of(limit, shards);
            let files = shards * (2 * max.api + 2 * max.accepted + 4 * max.dialled);
            let reserve = FILES_OF_PROCESS + shards * (FILES_OF_SHARD + DISK_FILES_MAX);
            assert!(files + reserve <= limit, "{limit} {shards}: {max:?}");
            assert!(max.api >= 64, "{limit} {shards}: {max:?}");
        }
        let unlimited = ConnectionsMax::of(usize::MAX, 2);
        assert_eq!(
            (unlimited.api, unlimited.accepted),
            (API_CONNECTIONS_MAX, LINKS_MAX)
        );
        assert_eq!(ConnectionsMax::of(64, 1).api, CONNECTIONS_MIN);
    }
}
