//! The table of all kinds of frames. A frame has the number of its kind in its header.
//!
//! A number never gets another layout: a changed message gets a new one. All numbers are below 256, and so
//! different from those of the DHT API, 500 to 689.

use super::DecodeError;
use super::body::{Body, Layout, Varied};
use crate::message::{Message, Role};

/// Makes a constant for each kind, and the functions that lead from a message to its kind and its bytes, and back.
macro_rules! kinds {
    (
        empty { $($empty_number:literal $empty_kind:ident $empty:ident,)* }
        plain { $($plain_number:literal $plain_kind:ident $plain:ident,)* }
        varied { $($varied:ident { $($number:literal $kind:ident $name:ident,)* })* }
        in_place { $($raw_number:literal $raw_kind:ident $raw:ident,)* }
    ) => {
        $(
            #[doc = concat!("[`Message::", stringify!($empty), "`].")]
            pub const $empty_kind: u8 = $empty_number;
        )*
        $(
            #[doc = concat!("[`Message::", stringify!($plain), "`].")]
            pub const $plain_kind: u8 = $plain_number;
        )*
        $($(
            #[doc = concat!("A form of [`Message::", stringify!($varied), "`].")]
            pub const $kind: u8 = $number;
        )*)*
        $(
            /// A frame with many parts, which the receiver reads in place.
            pub const $raw_kind: u8 = $raw_number;
        )*

        /// The name of a kind, for logs and refusals.
        #[must_use]
        pub const fn name(kind: u8) -> &'static str {
            match kind {
                $($empty_kind => stringify!($empty),)*
                $($plain_kind => stringify!($plain),)*
                $($($kind => stringify!($name),)*)*
                $($raw_kind => stringify!($raw),)*
                _ => "a message of unknown kind",
            }
        }

        /// The kind of a message.
        #[inline]
        #[must_use]
        pub fn of(message: &Message<'_>) -> u8 {
            match message {
                $(Message::$empty => $empty_kind,)*
                $(Message::$plain(_) => $plain_kind,)*
                $(Message::$varied(it) => it.kind(),)*
            }
        }

        #[inline]
        pub(super) fn write_body(out: &mut Vec<u8>, message: &Message<'_>) {
            match message {
                $(Message::$empty => {})*
                $(Message::$plain(it) => it.write(out),)*
                $(Message::$varied(it) => it.write(out),)*
            }
        }

        pub(super) fn read_body<'a>(body: &Body<'_, 'a>) -> Result<Message<'a>, DecodeError> {
            match body.kind {
                $($empty_kind => body.empty().map(|()| Message::$empty),)*
                $($plain_kind => Layout::read(body).map(Message::$plain),)*
                $($($kind)|* => Layout::read(body).map(Message::$varied),)*
                kind => Err(DecodeError::UnknownKind { kind }),
            }
        }
    };
}

kinds! {
    // The variants of `Message` without a body.
    empty {
          3 PING             Ping,
          4 PONG             Pong,
          5 DONE             Done,
         17 HOP_ACK          HopAck,
         38 NOT_OWNER        NotOwner,
         66 LEAVING          Leaving,
         67 GET_SUMMARY      GetSummary,
         90 GET_CLOCK        GetClock,
         92 GET_DOUBT        GetDoubt,
         93 ACCEPT_LOSS      AcceptLoss,
    }
    // The variants whose content has one `Layout`.
    plain {
          1 HELLO            Hello,
          2 REFUSE           Refuse,
         16 FIND_SUCCESSOR   FindSuccessor,
         18 FOUND            Found,
         19 LOOKUP_FAILED    LookupFailed,
         20 NEXT_HOP         NextHop,
         21 NEXT_HOP_ANSWER  NextHopAnswer,
         22 GET_NEIGHBOURS   GetNeighbours,
         23 NEIGHBOURS       Neighbours,
         24 NOTIFY           Notify,
         25 JOIN             Join,
         26 JOIN_ANSWER      JoinAnswer,
         27 LEAVE            Leave,
         41 LATE             Late,
         48 LOOKUP           Lookup,
         68 SUMMARY          Summary,
         81 SCAN             Scan,
         82 PAGE             Page,
         91 CLOCK            Clock,
         94 DOUBT            Doubt,
         97 ACK              Ack,
        100 FIND_NODE        FindNode,
        101 NODES            Nodes,
        104 PUSH             Push,
        105 EVICT            Evict,
        107 RUMOUR           Rumour,
        108 TUNNEL           Tunnel,
        113 PROBES           Probes,
        114 CONFIRMED        Confirmed,
        120 ROUND_PROBE      RoundProbe,
        126 RUN              Run,
        127 RUN_ANSWERS      RunAnswers,
    }
    // The variants whose content chooses among several kinds.
    varied {
        Request {
             32 PUT              Put,
             33 GET              Get,
             34 DELETE           Delete,
             39 CHANGE           Change,
             83 LABELLED_REQUEST LabelledRequest,
        }
        Answer {
              6 FAILED           Failed,
             35 STORED           Stored,
             36 VALUE            Value,
             37 ABSENT           Absent,
             40 CHANGED          Changed,
             49 LOOKUP_ANSWER    LookupAnswer,
        }
        Copies {
             64 COPIES_ASK       CopiesAsk,
             84 LABELLED_ASK     LabelledAsk,
             86 ASK_IN_TERM      AskInTerm,
             87 GROUP_ASK        GroupAsk,
            110 RANKED_ASK       RankedAsk,
        }
        CopiesResponse {
             65 COPIES_REPLY     CopiesReply,
             85 LABELLED_REPLY   LabelledReply,
             88 GROUP_REPLY      GroupReply,
            111 RANKED_REPLY     RankedReply,
        }
        Level {
             80 LEVEL            Level,
            115 RANK_LEVEL       RankLevel,
            117 DELTA_LEVEL      DeltaLevel,
        }
        Report {
            106 REPORT           Report,
            119 HANG_REPORT      HangReport,
        }
        RoundAnswer {
            121 ROUND_ANSWER     RoundAnswer,
            125 VOTER_ANSWER     VoterAnswer,
        }
    }
    // The frames that are no `Message`: see `stream`, `slots`, `batch`, `request_batch` and `link::chunks`.
    in_place {
         96 APPEND           Append,
        109 SLOTS            Slots,
        112 RANKED_APPEND    RankedAppend,
        116 BATCH            Batch,
        118 CHUNK            Chunk,
        123 REQUEST_BATCH    RequestBatch,
        124 VOTED_BATCH      VotedBatch,
    }
}

/// Whether messages of this kind are requests on a key.
#[inline]
#[must_use]
pub const fn is_on_key(kind: u8) -> bool {
    matches!(kind, PUT | GET | DELETE | CHANGE | LABELLED_REQUEST)
}

/// Whether frames of this kind are request batches, with or without a vote.
#[inline]
#[must_use]
pub const fn is_request_batch(kind: u8) -> bool {
    matches!(kind, REQUEST_BATCH | VOTED_BATCH)
}

/// Whether messages of this kind have names of keys. Nodes send them only in an upgraded ring.
#[inline]
#[must_use]
pub(crate) const fn is_labelled(kind: u8) -> bool {
    matches!(kind, LABELLED_REQUEST | LABELLED_ASK | LABELLED_REPLY)
}

/// Whether messages of this kind are requests about the copies of a slot.
#[must_use]
pub const fn is_on_copies(kind: u8) -> bool {
    matches!(
        kind,
        COPIES_ASK | LABELLED_ASK | ASK_IN_TERM | GROUP_ASK | APPEND | RUN
    ) || needs_ranks(kind)
}

/// Whether the receiver of such a request has to know that the ring keeps ranks.
#[must_use]
const fn needs_ranks(kind: u8) -> bool {
    matches!(kind, RANKED_ASK | RANKED_APPEND | PROBES | ROUND_PROBE)
}

/// Whether the receiver of such a request has to know that the ring is upgraded.
#[must_use]
pub const fn needs_upgrade(kind: u8) -> bool {
    is_labelled(kind)
        || is_request_batch(kind)
        || matches!(kind, ASK_IN_TERM | GROUP_ASK | RUN)
        || needs_ranks(kind)
}

/// Whether a peer of this role may send this kind of message as a request. Nodes may send every kind.
#[inline]
#[must_use]
pub const fn allowed(role: Role, kind: u8) -> bool {
    match role {
        Role::Node => true,
        Role::Client => is_on_key(kind) || matches!(kind, PING | LOOKUP),
    }
}
