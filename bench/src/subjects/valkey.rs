//! Valkey as the peer of a ring: one server, a primary with replicas, or a cluster.
//!
//! redis-server stands in where `PATH` has no valkey-server. The description names the version.

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use harness::resp::{Client, Reply};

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

/// Waits until a server of Valkey or Redis rewrites no log.
pub(crate) fn await_rewrite(server: &Rival) -> Result<()> {
    let is_rewriting = |it: &str| info_field(it, "aof_rewrite_in_progress") == Some(1.0);
    let ended = || match info(server, "persistence") {
        Ok(text) if is_rewriting(&text) => None,
        answer => Some(answer.map(drop)),
    };
    deadline::wait_calmly("the end of a rewrite", READY_WITHIN, REWRITE_POLL, ended)?
}

/// The processor time of a server's child processes that have ended.
pub(crate) fn children_cpu(server: &Rival) -> Result<Duration> {
    children_time(&info(server, "cpu")?).context("INFO has no processor time of children")
}

fn info(server: &Rival, section: &str) -> Result<String> {
    match Client::new(server.address.parse()?, READY_WITHIN).ask(&[&["INFO", section]])? {
        Reply::Text(text) => Ok(text),
        other => bail!("the server has answered {other:?}"),
    }
}

fn children_time(info: &str) -> Option<Duration> {
    let of = |mode| info_field(info, &format!("used_cpu_{mode}_children"));
    Duration::try_from_secs_f64(of("sys")? + of("user")?).ok()
}

/// A number in the answer to INFO.
pub(crate) fn info_field(info: &str, name: &str) -> Option<f64> {
    let mut fields = info.lines().filter_map(|line| line.split_once(':'));
    fields.find(|(key, _)| *key == name)?.1.trim().parse().ok()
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

/// A server looks for ended children ten times a second.
const REWRITE_POLL: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::{Scenario, built_in};

    #[test]
    fn fields_of_info_are_found_by_their_whole_names() {
        let info = "# CPU\r\nused_cpu_sys:7.000000\r\nused_cpu_sys_children:0.250000\r\n\
                    used_cpu_user_children:1.500000\r\n";
        assert_eq!(children_time(info), Some(Duration::from_millis(1_750)));
        assert_eq!(info_field(info, "used_cpu_sys"), Some(7.0));
        assert_eq!(info_field(info, "used_cpu_user"), None);
    }

    #[test]
    fn valkey_rewrites_its_log_as_a_node_compacts_its_own() {
        for name in ["valkey", "valkey_sizes"] {
            let scenario = Scenario::parse(built_in::text(name).unwrap()).unwrap();
            let mut keys = scenario.subject.iter().flat_map(|it| it.settings.keys());
            assert!(keys.all(|key| !key.contains("rewrite")), "{name}");
        }
    }
}
