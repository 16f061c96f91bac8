//! The messages of a ring that keeps memberships.

use super::*;
use crate::membership::{GROUP_HOSTS_MAX, HardState, Membership, Term};
use crate::message::group::{CopyState, GroupAsk, GroupReply, Holding, OwnerTerm, Progress};

const TERM: Term = Term { counter: 3, tie: 4 };

pub(super) fn samples() -> Vec<Message<'static>> {
    let (clock, digest, at_ms, member) = (5, 6, 7, 8);
    let hard_state = HardState {
        floor: 0,
        term: TERM,
        membership: Some(membership(7501..7503)),
        name: Some(peer(7501, 0).name().clone()),
        is_void: false,
        is_stale: true,
    };
    let holding = Box::new(Holding {
        digest,
        hard_state,
        is_live: true,
    });
    let asks = [
        GroupAsk::Mark {
            mark: membership(7501..7503),
            clock,
            copy: CopyState::InSync,
        },
        GroupAsk::Dismiss(TERM),
        GroupAsk::CatchUp {
            member,
            digest,
            at_ms,
            is_full: true,
        },
        GroupAsk::Offer {
            holding: Box::default(),
            at_ms,
            is_gone: true,
        },
        GroupAsk::CompareRange {
            range: (None, Some(Key::from_name("golden"))),
            digest,
            at_ms,
        },
    ];
    let replies = [
        GroupReply::Held { holding, clock },
        GroupReply::Outdated(TERM),
        GroupReply::Marked(TERM, 2, CopyState::Merged),
        GroupReply::Dismissed(TERM),
        GroupReply::Progress(TERM, Progress::Wait),
    ];
    let owner_term = OwnerTerm {
        term: TERM,
        clock,
        origin: Some(9),
    };
    let named = format_3::samples()
        .into_iter()
        .filter_map(|message| match message {
            Message::CopiesAsk(ask) => Some(ask),
            _ => None,
        });
    let in_term = named
        .chain([Ask::Claim {
            member,
            clock,
            at_ms,
        }])
        .map(|ask| Ask::InTerm(owner_term, Box::new(ask)));
    let asks = in_term.chain(asks.map(Ask::Group)).map(Message::CopiesAsk);
    asks.chain(replies.map(Reply::Group).map(Message::CopiesReply))
        .collect()
}

#[test]
fn a_group_that_is_empty_unordered_or_too_large_is_refused() {
    let too_many = (7000..).take(GROUP_HOSTS_MAX + 1);
    for membership in [
        membership([]),
        membership([7502, 7501]),
        membership([7501, 7501]),
        membership(too_many),
    ] {
        let ask = GroupAsk::Mark {
            mark: membership,
            clock: 0,
            copy: CopyState::Unseen,
        };
        assert!(decoded(&encoded(&Message::CopiesAsk(Ask::Group(ask)))).is_err());
    }
}

fn membership(ports: impl IntoIterator<Item = u16>) -> Membership {
    let group = ports.into_iter().map(|port| peer(port, 0).name().clone());
    Membership {
        term: TERM,
        step: 2,
        origin: 9,
        group: group.collect(),
    }
}
