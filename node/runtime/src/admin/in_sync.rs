//! The part of `/readyz?in-sync` that concerns other hosts. Only the owner of a slot knows whether its
//! replicas are in sync, so a host cannot tell by itself that it has all its copies. And an owner
//! misses no copy on a host that it has not heard of yet.

use std::collections::{BTreeMap, BTreeSet};

use engine::operators::member::RingMember;
use proto::slot::SLOTS;

use super::hosts;
use super::readiness::Check;
use crate::node::{NoAnswer, Node, roster};

/// At format 2, successor lists `may_have_gaps` for good. An old host knows no further hosts, so it gets them in
/// place of its last entries, and passes that list on.
pub(super) async fn check(node: &Node, may_have_gaps: bool) -> Check {
    let judged = async {
        // The roster comes first, so that a host which joins meanwhile is in one of the two lists.
        let expected = roster::with(node, |roster, _| {
            Vec::from_iter(roster.undecided().map(ToString::to_string))
        });
        let (expected, members) = (expected.await?, hosts(node).await?);
        let successors = node.current().config.successors.into();
        let flaw = unsettled_host(&members, &expected, successors, may_have_gaps);
        Ok::<_, NoAnswer>(flaw.or_else(|| missing_copies(&members)))
    };
    match judged.await.unwrap_or_else(|error| Some(error.to_string())) {
        None => (true, "other hosts".into()),
        Some(why) => (false, format!("other hosts: {why}")),
    }
}

/// Names a host whose place in the ring is about to change. `members` are in the order of their ids.
fn unsettled_host(
    members: &[RingMember],
    expected: &[String],
    successors: usize,
    may_have_gaps: bool,
) -> Option<String> {
    let listed = BTreeSet::from_iter(members.iter().map(|it| &it.node));
    if let Some(host) = expected.iter().find(|it| !listed.contains(it)) {
        return Some(format!("{host} is not in the ring yet"));
    }
    if let Some(member) = members.iter().find(|it| it.phase != "member") {
        return Some(format!("{} is {}", member.node, member.phase));
    }
    let (_, member) = members.iter().enumerate().find(|(rank, member)| {
        let following = members[rank + 1..].iter().chain(&members[..*rank]);
        !knows_successors(member, following, successors, may_have_gaps)
    })?;
    Some(format!("{} does not know its successors yet", member.node))
}

/// A gap does no harm if it hides no host, because copies go to the first member of each host.
fn knows_successors<'a>(
    member: &RingMember,
    mut following: impl Iterator<Item = &'a RingMember>,
    successors: usize,
    may_have_gaps: bool,
) -> bool {
    if !may_have_gaps {
        let known = member.successors.iter().map(|it| &it.id);
        return known.eq(following.take(successors).map(|it| &it.id));
    }
    let mut hosts = BTreeSet::new();
    for known in &member.successors {
        let is_new_host = |it: &RingMember| {
            hosts.is_empty() || it.node != member.node && !hosts.contains(&it.node)
        };
        match following.find(|it| it.id == known.id || is_new_host(it)) {
            Some(next) if next.id == known.id => hosts.insert(&next.node),
            _ => return false,
        };
    }
    member.successors.len() >= successors
        || following.all(|it| it.node == member.node || hosts.contains(&it.node))
}

fn missing_copies(members: &[RingMember]) -> Option<String> {
    // The first member of a host has its status, and so has to come last.
    let hosts = BTreeMap::from_iter(members.iter().rev().map(|it| (&it.node, &it.host)));
    let mut served = 0_u64;
    for (name, status) in hosts {
        let Some(status) = status else {
            return Some(format!("{name} does not tell its state"));
        };
        if status.slots_lacking > 0 || status.slots_unserved > 0 {
            return Some(format!("some slots of {name} are not in sync"));
        }
        served = served.saturating_add(status.slots_served);
    }
    (served != u64::from(SLOTS)).then(|| "slots are moving between the hosts".into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Regression: a ring with an old host and one with many virtual nodes was never in sync.
    #[test]
    fn the_list_of_an_old_ring_may_skip_members_but_no_host() {
        let name = |rank: usize| json!({"id": rank.to_string(), "node": &"abbbcd"[rank..=rank], "vnode": 0});
        let member = |rank, successors: &[usize]| -> RingMember {
            let mut member = name(rank);
            member["phase"] = "member".into();
            member["successors"] = successors.iter().copied().map(name).collect();
            serde_json::from_value(member).unwrap()
        };
        let following = [1, 2, 3, 4, 5].map(|rank| member(rank, &[]));
        let knows = |list: &[usize]| {
            [false, true].map(|gaps| knows_successors(&member(0, list), following.iter(), 3, gaps))
        };
        assert_eq!(
            [knows(&[1, 2, 3]), knows(&[1, 2, 4])],
            [[true; 2], [false, true]]
        );
        for list in [&[1, 2, 5][..], &[2, 3, 4], &[1, 2], &[1, 4, 3]] {
            assert_eq!(knows(list), [false; 2], "{list:?}");
        }
    }
}
