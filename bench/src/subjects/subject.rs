//! A running subject of a scenario: the echo server, a ring, a server of another project, or the
//! disk alone.
//!
//! It hides its kind from the code that runs the turns. That code only sees processes to account
//! for, addresses and a protocol for requests, and a way to stop.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use harness::certs::Pems;
use harness::machine;
use harness::usage::{self, Cpu, resident_bytes};
use harness::volume;

use crate::binaries::Binaries;
use crate::flood;
use crate::generator::Language;
use crate::process::{self, Process, Program};
use crate::scenario::{Protocol, Subject, SubjectKind, Through};
use crate::subjects::login::{Login, PASSWORD};
use crate::subjects::ring::{Ring, RingNode, RingOptions};
use crate::subjects::rival::{Brand, Rival};
use crate::subjects::valkey::{self, Valkey};
use crate::subjects::volumes::Volumes;

/// A running subject; dropping it kills its processes.
#[derive(Debug)]
pub(crate) struct Running {
    server: Server,
    about: String,
    login: Login,
}

#[derive(Debug)]
enum Server {
    /// A floor program of this crate.
    Floor {
        processes: Vec<Process>,
        address: String,
        language: Language,
        /// The address of its metrics, if it has any.
        metrics: Option<SocketAddr>,
    },
    Ring(Box<Ring>),
    Rival(Rival),
    Valkey(Valkey),
    /// No process runs between the turns. The folder holds the segments of the disk program.
    Disk(PathBuf),
}

impl Server {
    const fn echo(processes: Vec<Process>, address: String) -> Self {
        Self::Floor {
            processes,
            address,
            language: Language::Echo,
            metrics: None,
        }
    }
}

/// The processor time of a subject's servers and of their child processes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CpuTime {
    own: Cpu,
    children: Duration,
}

impl CpuTime {
    #[cfg(test)]
    pub(crate) fn of_children(children: Duration) -> Self {
        let own = Cpu::default();
        Self { own, children }
    }

    pub(crate) fn since(&self, earlier: &Self) -> Duration {
        self.own.since(&earlier.own) + self.children.saturating_sub(earlier.children)
    }
}

/// Why a subject cannot run on this machine; `None` if it can.
#[must_use]
pub(crate) fn absence(subject: &Subject) -> Option<String> {
    let missing = brand(subject.kind)
        .map(Brand::program)
        .filter(|it| !process::is_installed(it));
    let reason = match missing {
        Some(program) => format!("{program} is not installed"),
        None => subject
            .volume()
            .and_then(|_| volume::obstacle())?
            .to_string(),
    };
    Some(format!("{}: {reason}", subject.name))
}

fn brand(kind: SubjectKind) -> Option<Brand> {
    match kind {
        SubjectKind::Redis => Some(Brand::Redis),
        SubjectKind::Valkey => Some(valkey::brand()),
        SubjectKind::Memcached => Some(Brand::Memcached),
        SubjectKind::Echo
        | SubjectKind::DurableFloor
        | SubjectKind::DurableTlsFloor
        | SubjectKind::GatewayEcho
        | SubjectKind::Ring
        | SubjectKind::Disk => None,
    }
}

impl Running {
    /// Starts `subject` with its files in `folder`. Fails if no ring has a node that owns as little
    /// of the circle as requested.
    pub(crate) fn start(
        binaries: &Binaries,
        folder: &Path,
        subject: &Subject,
        core: Option<usize>,
    ) -> Result<Self> {
        let server = match subject.kind {
            SubjectKind::Echo => start_echo(binaries, folder, core)?,
            SubjectKind::DurableFloor | SubjectKind::DurableTlsFloor => {
                start_durable_floor(binaries, folder, subject, core)?
            }
            SubjectKind::GatewayEcho => start_gateway_echo(binaries, folder, subject.copies, core)?,
            SubjectKind::Ring => match &subject.build {
                None => Server::Ring(Box::new(start_ring(binaries, folder, subject, core)?)),
                Some(build) => {
                    let binaries = binaries.with_build(build)?;
                    Server::Ring(Box::new(start_ring(&binaries, folder, subject, core)?))
                }
            },
            SubjectKind::Disk => Server::Disk(folder.to_owned()),
            SubjectKind::Valkey => Server::Valkey(Valkey::start(folder, subject, core)?),
            SubjectKind::Redis => start_rival(Brand::Redis, folder, subject, core)?,
            SubjectKind::Memcached => start_rival(Brand::Memcached, folder, subject, core)?,
        };
        let identity = match &server {
            Server::Ring(ring) if subject.settings.contains_key("client_cert") => {
                Some(ring.identity())
            }
            Server::Valkey(valkey) => valkey.login.identity.clone(),
            _ => None,
        };
        let password = subject.settings.get(PASSWORD).cloned();
        let mut running = Self {
            server,
            login: Login { identity, password },
            about: String::new(),
        };
        running.about = running.describe(subject, folder)?;
        Ok(running)
    }

    /// One line with kind, settings and the place of the data.
    #[must_use]
    pub(crate) fn about(&self) -> &str {
        &self.about
    }

    fn describe(&self, subject: &Subject, folder: &Path) -> Result<String> {
        let kept = || format!("data on {}", machine::file_system(folder));
        let setting = |(key, value)| format!(", {key} {value}");
        let settings = subject
            .settings
            .iter()
            .map(setting)
            .collect::<Vec<_>>()
            .concat();
        let about = match &self.server {
            Server::Ring(ring) => match &subject.build {
                None => ring.about()?,
                Some(build) => format!("{}, build {}", ring.about()?, machine::origin(build)),
            },
            Server::Floor { .. } if subject.kind == SubjectKind::DurableFloor => {
                format!("bench durable-floor{settings}, DHT API, {}", kept())
            }
            Server::Floor { .. } if subject.kind == SubjectKind::DurableTlsFloor => {
                format!(
                    "bench durable-floor{settings}, Redis protocol with TLS, {}",
                    kept()
                )
            }
            Server::Floor { .. } if subject.kind == SubjectKind::GatewayEcho => {
                let about = "echo server behind a gateway, with mutual TLS between them";
                match subject.copies {
                    0 => about.to_owned(),
                    copies => format!("{about}, copies {copies}, {}", kept()),
                }
            }
            Server::Floor { .. } => "echo server".to_owned(),
            Server::Valkey(valkey) => format!(
                "{}{settings}, {}",
                valkey.about()?,
                valkey.volumes.about(folder)
            ),
            Server::Disk(_) => format!("bench disk, {}", kept()),
            Server::Rival(rival) if rival.brand == Brand::Redis => {
                format!("{}{settings}, {}", rival.brand.program(), kept())
            }
            Server::Rival(rival) => format!("{}{settings}", rival.brand.program()),
        };
        Ok(format!("{}: {about}", subject.name))
    }

    pub(crate) const fn login(&self) -> &Login {
        &self.login
    }

    pub(crate) fn password(&self) -> Option<&str> {
        self.login.password.as_deref()
    }

    /// The number of times that the threads of its servers were woken so far.
    pub(crate) fn wakes(&self) -> Result<u64> {
        let of_each = self.pids().into_iter().map(usage::wakes);
        of_each
            .sum::<Result<_, _>>()
            .context("a server process is gone")
    }

    /// The number of shards, or of server processes.
    pub(crate) fn threads(&self) -> Result<usize> {
        Ok(self
            .metric("chordite_cores")?
            .map_or_else(|| self.pids().len(), |it| it as usize))
    }

    /// Process ids of its servers.
    fn pids(&self) -> Vec<u32> {
        match &self.server {
            Server::Floor { processes, .. } => processes.iter().map(Process::pid).collect(),
            Server::Ring(ring) => ring.pids(),
            Server::Rival(rival) => vec![rival.process.pid()],
            Server::Valkey(valkey) => {
                let servers = valkey.primaries.iter().chain(&valkey.replicas);
                servers.map(|server| server.process.pid()).collect()
            }
            Server::Disk(_) => Vec::new(),
        }
    }

    /// The addresses at which its servers show their metrics.
    #[must_use]
    pub(crate) fn admins(&self) -> Vec<SocketAddr> {
        match &self.server {
            Server::Ring(ring) => ring.admins(),
            Server::Floor { metrics, .. } => metrics.iter().copied().collect(),
            Server::Rival(_) | Server::Valkey(_) | Server::Disk(_) => Vec::new(),
        }
    }

    /// The ring, if the subject is one.
    #[must_use]
    pub(crate) const fn ring(&self) -> Option<&Ring> {
        match &self.server {
            Server::Ring(ring) => Some(ring),
            Server::Floor { .. } | Server::Rival(_) | Server::Valkey(_) | Server::Disk(_) => None,
        }
    }

    /// The same, to change its nodes.
    #[must_use]
    pub(crate) const fn ring_mut(&mut self) -> Option<&mut Ring> {
        match &mut self.server {
            Server::Ring(ring) => Some(ring),
            Server::Floor { .. } | Server::Rival(_) | Server::Valkey(_) | Server::Disk(_) => None,
        }
    }

    /// `None` for a kind of subject that cannot have modelled volumes.
    pub(crate) const fn volumes(&self) -> Option<&Volumes> {
        match &self.server {
            Server::Ring(ring) => Some(ring.volumes()),
            Server::Valkey(valkey) => Some(&valkey.volumes),
            Server::Floor { .. } | Server::Rival(_) | Server::Disk(_) => None,
        }
    }

    /// Folder for the segments of the disk program, if the subject is the disk.
    #[must_use]
    pub(crate) fn segments(&self) -> Option<&Path> {
        match &self.server {
            Server::Disk(folder) => Some(folder),
            Server::Floor { .. } | Server::Ring(_) | Server::Rival(_) | Server::Valkey(_) => None,
        }
    }

    /// Kills a single node and starts it again. Returns the time from the start until the node is
    /// ready.
    pub(crate) fn restart(&mut self) -> Result<Duration> {
        match &mut self.server {
            Server::Ring(ring) => Ok(ring.restart()?),
            Server::Floor { .. } | Server::Rival(_) | Server::Valkey(_) | Server::Disk(_) => {
                bail!("only a node can be restarted")
            }
        }
    }

    /// Processor time of its servers so far.
    pub(crate) fn cpu(&self) -> Result<Cpu> {
        Cpu::of_all(&self.pids()).context("a server process is gone")
    }

    /// Like [`Self::cpu_time_so_far`], but waits until the rewrites have ended, so that each is
    /// charged to the turn that caused it.
    pub(crate) fn cpu_time(&self) -> Result<CpuTime> {
        self.rewriters()
            .into_iter()
            .try_for_each(|it| valkey::await_rewrite(it, self.password()))?;
        self.cpu_time_so_far()
    }

    fn rewriters(&self) -> Vec<&Rival> {
        match &self.server {
            Server::Valkey(it) => it.primaries.iter().chain(&it.replicas).collect(),
            Server::Rival(rival) if rival.brand != Brand::Memcached => vec![rival],
            Server::Floor { .. } | Server::Ring(_) | Server::Rival(_) | Server::Disk(_) => vec![],
        }
    }

    /// Processor time of its servers, and of the ended child processes in which Valkey and Redis
    /// have rewritten their logs.
    pub(crate) fn cpu_time_so_far(&self) -> Result<CpuTime> {
        let children = self
            .rewriters()
            .into_iter()
            .map(|it| valkey::children_cpu(it, self.password()));
        Ok(CpuTime {
            children: children.sum::<Result<_>>()?,
            own: self.cpu()?,
        })
    }

    /// Resident memory of its servers in bytes.
    pub(crate) fn resident(&self) -> Result<u64> {
        self.pids().into_iter().try_fold(0, |sum, pid| {
            let bytes = resident_bytes(pid).context("a server process is gone")?;
            Ok(sum + bytes)
        })
    }

    /// Number of descriptors that its servers have open.
    pub(crate) fn descriptors(&self) -> Result<usize> {
        self.pids().into_iter().try_fold(0, |sum, pid| {
            let open = usage::descriptors(pid).context("a server process is gone")?;
            Ok(sum + open)
        })
    }

    /// Sum of a metric over all nodes; `None` if no node has it.
    pub(crate) fn metric(&self, name: &str) -> Result<Option<f64>> {
        match &self.server {
            Server::Ring(ring) => Ok(ring.metric(name)?),
            Server::Floor { .. } | Server::Rival(_) | Server::Valkey(_) | Server::Disk(_) => {
                Ok(None)
            }
        }
    }

    /// The addresses that a flood of this kind attacks.
    pub(crate) fn flood_targets(&self, kind: flood::Kind, through: Through) -> Result<Vec<String>> {
        let ring = self.ring().context("only a ring can be flooded")?;
        let addresses = |node: &RingNode| match kind.port() {
            flood::Port::Api => vec![node.api.clone()],
            flood::Port::P2p => vec![node.p2p.clone()],
            flood::Port::Resp => vec![node.resp.clone()],
            flood::Port::All => vec![node.api.clone(), node.p2p.clone(), node.admin.to_string()],
        };
        Ok(asked(ring, through)?.iter().flat_map(addresses).collect())
    }

    /// The addresses that receive requests, and the protocol to use.
    pub(crate) fn targets(
        &self,
        protocol: Protocol,
        through: Through,
    ) -> Result<(Vec<String>, Language)> {
        let ring = match &self.server {
            Server::Floor {
                address, language, ..
            } => return Ok((vec![address.clone()], language.clone())),
            Server::Rival(rival) => {
                return Ok((vec![rival.address.clone()], rival.brand.language()));
            }
            Server::Valkey(valkey) => {
                return Ok((valkey.targets.clone(), self.login.language()));
            }
            Server::Disk(_) => bail!("a disk takes no requests"),
            Server::Ring(ring) => ring,
        };
        let nodes = asked(ring, through)?.iter();
        Ok(match protocol {
            Protocol::Dht => (nodes.map(|node| node.api.clone()).collect(), Language::Dht),
            Protocol::Resp => (
                nodes
                    .map(|node| match through {
                        Through::Owner => node.cluster.clone(),
                        _ => node.resp.clone(),
                    })
                    .collect(),
                self.login.language(),
            ),
            Protocol::Native => (
                nodes.map(|node| node.p2p.clone()).collect(),
                Language::Native(ring.identity()),
            ),
        })
    }

    /// Whether a client has to find the server of each key. A lone primary owns all keys, and knows no command of
    /// a cluster.
    pub(crate) fn needs_slots(&self, through: Through) -> bool {
        let is_lone = matches!(&self.server, Server::Valkey(it) if it.primaries.len() == 1);
        through == Through::Owner && !is_lone
    }

    /// Stops a ring gracefully. Kills a floor program, which has no other way to end, and a server
    /// of another project, whose data is not needed any more.
    pub(crate) fn stop(self) -> Result<()> {
        match self.server {
            Server::Floor { processes, .. } => drop(processes),
            Server::Rival(Rival { process, .. }) => drop(process),
            Server::Valkey(valkey) => drop(valkey),
            Server::Ring(ring) => ring.stop()?,
            Server::Disk(_) => {}
        }
        Ok(())
    }
}

fn asked(ring: &Ring, through: Through) -> Result<&[RingNode]> {
    Ok(match through {
        Through::All | Through::Owner => ring.nodes(),
        Through::First => &ring.nodes()[..1],
        Through::Gateway => std::slice::from_ref(ring.smallest()?.0),
    })
}

fn start_echo(binaries: &Binaries, folder: &Path, core: Option<usize>) -> Result<Server> {
    std::fs::create_dir_all(folder)?;
    let program = Program::new(&binaries.bench).args(["echo", "--port", "0"]);
    let (process, address) = listening(&program.on_core(core), folder, "echo")?;
    Ok(Server::echo(vec![process], address))
}

fn start_durable_floor(
    binaries: &Binaries,
    folder: &Path,
    subject: &Subject,
    core: Option<usize>,
) -> Result<Server> {
    std::fs::create_dir_all(folder)?;
    let program = Program::new(&binaries.bench).args(["durable-floor", "--folder"]);
    let (mut program, mut language) = (program.arg(folder.join("data")), Language::Dht);
    for (key, value) in &subject.settings {
        program = program.arg(format!("--{key}")).arg(value);
    }
    if subject.kind == SubjectKind::DurableTlsFloor {
        let identity = Pems::of_lone_node().write(folder);
        language = Language::RespTls(identity.join("ca.pem"));
        program = program.arg("--identity").arg(identity);
    }
    let mut process = program.on_core(core).spawn(folder, "floor")?;
    Ok(Server::Floor {
        address: printed_address(&mut process, "clients ")?,
        metrics: Some(printed_address(&mut process, "metrics ")?.parse()?),
        processes: vec![process],
        language,
    })
}

fn start_gateway_echo(
    binaries: &Binaries,
    folder: &Path,
    copies: u8,
    core: Option<usize>,
) -> Result<Server> {
    let identity = Pems::of_lone_node().write(folder);
    let program = || {
        let program = Program::new(&binaries.bench).args(["gateway-echo", "--identity"]);
        program.arg(&identity).on_core(core)
    };
    let writer = |name: &str| program().arg("--folder").arg(folder.join(name));
    let mut far = if copies == 0 {
        program()
    } else {
        writer("far")
    };
    let mut processes = Vec::new();
    for number in 1..copies {
        let name = format!("follower-{number}");
        let (follower, address) = listening(&writer(&name), folder, &name)?;
        processes.push(follower);
        far = far.arg("--follower").arg(address);
    }
    let (far, address) = listening(&far, folder, "far")?;
    let (near, address) = listening(&program().arg("--far").arg(address), folder, "near")?;
    processes.extend([near, far]);
    Ok(Server::echo(processes, address))
}

/// Starts an echo server, and returns it with its address.
fn listening(program: &Program, folder: &Path, name: &str) -> Result<(Process, String)> {
    let mut process = program.spawn(folder, name)?;
    let address = printed_address(&mut process, "echo ")?;
    Ok((process, address))
}

/// Waits until a process prints a line that begins with `label`, and returns the rest of that line.
fn printed_address(process: &mut Process, label: &str) -> Result<String> {
    let address = process.wait_for("its address", Duration::from_secs(10), |said| {
        let line = said.lines().find_map(|line| line.strip_prefix(label));
        line.map(str::to_owned)
    });
    Ok(address?)
}

fn start_rival(
    brand: Brand,
    folder: &Path,
    subject: &Subject,
    core: Option<usize>,
) -> Result<Server> {
    let rival = Rival::start(brand, folder, &subject.settings, core)?;
    Ok(Server::Rival(rival))
}

/// Starts rings until one fits. A node's position on the circle follows from its name, and its name
/// from its port, so every start gives other positions.
fn start_ring(
    binaries: &Binaries,
    folder: &Path,
    subject: &Subject,
    core: Option<usize>,
) -> Result<Ring> {
    let mut settings = subject.settings.clone();
    if let Some(password) = settings.remove(PASSWORD) {
        settings.insert(
            "requirepass".to_owned(),
            proto::id::Id::digest(&[password.as_bytes()]).to_string(),
        );
    }
    if subject.remote_share_min > 0.0 {
        // Several virtual nodes give all hosts about the same share.
        let places = settings.entry("virtual_nodes".to_owned());
        places.or_insert_with(|| "1".to_owned());
    }
    let options = RingOptions {
        nodes: subject.nodes,
        apart: subject.apart,
        shards: subject.shards,
        settings: settings.into_iter().collect(),
        descriptors: subject.descriptors,
        volume: subject.volume(),
        core,
    };
    for draw in 0..DRAWS_MAX {
        let ring = Ring::start(binaries, &folder.join(draw.to_string()), &options)?;
        if subject.remote_share_min == 0.0 {
            return Ok(ring);
        }
        let (_, own) = ring.smallest()?;
        if 1.0 - own >= subject.remote_share_min {
            return Ok(ring);
        }
        ring.stop()?;
    }
    bail!(
        "{}: in {DRAWS_MAX} starts no node owned at most {:.0} % of the circle",
        subject.name,
        (1.0 - subject.remote_share_min) * 100.0
    )
}

const DRAWS_MAX: u32 = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_echo_subject_is_asked_to_echo_whatever_the_load_says() {
        let folder = tempfile::tempdir().unwrap();
        let program = Program::new("sleep").arg("60");
        let process = program.spawn(folder.path(), "echo").unwrap();
        let running = Running {
            server: Server::echo(vec![process], "127.0.0.1:1".to_owned()),
            login: Login::default(),
            about: String::new(),
        };
        let (targets, language) = running.targets(Protocol::Native, Through::Gateway).unwrap();
        assert_eq!((targets.len(), language), (1, Language::Echo));
        assert!(running.resident().unwrap() > 0);
        running.stop().unwrap();
    }
}
