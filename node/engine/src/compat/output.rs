//! The released form of the effects of a core.

use std::time::Duration;

use proto::message::level::FormatLevel;
use proto::peer::NodeName;
use storage::wal::disk::DiskJob;

use super::mail::Parcel;
use crate::operators::AdminAnswer;
use crate::request::Ticket;
use crate::values::Answers;

/// One effect. The shell matches every variant; it decides nothing.
#[derive(Debug)]
pub enum Output {
    /// Send whole frames to a peer over this core's own link, which the shell dials if there is
    /// none. If the link cannot be made or breaks, the shell calls `Core::handle_unreachable`.
    Send {
        /// The peer.
        to: NodeName,
        /// One or more encoded frames.
        frames: Vec<u8>,
    },
    /// End this core's own link to a peer if the peer's kernel has not acknowledged what was sent
    /// for so long. It must not be delivered any more.
    EndIfStuck {
        /// The peer.
        peer: NodeName,
        /// The time since the peer was asked.
        silence: Duration,
    },
    /// Send whole frames on a link that this core has accepted. If the link has ended, drop them.
    Reply {
        /// The shell's number for the link.
        link: u64,
        /// One or more encoded frames.
        frames: Vec<u8>,
    },
    /// Answer requests that clients sent to this core's own servers.
    Answers(Answers),
    /// The answer to a read that another core serves has to wait for that core's disk.
    Later(Ticket),
    /// Give a message of a broker to the subscribers on this core.
    Push(Vec<u8>),
    /// Answer an operator.
    Admin {
        /// The request.
        ticket: Ticket,
        /// The answer.
        answer: AdminAnswer,
    },
    /// Put all mail of a turn into the mailbox of another core. If there is no room, the shell
    /// returns the mail with `Core::handle_undelivered`.
    Mail {
        /// The receiving core.
        to: u8,
        /// The mail.
        parcel: Parcel,
    },
    /// Carry out a job on the disk, in the folder of this core's shard, and report its end to
    /// `Core::handle_disk`.
    Disk(DiskJob),
    /// Make this level durable before any later output is carried out, and give it to
    /// `Core::restore_level` after a restart. If that fails, call `Core::handle_lost_log`.
    /// Store `Core::rank_level` with it, for `Core::restore_rank_level`: the output also comes when
    /// only that one has risen.
    Level(FormatLevel),
    /// Close an accepted link whose peer broke the rules, after a `Refuse` message with this
    /// reason.
    Close {
        /// The shell's number for the link.
        link: u64,
        /// Why, for the log and the peer.
        reason: String,
    },
}
