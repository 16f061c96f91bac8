//! Checks whether a valid configuration also works on this host: certificates, free ports, names
//! that resolve, folders that can be written.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use files::config::Config;
use files::config::sizing::{Host, SHORTAGE_ADVICE};
use files::exit::Exit;
use files::trust::{Expiry, Identity, TrustError};
use files::utc;
use proto::peer::NodeName;
use runtime::nodes_behind;

use super::{Finding, data, founding, running};
use crate::address;
use crate::failure::Failure;
use crate::listener::Process;
use crate::values::client::NativeClient;

/// `node` is the process of this configuration, if it runs.
pub(super) fn examine(config: &Config, node: Option<&Process>) -> Vec<Finding> {
    let identity = Identity::of_node(config);
    let asked = identity.as_ref().map(|it| bootstrappers(config, it));
    // Without an identity no other node would answer.
    let asked = asked.unwrap_or_default();
    let mut findings = match files::ca::Work::due(config) {
        Ok(None) => certificates(config, identity),
        Ok(Some(_)) => vec![Finding::fine(
            "certificates",
            "the next start searches for a proof of work",
        )],
        Err(error) => vec![Finding::fail("certificates", error.into(), "")],
    };
    findings
        .extend(running::addresses(config).map(|(key, address)| port(config, key, address, node)));
    findings.push(exposure(config));
    findings.push(name(&config.advertise));
    findings.extend(
        config
            .unreachable()
            .map(|why| Finding::fail("name", Failure::new(Exit::Network, why), "")),
    );
    findings.extend(memory(config));
    findings.extend(asked);
    findings.extend(founding::examine(config));
    match config.data_dir.as_deref() {
        Some(dir) => findings.extend(data::examine(config, dir, node)),
        None => findings.push(Finding::warn(
            "data_dir",
            "none: a restart loses all values",
            "set it to a folder of this user",
        )),
    }
    findings
}

/// Checks that the certificates are valid, and for how long.
fn certificates(config: &Config, identity: Result<Identity, TrustError>) -> Vec<Finding> {
    match identity {
        Ok(identity) => {
            let mut findings = vec![
                Finding::fine("certificates", format!("valid for {}", config.advertise)),
                expiry(&identity.expiry),
            ];
            findings.extend(identity.clients.map(|it| Finding {
                subject: "client_cert",
                ..expiry(&it.expiry)
            }));
            findings
        }
        Err(error) => vec![Finding::fail(
            "certificates",
            error.into(),
            "`chordite ca issue` writes a matching set of files",
        )],
    }
}

fn expiry(expiry: &Expiry) -> Finding {
    match expiry.notice(utc::wall_clock()) {
        Some(notice) => Finding::warn("expiry", notice, ""),
        None => {
            let end = utc::show(expiry.end().as_secs());
            Finding::fine("expiry", format!("the certificates are valid until {end}"))
        }
    }
}

fn port(
    config: &Config,
    key: &'static str,
    address: SocketAddr,
    node: Option<&Process>,
) -> Finding {
    // The node binds the address of a closed DHT API too, but does not listen there.
    let is_closed = key == "api_address" && config.open_api_address().is_none();
    match TcpListener::bind(address) {
        Ok(_) if is_closed => Finding::fine(key, "closed, because local_clients = password"),
        Ok(_) => Finding::fine(key, format!("{address} is free")),
        Err(error)
            if error.kind() == io::ErrorKind::AddrInUse
                && node.is_some_and(|it| it.occupies(address)) =>
        {
            Finding::fine(key, format!("this node listens at {address}"))
        }
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && config.may_move(key) => {
            Finding::warn(
                key,
                format!("{address} is in use, so the node would take any free port"),
                "set it if clients or commands need a fixed port",
            )
        }
        Err(error) => {
            let message = format!("{}: {key} = {address}: {error}", config.place_of(key));
            let advice = match error.kind() {
                io::ErrorKind::AddrInUse if Process::listening_at(address).is_some() => {
                    "another program or node listens there"
                }
                io::ErrorKind::AddrInUse => {
                    "this user cannot see which process has it: if this node runs, repeat the check as root"
                }
                io::ErrorKind::AddrNotAvailable => "this host has no such address",
                io::ErrorKind::PermissionDenied => "ports below 1024 need a privilege",
                _ => "",
            };
            Finding::fail(key, Failure::new(Exit::Network, message), advice)
        }
    }
}

/// Warns if others can read and write values without a password.
fn exposure(config: &Config) -> Finding {
    match config.open_api_address() {
        Some(address) if !address.ip().is_loopback() => Finding::warn(
            "exposure",
            format!("api_address = {address}"),
            "others can read and write values there: keep strangers out with a firewall",
        ),
        _ => Finding::fine(
            "exposure",
            "other hosts cannot read or write values without a password",
        ),
    }
}

fn memory(config: &Config) -> Option<Finding> {
    let (host, sizes) = (Host::of_process(), config.sizes());
    let detail = host.usage(sizes)?;
    Some(if host.fits(sizes) {
        Finding::fine("memory", detail)
    } else {
        Finding::warn("memory", detail, SHORTAGE_ADVICE)
    })
}

fn name(name: &NodeName) -> Finding {
    match address::resolve(name) {
        Ok(addresses) => Finding::fine("name", format!("{name} is {}", addresses[0])),
        Err(failure) => Finding::fail("name", failure, "correct DNS or /etc/hosts"),
    }
}

/// Connects to each bootstrapper: it must be up, and in the same ring with the same parameters.
fn bootstrappers(config: &Config, identity: &Identity) -> Vec<Finding> {
    let others = config.bootstrapper.iter();
    let others = others.filter(|name| **name != config.advertise);
    let ask = |name: &NodeName| match NativeClient::dial(&identity.links, name, BOOTSTRAPPER_LIMIT)
    {
        Ok(_) => Finding::fine(
            "bootstrapper",
            format!("{name} answers and belongs to this ring"),
        ),
        Err(failure)
            if failure.exit == Exit::Certificates
                && name.host().parse::<std::net::IpAddr>().is_err()
                && !nodes_behind(name, &identity.links).is_empty() =>
        {
            Finding::fine(
                "bootstrapper",
                format!("{name} leads to nodes of this ring"),
            )
        }
        Err(failure) if failure.exit == Exit::Certificates => {
            let why = Failure::new(failure.exit, format!("{name}: {}", failure.message));
            Finding::fail("bootstrapper", why, "both nodes need the same CA and ring")
        }
        Err(failure) => Finding::warn(
            "bootstrapper",
            format!("{name}: {}", failure.message),
            "is it up, and is its port open between the hosts?",
        ),
    };
    others.map(ask).collect()
}

const BOOTSTRAPPER_LIMIT: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::*;

    #[test]
    fn a_taken_port_is_a_failure_with_its_place() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let finding = port(&Config::defaults(), "api_address", address, None);
        assert_eq!(finding.verdict, Verdict::Fail(Exit::Network));
        assert!(
            finding
                .detail
                .starts_with("default: api_address = 127.0.0.1:"),
            "{finding:?}"
        );
    }

    #[test]
    fn an_open_api_is_a_warning() {
        let mut config = Config::defaults();
        assert_eq!(exposure(&config).verdict, Verdict::Fine);
        config.api_address = "0.0.0.0:7401".parse().unwrap();
        assert_eq!(exposure(&config).verdict, Verdict::Warn);
        config.trusts_local_clients = false;
        assert_eq!(exposure(&config).verdict, Verdict::Fine);

        let mut config = Config::defaults();
        config.admin_address = "0.0.0.0:7601".parse().unwrap();
        assert_eq!(exposure(&config).verdict, Verdict::Fine);
    }
}
