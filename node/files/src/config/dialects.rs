//! The sections and keys of files that were written for other VoidPhone modules.

use super::error::ConfigError;
use super::keys::Section;
use super::nearest::nearest;

/// The section called `name`; `None` for a section of another module, whose lines are skipped.
pub(super) fn section(name: &str, at: &str) -> Result<Option<Section>, ConfigError> {
    let mut own = Section::NAMED.iter().chain(OTHER_NAMES);
    let names = own.clone().map(|(name, _)| *name);
    if let Some((_, section)) = own.find(|(own, _)| *own == name) {
        return Ok(Some(*section));
    }
    if OTHER_MODULES.contains(&name) {
        return Ok(None);
    }
    let hint = match nearest(name, names.chain(OTHER_MODULES.iter().copied())) {
        Some(near) => format!("; did you mean [{near}]?"),
        None => "; this node has [dht] and [rate_limiter]".to_owned(),
    };
    Err(ConfigError::UnknownSection {
        at: at.into(),
        section: name.into(),
        hint,
    })
}

/// Whether `key` adds to `bootstrapper`, as `bootstrap_node_1` does.
pub(super) fn is_bootstrap_node(key: &str) -> bool {
    let stem = key.trim_end_matches(|letter: char| letter.is_ascii_digit() || letter == '_');
    matches!(stem, "bootstrap_node" | "bootstrap_nodes")
}

/// The reason why a key of another DHT module has no effect here.
pub(super) fn without_effect(key: &str) -> Option<&'static str> {
    match key {
        "data_file" => Some("the node keeps its values in the folder `data_dir`"),
        "cleanup_interval" => Some("the node removes values when they expire"),
        "bootstrap_retry_interval" | "max_bootstrap_retries" => {
            Some("the node retries until it has joined")
        }
        _ => None,
    }
}

/// The key that takes the place of a key of other modules, with an address and a port in one value.
pub(super) fn address_key(key: &str) -> Option<&'static str> {
    match key.split_once('_')? {
        ("listen" | "p2p", "address" | "host" | "hostname" | "ip" | "port") => Some("p2p_address"),
        ("api", "host" | "hostname" | "ip" | "port") => Some("api_address"),
        _ => None,
    }
}

const OTHER_NAMES: &[(&str, Section)] = &[
    ("global", Section::Global),
    ("default", Section::Global),
    ("node", Section::Dht),
    ("security", Section::Dht),
    ("bootstrap", Section::Dht),
];

/// Sections of the other VoidPhone modules, which share the file.
const OTHER_MODULES: &[&str] = &[
    "auth",
    "cm",
    "gossip",
    "nse",
    "onion",
    "onion_auth",
    "onionauth",
    "rps",
    "ui",
    "voidphone",
];
