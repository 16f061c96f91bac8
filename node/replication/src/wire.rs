//! Translates the messages of replication into those of `proto`, and back, so that hosts of different releases
//! understand each other.
//!
//! Released messages cannot grow, so later requests travel as older ones with reserved numbers, and
//! ranks travel beside them. No other module knows these numbers.
//!
//! | message | form on the wire |
//! |---|---|
//! | `Ping`, `HasRoom`, `IsOverfull`, `InGroup` | a `Fetch` of no keys, which every release answers, with a reserved exchange id |
//! | `Store` of a repair | a `Store` with a reserved number in place of the write's |
//! | `CatchUp` without room | a `CatchUp` with a reserved digest |
//! | `Claim` that wants a rank | a `Claim` with any rank beside it |
//! | `Offer` without a hard state | `Spare` |
//! | a request with an owner's term | the request inside `InTerm` |
//!
//! `proto` keeps the released names: `member` is a virtual node, `Mark` a membership, and `level` means in sync.

use proto::key::KEY_BYTES;
use proto::message::copies::{Ask, Reply};
use proto::message::group::{GroupAsk, GroupReply, Holding, OwnerTerm};
use proto::message::stream::Streamed;
use proto::message::{ReplyTo, RequestId};
use proto::rank::Rank;
use proto::slot::Slot;
use storage::store::record::Record;

use crate::message::{Authority, CopyInfo, ExchangeId, Request, Response};

impl Request {
    /// Reads a request whose id has this exchange id.
    #[must_use]
    pub fn from_wire(exchange: u32, mut ask: Ask, rank: Option<Rank>) -> Self {
        let mut owner_term = None;
        while let Ask::InTerm(outer, inner) = ask {
            (owner_term, ask) = (Some(outer), *inner);
        }
        // A message has one rank beside it, whose meaning depends on the request.
        let (source, expected) = (rank, rank);
        let authority = |vnode| Authority {
            vnode,
            owner_term,
            expected,
        };
        match ask {
            Ask::Claim {
                member,
                clock,
                at_ms,
            } => Self::Claim {
                vnode: member,
                owner_term,
                clock,
                at_ms,
                wants_rank: rank.is_some(),
            },
            Ask::Store {
                member,
                number,
                records,
            } => Self::Store {
                authority: authority(member),
                write: write_of(number),
                records,
            },
            Ask::Compare {
                member,
                digest,
                at_ms,
            } => Self::Compare {
                authority: authority(member),
                digest,
                at_ms,
            },
            Ask::List { after, at_ms } => Self::List {
                after,
                at_ms,
                source,
            },
            Ask::Fetch { .. } if exchange == ROOM_EXCHANGE => Self::HasRoom,
            Ask::Fetch { .. } if exchange == OVERFULL_EXCHANGE => Self::IsOverfull,
            Ask::Fetch { .. } if exchange == GROUP_EXCHANGE => Self::InGroup,
            Ask::Fetch { .. } if exchange == PING_EXCHANGE => Self::Ping,
            Ask::Fetch { keys } => Self::Fetch { keys, source },
            Ask::Remind => Self::Remind,
            Ask::Spare {
                digest,
                at_ms,
                is_gone,
            } => Self::Offer {
                copy: CopyInfo::of_digest(digest),
                at_ms,
                is_gone,
            },
            Ask::Group(GroupAsk::Offer {
                holding,
                at_ms,
                is_gone,
            }) => Self::Offer {
                copy: with_hard_state(holding, rank),
                at_ms,
                is_gone,
            },
            Ask::Group(GroupAsk::Mark {
                mark: membership,
                clock,
                copy,
            }) => Self::Membership {
                membership,
                clock,
                copy,
                expected,
            },
            Ask::Group(GroupAsk::CatchUp {
                member,
                digest,
                at_ms,
                is_full,
            }) => Self::CatchUp {
                vnode: member,
                digest: (digest != NO_ROOM).then_some(digest),
                at_ms,
                is_full,
            },
            Ask::Group(GroupAsk::CompareRange {
                range,
                digest,
                at_ms,
            }) => Self::CompareRange {
                range,
                digest,
                at_ms,
                source,
            },
            Ask::Group(GroupAsk::Dismiss(term)) => Self::Dismiss(term),
            Ask::Group(GroupAsk::Floor(floor)) => Self::Floor(floor),
            Ask::InTerm(..) => unreachable!("the loop has removed all terms"),
        }
    }

    /// The form in which this request of an exchange travels. The number goes into the request id.
    #[must_use]
    pub fn into_wire(self, exchange: ExchangeId) -> (u32, Ask, Option<Rank>) {
        let exchange = match self {
            Self::Ping => PING_EXCHANGE,
            Self::HasRoom => ROOM_EXCHANGE,
            Self::IsOverfull => OVERFULL_EXCHANGE,
            Self::InGroup => GROUP_EXCHANGE,
            _ => exchange.unwrap_or(NO_EXCHANGE),
        };
        let (ask, rank) = match self {
            Self::Claim {
                vnode: member,
                owner_term,
                clock,
                at_ms,
                wants_rank,
            } => {
                let ask = Ask::Claim {
                    member,
                    clock,
                    at_ms,
                };
                (in_term(owner_term, ask), wants_rank.then(Rank::default))
            }
            Self::Store {
                authority,
                write,
                records,
            } => {
                let (member, number) = (authority.vnode, write.unwrap_or(PUSHED));
                let ask = Ask::Store {
                    member,
                    number,
                    records,
                };
                (in_term(authority.owner_term, ask), authority.expected)
            }
            Self::Compare {
                authority,
                digest,
                at_ms,
            } => {
                let ask = Ask::Compare {
                    member: authority.vnode,
                    digest,
                    at_ms,
                };
                (in_term(authority.owner_term, ask), authority.expected)
            }
            Self::CompareRange {
                range,
                digest,
                at_ms,
                source,
            } => (
                Ask::Group(GroupAsk::CompareRange {
                    range,
                    digest,
                    at_ms,
                }),
                source,
            ),
            Self::List {
                after,
                at_ms,
                source,
            } => (Ask::List { after, at_ms }, source),
            Self::Fetch { keys, source } => (Ask::Fetch { keys }, source),
            Self::Ping | Self::HasRoom | Self::IsOverfull | Self::InGroup => {
                (Ask::Fetch { keys: Vec::new() }, None)
            }
            Self::Remind => (Ask::Remind, None),
            Self::Offer {
                copy,
                at_ms,
                is_gone,
            } => {
                let (digest, holding) = (copy.holding.digest, copy.holding);
                let ask = match copy.has_hard_state {
                    true => Ask::Group(GroupAsk::Offer {
                        holding,
                        at_ms,
                        is_gone,
                    }),
                    false => Ask::Spare {
                        digest,
                        at_ms,
                        is_gone,
                    },
                };
                (ask, copy.rank)
            }
            Self::Membership {
                membership,
                clock,
                copy,
                expected,
            } => (
                Ask::Group(GroupAsk::Mark {
                    mark: membership,
                    clock,
                    copy,
                }),
                expected,
            ),
            Self::CatchUp {
                vnode: member,
                digest,
                at_ms,
                is_full,
            } => {
                let ask = GroupAsk::CatchUp {
                    member,
                    digest: digest.unwrap_or(NO_ROOM),
                    at_ms,
                    is_full,
                };
                (Ask::Group(ask), None)
            }
            Self::Dismiss(term) => (Ask::Group(GroupAsk::Dismiss(term)), None),
            Self::Floor(floor) => (Ask::Group(GroupAsk::Floor(floor)), None),
        };
        (exchange, ask, rank)
    }
}

impl Response {
    /// Reads an answer whose request id has this exchange id.
    #[must_use]
    pub fn from_wire(exchange: u32, reply: Reply, rank: Option<Rank>) -> (ExchangeId, Self) {
        let response = match reply {
            // This is first, because a no comes as `Failed` or `Fetched`, and must not count as a refusal of records.
            _ if exchange == ROOM_EXCHANGE => Self::Room(reply == YES),
            _ if exchange == OVERFULL_EXCHANGE => Self::Overfull(reply == YES),
            // `InGroup` follows each refusal of records, so a refusal of it must not count as one.
            _ if exchange == GROUP_EXCHANGE => Self::Fetched { records: vec![] },
            Reply::Fetched { .. } if exchange == PING_EXCHANGE => Self::Pong,
            Reply::Fetched { records } => Self::Fetched { records },
            Reply::Held { digest, clock } => Self::Held {
                copy: CopyInfo::of_digest(digest),
                clock,
            },
            Reply::Group(GroupReply::Held { holding, clock }) => Self::Held {
                copy: with_hard_state(holding, rank),
                clock,
            },
            Reply::Follows { host } => Self::Follows { host },
            Reply::Elsewhere { host } => Self::Elsewhere { host },
            Reply::Failed => Self::Failed,
            Reply::Stored { number } => Self::Stored {
                write: write_of(number),
            },
            Reply::Compared { is_same } => Self::Compared { is_same, rank },
            Reply::Listed { entries, is_last } => Self::Listed { entries, is_last },
            Reply::Release => Self::Release,
            Reply::Keep {
                is_serving,
                has_all,
                are_level,
            } => Self::Keep {
                is_serving,
                has_all,
                are_in_sync: are_level,
            },
            Reply::Group(GroupReply::Outdated(term)) => Self::Outdated(term),
            Reply::Group(GroupReply::Marked(term, step, copy)) => {
                Self::MembershipLogged(term, step, copy)
            }
            Reply::Group(GroupReply::Dismissed(term)) => Self::Dismissed(term),
            Reply::Group(GroupReply::Progress(term, progress)) => Self::Progress(term, progress),
            Reply::Group(GroupReply::Floor(floor)) => Self::Floor(floor),
        };
        ((exchange != NO_EXCHANGE).then_some(exchange), response)
    }

    /// The form in which this answer travels.
    #[must_use]
    pub fn into_wire(self) -> (Reply, Option<Rank>) {
        let rank = match &self {
            Self::Held { copy, .. } => copy.rank,
            Self::Compared { rank, .. } => *rank,
            _ => None,
        };
        let reply = match self {
            Self::Held { copy, clock } if copy.has_hard_state => {
                let holding = copy.holding;
                Reply::Group(GroupReply::Held { holding, clock })
            }
            Self::Held { copy, clock } => Reply::Held {
                digest: copy.holding.digest,
                clock,
            },
            Self::Follows { host } => Reply::Follows { host },
            Self::Elsewhere { host } => Reply::Elsewhere { host },
            Self::Failed | Self::Room(false) => Reply::Failed,
            Self::Room(true) | Self::Overfull(true) => YES,
            Self::Pong | Self::Overfull(false) => Reply::Fetched { records: vec![] },
            Self::Fetched { records } => Reply::Fetched { records },
            Self::Stored { write } => Reply::Stored {
                number: write.unwrap_or(PUSHED),
            },
            Self::Compared { is_same, .. } => Reply::Compared { is_same },
            Self::Listed { entries, is_last } => Reply::Listed { entries, is_last },
            Self::Release => Reply::Release,
            Self::Keep {
                is_serving,
                has_all,
                are_in_sync,
            } => Reply::Keep {
                is_serving,
                has_all,
                are_level: are_in_sync,
            },
            Self::Outdated(term) => Reply::Group(GroupReply::Outdated(term)),
            Self::MembershipLogged(term, step, copy) => {
                Reply::Group(GroupReply::Marked(term, step, copy))
            }
            Self::Dismissed(term) => Reply::Group(GroupReply::Dismissed(term)),
            Self::Progress(term, progress) => Reply::Group(GroupReply::Progress(term, progress)),
            Self::Floor(floor) => Reply::Group(GroupReply::Floor(floor)),
        };
        (reply, rank)
    }
}

/// The address at which the sender of a frame with many slots takes an answer about one of them.
pub(crate) fn about_slot(to: ReplyTo, slot: Slot) -> ReplyTo {
    readdress(to, slot, NO_EXCHANGE)
}

/// The address at which that sender takes [`Response::Overfull`] without having asked.
pub(crate) fn about_memory(to: ReplyTo, slot: Slot) -> ReplyTo {
    readdress(to, slot, OVERFULL_EXCHANGE)
}

fn readdress(to: ReplyTo, slot: Slot, exchange: u32) -> ReplyTo {
    let request = RequestId::of(to.request.core(), to.request.tag(), slot.number(), exchange);
    ReplyTo { request, ..to }
}

/// The record that came in a stream.
pub(crate) const fn unstreamed<'a>(record: &Streamed<'a>) -> Record<'a> {
    Record {
        key: record.entry.key,
        version: record.entry.version,
        expiry_ms: record.expiry_ms,
        end_ms: record.entry.end_ms,
        value: record.value,
        name: record.name,
        kind: record.kind,
    }
}

/// The approximate bytes of a record in a message, by which a repair limits its messages and its rate.
pub(crate) fn size(record: &Record<'_>) -> usize {
    record.content_bytes() + RECORD_BYTES
}

fn in_term(owner_term: Option<OwnerTerm>, ask: Ask) -> Ask {
    match owner_term {
        Some(owner_term) => Ask::InTerm(owner_term, Box::new(ask)),
        None => ask,
    }
}

fn write_of(number: u64) -> Option<u64> {
    (number != PUSHED).then_some(number)
}

const fn with_hard_state(holding: Box<Holding>, rank: Option<Rank>) -> CopyInfo {
    CopyInfo {
        holding,
        has_hard_state: true,
        rank,
    }
}

/// The exchange id of a message that has none. Offers have lower even exchange ids, and sessions odd ones.
pub const NO_EXCHANGE: u32 = u32::MAX - 1;
const PING_EXCHANGE: u32 = u32::MAX - 3;
const ROOM_EXCHANGE: u32 = u32::MAX - 5;
const OVERFULL_EXCHANGE: u32 = u32::MAX - 7;
const GROUP_EXCHANGE: u32 = u32::MAX - 9;
/// The yes to `HasRoom` and `IsOverfull`, which no `Fetch` gets otherwise. A release that does not know the question
/// answers `Fetched`, which means no. It ignores this yes, because it has no session with such an id.
const YES: Reply = Reply::Compared { is_same: true };
/// The number of a `Store` with the records of a repair.
const PUSHED: u64 = 0;
/// The digest of a host that declines a slot, because it is full, hangs or is on probation.
const NO_ROOM: u64 = u64::MAX;
/// Bytes of a record in a message besides its value.
const RECORD_BYTES: usize = KEY_BYTES + 40;
