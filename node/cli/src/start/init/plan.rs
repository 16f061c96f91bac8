//! The choices that hold for all hosts of a ring, and the configuration that follows for each.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use files::config::keys::Section;
use files::config::{Config, Flag, edit, keys};
use proto::peer::NodeName;
use serde::{Deserialize, Serialize};

use crate::address;
use crate::failure::Failure;
use crate::start::bundle::{self, EXPECT};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::start) struct Plan {
    pub(super) ring: String,
    pub(super) bootstrappers: Vec<String>,
    /// Further hosts in each certificate.
    pub(super) san: Vec<String>,
    pub(super) settings: Settings,
    /// The keys of [`ONCE_GUESSED`] that the operator has set. They have a file of their own, because
    /// 0.4.0 refuses a plan with an unknown field.
    #[serde(skip)]
    pub(super) chosen: BTreeSet<String>,
}

pub(super) type Settings = BTreeMap<String, String>;

impl Plan {
    /// The plan of a new ring, to which the operator adds `chosen` settings.
    pub(super) fn new(ring: &str, hosts: &[NodeName], chosen: &Settings, is_cache: bool) -> Self {
        let minority = if must_merge(chosen) {
            "serve"
        } else {
            "refuse"
        };
        // A cache drops its keys one by one anyway.
        let multi = if is_cache { "split" } else { "refuse" };
        let mut settings = Settings::from([
            ("minority".into(), minority.into()),
            ("cross_slot_multi".into(), multi.into()),
        ]);
        settings
            .extend(has_room_for_long_values(chosen).then(|| ("value_max".into(), "8MiB".into())));
        Self {
            ring: ring.into(),
            bootstrappers: hosts.iter().map(NodeName::to_string).collect(),
            san: Vec::new(),
            settings,
            chosen: BTreeSet::new(),
        }
    }

    /// The plan of a ring with these `configs`: the settings in which they agree, and that a new bundle
    /// would not get anyway.
    pub(super) fn of_hosts(
        ring: &str,
        hosts: &[NodeName],
        configs: &[(&NodeName, String)],
        san: &[String],
        is_chosen: bool,
    ) -> Self {
        let bare = Self {
            settings: Settings::new(),
            ..Self::new(ring, hosts, &Settings::new(), false)
        };
        let (name, first) = &configs[0];
        let given = bare.settings_of(name, "");
        let is_shared = |(key, value): &(&str, &str)| {
            !FIXED.contains(key)
                && !["bootstrapper", EXPECT].contains(key)
                && given.get(*key).is_none_or(|it| it != value)
                && configs
                    .iter()
                    .all(|(_, it)| edit::value(it, key) == Some(value))
        };
        let shared = bundle::settings(first).filter(is_shared);
        let mut plan = bare.with(
            &shared.map(|(key, it)| (key.into(), it.into())).collect(),
            san,
        );
        plan.chosen.retain(|_| is_chosen);
        plan
    }

    /// The value of `key`, unless the operator is known to have chosen it.
    pub(super) fn guessed(&self, key: &str) -> Option<&str> {
        let value = self.settings.get(key)?;
        (!self.chosen.contains(key)).then_some(value)
    }

    /// Whether the operator has given `bootstrap_expect` this value.
    pub(in crate::start) fn names_founding(&self, value: Option<&str>) -> bool {
        let named = self.settings.get(EXPECT);
        named.is_some_and(|it| Some(it.as_str()) == value)
    }

    pub(super) fn has_leases(&self) -> bool {
        self.settings.get("reads").is_some_and(|it| it == "leased")
    }

    /// Ends the plan's leases if the `chosen` settings allow none, and say nothing about reads.
    pub(super) fn fit_reads(&self, chosen: &mut Settings) {
        if forbids_leases(chosen) && self.has_leases() {
            chosen
                .entry("reads".into())
                .or_insert_with(|| "auto".into());
        }
    }

    pub(super) fn with(&self, settings: &Settings, san: &[String]) -> Self {
        let mut plan = self.clone();
        plan.settings.extend(settings.clone());
        let chosen = ONCE_GUESSED.into_iter();
        let chosen = chosen.filter(|it| settings.contains_key(*it));
        plan.chosen.extend(chosen.map(str::to_owned));
        plan.san.extend_from_slice(san);
        plan.san.sort();
        plan.san.dedup();
        plan
    }

    /// Whether these flags ask only for things that the plan has.
    pub(super) fn covers(&self, settings: &Settings, san: &[String]) -> bool {
        let has = |(key, value): (&String, &String)| match self.settings.get(key) {
            Some(own) => own == value,
            None => {
                key == "bootstrapper"
                    && edit::items(value).all(|name| self.bootstrappers.iter().any(|it| it == name))
            }
        };
        settings.iter().all(has) && san.iter().all(|it| self.san.contains(it))
    }

    /// Lists the present hosts, and takes those that are gone out of the operator's own list.
    pub(super) fn set_hosts(&mut self, hosts: &[NodeName], gone: &[NodeName]) {
        self.bootstrappers = hosts.iter().map(NodeName::to_string).collect();
        let stays = |entry: &&str| !NodeName::parse(entry).is_ok_and(|it| gone.contains(&it));
        if let Some(own) = self.settings.remove("bootstrapper") {
            let rest: Vec<_> = edit::items(&own).filter(stays).collect();
            if rest.len() == edit::items(&own).count() {
                self.settings.insert("bootstrapper".into(), own);
            } else if !rest.is_empty() {
                self.settings.insert("bootstrapper".into(), rest.join(", "));
            }
        }
    }

    /// The settings of a new bundle, except for those about founding.
    pub(super) fn settings_of(&self, name: &NodeName, password_hashes: &str) -> Settings {
        // Nodes on several loopback addresses can share a machine.
        let (open, local): (IpAddr, IpAddr) = match name.host().parse::<IpAddr>() {
            Ok(own) if own.is_loopback() => (own, own),
            _ if address::resolve(name).is_ok_and(|all| all.iter().all(SocketAddr::is_ipv6)) => {
                (Ipv6Addr::UNSPECIFIED.into(), Ipv4Addr::LOCALHOST.into())
            }
            _ => (Ipv4Addr::UNSPECIFIED.into(), Ipv4Addr::LOCALHOST.into()),
        };
        let at = |host, port| SocketAddr::new(host, port).to_string();
        let defaults = [
            ("hostkey", "key.pem".into()),
            ("hostcert", "cert.pem".into()),
            ("ca_cert", "ca.pem".into()),
            ("client_key", "key.pem".into()),
            ("client_cert", "cert.pem".into()),
            ("requirepass", password_hashes.into()),
            ("local_clients", "password".into()),
            ("ring", self.ring.clone()),
            ("advertise", name.to_string()),
            ("p2p_address", at(open, name.port())),
            ("resp_address", at(open, 7301)),
            ("cluster_address", at(open, 7701)),
            ("http_address", at(open, 7801)),
            ("api_address", at(local, 7401)),
            ("admin_address", at(local, 7601)),
            ("data_dir", "/var/lib/chordite".into()),
        ];
        let defaults = defaults
            .into_iter()
            .map(|(key, value)| (key.to_owned(), value));
        defaults.chain(self.settings.clone()).collect()
    }
}

/// Leases need a majority.
fn forbids_leases(chosen: &Settings) -> bool {
    has(chosen, "minority", "serve") || must_merge(chosen)
}

/// A majority needs known hosts that remember their votes.
fn must_merge(chosen: &Settings) -> bool {
    has(chosen, "admission", "work") || ["", "none"].iter().any(|it| has(chosen, "data_dir", it))
}

fn has(settings: &Settings, key: &str, word: &str) -> bool {
    let value = settings.get(key);
    value.is_some_and(|it| it.eq_ignore_ascii_case(word))
}

/// Whether the operator's own limits leave room for several values of 8 MiB.
fn has_room_for_long_values(chosen: &Settings) -> bool {
    let size = |key: &str| chosen.get(key).and_then(|it| input::size(it));
    let shards = chosen.get("shards").and_then(|it| it.parse().ok());
    let least = [
        ("memory_max", shards.unwrap_or(16_u64).saturating_mul(32)),
        ("buffers_max", 64),
        ("segment_bytes", 16),
    ];
    least
        .into_iter()
        .all(|(key, mib)| size(key).is_none_or(|bytes| bytes >> 20 >= mib))
}

/// Refuses the settings that an operator cannot choose.
pub(super) fn check(settings: &Settings) -> Result<(), Failure> {
    for (key, value) in settings {
        if FIXED.contains(&key.as_str()) {
            return Err(Failure::usage(format!(
                "flag --set: `init` chooses {key}; see `chordite init --help`"
            )));
        }
        if value.contains(char::is_control) {
            return Err(Failure::usage(format!(
                "flag --set: the value of {key} has to be one line"
            )));
        }
    }
    Ok(())
}

/// The configuration with these settings on top of those in `file`.
pub(super) fn load(file: Option<&Path>, settings: &Settings) -> Result<Config, Failure> {
    let flags: Vec<_> = settings
        .iter()
        .filter_map(|(key, value)| Flag::set(&format!("{key}={value}")))
        .collect();
    Ok(Config::load(file, [], &flags)?)
}

pub(super) fn text(settings: &Settings) -> String {
    let lines = |section| -> String {
        let keys = keys::KEYS.iter().filter(|key| key.section == section);
        keys.filter_map(|key| Some(format!("{} = {}\n", key.name, settings.get(key.name)?)))
            .collect()
    };
    let mut text = format!(
        "; `chordite serve --help-config` explains all settings.\n{}",
        lines(Section::Global)
    );
    for (title, lines) in Section::NAMED.map(|(title, section)| (title, lines(section))) {
        if !lines.is_empty() {
            text += &format!("\n[{title}]\n{lines}");
        }
    }
    text
}

pub(super) fn list(names: &[NodeName]) -> String {
    names
        .iter()
        .map(NodeName::as_str)
        .collect::<Vec<_>>()
        .join(", ")
}

/// The settings to which the `init` of 0.4.0 gave unsafe values by itself.
const ONCE_GUESSED: [&str; 2] = ["minority", "reads"];

/// The settings that have to agree with the other files of a bundle.
const FIXED: [&str; 6] = [
    "ring",
    "advertise",
    "requirepass",
    "hostkey",
    "hostcert",
    "ca_cert",
];
