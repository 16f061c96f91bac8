//! The released form of the messages between the cores of one node.

use proto::frame::Header;
use proto::key::Key;
use proto::message::level::FormatLevel;
use proto::message::scan::{Page, Scan};
use proto::message::{Answer, ReplyTo, Request, RequestId, Role};
use proto::peer::NodeName;
use proto::slot::Slot;
pub use replication::SharedView;
use storage::store::prefetch_start;

use crate::cluster::clock::Verdict;
use crate::request::{Asker, Terms, Ticket};
use crate::values::{Answers, Span, Values};

/// All that a core has for another one at the end of a turn.
#[derive(Debug, Default)]
pub struct Parcel {
    /// The sending core.
    pub from: u8,
    /// Mail of all kinds, in its order.
    pub mail: Vec<Mail>,
    /// The values in `mail`.
    pub values: Values,
    /// GETs of the sending core's own servers, which come after the mail. They need less room here
    /// than as a [`Mail::Request`]: with many cores, most GETs travel this way.
    pub reads: Vec<(Ticket, Key, Slot)>,
    /// Answers to requests of the receiving core's own servers.
    pub answers: Answers,
}

impl Parcel {
    /// Begins to load the reads and answers from the cache of the sending core.
    pub fn prefetch(&self) {
        prefetch_start(&self.reads);
        self.answers.prefetch();
    }

    /// The number of mails, reads and answers.
    #[must_use]
    pub fn len(&self) -> usize {
        self.mail.len() + self.reads.len() + self.answers.len()
    }

    /// Whether there is nothing in it.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Mail from one core to another.
#[derive(Debug)]
pub enum Mail {
    /// A frame that arrived on a link of the sending core but concerns the receiving one.
    Frame {
        /// Where answers to it go.
        reply: ReplyTo,
        /// The name in the sender's certificate.
        from: NodeName,
        /// The role in the sender's certificate.
        role: Role,
        /// The frame's header.
        header: Header,
        /// The frame's body.
        body: Vec<u8>,
    },
    /// Frames for a link that the receiving core holds.
    Reply {
        /// The link on the receiving core.
        link: u64,
        /// One or more encoded frames.
        frames: Vec<u8>,
    },
    /// A request on a key of the receiving core.
    Request {
        /// Where the answer goes, and until when.
        terms: Terms,
        /// The request.
        request: Request<Span>,
    },
    /// The answer to a `Request` that came over a link, which the receiving core sends on.
    Answer {
        /// Where it goes.
        asker: Asker,
        /// The answer.
        answer: Answer<Span>,
    },
    /// The answer to a `Request` comes later, because it has to wait for the disk.
    Later(Ticket),
    /// A message of a broker for the subscribers on the receiving core.
    Push(Vec<u8>),
    /// The mailbox had no room for records of a stream, which belong to these slots.
    Missed(ReplyTo, proto::message::stream::Span, Vec<Slot>),
    /// A host that catches up passes its requests on to this node.
    Ward(NodeName),
    /// A host is about to leave the ring.
    Leaving(NodeName),
    /// The format level has risen.
    Level(FormatLevel),
    /// The time of the node, as core 0 has decided it.
    Clock(Verdict),
    /// The core in the id wants a page of the receiving core's keys.
    Scan(RequestId, Scan),
    /// The answer to `Scan`.
    Page(RequestId, Page),
    /// The routing view that core 0 publishes.
    View(SharedView),
    /// Close a link that the receiving core holds: its peer broke the rules.
    Close {
        /// The link on the receiving core.
        link: u64,
        /// Why, for the log and the peer.
        reason: String,
    },
}
