//! Relations between settings: defaults that depend on another setting, and pairs that must fit
//! together although each is in its own range.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

use proto::chord::FoundingRule;
use proto::dht_api;
use proto::peer::NodeName;
use storage::store::SLOT_TABLE_BYTES;
use storage::wal::buffer::BLOCK_BYTES;
use storage::wal::settings::SEGMENT_BYTES_MORE;

use super::defaults::peer_port;
use super::error::ConfigError;
use super::keys::REQUESTS_MAX;
use super::layers::{Setting, Settings};
use super::sizing::{Choices, Host};
use super::value::{is_none, show_duration, show_size};
use super::{Config, Minority, Reads};

/// Names the files that a node of an open ring makes itself, unless the operator has.
pub(super) fn name_own_files(
    file: Option<&Path>,
    settings: &mut Settings,
) -> Result<(), ConfigError> {
    let Setting { text, at, .. } = settings["admission"].clone();
    if !text.eq_ignore_ascii_case("work") {
        let difficulty = &settings["difficulty"];
        if difficulty.is_default() || settings.contains_key("hostcert") {
            return Ok(());
        }
        return Err(ConfigError::Relation {
            at: difficulty.at.clone(),
            key: "difficulty",
            value: difficulty.text.clone(),
            why: "applies only to an open ring: add `admission = work`, and the node makes its \
                  own key and certificate"
                .into(),
        });
    }
    let (data_dir, port) = (&settings["data_dir"], peer_port(settings));
    // The default folder does not take them, so that `data_dir = none` leaves the node its key.
    let stem = match data_dir.is_default() || data_dir.text.is_empty() {
        true => file
            .and_then(Path::parent)
            .unwrap_or(Path::new(""))
            .join(format!("node-{port}")),
        false => Path::new(&data_dir.text).join("node"),
    };
    for (key, what) in [("hostkey", "key"), ("hostcert", "cert")] {
        settings
            .entry(key)
            .or_insert_with(|| Setting::new(&format!("{}-{what}.pem", stem.display()), at.clone()));
    }
    match settings.insert("ca_cert", settings["hostcert"].clone()) {
        Some(set) if !is_none(&set.text) => Err(ConfigError::Relation {
            at: set.at,
            key: "ca_cert",
            value: set.text,
            why: format!("keeps no host out with admission = work ({at}): remove one of them"),
        }),
        _ => Ok(()),
    }
}

/// Sets the fields whose default depends on the host, and warns if they do not fit it.
pub(super) fn fit_sizes(
    config: &mut Config,
    settings: &mut Settings,
    host: &Host,
    stored_shards: &dyn Fn(&Path) -> Option<u8>,
) {
    let is_chosen = |key: &str| !settings[key].is_default();
    let choices = Choices {
        threads: is_chosen("threads").then_some(config.threads),
        shards: (!settings["shards"].is_auto()).then_some(config.shards),
        memory_max: is_chosen("memory_max").then_some(config.memory_max),
        buffers_max: is_chosen("buffers_max").then_some(config.buffers_max),
        value_max: config.value_max,
    };
    let sizes = host.sizes(&choices, || stored_shards(config.data_dir.as_deref()?));
    let is_raised = choices.threads.is_some_and(|it| it < sizes.threads);
    if is_raised {
        config.notes.push(format!(
            "{}: threads is raised to {}, because each shard needs a thread: set shards to get fewer",
            settings["threads"].at, sizes.threads
        ));
    }
    (config.threads, config.shards) = (sizes.threads, sizes.shards);
    config.memory_max = sizes.memory_max;
    config.buffers_max = sizes.buffers_max;
    config.notes.extend(host.shortage(sizes));
    // A reload parses these texts again.
    for (key, text) in [
        ("threads", sizes.threads.to_string()),
        ("shards", sizes.shards.to_string()),
        ("memory_max", show_size(sizes.memory_max)),
        ("buffers_max", show_size(sizes.buffers_max)),
    ] {
        let is_fitted =
            |it: &&mut Setting| it.is_default() || it.is_auto() || key == "threads" && is_raised;
        if let Some(setting) = settings.get_mut(key).filter(is_fitted) {
            setting.text = text;
        }
    }
}

/// Sets the fields whose default depends on another setting.
pub(super) fn complete(config: &mut Config, settings: &mut Settings) -> Result<(), ConfigError> {
    // The segments give way, because all members must have the same `value_max`.
    if settings["value_max"].is_default()
        && !segment_rule(config).holds
        && let Some(setting) = settings.get_mut("segment_bytes")
    {
        config.segment_bytes =
            (config.value_max + SEGMENT_BYTES_MORE).next_multiple_of(BLOCK_BYTES as u32);
        setting.text = show_size(config.segment_bytes.into());
        config.notes.push(format!(
            "{}: segment_bytes is raised to {}, so that a segment has room for value_max",
            setting.at, setting.text
        ));
    }
    let threads = usize::from(config.threads);
    if let Some(setting) = settings
        .get_mut("requests_max")
        .filter(|it| it.is_default())
    {
        config.requests_max = (config.requests_max * threads).min(REQUESTS_MAX);
        setting.text = config.requests_max.to_string();
    }
    let script_time_max = Duration::from_millis(config.reach_timeout.as_millis() as u64 * 2 / 5);
    if let Some(setting) = settings
        .get_mut("script_time_max")
        .filter(|it| it.is_default())
        && config.script_time_max > script_time_max
    {
        config.script_time_max = script_time_max;
        setting.text = show_duration(script_time_max);
    }
    config.keeps_places = settings["virtual_nodes"].is_auto();
    if config.keeps_places {
        config.virtual_nodes = config.virtual_nodes.min(config.virtual_nodes_max);
    }
    let written = ["admin_address", "http_address"].map(|key| NodeName::parse(&settings[key].text));
    config.admin_names = written.into_iter().flatten().collect();
    if is_none(&settings["advertise"].text) {
        config.advertise = name_of_p2p(config, settings)?;
    }
    Ok(())
}

/// The broken relations with which a node does not start.
pub(super) fn errors(config: &Config, settings: &Settings) -> Vec<ConfigError> {
    let reads = reads_rules(config, settings).into_iter();
    let others = reads.chain([script_rule(config), api_rule(config, settings)]);
    let fatal = broken(config)
        .chain(others.filter(|rule| !rule.holds))
        .filter(|rule| !rule.is_excused(config, settings));
    fatal.map(|rule| rule.error(settings)).collect()
}

/// The broken relations with which it does.
pub(super) fn notes(config: &Config, settings: &Settings) -> Vec<String> {
    let excused = broken(config).filter(|rule| rule.is_excused(config, settings));
    excused
        .map(|rule| format!("{}; the node starts nevertheless", rule.error(settings)))
        .collect()
}

pub(super) fn may_move(key: &str, settings: &Settings) -> bool {
    matches!(key, "resp_address" | "cluster_address" | "admin_address")
        && settings.get(key).is_some_and(Setting::is_default)
}

fn broken(c: &Config) -> impl Iterator<Item = Rule> {
    let has_rate = c.requests_per_second.is_some();
    let rules = [
        Rule::new(
            "burst_size",
            "requests_per_second",
            has_rate || c.burst_size.is_none(),
            "has no effect without requests_per_second",
        ),
        Rule::new(
            "client_cert",
            "client_key",
            c.client_cert.is_some() == c.client_key.is_some(),
            "client_cert and client_key have to be set together",
        ),
        Rule::new(
            "client_ca",
            "client_cert",
            c.client_cert.is_some() || c.client_ca.is_none(),
            "has no effect without client_cert",
        ),
        Rule::at_most(
            "write_quorum",
            "replication",
            c.write_quorum <= c.replication,
            c.replication,
        ),
        Rule::at_most(
            "write_quorum_min",
            "write_quorum",
            c.write_quorum_min <= c.write_quorum,
            c.write_quorum,
        ),
        Rule::at_most(
            "replication",
            "successors",
            c.replication <= c.successors + 1,
            format!("{} + 1", c.successors),
        ),
        Rule::at_most(
            "virtual_nodes",
            "virtual_nodes_max",
            c.virtual_nodes <= c.virtual_nodes_max,
            c.virtual_nodes_max,
        ),
        Rule::at_most(
            "ttl_min",
            "ttl_default",
            c.ttl_min <= c.ttl_default,
            show_duration(c.ttl_default),
        ),
        Rule::at_most(
            "ttl_default",
            "ttl_max",
            c.ttl_default <= c.ttl_max,
            show_duration(c.ttl_max),
        ),
        Rule::at_most(
            "ttl_default",
            "tombstone_age",
            c.ttl_default <= c.tombstone_age,
            show_duration(c.tombstone_age),
        ),
        Rule::new(
            "minority",
            "data_dir",
            c.minority == Minority::Serve || c.data_dir.is_some(),
            "needs a data folder: set data_dir to one",
        ),
        Rule::new(
            "local_clients",
            "requirepass",
            c.trusts_local_clients || !c.requirepass.is_empty(),
            "needs a password: set requirepass",
        ),
        Rule::either(
            "encryption_key_file",
            "encryption_key",
            c.encryption_key_file.is_none() || c.encryption_key.is_none(),
        ),
        Rule::either(
            "encryption_previous_key_file",
            "encryption_previous_key",
            c.encryption_previous_key_file.is_none() || c.encryption_previous_key.is_none(),
        ),
        memory_rule(c),
        segment_rule(c),
    ];
    let rules = rules
        .into_iter()
        .chain(founding_rules(c))
        .chain(address_rules(c));
    rules.filter(|rule| !rule.holds)
}

/// The rules for a number in `bootstrap_expect`. They do not apply to a node that only joins.
fn founding_rules(c: &Config) -> [Rule; 2] {
    let only_joins = !c.bootstrapper.is_empty() && !c.bootstrapper.contains(&c.advertise);
    let votes = match c.bootstrap_expect {
        FoundingRule::Votes(votes) if !only_joins => Some(votes),
        _ => None,
    };
    let count = BTreeSet::from_iter(&c.bootstrapper).len().max(1);
    let least = match c.minority {
        Minority::Serve => 1,
        Minority::Refuse => count / 2 + 1,
    };
    [
        Rule::new(
            "bootstrap_expect",
            "bootstrapper",
            votes.is_none_or(|it| it <= count),
            format!("must be at most {count}, the number of nodes in bootstrapper"),
        ),
        Rule::new(
            "bootstrap_expect",
            "minority",
            votes.is_none_or(|it| it >= least),
            format!(
                "must be at least {least} with {count} bootstrappers and minority = refuse: raise \
                 it, or add `minority = serve` if the ring has that"
            ),
        ),
    ]
}

/// No two servers of the node can have the same address.
fn address_rules(c: &Config) -> Vec<Rule> {
    let http = c.http_address.map(|address| ("http_address", address));
    let mut addresses = vec![
        ("p2p_address", c.p2p_address),
        ("api_address", c.api_address),
        ("admin_address", c.admin_address),
        ("resp_address", c.resp_address),
        ("cluster_address", c.cluster_address),
    ];
    addresses.extend(http);
    let mut rules = Vec::new();
    for (later, (key, address)) in addresses.iter().enumerate() {
        let earlier = addresses[..later].iter();
        rules.extend(earlier.map(|(other, taken)| {
            let why = format!("must differ from {other} = {taken}");
            Rule::new(key, other, address != taken, why)
        }));
    }
    rules
}

/// The node's name as `p2p_address` gives it. A host name is not replaced by its address: the node
/// then keeps its place on the ring when the address changes.
fn name_of_p2p(config: &Config, settings: &Settings) -> Result<NodeName, ConfigError> {
    let setting = &settings["p2p_address"];
    if config.p2p_address.ip().is_unspecified() {
        return Err(ConfigError::Relation {
            at: setting.at.clone(),
            key: "p2p_address",
            value: setting.text.clone(),
            why: "other nodes cannot connect to this address; set `advertise` to HOST:PORT".into(),
        });
    }
    Ok(NodeName::parse(&setting.text).expect("an address that was parsed is a name"))
}

/// Only a ring whose copies have ranks can confirm reads.
fn reads_rules(c: &Config, settings: &Settings) -> [Rule; 2] {
    let is_confirmed = c.reads != Reads::Local && !settings["reads"].is_auto();
    let rule =
        |other, holds: bool, why: &str| Rule::new("reads", other, holds || !is_confirmed, why);
    [
        rule(
            "minority",
            c.minority == Minority::Refuse,
            "needs a majority: set minority = refuse on all hosts, or reads = local",
        ),
        rule(
            "admission",
            c.work().is_none(),
            "is not possible in an open ring: set reads = local",
        ),
    ]
}

/// A password closes the DHT API, which must not surprise an operator who has given it an address.
fn api_rule(c: &Config, settings: &Settings) -> Rule {
    let is_default = |key: &str| settings[key].is_default();
    let holds = c.trusts_local_clients || is_default("api_address") || !is_default("local_clients");
    let why = "the DHT API has no password: add `local_clients = password` to close it, or \
               `local_clients = trusted` to let its clients and local programs bypass requirepass";
    Rule::new("api_address", "requirepass", holds, why)
}

fn memory_rule(c: &Config) -> Rule {
    let shard_bytes = c.memory_max / u64::from(c.shards);
    let value_max = u64::from(c.value_max);
    Rule {
        key: "memory_max",
        other: "value_max",
        holds: shard_bytes > SLOT_TABLE_BYTES + value_max,
        why: format!(
            "each of {} shards gets {}, which must be above {} + value_max = {}",
            c.shards,
            show_size(shard_bytes),
            show_size(SLOT_TABLE_BYTES),
            show_size(value_max),
        ),
    }
}

fn segment_rule(c: &Config) -> Rule {
    let least = c.value_max + SEGMENT_BYTES_MORE;
    Rule {
        key: "segment_bytes",
        other: "value_max",
        holds: c.data_dir.is_none() || c.segment_bytes >= least,
        why: format!(
            "must be at least value_max + {} = {}",
            show_size(u64::from(SEGMENT_BYTES_MORE)),
            show_size(u64::from(least)),
        ),
    }
}

/// A shard answers no peer while it runs a script.
fn script_rule(c: &Config) -> Rule {
    let holds = c.script_time_max <= c.reach_timeout / 2;
    let why = format!(
        "could make this host count as down: it must be at most half of reach_timeout = {}",
        show_duration(c.reach_timeout)
    );
    Rule::new("script_time_max", "reach_timeout", holds, why)
}

/// One relation between `key` and `other`.
struct Rule {
    key: &'static str,
    other: &'static str,
    holds: bool,
    why: String,
}

impl Rule {
    fn new(key: &'static str, other: &'static str, holds: bool, why: impl Into<String>) -> Self {
        Self {
            key,
            other,
            holds,
            why: why.into(),
        }
    }

    fn either(key: &'static str, other: &'static str, holds: bool) -> Self {
        let why = format!("cannot be set together with {other}");
        Self::new(key, other, holds, why)
    }

    fn at_most(key: &'static str, other: &'static str, holds: bool, limit: impl Display) -> Self {
        let why = format!("must be at most {other} = {limit}");
        Self::new(key, other, holds, why)
    }

    /// Whether the relation is broken only by a default with which the node can work nevertheless.
    fn is_excused(&self, c: &Config, settings: &Settings) -> bool {
        let is_default = settings[self.other].is_default();
        match (self.key, self.other) {
            (_, "tombstone_age") => is_default,
            ("memory_max", _) => {
                is_default
                    && c.memory_max / u64::from(c.shards)
                        > SLOT_TABLE_BYTES + dht_api::VALUE_BYTES_MAX as u64
            }
            (key, other) => may_move(key, settings) || may_move(other, settings),
        }
    }

    /// The error points at the setting of `key`, unless only `other` was set and `key` has its
    /// default.
    fn error(self, settings: &Settings) -> ConfigError {
        let (own, other) = (&settings[self.key], &settings[self.other]);
        let at = if own.is_default() && !other.is_default() {
            other
        } else {
            own
        };
        let why = format!("{} ({})", self.why, other.at);
        ConfigError::Relation {
            at: at.at.clone(),
            key: self.key,
            value: own.text.clone(),
            why,
        }
    }
}
