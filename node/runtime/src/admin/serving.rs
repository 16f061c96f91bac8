//! The check of `/readyz?serving`: whether the node can serve or relay any slot. If it is cut off,
//! it steps aside, and refuses the pages about the ring.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use proto::peer::NodeName;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::readiness::{self, Check, NOT_STOPPING, SHARDS_ANSWER};
use super::survey::Survey;
use super::{Refusal, doubt, sentinel};
use crate::aside::judge::Sight;
use crate::aside::rule;
use crate::front::resp::dismissal;
use crate::io::clock;
use crate::limits::ADMIN_DEADLINE;
use crate::node::control::ShardReport;
use crate::node::{NoAnswer, Node, roster};

pub(super) async fn checks(node: &Node, reports: Result<&[ShardReport], &NoAnswer>) -> Vec<Check> {
    if !node.is_serving() {
        return readiness::checks(node, reports);
    }
    let has_answered = reports.is_ok() && look(node).await.is_ok();
    let reach = match node.cluster.aside.is_on() {
        true => (false, format!("serves or relays: {CUT_OFF}")),
        false => (true, "serves or relays".into()),
    };
    vec![
        (has_answered, SHARDS_ANSWER.into()),
        readiness::membership(reports.unwrap_or_default()),
        (!node.is_stopping(), NOT_STOPPING.into()),
        reach,
    ]
}

/// Whether these conditions are met, at less cost.
pub(super) async fn is_usable(node: &Node) -> bool {
    let is_member = look(node).await.is_ok_and(|it| it.is_member);
    is_member && !node.is_stopping() && !node.cluster.aside.is_on()
}

/// Whether the node is aside now. It may have come back since the last look.
pub(super) async fn is_aside(node: &Node) -> bool {
    if node.cluster.aside.is_on() {
        let _ = look(node).await;
    }
    node.cluster.aside.is_on()
}

/// Applies the [`rule`] to a request for a page.
pub(super) async fn guard(
    State(node): State<Arc<Node>>,
    request: Request,
) -> Result<Request, Refusal> {
    let aside = &node.cluster.aside;
    let is_refused =
        aside.is_on() && aside.is_strict() && !rule::admits_page(request.method(), request.uri());
    if is_refused && is_aside(&node).await {
        let why = rule::REFUSAL.into();
        return Err(Refusal(StatusCode::SERVICE_UNAVAILABLE, why));
    }
    Ok(request)
}

/// Looks whenever a shard has news, and regularly while the node may be cut off.
pub(super) async fn watch(node: Arc<Node>) {
    let mut survey: Option<JoinHandle<()>> = None;
    let mut hosts = BTreeSet::new();
    loop {
        let sight = look(&node).await.ok();
        match sight.map(Sight::depends_on_others) {
            Some(true) if survey.as_ref().is_none_or(JoinHandle::is_finished) => {
                // Silent hosts hold up a survey for seconds, so the looks go on meanwhile.
                survey = Some(tokio::spawn(ask_others(Arc::clone(&node))));
            }
            Some(false) => survey.take().iter().for_each(JoinHandle::abort),
            _ => {}
        }
        tell_losses(&node, &mut hosts).await;
        let news = node.cluster.aside.news.notified();
        if node.cluster.aside.is_on() || sight.is_none_or(Sight::is_uncertain) {
            let _ = timeout(LOOK_PAUSE, news).await;
        } else {
            news.await;
        }
    }
}

/// Asks the shards, and steps aside or comes back if that is due.
async fn look(node: &Node) -> Result<Sight, NoAnswer> {
    let judge = timeout(ADMIN_DEADLINE, node.cluster.aside.judge.lock()).await;
    let mut judge = judge.map_err(|_| NoAnswer::Late)?;
    let was_aside = node.cluster.aside.is_on();
    let shards = node.run_shards(move |it| it.shell.look(|shard| Sight::of(shard, was_aside)));
    let sight = Sight::of_node(&shards.await?);
    let is_aside = judge.is_aside(sight, clock::monotonic());
    let is_change = node
        .cluster
        .aside
        .set(is_aside, node.current().config.allows_ranks());
    match (is_change, is_aside) {
        (true, true) => tracing::warn!("sending clients to other nodes: {CUT_OFF}"),
        (true, false) => tracing::info!("serving clients again"),
        (false, _) => {}
    }
    if is_change {
        node.cluster.aside.news.notify_one();
    }
    if is_aside {
        node.run_all(move |it| dismissal::close(&it.api, is_change))
            .await?;
    }
    Ok(sight)
}

/// Finds out whether any host in reach serves a slot, and returns when the next survey is due.
async fn ask_others(node: Arc<Node>) {
    let Ok(survey) = Survey::take(&node).await else {
        return sleep(SURVEY_PAUSE).await;
    };
    let hosts = survey.hosts();
    let witness = hosts
        .iter()
        .filter(|(_, it)| it.slots_served > it.slots_in_doubt)
        .min_by_key(|(_, it)| it.slots_in_doubt);
    let aside = &node.cluster.aside;
    aside.judge.lock().await.handle_survey(witness.is_some());
    aside.news.notify_one();
    sleep(SURVEY_PAUSE).await;
    // A survey asks every virtual node, and in a ring that forms, nearly all hosts wait like this one.
    // So the pause grows with the ring, unless a serving host falls silent or its slots in doubt change.
    let Some((host, status)) = witness else {
        return;
    };
    for _ in 2..hosts.len() {
        let doubt = doubt::ask_host(&node, host, false).await;
        if doubt.is_none_or(|it| it.slots != status.slots_in_doubt) {
            return;
        }
        sleep(SURVEY_PAUSE).await;
    }
}

/// Tells the clients of Sentinel about each of `hosts` that is no longer up, and renews the list.
async fn tell_losses(node: &Node, hosts: &mut BTreeSet<NodeName>) {
    let up = roster::with(node, |roster, _| {
        let mut up = BTreeSet::from_iter(roster.remembered().members.keys().cloned());
        for (host, _) in roster.down() {
            up.remove(host);
        }
        up
    });
    let Ok(up) = up.await else { return };
    if let Some(lost) = hosts.difference(&up).next()
        && is_usable(node).await
    {
        sentinel::announce(node, lost).await;
    }
    *hosts = up;
}

const CUT_OFF: &str = "this node reaches no majority for any slot, and no host that serves one";

const LOOK_PAUSE: Duration = Duration::from_millis(250);
const SURVEY_PAUSE: Duration = Duration::from_secs(1);
