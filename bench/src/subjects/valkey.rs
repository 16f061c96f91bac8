//! Valkey as the peer of a ring: one server, a primary with replicas, or a cluster.
//!
//! redis-server stands in where `PATH` has no valkey-server. The description names the version.
//!
//! With TLS, a server keeps its plain port for INFO, so that the handshakes of the measurement cost it nothing.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use harness::certs::Pems;
use harness::resp::Reply;

use crate::deadline;
use crate::process::{self, Program};
use crate::scenario::Subject;
use crate::subjects::login::{Login, PASSWORD};
use crate::subjects::rival::{Brand, Rival};
use crate::subjects::volumes::Volumes;

/// The running servers; dropping them kills them.
#[derive(Debug)]
pub(crate) struct Valkey {
    pub(crate) primaries: Vec<Rival>,
    pub(crate) replicas: Vec<Rival>,
    /// The addresses at which the primaries take the load.
    pub(crate) targets: Vec<String>,
    pub(crate) login: Login,
    pub(crate) volumes: Volumes,
}

impl Valkey {
    /// Starts the servers, and waits until every replica follows its primary.
    pub(crate) fn start(folder: &Path, subject: &Subject, core: Option<usize>) -> Result<Self> {
        let (nodes, copies) = (
            usize::from(subject.nodes),
            usize::from(subject.copies.max(1)),
        );
        let has_tls = subject
            .settings
            .get("tls-replication")
            .is_some_and(|it| it == "yes");
        let login = Login {
            identity: has_tls.then(|| Pems::of_lone_node().write(folder)),
            password: subject.settings.get(PASSWORD).cloned(),
        };
        let place = |number: usize| folder.join(format!("{number}/volume"));
        let volumes = Volumes::mount(subject.volume(), (0..nodes * copies).map(place))?;
        let (mut servers, mut targets) = (Vec::new(), Vec::<String>::new());
        for number in 0..nodes * copies {
            let mut settings = subject.settings.clone();
            settings.remove(PASSWORD);
            let mut set = |key: &str, value: &str| drop(settings.insert(key.into(), value.into()));
            let free = super::free_addresses(2)?;
            let (bus, tls) = (free[0], free[1]);
            set("repl-diskless-sync-delay", "0");
            if !volumes.is_empty() {
                set("dir", &place(number).to_string_lossy());
            }
            if let Some(password) = &login.password {
                set("requirepass", password);
                set("masterauth", password);
            }
            if let Some(identity) = &login.identity {
                set("tls-port", &tls.port().to_string());
                set("tls-cluster", "yes");
                set("tls-auth-clients", "no");
                for (key, file) in [
                    ("cert", "cert.pem"),
                    ("key", "key.pem"),
                    ("ca-cert", "ca.pem"),
                ] {
                    set(
                        &format!("tls-{key}-file"),
                        &identity.join(file).to_string_lossy(),
                    );
                }
            }
            if nodes > 1 {
                // The default port of the bus, 10,000 above the clients', may be out of range.
                set("cluster-enabled", "yes");
                set("cluster-port", &bus.port().to_string());
            } else if let Some(primary) = targets.first() {
                set("replicaof", &primary.replace(':', " "));
            }
            let server = Rival::start(brand(), &folder.join(number.to_string()), &settings, core)?;
            targets.push(if has_tls {
                tls.to_string()
            } else {
                server.address.clone()
            });
            servers.push(server);
        }
        if nodes > 1 {
            form_cluster(&targets, &login, copies - 1, folder)?;
        }
        // On one host, `--cluster create` makes the first servers the primaries.
        for replica in targets.split_off(nodes) {
            await_answer(
                &replica,
                &login,
                ["info", "replication"],
                "master_link_status:up",
            )?;
        }
        Ok(Self {
            replicas: servers.split_off(nodes),
            primaries: servers,
            targets,
            login,
            volumes,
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
pub(crate) fn await_rewrite(server: &Rival, password: Option<&str>) -> Result<()> {
    let is_rewriting = |it: &str| info_field(it, "aof_rewrite_in_progress") == Some(1.0);
    let ended = || match info(server, password, "persistence") {
        Ok(text) if is_rewriting(&text) => None,
        answer => Some(answer.map(drop)),
    };
    deadline::wait_calmly("the end of a rewrite", READY_WITHIN, REWRITE_POLL, ended)?
}

/// The processor time of a server's child processes that have ended.
pub(crate) fn children_cpu(server: &Rival, password: Option<&str>) -> Result<Duration> {
    children_time(&info(server, password, "cpu")?).context("INFO has no processor time of children")
}

fn info(server: &Rival, password: Option<&str>, section: &str) -> Result<String> {
    let login = Login {
        identity: None,
        password: password.map(str::to_owned),
    };
    match login
        .client(server.address.parse()?)?
        .ask(&[&["INFO", section]])?
    {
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

fn form_cluster(servers: &[String], login: &Login, replicas: usize, folder: &Path) -> Result<()> {
    let create = client(login)
        .args(["--cluster", "create"])
        .args(servers)
        .args(["--cluster-yes", "--cluster-replicas", &replicas.to_string()]);
    create.spawn(folder, "create")?.finish(READY_WITHIN)?;
    for server in servers {
        await_answer(server, login, ["cluster", "info"], "cluster_state:ok")?;
    }
    Ok(())
}

fn await_answer(server: &str, login: &Login, command: [&str; 2], wanted: &str) -> Result<()> {
    let url = format!("redis://{server}");
    let ask = client(login).args(["-u", &url]).args(command);
    deadline::wait_until(wanted, READY_WITHIN, || match ask.capture() {
        Ok(answer) if !answer.contains(wanted) => None,
        answer => Some(answer),
    })??;
    Ok(())
}

fn client(login: &Login) -> Program {
    Program::new(brand().program().replace("-server", "-cli")).args(login.flags())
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
        for name in ["deployed", "rented", "valkey", "valkey_sizes"] {
            let scenario = Scenario::parse(built_in::text(name).unwrap()).unwrap();
            let mut keys = scenario.subject.iter().flat_map(|it| it.settings.keys());
            assert!(keys.all(|key| !key.contains("rewrite")), "{name}");
        }
    }
}
