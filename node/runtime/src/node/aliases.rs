//! Bootstrappers whose names lead to nodes with other names, such as a Service of Kubernetes. Links
//! need the names in the certificates, so the ring gets those instead.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpStream, ToSocketAddrs as _};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use files::config::Config;
use proto::chord::FoundingRule;
use proto::link::{Link, LinkConfig};
use proto::peer::NodeName;

use super::Node;
use super::control::Call;

#[derive(Default)]
struct Alias {
    /// The nodes that have answered under the name.
    nodes: BTreeSet<NodeName>,
    /// The most addresses that it has had.
    addresses: usize,
}

/// Starts a thread that follows the names of a node, because resolving them blocks.
pub(super) fn watch(node: &Arc<Node>) {
    let node = Arc::downgrade(node);
    if let Err(error) = thread::Builder::new()
        .name("chordite-names".into())
        .spawn(move || follow(&node))
    {
        tracing::warn!(%error, "cannot look up the nodes behind the names of bootstrappers");
    }
}

fn follow(node: &Weak<Node>) -> Option<()> {
    if let Some(why) = node.upgrade().map(|it| it.current())?.config.unreachable() {
        tracing::warn!("{why}");
    }
    let (mut known, mut pause, mut has_told) =
        (BTreeMap::<NodeName, Alias>::new(), PAUSE_MIN, false);
    loop {
        thread::sleep(pause);
        let Some(current) = node
            .upgrade()
            .map(|it| it.is_serving().then(|| it.current()))?
        else {
            continue;
        };
        let config = &current.config;
        let is_foreign =
            |name: &&NodeName| **name != config.advertise && name.host().parse::<IpAddr>().is_err();
        for name in config.bootstrapper.iter().filter(is_foreign) {
            let alias = known.entry(name.clone()).or_default();
            if !alias.nodes.contains(name) {
                alias.addresses = alias.addresses.max(hosts_of(name));
                // One address may lead to another node each time.
                let room = ADDRESSES_MAX.saturating_sub(alias.nodes.len());
                let found = nodes_behind(name, &current.identity.links);
                if found.contains(name) || found.difference(&alias.nodes).count() > room {
                    alias.nodes.clear();
                }
                alias.nodes.extend(found);
            }
        }
        let names = expand(config, &known);
        // A reload puts the configured names back, so each round tells the ring again.
        has_told |= names != config.bootstrapper;
        if has_told {
            node.upgrade()?.threads[0]
                .send(Call::Bootstrappers(names))
                .ok()?;
        }
        pause = (pause * 5 / 4).min(PAUSE_MAX);
    }
}

fn expand(config: &Config, known: &BTreeMap<NodeName, Alias>) -> Vec<NodeName> {
    let mut names = Vec::new();
    for name in &config.bootstrapper {
        let nodes = known
            .get(name)
            .map(|it| &it.nodes)
            .filter(|it| !it.is_empty() && !it.contains(name));
        for node in nodes.map_or(vec![name], |it| it.iter().collect()) {
            if !names.contains(node) {
                names.push(node.clone());
            }
        }
        // The name itself never votes, so it stands for the hosts that have not answered yet.
        if config.founding_rule() == FoundingRule::All
            && nodes.is_some_and(|it| it.len() < known[name].addresses.min(ADDRESSES_MAX))
        {
            names.push(name.clone());
        }
    }
    // A node that is among its bootstrappers may found a ring. A name may still lack some nodes, so that
    // takes a second one, and more than half of those that it has. No name shows that it has all.
    let silent: usize = known
        .values()
        .map(|it| it.addresses.saturating_sub(it.nodes.len().max(1)))
        .sum();
    let lacks_nodes = match config.founding_rule() {
        FoundingRule::Votes(count) => count <= (names.len() + silent).max(2) / 2,
        FoundingRule::All => true,
        _ => silent > 0 || names.len() < 2,
    };
    if lacks_nodes && !config.bootstrapper.contains(&config.advertise) {
        names.retain(|name| *name != config.advertise);
        // A node without any bootstrappers founds a ring too.
        if names.is_empty() {
            names.clone_from(&config.bootstrapper);
        }
    }
    names
}

/// The nodes of this ring that answer at the addresses of `name`.
#[must_use]
pub fn nodes_behind(name: &NodeName, links: &Arc<LinkConfig>) -> BTreeSet<NodeName> {
    addresses_of(name)
        .into_iter()
        .take(ADDRESSES_MAX)
        .filter_map(|address| node_at(address, links))
        .collect()
}

fn addresses_of(name: &NodeName) -> BTreeSet<SocketAddr> {
    name.as_str()
        .to_socket_addrs()
        .into_iter()
        .flatten()
        .collect()
}

/// A host may have an address of each family.
fn hosts_of(name: &NodeName) -> usize {
    let (v4, v6): (Vec<_>, Vec<_>) = addresses_of(name)
        .into_iter()
        .partition(SocketAddr::is_ipv4);
    v4.len().max(v6.len())
}

fn node_at(address: SocketAddr, links: &Arc<LinkConfig>) -> Option<NodeName> {
    let end = Instant::now() + PATIENCE;
    let mut socket = TcpStream::connect_timeout(&address, PATIENCE).ok()?;
    socket.set_read_timeout(Some(PATIENCE)).ok()?;
    let (mut link, mut received) = (Link::dial(links, None).ok()?, [0; 4096]);
    while Instant::now() < end {
        let mut out = Vec::new();
        if link.is_ready() {
            link.close();
        }
        link.transmit(&mut out);
        socket.write_all(&out).ok()?;
        if let Some(peer) = link.peer() {
            let _ = socket
                .shutdown(Shutdown::Write)
                .and_then(|()| socket.read(&mut received));
            return Some(peer.name.clone());
        }
        let count = socket.read(&mut received).ok().filter(|count| *count > 0)?;
        link.receive(&received[..count]).ok()?;
    }
    None
}

const ADDRESSES_MAX: usize = 16;
const PATIENCE: Duration = Duration::from_secs(2);
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn founding_through_an_alias_takes_a_majority_of_its_addresses() {
        let [service, other] = ["service:1", "other:1"].map(|it| NodeName::parse(it).unwrap());
        use proto::chord::FoundingRule::{All, Votes};
        for (bootstrap_expect, addresses, may_found) in [
            (Votes(1), 1, false),
            (Votes(2), 3, true),
            (Votes(2), 5, false),
            (Votes(3), 5, true),
            (All, 2, false),
        ] {
            let config = Config {
                bootstrapper: vec![service.clone()],
                bootstrap_expect,
                ..Config::defaults()
            };
            let nodes = [config.advertise.clone(), other.clone()].into();
            let names = expand(
                &config,
                &[(service.clone(), Alias { nodes, addresses })].into(),
            );
            assert!(names.contains(&other) && !names.contains(&service));
            assert_eq!(names.contains(&config.advertise), may_found);
        }
    }

    #[test]
    fn by_default_a_listed_node_waits_for_every_address_of_an_alias() {
        let (service, mut config) = (NodeName::parse("service:1").unwrap(), Config::defaults());
        config.bootstrapper = vec![config.advertise.clone(), service.clone()];
        for (addresses, waits) in [(1, false), (3, true)] {
            let nodes = [config.advertise.clone()].into();
            let known = [(service.clone(), Alias { nodes, addresses })].into();
            assert_eq!(expand(&config, &known).contains(&service), waits);
        }
    }
}
