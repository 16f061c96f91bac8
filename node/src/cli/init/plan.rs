//! The choices that hold for all hosts of a ring, and the configuration that follows for each.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use node::config::keys::{self, Section};
use node::config::{Config, Flag};
use proto::peer::NodeName;
use serde::{Deserialize, Serialize};

use crate::cli::address;
use crate::cli::failure::Failure;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Plan {
    pub(super) ring: String,
    pub(super) bootstrappers: Vec<String>,
    /// Further hosts in each certificate.
    pub(super) san: Vec<String>,
    pub(super) settings: BTreeMap<String, String>,
}

impl Plan {
    /// The text of a host's configuration, checked.
    pub(super) fn config(&self, name: &NodeName, password_hash: &str) -> Result<String, Failure> {
        let mut settings = self.defaults(name, password_hash);
        for (key, value) in &self.settings {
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
            settings.insert(key, value.clone());
        }
        let flags: Vec<_> = settings
            .iter()
            .filter_map(|(key, value)| Flag::set(&format!("{key}={value}")))
            .collect();
        Config::load(None, [], &flags)?;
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
        Ok(text)
    }

    fn defaults(&self, name: &NodeName, password_hash: &str) -> BTreeMap<&str, String> {
        // Nodes on several loopback addresses can share a machine.
        let (open, local): (IpAddr, IpAddr) = match name.host().parse::<IpAddr>() {
            Ok(own) if own.is_loopback() => (own, own),
            _ if address::resolve(name).is_ok_and(|all| all.iter().all(SocketAddr::is_ipv6)) => {
                (Ipv6Addr::UNSPECIFIED.into(), Ipv4Addr::LOCALHOST.into())
            }
            _ => (Ipv4Addr::UNSPECIFIED.into(), Ipv4Addr::LOCALHOST.into()),
        };
        let at = |host, port| SocketAddr::new(host, port).to_string();
        let founders = self.bootstrappers.len();
        BTreeMap::from([
            ("hostkey", "key.pem".into()),
            ("hostcert", "cert.pem".into()),
            ("ca_cert", "ca.pem".into()),
            ("client_key", "key.pem".into()),
            ("client_cert", "cert.pem".into()),
            ("requirepass", password_hash.into()),
            ("local_clients", "password".into()),
            ("ring", self.ring.clone()),
            ("advertise", name.to_string()),
            ("p2p_address", at(open, name.port())),
            ("resp_address", at(open, 7301)),
            ("cluster_address", at(open, 7701)),
            ("http_address", at(open, 7801)),
            ("api_address", at(local, 7401)),
            ("admin_address", at(local, 7601)),
            ("bootstrapper", self.bootstrappers.join(", ")),
            ("bootstrap_expect", (founders / 2 + 1).to_string()),
            ("data_dir", "/var/lib/chordite".into()),
        ])
    }
}

/// The settings that have to agree with the other files of a bundle.
const FIXED: [&str; 6] = [
    "ring",
    "advertise",
    "requirepass",
    "hostkey",
    "hostcert",
    "ca_cert",
];
