//! The configuration of a node: one INI file, typed and checked.
//!
//! Layers: defaults < file < environment (`CHORDITE_…`) < flags. The table in [`keys`] defines
//! every key; parsing, ranges, errors and the reference text all follow from it. Every error is one
//! line that names where the setting came from: file and line, variable or flag. This module opens
//! no keys, certificates or sockets.

mod defaults;
mod dialects;
pub mod edit;
pub(crate) mod error;
mod ini;
pub mod keys;
mod layers;
pub mod memory;
mod nearest;
mod paths;
mod relations;
mod renewal;
pub mod sizing;
pub mod users;
mod value;

use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use proto::chord::FoundingRule;
use proto::copy_rules::{CopyRules, Zone};
use proto::doubt::DoubtRules;
use proto::features;
use proto::kademlia::KademliaConfig;
use proto::lifetimes::Lifetimes;
use proto::peer::{NodeName, RingParams};
use storage::store::Eviction;
use storage::wal::cipher::MasterKey;
use storage::wal::settings::SyncPolicy;

use sizing::{Host, Sizes};

pub use error::ConfigError;
pub use layers::{ENVIRONMENT_PREFIX, Flag, Setting, Settings};
pub use paths::credential_name;
pub use renewal::Renewal;
pub use value::{
    Admission, Balancing, IoDriver, LogFormat, LogLevel, Minority, Reads, Routing, parse_duration,
    parse_key, show_sync, whole_seconds,
};

/// All settings of a node; [`keys::KEYS`] documents each with its unit, default and range.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Config {
    /// Whether `chordite dev` has started the node. This is no setting.
    pub is_dev: bool,
    pub hostkey: PathBuf,
    pub api_address: SocketAddr,
    pub resp_address: SocketAddr,
    pub cluster_address: SocketAddr,
    pub client_key: Option<PathBuf>,
    pub client_cert: Option<PathBuf>,
    pub client_ca: Option<PathBuf>,
    pub requirepass: Vec<users::User>,
    pub trusts_local_clients: bool,
    pub p2p_address: SocketAddr,
    pub admin_address: SocketAddr,
    pub http_address: Option<SocketAddr>,
    /// `admin_address` and `http_address` as written, before their host names are resolved.
    pub admin_names: Vec<NodeName>,
    pub admin_hosts: Vec<String>,
    pub advertise: NodeName,
    pub bootstrapper: Vec<NodeName>,
    /// As written; [`Config::founding_rule`] is the rule that holds.
    pub bootstrap_expect: FoundingRule,
    pub hostcert: PathBuf,
    pub ca_cert: Vec<PathBuf>,
    pub admission: Admission,
    pub difficulty: u8,
    pub data_dir: Option<PathBuf>,
    pub encryption_key: Option<MasterKey>,
    pub encryption_key_file: Option<PathBuf>,
    pub encryption_previous_key: Option<MasterKey>,
    pub encryption_previous_key_file: Option<PathBuf>,
    pub ring: String,
    pub threads: u8,
    pub shards: u8,
    pub balancing: Balancing,
    pub replication: u8,
    pub write_quorum: u8,
    pub write_quorum_min: u8,
    pub minority: Minority,
    pub reads: Reads,
    /// `None` means never.
    pub doubt_wait: Option<Duration>,
    /// `None` means never.
    pub give_up_after: Option<Duration>,
    pub zone: Zone,
    pub successors: u8,
    pub virtual_nodes: u16,
    /// Whether `virtual_nodes` is `auto`, so that a data folder keeps its own number.
    pub keeps_places: bool,
    pub virtual_nodes_max: u16,
    pub routing: Routing,
    pub eviction: Eviction,
    pub allows_flush: bool,
    pub splits_multi: bool,
    pub slowlog_after: Duration,
    pub kademlia: KademliaConfig,
    pub kademlia_links: usize,
    pub delay: Duration,
    pub delay_jitter: Duration,
    pub round_trips: Vec<(NodeName, Duration)>,
    pub partition_file: Option<PathBuf>,
    pub finger_bits: u8,
    pub lookup_shortcuts: bool,
    /// As written; [`Config::has_proximity`] tells whether it applies.
    pub proximity: bool,
    pub stabilize_interval: Duration,
    pub request_deadline: Duration,
    pub tombstone_age: Duration,
    pub reach_timeout: Duration,
    pub script_time_max: Duration,
    pub compare_interval: Duration,
    pub repair_delay: Duration,
    pub repair_rate: u64,
    pub ttl_default: Duration,
    pub ttl_min: Duration,
    pub ttl_max: Duration,
    pub value_max: u32,
    pub memory_max: u64,
    pub buffers_max: u64,
    pub requests_max: usize,
    pub fsync: SyncPolicy,
    pub segment_bytes: u32,
    pub wal_space_percent: u32,
    pub io_driver: IoDriver,
    pub busy_poll_us: u32,
    pub has_visits: bool,
    pub log_level: LogLevel,
    pub log_format: LogFormat,
    pub log_file: Option<PathBuf>,
    pub requests_per_second: Option<NonZeroU32>,
    pub burst_size: Option<NonZeroU32>,
    pub connections_per_address: Option<NonZeroU32>,
    /// The text of each setting, and where it was set.
    pub settings: Settings,
    /// Warnings about settings that have no effect, or another one than they seem to have.
    pub notes: Vec<String>,
}

/// Reads the facts of a data folder on which defaults depend.
#[derive(Clone, Copy)]
pub struct Stored<'a> {
    pub shards: &'a dyn Fn(&Path) -> Option<u8>,
    /// `None` for a folder whose node has never been in a ring.
    pub minority: &'a dyn Fn(&Path) -> Option<Minority>,
}

impl Stored<'_> {
    /// Takes every folder for blank.
    pub const NOTHING: Self = Self {
        shards: &|_| None,
        minority: &|_| None,
    };
}

impl Config {
    /// The address of the DHT API, unless `local_clients = password` closes it.
    #[must_use]
    pub fn open_api_address(&self) -> Option<SocketAddr> {
        self.trusts_local_clients.then_some(self.api_address)
    }

    /// Merges `file` (if given), `environment` and `flags` over the defaults, and checks the
    /// result. The defaults are those of a blank node.
    pub fn load(
        file: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: &[Flag],
    ) -> Result<Self, ConfigError> {
        Self::load_on(
            &Host::of_process(),
            Stored::NOTHING,
            file,
            environment,
            flags,
        )
    }

    /// The same with the defaults for `host` and for the data folder.
    pub fn load_on(
        host: &Host,
        stored: Stored<'_>,
        file: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: &[Flag],
    ) -> Result<Self, ConfigError> {
        let mut merged = layers::merge(file, environment, flags)?;
        defaults::derive(file, &mut merged, stored.minority);
        let layers::Merged {
            mut settings,
            mut notes,
            mut errors,
        } = merged;
        notes.extend(settings.values().flat_map(|it| it.notes.clone()));
        let mut config = Self {
            notes,
            ..Self::blank()
        };
        errors.extend(relations::name_own_files(file, &mut settings).err());
        let mut is_complete = true;
        for key in keys::KEYS {
            let applied = match settings.get(key.name) {
                Some(setting) => key.apply(&mut config, setting),
                None => Err(layers::missing(key, file)),
            };
            // No relation has a required key, so their errors need not wait for another round.
            is_complete &= applied.is_ok() || key.is_required();
            errors.extend(applied.err());
        }
        if is_complete {
            relations::fit_sizes(&mut config, &mut settings, host, stored.shards);
            errors.extend(relations::complete(&mut config, &mut settings).err());
            errors.extend(relations::errors(&config, &settings));
            config.notes.extend(relations::notes(&config, &settings));
        }
        ConfigError::of_all(errors)?;
        Ok(Self { settings, ..config })
    }

    pub const fn sizes(&self) -> Sizes {
        Sizes {
            threads: self.threads,
            shards: self.shards,
            memory_max: self.memory_max,
            buffers_max: self.buffers_max,
        }
    }

    /// Whether the node takes another port if the address `key` is in use. This holds for the ports
    /// of Redis and of the admin server, unless the operator has asked for them.
    #[must_use]
    pub fn may_move(&self, key: &str) -> bool {
        relations::may_move(key, &self.settings)
    }

    /// Where `key` was set: file and line, variable or flag, or `default`. For errors that show
    /// only when the node uses the value, such as an address that is already in use.
    #[must_use]
    pub fn place_of(&self, key: &str) -> &str {
        self.settings
            .get(key)
            .map_or("default", |setting| &setting.at)
    }

    /// Whether the file, a variable or a flag sets `key`.
    #[must_use]
    pub fn is_named(&self, key: &str) -> bool {
        self.settings.get(key).is_some_and(|it| !it.is_default())
    }

    /// Why peers that dial this node's name cannot reach its port, if that is plain. It resolves the name.
    #[must_use]
    pub fn unreachable(&self) -> Option<String> {
        let (name, bound) = (&self.advertise, self.p2p_address);
        let addresses: Vec<_> = name.as_str().to_socket_addrs().ok()?.collect();
        let is_v6 = addresses.iter().all(SocketAddr::is_ipv6);
        // An address that the operator has chosen may be behind a proxy.
        let is_forgotten =
            self.settings.get("p2p_address")?.is_default() && !addresses.contains(&bound);
        let any = if is_v6 { "[::]" } else { "0.0.0.0" };
        (is_forgotten || is_v6 && bound.ip() == Ipv4Addr::UNSPECIFIED).then(|| format!(
                "peers that dial {name} do not reach p2p_address = {bound} ({}): set it to {any}:{}", self.place_of("p2p_address"), name.port()))
    }

    /// Why the node does not start with its default data folder, if a reboot would empty that.
    #[must_use]
    pub fn volatile_default(&self) -> Option<String> {
        let dir = self.data_dir.as_deref();
        let dir = dir.filter(|_| !self.is_named("data_dir"))?;
        let kind = crate::disk::volatile_kind(dir)?;
        Some(format!(
            "the default data folder {} is on {kind}, where no value survives a reboot: name a \
             folder on a disk in data_dir, or add `data_dir = none` for a node in memory",
            dir.display()
        ))
    }

    /// The difficulty of an open ring; `None` if the ring has an authority.
    #[must_use]
    pub fn work(&self) -> Option<u8> {
        (self.admission == Admission::Work).then_some(self.difficulty)
    }

    /// The parameters that every member of the ring must have in common.
    #[must_use]
    pub fn ring_params(&self) -> RingParams {
        RingParams {
            ring: Arc::from(self.ring.as_str()),
            successors: self.successors,
            virtual_nodes_max: self.virtual_nodes_max,
            value_max: self.value_max,
        }
    }

    /// The lifetimes for clients of the DHT API.
    #[must_use]
    pub fn lifetimes(&self) -> Lifetimes {
        Lifetimes::new(self.ttl_default, self.ttl_min, self.ttl_max)
    }

    /// The settings that this node tells its peers about its copies.
    #[must_use]
    pub fn copy_rules(&self) -> CopyRules {
        CopyRules {
            replication: self.replication,
            write_quorum: self.write_quorum,
            reach_timeout_ms: u32::try_from(self.reach_timeout.as_millis()).unwrap_or(u32::MAX),
            tombstone_age_s: u32::try_from(self.tombstone_age.as_secs()).unwrap_or(u32::MAX),
            zone: self.zone,
        }
    }

    /// The settings that decide when a slot is known.
    #[must_use]
    pub fn doubt_rules(&self) -> DoubtRules {
        DoubtRules {
            doubt_wait: self.doubt_wait,
            give_up_after: self.give_up_after,
            needs_majority: self.minority == Minority::Refuse,
        }
    }

    /// Whether the ring can have format 4, whose copies have ranks.
    #[must_use]
    pub fn allows_ranks(&self) -> bool {
        self.minority == Minority::Refuse && self.work().is_none()
    }

    /// Whether fingers or contacts are chosen by their round trips. In an open ring, a stranger could
    /// attract lookups by being near.
    #[must_use]
    pub fn has_proximity(&self) -> bool {
        self.work().is_none() && self.proximity
    }

    /// When the node founds a ring if it has no data.
    #[must_use]
    pub fn founding_rule(&self) -> FoundingRule {
        let lists = |is_own| {
            self.bootstrapper
                .iter()
                .any(|it| (*it == self.advertise) == is_own)
        };
        let is_one_of_several = lists(true) && lists(false);
        match self.bootstrap_expect {
            // A lone node has no host to wait for, and one that does not list itself only joins.
            FoundingRule::All if !self.is_named("bootstrap_expect") && !is_one_of_several => {
                FoundingRule::Votes(1)
            }
            rule => rule,
        }
    }

    /// The features in this node's Hello.
    #[must_use]
    pub fn features(&self) -> u64 {
        let bit = |is_set: bool, bit: u64| if is_set { bit } else { 0 };
        features::of_node(self.shards)
            | bit(self.minority == Minority::Refuse, features::MAJORITY)
            | bit(self.routing == Routing::Kademlia, features::KADEMLIA)
            | bit(self.has_proximity(), features::PROXIMITY)
            | bit(self.reads != Reads::Local, features::CONFIRMED_READS)
            | bit(self.reads == Reads::Leased, features::LEASED_READS)
            | self.eviction.features()
    }

    /// All defaults, for tests and tools that start a node from code. The paths of key and
    /// certificates are empty.
    ///
    /// # Panics
    /// If a default in the table is invalid; a test checks that none is.
    #[must_use]
    pub fn defaults() -> Self {
        let (mut config, mut merged) = (Self::blank(), layers::Merged::of_defaults());
        defaults::derive(None, &mut merged, |_| None);
        for key in keys::KEYS.iter().filter(|key| !key.is_required()) {
            let applied = key.apply(&mut config, &merged.settings[key.name]);
            assert!(applied.is_ok(), "the default of `{}` is valid", key.name);
        }
        config
    }

    /// A placeholder in every field, which the table then overwrites.
    fn blank() -> Self {
        let nowhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let advertise = NodeName::parse(DEFAULT_P2P_ADDRESS);
        Self {
            is_dev: false,
            hostkey: PathBuf::new(),
            api_address: nowhere,
            resp_address: nowhere,
            cluster_address: nowhere,
            client_key: None,
            client_cert: None,
            client_ca: None,
            requirepass: Vec::new(),
            trusts_local_clients: true,
            p2p_address: nowhere,
            admin_address: nowhere,
            http_address: None,
            admin_names: Vec::new(),
            admin_hosts: Vec::new(),
            advertise: advertise.expect("the default p2p_address names a node"),
            bootstrapper: Vec::new(),
            hostcert: PathBuf::new(),
            ca_cert: Vec::new(),
            admission: Admission::Authority,
            difficulty: 0,
            data_dir: None,
            encryption_key: None,
            encryption_key_file: None,
            encryption_previous_key: None,
            encryption_previous_key_file: None,
            ring: String::new(),
            threads: 0,
            shards: 0,
            balancing: Balancing::Fill,
            replication: 0,
            write_quorum: 0,
            write_quorum_min: 0,
            bootstrap_expect: FoundingRule::All,
            minority: Minority::Serve,
            reads: Reads::Local,
            doubt_wait: None,
            give_up_after: None,
            zone: Zone::default(),
            successors: 0,
            virtual_nodes: 0,
            keeps_places: true,
            virtual_nodes_max: 0,
            routing: Routing::Chord,
            eviction: Eviction::None,
            allows_flush: false,
            splits_multi: true,
            slowlog_after: Duration::ZERO,
            kademlia: KademliaConfig::default(),
            kademlia_links: 0,
            delay: Duration::ZERO,
            delay_jitter: Duration::ZERO,
            round_trips: Vec::new(),
            partition_file: None,
            finger_bits: 0,
            lookup_shortcuts: false,
            proximity: false,
            stabilize_interval: Duration::ZERO,
            request_deadline: Duration::ZERO,
            tombstone_age: Duration::ZERO,
            reach_timeout: Duration::ZERO,
            script_time_max: Duration::ZERO,
            compare_interval: Duration::ZERO,
            repair_delay: Duration::ZERO,
            repair_rate: 0,
            ttl_default: Duration::ZERO,
            ttl_min: Duration::ZERO,
            ttl_max: Duration::ZERO,
            value_max: 0,
            memory_max: 0,
            buffers_max: 0,
            requests_max: 0,
            fsync: SyncPolicy::Always,
            segment_bytes: 0,
            wal_space_percent: 0,
            io_driver: IoDriver::Auto,
            busy_poll_us: 0,
            has_visits: false,
            log_level: LogLevel::Info,
            log_format: LogFormat::Text,
            log_file: None,
            requests_per_second: None,
            burst_size: None,
            connections_per_address: None,
            settings: Settings::new(),
            notes: Vec::new(),
        }
    }
}

/// The longest round trip that can be emulated: a handshake has to end in time.
pub const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);

/// The value of a setting that the node chooses.
const AUTO: &str = "auto";

const DEFAULT_P2P_ADDRESS: &str = "127.0.0.1:7501";

#[cfg(test)]
mod tests;
