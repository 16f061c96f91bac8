//! The slots in doubt of all hosts: for `/ring`, and for `POST /accept-loss`, which ends the doubt.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use engine::operators::inquiries::Inquiry;
use engine::operators::member::RingMember;
use engine::operators::{AdminAnswer, AdminRequest};
use futures_util::future::join_all;
use proto::message::health::Doubt;
use proto::peer::NodeName;

use super::{Refusal, members};
use crate::node::Node;
use crate::node::control::Call;

/// Completes the state of the hosts whose summaries hint at doubt or at a wrong clock.
pub(super) async fn add_to(node: &Node, members: &mut [RingMember]) {
    join_all(members.iter_mut().map(|member| complete(node, member))).await;
}

async fn complete(node: &Node, member: &mut RingMember) {
    if let Some(host) = &mut member.host
        && (host.slots_lacking > 0 || host.clock_skew_ms >= 1_000)
    {
        match ask_host(node, &member.node, false).await {
            Some(doubt) => host.add_doubt(&doubt),
            None => member.host = None,
        }
    }
}

/// Lets every shard of every host serve its slots in doubt with the records that are in reach.
pub(super) async fn accept_loss(State(node): State<Arc<Node>>) -> Result<String, Refusal> {
    if !node.report().await?.is_member {
        let why = "this node is not a member of a ring, so nothing was given up: see its log";
        return Err(Refusal(StatusCode::SERVICE_UNAVAILABLE, why.into()));
    }
    let config = &node.current().config;
    let hosts: BTreeSet<_> = match config.work() {
        Some(_) => [config.advertise.to_string()].into(),
        None => members(&node, AdminRequest::Ring)
            .await?
            .into_iter()
            .map(|it| it.node)
            .collect(),
    };
    let answers = join_all(hosts.iter().map(|host| ask_host(&node, host, true))).await;
    let line = |(host, answer): (&String, &Option<Doubt>)| match answer {
        None => Some(format!(
            "{host} has not answered, and may still have slots in doubt"
        )),
        Some(Doubt { slots: 0, .. }) => None,
        Some(Doubt { slots, .. }) => Some(format!(
            "{host} has accepted the loss in {slots} of its slots"
        )),
    };
    let lines: Vec<_> = hosts.iter().zip(&answers).filter_map(line).collect();
    if answers.contains(&None) {
        Err(Refusal(StatusCode::GATEWAY_TIMEOUT, lines.join("\n")))
    } else if config.work().is_some() {
        let own = lines
            .first()
            .map_or("no slot of this host is in doubt", |it| it);
        Ok(format!(
            "{own}; in an open ring, each host decides for itself\n"
        ))
    } else if lines.is_empty() {
        Ok("no slot is in doubt: nothing was given up\n".into())
    } else {
        Ok(lines.join("\n") + "\n")
    }
}

/// The sum of the answers of a host's shards, if all of them answer.
pub(super) async fn ask_host(node: &Node, host: &str, accepts_loss: bool) -> Option<Doubt> {
    let host = NodeName::parse(host).ok()?;
    let ask = |shard| ask_shard(node, &host, shard, accepts_loss);
    let mut total = ask(0).await?;
    for other in join_all((1..total.shards).map(ask)).await {
        total.merge(other?);
    }
    Some(total)
}

async fn ask_shard(node: &Node, host: &NodeName, shard: u8, accepts_loss: bool) -> Option<Doubt> {
    let is_own = *host == node.current().config.advertise;
    let via = if is_own { shard.into() } else { 0 };
    let inquiry = Inquiry {
        host: host.clone(),
        shard,
        accepts_loss,
    };
    match node.ask(via, |reply| Call::Inquire(inquiry, reply)).await {
        Ok(AdminAnswer::Doubt(doubt)) => doubt,
        _ => None,
    }
}
