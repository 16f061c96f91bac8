//! The layouts of the answers about copies.

use super::terms::{holding, read_holding, read_term, term};
use super::{
    GROUP_EXCHANGE, OVERFULL_EXCHANGE, PING_EXCHANGE, Prefix, REPAIR, ROOM_EXCHANGE, put_labels,
    records, take_labels, take_rank, write_of,
};
use crate::codec::body::{Body, Layout, Varied};
use crate::codec::code::Code;
use crate::codec::encode::append;
use crate::codec::{DecodeError, kind};
use crate::message::copies::{CopyInfo, Response};
use crate::peer::NodeName;
use crate::rank::Rank;
use crate::wire::{self, CopiesReply, GroupReply};

impl Varied for Response {
    fn kind(&self) -> u8 {
        prefix(self).kind()
    }
}

impl Layout<'_> for Response {
    fn write(&self, out: &mut Vec<u8>) {
        prefix(self).write(out);
        write_variant(out, self);
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let response = read(*body).ok_or_else(|| body.malformed())?;
        // Any other answer to a question means no, and must not count as a refusal of records.
        let is_yes = matches!(response, Self::Compared { is_same: true, .. });
        Ok(match (body.request.sequence(), response) {
            (ROOM_EXCHANGE, _) => Self::Room(is_yes),
            (OVERFULL_EXCHANGE, _) => Self::Overfull(is_yes),
            // `InGroup` follows each refusal of records, so a refusal of it must not count as one either.
            (GROUP_EXCHANGE, _) => Self::Fetched { records: vec![] },
            (PING_EXCHANGE, Self::Fetched { .. }) => Self::Pong,
            (_, response) => response,
        })
    }
}

fn prefix(response: &Response) -> Prefix<'_> {
    let (rank, rest) = match response {
        Response::Held { copy, .. } if copy.has_hard_state => (copy.rank, kind::GROUP_REPLY),
        Response::Outdated(_)
        | Response::MembershipLogged(..)
        | Response::Dismissed(_)
        | Response::Progress(..)
        | Response::Floor(_) => (None, kind::GROUP_REPLY),
        Response::Compared { rank, .. } => (*rank, kind::COPIES_REPLY),
        _ => (None, kind::COPIES_REPLY),
    };
    let records = match response {
        Response::Fetched { records } => &records[..],
        _ => &[],
    };
    let kinds = [kind::RANKED_REPLY, kind::LABELLED_REPLY, rest];
    Prefix {
        rank,
        records,
        kinds,
    }
}

#[rustfmt::skip]
fn write_variant(out: &mut Vec<u8>, response: &Response) {
    match *response {
        Response::Held { ref copy, clock } => match copy.has_hard_state {
            true => append(out, &GroupReply::Held { holding: holding(&copy.holding), clock }),
            false => append(out, &CopiesReply::Held { digest: copy.holding.digest, clock }),
        },
        Response::Follows { ref host } => append(out, &CopiesReply::Follows { host: host.as_str() }),
        Response::Elsewhere { ref host } => append(out, &CopiesReply::Elsewhere { host: host.as_str() }),
        Response::Stored { write } => append(out, &CopiesReply::Stored { number: write.unwrap_or(REPAIR) }),
        Response::Failed | Response::Room(false) => append(out, &CopiesReply::Failed),
        Response::Compared { is_same, .. } => append(out, &CopiesReply::Compared { is_same: is_same.into() }),
        // No `Fetch` gets this answer otherwise. A node of 0.4.0 does not know `IsOverfull`, and answers `Fetched`. It
        // ignores this yes, because it has no session with such an id.
        Response::Room(true) | Response::Overfull(true) => append(out, &CopiesReply::Compared { is_same: 1 }),
        Response::Listed { ref entries, is_last } => {
            let entries = entries.iter().map(records::entry).collect();
            append(out, &CopiesReply::Listed { entries, is_last: is_last.into() });
        }
        Response::Release => append(out, &CopiesReply::Release),
        Response::Keep { is_serving, has_all, are_in_sync } => {
            let [is_serving, has_all, are_in_sync] = [is_serving, has_all, are_in_sync].map(u8::from);
            append(out, &CopiesReply::Keep { is_serving, has_all, are_in_sync });
        }
        Response::Fetched { ref records } => {
            append(out, &CopiesReply::Fetched { records: records::written(records, &records::values_of(records)) });
        }
        Response::Pong | Response::Overfull(false) => {
            append(out, &CopiesReply::Fetched { records: records::written(&[], &[]) });
        }
        Response::Outdated(it) => append(out, &GroupReply::Outdated(term(it))),
        Response::MembershipLogged(it, step, copy) => {
            append(out, &GroupReply::MembershipLogged(term(it), step, copy.to_byte()));
        }
        Response::Dismissed(it) => append(out, &GroupReply::Dismissed(term(it))),
        Response::Progress(it, progress) => append(out, &GroupReply::Progress(term(it), progress.to_byte())),
        Response::Floor(floor) => append(out, &GroupReply::Floor(floor)),
    }
}

fn read(mut body: Body<'_, '_>) -> Option<Response> {
    let rank = take_rank(&mut body, kind::RANKED_REPLY)?;
    let labels = take_labels(&mut body, kind::LABELLED_REPLY)?;
    let mut response = match body.kind {
        kind::COPIES_REPLY => read_reply(&body, rank)?,
        kind::GROUP_REPLY => read_group_reply(&body, rank)?,
        _ => return None,
    };
    put_labels(response.records_mut(), labels)?;
    Some(response)
}

fn read_reply(body: &Body<'_, '_>, rank: Option<Rank>) -> Option<Response> {
    use wire::ArchivedCopiesReply as Read;
    Some(match body.root().ok()? {
        Read::Held { digest, clock } => Response::Held {
            copy: CopyInfo::of_digest(digest.to_native()),
            clock: clock.to_native(),
        },
        Read::Follows { host } => Response::Follows {
            host: NodeName::parse(host).ok()?,
        },
        Read::Elsewhere { host } => Response::Elsewhere {
            host: NodeName::parse(host).ok()?,
        },
        Read::Stored { number } => Response::Stored {
            write: write_of(number.to_native()),
        },
        Read::Failed => Response::Failed,
        Read::Compared { is_same } => Response::Compared {
            is_same: *is_same != 0,
            rank,
        },
        Read::Listed { entries, is_last } => Response::Listed {
            entries: entries.iter().map(records::read_entry).collect(),
            is_last: *is_last != 0,
        },
        Read::Release => Response::Release,
        Read::Keep {
            is_serving,
            has_all,
            are_in_sync,
        } => Response::Keep {
            is_serving: *is_serving != 0,
            has_all: *has_all != 0,
            are_in_sync: *are_in_sync != 0,
        },
        Read::Fetched { records } => Response::Fetched {
            records: records::read(records)?,
        },
    })
}

fn read_group_reply(body: &Body<'_, '_>, rank: Option<Rank>) -> Option<Response> {
    use wire::ArchivedGroupReply as Read;
    Some(match body.root().ok()? {
        Read::Held { holding, clock } => Response::Held {
            copy: CopyInfo::with_hard_state(read_holding(holding, body.known)?, rank),
            clock: clock.to_native(),
        },
        Read::Outdated(term) => Response::Outdated(read_term(term)),
        Read::MembershipLogged(term, step, copy) => {
            Response::MembershipLogged(read_term(term), step.to_native(), Code::from_byte(*copy)?)
        }
        Read::Dismissed(term) => Response::Dismissed(read_term(term)),
        Read::Progress(term, progress) => {
            Response::Progress(read_term(term), Code::from_byte(*progress)?)
        }
        Read::Floor(floor) => Response::Floor(floor.to_native()),
    })
}
