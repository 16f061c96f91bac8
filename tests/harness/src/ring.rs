//! A ring under `chordite dev`, whose nodes a test pauses, kills and restarts.
//!
//! The correct pointers of the ring are in [`crate::circle`].

pub mod crowd;

use std::fs;
use std::net::SocketAddr;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::time::Duration;

use proto::peer::NodeName;
use rustix::process::Signal;

use crate::circle::{self, Circle};
use crate::deadline::{self, secs};
use crate::dht::Client;
use crate::handle::Node;
use crate::native::{Native, Own};
use crate::process::{self, Finished, Process};
use crate::test_slots::Permit;
use crate::{binaries, ports};

/// A ring; its nodes are killed when it is dropped.
#[derive(Debug)]
pub struct Ring {
    /// The process of `chordite dev`.
    pub dev: Process,
    /// Its nodes and their correct pointers.
    pub circle: Circle,
    /// The folder given to `dev`.
    pub dir: PathBuf,
    /// The arguments of `dev`, without the number of nodes.
    args: Vec<String>,
    /// The core that `dev` and its nodes are bound to.
    core: Option<usize>,
    restarted: Vec<Process>,
    _permit: Permit,
}

impl Ring {
    pub(crate) fn launch(
        permit: Permit,
        dir: PathBuf,
        nodes: usize,
        most: usize,
        settings: &[&str],
        core: Option<usize>,
    ) -> Self {
        let most = u16::try_from(most).expect("a small ring");
        let mut args = vec!["--dir".to_owned(), dir.display().to_string()];
        for flag in PORT_FLAGS {
            args.extend([flag.to_owned(), ports::reserve(most).to_string()]);
        }
        for setting in settings {
            args.extend(["--set".to_owned(), (*setting).to_owned()]);
        }
        let dev = start_dev(nodes, &args, core);
        let mut ring = Self {
            dev,
            args,
            core,
            circle: Circle {
                places: circle::places(settings),
                ..Circle::default()
            },
            dir,
            restarted: Vec::new(),
            _permit: permit,
        };
        ring.wait_ready(nodes);
        ring
    }

    /// Stops `dev` and starts it again in the same folder, with another number of nodes.
    pub fn resize(&mut self, nodes: usize) {
        self.dev.signal(Signal::TERM);
        let dev = &mut self.dev;
        let status = deadline::until("dev has stopped", secs(30), || dev.status());
        assert_eq!(status.code(), Some(0), "{}", dev.stderr());
        self.begin(nodes);
        self.wait_ready(nodes);
    }

    /// Kills `dev` and all its nodes with SIGKILL, and waits until their ports are free.
    pub fn crash(&mut self) {
        self.dev.signal(Signal::KILL);
        let dev = &mut self.dev;
        deadline::until("dev is gone", secs(10), || dev.status());
        self.nodes.iter().for_each(Node::wait_ports);
    }

    /// Starts `dev` again in the same folder, without waiting for the ring.
    pub fn begin(&mut self, nodes: usize) {
        self.dev = start_dev(nodes, &self.args, self.core);
    }

    /// Waits until `dev` says that its ring of `nodes` nodes is ready.
    pub fn wait_ready(&mut self, nodes: usize) {
        for index in 0..nodes {
            self.dev
                .watch_log(self.dir.join(format!("node-{index}/log.txt")));
        }
        let dev = &mut self.dev;
        deadline::until("dev says ready", READY_LIMIT, || {
            assert!(dev.status().is_none(), "dev ended: {}", dev.stderr());
            dev.stdout()
                .lines()
                .any(|line| line == "ready")
                .then_some(())
        });
        let lines = dev.stdout();
        let parsed = lines.lines().filter_map(|line| parse_node(line, &self.dir));
        self.circle.nodes = parsed.collect();
        self.circle.ring = ring_name(&self.dir);
        assert_eq!(self.nodes.len(), nodes, "a line for each node:\n{lines}");
        let mut numbered = self.nodes.iter().enumerate();
        assert!(numbered.all(|(at, node)| node.index == at), "{lines}");
    }

    /// The address of the page of `dev`, where nodes can be started and ended.
    #[must_use]
    pub fn page(&self) -> SocketAddr {
        page(&self.dev.stdout()).expect("dev told it")
    }

    /// Connects to the DHT API of node `index`.
    pub fn client(&self, index: usize) -> Client {
        Client::connect(self.nodes[index].api)
    }

    /// Connects to the native API of node `index` as a client.
    pub fn native(&self, index: usize) -> Native {
        let own = Own::of_client(&self.dir.join("client"), &self.ring);
        let name = &self.nodes[index].p2p;
        let addr = name.as_str().parse().expect("an address");
        Native::dial(addr, &own, Some(name)).expect("the node accepts the client")
    }

    /// A link to each node, like `native`.
    pub fn links(&self) -> Vec<Native> {
        (0..self.nodes.len()).map(|at| self.native(at)).collect()
    }

    /// Sends `signal` to node `index`.
    pub fn signal(&self, index: usize, signal: Signal) {
        process::signal(self.nodes[index].pid, signal);
    }

    /// Pauses node `index`. SIGCONT lets it go on.
    pub fn pause(&self, index: usize) {
        process::pause(self.nodes[index].pid);
    }

    /// Kills node `index` with SIGKILL and waits until it is gone.
    pub fn kill(&self, index: usize) {
        self.nodes[index].kill();
    }

    /// Stops node `index` with SIGTERM and waits until it has ended.
    pub fn stop(&self, index: usize) {
        self.signal(index, Signal::TERM);
        self.wait_end(index, secs(25));
    }

    /// Lets node `index` leave the ring for good, and waits until it has ended.
    pub fn leave(&self, index: usize) {
        let left = self.nodes[index].command(&["leave"]);
        assert_eq!(left.code, Some(0), "{left:?}");
        self.wait_end(index, secs(25));
    }

    /// Waits until node `index` has ended.
    pub fn wait_end(&self, index: usize, limit: Duration) {
        self.nodes[index].wait_end(limit);
    }

    /// Adds a line to the section `[dht]` of node `index`. It applies from the next start on.
    pub fn set(&self, index: usize, line: &str) {
        let ini = self.nodes[index].dir.join("node.ini");
        let text = fs::read_to_string(&ini).expect("dev wrote it");
        let text = text.replacen("[dht]\n", &format!("[dht]\n{line}\n"), 1);
        fs::write(&ini, text).expect("the folder is ours");
    }

    /// Starts a node that has ended again with its own configuration, as an operator would.
    pub fn restart(&mut self, index: usize) {
        self.restarted.push(self.circle.nodes[index].restart());
    }

    /// Starts a new node instead of node `index`, which has ended. It has no data and another name,
    /// and so another position on the ring.
    pub fn replace(&mut self, index: usize) {
        let Node { dir, p2p: old, .. } = &self.nodes[index];
        let new = format!("127.0.0.1:{}", ports::reserve(1));
        fs::remove_dir_all(dir.join("data")).expect("it is there");
        for file in ["key.pem", "cert.pem", "ca.pem"] {
            fs::remove_file(dir.join(file)).expect("it is there");
        }
        let [ca, out] = [&self.dir.join("ca"), dir].map(|it| it.display().to_string());
        let args = [
            "ca",
            "issue",
            &ca,
            "--ring",
            &self.ring,
            "--advertise",
            &new,
            "--out",
            &out,
        ];
        let issued = Process::finish(&binaries::chordite(), &args, secs(20));
        assert_eq!(issued.code, Some(0), "{issued:?}");
        for node in &self.nodes {
            let ini = node.dir.join("node.ini");
            let text = fs::read_to_string(&ini).expect("dev wrote it");
            fs::write(&ini, text.replace(old.as_str(), &new)).expect("the folder is ours");
        }
        self.circle.nodes[index].p2p = NodeName::parse(&new).expect("host and port");
        self.restart(index);
    }

    /// Runs `chordite ring --check` against node `index`.
    pub fn check(&self, index: usize) -> Finished {
        self.nodes[index].command(&["ring", "--check"])
    }

    /// Waits until exactly the nodes `live` form one ideal ring: each of them reports its true
    /// predecessor and its true successors. Then `ring --check` has to agree.
    pub fn wait_ideal(&self, live: &[usize], limit: Duration) {
        self.circle.wait_ideal(live, limit);
        let check = self.check(live[0]);
        assert_eq!(
            check.code,
            Some(0),
            "ring --check: {}{}",
            check.stdout,
            check.stderr
        );
    }

    /// The log file of node `index`.
    #[must_use]
    pub fn log(&self, index: usize) -> String {
        fs::read_to_string(self.nodes[index].dir.join("log.txt")).unwrap_or_default()
    }
}

impl Deref for Ring {
    type Target = Circle;

    fn deref(&self) -> &Circle {
        &self.circle
    }
}

fn start_dev(nodes: usize, args: &[String], core: Option<usize>) -> Process {
    let nodes = nodes.to_string();
    // `dev` gives up before the harness does, because it can say what is missing.
    let timeout = format!("--timeout={}s", READY_LIMIT.as_secs() - 20);
    let mut all = vec!["dev", "--nodes", &nodes, &timeout];
    // Other nodes inherit this variable, with which the long tier repeats tests.
    let routing = std::env::var("CHORDITE_ROUTING").map(|it| format!("--set=routing={it}"));
    all.extend(routing.as_deref().ok());
    all.extend(args.iter().map(String::as_str));
    Process::start_on(core, &binaries::chordite(), &all, |_| {})
}

/// The ring's name, from the configuration that `dev` wrote.
fn ring_name(dir: &Path) -> String {
    let ini = fs::read_to_string(dir.join("node-0/node.ini")).expect("dev wrote it");
    let value = ini.lines().find_map(|line| {
        let (key, value) = line.split_once('=')?;
        (key.trim() == "ring").then(|| value.trim().to_owned())
    });
    value.unwrap_or_else(|| "chordite".to_owned())
}

/// The flags of `chordite dev` for the first port of each kind.
const PORT_FLAGS: [&str; 6] = [
    "--api-port",
    "--p2p-port",
    "--admin-port",
    "--resp-port",
    "--cluster-port",
    "--page-port",
];

/// The address of the page, from the output of `chordite dev`.
#[must_use]
pub fn page(said: &str) -> Option<SocketAddr> {
    let mut lines = said.lines();
    let address = lines.find_map(|line| line.strip_prefix("page http://")?.strip_suffix('/'));
    address?.parse().ok()
}

/// Number, process id and addresses in a line `node I pid P api A p2p B admin C resp D cluster
/// E` of `chordite dev`.
#[must_use]
pub fn node_line(line: &str) -> Option<[&str; 7]> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [
        "node",
        index,
        "pid",
        pid,
        "api",
        api,
        "p2p",
        p2p,
        "admin",
        admin,
        "resp",
        resp,
        "cluster",
        cluster,
    ] = words[..]
    else {
        return None;
    };
    Some([index, pid, api, p2p, admin, resp, cluster])
}

fn parse_node(line: &str, dir: &Path) -> Option<Node> {
    let [index, pid, api, p2p, admin, resp, cluster] = node_line(line)?;
    let index = index.parse().ok()?;
    Some(Node {
        index,
        pid: pid.parse().ok()?,
        api: api.parse().ok()?,
        p2p: NodeName::parse(p2p).ok()?,
        admin: admin.parse().ok()?,
        resp: resp.parse().ok()?,
        cluster: cluster.parse().ok()?,
        dir: dir.join(format!("node-{index}")),
    })
}

const READY_LIMIT: Duration = Duration::from_secs(180);
