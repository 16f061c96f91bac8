//! The layout of the terms, memberships and hard states in the messages about copies.

use std::sync::Arc;

use rkyv::Archived;

use crate::codec::Decoder;
use crate::membership::{GROUP_HOSTS_MAX, HardState, Membership, Term};
use crate::message::group::{Holding, OwnerTerm};
use crate::peer::NodeName;
use crate::wire;

#[inline]
pub(in crate::codec) const fn owner_term(owner_term: &OwnerTerm) -> wire::OwnerTerm {
    wire::OwnerTerm {
        term: term(owner_term.term),
        clock: owner_term.clock,
        origin: owner_term.origin,
    }
}

pub(super) const fn term(term: Term) -> [u64; 2] {
    [term.counter, term.tie]
}

pub(super) fn membership(membership: &Membership) -> wire::Membership {
    let names: Vec<_> = membership.group.iter().map(NodeName::as_str).collect();
    wire::Membership {
        term: term(membership.term),
        step: membership.step,
        origin: membership.origin,
        group: names.join(" ").into(),
    }
}

pub(super) fn holding(holding: &Holding) -> wire::Holding {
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

#[inline]
pub(in crate::codec) fn read_owner_term(read: &wire::ArchivedOwnerTerm) -> OwnerTerm {
    OwnerTerm {
        term: read_term(&read.term),
        clock: read.clock.to_native(),
        origin: read.origin.as_ref().map(|origin| origin.to_native()),
    }
}

#[inline]
pub(super) fn read_term([counter, tie]: &Archived<[u64; 2]>) -> Term {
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

pub(super) fn read_membership(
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

pub(super) fn read_holding(
    holding: &wire::ArchivedHolding,
    known: Option<&Decoder>,
) -> Option<Box<Holding>> {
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
