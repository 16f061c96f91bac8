//! `POST /leave`: retires the node, unless the other hosts plainly cannot take its values. A node
//! that has begun to leave serves nothing, so the check comes first.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use engine::operators::layout::Layout;
use files::config::{Config, Minority};
use proto::peer::NodeName;
use serde::Deserialize;
use storage::store::{Eviction, SLOT_TABLE_BYTES};

use super::survey::{DISK_HANGS, Survey};
use super::{Query, Refusal, is_on};
use crate::node::Node;

#[derive(Deserialize)]
pub(super) struct LeaveQuery {
    force: Option<String>,
    /// The node begins to leave if silent hosts hold up the check for longer.
    check_ms: Option<u32>,
}

/// Answers when other nodes have all values of this one.
pub(super) async fn post(
    State(node): State<Arc<Node>>,
    Query(query): Query<LeaveQuery>,
) -> Result<String, Refusal> {
    let relieved = node.retirement.done.notified();
    if node.report().await?.members_known == 0 {
        let why = "there is no other node to take the values".to_owned();
        return Err(Refusal(StatusCode::CONFLICT, why));
    }
    if !is_on(query.force.as_deref()) {
        check(&node, query.check_ms.unwrap_or(u32::MAX)).await?;
    }
    node.retirement.begun.notify_one();
    relieved.await;
    let done = "other nodes have all values of this node\n";
    Ok(match node.retirement.warning.get() {
        Some(warning) => format!("{done}warning: {warning}\n"),
        None => done.to_owned(),
    })
}

/// Refuses if there is an obstacle. Leaves a warning if the hosts do not answer in time.
async fn check(node: &Node, limit_ms: u32) -> Result<(), Refusal> {
    let limit = Duration::from_millis(limit_ms.into());
    let Ok(survey) = tokio::time::timeout(limit, Survey::take(node)).await else {
        let warning = format!(
            "not all hosts answered within {limit_ms} ms, so the node leaves without the check of \
             their room and majority: run `chordite ring` on another host"
        );
        tracing::warn!("{warning}");
        node.retirement.warning.get_or_init(|| warning);
        return Ok(());
    };
    let survey = survey?;
    let absent = survey.absent_voters(node).await?;
    let Some(why) = obstacle(&survey, &absent, &node.current().config) else {
        return Ok(());
    };
    let why = format!("the node stays, because {why}; --force begins to leave nevertheless");
    Err(Refusal(StatusCode::CONFLICT, why))
}

fn obstacle(survey: &Survey, absent: &[NodeName], config: &Config) -> Option<String> {
    let mut others = survey.hosts();
    let own = others.remove(survey.own.as_str())?;
    if config.minority == Minority::Refuse
        && others.len() < survey.majority(absent.len())
        && let Some(down) = absent.first()
    {
        return Some(format!(
            "{down} is down, so the others would have no majority: start it, or add a host"
        ));
    }
    let bytes = own
        .store_bytes
        .saturating_sub(SLOT_TABLE_BYTES * u64::from(config.shards));
    let shares = shares(survey, config);
    let keep_all = others.len() < survey.replication();
    others.iter().find_map(|(name, host)| {
        let records = match keep_all {
            true => own.records.saturating_sub(host.records) as f64,
            false => own.records as f64 * shares.get(name)?,
        };
        let needed = (bytes as f64 * records / own.records.max(1) as f64) as u64;
        if host.state == DISK_HANGS {
            return Some(format!("the disk of {name} hangs: repair it first"));
        }
        if needed > 0 && host.state == "read-only" {
            return Some(format!("{name} cannot write to its disk: free space there"));
        }
        let free = survey.reports.get(*name)?.vitals.memory_max.saturating_sub(host.store_bytes);
        (needed > free && config.eviction == Eviction::None).then(|| {
            format!(
                "{name} would get about {} KiB of values, and has room for {} KiB: raise its memory_max, or add a host",
                needed.div_ceil(1024),
                free / 1024
            )
        })
    })
}

/// The part of this host's copies that each other host would get, if keys are spread evenly.
fn shares<'a>(survey: &'a Survey, config: &Config) -> BTreeMap<&'a str, f64> {
    let hosts = survey.hosts();
    let mut layout = Layout::of(
        &survey.members,
        survey.replication(),
        config.successors.into(),
    );
    layout.members.retain(|_, it| hosts.contains_key(it));
    let before = layout.groups();
    layout.members.retain(|_, it| *it != survey.own);
    let mut shares = BTreeMap::<_, f64>::new();
    for group in before {
        let after = layout.hosts_of(group.first).into_iter();
        for new_host in after.filter(|it| !group.hosts.contains(it)) {
            *shares.entry(new_host).or_default() += group.slots as f64;
        }
    }
    let total: f64 = shares.values().sum();
    shares.values_mut().for_each(|it| *it /= total);
    shares
}
