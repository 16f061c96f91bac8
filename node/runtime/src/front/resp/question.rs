//! Questions about the whole node. A shard cannot answer them alone, so the admin thread does.

use std::time::Duration;

use proto::slot::{Slot, SlotSet};
use redis_commands::reply;
use tokio::sync::oneshot;

use super::task::Job;
use super::{Done, Turn, old_maps};
use crate::front::connections::ApiConnections;

#[derive(Debug)]
pub(crate) struct Question {
    pub(crate) about: About,
    pub(crate) is_resp3: bool,
    pub(crate) database: u8,
    pub(crate) is_cluster: bool,
    /// For a question of a Redis Cluster client about keys: the node's slots when its map was checked.
    pub(crate) own_slots: Option<SlotSet>,
    pub(crate) ring_changed_at: Duration,
    pub(crate) reply: oneshot::Sender<Vec<u8>>,
}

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
        of: Option<redis_commands::packed::Type>,
    },
    /// The hosts of the ring and their slots.
    Cluster(Part),
    /// The node that plain clients should use, with the name of the service that they seek.
    Sentinel(Discovery, Vec<u8>),
    /// The number of values in a slot that this node has.
    SlotSize(Slot),
    /// The removal of all values of the database, or of all databases.
    Flush {
        is_all: bool,
        /// Whether the asking shard writes flush tombstones, so that only the checks are left.
        has_tombstones: bool,
    },
    RandomKey,
    Slowlog(Slowlog),
    Clients(super::clients::Filter),
}

impl About {
    /// Whether it reads or deletes keys, which a transaction promises to do in one step.
    const fn touches_keys(&self) -> bool {
        match self {
            Self::Size
            | Self::Keys(_)
            | Self::Scan { .. }
            | Self::SlotSize(_)
            | Self::Flush { .. }
            | Self::RandomKey => true,
            Self::Info(_)
            | Self::Cluster(_)
            | Self::Sentinel(..)
            | Self::Slowlog(_)
            | Self::Clients(_) => false,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Slowlog {
    Get(usize),
    Len,
    Reset,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Part {
    Slots,
    /// The same, but an error in place of an empty list.
    SlotsOrError,
    Shards,
    Nodes,
    Info,
    MyId,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Discovery {
    Address,
    Masters,
    Master,
    Replicas,
    Sentinels,
    MyId,
}

impl Turn<'_> {
    /// The slots that the ring names this node for, if the client asks each node for its own.
    pub(super) fn own_slots(&self) -> Result<Option<SlotSet>, String> {
        let own = || {
            self.core
                .own_slots()
                .cloned()
                .ok_or_else(|| old_maps::MOVING.into())
        };
        self.session
            .lasting
            .redirects
            .as_ref()
            .map(|_| own())
            .transpose()
    }

    /// Passes a question to the admin thread. Its answer keeps its place among the others.
    pub(super) fn question(&mut self, about: About) -> Done {
        self.question_then(about, async |_, _| {})
    }

    /// The same, with a job that may replace the answer.
    pub(super) fn question_then(&mut self, about: About, then: impl Job) -> Done {
        let (sender, receiver) = oneshot::channel();
        let asks_about_keys = about.touches_keys();
        let question = Question {
            about,
            own_slots: if asks_about_keys {
                self.own_slots()?
            } else {
                None
            },
            ring_changed_at: self.core.ring_changed_at,
            is_resp3: self.session.lasting.is_resp3,
            is_cluster: self.session.lasting.redirects.is_some(),
            reply: sender,
            database: self.session.lasting.database,
        };
        self.alone(async |task, out| {
            let _ = task.connections.questions.send_async(question).await;
            let mut said = receiver.await.unwrap_or_default();
            if said.is_empty() {
                reply::error(&mut said, "TRYAGAIN the node did not answer in time");
            }
            then(task, &mut said).await;
            out.append(&mut said);
        })?;
        super::transaction::end_phase(self, asks_about_keys);
        Ok(())
    }
}

impl ApiConnections {
    /// Lets the admin thread look up who has which slots now, without waiting for it.
    pub(super) fn ask_for_new_map(&self, ring_changed_at: Duration) {
        if self.cluster.renewal.try_lock().is_err() {
            return;
        }
        let question = Question {
            about: About::Cluster(Part::MyId),
            is_resp3: false,
            database: 0,
            is_cluster: true,
            own_slots: None,
            ring_changed_at,
            reply: oneshot::channel().0,
        };
        // If the queue is full, the client asks again.
        let _ = self.questions.try_send(question);
    }
}
