//! The effects of replication, which its driver carries out.
//!
//! The driver has to send the messages for a host in their order, because a comparison or a membership must not
//! overtake the writes that it covers. `Unknown`, `SetAside` and `Drop` are no messages, but work for this host.

use proto::codec::AppendFrame;
use proto::message::copies::{Copied, NO_EXCHANGE};
use proto::message::stream::Ack;
use proto::message::{ReplyTo, RequestId};
use proto::peer::NodeName;
use proto::slot::Slot;
use storage::wal::names::Lsn;

use proto::message::copies::{ExchangeId, Request, Response};

/// An effect. Each message names the method of [`crate::Replica`] that takes it on the other host.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Output {
    /// Send a request, for `handle_request`. The driver passes `slot` and `exchange` to `handle_response` with the
    /// answer. The box keeps the frequent outputs small.
    Request {
        to: NodeName,
        slot: Slot,
        exchange: ExchangeId,
        request: Box<Request>,
    },
    /// Answer a request, for `handle_response`.
    Response { to: ReplyTo, response: Response },
    /// Send writes to a shard of another host, for `handle_stream`.
    Append {
        to: NodeName,
        shard: u8,
        frame: AppendFrame,
    },
    /// Answer such writes, for `handle_ack`.
    Ack { to: ReplyTo, ack: Ack },
    /// Tell a host that this one leaves the ring, for `handle_leaving`.
    Leaving { to: NodeName },
    /// Report the outcome of a write as unknown, because this host has stopped serving its slot, or too few hosts
    /// were in reach.
    Unknown { lsn: Lsn },
    /// Save these records for the operator. The slot has gone on without them.
    SetAside { records: Vec<Copied> },
    /// Remove some records of a slot, because enough other hosts have them. It recurs while any are left.
    Drop { slot: Slot },
}

/// The address at which the sender of a frame with many slots takes an answer about one of them.
pub(crate) fn about_slot(to: ReplyTo, slot: Slot) -> ReplyTo {
    let request = RequestId::of(
        to.request.shard(),
        to.request.tag(),
        slot.number(),
        NO_EXCHANGE,
    );
    ReplyTo { request, ..to }
}
