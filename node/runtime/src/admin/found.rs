//! `POST /found`: lets a blank node found a ring without the votes of other hosts, or a founder serve without them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::http::StatusCode;
use engine::core::Core;
use proto::chord::FoundingRule;
use proto::message::level::FormatLevel;

use super::Refusal;
use crate::node::control::ShardReport;
use crate::node::{NoAnswer, Node};

pub(super) async fn post(State(node): State<Arc<Node>>) -> Result<&'static str, Refusal> {
    let refusal = |why| Refusal(StatusCode::CONFLICT, format!("no ring was founded: {why}"));
    let is_held = |it: &ShardReport| it.lacks_second_host && it.copies.unserved > 0;
    if node.reports().await?.iter().any(is_held) {
        node.run_shards(|it| it.shell.input(Core::end_seconding))
            .await?;
        return Ok("this node no longer waits for a second host\n");
    }
    let is_blank = node.report().await?.level == FormatLevel::Joining;
    if !is_blank || !set_rule(&node, FoundingRule::Now).await? {
        return Err(refusal(
            "this node has met its ring already; see `chordite ready --in-sync`",
        ));
    }
    // The order must not outlast this request, even if the client goes away.
    let ordered = tokio::spawn(async move {
        let deadline = Instant::now() + PATIENCE;
        while node.input(|core, _| core.is_member()).await != Ok(true) && Instant::now() < deadline
        {
            tokio::time::sleep(PAUSE).await;
        }
        set_rule(&node, node.current().config.founding_rule()).await?;
        node.report().await
    });
    let report = ordered.await.map_err(|_| NoAnswer::Late)??;
    if report.is_member {
        return Ok("this node is a member of a ring now\n");
    }
    Err(refusal(
        report.waiting.as_deref().unwrap_or("see the node's log"),
    ))
}

async fn set_rule(node: &Node, rule: FoundingRule) -> Result<bool, NoAnswer> {
    node.input(move |core, _| core.ring_mut().is_some_and(|it| it.set_founding_rule(rule)))
        .await
}

/// Longer than a vote of this node lasts, and two polls after it.
const PATIENCE: Duration = Duration::from_secs(8);
const PAUSE: Duration = Duration::from_millis(50);
