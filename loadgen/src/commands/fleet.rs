//! The nodes of a ring as its operator reaches them. `chordite dev` ends and starts its own nodes over HTTP; nodes on
//! other hosts end and start by commands that the user gives.

pub(super) mod admin;
pub(super) mod dev_ring;
mod end;
pub(super) mod facts;
mod remote;
mod stopped;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, Instant};

use driver::recording;
use http_client::{Bytes, Method, password};
use proto::peer::NodeName;
use serde::Deserialize;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use self::admin::{PROBE_MAX, Server};
pub(crate) use self::end::End;
pub(crate) use self::remote::Remote;
use self::remote::{Access, is_return};
pub(crate) use self::stopped::Stopped;

/// The nodes, and the way in which they are told to end and to start.
pub(crate) struct Fleet {
    /// The server that knows the ring: the page of `chordite dev`, or one of the nodes.
    server: Server,
    /// How nodes on other hosts end and start; `None` for those of `chordite dev`.
    pub(crate) remote: Option<Remote>,
    /// The way to the admin pages of nodes on other hosts.
    access: Option<Access>,
    /// The run may add nodes. Those that others add are not among them, and get no orders.
    nodes: RwLock<Vec<Node>>,
    /// The nodes that were told to end, until they are told to return and are seen ready.
    away: Mutex<BTreeMap<usize, Absence>>,
    stopped: Stopped,
}

struct Absence {
    /// The order that brings the node back, and when it last succeeded.
    back: &'static str,
    recalled_at: Option<Instant>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Node {
    /// Its number in the orders to `chordite dev`.
    index: usize,
    pub(crate) p2p: String,
    pub(crate) admin: Server,
    /// The address for Redis clients. Only `chordite dev` tells it.
    #[serde(default)]
    resp: String,
    state: String,
    /// Whether it was down before the run, which then does not wait for it.
    #[serde(skip)]
    pub(crate) was_down: bool,
    /// Whether it has gone without an order, so that the run does not wait for it either.
    #[serde(skip)]
    is_excused: bool,
}

impl Node {
    pub(crate) fn elsewhere(index: usize, name: &str, admin: Server, was_down: bool) -> Self {
        Self {
            index,
            p2p: name.to_owned(),
            admin,
            resp: String::new(),
            state: String::new(),
            was_down,
            is_excused: false,
        }
    }

    const fn is_sound(&self) -> bool {
        !self.was_down && !self.is_excused
    }

    /// The address for Redis clients, if it is known and needs no password.
    pub(crate) fn open_resp(&self) -> Option<SocketAddr> {
        self.resp
            .parse()
            .ok()
            .filter(|_| password::from_environment().is_none())
    }
}

impl Fleet {
    pub(crate) async fn find(page: SocketAddr, stopped: Stopped) -> io::Result<Self> {
        let server = Server::from(page);
        let nodes: Vec<Node> = server.json("/fleet").await?;
        if let Some(node) = nodes.iter().find(|node| node.state != "running") {
            let why = format!("{} is {}: all nodes have to run", node.p2p, node.state);
            return Err(io::Error::other(why));
        }
        Ok(Self::new(server, None, nodes, stopped))
    }

    /// Finds the nodes on other hosts through one of them.
    pub(crate) async fn elsewhere(remote: Remote, stopped: Stopped) -> io::Result<Self> {
        let (server, access, nodes) = remote.find().await?;
        Ok(Self::new(server, Some((remote, access)), nodes, stopped))
    }

    fn new(
        server: Server,
        remote: Option<(Remote, Access)>,
        nodes: Vec<Node>,
        stopped: Stopped,
    ) -> Self {
        let (remote, access) = remote.unzip();
        Self {
            server,
            remote,
            access,
            nodes: RwLock::new(nodes),
            away: Mutex::default(),
            stopped,
        }
    }

    /// All nodes of the run.
    pub(crate) fn nodes(&self) -> Vec<Node> {
        let nodes = self.nodes.read().unwrap_or_else(PoisonError::into_inner);
        nodes.clone()
    }

    /// The nodes that run before and after the churn.
    pub(crate) fn sound_nodes(&self) -> Vec<Node> {
        self.nodes().into_iter().filter(Node::is_sound).collect()
    }

    pub(crate) fn number_of(&self, name: &NodeName) -> Option<usize> {
        let nodes = self.nodes.read().unwrap_or_else(PoisonError::into_inner);
        nodes.iter().position(|it| it.p2p == name.as_str())
    }

    /// The admin pages of any node of the ring, if there is a way to them.
    pub(crate) async fn admin_of(&self, name: &NodeName) -> Option<Server> {
        if let Some(number) = self.number_of(name) {
            return Some(self.node(number).admin);
        }
        let name = name.to_string();
        if let Some(access) = self.access.clone() {
            // The host's name has to be resolved.
            return spawn_blocking(move || access.admin_of(&name))
                .await
                .ok()?
                .ok();
        }
        let nodes: Vec<Node> = self.server.json("/fleet").await.ok()?;
        Some(nodes.into_iter().find(|it| it.p2p == name)?.admin)
    }

    /// The end of the run neither starts this node nor waits for it.
    pub(crate) fn excuse(&self, node: usize) {
        if self.is_dev() {
            self.forget_absence(&mut self.away(), node);
        }
        let mut nodes = self.nodes.write().unwrap_or_else(PoisonError::into_inner);
        nodes[node].is_excused = true;
    }

    pub(crate) fn history_nodes(&self) -> Vec<recording::Node> {
        let nodes = self.nodes.read().unwrap_or_else(PoisonError::into_inner);
        let node = |node: &Node| recording::Node {
            name: node.p2p.clone(),
            resp: node.open_resp(),
        };
        nodes.iter().filter(|it| !it.is_excused).map(node).collect()
    }

    /// Whether the nodes are those of `chordite dev`.
    pub(crate) const fn is_dev(&self) -> bool {
        self.remote.is_none()
    }

    pub(crate) fn node(&self, node: usize) -> Node {
        let nodes = self.nodes.read().unwrap_or_else(PoisonError::into_inner);
        nodes[node].clone()
    }

    /// Ends a node, or lets it come back.
    pub(crate) async fn order(&self, number: usize, order: &str) -> io::Result<()> {
        let node = self.node(number);
        if !is_return(order) {
            // Even an order that fails may have ended the node.
            let back = if order == "pause" { "resume" } else { "start" };
            self.away().insert(
                number,
                Absence {
                    back,
                    recalled_at: None,
                },
            );
            self.stopped.names().insert(node.p2p.clone());
        }
        let done = match &self.remote {
            Some(remote) => remote.carry_out(&node.p2p, node.index, order).await,
            None => self
                .post(&format!("/fleet/{}/{order}", node.index))
                .await
                .map(drop),
        };
        // The command for a return may fail because a supervisor was quicker.
        let serves =
            async || timeout(PROBE_MAX, self.readiness(number, "?serving")).await == Ok(Some(true));
        if !is_return(order) || done.is_err() && !serves().await {
            return done;
        }
        if let Some(absence) = self.away().get_mut(&number) {
            absence.recalled_at = Some(Instant::now());
        }
        Ok(())
    }

    /// Starts one more node of `chordite dev`, and returns its name.
    pub(crate) async fn add(&self) -> io::Result<NodeName> {
        let node: Node = serde_json::from_slice(&self.post("/fleet").await?)?;
        let name = NodeName::parse(&node.p2p).map_err(io::Error::other)?;
        let mut nodes = self.nodes.write().unwrap_or_else(PoisonError::into_inner);
        nodes.push(node);
        Ok(name)
    }

    async fn post(&self, path: &str) -> io::Result<Bytes> {
        let (status, body) = self.server.ask(Method::POST, path).await?;
        if status.is_success() {
            return Ok(body);
        }
        Err(io::Error::other(
            String::from_utf8_lossy(&body).trim().to_owned(),
        ))
    }

    async fn readiness(&self, node: usize, query: &str) -> Option<bool> {
        self.node(node).admin.readiness(query).await
    }

    /// A node is back if it is ready after its order to return.
    pub(crate) fn note_ready(&self, node: usize) {
        let mut away = self.away();
        if self.is_dev() || away.get(&node).is_some_and(|it| it.recalled_at.is_some()) {
            self.forget_absence(&mut away, node);
        }
    }

    fn forget_absence(&self, away: &mut BTreeMap<usize, Absence>, node: usize) {
        away.remove(&node);
        self.stopped.names().remove(&self.node(node).p2p);
    }

    /// Starts all nodes that are not running, and waits until all values have their copies.
    pub(crate) async fn bring_back(self: &Arc<Self>, limit: Option<Duration>) -> io::Result<()> {
        let limit = limit.unwrap_or(BACK_MAX);
        let mut errors = BTreeMap::new();
        // A second order needs a silence that this wait has seen itself.
        (0..self.nodes().len()).for_each(|node| self.postpone_recall(node));
        let back = async {
            loop {
                self.start_all(&mut errors).await?;
                if self.are_all_back().await {
                    return Ok(());
                }
                sleep(if errors.is_empty() { POLL } else { RETRY }).await;
            }
        };
        let why = match timeout(limit, back).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => io::Error::to_string(&error),
            Err(_) => format!("not all nodes have all copies after {limit:?} (see --timeout)"),
        };
        let down = self.stopped.list().map(|it| format!("not back: {it}"));
        let all = [why].into_iter().chain(down).chain(errors.into_values());
        Err(io::Error::other(Vec::from_iter(all).join("; ")))
    }

    /// Tells all nodes that are down to come back. They get their orders at the same time, so that
    /// one that fails or hangs holds up no other. `errors` keeps the last error of each node.
    async fn start_all(self: &Arc<Self>, errors: &mut BTreeMap<usize, String>) -> io::Result<()> {
        let mut orders = JoinSet::new();
        for (node, order) in self.return_orders().await? {
            let fleet = Arc::clone(self);
            orders.spawn(async move { (node, fleet.order(node, order).await) });
        }
        while let Some(done) = orders.join_next().await {
            match done? {
                (node, Ok(())) => errors.remove(&node),
                (node, Err(error)) => errors.insert(node, error.to_string()),
            };
        }
        Ok(())
    }

    /// The nodes that are down, each with the order that brings it back.
    async fn return_orders(&self) -> io::Result<Vec<(usize, &'static str)>> {
        if !self.is_dev() {
            let away = self.away();
            let due = away
                .iter()
                .filter(|(_, it)| it.recalled_at.is_none_or(|at| at.elapsed() > RECALL_PAUSE));
            return Ok(due.map(|(node, it)| (*node, it.back)).collect());
        }
        let states: Vec<Node> = self.server.json("/fleet").await?;
        let order = |(number, node): (usize, Node)| match &*states.get(node.index)?.state {
            "ended" => Some((number, "start")),
            "paused" => Some((number, "resume")),
            _ => None,
        };
        Ok(self
            .nodes()
            .into_iter()
            .enumerate()
            .filter(|(_, node)| !node.is_excused)
            .filter_map(order)
            .collect())
    }

    /// Whether all nodes are ready, and all values have their copies. The nodes are asked at the
    /// same time, so that a silent one does not hide the return of the others.
    async fn are_all_back(self: &Arc<Self>) -> bool {
        let is_awaited =
            |node: &usize| self.node(*node).is_sound() || self.away().contains_key(node);
        let awaited = Vec::from_iter((0..self.nodes().len()).filter(is_awaited));
        let mut answers = JoinSet::new();
        for &node in &awaited {
            let fleet = Arc::clone(self);
            answers.spawn(async move {
                let readiness = timeout(PROBE_MAX, fleet.readiness(node, ""))
                    .await
                    .ok()
                    .flatten();
                match readiness {
                    Some(true) => fleet.note_ready(node),
                    // A node that reads its log needs no second order.
                    Some(false) => fleet.postpone_recall(node),
                    None => {}
                }
                readiness == Some(true)
            });
        }
        let mut are_back = !answers.join_all().await.contains(&false);
        // Each of these questions makes its node ask the whole ring.
        for node in awaited {
            are_back = are_back && self.readiness(node, "?level=1").await == Some(true);
        }
        are_back
    }

    fn postpone_recall(&self, node: usize) {
        if let Some(absence) = self.away().get_mut(&node) {
            absence.recalled_at = absence.recalled_at.map(|_| Instant::now());
        }
    }

    fn away(&self) -> MutexGuard<'_, BTreeMap<usize, Absence>> {
        self.away.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) const POLL: Duration = Duration::from_millis(100);

/// The pause before an order to come back is given again.
const RETRY: Duration = Duration::from_secs(1);

/// Time for all nodes to come back and to compare their copies.
pub(crate) const BACK_MAX: Duration = Duration::from_secs(120);

/// After the run, a node that stays silent for so long after its order to return gets another one.
const RECALL_PAUSE: Duration = Duration::from_secs(30);
