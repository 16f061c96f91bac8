//! Kademlia's buckets and rounds, and emulated delays, as `/status` and `/lookup` show them.

use std::time::Instant;

use axum::http::StatusCode;
use engine::core::Core;
use engine::operators::member::MemberName;
use engine::operators::{AdminAnswer, AdminRequest};
use files::config::{Config, Routing};
use proto::chord::LookupFound;
use proto::id::Id;
use proto::kademlia::{Goal, bucket_of};
use proto::message::{LookupAnswer, LookupFailure};
use serde::Serialize;

use super::{Refusal, bad};
use crate::node::control::{Call, ShardReport};
use crate::node::{NoAnswer, Node};

#[derive(Serialize)]
pub(super) struct KademliaStatus {
    k: usize,
    alpha: usize,
    refresh_ms: u128,
    lookups: u64,
    rounds: u64,
    /// Those of shard 0, which answers other nodes.
    buckets: Vec<Bucket>,
}

#[derive(Serialize)]
struct Bucket {
    /// The leading bits that its ids share with the node's.
    bucket: usize,
    contacts: usize,
    replacements: usize,
}

impl KademliaStatus {
    pub(super) fn of(config: &Config, shards: &[ShardReport]) -> Option<Self> {
        let buckets = shards.first()?.buckets.iter().enumerate();
        (config.routing == Routing::Kademlia).then(|| Self {
            k: config.kademlia.k,
            alpha: config.kademlia.alpha,
            refresh_ms: config.kademlia.refresh.as_millis(),
            lookups: shards.iter().map(|it| it.kademlia.lookups).sum(),
            rounds: shards.iter().map(|it| it.kademlia.rounds).sum(),
            buckets: buckets
                .map(|(bucket, &(contacts, replacements))| Bucket {
                    bucket,
                    contacts,
                    replacements,
                })
                .collect(),
        })
    }
}

#[derive(Serialize)]
pub(super) struct DelayStatus {
    one_way_ms: u128,
    jitter_ms: u128,
    round_trips_ms: Vec<(String, u128)>,
}

impl DelayStatus {
    pub(super) fn of(config: &Config) -> Option<Self> {
        (!(config.delay + config.delay_jitter).is_zero() || !config.round_trips.is_empty()).then(
            || Self {
                one_way_ms: config.delay.as_millis(),
                jitter_ms: config.delay_jitter.as_millis(),
                round_trips_ms: config
                    .round_trips
                    .iter()
                    .map(|(name, time)| (name.to_string(), time.as_millis()))
                    .collect(),
            },
        )
    }
}

/// The further fields of `/lookup`.
#[derive(Serialize)]
pub(super) struct Rounds {
    rounds: usize,
    queries: Vec<Query>,
    #[serde(skip_serializing_if = "Option::is_none")]
    closest: Option<Vec<MemberName>>,
}

#[derive(Serialize)]
struct Query {
    round: u8,
    node: String,
    /// The bucket of that node which covers the position.
    bucket: usize,
    outcome: &'static str,
}

pub(super) async fn trace(
    node: &Node,
    target: Id,
    goal: Goal,
) -> Result<(LookupAnswer, Rounds), Refusal> {
    if node.current().config.routing != Routing::Kademlia {
        return Err(bad(
            "the closest nodes by XOR are known only with routing = kademlia",
        ));
    }
    let start = Instant::now();
    let AdminAnswer::Trace(trace) = node
        .ask(0, |reply| {
            Call::Admin(AdminRequest::Trace(target, goal), reply)
        })
        .await?
    else {
        return Err(NoAnswer::Late.into());
    };
    if let Some(failed) = node.input(Core::refusal_of_lookups).await? {
        return Err(failed.into());
    }
    let LookupFound {
        owner,
        predecessor,
        route,
        path,
    } = trace.result.map_err(|failure| {
        let why = if failure == LookupFailure::NotMember {
            "this node is not a member of a ring"
        } else {
            "no owner was found in time"
        };
        Refusal(StatusCode::SERVICE_UNAVAILABLE, why.into())
    })?;
    let queries = trace.converged.queries.iter().map(|it| Query {
        round: it.round,
        node: it.to.name().to_string(),
        bucket: bucket_of(&it.to.id(), &target),
        outcome: match it.has_answered {
            Some(true) => "answered",
            Some(false) => "silent",
            None => "not awaited",
        },
    });
    let rounds = Rounds {
        rounds: trace.converged.rounds,
        queries: queries.collect(),
        closest: (goal == Goal::Closest).then(|| {
            trace
                .converged
                .closest
                .iter()
                .map(MemberName::from)
                .collect()
        }),
    };
    Ok((
        LookupAnswer {
            owner,
            predecessor,
            route,
            path,
            elapsed_us: start.elapsed().as_micros() as u64,
        },
        rounds,
    ))
}
