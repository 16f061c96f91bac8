//! The layouts of the requests about copies.

use super::terms::{
    holding, membership, owner_term, read_holding, read_membership, read_owner_term, read_term,
    term,
};
use super::{
    GROUP_EXCHANGE, OVERFULL_EXCHANGE, PING_EXCHANGE, Prefix, REPAIR, ROOM_EXCHANGE, put_labels,
    records, take_labels, take_rank, write_of,
};
use crate::codec::body::{Body, Layout, Varied};
use crate::codec::code::Code;
use crate::codec::encode::append;
use crate::codec::{DecodeError, kind};
use crate::key::Key;
use crate::message::copies::{Authority, CopyInfo, Request};
use crate::message::group::OwnerTerm;
use crate::rank::Rank;
use crate::wire::{self, CopiesAsk, GroupAsk};

impl Varied for Box<Request> {
    fn kind(&self) -> u8 {
        prefix(self).kind()
    }
}

impl Layout<'_> for Box<Request> {
    fn write(&self, out: &mut Vec<u8>) {
        prefix(self).write(out);
        if let Some(term) = self.owner_term() {
            append(out, &owner_term(&term));
        }
        write_variant(out, self);
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        read(*body).map(Self::new).ok_or_else(|| body.malformed())
    }
}

fn prefix(request: &Request) -> Prefix<'_> {
    let rank = match request {
        Request::Claim { wants_rank, .. } => wants_rank.then(Rank::default),
        Request::Store { authority, .. } | Request::Compare { authority, .. } => authority.expected,
        Request::CompareRange { source, .. }
        | Request::List { source, .. }
        | Request::Fetch { source, .. } => *source,
        Request::Offer { copy, .. } => copy.rank,
        Request::Membership { expected, .. } => *expected,
        _ => None,
    };
    let rest = match request.owner_term() {
        Some(_) => kind::ASK_IN_TERM,
        None if request.needs_memberships() => kind::GROUP_ASK,
        None => kind::COPIES_ASK,
    };
    let records = match request {
        Request::Store { records, .. } => &records[..],
        _ => &[],
    };
    let kinds = [kind::RANKED_ASK, kind::LABELLED_ASK, rest];
    Prefix {
        rank,
        records,
        kinds,
    }
}

#[rustfmt::skip]
fn write_variant(out: &mut Vec<u8>, request: &Request) {
    let bytes = |key: &Key| *key.as_bytes();
    match *request {
        Request::Claim { vnode, clock, at_ms, .. } => append(out, &CopiesAsk::Claim { vnode, clock, at_ms }),
        Request::Store { authority: Authority { vnode, .. }, write, ref records } => {
            let values = records::values_of(records);
            let (number, records) = (write.unwrap_or(REPAIR), records::written(records, &values));
            append(out, &CopiesAsk::Store { vnode, number, records });
        }
        Request::Compare { authority: Authority { vnode, .. }, digest, at_ms } => {
            append(out, &CopiesAsk::Compare { vnode, digest, at_ms });
        }
        Request::List { after, at_ms, .. } => append(out, &CopiesAsk::List { after: after.as_ref().map(bytes), at_ms }),
        Request::Fetch { ref keys, .. } => append(out, &CopiesAsk::Fetch { keys: keys.iter().map(bytes).collect() }),
        Request::Ping | Request::HasRoom | Request::IsOverfull | Request::InGroup => {
            append(out, &CopiesAsk::Fetch { keys: Vec::new() });
        }
        Request::Remind => append(out, &CopiesAsk::Remind),
        Request::Offer { ref copy, at_ms, is_gone } => match copy.has_hard_state {
            true => append(out, &GroupAsk::Offer { holding: holding(&copy.holding), at_ms, is_gone }),
            false => append(out, &CopiesAsk::Spare { digest: copy.holding.digest, at_ms, is_gone: is_gone.into() }),
        },
        Request::Membership { membership: ref it, clock, copy, .. } => {
            append(out, &GroupAsk::Membership { membership: membership(it), clock, copy: copy.to_byte() });
        }
        Request::Dismiss(it) => append(out, &GroupAsk::Dismiss(term(it))),
        Request::CatchUp { vnode, digest, at_ms, is_full } => {
            append(out, &GroupAsk::CatchUp { vnode, digest: digest.unwrap_or(NO_ROOM), at_ms, is_full });
        }
        Request::CompareRange { range: (after, last), digest, at_ms, .. } => {
            let range = [after, last].map(|it| it.as_ref().map(bytes));
            append(out, &GroupAsk::CompareRange { range, digest, at_ms });
        }
        Request::Floor(floor) => append(out, &GroupAsk::Floor(floor)),
    }
}

fn read(mut body: Body<'_, '_>) -> Option<Request> {
    let rank = take_rank(&mut body, kind::RANKED_ASK)?;
    let labels = take_labels(&mut body, kind::LABELLED_ASK)?;
    let mut request = match body.kind {
        kind::COPIES_ASK => read_ask(&body, None, rank)?,
        kind::ASK_IN_TERM => {
            let bytes = body
                .bytes
                .split_off(..size_of::<wire::ArchivedOwnerTerm>())?;
            let term = read_owner_term(Body { bytes, ..body }.root().ok()?);
            read_ask(&body, Some(term), rank)?
        }
        kind::GROUP_ASK => read_group_ask(&body, rank)?,
        _ => return None,
    };
    put_labels(request.records_mut(), labels)?;
    Some(request)
}

fn read_ask(
    body: &Body<'_, '_>,
    owner_term: Option<OwnerTerm>,
    rank: Option<Rank>,
) -> Option<Request> {
    use wire::ArchivedCopiesAsk as Read;
    let authority = |vnode| Authority {
        vnode,
        owner_term,
        expected: rank,
    };
    Some(match body.root().ok()? {
        Read::Claim {
            vnode,
            clock,
            at_ms,
        } => Request::Claim {
            vnode: vnode.to_native(),
            owner_term,
            clock: clock.to_native(),
            at_ms: at_ms.to_native(),
            wants_rank: rank.is_some(),
        },
        Read::Store {
            vnode,
            number,
            records,
        } => Request::Store {
            authority: authority(vnode.to_native()),
            write: write_of(number.to_native()),
            records: records::read(records)?,
        },
        Read::Compare {
            vnode,
            digest,
            at_ms,
        } => Request::Compare {
            authority: authority(vnode.to_native()),
            digest: digest.to_native(),
            at_ms: at_ms.to_native(),
        },
        Read::List { after, at_ms } => Request::List {
            after: after.as_ref().copied().map(Key::from_bytes),
            at_ms: at_ms.to_native(),
            source: rank,
        },
        Read::Fetch { keys } => match body.request.sequence() {
            PING_EXCHANGE => Request::Ping,
            ROOM_EXCHANGE => Request::HasRoom,
            OVERFULL_EXCHANGE => Request::IsOverfull,
            GROUP_EXCHANGE => Request::InGroup,
            _ => Request::Fetch {
                keys: keys.iter().copied().map(Key::from_bytes).collect(),
                source: rank,
            },
        },
        Read::Remind => Request::Remind,
        Read::Spare {
            digest,
            at_ms,
            is_gone,
        } => Request::Offer {
            copy: CopyInfo::of_digest(digest.to_native()),
            at_ms: at_ms.to_native(),
            is_gone: *is_gone != 0,
        },
    })
}

fn read_group_ask(body: &Body<'_, '_>, rank: Option<Rank>) -> Option<Request> {
    use wire::ArchivedGroupAsk as Read;
    Some(match body.root().ok()? {
        Read::Membership {
            membership,
            clock,
            copy,
        } => Request::Membership {
            membership: read_membership(membership, body.known)?,
            clock: clock.to_native(),
            copy: Code::from_byte(*copy)?,
            expected: rank,
        },
        Read::Dismiss(term) => Request::Dismiss(read_term(term)),
        Read::CatchUp {
            vnode,
            digest,
            at_ms,
            is_full,
        } => Request::CatchUp {
            vnode: vnode.to_native(),
            digest: Some(digest.to_native()).filter(|it| *it != NO_ROOM),
            at_ms: at_ms.to_native(),
            is_full: *is_full,
        },
        Read::Offer {
            holding,
            at_ms,
            is_gone,
        } => Request::Offer {
            copy: CopyInfo::with_hard_state(read_holding(holding, body.known)?, rank),
            at_ms: at_ms.to_native(),
            is_gone: *is_gone,
        },
        Read::CompareRange {
            range,
            digest,
            at_ms,
        } => Request::CompareRange {
            range: range
                .map(|key| key.as_ref().copied().map(Key::from_bytes))
                .into(),
            digest: digest.to_native(),
            at_ms: at_ms.to_native(),
            source: rank,
        },
        Read::Floor(floor) => Request::Floor(floor.to_native()),
    })
}

/// The digest of a host that declines a slot, because it is full, hangs or is on probation.
const NO_ROOM: u64 = u64::MAX;
