//! The effects of a shard. `runtime::shell` carries them out, and in simulations a simulated shell.

use std::time::Duration;

use proto::message::level::FormatLevel;
use proto::message::{ReplyTo, RequestId};
use proto::peer::NodeName;
use storage::wal::disk::DiskJob;

use super::mail::Parcel;
use crate::operators::AdminAnswer;
use crate::request::{Asker, Ticket};
use crate::values::Answers;

/// One effect. The shell matches every variant; it decides nothing.
#[derive(Debug)]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Effect {
    /// Send whole frames to a peer over this shard's own link, which the shell dials if there is
    /// none. If the link cannot be made or breaks, the shell calls `Core::handle_unreachable`.
    Send { to: NodeName, frames: Vec<u8> },
    /// End this shard's own link to a peer if the peer's kernel has not acknowledged what was sent
    /// for so long. It must not be delivered any more.
    EndIfStuck {
        peer: NodeName,
        /// The time since the peer was asked.
        silence: Duration,
    },
    /// Send whole frames on a link that this shard has accepted. If the link has ended, drop them.
    Reply { link: u64, frames: Vec<u8> },
    /// Answer requests that clients sent to this shard's own servers.
    Answers(Answers),
    /// The answer to a read that another shard serves has to wait for that shard's disk.
    Later(Ticket),
    /// Give a message of a broker to the subscribers on this shard.
    Push(Vec<u8>),
    /// Answer an operator.
    Admin { ticket: Ticket, answer: AdminAnswer },
    /// Put all mail of a turn into the mailbox of another shard. If there is no room, the shell
    /// returns the mail with `Core::handle_returned_parcel`.
    Mail { to: u8, parcel: Parcel },
    /// Carry out a job on the disk, in this shard's folder, and report its end to
    /// `Core::handle_disk`.
    Disk(DiskJob),
    /// Make the levels durable before any later effect is carried out: this one for format 3, and
    /// the other two of `Core::level`, and `Core::seconding`.
    /// If that fails, call `Core::handle_lost_log`.
    Level(FormatLevel),
    /// Close an accepted link whose peer broke the rules, after a `Refuse` message with this
    /// reason.
    Close {
        link: u64,
        /// Why, for the log and the peer.
        reason: String,
    },
}

/// A request of a client that waits until there is memory for its answer.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    /// Where the answer goes.
    pub asker: Asker,
    /// The length that the answer would have had.
    pub bytes: usize,
    pub(crate) number: RequestId,
}

/// A message about room to the shell that has the client.
#[derive(Clone, Copy, Debug)]
pub enum RoomEvent {
    /// A request needs a grant. An earlier grant for it has ended.
    Demand(Demand),
    /// A request joins a sequence again. Its grant ends, if it has one.
    Withdrawal(Asker),
}

impl RoomEvent {
    /// Where the answer to its request goes.
    #[must_use]
    pub const fn asker(&self) -> Asker {
        match *self {
            Self::Demand(Demand { asker, .. }) | Self::Withdrawal(asker) => asker,
        }
    }
}

const _: () = assert!(size_of::<ReplyTo>() <= 24);
// The compiler calls `memcpy` to move anything longer.
const _: () = assert!(size_of::<Effect>() <= 128);
