//! Recognises the running node of a configuration, whose ports and folder are rightly in use.

use std::net::SocketAddr;
use std::time::Duration;

use data::manifest::Manifest;
use files::config::Config;

use crate::http;
use crate::listener::Process;

/// The process that has a port of this configuration and the name of its node.
pub(super) fn find(config: &Config) -> Option<Process> {
    let by_folder = || {
        let dir = config.data_dir.as_deref()?;
        let manifest = Manifest::read(dir).ok()??;
        is_own(config, &manifest.node, &manifest.ring).then_some(())?;
        let mut listeners = addresses(config).filter_map(|(_, at)| Process::listening_at(at));
        listeners.find(|it| it.has_open(&dir.join(LOCK_FILE)))
    };
    let by_status = || {
        let process = Process::listening_at(config.admin_address)?;
        // The request has no password, because the port may be a stranger's.
        let answer = http::get(config.admin_address, "/status", STATUS_LIMIT).ok()?;
        let status: serde_json::Value = serde_json::from_str(&answer.text()).ok()?;
        is_own(config, status["name"].as_str()?, status["ring"].as_str()?).then_some(process)
    };
    by_folder().or_else(by_status)
}

pub(super) fn is_own(config: &Config, name: &str, ring: &str) -> bool {
    name == config.advertise.as_str() && ring == config.ring
}

/// The addresses at which a node listens, with their settings.
pub(super) fn addresses(config: &Config) -> impl Iterator<Item = (&'static str, SocketAddr)> {
    let always = [
        ("api_address", config.api_address),
        ("resp_address", config.resp_address),
        ("cluster_address", config.cluster_address),
        ("p2p_address", config.p2p_address),
        ("admin_address", config.admin_address),
    ];
    let http = config.http_address.map(|it| ("http_address", it));
    always.into_iter().chain(http)
}

pub(super) const LOCK_FILE: &str = "lock";
const STATUS_LIMIT: Duration = Duration::from_secs(5);
