//! Orders to start, pause and end nodes of a local ring. They come over HTTP. The main thread
//! carries them out, because nodes end with the thread that has started them.

use files::exit::Exit;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::fleet::{Fleet, State};
use super::plan::{Plan, PlannedNode};
use super::ports::{self, Ports};
use crate::failure::Failure;
use crate::print;

#[derive(Clone, Copy, Debug)]
pub(super) enum Order {
    List,
    Add,
    Act(usize, Action),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Action {
    /// Start a node that has ended.
    Start,
    Pause,
    Resume,
    /// End the process at once, as a crash would.
    Kill,
    /// Let the node hand over its values and end.
    Stop,
    /// Wait for the end of a node that leaves the ring for good.
    Leave,
}

/// Gets the state of the nodes that an order was about.
pub(super) type Reply = oneshot::Sender<Result<Vec<NodeState>, Failure>>;

/// A node in the answers of `/fleet`.
#[derive(Clone, Debug, Serialize)]
pub(super) struct NodeState {
    index: usize,
    pub(super) state: State,
    pid: u32,
    api: String,
    p2p: String,
    pub(super) admin: String,
    resp: String,
    cluster: String,
}

/// The nodes of a local ring with their files and processes.
pub(super) struct LocalRing<'a> {
    pub(super) plan: &'a mut Plan,
    pub(super) fleet: &'a mut Fleet,
    pub(super) first: Ports,
}

impl LocalRing<'_> {
    /// Carries out an order. The answer to one that ends a node comes when the node has ended.
    pub(super) fn carry_out(&mut self, order: Order, reply: Reply) {
        let result = match order {
            Order::List => Ok((0..self.plan.nodes.len())
                .map(|it| self.state(it))
                .collect()),
            Order::Add => self.add().map(|index| vec![self.state(index)]),
            Order::Act(index, action) => match self.act(index, action) {
                Ok(true) => return self.fleet.wait_end(index, reply),
                Ok(false) => Ok(vec![self.state(index)]),
                Err(failure) => Err(failure),
            },
        };
        // The client may be gone.
        let _ = reply.send(result);
    }

    /// Notes that a node has ended, and answers the requests that waited for it; `false` if there
    /// were none.
    pub(super) fn note_end(&mut self, index: usize) -> bool {
        let waiting = self.fleet.note_end(index);
        let was_asked = !waiting.is_empty();
        for reply in waiting {
            let _ = reply.send(Ok(vec![self.state(index)]));
        }
        was_asked
    }

    /// Does something to a node; `true` if the node will end because of it.
    fn act(&mut self, index: usize, action: Action) -> Result<bool, Failure> {
        let Some(node) = self.plan.nodes.get(index) else {
            let why = format!("there is no node {index}");
            return Err(Failure::new(Exit::Absent, why));
        };
        let refuse = |is: &str| Err(Failure::usage(format!("node {index} {is}")));
        let has_ended = self.fleet.state(index).1 == State::Ended;
        let signal = match action {
            // The server has checked that the node ran when it was told to leave.
            Action::Leave => return Ok(!has_ended),
            Action::Start if has_ended => {
                let pid = self.fleet.launch(node)?;
                tell(node, pid);
                return Ok(false);
            }
            Action::Start => return refuse("is running"),
            _ if has_ended => return refuse("has ended"),
            Action::Pause => Signal::STOP,
            Action::Resume => Signal::CONT,
            Action::Kill => Signal::KILL,
            Action::Stop => Signal::TERM,
        };
        self.fleet.tell(index, signal);
        Ok(matches!(action, Action::Kill | Action::Stop))
    }

    fn add(&mut self) -> Result<usize, Failure> {
        let index = self.plan.nodes.len();
        let number = u16::try_from(index).map_err(|_| Failure::usage("too many nodes"))?;
        let taken = self.plan.ports();
        let ports = ports::assign(
            self.plan.host,
            self.first,
            number..number.saturating_add(1),
            &taken,
        )?;
        let started = self.plan.add(&ports[0]).and_then(|node| {
            let pid = self.fleet.launch(node)?;
            tell(node, pid);
            Ok(index)
        });
        if started.is_err() {
            self.plan.nodes.truncate(index);
        }
        started
    }

    fn state(&self, index: usize) -> NodeState {
        let (pid, state) = self.fleet.state(index);
        let [api, p2p, admin, resp, cluster] = self.plan.nodes[index].addresses.clone();
        NodeState {
            index,
            state,
            pid,
            api,
            p2p,
            admin,
            resp,
            cluster,
        }
    }
}

/// Prints the line of a node that was started. If the output is closed, the node runs all the same.
fn tell(node: &PlannedNode, pid: u32) {
    let _ = print::text(&format!("{}\n", node.line(pid)));
}
