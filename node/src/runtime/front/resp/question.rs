//! Questions about the whole node. A core cannot answer them alone, so the admin thread does.

use proto::slot::Slot;
use tokio::sync::oneshot;

use super::reply::{self, Shape};
use super::{Done, Served, Stop, Turn};
use crate::runtime::front::connections::ApiConnections;
use crate::runtime::front::ordered::Form;

/// A question, and the channel for the encoded reply.
#[derive(Debug)]
pub(crate) struct Question {
    pub(crate) about: About,
    pub(crate) is_resp3: bool,
    /// Whether a client of Redis Cluster asks.
    pub(crate) is_cluster: bool,
    pub(crate) reply: oneshot::Sender<Vec<u8>>,
}

/// The subject of a question.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum About {
    /// The number of values.
    Size,
    /// The sections of INFO with these names, or the usual ones.
    Info(Vec<String>),
    /// All keys that match a pattern.
    Keys(Vec<u8>),
    /// Some keys that match a pattern, from a cursor on.
    Scan {
        cursor: u64,
        pattern: Vec<u8>,
        count: usize,
    },
    /// The hosts of the ring and their slots.
    Cluster(Part),
    /// The number of values in a slot that this node has.
    SlotSize(Slot),
    /// The removal of all values, on nodes that `chordite dev` has started.
    Flush,
}

/// A subcommand of `CLUSTER`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Part {
    Slots,
    Shards,
    Nodes,
    Info,
    MyId,
}

impl Turn<'_> {
    /// Passes a question to the admin thread. Its answer keeps its place among the others.
    pub(super) fn question(&mut self, about: About) -> Done {
        // The answer may be long: a client has one at a time in progress.
        if self.queue.in_flight() > 0 {
            return Err(Stop::Wait(Served::Paused));
        }
        let (sender, receiver) = oneshot::channel();
        let question = Question {
            about,
            is_resp3: self.session.is_resp3,
            is_cluster: self.session.redirects.is_some(),
            reply: sender,
        };
        if self.connections.questions.try_send(question).is_err() {
            return Err(Stop::Wait(Served::Full));
        }
        let number = self.queue.start(self.key(0), self.form(Shape::Raw), 0);
        self.connections
            .expect_reply(self.connection.place, number, receiver);
        Ok(())
    }
}

impl ApiConnections {
    /// Lets the admin thread look up who has which slots now, without waiting for it.
    pub(super) fn ask_for_new_map(&self) {
        if self.cluster.renewal.try_lock().is_err() {
            return;
        }
        let question = Question {
            about: About::Cluster(Part::MyId),
            is_resp3: false,
            is_cluster: true,
            reply: oneshot::channel().0,
        };
        // If the queue is full, the client asks again.
        let _ = self.questions.try_send(question);
    }
}

/// The reply if the admin thread has given none.
pub(in crate::runtime::front) fn write_reply(reply: Option<&[u8]>, form: Form, out: &mut Vec<u8>) {
    match (reply, form) {
        (Some(reply), Form::Resp(_)) => out.extend_from_slice(reply),
        _ => reply::error(out, "TRYAGAIN the node did not answer in time"),
    }
}
