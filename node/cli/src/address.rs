//! Addresses on the command line: `HOST:PORT`, resolved only when they are used. A host may have
//! several addresses; a client tries them in turn.

use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};

use files::exit::Exit;
use proto::peer::NodeName;

use super::endpoint::Endpoint;
use super::failure::Failure;

/// Parses `HOST:PORT` for clap.
pub(crate) fn parse(text: &str) -> Result<NodeName, String> {
    NodeName::parse(text).map_err(|error| error.to_string())
}

/// The address at which this host reaches its own node: loopback if the node listens on all
/// interfaces.
pub(crate) fn of_own(mut address: SocketAddr) -> Endpoint {
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    NodeName::parse(&address.to_string())
        .expect("an address with a port names a node")
        .into()
}

/// All socket addresses of `name`, at least one.
pub(crate) fn resolve(name: &NodeName) -> Result<Vec<SocketAddr>, Failure> {
    let unknown = |why: String| Failure::new(Exit::Network, format!("{name}: {why}"));
    let resolved = name.as_str().to_socket_addrs();
    let found: Vec<SocketAddr> = resolved
        .map_err(|error| unknown(error.to_string()))?
        .collect();
    if found.is_empty() {
        return Err(unknown("the host has no address".into()));
    }
    Ok(found)
}
