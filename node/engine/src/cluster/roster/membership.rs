//! Tells from the answer to a probe whether a host is in this node's ring. A lookup could not: it may
//! end at that host, which owns its place in any ring.

use proto::chord::{MemberSnapshot, Phase, Ring};
use proto::message::Message;
use proto::peer::Peer;

/// Whether the host is a member, and neither host's neighbours skip a member of the other.
/// Otherwise the two are not in one ring, or one of them has just joined.
pub(super) fn is_in_ring(answer: &Message<'_>, ring: &Ring) -> bool {
    let Message::Neighbours(theirs) = answer else {
        return false;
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
    let mut members = ring.snapshots().filter(|it| it.phase == Phase::Member);
    !members.any(contradicts)
}

/// Whether `other` lies between the neighbours of `member`, and is none of them.
fn skips(member: &Peer, predecessor: Option<&Peer>, successors: &[Peer], other: &Peer) -> bool {
    // In a message, the entries behind the member itself have gaps.
    let last = successors.iter().take_while(|it| *it != member).last();
    let [first, last] = [predecessor, last].map(|it| it.unwrap_or(member).id());
    other.id().is_between(&first, &last) && !successors.contains(other)
}
