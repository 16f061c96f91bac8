//! Encodes and decodes the messages about the group of a slot.

use std::sync::Arc;

use rkyv::Archived;
use rkyv::rancor::Failure;

use super::code::Code;
use super::decoder::Decoder;
use super::encode::append;
use super::kind;
use crate::key::Key;
use crate::membership::{GROUP_HOSTS_MAX, HardState, Membership, Term};
use crate::message::Message;
use crate::message::copies::{Ask, Reply};
use crate::message::group::{GroupAsk, GroupReply, Holding, OwnerTerm};
use crate::peer::{NodeName, RingParams};
use crate::wire;

#[inline]
pub(super) const fn owner_term(owner_term: &OwnerTerm) -> wire::OwnerTerm {
    wire::OwnerTerm {
        term: term(owner_term.term),
        clock: owner_term.clock,
        origin: owner_term.origin,
    }
}

pub(super) fn append_ask(out: &mut Vec<u8>, ask: &GroupAsk) {
    use wire::GroupAsk as Written;
    let ask = match *ask {
        GroupAsk::Mark {
            mark: ref it,
            clock,
            copy,
        } => Written::Membership {
            membership: membership(it),
            clock,
            copy: copy.to_byte(),
        },
        GroupAsk::Floor(floor) => Written::Floor(floor),
        GroupAsk::Dismiss(it) => Written::Dismiss(term(it)),
        GroupAsk::CatchUp {
            member,
            digest,
            at_ms,
            is_full,
        } => Written::CatchUp {
            member,
            digest,
            at_ms,
            is_full,
        },
        GroupAsk::Offer {
            holding: ref it,
            at_ms,
            is_gone,
        } => Written::Offer {
            holding: holding(it),
            at_ms,
            is_gone,
        },
        GroupAsk::CompareRange {
            range,
            digest,
            at_ms,
        } => Written::CompareRange {
            range: [range.0, range.1].map(|key| key.map(|key| *key.as_bytes())),
            digest,
            at_ms,
        },
    };
    append(out, &ask);
}

pub(super) fn append_reply(out: &mut Vec<u8>, reply: &GroupReply) {
    use wire::GroupReply as Written;
    let reply = match *reply {
        GroupReply::Held {
            holding: ref it,
            clock,
        } => Written::Held {
            holding: holding(it),
            clock,
        },
        GroupReply::Outdated(it) => Written::Outdated(term(it)),
        GroupReply::Marked(it, step, copy) => {
            Written::MembershipLogged(term(it), step, copy.to_byte())
        }
        GroupReply::Floor(floor) => Written::Floor(floor),
        GroupReply::Dismissed(it) => Written::Dismissed(term(it)),
        GroupReply::Progress(it, progress) => Written::Progress(term(it), progress.to_byte()),
    };
    append(out, &reply);
}

const fn term(term: Term) -> [u64; 2] {
    [term.counter, term.tie]
}

fn membership(membership: &Membership) -> wire::Membership {
    let names: Vec<_> = membership.group.iter().map(NodeName::as_str).collect();
    wire::Membership {
        term: term(membership.term),
        step: membership.step,
        origin: membership.origin,
        group: names.join(" ").into(),
    }
}

fn holding(holding: &Holding) -> wire::Holding {
    let hard_state = &holding.hard_state;
    wire::Holding {
        digest: holding.digest,
        term: term(hard_state.term),
        membership: hard_state.membership.as_ref().map(membership),
        name: hard_state.name.as_ref().map(|name| name.as_str().into()),
        is_void: hard_state.is_void,
        is_stale: hard_state.is_stale,
        is_live: holding.is_live,
    }
}

pub(super) fn read_in_term(params: &RingParams, body: &[u8]) -> Option<Message<'static>> {
    let (head, rest) = body.split_at_checked(size_of::<wire::ArchivedOwnerTerm>())?;
    let read = rkyv::api::low::access::<wire::ArchivedOwnerTerm, Failure>(head).ok()?;
    let owner_term = read_owner_term(read);
    match super::decode(params, kind::COPIES_ASK, rest).ok()? {
        Message::CopiesAsk(ask) => Some(Message::CopiesAsk(Ask::InTerm(owner_term, Box::new(ask)))),
        _ => None,
    }
}

pub(super) fn read_ask(
    ask: &wire::ArchivedGroupAsk,
    known: Option<&Decoder>,
) -> Option<Message<'static>> {
    use wire::ArchivedGroupAsk as Read;
    let ask = match ask {
        Read::Membership {
            membership,
            clock,
            copy,
        } => GroupAsk::Mark {
            mark: read_membership(membership, known)?,
            clock: clock.to_native(),
            copy: Code::from_byte(*copy)?,
        },
        Read::Floor(floor) => GroupAsk::Floor(floor.to_native()),
        Read::Dismiss(term) => GroupAsk::Dismiss(read_term(term)),
        Read::CatchUp {
            member,
            digest,
            at_ms,
            is_full,
        } => GroupAsk::CatchUp {
            member: member.to_native(),
            digest: digest.to_native(),
            at_ms: at_ms.to_native(),
            is_full: *is_full,
        },
        Read::Offer {
            holding,
            at_ms,
            is_gone,
        } => GroupAsk::Offer {
            holding: read_holding(holding, known)?,
            at_ms: at_ms.to_native(),
            is_gone: *is_gone,
        },
        Read::CompareRange {
            range,
            digest,
            at_ms,
        } => GroupAsk::CompareRange {
            range: range
                .map(|key| key.as_ref().copied().map(Key::from_bytes))
                .into(),
            digest: digest.to_native(),
            at_ms: at_ms.to_native(),
        },
    };
    Some(Message::CopiesAsk(Ask::Group(ask)))
}

pub(super) fn read_reply(
    reply: &wire::ArchivedGroupReply,
    known: Option<&Decoder>,
) -> Option<Message<'static>> {
    use wire::ArchivedGroupReply as Read;
    let reply = match reply {
        Read::Held { holding, clock } => GroupReply::Held {
            holding: read_holding(holding, known)?,
            clock: clock.to_native(),
        },
        Read::Outdated(term) => GroupReply::Outdated(read_term(term)),
        Read::MembershipLogged(term, step, copy) => {
            GroupReply::Marked(read_term(term), step.to_native(), Code::from_byte(*copy)?)
        }
        Read::Floor(floor) => GroupReply::Floor(floor.to_native()),
        Read::Dismissed(term) => GroupReply::Dismissed(read_term(term)),
        Read::Progress(term, progress) => {
            GroupReply::Progress(read_term(term), Code::from_byte(*progress)?)
        }
    };
    Some(Message::CopiesReply(Reply::Group(reply)))
}

#[inline]
pub(super) fn read_owner_term(read: &wire::ArchivedOwnerTerm) -> OwnerTerm {
    OwnerTerm {
        term: read_term(&read.term),
        clock: read.clock.to_native(),
        origin: read.origin.as_ref().map(|origin| origin.to_native()),
    }
}

#[inline]
fn read_term([counter, tie]: &Archived<[u64; 2]>) -> Term {
    Term {
        counter: counter.to_native(),
        tie: tie.to_native(),
    }
}

/// The hosts of a list, if they have valid names in ascending order, and are not too many.
fn read_hosts(text: &str, known: Option<&Decoder>) -> Option<Arc<[NodeName]>> {
    let parse = || {
        let names = text.split(' ').take(GROUP_HOSTS_MAX + 1);
        let hosts: Vec<_> = names
            .map(|name| NodeName::parse(name).ok())
            .collect::<Option<_>>()?;
        let is_valid = hosts.len() <= GROUP_HOSTS_MAX && hosts.is_sorted_by(|one, next| one < next);
        is_valid.then(|| hosts.into())
    };
    match known {
        Some(known) => known.group(text, parse),
        None => parse(),
    }
}

fn read_membership(
    membership: &wire::ArchivedMembership,
    known: Option<&Decoder>,
) -> Option<Membership> {
    Some(Membership {
        term: read_term(&membership.term),
        step: membership.step.to_native(),
        origin: membership.origin.to_native(),
        group: read_hosts(&membership.group, known)?,
    })
}

fn read_holding(holding: &wire::ArchivedHolding, known: Option<&Decoder>) -> Option<Box<Holding>> {
    let membership = match holding.membership.as_ref() {
        Some(membership) => Some(read_membership(membership, known)?),
        None => None,
    };
    let name = match holding.name.as_deref() {
        Some(text) => match &*read_hosts(text, known)? {
            [name] => Some(name.clone()),
            _ => return None,
        },
        None => None,
    };
    let hard_state = HardState {
        term: read_term(&holding.term),
        membership,
        name,
        is_void: holding.is_void,
        is_stale: holding.is_stale,
        floor: 0,
    };
    Some(Box::new(Holding {
        digest: holding.digest.to_native(),
        hard_state,
        is_live: holding.is_live,
    }))
}
