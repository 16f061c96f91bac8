//! Tells from the answer to a probe whether a host is in this node's ring. A lookup could not: it may
//! end at that host, which owns its place in any ring.

use proto::chord::{MemberSnapshot, Phase, Ring};
use proto::message::Message;
use proto::peer::Peer;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Membership {
    /// The host is in no ring.
    None,
    /// Its neighbours skip a member of this host, or the other way round. The two are in different
    /// rings, unless one of them has just joined.
    Elsewhere,
    /// No pointer contradicts that it is in this ring.
    Here,
}

impl Membership {
    pub(crate) fn of(answer: &Message<'_>, ring: &Ring) -> Self {
        let Message::Neighbours(theirs) = answer else {
            return Self::None;
        };
        let contradicts = |own: MemberSnapshot| {
            skips(
                &own.me,
                own.predecessor.as_ref(),
                &own.successors,
                &theirs.member,
            ) || skips(
                &theirs.member,
                theirs.predecessor.as_ref(),
                &theirs.successors,
                &own.me,
            )
        };
        match ring
            .snapshots()
            .filter(|it| it.phase == Phase::Member)
            .any(contradicts)
        {
            true => Self::Elsewhere,
            false => Self::Here,
        }
    }
}

/// Whether `other` lies between the neighbours of `member`, and is none of them.
fn skips(member: &Peer, predecessor: Option<&Peer>, successors: &[Peer], other: &Peer) -> bool {
    // In a message, the entries behind the member itself have gaps.
    let last = successors.iter().take_while(|it| *it != member).last();
    let [first, last] = [predecessor, last].map(|it| it.unwrap_or(member).id());
    other.id().is_between(&first, &last) && !successors.contains(other)
}
