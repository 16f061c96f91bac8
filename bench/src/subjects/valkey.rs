//! Valkey as the peer of a ring: one server, a primary with replicas, or a cluster.
//!
//! redis-server stands in where `PATH` has no valkey-server. The description names the version.

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use crate::deadline;
use crate::process::{self, Program};
use crate::scenario::Subject;
use crate::subjects::rival::{Brand, Rival};

/// The running servers; dropping them kills them.
#[derive(Debug)]
pub(crate) struct Valkey {
    pub(crate) primaries: Vec<Rival>,
    pub(crate) replicas: Vec<Rival>,
}

impl Valkey {
    /// Starts the servers, and waits until every replica follows its primary.
    pub(crate) fn start(folder: &Path, subject: &Subject, core: Option<usize>) -> Result<Self> {
        let (nodes, copies) = (
            usize::from(subject.nodes),
            usize::from(subject.copies.max(1)),
        );
        let mut servers: Vec<Rival> = Vec::new();
        for number in 0..nodes * copies {
            let mut settings = subject.settings.clone();
            let mut set = |key: &str, value: &str| settings.insert(key.into(), value.into());
            set("repl-diskless-sync-delay", "0");
            if nodes > 1 {
                // The default port of the bus, 10,000 above the clients', may be out of range.
                let bus = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
                set("cluster-enabled", "yes");
                set("cluster-port", &bus.port().to_string());
            } else if let Some(primary) = servers.first() {
                set("replicaof", &primary.address.replace(':', " "));
            }
            let folder = folder.join(number.to_string());
            servers.push(Rival::start(brand(), &folder, &settings, core)?);
        }
        if nodes > 1 {
            form_cluster(&servers, copies - 1, folder)?;
        }
        // On one host, `--cluster create` makes the first servers the primaries.
        let replicas = servers.split_off(nodes);
        for replica in &replicas {
            await_answer(replica, ["info", "replication"], "master_link_status:up")?;
        }
        Ok(Self {
            primaries: servers,
            replicas,
        })
    }

    pub(crate) fn about(&self) -> Result<String> {
        let version = Program::new(brand().program()).arg("--version").capture()?;
        let version = version.split(" sha=").next().unwrap_or_default().trim();
        let (primaries, replicas) = (self.primaries.len(), self.replicas.len());
        Ok(format!(
            "{version}, primaries {primaries}, replicas {replicas}"
        ))
    }
}

/// Valkey, unless only Redis is installed.
pub(crate) fn brand() -> Brand {
    let mut brands = [Brand::Valkey, Brand::Redis].into_iter();
    brands
        .find(|brand| process::is_installed(brand.program()))
        .unwrap_or(Brand::Valkey)
}

fn form_cluster(servers: &[Rival], replicas: usize, folder: &Path) -> Result<()> {
    let create = client()
        .args(["--cluster", "create"])
        .args(servers.iter().map(|server| &server.address))
        .args(["--cluster-yes", "--cluster-replicas", &replicas.to_string()]);
    create.spawn(folder, "create")?.finish(READY_WITHIN)?;
    for server in servers {
        await_answer(server, ["cluster", "info"], "cluster_state:ok")?;
    }
    Ok(())
}

fn await_answer(server: &Rival, command: [&str; 2], wanted: &str) -> Result<()> {
    let url = format!("redis://{}", server.address);
    let ask = client().args(["-u", &url]).args(command);
    deadline::wait_until(wanted, READY_WITHIN, || match ask.capture() {
        Ok(answer) if !answer.contains(wanted) => None,
        answer => Some(answer),
    })??;
    Ok(())
}

fn client() -> Program {
    Program::new(brand().program().replace("-server", "-cli"))
}

const READY_WITHIN: Duration = Duration::from_secs(60);
