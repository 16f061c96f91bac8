//! The last words of a run: what is still wrong with the ring, its URLs, and the check of its health.

use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use files::config::Config;
use files::exit::Exit;

use super::facts::View;
use super::site::{self, Site};
use super::wanted::Bundle;
use crate::failure::Failure;
use crate::start::init::quoted;
use crate::{address, print};

pub(super) fn text(site: &mut Site<'_>) -> Result<String, Failure> {
    let (wanted, login) = (site.wanted, site.login);
    let host = wanted.bundles[0].name.host();
    let remote = site.remote(host);
    let mut warnings = match View::ask(&mut remote.session, &remote.admin)? {
        Ok(view) => view.warnings,
        Err(why) => format!("warning: {host} does not show its ring: {why}\n"),
    };
    warnings += &closed_ports(&wanted.bundles);
    for host in &wanted.left_out {
        warnings += &format!(
            "warning: {host} was left out. Its node keeps its old settings, and accepts its old \
             passwords, until `chordite deploy` has reached it\n"
        );
    }
    let hosts = print::count(wanted.bundles.len() as u64, "host");
    let verdict = match wanted.left_out.is_empty() {
        true => format!("The ring has {hosts}, and its replicas are in sync."),
        false => format!("The run has reached {hosts}, whose replicas are in sync."),
    };
    let sudo = match remote.session.ask(&["has_sudo"])?.exit {
        Exit::Ok => "sudo ",
        _ => "",
    };
    let node = match remote.admin == site::admin_of(&Config::defaults()) {
        true => String::new(),
        false => format!(" --node {}", quoted(&remote.admin)),
    };
    let gap = if warnings.is_empty() { "" } else { "\n" };
    Ok(format!(
        "\n{verdict}\n{}\n\n{warnings}{gap}This command checks the ring's health:\n\n  \
         ssh {} {sudo}chordite ring --check{node}\n",
        wanted.urls,
        quoted(&login.at(host)),
    ))
}

/// A warning for each host whose ports for clients this machine cannot reach.
fn closed_ports(bundles: &[Bundle]) -> String {
    thread::scope(|scope| {
        let probes = Vec::from_iter(bundles.iter().map(|it| scope.spawn(|| probe(it))));
        let warnings = probes.into_iter().map(thread::ScopedJoinHandle::join);
        warnings
            .flat_map(|it| it.expect("no probe panics"))
            .collect()
    })
}

fn probe(Bundle { name, config, .. }: &Bundle) -> Option<String> {
    let addresses = address::resolve(name).unwrap_or_default();
    let is_open = |port: &u16| {
        let mut targets = addresses.iter().map(|it| SocketAddr::new(it.ip(), *port));
        targets.any(|it| TcpStream::connect_timeout(&it, PROBE_TIMEOUT).is_ok())
    };
    let listeners = [config.resp_address, config.cluster_address];
    let listeners = listeners.into_iter().chain(config.http_address);
    let public = listeners.filter(|it| it.port() != 0 && !it.ip().is_loopback());
    let closed = public.map(|it| it.port()).filter(|it| !is_open(it));
    let closed = Vec::from_iter(closed.map(|it| it.to_string())).join(", ");
    (!closed.is_empty()).then(|| {
        format!(
            "warning: this machine cannot reach {} at these ports for clients: {closed}. Check that \
             firewalls let the applications in\n",
            name.host()
        )
    })
}

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
