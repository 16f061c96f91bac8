//! The check of `/readyz?to-stop`: whether the ring serves all keys if this host stops now.

use std::collections::BTreeSet;

use files::config::{Config, Minority};
use proto::slot::SLOTS;

use super::readiness::Check;
use super::survey::Survey;
use crate::node::control::PROBATION_ADVICE;
use crate::node::{NoAnswer, Node};

pub(super) async fn checks(node: &Node) -> Vec<Check> {
    let judged = async {
        let survey = Survey::take(node).await?;
        let absent = survey.absent_voters(node).await?.len();
        let mut reasons = obstacles(&survey, absent, &node.current().config);
        // The deputies report their slots as not in sync, which does not tell the operator why.
        if !reasons.is_empty()
            && node
                .input(|core, _| core.replica().probation_end())
                .await?
                .is_some()
        {
            reasons.insert(0, PROBATION_ADVICE.into());
        }
        Ok::<_, NoAnswer>(reasons)
    };
    let reasons = judged.await.unwrap_or_else(|error| vec![error.to_string()]);
    if reasons.is_empty() {
        return vec![(true, "can stop".into())];
    }
    reasons
        .iter()
        .map(|why| (false, format!("can stop: {why}")))
        .collect()
}

fn obstacles(survey: &Survey, absent: usize, config: &Config) -> Vec<String> {
    let hosts = survey.hosts();
    if !hosts.contains_key(survey.own.as_str()) {
        return vec![
            "this node is not in the ring, and cannot tell whether the others wait for it".into(),
        ];
    }
    let mut reasons = Vec::from_iter(survey.down().iter().map(|it| format!("{it} is down")));
    let members = survey.members.iter();
    let unsettled =
        members.filter(|it| it.phase != "member" || !hosts.contains_key(it.node.as_str()));
    reasons.extend(BTreeSet::from_iter(
        unsettled.map(|it| format!("{} is {}", it.node, it.host_state())),
    ));
    for (name, host) in &hosts {
        if host.state != "ready" && *name != survey.own {
            reasons.push(format!("{name} is {}", host.state));
        } else if host.slots_lacking > 0 || host.slots_unserved > 0 {
            reasons.push(format!("some slots of {name} are not in sync"));
        }
    }
    let served = hosts
        .values()
        .map(|it| it.slots_served)
        .fold(0, u64::saturating_add);
    if reasons.is_empty() && served != SLOTS as u64 {
        reasons.push("slots are moving between the hosts".into());
    }
    let copies = survey.replication().min(hosts.len());
    let needed = match config.minority {
        Minority::Serve => 1,
        Minority::Refuse => survey.majority(absent),
    };
    let needed = needed.max(config.write_quorum_min.into());
    if copies <= needed {
        reasons.push(format!(
            "a key needs {needed} of its hosts, and {} would be left: requests fail while this host is stopped",
            copies - 1
        ));
    }
    reasons
}
