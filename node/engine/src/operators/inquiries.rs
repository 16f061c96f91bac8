//! Questions to single shards of other hosts about their slots in doubt.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::message::{RequestId, RequestIds};
use proto::peer::NodeName;

use crate::request::Ticket;

/// An operator's question to one shard of a host.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Inquiry {
    /// The host.
    pub host: NodeName,
    /// Its shard.
    pub shard: u8,
    /// Whether the shard also gives up the hosts that its slots wait for.
    pub accepts_loss: bool,
}

/// The questions without an answer, each with its deadline.
pub(crate) struct Inquiries {
    ids: RequestIds,
    open: BTreeMap<(RequestId, NodeName), (Ticket, Duration)>,
}

impl Inquiries {
    pub(crate) const fn new(ids: RequestIds) -> Self {
        Self {
            ids,
            open: BTreeMap::new(),
        }
    }

    pub(crate) fn begin(&mut self, ticket: Ticket, inquiry: &Inquiry, now: Duration) -> RequestId {
        let id = self.ids.issue();
        let id = RequestId::of(id.shard(), id.tag(), inquiry.shard.into(), id.sequence());
        self.open
            .insert((id, inquiry.host.clone()), (ticket, now + TIMEOUT));
        id
    }

    pub(crate) fn end(&mut self, id: RequestId, host: NodeName) -> Option<Ticket> {
        self.open.remove(&(id, host)).map(|(ticket, _)| ticket)
    }

    pub(crate) fn poll_overdue(&mut self, now: Duration) -> Option<Ticket> {
        let ((id, host), _) = self.open.iter().find(|(_, (_, until))| *until <= now)?;
        self.end(*id, host.clone())
    }

    pub(crate) fn poll_timeout(&self) -> Option<Duration> {
        if self.open.is_empty() {
            return None;
        }
        self.open.values().map(|(_, until)| *until).min()
    }
}

const TIMEOUT: Duration = Duration::from_secs(3);
