//! A run as requested on the command line, already validated.

pub mod credentials;
pub(crate) mod homes;
pub mod owners;
mod shares;

use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use http_client::password::InClear;
use proto::peer::NodeName;

use crate::plan::credentials::Credentials;
use crate::plan::homes::Homes;
use crate::plan::owners::Owners;
use crate::workload::dataset::{Data, Dataset};
use crate::workload::prefix::KeyPrefix;
use crate::workload::schedule::Arrivals;
use crate::workload::{Mix, Workload};

#[derive(Clone, Debug)]
pub struct Plan {
    pub protocol: Protocol,
    /// With TLS: the file with the authorities that sign the certificates of the targets.
    pub tls_ca: Option<PathBuf>,
    pub credentials: Option<Credentials>,
    /// The servers that may get a password without TLS.
    pub in_clear: InClear,
    /// The admin port of a node, which tells the routing and the mode of the ring.
    pub admin: Option<SocketAddr>,
    /// Connections are spread over the targets round-robin.
    pub targets: Vec<Target>,
    /// Whether each request goes to the host that serves its key. The targets then tell all hosts.
    pub is_direct: bool,
    /// For that: the target of each key, once the hosts are known.
    pub(crate) homes: Option<Arc<Homes>>,
    /// The keys of each host then fall into so many parts, each of which has one shard and its own connections.
    pub(crate) shards: u8,
    pub load: Load,
    /// Total over all threads.
    pub connections: u32,
    /// Requests in flight on one connection: exactly this many in a closed loop, at most this many
    /// in an open loop.
    pub depth: u32,
    /// Each thread has its own runtime.
    pub threads: u32,
    /// Load before the measured part, excluded from every figure.
    pub warmup: Duration,
    /// Length of the measured part; `None` if only the number of requests ends it.
    pub duration: Option<Duration>,
    /// Number of requests in the measured part, if limited.
    pub requests: Option<u64>,
    pub data: Data,
    /// The start of all keys, which are then text.
    pub key_prefix: Option<KeyPrefix>,
    pub mix: Mix,
    /// Whether the keys are counters and every request is an INCR; RESP only.
    pub is_incr: bool,
    /// Whether every key is written before the run.
    pub preload: bool,
    /// Whether the written keys stay after the run. Otherwise they get a lifetime.
    pub keeps_keys: bool,
    /// How writes over the DHT API are confirmed, since a PUT has no answer.
    pub confirm: Confirm,
    /// Time an answer may take, counted from the send.
    pub deadline: Duration,
    /// A thread sleeps until this long before an arrival, then spins.
    pub spin: Duration,
    /// If the 99th percentile of the send lag is above this, the report calls the generator the
    /// bottleneck.
    pub lag_max: Duration,
    /// Seed of arrivals, key choice and request mix.
    pub seed: u64,
    /// Folder for the report files; `None` writes none.
    pub out: Option<PathBuf>,
    /// The view of a ring whose nodes may come and go. With it, new nodes get load, the answers to lookups
    /// are judged, and reads and lookups that fail are repeated.
    pub owners: Option<Arc<Owners>>,
    /// Whether the run itself ends nodes, brings them back, and then checks all values.
    pub has_churn: bool,
    /// Whether the view also reads the bytes and the CPU time of the nodes.
    pub meters_nodes: bool,
    /// Whether any error fails the run.
    pub is_strict: bool,
    /// Hides the progress.
    pub quiet: bool,
    /// The command line, copied into the summary.
    pub command: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Target {
    /// As written on the command line.
    pub name: String,
    pub address: SocketAddr,
    /// The name that the node's certificate must prove; native protocol only.
    pub node: Option<NodeName>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// The DHT API, messages 650 to 653.
    Dht,
    /// Chordite's own protocol over mutual TLS.
    Native {
        /// Folder with `key.pem`, `cert.pem` and `ca.pem` of a client.
        identity: PathBuf,
    },
    /// GET and SET, as in redis and valkey.
    Resp,
    /// `get` and `set` in memcached's text protocol.
    Memcached,
    /// The server returns each frame unchanged. This is the least work a server can do, so it is
    /// the floor that other measurements are compared with.
    Echo { frame_bytes: u32 },
}

impl Target {
    /// A target from its name, `HOST:PORT`. The error is one sentence for the operator.
    pub fn parse(name: &str, is_native: bool) -> Result<Self, String> {
        let node = NodeName::parse(name).map_err(|error| error.to_string())?;
        let addresses = (node.host(), node.port()).to_socket_addrs();
        let addresses = addresses.map_err(|error| format!("`{name}`: {error}"))?;
        let address = choose(addresses.collect());
        let address = address.ok_or_else(|| format!("`{name}` has no address"))?;
        Ok(Self {
            name: name.to_owned(),
            address,
            node: is_native.then_some(node),
        })
    }
}

/// The first of a name's addresses that accepts a connection. If none does, it is the first one of
/// IPv4, on which a node listens by default.
fn choose(addresses: Vec<SocketAddr>) -> Option<SocketAddr> {
    let accepts = |it: &SocketAddr| TcpStream::connect_timeout(it, PROBE_MAX).is_ok();
    let open = addresses
        .iter()
        .copied()
        .find(|it| addresses.len() == 1 || accepts(it));
    open.or_else(|| addresses.into_iter().min_by_key(SocketAddr::is_ipv6))
}

impl Protocol {
    /// The name used on the command line and in the summary.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Dht => "dht",
            Self::Native { .. } => "native",
            Self::Resp => "resp",
            Self::Memcached => "memcached",
            Self::Echo { .. } => "echo",
        }
    }
}

/// How requests are paced.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Load {
    /// A connection sends its next request when an answer arrives: as fast as the targets answer.
    Closed,
    /// Requests are due at times fixed in advance, however fast the targets answer.
    Open {
        /// Requests a second over all threads.
        rate_per_s: f64,
        arrivals: Arrivals,
    },
}

/// How writes over the DHT API are confirmed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Confirm {
    /// A GET of the same key follows every PUT. The answer to the GET completes the write.
    Each,
    /// One GET follows all PUTs that are sent together. Its answer completes all of them.
    Turn,
}

impl Confirm {
    /// The name used on the command line and in the summary.
    #[must_use]
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Each => "each",
            Self::Turn => "turn",
        }
    }
}

impl Plan {
    /// A closed loop on one connection, without targets and without an end.
    #[must_use]
    pub const fn new(protocol: Protocol, data: Data, mix: Mix) -> Self {
        Self {
            protocol,
            tls_ca: None,
            credentials: None,
            in_clear: InClear::ThisMachine,
            admin: None,
            targets: Vec::new(),
            is_direct: false,
            homes: None,
            shards: 1,
            load: Load::Closed,
            connections: 1,
            depth: 1,
            threads: 1,
            warmup: Duration::ZERO,
            duration: None,
            requests: None,
            data,
            key_prefix: None,
            mix,
            is_incr: false,
            preload: false,
            keeps_keys: false,
            confirm: Confirm::Each,
            deadline: Duration::from_secs(1),
            spin: Duration::ZERO,
            lag_max: Duration::MAX,
            seed: 0,
            out: None,
            owners: None,
            has_churn: false,
            meters_nodes: false,
            is_strict: false,
            quiet: false,
            command: Vec::new(),
        }
    }

    #[cfg(test)]
    pub(crate) fn of_mix(mix: crate::workload::ycsb::Ycsb) -> Self {
        let data = Data {
            keys: 1_000,
            popularity: mix.popularity(),
            data_seed: 0,
            sizes: "64".parse().expect("a size"),
            ttl_s: 0,
        };
        let mix = Mix {
            put_ratio: mix.put_ratio(),
            ycsb: Some(mix),
            lookup_ratio: 0.0,
            lookup_modes: Vec::new(),
        };
        Self::new(Protocol::Resp, data, mix)
    }

    pub(crate) fn workload_of(&self, thread: u32, data: &Arc<Dataset>) -> Workload {
        let echo_bytes = match self.protocol {
            Protocol::Echo { frame_bytes } => Some(frame_bytes),
            Protocol::Dht | Protocol::Resp | Protocol::Memcached | Protocol::Native { .. } => None,
        };
        Workload::new(&self.data, &self.mix, data, echo_bytes, self.seed, thread)
    }

    /// The targets of the connections of thread `thread`, by their numbers. A thread has successive
    /// connections, so that it reaches as many targets as possible.
    pub fn connections_of(&self, thread: u32) -> impl Iterator<Item = usize> {
        let before = |thread: u32| {
            let shared = u64::from(self.connections) * u64::from(thread);
            (shared / u64::from(self.threads)) as usize
        };
        (before(thread)..before(thread + 1)).map(|number| number % self.targets.len())
    }

    /// The targets, without those that the view knows to be away.
    pub(crate) fn present_targets(&self) -> impl Iterator<Item = &Target> {
        let is_away = |target: &Target| {
            self.owners
                .as_ref()
                .is_some_and(|it| it.is_away(&target.name))
        };
        self.targets.iter().filter(move |it| !is_away(it))
    }

    /// The connections that one thread has to each target, at least.
    pub(crate) fn connections_each(&self) -> usize {
        (self.connections / self.threads) as usize / self.targets.len()
    }
}

const PROBE_MAX: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use std::net::{Ipv6Addr, TcpListener};

    use super::*;

    #[test]
    fn a_name_with_several_addresses_gets_the_one_that_listens() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let open = listener.local_addr().unwrap();
        let [six, other] = [Ipv6Addr::LOCALHOST.into(), [127, 0, 0, 2].into()]
            .map(|host| SocketAddr::new(host, open.port()));
        assert_eq!(choose(vec![six, other, open]), Some(open));
        assert_eq!(choose(vec![six, other]), Some(other));
        assert_eq!(choose(vec![six]), Some(six));
    }
}
