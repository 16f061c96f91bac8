//! The nodes of a run with churn. `chordite dev` ends and starts its own nodes over HTTP; nodes on
//! other hosts end and start by commands that the user gives.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, SystemTime};

use driver::recording;
use http_client::{Bytes, Method, StatusCode, password};
use proto::id::Id;
use proto::peer::NodeName;
use reporting::{Delays, KademliaSettings, RingSettings};
use serde::Deserialize;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::admin::Server;
use super::remote::{Member, Remote, is_return};
use super::stopped::Stopped;

/// The nodes, and the way in which they are told to end and to start.
pub(super) struct Fleet {
    /// The server that knows the ring: the page of `chordite dev`, or one of the nodes.
    server: Server,
    /// How nodes on other hosts end and start; `None` for those of `chordite dev`.
    remote: Option<Remote>,
    /// More nodes may join during the run.
    nodes: RwLock<Vec<Node>>,
    /// The nodes whose last order was to end, or whose order to come back has failed. Each has the
    /// order that brings it back.
    away: Mutex<BTreeMap<usize, &'static str>>,
    /// The nodes of `chordite dev` whose present order has timed out.
    overdue: Mutex<BTreeSet<usize>>,
    stopped: Stopped,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Node {
    /// Its number in the orders to `chordite dev`.
    index: usize,
    pub(super) p2p: String,
    pub(super) admin: Server,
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

impl Fleet {
    pub(super) async fn find(page: SocketAddr, stopped: Stopped) -> io::Result<Self> {
        let server = Server::from(page);
        let nodes: Vec<Node> = server.json("/fleet").await?;
        if let Some(node) = nodes.iter().find(|node| node.state != "running") {
            let why = format!("{} is {}: all nodes have to run", node.p2p, node.state);
            return Err(io::Error::other(why));
        }
        Ok(Self::new(server, None, nodes, stopped))
    }

    /// Finds the nodes on other hosts through one of them.
    pub(super) async fn elsewhere(remote: Remote, stopped: Stopped) -> io::Result<Self> {
        let (server, nodes) = remote.find().await?;
        let node = |(index, (p2p, admin))| Node {
            index,
            p2p,
            admin,
            resp: String::new(),
            state: String::new(),
        };
        let nodes = nodes.into_iter().enumerate().map(node).collect();
        Ok(Self::new(server, Some(remote), nodes, stopped))
    }

    fn new(server: Server, remote: Option<Remote>, nodes: Vec<Node>, stopped: Stopped) -> Self {
        Self {
            server,
            remote,
            nodes: RwLock::new(nodes),
            away: Mutex::default(),
            overdue: Mutex::default(),
            stopped,
        }
    }

    /// All nodes of the run.
    pub(super) fn nodes(&self) -> Vec<Node> {
        let nodes = self.nodes.read().unwrap_or_else(PoisonError::into_inner);
        nodes.clone()
    }

    pub(super) fn history_nodes(&self) -> Vec<recording::Node> {
        let nodes = self.nodes.read().unwrap_or_else(PoisonError::into_inner);
        let node = |node: &Node| recording::Node {
            name: node.p2p.clone(),
            resp: node.open_resp(),
        };
        nodes.iter().map(node).collect()
    }

    /// Whether the nodes are those of `chordite dev`.
    pub(super) const fn is_dev(&self) -> bool {
        self.remote.is_none()
    }

    pub(super) fn node(&self, node: usize) -> Node {
        let nodes = self.nodes.read().unwrap_or_else(PoisonError::into_inner);
        nodes[node].clone()
    }

    /// The ids of all members, with the indexes of their nodes.
    pub(super) async fn members(&self) -> io::Result<Vec<(Id, usize)>> {
        let members: Vec<Member> = self.server.json("/ring").await?;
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
        let status: Status = node.admin.json("/status").await?;
        let (Some(finger_bits), Some(stabilize_interval_ms)) =
            (status.finger_bits, status.stabilize_interval_ms)
        else {
            return Ok(None);
        };
        let members: Vec<Member> = node.admin.json("/ring").await?;
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let started = now.saturating_sub(Duration::from_secs(status.uptime_s));
        let mut delays = Vec::new();
        for node in self.nodes().iter().filter(|_| status.delay.is_some()) {
            delays.push(
                node.admin
                    .json::<Status>("/status")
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
            let status = node.admin.json::<Status>("/status").await;
            if let Some(doubt) = status.ok().and_then(|status| status.doubt) {
                all.slots += doubt.slots;
                all.awaited.extend(doubt.awaited);
            }
        }
        all
    }

    /// Ends a node, or lets it come back.
    pub(super) async fn order(&self, number: usize, order: &str) -> io::Result<()> {
        let node = self.node(number);
        if !is_return(order) {
            // Even an order that fails may have ended the node.
            let back = if order == "pause" { "resume" } else { "start" };
            self.away().insert(number, back);
            self.stopped.names().insert(node.p2p.clone());
        }
        match &self.remote {
            Some(remote) => {
                let done = remote.carry_out(&node.p2p, node.index, order).await;
                // A command such as `ssh HOST reboot -f` fails because it has worked.
                if done.is_err() && (is_return(order) || node.admin.is_alive().await) {
                    return done;
                }
            }
            None => {
                let done = self.post(&format!("/fleet/{}/{order}", node.index)).await;
                self.judge_answer(number, order, done).await?;
            }
        }
        if is_return(order) {
            self.away().remove(&number);
        }
        Ok(())
    }

    /// Decides whether `chordite dev` has carried out an order. A node goes on ending after the request
    /// has timed out, and the repeated order is refused once the node has ended.
    async fn judge_answer(
        &self,
        number: usize,
        order: &str,
        answer: io::Result<Bytes>,
    ) -> io::Result<()> {
        let overdue = || self.overdue.lock().unwrap_or_else(PoisonError::into_inner);
        if let Err(error) = answer {
            if error.kind() == io::ErrorKind::TimedOut {
                overdue().insert(number);
            }
            let is_ending =
                matches!(order, "kill" | "stop" | "leave") && overdue().contains(&number);
            if !is_ending || !self.has_ended(number).await {
                return Err(error);
            }
        }
        overdue().remove(&number);
        Ok(())
    }

    async fn has_ended(&self, number: usize) -> bool {
        let orders = self.return_orders().await;
        orders.is_ok_and(|it| it.contains(&(number, "start")))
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
        let (status, body) = self.server.ask(Method::POST, path).await?;
        if status.is_success() {
            return Ok(body);
        }
        Err(io::Error::other(
            String::from_utf8_lossy(&body).trim().to_owned(),
        ))
    }

    /// Whether a node says that it is ready. `query` may ask for more.
    pub(super) async fn is_ready(&self, node: usize, query: &str) -> bool {
        let node = self.node(node);
        let answer = node
            .admin
            .ask(Method::GET, &format!("/readyz{query}"))
            .await;
        let is_ready = matches!(answer, Ok((StatusCode::OK, _)));
        if is_ready {
            self.stopped.names().remove(&node.p2p);
        }
        is_ready
    }

    /// Starts all nodes that are not running, and waits until all values have their copies.
    pub(super) async fn bring_back(self: &Arc<Self>, limit: Option<Duration>) -> io::Result<()> {
        let limit = limit.unwrap_or(BACK_MAX);
        let mut errors = BTreeMap::new();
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
            return Ok(self.away().clone().into_iter().collect());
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
            .filter_map(order)
            .collect())
    }

    /// Whether all nodes are ready, and all values have their copies. The nodes are asked at the
    /// same time, so that a silent one does not hide the return of the others.
    async fn are_all_back(self: &Arc<Self>) -> bool {
        let mut answers = JoinSet::new();
        for node in 0..self.nodes().len() {
            let fleet = Arc::clone(self);
            answers.spawn(async move { fleet.is_ready(node, "").await });
        }
        let mut are_back = !answers.join_all().await.contains(&false);
        // Each of these questions makes its node ask the whole ring.
        for node in 0..self.nodes().len() {
            are_back = are_back && self.is_ready(node, "?level=1").await;
        }
        are_back
    }

    fn away(&self) -> MutexGuard<'_, BTreeMap<usize, &'static str>> {
        self.away.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) const POLL: Duration = Duration::from_millis(100);

/// The pause before an order to come back is given again.
const RETRY: Duration = Duration::from_secs(1);

/// Time for all nodes to come back and to compare their copies.
const BACK_MAX: Duration = Duration::from_secs(120);

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    const NODES: &str = r#"[
        {"index": 0, "p2p": "a:1", "admin": "127.0.0.1:1", "state": "running"},
        {"index": 1, "p2p": "b:1", "admin": "127.0.0.1:1", "state": "ended"}
    ]"#;

    /// A page of `chordite dev` that lists the nodes, and refuses all orders.
    async fn refuse_orders(listener: TcpListener, listed: Arc<Mutex<String>>) -> io::Result<()> {
        loop {
            let (mut stream, mut head) =
                (BufReader::new(listener.accept().await?.0), String::new());
            while stream.read_line(&mut head).await? > "\r\n".len() {}
            let nodes = listed.lock().unwrap().clone();
            let status = if head.starts_with("GET") {
                "200 OK"
            } else {
                "409 Conflict"
            };
            stream
                .write_all(format!("HTTP/1.1 {status}\r\n\r\n{nodes}").as_bytes())
                .await?;
        }
    }

    /// Regression: a leave that outlasted its request was repeated until the run ended. The report
    /// called it dropped, although the node was gone.
    #[tokio::test]
    async fn a_leave_is_done_when_the_node_has_ended() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Server::from(listener.local_addr().unwrap());
        let listed = Arc::new(Mutex::new(NODES.to_owned()));
        tokio::spawn(refuse_orders(listener, listed.clone()));
        let nodes = server.json("/fleet").await.unwrap();
        let fleet = Fleet::new(server, None, nodes, Stopped::default());
        let late = Err(io::ErrorKind::TimedOut.into());
        fleet
            .judge_answer(0, "leave", late)
            .await
            .expect_err("it still runs");
        fleet.order(1, "leave").await.expect_err("it has crashed");
        *listed.lock().unwrap() = NODES.replace("running", "ended");
        fleet.order(0, "leave").await.unwrap();
        fleet
            .order(0, "leave")
            .await
            .expect_err("it has already left");
    }
}
