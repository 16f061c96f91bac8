//! The table of all keys, in the order of the reference. Defaults are texts, so that they are
//! parsed and checked like the settings of an operator.

use std::num::NonZeroU32;
use std::time::Duration;

use proto::doubt::DoubtRules;
use proto::limits;
use storage::store::Eviction;
use storage::wal::buffer::BLOCK_BYTES;
use storage::wal::settings::{SEGMENT_BYTES_LEAST, SEGMENT_BYTES_MOST};

use super::super::value::{
    Admission, Balancing, IoDriver, LogFormat, LogLevel, Minority, Reads, Routing,
};
use super::super::{AUTO, Config, DEFAULT_P2P_ADDRESS};
use super::{Key, Kind, Section};
use crate::config::memory::BUFFERS_BYTES_MIN;
use crate::config::sizing;

pub const KEYS: &[Key] = &[
    live(global(
        "hostkey",
        None,
        Kind::Path {
            set: |c, v| c.hostkey = v,
        },
        "The node's private key (PEM: PKCS#8, SEC1 or PKCS#1)",
    )),
    live(dht(
        "hostcert",
        None,
        Kind::Path {
            set: |c, v| c.hostcert = v,
        },
        "The node's certificate (PEM), followed by the chain below the ring's CA if there is one",
    )),
    live(dht(
        "ca_cert",
        None,
        Kind::Paths {
            set: |c, v| c.ca_cert = v,
        },
        "The certificates of the ring's CA, or of several, and their revocation lists (PEM)",
    )),
    dht(
        "admission",
        Some("authority"),
        Kind::Word {
            words: Admission::WORDS,
            set: |c, i| c.admission = Admission::ALL[i],
        },
        "With `work`, the ring is open and has no ca_cert. The node makes hostkey and hostcert itself, \
         by default in a data_dir that is set, or else beside the configuration",
    ),
    dht(
        "difficulty",
        Some("6"),
        Kind::Count {
            min: 1,
            max: proto::work::DIFFICULTY_MAX as u64,
            words: &[],
            set: |c, v| c.difficulty = v as u8,
        },
        "The zero digits that a proof of work needs in an open ring; each takes 16 times as long",
    ),
    dht(
        "encryption_key_file",
        Some(""),
        Kind::OptionalPath {
            set: |c, v| c.encryption_key_file = v,
        },
        "The file or systemd credential with the key that encrypts data_dir: 32 bytes or 64 \
         hexadecimal digits",
    ),
    dht(
        "encryption_key",
        Some(""),
        Kind::Secret {
            set: |c, v| c.encryption_key = v,
        },
        "The key itself, instead of encryption_key_file",
    ),
    dht(
        "encryption_previous_key_file",
        Some(""),
        Kind::OptionalPath {
            set: |c, v| c.encryption_previous_key_file = v,
        },
        "The file with the key that data_dir may still have. A start rewrites such a folder with \
         the new key, or without any",
    ),
    dht(
        "encryption_previous_key",
        Some(""),
        Kind::Secret {
            set: |c, v| c.encryption_previous_key = v,
        },
        "The key itself, instead of encryption_previous_key_file",
    ),
    dht(
        "ring",
        Some("chordite"),
        Kind::RingName {
            set: |c, v| c.ring = v.into(),
        },
        "The ring's name, the same for all members; certificates carry it",
    ),
    dht(
        "api_address",
        Some("127.0.0.1:7401"),
        Kind::Address {
            set: |c, v| c.api_address = v,
        },
        "The address of the DHT API (messages 650 to 653), which has no authentication",
    ),
    dht(
        "resp_address",
        Some("127.0.0.1:7301"),
        Kind::Address {
            set: |c, v| c.resp_address = v,
        },
        "The address for clients of Redis (RESP2 and RESP3)",
    ),
    dht(
        "cluster_address",
        Some("127.0.0.1:7701"),
        Kind::Address {
            set: |c, v| c.cluster_address = v,
        },
        "The address for clients of Redis Cluster. The node tells these which node has a key",
    ),
    live(dht(
        "requirepass",
        Some(""),
        Kind::Users {
            set: |c, v| c.requirepass = v,
        },
        "The password of clients of Redis and HTTP, or several users. Without one, the servers for \
         Redis and at http_address serve only clients on this host",
    )),
    dht(
        "local_clients",
        Some("password"),
        Kind::Word {
            words: &["trusted", "password"],
            set: |c, i| c.trusts_local_clients = i == 0,
        },
        "With `password`, clients on this host need it too at admin_address, for values and all \
         actions but a reload. The DHT API, which has none, is closed. Without requirepass the \
         default is `trusted`; with requirepass and api_address, this key has to be set",
    ),
    live(dht(
        "client_cert",
        Some(""),
        Kind::OptionalPath {
            set: |c, v| c.client_cert = v,
        },
        "The certificate for clients of Redis and at http_address (PEM, with its chain). If it is \
         set, they have to use TLS; may be the same file as hostcert",
    )),
    live(dht(
        "client_key",
        Some(""),
        Kind::OptionalPath {
            set: |c, v| c.client_key = v,
        },
        "The private key of client_cert (PEM)",
    )),
    live(dht(
        "client_ca",
        Some(""),
        Kind::OptionalPath {
            set: |c, v| c.client_ca = v,
        },
        "If it is set, these clients have to show a certificate that one of the CAs in this file \
         (PEM) has signed",
    )),
    dht(
        "p2p_address",
        Some(DEFAULT_P2P_ADDRESS),
        Kind::Address {
            set: |c, v| c.p2p_address = v,
        },
        "The address for peers and native clients, with mutual TLS",
    ),
    dht(
        "admin_address",
        Some("127.0.0.1:7601"),
        Kind::Address {
            set: |c, v| c.admin_address = v,
        },
        "The address of the admin HTTP server. Health, status and metrics need no password",
    ),
    dht(
        "http_address",
        Some(""),
        Kind::OptionalAddress {
            set: |c, v| c.http_address = v,
        },
        "One more address for values over HTTP; with client_cert and requirepass, for operators too",
    ),
    live(dht(
        "admin_hosts",
        Some(""),
        Kind::Hosts {
            set: |c, v| c.admin_hosts = v,
        },
        "More host names that HTTP requests without a password may use, beside IP addresses, \
         localhost, this host's name and the hosts in advertise, admin_address and http_address",
    )),
    dht(
        "advertise",
        Some(""),
        Kind::Name {
            set: |c, v| c.advertise = v,
        },
        "The node's name: the address where others reach it, also in its certificate; blank means \
         p2p_address",
    ),
    live(dht(
        "bootstrapper",
        Some(""),
        Kind::Names {
            set: |c, v| c.bootstrapper = v,
        },
        "Members through which the node joins the ring; blank starts a new ring, and the node's \
         own name is ignored",
    )),
    dht(
        "data_dir",
        Some("data-7501"),
        Kind::OptionalPath {
            set: |c, v| c.data_dir = v,
        },
        "The data folder. The default has the port of p2p_address in its name, and lies beside the \
         configuration, or without one beside hostkey. `none` keeps everything in memory, and a \
         restart loses it",
    ),
    dht(
        "threads",
        Some("cores"),
        Kind::Count {
            min: 1,
            max: limits::THREADS_MAX as u64,
            words: &[("cores", || sizing::cores().into())],
            set: |c, v| c.threads = narrow(v),
        },
        "The most worker threads, and at least as many as shards. Those without a shard start when \
         connections need them. The default is less if the memory has no room for so many",
    ),
    dht(
        "shards",
        Some("auto"),
        Kind::Count {
            min: 1,
            max: SHARDS_MAX,
            words: &[("auto", || 1), ("cores", || sizing::cores().into())],
            set: |c, v| c.shards = narrow(v),
        },
        "Parts of the store, each with its own thread, log and links. `auto` keeps the number of an \
         existing data folder. Otherwise it is a quarter of the threads, from 2 to 8, and less if the \
         node has one thread or no room for so many",
    ),
    live(dht(
        "balancing",
        Some("fill"),
        Kind::Word {
            words: Balancing::WORDS,
            set: |c, i| c.balancing = Balancing::ALL[i],
        },
        "How connections move between threads. fill: to as few as the load needs. off: not at all. For \
         benchmarks and tests, spare: to the threads without a shard; rotate: to the next one, again and again",
    )),
    dht(
        "replication",
        Some("3"),
        count(1, limits::REPLICATION_MAX as u64, |c, v| {
            c.replication = narrow(v);
        }),
        "Hosts that have a copy of each value, at most successors + 1; while members differ in it, the \
         largest number holds",
    ),
    dht(
        "write_quorum",
        Some("2"),
        count(1, limits::REPLICATION_MAX as u64, |c, v| {
            c.write_quorum = narrow(v);
        }),
        "Hosts that must have a write before it is acknowledged, if so many are in reach; at most \
         replication",
    ),
    dht(
        "write_quorum_min",
        Some("1"),
        count(1, limits::REPLICATION_MAX as u64, |c, v| {
            c.write_quorum_min = narrow(v);
        }),
        "Hosts that must be in reach for a write; with fewer it is refused. At most write_quorum",
    ),
    dht(
        "minority",
        Some("refuse"),
        Kind::Word {
            words: Minority::WORDS,
            set: |c, i| c.minority = Minority::ALL[i],
        },
        "Whether hosts that reach at most half of a slot's copies serve it, the same for all \
         members. With `serve`, both sides of a partition can grant a lock. By default a data folder \
         keeps its mode, and one from before 0.5.0, an open ring and data_dir = none have `serve`. \
         With `refuse`, a number in bootstrap_expect has to be above half of the bootstrappers",
    ),
    dht(
        "reads",
        Some(AUTO),
        Kind::Word {
            words: &[AUTO, "leased", "confirmed", "local"],
            // `minority` is earlier in the table, so it is set by now.
            set: |c, i| {
                c.reads = match (i, c.minority) {
                    (0, Minority::Refuse) => Reads::Confirmed,
                    (0, Minority::Serve) => Reads::Local,
                    _ => Reads::ALL[i - 1],
                };
            },
        },
        "With `confirmed`, a read waits until a majority of its slot's group has confirmed the \
         serving host. With `leased`, a confirmation covers the reads of the next 40 ms, which needs \
         a clock that never stops. With `local`, a read asks no other host, and may show an old value during a failover. \
         `auto` is `confirmed` with minority = refuse, and otherwise `local`",
    ),
    live(dht(
        "bootstrap_expect",
        Some("all"),
        Kind::Founding {
            set: |c, v| c.bootstrap_expect = v,
        },
        "Bootstrappers, this node included, that must have met before a node without data founds a \
         new ring; with `never` it only joins, and `now` is what `serve --found` sets. By \
         default, a node that lists no other host founds its ring at once",
    )),
    dht(
        "doubt_wait",
        Some("60s"),
        Kind::Wait {
            max: seconds(365 * DAY),
            auto: None,
            set: |c, v| c.doubt_wait = v,
        },
        "Time after which a slot in doubt is served if half of its hosts are back, although the \
         others may have newer values",
    ),
    dht(
        "give_up_after",
        Some(AUTO),
        Kind::Wait {
            max: seconds(365 * DAY),
            // `data_dir` is earlier in the table, so it is set by now.
            auto: Some(|c| DoubtRules::standard(c.data_dir.is_some()).give_up_after),
            set: |c, v| c.give_up_after = v,
        },
        "Time after which a slot in doubt is served with the values in reach, as after `chordite \
         accept-loss`; `auto` is never, and 0 with data_dir = none",
    ),
    dht(
        "zone",
        Some(""),
        Kind::Zone {
            set: |c, v| c.zone = v,
        },
        "Part of the network that may fail as a whole, such as a rack; copies go to other zones \
         first",
    ),
    dht(
        "successors",
        Some("16"),
        count(1, limits::SUCCESSORS_MAX as u64, |c, v| {
            c.successors = narrow(v);
        }),
        "Length of the successor list, the same for all members",
    ),
    dht(
        "virtual_nodes",
        Some(AUTO),
        Kind::Count {
            min: 1,
            max: limits::VIRTUAL_NODES_MAX as u64,
            words: &[(AUTO, || 32)],
            set: |c, v| c.virtual_nodes = narrow(v),
        },
        "Places of this node on the ring; at most virtual_nodes_max. With `auto` a new node takes \
         32, and a data folder keeps its places",
    ),
    dht(
        "virtual_nodes_max",
        Some("64"),
        count(1, limits::VIRTUAL_NODES_MAX as u64, |c, v| {
            c.virtual_nodes_max = narrow(v);
        }),
        "Most virtual nodes a member of the ring may have, the same for all members",
    ),
    dht(
        "routing",
        Some("chord"),
        Kind::Word {
            words: Routing::WORDS,
            set: |c, i| c.routing = Routing::ALL[i],
        },
        "Whether lookups use fingers or buckets, the same for all members",
    ),
    dht(
        "kademlia_k",
        Some("20"),
        Kind::Count {
            min: 1,
            max: proto::kademlia::K_MAX as u64,
            words: &[],
            set: |c, v| c.kademlia.k = v as usize,
        },
        "Most contacts in a bucket, and in an answer",
    ),
    dht(
        "kademlia_alpha",
        Some("3"),
        Kind::Count {
            min: 1,
            max: 16,
            words: &[],
            set: |c, v| c.kademlia.alpha = v as usize,
        },
        "The nodes that a lookup asks in parallel",
    ),
    dht(
        "kademlia_refresh",
        Some("10m"),
        Kind::Duration {
            min: Duration::from_secs(1),
            max: Duration::from_secs(86_400),
            set: |c, v| c.kademlia.refresh = v,
        },
        "The time without a lookup after which a bucket is refreshed",
    ),
    dht(
        "kademlia_links",
        Some("256"),
        Kind::Count {
            min: 1,
            max: 4_096,
            words: &[],
            set: |c, v| c.kademlia_links = v as usize,
        },
        "The links of a shard beyond which it closes idle ones, except to hosts with its copies",
    ),
    dht(
        "delay",
        Some("0s"),
        Kind::Duration {
            min: Duration::ZERO,
            max: Duration::from_millis(500),
            set: |c, v| c.delay = v,
        },
        "For experiments: delays each direction of the links that this node dials",
    ),
    dht(
        "delay_jitter",
        Some("0s"),
        Kind::Duration {
            min: Duration::ZERO,
            max: Duration::from_millis(250),
            set: |c, v| c.delay_jitter = v,
        },
        "For experiments: each of these delays is up to so much shorter or longer",
    ),
    dht(
        "round_trips",
        Some(""),
        Kind::RoundTrips {
            set: |c, v| c.round_trips = v,
        },
        "For experiments: the round trips to single peers, instead of twice `delay`",
    ),
    dht(
        "partition_file",
        Some(""),
        Kind::OptionalPath {
            set: |c, v| c.partition_file = v,
        },
        "For experiments: a file with lines `FROM > TO`, each of which blocks that direction of the \
         links between two nodes",
    ),
    dht(
        "finger_bits",
        Some("4"),
        Kind::Word {
            words: FINGER_BITS,
            set: |c, i| c.finger_bits = 1 << i,
        },
        "Bits of an id that one finger hop resolves: 1 is base 2, 4 is base 16",
    ),
    dht(
        "lookup_shortcuts",
        Some("on"),
        Kind::Word {
            words: &["off", "on"],
            set: |c, i| c.lookup_shortcuts = i == 1,
        },
        "Cache the owners of arcs, ask an owner in the successor list directly, and take a second way \
         when a hop is late. The Chord papers do none of this",
    ),
    dht(
        "proximity",
        Some("on"),
        Kind::Word {
            words: &["off", "on"],
            set: |c, i| c.proximity = i == 1,
        },
        "Choose fingers, or the contacts in buckets, by their measured round trips. An open ring never \
         does, because a near stranger could attract lookups",
    ),
    dht(
        "stabilize_interval",
        Some("1s"),
        duration(Duration::from_millis(10), seconds(600), |c, v| {
            c.stabilize_interval = v;
        }),
        "Time between two rounds of stabilisation. In a quiet ring most virtual nodes rest",
    ),
    live(dht(
        "request_deadline",
        Some("5s"),
        duration(Duration::from_millis(50), seconds(300), |c, v| {
            c.request_deadline = v;
        }),
        "Time after which a client's request fails if it makes no progress",
    )),
    dht(
        "reach_timeout",
        Some("500ms"),
        duration(Duration::from_millis(50), seconds(60), |c, v| {
            c.reach_timeout = v;
        }),
        "A host that owes an answer is down after 1.5 times this silence; the same for all members",
    ),
    dht(
        "script_time_max",
        Some("200ms"),
        duration(Duration::from_millis(1), seconds(30), |c, v| {
            c.script_time_max = v;
        }),
        "CPU time after which a Lua script fails without effect; at most half of reach_timeout. A lower \
         reach_timeout lowers the default",
    ),
    dht(
        "compare_interval",
        Some("60s"),
        duration(seconds(1), seconds(DAY), |c, v| {
            c.compare_interval = v;
        }),
        "Time between two comparisons of the copies of a value",
    ),
    dht(
        "repair_delay",
        Some("30s"),
        duration(Duration::ZERO, seconds(DAY), |c, v| {
            c.repair_delay = v;
        }),
        "Time that a lost host has to come back before another one gets copies in its place",
    ),
    dht(
        "repair_rate",
        Some("64MiB"),
        Kind::Size {
            min: 1 << 20,
            max: 1 << 40,
            step: 1,
            set: |c, v| c.repair_rate = v,
        },
        "Bytes of values that this node sends or takes in a second to complete copies; a host that \
         takes over another one's keys is not limited",
    ),
    dht(
        "tombstone_age",
        Some("1d"),
        duration(seconds(1), seconds(3650 * DAY), |c, v| {
            c.tombstone_age = v;
        }),
        "Longest time for which a deleted value is remembered, so that no copy brings it back; the \
         same for all members",
    ),
    live(dht(
        "ttl_default",
        Some("12h"),
        duration(seconds(1), seconds(3650 * DAY), |c, v| c.ttl_default = v),
        "Lifetime of a value if its PUT over the DHT API gives none; from ttl_min to ttl_max. \
         Values written in other ways stay until they are deleted, unless the writer sets a \
         lifetime",
    )),
    live(dht(
        "ttl_min",
        Some("1s"),
        duration(seconds(1), seconds(3650 * DAY), |c, v| c.ttl_min = v),
        "Shortest lifetime that the DHT API gives; a PUT that asks for less gets this",
    )),
    live(dht(
        "ttl_max",
        Some("30d"),
        duration(seconds(1), seconds(3650 * DAY), |c, v| c.ttl_max = v),
        "Longest lifetime that the DHT API gives; a PUT that asks for more gets this",
    )),
    dht(
        "value_max",
        Some("1MiB"),
        size(1, limits::LONG_VALUE_BYTES_MAX as u64, |c, v| {
            c.value_max = narrow(v);
        }),
        "Largest value, the same for all members; `chordite init` sets 8MiB. The DHT API never takes more than 65,495 bytes",
    ),
    live(dht(
        "memory_max",
        Some("1GiB"),
        size(64 << 10, 16 << 40, |c, v| c.memory_max = v),
        "Memory for records; when it is full, writes are refused or values evicted. The shards share it, and \
         it must be above 64KiB + value_max for each. The default is less if the host or the cgroup has no room for it",
    )),
    dht(
        "eviction",
        Some("none"),
        Kind::Word {
            words: Eviction::WORDS,
            set: |c, i| c.eviction = Eviction::ALL[i],
        },
        "The values that make room when memory_max is nearly used; the same for all members",
    ),
    live(dht(
        "flush",
        Some("refuse"),
        Kind::Word {
            words: &["refuse", "allow"],
            set: |c, i| c.allows_flush = i == 1,
        },
        "Whether FLUSHDB and FLUSHALL work. They always do with `chordite dev`",
    )),
    live(dht(
        "cross_slot_multi",
        Some("refuse"),
        Kind::Word {
            words: &["split", "refuse"],
            set: |c, i| c.splits_multi = i == 0,
        },
        "Whether a MULTI or MSET over several slots fails with CROSSSLOT at resp_address, or is \
         split into steps, which other clients can see one by one",
    )),
    live(dht(
        "slowlog_after",
        Some("10ms"),
        duration(Duration::ZERO, seconds(300), |c, v| c.slowlog_after = v),
        "SLOWLOG lists the commands that have waited so long for their answers",
    )),
    live(dht(
        "requests_max",
        Some("800"),
        count(64, super::REQUESTS_MAX as u64, |c, v| {
            c.requests_max = narrow(v);
        }),
        "Client requests that may wait for other nodes, other shards and the disk at a time; the \
         node reads further ones later. Raise it where nodes are far from each other. The default \
         is multiplied by the number of threads",
    )),
    live(dht(
        "buffers_max",
        Some("256MiB"),
        size(BUFFERS_BYTES_MIN, 16 << 40, |c, v| c.buffers_max = v),
        "Memory for requests from clients and for answers that they have not read yet, beside \
         memory_max. When it is full, the node stops reading connections that hold much of it, and \
         closes those whose clients are silent. The default is at least 32 MiB for each thread, \
         and less if the host or the cgroup has no room for it",
    )),
    dht(
        "fsync",
        Some("always"),
        Kind::Sync {
            set: |c, v| c.fsync = v,
        },
        "When a write is acknowledged and readable. always: after a sync, so that it survives a \
         power cut. interval and never: once the file is written, so that it survives a killed \
         process; a power cut loses the writes since the last sync (interval: every MS \
         milliseconds; never: whenever the kernel syncs)",
    ),
    dht(
        "segment_bytes",
        Some("32MiB"),
        Kind::Size {
            min: SEGMENT_BYTES_LEAST as u64,
            max: SEGMENT_BYTES_MOST as u64,
            step: BLOCK_BYTES as u64,
            set: |c, v| c.segment_bytes = narrow(v),
        },
        "Length of a file of the log; each shard has at least two",
    ),
    dht(
        "wal_space_percent",
        Some("200"),
        count(150, 1_000, |c, v| c.wal_space_percent = narrow(v)),
        "Largest size of the log in per cent of the live records, apart from four segments a \
         shard; a smaller log costs more copying",
    ),
    dht(
        "io_driver",
        Some("auto"),
        Kind::Word {
            words: IoDriver::WORDS,
            set: |c, i| c.io_driver = IoDriver::ALL[i],
        },
        "How shards talk to the kernel; auto takes io_uring, or epoll if io_uring is not available",
    ),
    dht(
        "busy_poll_us",
        Some("0"),
        count(0, 1_000_000, |c, v| c.busy_poll_us = narrow(v)),
        "Microseconds that a thread polls for more work before it sleeps; 0 sleeps at once. io_uring \
         only",
    ),
    dht(
        "visits",
        Some("on"),
        Kind::Word {
            words: &["off", "on"],
            set: |c, i| c.has_visits = i == 1,
        },
        "Let a thread read from a sleeping shard instead of waking it",
    ),
    live(dht(
        "log_level",
        Some("info"),
        Kind::Word {
            words: LogLevel::WORDS,
            set: |c, i| c.log_level = LogLevel::ALL[i],
        },
        "The least important messages that are logged",
    )),
    dht(
        "log_format",
        Some("text"),
        Kind::Word {
            words: LogFormat::WORDS,
            set: |c, i| c.log_format = LogFormat::ALL[i],
        },
        "The form of a log line",
    ),
    live(dht(
        "log_file",
        Some(""),
        Kind::OptionalPath {
            set: |c, v| c.log_file = v,
        },
        "The file the log goes to; blank is standard error",
    )),
    limit(
        "requests_per_second",
        |c, v| c.requests_per_second = v,
        "Requests a second that one client address may make, counted apart for each server; an \
         IPv6 network of 64 bits counts as one address",
    ),
    limit(
        "burst_size",
        |c, v| c.burst_size = v,
        "Requests that an address may make at once after a pause; blank means requests_per_second",
    ),
    limit(
        "connections_per_address",
        |c, v| c.connections_per_address = v,
        "Connections that one client address may have to each server",
    ),
];

/// Converts a checked number to the type of its field; the range in the table always fits.
fn narrow<T: TryFrom<u64>>(number: u64) -> T {
    T::try_from(number)
        .ok()
        .expect("the range of a key fits its field")
}

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

const fn count(min: u64, max: u64, set: fn(&mut Config, u64)) -> Kind {
    Kind::Count {
        min,
        max,
        words: &[],
        set,
    }
}

const fn size(min: u64, max: u64, set: fn(&mut Config, u64)) -> Kind {
    Kind::Size {
        min,
        max,
        step: 1,
        set,
    }
}

const fn duration(min: Duration, max: Duration, set: fn(&mut Config, Duration)) -> Kind {
    Kind::Duration { min, max, set }
}

const fn global(
    name: &'static str,
    default: Option<&'static str>,
    kind: Kind,
    doc: &'static str,
) -> Key {
    Key {
        name,
        section: Section::Global,
        default,
        doc,
        is_live: false,
        kind,
    }
}

const fn dht(
    name: &'static str,
    default: Option<&'static str>,
    kind: Kind,
    doc: &'static str,
) -> Key {
    Key {
        name,
        section: Section::Dht,
        default,
        doc,
        is_live: false,
        kind,
    }
}

/// Marks a key that a running node applies when it reloads its configuration.
const fn live(key: Key) -> Key {
    Key {
        is_live: true,
        ..key
    }
}

const fn limit(
    name: &'static str,
    set: fn(&mut Config, Option<NonZeroU32>),
    doc: &'static str,
) -> Key {
    Key {
        name,
        section: Section::RateLimiter,
        default: Some(""),
        doc,
        is_live: true,
        kind: Kind::Limit {
            max: 1_000_000,
            set,
        },
    }
}

/// Powers of two in order, from 2^0: [`KEYS`] computes the value from the index. Each divides the
/// number of bits in an id.
const FINGER_BITS: &[&str] = &["1", "2", "4", "8"];

/// Most shards of a node; each is a worker thread.
const SHARDS_MAX: u64 = proto::limits::SHARDS_MAX as u64;

const DAY: u64 = 86_400;
