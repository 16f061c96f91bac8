//! The effects of replication, which its driver carries out.

use proto::codec::AppendFrame;
use proto::message::ReplyTo;
use proto::message::copies::{Ask, Copied, Reply};
use proto::message::stream::Ack;
use proto::peer::NodeName;
use proto::rank::Rank;
use proto::slot::Slot;
use storage::wal::names::Lsn;

/// An effect of the machine.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ReplicaOutput {
    /// Send a request to a host. Pass its answer, with the same slot and round, to
    /// [`crate::Replica::handle_reply`].
    Ask {
        /// The host.
        to: NodeName,
        /// The slot.
        slot: Slot,
        /// The number of the exchange that the request belongs to.
        round: u32,
        /// The request.
        ask: Ask,
    },
    /// Answer a request.
    Reply {
        /// The request.
        to: ReplyTo,
        /// The answer.
        reply: Reply,
    },
    /// Send writes to a core of a host, which passes them to [`crate::Replica::handle_append`]. Only a
    /// host named in [`crate::Replica::handle_streams`] gets them in this form.
    Append {
        /// The host.
        to: NodeName,
        /// Its core.
        core: u8,
        /// The writes.
        frame: AppendFrame,
    },
    /// Answer such writes. Their sender passes it to [`crate::Replica::handle_ack`].
    Ack {
        /// The request.
        to: ReplyTo,
        /// The answer.
        ack: Ack,
    },
    /// Tell a host that this one leaves the ring. That host passes it to
    /// [`crate::Replica::handle_leaving`].
    Leaving {
        /// The host.
        to: NodeName,
    },
    /// A write may be answered: this many hosts have it on their disks.
    Stored {
        /// The write.
        lsn: Lsn,
        /// The number of hosts, this one included.
        hosts: usize,
    },
    /// These records were removed, because this host was off for longer than `tombstone_age`, or because
    /// the slot has gone on without them. Save them for the operator.
    SetAside {
        /// The records.
        records: Vec<Copied>,
    },
    /// Remove records of a slot: enough other hosts have them. It comes again while any are left.
    Drop {
        /// The slot.
        slot: Slot,
    },
    /// This host stopped to serve before enough hosts had the write: its outcome is unknown.
    Unknown {
        /// The write.
        lsn: Lsn,
    },
}

/// An output with the rank that its message carries, if the ring keeps ranks.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub struct Effect {
    /// The output.
    pub output: ReplicaOutput,
    /// The receiver passes it to [`crate::Replica::handle_ranked_ask`] or
    /// [`crate::Replica::handle_ranked_reply`].
    pub rank: Option<Rank>,
}

impl From<ReplicaOutput> for Effect {
    #[inline]
    fn from(output: ReplicaOutput) -> Self {
        Self { output, rank: None }
    }
}
