//! A ring of real nodes, started and stopped by `chordite dev`.
//!
//! The kernel chooses all ports. `chordite dev` prints a line `node I pid P api A p2p B admin C`
//! for each node, then `ready`. A single node can be killed and started again from its files by
//! `chordite serve`. Settings that the caller leaves open are those of `chordite init`.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use harness::ring::node_line;
use harness::volume::Model;
use harness::{deployed, http, ports};
use http_client::metrics;
use serde::Deserialize;

use crate::binaries::Binaries;
use crate::deadline;
use crate::process::{self, Process, ProcessError, Program};
use crate::run::log_watch::LogCounters;
use crate::subjects::admin;
use crate::subjects::volumes::Volumes;

#[derive(Clone, Debug, Default)]
pub(crate) struct RingOptions {
    /// Number of nodes.
    pub nodes: u16,
    /// Each node is alone in a ring of its own.
    pub apart: bool,
    /// Shards of each node; 0: the node decides.
    pub shards: u8,
    /// Configuration of each node.
    pub settings: Vec<(String, String)>,
    /// Limit of open descriptors for each process; `None`: the system's limit.
    pub descriptors: Option<u32>,
    /// The volume that each node gets for its data; `None`: all share the local disk.
    pub volume: Option<Model>,
    /// Core of all processes; `None` lets the kernel choose.
    pub core: Option<usize>,
}

impl RingOptions {
    /// Adds the settings that `chordite init` chooses for a ring of this size.
    fn as_deployed(&self, chordite: &Path, folder: &Path) -> io::Result<Self> {
        let mut options = self.clone();
        // `init` plans for data folders, and `minority = refuse` needs them.
        let is_in_memory =
            |(key, value): &(String, String)| key == "data_dir" && matches!(&**value, "" | "none");
        if self.nodes > 1 && !self.settings.iter().any(is_in_memory) {
            let mut chosen = deployed::settings(chordite, self.nodes.into(), folder)?;
            chosen.retain(|key, _| self.settings.iter().all(|(own, _)| own != key));
            options.settings.extend(chosen);
        }
        Ok(options)
    }
}

/// A running ring; dropping it kills it.
#[derive(Debug)]
pub(crate) struct Ring {
    /// `chordite dev`, or the single node itself after a restart.
    host: Process,
    restarts: u32,
    nodes: Vec<RingNode>,
    /// Address of the page on which nodes are ended and started.
    page: SocketAddr,
    folder: PathBuf,
    chordite: PathBuf,
    options: RingOptions,
    /// The rings of the other nodes, if each has its own.
    others: Vec<Ring>,
    volumes: Volumes,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RingNode {
    pub pid: u32,
    /// Address of the DHT API.
    pub(crate) api: String,
    /// Name in the ring, which is also the address for other nodes and native clients.
    pub p2p: String,
    pub admin: SocketAddr,
    /// Address for clients of Redis.
    pub resp: String,
    /// Address for clients of Redis Cluster.
    pub cluster: String,
}

impl Ring {
    /// Starts a ring with its files in `folder` and waits until it is ready.
    pub(crate) fn start(
        binaries: &Binaries,
        folder: &Path,
        options: &RingOptions,
    ) -> Result<Self, RingError> {
        if options.apart {
            return Self::start_apart(binaries, folder, options);
        }
        std::fs::create_dir_all(folder)?;
        let options = &options.as_deployed(&binaries.chordite, &folder.join("init"))?;
        let ring_folder = folder.join("ring");
        let place = |number| ring_folder.join(format!("node-{number}/{VOLUME}"));
        let volumes = Volumes::mount(options.volume, (0..options.nodes).map(place))?;
        let mut dev = match options.descriptors {
            None => Program::new(&binaries.chordite),
            Some(limit) => Program::new("prlimit")
                .arg(format!("--nofile={limit}:{limit}"))
                .arg(&binaries.chordite),
        };
        dev = dev
            .args(["dev", "--nodes", &options.nodes.to_string()])
            .args(["--api-port", "0", "--p2p-port", "0", "--admin-port", "0"])
            .args([
                "--resp-port",
                "0",
                "--cluster-port",
                "0",
                "--page-port",
                "0",
            ])
            .arg("--dir")
            .arg(&ring_folder)
            .on_core(options.core);
        if options.shards > 0 {
            dev = dev.args(["--shards".to_owned(), options.shards.to_string()]);
        }
        if !volumes.is_empty() {
            dev = dev.args(["--set", &format!("data_dir={VOLUME}/data")]);
        }
        for (key, value) in &options.settings {
            dev = dev.args(["--set".to_owned(), format!("{key}={value}")]);
        }
        let mut within = START_WITHIN;
        if options.nodes > NODES_IN_TIME {
            let timeout = START_OF_NODE * options.nodes.into();
            dev = dev.args(["--timeout".to_owned(), format!("{}s", timeout.as_secs())]);
            within += timeout;
        }
        let mut dev = dev.spawn(folder, "dev")?;
        let said = dev.wait_for("`ready`", within, |said| {
            let ready = said.lines().any(|line| line.trim() == "ready");
            ready.then(|| said.to_owned())
        })?;
        let nodes: Vec<RingNode> = said.lines().filter_map(parse_node).collect();
        if nodes.len() != usize::from(options.nodes) {
            return Err(RingError::Lines {
                expected: options.nodes,
                got: nodes.len(),
            });
        }
        let page = harness::ring::page(&said).ok_or(RingError::Page)?;
        Ok(Self {
            host: dev,
            restarts: 0,
            nodes,
            page,
            folder: ring_folder,
            chordite: binaries.chordite.clone(),
            options: options.clone(),
            others: Vec::new(),
            volumes,
        })
    }

    fn start_apart(
        binaries: &Binaries,
        folder: &Path,
        options: &RingOptions,
    ) -> Result<Self, RingError> {
        let one = RingOptions {
            nodes: 1,
            apart: false,
            ..options.clone()
        };
        let mut ring = Self::start(binaries, &folder.join("0"), &one)?;
        ring.options = options.clone();
        for number in 1..options.nodes {
            let other = Self::start(binaries, &folder.join(number.to_string()), &one)?;
            ring.nodes.extend(other.nodes.iter().cloned());
            ring.others.push(other);
        }
        Ok(ring)
    }

    /// The nodes in the order of their numbers.
    #[must_use]
    pub(crate) fn nodes(&self) -> &[RingNode] {
        &self.nodes
    }

    /// The configuration that each node was started with; other settings have their defaults.
    #[must_use]
    pub(crate) fn settings(&self) -> &[(String, String)] {
        &self.options.settings
    }

    #[must_use]
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(|node| node.pid).collect()
    }

    #[must_use]
    pub(crate) fn admins(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.admin).collect()
    }

    /// Address of the page on which nodes are ended and started.
    #[must_use]
    pub(crate) const fn page(&self) -> SocketAddr {
        self.page
    }

    /// Folder with the identity that native clients use.
    #[must_use]
    pub(crate) fn identity(&self) -> PathBuf {
        self.folder.join("client")
    }

    /// The node that owns the smallest share of the circle, and that share.
    pub(crate) fn smallest(&self) -> Result<(&RingNode, f64), RingError> {
        let first = self.nodes.first().ok_or(RingError::Lines {
            expected: 1,
            got: 0,
        })?;
        let shares = admin::shares(&admin::fetch(first.admin, "/ring")?)?;
        let share_of = |node: &&RingNode| {
            let share = shares.iter().find(|(name, _)| *name == node.p2p);
            share.map_or(1.0, |(_, share)| *share)
        };
        let smallest = self.nodes.iter().map(|node| (node, share_of(&node)));
        Ok(smallest
            .min_by(|(_, a), (_, b)| a.total_cmp(b))
            .unwrap_or((first, 1.0)))
    }

    /// Sum of a metric over all nodes; `None` if no node has it.
    pub(crate) fn metric(&self, name: &str) -> Result<Option<f64>, RingError> {
        metric_of(&self.nodes, name)
    }

    /// Runs `chordite ring --check`, which fails if the live ring violates its invariant. Returns
    /// its output.
    pub(crate) fn check(&self) -> Result<String, RingError> {
        let admin = self.nodes.first().map(|node| node.admin.to_string());
        let check = Program::new(&self.chordite)
            .args(["ring", "--check", "-a"])
            .args(admin);
        Ok(check.capture()?)
    }

    /// Whether every node sees all members and accepts a write.
    #[must_use]
    pub(crate) fn is_whole(&self) -> bool {
        self.nodes.iter().all(|node| {
            let ring = admin::fetch(node.admin, "/ring").ok();
            let members = ring.and_then(|ring| admin::shares(&ring).ok());
            let admin = node.admin.to_string();
            let put = ["put", "whole", "yes", "--timeout", "2s", "-a", &admin];
            members.is_some_and(|members| members.len() == self.nodes.len())
                && Program::new(&self.chordite).args(put).capture().is_ok()
        })
    }

    /// One line with nodes, settings and the place of the data.
    pub(crate) fn about(&self) -> Result<String, RingError> {
        let RingOptions {
            nodes, settings, ..
        } = &self.options;
        let mut parts = vec![match nodes {
            1 => "one node".to_owned(),
            nodes if self.options.apart => format!("{nodes} nodes, each alone"),
            nodes => format!("{nodes} nodes"),
        }];
        if self.options.shards > 0 {
            parts.push(format!("shards = {}", self.options.shards));
        }
        if let Some(limit) = self.options.descriptors {
            parts.push(format!("{limit} descriptors"));
        }
        let is_kept = LogCounters::read(&self.admins())?.is_some();
        if is_kept && settings.iter().all(|(key, _)| key != "fsync") {
            parts.push("fsync = always".to_owned());
        }
        parts.extend(
            settings
                .iter()
                .map(|(key, value)| format!("{key} = {value}")),
        );
        parts.push(match is_kept {
            true => self.volumes.about(&self.folder),
            false => "no log, in memory only".to_owned(),
        });
        Ok(parts.join(", "))
    }

    /// Kills a single node and starts it again. Returns the time from the start until the node is
    /// ready. Fails if the ring has several nodes.
    pub(crate) fn restart(&mut self) -> Result<Duration, RingError> {
        let [node] = &mut self.nodes[..] else {
            return Err(RingError::Lines {
                expected: 1,
                got: self.nodes.len(),
            });
        };
        // `chordite dev` ends together with its only node, and with an error, because it was not
        // asked to stop.
        process::kill_told(node.pid)?;
        self.host.end(STOP_WITHIN)?;
        node.wait_gone()?;
        self.restarts += 1;
        let serve = Program::new(&self.chordite)
            .args(["serve", "--config"])
            .arg(self.folder.join("node-0/node.ini"))
            .on_core(self.options.core);
        let started = Instant::now();
        self.host = serve.spawn(&self.folder, &format!("serve-{}", self.restarts))?;
        node.pid = self.host.pid();
        let admin = node.admin;
        self.host.wait_for("readiness", START_WITHIN, |_| {
            admin::fetch(admin, "/readyz").ok()
        })?;
        Ok(started.elapsed())
    }

    /// The folder with the data of a node.
    #[must_use]
    pub(crate) fn data_of(&self, number: usize) -> PathBuf {
        let node = self.folder.join(format!("node-{number}"));
        match self.volumes.is_empty() {
            true => node.join("data"),
            false => node.join(VOLUME).join("data"),
        }
    }

    pub(crate) const fn volumes(&self) -> &Volumes {
        &self.volumes
    }

    /// Lets `chordite dev` do something to a node: `kill` it or `start` it again, for instance.
    pub(crate) fn order(&mut self, number: usize, order: &str) -> Result<(), RingError> {
        let path = format!("/fleet/{number}/{order}");
        let answer = admin::ask(self.page, "POST", &path, STOP_WITHIN)?;
        let state: FleetNode = serde_json::from_str(&answer)?;
        self.nodes[number].pid = state.pid;
        Ok(())
    }

    /// Lets `chordite dev` start one more node, and returns its number.
    pub(crate) fn add(&mut self) -> Result<usize, RingError> {
        let reply = http::request(self.page, "POST", "/fleet", "", START_WITHIN)?;
        if reply.status != 201 {
            return Err(io::Error::other(reply.body).into());
        }
        // `dev` prints the line of the node before it answers.
        let node = self.host.stdout().lines().rev().find_map(parse_node);
        self.nodes.extend(node);
        Ok(self.nodes.len() - 1)
    }

    /// Stops all nodes gracefully.
    pub(crate) fn stop(self) -> Result<(), RingError> {
        self.others.into_iter().try_for_each(Self::stop)?;
        Ok(self.host.stop(STOP_WITHIN)?)
    }
}

/// A node as `chordite dev` describes it.
#[derive(Deserialize)]
struct FleetNode {
    pid: u32,
}

impl RingNode {
    /// Waits until all ports of the node are free. The kernel takes an io_uring apart, with the
    /// listening sockets in it, a moment after the process has ended.
    fn wait_gone(&self) -> Result<(), RingError> {
        let is_free = |address: &str| {
            let port = address.rsplit(':').next().and_then(|it| it.parse().ok());
            port.is_some_and(ports::is_free)
        };
        let admin = self.admin.to_string();
        let gone = deadline::wait_until("free ports", STOP_WITHIN, || {
            let all = [&self.api, &self.p2p, &admin, &self.resp, &self.cluster];
            all.iter().all(|address| is_free(address)).then_some(())
        });
        Ok(gone.map_err(io::Error::other)?)
    }
}

/// Sum of a metric over these nodes; `None` if none of them has it.
pub(crate) fn metric_of(nodes: &[RingNode], name: &str) -> Result<Option<f64>, RingError> {
    let mut sum = None;
    for node in nodes {
        let text = admin::fetch(node.admin, "/metrics")?;
        if let Some(value) = metrics::sum(&text, name) {
            sum = Some(sum.unwrap_or(0.0) + value);
        }
    }
    Ok(sum)
}

/// Why a ring did not start or answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RingError {
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error("`chordite dev` did not tell the address of its page")]
    Page,
    #[error("the ring has {got} nodes, expected {expected}")]
    Lines { expected: u16, got: usize },
    /// From the folder of the ring or a node's admin address.
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("an answer about the ring: {0}")]
    Json(#[from] serde_json::Error),
}

fn parse_node(line: &str) -> Option<RingNode> {
    let [_, pid, api, p2p, admin, resp, cluster] = node_line(line)?;
    Some(RingNode {
        pid: pid.parse().ok()?,
        api: api.to_owned(),
        p2p: p2p.to_owned(),
        admin: admin.parse().ok()?,
        resp: resp.to_owned(),
        cluster: cluster.to_owned(),
    })
}

/// The mount point in the folder of a node. Its log file stays outside, and so outlasts a failure.
const VOLUME: &str = "volume";

const START_WITHIN: Duration = Duration::from_secs(90);

/// The default timeout of `chordite dev` is enough for so many nodes, also on two busy cores.
const NODES_IN_TIME: u16 = 10;

/// Time for each node of a larger ring to become ready.
const START_OF_NODE: Duration = Duration::from_secs(6);

const STOP_WITHIN: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_nodes_are_told_from_others() {
        let line = "node 3 pid 12 api 127.0.0.1:1 p2p localhost:2 admin 127.0.0.1:3 resp \
                    127.0.0.1:4 cluster 127.0.0.1:5";
        let node = parse_node(line).unwrap();
        assert_eq!((node.pid, node.p2p.as_str()), (12, "localhost:2"));
        assert_eq!(node.admin.port(), 3);
        for other in ["ready", "node 3 pid x", "", "warning: node 3"] {
            assert_eq!(parse_node(other), None, "{other}");
        }
    }
}
