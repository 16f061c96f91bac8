//! The numbers of the kinds of messages, which frames have in their headers.
//!
//! ```text
//!   1  Hello           16  FindSuccessor     22  GetNeighbours     32  Put        48  Lookup
//!   2  Refuse          17  HopAck            23  Neighbours        33  Get        49  LookupAnswer
//!   3  Ping            18  Found             24  Notify            34  Delete
//!   4  Pong            19  LookupFailed      25  Join              35  Stored
//!   5  Done            20  NextHop           26  JoinAnswer        36  Value
//!   6  Failed          21  NextHopAnswer     27  Leave             37  Absent
//!                                                                  38  NotOwner
//!                                                                  39  Change
//!                                                                  40  Changed
//!                                                                  41  Late
//!
//!  64  CopiesAsk       65  CopiesReply       66  Leaving           67  GetSummary   68  Summary
//!
//! Only for peers that know format 3:
//!  80  Level           81  Scan              82  Page
//!  83  LabelledRequest 84  LabelledAsk       85  LabelledReply
//!  86  AskInTerm       87  GroupAsk          88  GroupReply
//!  90  GetClock        91  Clock             92  GetDoubt          93  AcceptLoss   94  Doubt
//! 104  Push           105  Evict
//!
//! Only for peers that take streams:
//!  96  Append          97  Ack
//!
//! Only for peers that take reports:
//! 106  Report
//!
//! Only for peers that take reports of hanging disks:
//! 119  HangReport
//!
//! Only for peers that take rounds:
//! 120  RoundProbe     121  RoundAnswer
//!
//! Only for peers that take rumours:
//! 107  Rumour         108  Tunnel           109  Slots
//!
//! Only in a ring with ranks:
//! 110 RankedAsk   111 RankedReply   112 RankedAppend   113 Probes   114 Confirmed
//!
//! Only for peers that know format 4:
//! 115  RankLevel
//!
//! Only for peers that take batches:
//! 116  Batch
//!
//! Only for peers that take request batches:
//! 123  Run
//!
//! Only for peers that know format 5:
//! 117  DeltaLevel     118  Chunk
//!
//! Only with `routing = kademlia`:
//! 100  FindNode       101  Nodes
//! ```
//!
//! Within one version of the protocol a number never gets another layout: a changed message gets a
//! new number. All numbers are below 256, and so different from those of the DHT API, 500 to 689.

use crate::label;
use crate::message::copies::{Ask, Copied, Reply};
use crate::message::{Action, Answer, Message, Role};

/// `Hello`.
pub const HELLO: u8 = 1;
/// `Refuse`.
pub const REFUSE: u8 = 2;
/// `Ping`.
pub const PING: u8 = 3;
/// `Pong`.
pub const PONG: u8 = 4;
/// `Done`.
pub const DONE: u8 = 5;
/// `Failed`.
pub const FAILED: u8 = 6;
/// `FindSuccessor`.
pub const FIND_SUCCESSOR: u8 = 16;
/// `HopAck`.
pub const HOP_ACK: u8 = 17;
/// `Found`.
pub const FOUND: u8 = 18;
/// `LookupFailed`.
pub const LOOKUP_FAILED: u8 = 19;
/// `NextHop`.
pub const NEXT_HOP: u8 = 20;
/// `NextHopAnswer`.
pub const NEXT_HOP_ANSWER: u8 = 21;
/// `GetNeighbours`.
pub const GET_NEIGHBOURS: u8 = 22;
/// `Neighbours`.
pub const NEIGHBOURS: u8 = 23;
/// `Notify`.
pub const NOTIFY: u8 = 24;
/// `Join`.
pub const JOIN: u8 = 25;
/// `JoinAnswer`.
pub const JOIN_ANSWER: u8 = 26;
/// `Leave`.
pub const LEAVE: u8 = 27;
/// `Put`.
pub const PUT: u8 = 32;
/// `Get`.
pub const GET: u8 = 33;
/// `Delete`.
pub const DELETE: u8 = 34;
/// `Stored`.
pub const STORED: u8 = 35;
/// `Value`.
pub const VALUE: u8 = 36;
/// `Absent`.
pub const ABSENT: u8 = 37;
/// `NotOwner`.
pub const NOT_OWNER: u8 = 38;
/// `Change`.
pub const CHANGE: u8 = 39;
/// `Changed`.
pub const CHANGED: u8 = 40;
/// `Late`.
pub const LATE: u8 = 41;
/// `Lookup`.
pub const LOOKUP: u8 = 48;
/// `LookupAnswer`.
pub const LOOKUP_ANSWER: u8 = 49;
/// `CopiesAsk`.
pub const COPIES_ASK: u8 = 64;
/// `CopiesReply`.
pub const COPIES_REPLY: u8 = 65;
/// `Leaving`.
pub const LEAVING: u8 = 66;
/// `GetSummary`.
pub const GET_SUMMARY: u8 = 67;
/// `Summary`.
pub const SUMMARY: u8 = 68;
/// `Level`.
pub const LEVEL: u8 = 80;
/// `Scan`.
pub const SCAN: u8 = 81;
/// `Page`.
pub const PAGE: u8 = 82;
/// `Request` with a name.
pub const LABELLED_REQUEST: u8 = 83;
/// `CopiesAsk` with names.
pub const LABELLED_ASK: u8 = 84;
/// `CopiesReply` with names.
pub const LABELLED_REPLY: u8 = 85;
/// `CopiesAsk` with a term.
pub const ASK_IN_TERM: u8 = 86;
/// `CopiesAsk` about a group.
pub const GROUP_ASK: u8 = 87;
/// `CopiesReply` about a group.
pub const GROUP_REPLY: u8 = 88;
/// `GetClock`.
pub const GET_CLOCK: u8 = 90;
/// `Clock`.
pub const CLOCK: u8 = 91;
/// `GetDoubt`.
pub const GET_DOUBT: u8 = 92;
/// `AcceptLoss`.
pub const ACCEPT_LOSS: u8 = 93;
/// `Doubt`.
pub const DOUBT: u8 = 94;
/// `Append`.
pub const APPEND: u8 = 96;
/// `Ack`.
pub const ACK: u8 = 97;
/// `FindNode`.
pub const FIND_NODE: u8 = 100;
/// `Nodes`.
pub const NODES: u8 = 101;

/// `Push`.
pub const PUSH: u8 = 104;
/// `Evict`.
pub const EVICT: u8 = 105;
/// `Report`, which [`super::decode_report`] reads.
pub const REPORT: u8 = 106;
/// `Rumour`, which [`super::decode_rumour`] reads.
pub const RUMOUR: u8 = 107;
/// `Tunnel`, which [`super::decode_tunnel`] reads.
pub const TUNNEL: u8 = 108;
/// Messages about many slots, which [`super::split_slots`] reads.
pub const SLOTS: u8 = 109;
/// A request about copies, with a rank: see [`super::encode_ranked`].
pub const RANKED_ASK: u8 = 110;
/// An answer about copies, with a rank.
pub const RANKED_REPLY: u8 = 111;
/// An `Append` whose records name the writes before them.
pub const RANKED_APPEND: u8 = 112;
/// [`crate::message::probe::Probes`].
pub const PROBES: u8 = 113;
/// [`crate::message::probe::Confirmed`].
pub const CONFIRMED: u8 = 114;
/// The rank level of a ring, which [`super::decode_rank_level`] reads.
pub const RANK_LEVEL: u8 = 115;
/// Requests on keys or their answers, which [`super::batch::frames`] reads.
pub const BATCH: u8 = 116;
/// The delta level of a ring. It has the body of [`RANK_LEVEL`].
pub const DELTA_LEVEL: u8 = 117;
/// A part of a long frame. Only the link sees it.
pub const CHUNK: u8 = 118;
/// The `Report` with which a node answers while its disk hangs.
pub const HANG_REPORT: u8 = 119;
/// [`crate::message::round::RoundProbe`].
pub const ROUND_PROBE: u8 = 120;
/// [`crate::message::round::RoundAnswer`].
pub const ROUND_ANSWER: u8 = 121;
/// Requests on keys, which [`super::request_batch::entries`] reads.
pub const REQUEST_BATCH: u8 = 123;

/// The kind of a message.
#[inline]
#[must_use]
pub const fn of(message: &Message<'_>) -> u8 {
    match message {
        Message::Request(request) if request.name.is_some() => LABELLED_REQUEST,
        Message::CopiesAsk(_) if has_label(message.records()) => LABELLED_ASK,
        Message::CopiesReply(_) if has_label(message.records()) => LABELLED_REPLY,
        _ => unlabelled(message),
    }
}

const fn has_label(mut records: &[Copied]) -> bool {
    while let [first, rest @ ..] = records
        && !label::is_needed(first.kind, first.name.is_some())
    {
        records = rest;
    }
    !records.is_empty()
}

/// The kind that a message has without its names.
#[inline]
pub(super) const fn unlabelled(message: &Message<'_>) -> u8 {
    match message {
        Message::Hello(_) => HELLO,
        Message::Refuse(_) => REFUSE,
        Message::Ping => PING,
        Message::Pong => PONG,
        Message::FindSuccessor(_) => FIND_SUCCESSOR,
        Message::HopAck => HOP_ACK,
        Message::Found(_) => FOUND,
        Message::LookupFailed(_) => LOOKUP_FAILED,
        Message::NextHop(_) => NEXT_HOP,
        Message::NextHopAnswer(_) => NEXT_HOP_ANSWER,
        Message::GetNeighbours(_) => GET_NEIGHBOURS,
        Message::Neighbours(_) => NEIGHBOURS,
        Message::Notify(_) => NOTIFY,
        Message::Join(_) => JOIN,
        Message::JoinAnswer(_) => JOIN_ANSWER,
        Message::Leave(_) => LEAVE,
        Message::Done => DONE,
        Message::Request(request) => match request.action {
            Action::Put { .. } => PUT,
            Action::Get => GET,
            Action::Delete { .. } => DELETE,
            Action::Change(_) => CHANGE,
        },
        Message::Answer(answer) => of_answer(answer),
        Message::NotOwner => NOT_OWNER,
        Message::Late { .. } => LATE,
        Message::Lookup(_) => LOOKUP,
        Message::CopiesAsk(Ask::InTerm(..)) => ASK_IN_TERM,
        Message::CopiesAsk(Ask::Group(_)) => GROUP_ASK,
        Message::CopiesReply(Reply::Group(_)) => GROUP_REPLY,
        Message::CopiesAsk(_) => COPIES_ASK,
        Message::CopiesReply(_) => COPIES_REPLY,
        Message::Leaving => LEAVING,
        Message::GetSummary => GET_SUMMARY,
        Message::Summary(_) => SUMMARY,
        Message::Level(_) => LEVEL,
        Message::Scan(_) => SCAN,
        Message::Page(_) => PAGE,
        Message::GetClock => GET_CLOCK,
        Message::Clock(_) => CLOCK,
        Message::GetDoubt => GET_DOUBT,
        Message::AcceptLoss => ACCEPT_LOSS,
        Message::Doubt(_) => DOUBT,
        Message::Append(append) if append.is_ranked => RANKED_APPEND,
        Message::Append(_) => APPEND,
        Message::Ack(_) => ACK,
        Message::FindNode(_) => FIND_NODE,
        Message::Nodes(_) => NODES,
        Message::Push(_) => PUSH,
        Message::Evict(_) => EVICT,
    }
}

#[inline]
pub(super) const fn of_answer(answer: &Answer<&[u8]>) -> u8 {
    match answer {
        Answer::Stored(_) => STORED,
        Answer::Changed(_) => CHANGED,
        Answer::Value(_) => VALUE,

        Answer::Absent(_) => ABSENT,
        Answer::Owner(_) => LOOKUP_ANSWER,
        Answer::Failed(_) => FAILED,
    }
}

/// The name of a kind for logs and refusals.
#[must_use]
pub const fn name(kind: u8) -> &'static str {
    match kind {
        HELLO => "Hello",
        REFUSE => "Refuse",
        PING => "Ping",
        PONG => "Pong",
        DONE => "Done",
        FAILED => "Failed",
        FIND_SUCCESSOR => "FindSuccessor",
        HOP_ACK => "HopAck",
        FOUND => "Found",
        LOOKUP_FAILED => "LookupFailed",
        NEXT_HOP => "NextHop",
        NEXT_HOP_ANSWER => "NextHopAnswer",
        GET_NEIGHBOURS => "GetNeighbours",
        NEIGHBOURS => "Neighbours",
        NOTIFY => "Notify",
        JOIN => "Join",
        JOIN_ANSWER => "JoinAnswer",
        LEAVE => "Leave",
        PUT => "Put",
        GET => "Get",
        DELETE => "Delete",
        STORED => "Stored",
        VALUE => "Value",
        ABSENT => "Absent",
        NOT_OWNER => "NotOwner",
        CHANGE => "Change",
        CHANGED => "Changed",
        LATE => "Late",
        LOOKUP => "Lookup",
        LOOKUP_ANSWER => "LookupAnswer",
        COPIES_ASK => "CopiesAsk",
        ASK_IN_TERM => "AskInTerm",
        GROUP_ASK => "GroupAsk",
        GROUP_REPLY => "GroupReply",
        COPIES_REPLY => "CopiesReply",
        LEAVING => "Leaving",
        GET_SUMMARY => "GetSummary",
        SUMMARY => "Summary",
        LEVEL => "Level",
        RANK_LEVEL => "RankLevel",
        DELTA_LEVEL => "DeltaLevel",
        CHUNK => "Chunk",
        BATCH => "Batch",
        REQUEST_BATCH => "Run",
        SCAN => "Scan",
        PAGE => "Page",
        GET_CLOCK => "GetClock",
        CLOCK => "Clock",
        GET_DOUBT => "GetDoubt",
        ACCEPT_LOSS => "AcceptLoss",
        DOUBT => "Doubt",
        APPEND => "Append",
        FIND_NODE => "FindNode",
        NODES => "Nodes",

        PUSH => "Push",
        EVICT => "Evict",
        REPORT => "Report",
        HANG_REPORT => "HangReport",
        RUMOUR => "Rumour",
        TUNNEL => "Tunnel",
        SLOTS => "Slots",
        RANKED_ASK => "RankedAsk",
        RANKED_REPLY => "RankedReply",
        RANKED_APPEND => "RankedAppend",
        PROBES => "Probes",
        CONFIRMED => "Confirmed",
        ROUND_PROBE => "RoundProbe",
        ROUND_ANSWER => "RoundAnswer",
        ACK => "Ack",
        LABELLED_REQUEST => "LabelledRequest",
        LABELLED_ASK => "LabelledAsk",
        LABELLED_REPLY => "LabelledReply",
        _ => "a message of unknown kind",
    }
}

/// Whether messages of this kind are requests on a key.
#[inline]
#[must_use]
pub const fn is_on_key(kind: u8) -> bool {
    matches!(kind, PUT | GET | DELETE | CHANGE | LABELLED_REQUEST)
}

/// Whether messages of this kind have names of keys. Nodes send them only in an upgraded ring.
#[inline]
#[must_use]
pub const fn is_labelled(kind: u8) -> bool {
    matches!(kind, LABELLED_REQUEST | LABELLED_ASK | LABELLED_REPLY)
}

/// Whether messages of this kind are requests about the copies of a slot.
#[must_use]
pub const fn is_on_copies(kind: u8) -> bool {
    matches!(
        kind,
        COPIES_ASK | LABELLED_ASK | ASK_IN_TERM | GROUP_ASK | APPEND
    ) || needs_ranks(kind)
}

/// Whether the receiver of such a request has to know that the ring keeps ranks.
#[must_use]
pub const fn needs_ranks(kind: u8) -> bool {
    matches!(kind, RANKED_ASK | RANKED_APPEND | PROBES | ROUND_PROBE)
}

/// Whether the receiver of such a request has to know that the ring is upgraded.
#[must_use]
pub const fn needs_upgrade(kind: u8) -> bool {
    is_labelled(kind)
        || matches!(kind, ASK_IN_TERM | GROUP_ASK | BATCH | REQUEST_BATCH)
        || needs_ranks(kind)
}

/// Whether a peer without format 3 would close its link at a message of this kind.
#[must_use]
pub const fn needs_format_3(kind: u8) -> bool {
    kind >= LEVEL
}

/// Whether a peer of this role may send this kind of message as a request. Nodes may send
/// everything, even what a later version may define.
#[inline]
#[must_use]
pub const fn allowed(role: Role, kind: u8) -> bool {
    match role {
        Role::Node => true,
        Role::Client => is_on_key(kind) || matches!(kind, PING | LOOKUP),
    }
}
