//! The part of `/readyz?in-sync` that concerns other hosts. Only the owner of a slot knows whether its
//! replicas are in sync, so a host cannot tell by itself that it has all its copies. And an owner
//! misses no copy on a host that it has not heard of yet.

use std::collections::{BTreeMap, BTreeSet};

use engine::operators::member::RingMember;
use proto::slot::SLOTS;

use super::hosts;
use super::readiness::Check;
use crate::node::{NoAnswer, Node, roster};

pub(super) async fn check(node: &Node) -> Check {
    let judged = async {
        // The roster comes first, so that a host which joins meanwhile is in one of the two lists.
        let expected = roster::with(node, |roster, _| {
            Vec::from_iter(roster.undecided().map(ToString::to_string))
        });
        let (expected, members) = (expected.await?, hosts(node).await?);
        let successors = node.current().config.successors.into();
        let flaw = unsettled_host(&members, &expected, successors);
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
        let known = member.successors.iter().map(|it| &it.id);
        !known.eq(following.take(successors).map(|it| &it.id))
    })?;
    Some(format!("{} does not know its successors yet", member.node))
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
