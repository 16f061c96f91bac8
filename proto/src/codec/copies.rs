//! The layouts of the messages about the copies of a slot. A body has the parts that its message needs, in this
//! order. The kind of the frame names the first one:
//!
//! | part | kinds | bytes |
//! |---|---|---|
//! | a rank | `RankedAsk`, `RankedReply` | [`Rank::to_bytes`], and the kind of the rest |
//! | names and types of records | `LabelledAsk`, `LabelledReply` | see [`labelled`] |
//! | the owner's term | `AskInTerm` | `wire::OwnerTerm`, before a `CopiesAsk` |
//! | the variant | `CopiesAsk`, `GroupAsk`, `CopiesReply`, `GroupReply` | the enum of that name in `wire` |
//!
//! The enums in `wire` cannot grow, so some messages have reserved numbers, which no other module knows:
//!
//! | message | form |
//! |---|---|
//! | `Ping`, `HasRoom`, `IsOverfull`, `InGroup` | a `Fetch` of no keys, whose request id has a reserved exchange id |
//! | `Store` of a repair | a reserved number in place of the write's |
//! | `CatchUp` without room | a reserved digest |
//! | `Claim` that wants a rank | any rank before it |

pub(super) mod records;
mod request;
mod response;
pub(super) mod terms;

use super::body::Body;
use super::labelled::{self, Label};
use crate::label;
use crate::message::copies::{Copied, NO_EXCHANGE, Request, Response};
use crate::message::{Message, RequestId};
use crate::rank::Rank;

/// The id under which a message travels.
#[inline]
pub(super) fn id_of(message: &Message<'_>, id: RequestId) -> RequestId {
    let exchange = match message {
        Message::Copies(request) => match **request {
            Request::Ping => PING_EXCHANGE,
            Request::HasRoom => ROOM_EXCHANGE,
            Request::IsOverfull => OVERFULL_EXCHANGE,
            Request::InGroup => GROUP_EXCHANGE,
            _ => return id,
        },
        Message::CopiesResponse(Response::Pong) => PING_EXCHANGE,
        Message::CopiesResponse(Response::Room(_)) => ROOM_EXCHANGE,
        Message::CopiesResponse(Response::Overfull(_)) => OVERFULL_EXCHANGE,
        _ => return id,
    };
    RequestId::of(id.shard(), id.tag(), id.instance(), exchange)
}

/// The rank and the labels of a message, which come before the rest of its body.
struct Prefix<'m> {
    rank: Option<Rank>,
    records: &'m [Copied],
    /// The kinds for a rank, for labels, and of the rest.
    kinds: [u8; 3],
}

impl Prefix<'_> {
    fn kind(&self) -> u8 {
        let [ranked, ..] = self.kinds;
        self.rank.map_or_else(|| self.kind_after_rank(), |_| ranked)
    }

    fn kind_after_rank(&self) -> u8 {
        let [_, labelled, rest] = self.kinds;
        if self.has_labels() { labelled } else { rest }
    }

    fn has_labels(&self) -> bool {
        let has_label = |it: &Copied| label::is_needed(it.kind, it.name.is_some());
        self.records.iter().any(has_label)
    }

    fn write(&self, out: &mut Vec<u8>) {
        if let Some(rank) = self.rank {
            out.extend(rank.to_bytes());
            out.push(self.kind_after_rank());
        }
        if self.has_labels() {
            let [.., rest] = self.kinds;
            let labels = self.records.iter().map(|it| (it.kind, it.name.as_deref()));
            labelled::write(out, rest, &Vec::from_iter(labels));
        }
    }
}

/// Takes the rank off a body if that has the kind `ranked`.
fn take_rank(body: &mut Body<'_, '_>, ranked: u8) -> Option<Option<Rank>> {
    if body.kind != ranked {
        return Some(None);
    }
    let (rank, rest) = body.bytes.split_first_chunk()?;
    let (kind, bytes) = rest.split_first()?;
    (body.kind, body.bytes) = (*kind, bytes);
    Rank::from_bytes(rank).map(Some)
}

/// Takes the labels off a body if that has the kind `labelled`. It then has to have some.
fn take_labels<'a>(body: &mut Body<'_, 'a>, labelled: u8) -> Option<Vec<Label<'a>>> {
    if body.kind != labelled {
        return Some(Vec::new());
    }
    let labels;
    (labels, *body) = labelled::read(body)?;
    let is_needed = |(kind, name): &Label<'_>| label::is_needed(*kind, name.is_some());
    labels.iter().any(is_needed).then_some(labels)
}

/// Gives each record its label, unless the message has none.
fn put_labels(records: &mut [Copied], labels: Vec<Label<'_>>) -> Option<()> {
    if !labels.is_empty() && labels.len() != records.len() {
        return None;
    }
    for (record, (kind, name)) in records.iter_mut().zip(labels) {
        if label::is_needed(kind, name.is_some()) {
            record.value.as_ref()?;
            record.kind = kind;
        }
        if let Some(name) = name {
            record.name = Some(labelled::checked(name, &record.entry.key)?.to_vec());
        }
    }
    Some(())
}

/// The number of a write, unless it is that of a repair.
fn write_of(number: u64) -> Option<u64> {
    (number != REPAIR).then_some(number)
}

const PING_EXCHANGE: u32 = NO_EXCHANGE - 2;
const ROOM_EXCHANGE: u32 = NO_EXCHANGE - 4;
const OVERFULL_EXCHANGE: u32 = NO_EXCHANGE - 6;
const GROUP_EXCHANGE: u32 = NO_EXCHANGE - 8;
/// The number of a `Store` with the records of a repair.
const REPAIR: u64 = 0;
