//! The messages between nodes and native clients, as parsed values.
//!
//! `codec` parses each [`Message`] once, when it arrives. It checks all lengths and recomputes the
//! ids of peers; a value stays borrowed from the receive buffer. The bytes of a message are defined
//! in `wire` (rkyv), the frame around them in `frame`. Messages of the ring have the names that the
//! Chord papers use.

mod change;
pub mod copies;
mod data;
pub mod group;
pub mod health;
pub mod level;
pub mod peers;
pub mod report;
pub mod round;
pub mod run;
pub mod scan;
pub mod stream;
mod summary;

pub use self::change::{Change, Changed, Condition, Edit, Expiry, Returned};
pub use self::data::{
    Action, Answer, Failed, FailureCode, Lookup, LookupAnswer, LookupMode, Request, Route, Stored,
    Value,
};
pub use self::summary::{LATENCY_BOUNDS_US, Summary};
use crate::copy_rules::CopyRules;
use crate::id::{Id, IdArc};
use crate::peer::{NodeName, Peer, RingParams};

/// Pairs an answer with its request on one link. The requester chooses it, and the receiver only
/// repeats it in the answer.
///
/// A node encodes in it which part of the node waits for the answer, so that it needs no table to
/// deliver one: bits 56–63 are the shard, 48–55 the part of the engine (`tag`), 32–47 the instance
/// (virtual node), 0–31 the sequence number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct RequestId(pub u64);

impl RequestId {
    /// The id with these parts.
    #[must_use]
    pub fn of(shard: u8, tag: u8, instance: u16, sequence: u32) -> Self {
        let high = u64::from(shard) << 56 | u64::from(tag) << 48;
        Self(high | u64::from(instance) << 32 | u64::from(sequence))
    }

    /// The shard that sent the request.
    #[must_use]
    pub const fn shard(self) -> u8 {
        self.0.to_be_bytes()[0]
    }

    /// The part of the engine that sent the request.
    #[must_use]
    pub const fn tag(self) -> u8 {
        self.0.to_be_bytes()[1]
    }

    /// The instance of that part: the index of the virtual node.
    #[must_use]
    pub const fn instance(self) -> u16 {
        (self.0 >> 32) as u16
    }

    /// The sequence number: the low 32 bits.
    #[must_use]
    pub const fn sequence(self) -> u32 {
        self.0 as u32
    }
}

/// Issues the request ids of one state machine. The sequence number wraps after 2^32 requests.
#[derive(Clone, Debug)]
pub struct RequestIds {
    prefix: u64,
    sequence: u32,
}

impl RequestIds {
    /// Issues ids for instance `instance` of the engine's part `tag` on shard `shard`.
    #[must_use]
    pub fn new(shard: u8, tag: u8, instance: u16) -> Self {
        Self {
            prefix: RequestId::of(shard, tag, instance, 0).0,
            sequence: 0,
        }
    }

    /// Continues after `sequence` instead of 0. A lookup is not answered over the link it was sent
    /// on, so its answer may arrive after this node has restarted. The new process must therefore
    /// not begin with the same numbers as the old one.
    #[must_use]
    pub const fn starting_after(mut self, sequence: u32) -> Self {
        self.sequence = sequence;
        self
    }

    /// The shard that these ids belong to.
    #[must_use]
    pub const fn shard(&self) -> u8 {
        RequestId(self.prefix).shard()
    }

    /// The next id.
    pub fn issue(&mut self) -> RequestId {
        self.sequence = self.sequence.wrapping_add(1);
        RequestId(self.prefix | u64::from(self.sequence))
    }
}

/// The address for the answer to a received request: shard, link and request id. Only the shell,
/// which owns the sockets, interprets `link`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ReplyTo {
    /// The shard that holds the link.
    pub shard: u8,
    /// The shell's number for the link on that shard.
    pub link: u64,
    /// The id that the requester chose.
    pub request: RequestId,
}

/// A message. Each variant says who sends it and which message answers it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message<'a> {
    /// First message of both sides of a link.
    Hello(Hello),
    /// The sender refuses the link, or the last message it received, and closes the link.
    Refuse(Refuse),
    /// Checks that the receiver answers. Answered by `Pong`.
    Ping,
    /// Answer to `Ping`.
    Pong,
    /// Replica to owner: the answer to the records of a stream, which [`crate::codec::AppendFrame`] carries.
    Ack(stream::Ack),
    /// Node to node: find the owner of a position, recursively. Answered on the same link by
    /// `HopAck` as soon as the receiver takes the lookup over. The origin gets `Found` or
    /// `LookupFailed`.
    FindSuccessor(FindSuccessor),
    /// Answer to `FindSuccessor`: the receiver has taken the lookup over.
    HopAck,
    /// Owner to origin, one way: the end of a recursive lookup.
    Found(Found),
    /// Any hop to origin, one way: the recursive lookup cannot go on.
    LookupFailed(LookupFailed),
    /// Node to node: one step of an iterative lookup. Answered by `NextHopAnswer`.
    NextHop(NextHop),
    /// Answer to `NextHop`.
    NextHopAnswer(NextHopAnswer),
    /// Node to node: the contacts closest to a position by XOR. Answered by `Nodes`.
    FindNode(Id),
    /// Answer to `FindNode`, the closest first.
    Nodes(Vec<Peer>),
    /// A broker's message for the subscribers on the shard that the request id names as its instance. It gets no answer.
    Push(&'a [u8]),
    /// A holder is short of memory. The instance in the request id is a slot of the shard that has to evict. It gets no answer.
    Evict(stream::Evict),
    /// Node to node: predecessor and successor list of a virtual node. Answered by `Neighbours`, or
    /// by `Answer` with a failure if the node has no such member in the ring.
    GetNeighbours(GetNeighbours),
    /// Answer to `GetNeighbours`.
    Neighbours(Neighbours),
    /// Node to node, one way: `candidate` may be the predecessor of virtual node `vnode`.
    Notify(Notify),
    /// Node to node: `joiner` asks its future predecessor for its place in the ring. Answered by
    /// `JoinAnswer`.
    Join(Join),
    /// Answer to `Join`.
    JoinAnswer(JoinAnswer),
    /// Node to node: `leaver` leaves the ring on purpose. Answered by `Done`.
    Leave(Leave),
    /// Answer to a request that returns nothing.
    Done,
    /// Client to gateway, or gateway to owner: read or write a key. Answered by `Answer`, or by
    /// `NotOwner` to a node.
    Request(Request<&'a [u8]>),
    /// Client to gateway: the owner of a position, and the way there. Answered by `Answer`.
    Lookup(Lookup),
    /// Answer to `Request` and `Lookup`. Nodes also answer other requests with it, if these fail.
    Answer(Answer<&'a [u8]>),
    /// The receiver does not own the key.
    NotOwner,
    /// Answer to a write that was read after its time limit (see `WriteId`). Nothing was applied.
    Late(Late),
    /// Node to node: a request about the copies of a slot. Answered by `CopiesResponse`.
    Copies(Box<copies::Request>),
    /// Answer to `Copies`.
    CopiesResponse(copies::Response),
    /// Node to node: `Copies` for many slots.
    Run(Box<run::Run<Box<copies::Request>>>),
    /// `CopiesResponse` for many slots.
    RunAnswers(Box<run::Run<copies::Response>>),
    /// Owner to replica: the slots that still have the owner's terms. Answered by `RoundAnswer`.
    RoundProbe(round::RoundProbe),
    /// Answer to `RoundProbe`.
    RoundAnswer(round::RoundAnswer),
    /// Owner to replica: the terms of some slots. Answered by `Confirmed`.
    Probes(round::Probes),
    /// Answer to `Probes`.
    Confirmed(round::Confirmed),
    /// Node to node: news about a host. Answered by `Rumour` if it is a suspicion.
    Rumour(peers::Rumour),
    /// Node to node: frames on their way through a third node, or their answers.
    Tunnel(peers::Tunnel<'a>),
    /// Node to node: the sender's report. Answered by `Report`.
    Report(report::Report),
    /// Node to node: the sender is about to leave the ring. It serves nothing any more, but still
    /// hands over its records. Answered by `Done`.
    Leaving,
    /// Node to node: the state and the load of a shard, for operators. The instance in the request
    /// id is the shard. Answered by `Summary`.
    GetSummary,
    /// Answer to `GetSummary`.
    Summary(Box<Summary>),
    /// Node to node: the sender's level. Answered by `Level`.
    Level(level::LevelReport),
    /// Node to node: list or count keys. Answered by `Page`.
    Scan(scan::Scan),
    /// Answer to `Scan`.
    Page(scan::Page),
    /// Node to node: the receiver's time. Answered by `Clock`.
    GetClock,
    /// Answer to `GetClock`.
    Clock(health::ClockReading),
    /// Node to node: the slots in doubt of the shard that is the instance in the request id.
    /// Answered by `Doubt`.
    GetDoubt,
    /// Like `GetDoubt`, but the shard also stops waiting for the missing hosts.
    AcceptLoss,
    /// Answer to `GetDoubt` and `AcceptLoss`.
    Doubt(health::Doubt),
}

impl Message<'_> {
    /// Removes the names of keys, for a ring that does not write format 3.
    pub fn remove_names(&mut self) {
        let records = match self {
            Self::Request(request) => return request.name = None,
            Self::Copies(request) => request.records_mut(),
            Self::CopiesResponse(response) => response.records_mut(),
            _ => return,
        };
        for record in records {
            (record.name, record.kind) = Default::default();
        }
    }
}

/// The first message of each side of a link: who it is and which ring it belongs to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hello {
    /// The sender's role; must be the one in its certificate.
    pub role: Role,
    /// The name that the sender advertises; must be the one in its certificate.
    pub name: NodeName,
    /// The ring's parameters. Between two nodes all of them must be equal; if one side is a client,
    /// only the ring's name is compared.
    pub params: RingParams,
    /// The settings of the sender's copies. Nodes warn of differences.
    pub copies: CopyRules,
    /// The abilities and settings of the sender: see [`crate::features`]. Unknown bits are ignored.
    pub features: u64,
}

/// The answer to a write that was read after its time limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Late {
    /// The receiver's clock, in milliseconds since 1970.
    pub at_ms: u64,
}

/// The role that a certificate gives its holder.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Role {
    /// A member of the ring: may send every message.
    Node,
    /// A client: may send `Ping`, `Request` and `Lookup`.
    Client,
}

/// The reason why a link or a message is refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refuse {
    /// One sentence for the operator of the other side, at most 512 bytes.
    pub reason: String,
}

/// A recursive lookup on its way to the owner.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FindSuccessor {
    /// The position looked for.
    pub target: Id,
    /// The origin of the lookup, which gets the answer.
    pub origin: Peer,
    /// The origin's number for this lookup; comes back in `Found` or `LookupFailed`.
    pub lookup: RequestId,
    /// Nodes contacted so far other than the origin, this receiver included.
    pub hops: u16,
    /// Nodes found dead on the way and skipped.
    pub timeouts: u16,
    /// The members passed so far, if the origin asked for a trace.
    pub path: Option<Vec<Peer>>,
}

/// The owner's answer to the origin of a recursive lookup. Without a lookup, it tells that the arc has shrunk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Found {
    /// The origin's number for the lookup.
    pub lookup: RequestId,
    /// The member that owns the position: the sender.
    pub owner: Peer,
    /// The predecessor of the owner: with it, the arc `(predecessor, owner]`. `None` in a ring of
    /// one.
    pub predecessor: Option<Peer>,
    /// Nodes contacted other than the origin, the owner included (`rpcs` in reports). `forwards` is
    /// one less, or zero if the origin itself owns the position.
    pub hops: u16,
    /// Nodes found dead on the way and skipped.
    pub timeouts: u16,
    /// The members passed, the owner last, if the origin asked for a trace.
    pub path: Option<Vec<Peer>>,
}

impl Found {
    /// The owner's arc.
    #[must_use]
    pub fn arc(&self) -> IdArc {
        let upto = self.owner.id();
        IdArc::new(self.predecessor.as_ref().map_or(upto, Peer::id), upto)
    }
}

/// A hop tells the origin that the lookup cannot continue.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LookupFailed {
    /// The origin's number for the lookup.
    pub lookup: RequestId,
    /// The reason for the failure.
    pub reason: LookupFailure,
    /// The nodes that this attempt has contacted.
    pub hops: u8,
    /// The nodes that it has found dead.
    pub timeouts: u8,
}

/// Why a lookup ended without an owner.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum LookupFailure {
    /// The lookup took more than 2·log2 N + s hops.
    HopLimit,
    /// A hop knows no live member to forward to.
    NoRoute,
    /// The deadline passed at the origin.
    Deadline,
    /// The node is not a member of a ring (still joining, or leaving).
    NotMember,
}

/// One step of an iterative lookup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NextHop {
    /// The position looked for.
    pub target: Id,
    /// Members that did not answer the origin. The answer does not name them.
    pub avoid: Vec<Peer>,
}

/// The answer to one step of an iterative lookup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NextHopAnswer {
    /// The answering node owns the position.
    Owner {
        /// The member that owns it.
        owner: Peer,
        /// Its predecessor; `None` in a ring of one.
        predecessor: Option<Peer>,
    },
    /// Ask one of these next, best first.
    Closer(Vec<Peer>),
}

/// Asks for the neighbours of a virtual node of the receiver.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GetNeighbours {
    /// Index of the virtual node.
    pub vnode: u16,
}

/// Predecessor and successor list of a member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Neighbours {
    /// The member itself.
    pub member: Peer,
    /// Its predecessor, when it has one.
    pub predecessor: Option<Peer>,
    /// Its successor list, nearest first; empty in a ring of one.
    pub successors: Vec<Peer>,
    /// The port of its host for clients of Redis Cluster; 0 if it has none for other hosts.
    pub cluster_port: u16,
}

/// Tells a member that `candidate` may be its predecessor.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Notify {
    /// Index of the receiver's virtual node.
    pub vnode: u16,
    /// The possible predecessor: a virtual node of the sender.
    pub candidate: Peer,
}

/// `joiner` asks to join right behind a virtual node of the receiver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Join {
    /// Index of the receiver's virtual node that should become the predecessor.
    pub vnode: u16,
    /// The joining member: a virtual node of the sender.
    pub joiner: Peer,
}

/// Answer to `Join`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum JoinAnswer {
    /// The joiner's place is right behind the answering member.
    Accepted {
        /// The answering member, which becomes the joiner's predecessor.
        predecessor: Peer,
        /// Its successor list; empty when it was alone.
        successors: Vec<Peer>,
    },
    /// The joiner's place is elsewhere by now: it has to look itself up again.
    Moved,
}

/// A member leaves and passes its pointers on to its neighbours.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Leave {
    /// Index of the receiver's virtual node.
    pub vnode: u16,
    /// The leaving member: a virtual node of the sender.
    pub leaver: Peer,
    /// Its predecessor.
    pub predecessor: Option<Peer>,
    /// Its successor list.
    pub successors: Vec<Peer>,
}
