//! Chooses the ports of a local ring: counted upwards from given ones, or any free ones.
//!
//! Free ports are taken from below the kernel's range for outgoing connections. In that range any
//! connection could take a port while a killed node is about to start again on it.

use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::{fs, io};

use files::exit::Exit;

use crate::failure::Failure;
use crate::listener;

/// Ports of one node: DHT API, peers, admin, Redis, Redis Cluster.
pub(super) type Ports = [u16; 5];

/// Ports for the nodes with these indexes, counted upwards from `first`; a 0 in `first` takes free
/// ones, but none of `taken`.
pub(super) fn assign(
    host: Ipv4Addr,
    first: Ports,
    nodes: Range<u16>,
    taken: &[u16],
) -> Result<Vec<Ports>, Failure> {
    let wanted = first.iter().filter(|port| **port == 0).count() * nodes.len();
    let mut free = free(host, wanted, taken)?.into_iter();
    let mut ports = Vec::new();
    for index in nodes.clone() {
        let mut node = first;
        for port in &mut node {
            *port = match *port {
                0 => free.next().expect("as many were looked for"),
                first => first
                    .checked_add(index)
                    .ok_or_else(|| too_high(first, nodes.end))?,
            };
        }
        ports.push(node);
    }
    let mut all: Vec<u16> = ports.iter().flatten().copied().collect();
    all.sort_unstable();
    all.iter()
        .try_for_each(|port| listen(host, *port).map(drop))?;
    match all.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(Failure::usage(format!(
            "port {} would be used twice by {} nodes; choose --api-port, --p2p-port, \
             --admin-port, --resp-port and --cluster-port further apart",
            pair[0], nodes.end
        ))),
        None => Ok(ports),
    }
}

/// Listens on a port of this machine. If it is taken, the failure names the program that has it.
pub(super) fn listen(host: Ipv4Addr, port: u16) -> Result<TcpListener, Failure> {
    runtime::retry_while_in_use(|| TcpListener::bind((host, port))).map_err(|error| {
        if error.kind() != io::ErrorKind::AddrInUse {
            return Failure::new(Exit::Network, format!("cannot use port {port}: {error}"));
        }
        let who = listener::of(port).unwrap_or_else(|| "another program".into());
        let why = format!(
            "port {port} is taken by {who}; stop it, or choose others with --api-port, \
             --p2p-port, --admin-port, --resp-port, --cluster-port and --page-port"
        );
        Failure::new(Exit::Network, why)
    })
}

/// The nodes of a local ring trust their clients, so no other machine may reach them.
pub(super) fn loopback(text: &str) -> Result<Ipv4Addr, &'static str> {
    let host = text.parse().ok().filter(Ipv4Addr::is_loopback);
    host.ok_or("give an address that begins with 127")
}

fn too_high(first: u16, nodes: u16) -> Failure {
    Failure::usage(format!(
        "{nodes} ports counted upwards from {first} go beyond 65535"
    ))
}

/// Finds `count` different ports that are free now. The search starts at a place that depends on
/// the process id, so that two local rings started at once do not race for the same ports.
fn free(host: Ipv4Addr, count: usize, taken: &[u16]) -> Result<Vec<u16>, Failure> {
    let end = ephemeral_start().max(LOWEST + 1_000);
    let span = u32::from(end - LOWEST);
    let start = std::process::id().wrapping_mul(331) % span;
    let candidates =
        (0..span).map(|step| LOWEST + u16::try_from((start + step) % span).unwrap_or(0));
    // Keep all listeners until the end, so that no port is found twice.
    let listeners: Vec<(u16, TcpListener)> = candidates
        .filter(|port| !taken.contains(port))
        .filter_map(|port| Some((port, TcpListener::bind((host, port)).ok()?)))
        .take(count)
        .collect();
    if listeners.len() < count {
        return Err(Failure::new(
            Exit::Network,
            format!("there are no {count} free ports"),
        ));
    }
    Ok(listeners.into_iter().map(|(port, _)| port).collect())
}

/// The first port that the kernel uses for outgoing connections.
fn ephemeral_start() -> u16 {
    let range = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let first = range
        .split_whitespace()
        .next()
        .and_then(|first| first.parse().ok());
    first.unwrap_or(32_768)
}

const LOWEST: u16 = 10_000;

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: Ipv4Addr = Ipv4Addr::LOCALHOST;

    #[test]
    fn the_nodes_listen_only_on_this_machine() {
        let are_taken = ["127.8.9.1", "0.0.0.0", "10.0.0.1", "db1"].map(|it| loopback(it).is_ok());
        assert_eq!(are_taken, [true, false, false, false]);
    }

    #[test]
    fn ports_are_counted_upwards_or_free() {
        let ports = assign(HOST, [7401, 0, 7601, 7301, 7701], 0..3, &[]).unwrap();
        assert_eq!([ports[2][0], ports[2][2]], [7403, 7603]);
        assert!(ports.iter().all(|node| node[1] >= LOWEST));
    }

    #[test]
    fn overlapping_or_impossible_ports_are_refused() {
        assert!(assign(HOST, [7401, 7501, 7601, 7301, 7701], 0..100, &[]).is_ok());
        let error = assign(HOST, [7401, 7501, 7601, 7301, 7701], 0..101, &[]).unwrap_err();
        assert!(
            error.message.starts_with("port 7401 would be used twice"),
            "{error:?}"
        );
        assert!(assign(HOST, [65_535, 1, 2, 3, 4], 0..2, &[]).is_err());
    }
}
