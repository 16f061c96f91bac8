//! The nodes of a run with churn. `chordite dev` ends and starts its own nodes over HTTP; nodes on
//! other hosts end and start by commands that the user gives.

use std::collections::BTreeSet;
use std::io::{self, BufRead as _, BufReader};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock};
use std::thread;
use std::time::{Duration, SystemTime};

use http_client::password::{self, Bearer};
use http_client::{Bytes, Client, Method, Request, Response, StatusCode, header};
use proto::id::Id;
use proto::peer::NodeName;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::net::lookup_host;
use tokio::process;
use tokio::time::{sleep, timeout};

use crate::report::{Delays, KademliaSettings, RingSettings};

/// A ring that was started for the run. It ends when this is dropped.
pub(super) struct DevRing {
    process: Child,
    dir: PathBuf,
    pub(super) page: SocketAddr,
}

impl DevRing {
    /// Starts `chordite dev`, which has to lie beside this program, and waits until it is ready.
    pub(super) fn start(
        nodes: u16,
        arguments: &[String],
        limit: Option<Duration>,
    ) -> io::Result<Self> {
        let program = std::env::current_exe()?.with_file_name("chordite");
        let dir = dev_folder();
        let mut command = Command::new(&program);
        command.args(["dev", "--nodes", &nodes.to_string(), "--dir"]);
        // Ctrl-C reaches only this program, which ends the ring when the result is there.
        command.arg(&dir).stdout(Stdio::piped()).process_group(0);
        command.args(["--parent-pid", &std::process::id().to_string()]);
        if let Some(limit) = limit {
            command.args(["--timeout", &format!("{}ms", limit.as_millis())]);
        }
        command.args(arguments);
        for port in ["api", "p2p", "admin", "resp", "cluster", "page"] {
            command.args([format!("--{port}-port"), "0".to_owned()]);
        }
        let mut process = command.spawn().map_err(|error| {
            io::Error::new(error.kind(), format!("{}: {error}", program.display()))
        })?;
        let said = process.stdout.take().expect("it is a pipe");
        let mut lines = BufReader::new(said).lines();
        let mut ring = Self {
            process,
            dir,
            page: SocketAddr::from(([127, 0, 0, 1], 0)),
        };
        while let Some(line) = lines.next().transpose()? {
            if let Some(page) = line.strip_prefix("page http://") {
                ring.page = page
                    .trim_end_matches('/')
                    .parse()
                    .map_err(io::Error::other)?;
            }
            if line == "ready" {
                // It goes on to tell which nodes it starts, and must not wait for a reader.
                thread::spawn(move || lines.for_each(drop));
                return Ok(ring);
            }
        }
        Err(io::Error::other("`chordite dev` ended before it was ready"))
    }

    /// The folder with the identity of a client.
    pub(super) fn identity(&self) -> PathBuf {
        self.dir.join("client")
    }
}

/// The folder of the ring that this process starts.
pub(super) fn dev_folder() -> PathBuf {
    std::env::temp_dir().join(format!("loadgen-churn-{}", std::process::id()))
}

impl Drop for DevRing {
    fn drop(&mut self) {
        let pid = i32::try_from(self.process.id())
            .ok()
            .and_then(Pid::from_raw);
        if let Some(pid) = pid {
            // This fails only if the process has already ended.
            let _ = kill_process(pid, Signal::TERM);
        }
        let _ = self.process.wait();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// The nodes, and the way in which they are told to end and to start.
pub(super) struct Fleet {
    /// The server that knows the ring: the page of `chordite dev`, or one of the nodes.
    server: SocketAddr,
    /// How nodes on other hosts end and start; `None` for those of `chordite dev`.
    commands: Option<Commands>,
    /// More nodes may join during the run.
    nodes: RwLock<Vec<Node>>,
}

/// The nodes on other hosts, and the commands of a shell that end a node and bring it back.
#[derive(Debug)]
pub(crate) struct Commands {
    /// The admin address of one of them.
    ring: String,
    /// The port of all admin addresses.
    admin_port: u16,
    end: String,
    back: String,
    /// The nodes that were ended and did not come back.
    away: Mutex<BTreeSet<usize>>,
}

impl Commands {
    pub(crate) fn new(ring: String, admin_port: u16, end: String, back: String) -> Self {
        Self {
            ring,
            admin_port,
            end,
            back,
            away: Mutex::default(),
        }
    }

    fn away(&self) -> MutexGuard<'_, BTreeSet<usize>> {
        self.away.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends a node, or lets it come back if the order is `start` or `resume`.
    async fn carry_out(&self, node: &Node, order: &str) -> io::Result<()> {
        let is_back = matches!(order, "start" | "resume");
        let command = if is_back { &self.back } else { &self.end };
        if !is_back {
            // Even a command that fails may have ended the node.
            self.away().insert(node.index);
        }
        run(&fill_in(command, node, order)).await?;
        if is_back {
            self.away().remove(&node.index);
        }
        Ok(())
    }
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Node {
    /// Its number in the orders to `chordite dev`.
    index: usize,
    pub(super) p2p: String,
    pub(super) admin: SocketAddr,
    /// The address for Redis clients. Only `chordite dev` tells it.
    #[serde(default)]
    resp: String,
    state: String,
}

impl Node {
    /// The address for Redis clients, if it is known and needs no password.
    pub(super) fn open_resp(&self) -> Option<SocketAddr> {
        self.resp
            .parse()
            .ok()
            .filter(|_| password::from_environment().is_none())
    }
}

/// The slots in doubt, and the hosts that they wait for.
#[derive(Default, Deserialize)]
pub(super) struct Doubt {
    pub(super) slots: u64,
    pub(super) awaited: BTreeSet<String>,
}

/// The part of a node's status that a run needs. Earlier builds do not tell all of it.
#[derive(Deserialize)]
struct Status {
    ring: String,
    successors: u8,
    finger_bits: Option<u8>,
    lookup_shortcuts: Option<bool>,
    stabilize_interval_ms: Option<u64>,
    uptime_s: u64,
    doubt: Option<Doubt>,
    kademlia: Option<KademliaSettings>,
    delay: Option<Delays>,
}

#[derive(Deserialize)]
struct Member {
    id: String,
    node: String,
}

impl Fleet {
    pub(super) async fn find(page: SocketAddr) -> io::Result<Self> {
        let nodes: Vec<Node> = json(page, "/fleet").await?;
        if let Some(node) = nodes.iter().find(|node| node.state != "running") {
            let why = format!("{} is {}: all nodes have to run", node.p2p, node.state);
            return Err(io::Error::other(why));
        }
        Ok(Self {
            server: page,
            commands: None,
            nodes: RwLock::new(nodes),
        })
    }

    /// Finds the nodes on other hosts through one of them.
    pub(super) async fn elsewhere(commands: Commands) -> io::Result<Self> {
        let server = resolve(&commands.ring).await?;
        let members: Vec<Member> = json(server, "/ring").await?;
        let names: BTreeSet<String> = members.into_iter().map(|member| member.node).collect();
        let mut nodes = Vec::new();
        for (index, p2p) in names.into_iter().enumerate() {
            let admin = format!("{}:{}", host_of(&p2p), commands.admin_port);
            let admin = resolve(&admin).await?;
            nodes.push(Node {
                index,
                p2p,
                admin,
                resp: String::new(),
                state: String::new(),
            });
        }
        Ok(Self {
            server,
            commands: Some(commands),
            nodes: RwLock::new(nodes),
        })
    }

    /// All nodes of the run.
    pub(super) fn nodes(&self) -> Vec<Node> {
        let nodes = self.nodes.read().unwrap_or_else(PoisonError::into_inner);
        nodes.clone()
    }

    /// Whether the nodes are those of `chordite dev`.
    pub(super) const fn is_dev(&self) -> bool {
        self.commands.is_none()
    }

    pub(super) fn node(&self, node: usize) -> Node {
        let nodes = self.nodes.read().unwrap_or_else(PoisonError::into_inner);
        nodes[node].clone()
    }

    /// The ids of all members, with the indexes of their nodes.
    pub(super) async fn members(&self) -> io::Result<Vec<(Id, usize)>> {
        let members: Vec<Member> = json(self.server, "/ring").await?;
        let nodes = self.nodes();
        let find = |member: &Member| {
            let node = nodes.iter().position(|node| node.p2p == member.node)?;
            let mut id = [0; 32];
            hex::decode_to_slice(&member.id, &mut id).ok()?;
            Some((Id::from_bytes(id), node))
        };
        let found: Option<Vec<_>> = members.iter().map(find).collect();
        found.ok_or_else(|| io::Error::other("the ring has members that are not of this machine"))
    }

    /// The settings of the ring, as its first node has them.
    pub(super) async fn settings(&self) -> io::Result<Option<RingSettings>> {
        let Some(node) = self.nodes().into_iter().next() else {
            return Ok(None);
        };
        let status: Status = json(node.admin, "/status").await?;
        let (Some(finger_bits), Some(stabilize_interval_ms)) =
            (status.finger_bits, status.stabilize_interval_ms)
        else {
            return Ok(None);
        };
        let members: Vec<Member> = json(node.admin, "/ring").await?;
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let started = now.saturating_sub(Duration::from_secs(status.uptime_s));
        let mut delays = Vec::new();
        for node in self.nodes().iter().filter(|_| status.delay.is_some()) {
            delays.push(
                json::<Status>(node.admin, "/status")
                    .await?
                    .delay
                    .unwrap_or_default(),
            );
        }
        Ok(Some(RingSettings {
            kademlia: status.kademlia,
            delays,
            name: status.ring,
            successors: status.successors,
            virtual_nodes: u16::try_from(members.iter().filter(|it| it.node == node.p2p).count())
                .unwrap_or(1),
            finger_bits,
            without_shortcuts: status.lookup_shortcuts == Some(false),
            stabilize_interval_ms,
            started_unix_ms: started.as_millis() as u64,
        }))
    }

    /// The doubt of all nodes that answer.
    pub(super) async fn doubt(&self) -> Doubt {
        let mut all = Doubt::default();
        for node in self.nodes() {
            let status = json::<Status>(node.admin, "/status").await;
            if let Some(doubt) = status.ok().and_then(|status| status.doubt) {
                all.slots += doubt.slots;
                all.awaited.extend(doubt.awaited);
            }
        }
        all
    }

    /// Ends a node, or lets it come back.
    pub(super) async fn order(&self, node: usize, order: &str) -> io::Result<()> {
        let node = self.node(node);
        if let Some(commands) = &self.commands {
            return commands.carry_out(&node, order).await;
        }
        let path = format!("/fleet/{}/{order}", node.index);
        self.post(&path).await.map(|_| ())
    }

    /// Starts one more node of `chordite dev`, and returns its name.
    pub(super) async fn add(&self) -> io::Result<NodeName> {
        let node: Node = serde_json::from_slice(&self.post("/fleet").await?)?;
        let name = NodeName::parse(&node.p2p).map_err(io::Error::other)?;
        let mut nodes = self.nodes.write().unwrap_or_else(PoisonError::into_inner);
        nodes.push(node);
        Ok(name)
    }

    async fn post(&self, path: &str) -> io::Result<Bytes> {
        let (status, body) = ask(self.server, Method::POST, path).await?;
        if status.is_success() {
            return Ok(body);
        }
        Err(io::Error::other(
            String::from_utf8_lossy(&body).trim().to_owned(),
        ))
    }

    /// Whether a node says that it is ready. `query` may ask for more.
    pub(super) async fn is_ready(&self, node: usize, query: &str) -> bool {
        let path = format!("/readyz{query}");
        let answer = ask(self.node(node).admin, Method::GET, &path).await;
        matches!(answer, Ok((StatusCode::OK, _)))
    }

    /// Starts all nodes that are not running, and waits until all values have their copies.
    pub(super) async fn bring_back(&self, limit: Option<Duration>) -> io::Result<()> {
        let limit = limit.unwrap_or(BACK_MAX);
        let back = async {
            while !self.are_all_back().await? {
                sleep(POLL).await;
            }
            Ok(())
        };
        timeout(limit, back).await.unwrap_or_else(|_| {
            let why = format!("not all nodes have all copies after {limit:?}; see --timeout");
            Err(io::Error::other(why))
        })
    }

    async fn are_all_back(&self) -> io::Result<bool> {
        if let Some(commands) = &self.commands {
            let away = commands.away().clone();
            for node in away {
                self.order(node, "start").await?;
            }
        } else {
            let states: Vec<Node> = json(self.server, "/fleet").await?;
            for (number, node) in self.nodes().iter().enumerate() {
                match states.get(node.index).map(|it| &*it.state) {
                    Some("ended") => self.order(number, "start").await?,
                    Some("paused") => self.order(number, "resume").await?,
                    _ => {}
                }
            }
        }
        let mut are_back = true;
        for node in 0..self.nodes().len() {
            are_back &= self.is_ready(node, "?level=1").await;
        }
        Ok(are_back)
    }
}

/// A command with the node's host, name and number, and the order, in their places.
fn fill_in(command: &str, node: &Node, order: &str) -> String {
    let command = command.replace("{host}", host_of(&node.p2p));
    let command = command.replace("{node}", &node.p2p);
    let command = command.replace("{number}", &node.index.to_string());
    command.replace("{order}", order)
}

/// The host in HOST:PORT.
fn host_of(place: &str) -> &str {
    place.rsplit_once(':').map_or(place, |(host, _)| host)
}

/// The first address of HOST:PORT.
async fn resolve(place: &str) -> io::Result<SocketAddr> {
    let found = lookup_host(place).await;
    let first = found.and_then(|mut found| found.next().ok_or(io::ErrorKind::NotFound.into()));
    first.map_err(|error| io::Error::new(error.kind(), format!("{place}: {error}")))
}

/// Runs a command in a shell, and waits for its end. It has a process group of its own, so that
/// Ctrl-C does not end it halfway.
async fn run(command: &str) -> io::Result<()> {
    let mut shell = process::Command::new("sh");
    shell.args(["-c", command]).process_group(0);
    shell.stdin(Stdio::null()).stdout(Stdio::null());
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

async fn json<T: DeserializeOwned>(server: SocketAddr, path: &str) -> io::Result<T> {
    let (_, body) = ask(server, Method::GET, path).await?;
    serde_json::from_slice(&body).map_err(|error| {
        let text = String::from_utf8_lossy(&body);
        io::Error::other(format!("http://{server}{path}: {error}: {}", text.trim()))
    })
}

/// Sends a request and returns the status and the body of the answer.
pub(super) async fn ask(
    server: SocketAddr,
    method: Method,
    path: &str,
) -> io::Result<(StatusCode, Bytes)> {
    let answer = send(server, method, path, None, Bytes::new()).await?;
    Ok((answer.status(), answer.into_body()))
}

/// Sends a request with a body, and with `tag` in `If-Match`.
pub(super) async fn send(
    server: SocketAddr,
    method: Method,
    path: &str,
    tag: Option<header::HeaderValue>,
    body: Bytes,
) -> io::Result<Response<Bytes>> {
    let password = Bearer::from_environment().map_err(io::Error::other)?;
    let client = Client::new(server, ANSWER_MAX).with_password(password);
    let mut request = Request::builder().method(method).uri(path);
    if let Some(tag) = tag {
        request = request.header(header::IF_MATCH, tag);
    }
    client.send(request, body).await.map_err(|error| {
        let error = io::Error::from(error);
        io::Error::new(error.kind(), format!("http://{server}{path}: {error}"))
    })
}

pub(super) const POLL: Duration = Duration::from_millis(100);

/// Longer than a node needs to hand over its values and end.
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(30);

/// Time for all nodes to come back and to compare their copies.
const BACK_MAX: Duration = Duration::from_secs(120);
