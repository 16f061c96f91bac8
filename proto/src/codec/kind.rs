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
//! ```
//!
//! Within one version of the protocol a number never gets another layout: a changed message gets a
//! new number. All numbers are below 256, and so different from those of the DHT API, 500 to 689.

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

/// The kind of a message.
#[inline]
#[must_use]
pub const fn of(message: &Message<'_>) -> u8 {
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
        Message::Answer(answer) => match answer {
            Answer::Stored(_) => STORED,
            Answer::Changed(_) => CHANGED,
            Answer::Value(_) => VALUE,
            Answer::Absent(_) => ABSENT,
            Answer::Owner(_) => LOOKUP_ANSWER,
            Answer::Failed(_) => FAILED,
        },
        Message::NotOwner => NOT_OWNER,
        Message::Late { .. } => LATE,
        Message::Lookup(_) => LOOKUP,
        Message::CopiesAsk(_) => COPIES_ASK,
        Message::CopiesReply(_) => COPIES_REPLY,
        Message::Leaving => LEAVING,
        Message::GetSummary => GET_SUMMARY,
        Message::Summary(_) => SUMMARY,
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
        COPIES_REPLY => "CopiesReply",
        LEAVING => "Leaving",
        GET_SUMMARY => "GetSummary",
        SUMMARY => "Summary",
        _ => "a message of unknown kind",
    }
}

/// Whether messages of this kind are requests on a key.
#[inline]
#[must_use]
pub const fn is_on_key(kind: u8) -> bool {
    matches!(kind, PUT | GET | DELETE | CHANGE)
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
