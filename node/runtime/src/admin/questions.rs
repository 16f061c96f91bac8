//! Answers the commands of the Redis protocol that concern the whole node or the ring.

use std::sync::Arc;

use axum::http::StatusCode;
use engine::core::Core;
use engine::scan::ScanRequest;
use proto::message::scan::{ScanFilter, Tally};
use proto::slot::Slot;
use redis_commands::packed::Type;
use redis_commands::reply;

use super::{Refusal, cluster, flush, info, keys, sentinel};
use crate::front::resp::question::{About, Question};
use crate::node::Node;

/// Answers questions until the node ends. A connection has at most one in progress.
pub(super) async fn serve(node: Arc<Node>) {
    while let Ok(question) = node.questions.recv_async().await {
        if !matches!(question.about, About::Info(_) | About::SlotSize(_)) {
            // The answer may have to wait for other nodes.
            let node = Arc::clone(&node);
            tokio::spawn(async move { answer(&node, question).await });
        } else {
            answer(&node, question).await;
        }
    }
}

async fn answer(node: &Arc<Node>, question: Question) {
    let mut out = Vec::new();
    if let Err(Refusal(status, why)) = write_answer(node, &question, &mut out).await {
        out.clear();
        let code = if status == StatusCode::BAD_REQUEST {
            "ERR"
        } else {
            "TRYAGAIN"
        };
        reply::error(&mut out, &format!("{code} {why}"));
    }
    let _ = question.reply.send(out);
}

async fn write_answer(
    node: &Arc<Node>,
    question: &Question,
    out: &mut Vec<u8>,
) -> Result<(), Refusal> {
    // A client of Redis Cluster asks every node itself.
    let slots = match &question.own_slots {
        Some(own) if !matches!(question.about, About::SlotSize(_)) => {
            Some(cluster::covered(node, own, question.ring_changed_at).await?)
        }
        _ => None,
    };
    let scope = ScanRequest {
        slots,
        database: question.database,
        pattern: b"*".into(),
        ..ScanRequest::default()
    };
    match &question.about {
        About::Size => reply::integer(out, keys::count(node, scope).await?.cast_signed()),
        About::Info(wanted) => reply::text(
            out,
            &info::text(node, wanted, question.is_cluster).await?,
            question.is_resp3,
        ),
        About::Clients(filter) => reply::text(
            out,
            &info::clients(node, filter.clone()).await?,
            question.is_resp3,
        ),
        About::Slowlog(part) => info::slowlog(node, *part, out).await?,
        About::RandomKey => reply::maybe(
            out,
            keys::random(node, scope).await?.as_deref(),
            question.is_resp3,
        ),
        About::Keys(pattern) => names(
            out,
            &keys::all(
                node,
                ScanRequest {
                    pattern: pattern.clone(),
                    ..scope
                },
            )
            .await?
            .names,
        ),
        About::Scan {
            of,
            cursor,
            pattern,
            count,
        } => {
            let (database, kind) = ScanFilter::new(scope.database, of.map(Type::payload)).encode();
            let request = ScanRequest {
                cursor: *cursor,
                pattern: pattern.clone(),
                count: u32::try_from(*count).unwrap_or(u32::MAX),
                kind,
                database,
                ..scope
            };
            let found = keys::some(node, request).await?;
            reply::array(out, 2);
            reply::bulk(out, found.cursor.to_string().as_bytes());
            names(out, &found.names);
        }
        About::Cluster(part) => {
            let map = cluster::current(node, question.ring_changed_at).await?;
            cluster::write(&map, *part, question.is_resp3, out);
        }
        About::Sentinel(part, service) => {
            sentinel::write(node, (*part, service), question.is_resp3, out).await;
        }
        &About::SlotSize(slot) => {
            let shard = usize::from(slot.shard(u8::try_from(node.shards).unwrap_or(1)));
            let tally = node.run(shard, move |it| it.shell.look(|shard| tally(shard, slot)));
            match tally.await? {
                Some(tally) => reply::integer(out, tally.values.into()),
                None => reply::error(
                    out,
                    "NOREPLICAS the slot is in doubt, so its keys are not known",
                ),
            }
        }
        About::Flush {
            is_all,
            has_tombstones,
        } => match flush::run(node, scope, *is_all, *has_tombstones).await {
            Ok(()) => reply::ok(out),
            Err(why) => reply::error(out, &why),
        },
    }
    Ok(())
}

/// The values that a shard serves in a slot; `None` if it is in doubt.
fn tally(core: &Core, slot: Slot) -> Option<Tally> {
    let is_own = core.router().owns(&slot.position()) && core.replica().share(slot).is_some();
    core.tally_in(0, slot).or((!is_own).then(Tally::default))
}

fn names(out: &mut Vec<u8>, names: &[Vec<u8>]) {
    reply::array(out, names.len());
    names.iter().for_each(|name| reply::bulk(out, name));
}
