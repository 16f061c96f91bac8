//! A ring on other hosts: the way to the admin pages of its nodes, and the user's commands that end
//! a node and bring it back.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;

use driver::console;
use http_client::Tls;
use http_client::password::InClear;
use rustix::process::{Pid, Signal, kill_process_group};
use serde::Deserialize;
use tokio::process::Command;
use tokio::time::timeout;

use super::Node;
use super::admin::{self, ANSWER_MAX, Server};

#[derive(Debug)]
pub(crate) struct Remote {
    /// The host of one node, as in a URL.
    pub(crate) host: String,
    /// The port of its admin pages, if the user has named one.
    pub(crate) port: Option<u16>,
    /// The port of the admin pages of all nodes, if the user has named one.
    pub(crate) admin_port: Option<u16>,
    pub(crate) in_clear: InClear,
    pub(crate) identity: PathBuf,
    pub(crate) end_command: String,
    pub(crate) return_command: String,
}

/// A way to the admin pages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Door {
    has_tls: bool,
    /// The port of the node that lists the others.
    port: u16,
    /// The port of all nodes.
    admin_port: u16,
}

/// The door that has led to the admin pages of all nodes.
#[derive(Clone)]
pub(super) struct Access {
    tls: Option<Tls>,
    in_clear: InClear,
    admin_port: u16,
}

impl Access {
    pub(super) fn admin_of(&self, name: &str) -> io::Result<Server> {
        let place = format!("{}:{}", host_of(name), self.admin_port);
        Server::at(&place, self.tls.as_ref(), self.in_clear)
    }
}

/// The server that lists the nodes, and all nodes in the order of their names.
type Found = (Server, Access, Vec<Node>);

#[derive(Deserialize)]
pub(super) struct Member {
    pub(super) node: String,
    #[serde(default)]
    phase: String,
    /// Only the first member of a node has it.
    pub(super) host: Option<HostStatus>,
}

/// A host that has sent no report in time has only `store_bytes`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct HostStatus {
    pub(super) replication: Option<usize>,
    pub(super) store_bytes: u64,
    pub(super) memory_max: u64,
    pub(super) down: Option<Vec<String>>,
}

impl Remote {
    /// Finds the nodes through the first door that leads to all of them.
    pub(super) async fn find(&self) -> io::Result<Found> {
        let is_plain = match self.port {
            None | Some(TLS_PORT) => false,
            Some(port) => {
                let server = Server::at(&format!("{}:{port}", self.host), None, self.in_clear)?;
                server.is_plain().await
            }
        };
        let mut errors = Vec::new();
        for door in self.doors(is_plain) {
            match self.enter(door).await {
                Ok(found) => return Ok(found),
                Err(error) => errors.push(error.to_string()),
            }
        }
        Err(io::Error::other(errors.join("; ")))
    }

    /// The named port. The usual admin port is followed by the TLS port of `chordite init`, whose
    /// nodes have the former on loopback. Beside any other port, that could be another ring.
    fn doors(&self, is_plain: bool) -> Vec<Door> {
        let port = self.port.unwrap_or(TLS_PORT);
        let usual = if is_plain { ADMIN_PORT } else { port };
        let named = Door {
            has_tls: !is_plain,
            port,
            admin_port: self.admin_port.unwrap_or(usual),
        };
        let of_init = Door {
            has_tls: true,
            port: TLS_PORT,
            admin_port: TLS_PORT,
        };
        match (port, named.admin_port) {
            (ADMIN_PORT, ADMIN_PORT) => vec![named, of_init],
            _ => vec![named],
        }
    }

    /// No node may be ended before it is certain that the run can see it come back.
    async fn enter(&self, door: Door) -> io::Result<Found> {
        let tls = door.has_tls.then(|| admin::tls(&self.identity));
        let tls = tls.transpose()?;
        let first = Server::at(
            &format!("{}:{}", self.host, door.port),
            tls.as_ref(),
            self.in_clear,
        )?;
        let access = Access {
            tls,
            in_clear: self.in_clear,
            admin_port: door.admin_port,
        };
        let members: Vec<Member> = first.json("/ring").await?;
        let answering = members.iter().filter(|it| it.phase != "unreachable");
        let up = BTreeSet::from_iter(answering.map(|it| &it.node));
        // A node that is down keeps its number, so that a script means the same hosts as on other days.
        let missed = members
            .iter()
            .flat_map(|it| &it.host)
            .flat_map(|it| it.down.iter().flatten());
        let mut nodes = Vec::new();
        for name in BTreeSet::from_iter(members.iter().map(|it| &it.node).chain(missed)) {
            let (admin, was_down) = (access.admin_of(name)?, !up.contains(name));
            if !was_down {
                admin.check_access().await?;
            }
            nodes.push(Node::elsewhere(nodes.len(), name, admin, was_down));
        }
        Ok((first, access, nodes))
    }

    /// Runs the command for an order to the node with this name and number.
    pub(super) async fn carry_out(&self, name: &str, number: usize, order: &str) -> io::Result<()> {
        let command = match is_return(order) {
            true => &self.return_command,
            false => &self.end_command,
        };
        let command = command.replace("{host}", host_of(name));
        let command = command.replace("{node}", name);
        let command = command.replace("{number}", &number.to_string());
        run(&command.replace("{order}", order)).await
    }
}

/// Whether an order brings a node back.
pub(super) fn is_return(order: &str) -> bool {
    matches!(order, "start" | "resume")
}

/// The host in HOST:PORT.
fn host_of(place: &str) -> &str {
    place.rsplit_once(':').map_or(place, |(host, _)| host)
}

/// Runs a command in a shell, and waits for its end. It has a process group of its own, so that
/// Ctrl-C does not end it halfway.
async fn run(command: &str) -> io::Result<()> {
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).process_group(0);
    shell.stdin(Stdio::null()).stdout(Stdio::null());
    if console::is_gone(&io::stderr()) {
        // The command would fail at its first message.
        shell.stderr(Stdio::null());
    }
    let mut shell = shell.spawn()?;
    let group = shell.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    let Ok(ended) = timeout(ANSWER_MAX, shell.wait()).await else {
        if let Some(group) = group {
            // This fails only if all of its processes have ended.
            let _ = kill_process_group(group, Signal::KILL);
        }
        let why = format!("`{command}` did not end within {ANSWER_MAX:?}");
        return Err(io::Error::new(io::ErrorKind::TimedOut, why));
    };
    let ended = ended?;
    if ended.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("`{command}`: {ended}")))
}

/// The default of the setting `admin_address`.
const ADMIN_PORT: u16 = 7601;

/// The port of `http_address` in the bundles of `chordite init`.
const TLS_PORT: u16 = 7801;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_usual_admin_port_is_followed_by_that_of_init() {
        let doors = |port, admin_port, is_plain| -> Vec<_> {
            let remote = Remote {
                host: "db1".to_owned(),
                port,
                admin_port,
                in_clear: InClear::ThisMachine,
                identity: PathBuf::new(),
                end_command: String::new(),
                return_command: String::new(),
            };
            let doors = remote.doors(is_plain).into_iter();
            doors
                .map(|it| (it.has_tls, it.port, it.admin_port))
                .collect()
        };
        let of_init = (true, 7801, 7801);
        assert_eq!(doors(None, None, false), [of_init]);
        assert_eq!(
            doors(Some(7601), None, true),
            [(false, 7601, 7601), of_init]
        );
        assert_eq!(doors(Some(7601), Some(8), true), [(false, 7601, 8)]);
        assert_eq!(doors(Some(9), None, true), [(false, 9, 7601)]);
        assert_eq!(doors(Some(9), None, false), [(true, 9, 9)]);
    }
}
