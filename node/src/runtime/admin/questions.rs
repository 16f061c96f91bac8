//! Answers the commands of the Redis protocol that concern the whole node or the ring.

use std::fmt::Write as _;
use std::sync::Arc;

use axum::http::StatusCode;

use super::{Refusal, cluster, flush, keys};
use crate::engine::scan::ScanRequest;
use crate::runtime::front::resp::REDIS_VERSION;
use crate::runtime::front::resp::question::{About, Question};
use crate::runtime::front::resp::reply;
use crate::runtime::node::control::{Call, CoreReport};
use crate::runtime::node::{NoAnswer, Node, resident_bytes};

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
    let is_own = question.is_cluster;
    match &question.about {
        About::Size => reply::integer(out, keys::count(node, is_own).await?.cast_signed()),
        About::Info(wanted) => {
            let mut sections = sections(node, &node.reports().await?, question.is_cluster);
            sections.push(("Keyspace", keyspace(node).await?));
            reply::text(out, &info(sections, wanted), question.is_resp3);
        }
        About::Keys(pattern) => names(out, &keys::all(node, pattern.clone(), is_own).await?.names),
        About::Scan {
            cursor,
            pattern,
            count,
        } => {
            let request = ScanRequest {
                cursor: *cursor,
                pattern: pattern.clone(),
                count: u32::try_from(*count).unwrap_or(u32::MAX),
                is_own,
            };
            let found = keys::some(node, request).await?;
            reply::array(out, 2);
            reply::bulk(out, found.cursor.to_string().as_bytes());
            names(out, &found.names);
        }
        About::Cluster(part) => {
            let map = cluster::current(node).await?;
            cluster::write(&map, *part, question.is_resp3, out);
        }
        About::SlotSize(slot) => {
            let core = usize::from(slot.core(u8::try_from(node.cores.len()).unwrap_or(1)));
            let tally = node
                .ask(core, |reply| Call::Tally(Some(*slot), reply))
                .await?;
            match tally {
                Some(tally) => reply::integer(out, tally.values.into()),
                None => reply::error(
                    out,
                    "NOREPLICAS the slot is in doubt, so its keys are not known",
                ),
            }
        }
        About::Flush => match flush::run(node, question.is_cluster).await {
            Ok(()) => reply::ok(out),
            Err(why) => reply::error(out, &why),
        },
    }
    Ok(())
}

fn names(out: &mut Vec<u8>, names: &[Vec<u8>]) {
    reply::array(out, names.len());
    names.iter().for_each(|name| reply::bulk(out, name));
}

/// The text of INFO: the sections with these names, or all of them.
fn info(sections: Vec<Section>, wanted: &[String]) -> String {
    let is_wanted = |name: &str| {
        let is_it = |wanted: &String| {
            wanted.eq_ignore_ascii_case(name)
                || matches!(wanted.as_str(), "all" | "default" | "everything")
        };
        wanted.is_empty() || wanted.iter().any(is_it)
    };
    let mut text = String::new();
    for (name, lines) in sections {
        if !is_wanted(name) {
            continue;
        }
        let gap = if text.is_empty() { "" } else { "\r\n" };
        let _ = write!(text, "{gap}# {name}\r\n");
        for (key, value) in lines {
            let _ = write!(text, "{key}:{value}\r\n");
        }
    }
    text
}

/// The sections of INFO with their lines.
fn sections(node: &Node, reports: &[CoreReport], is_cluster: bool) -> Vec<Section> {
    let current = node.current();
    let config = &current.config;
    let (mode, address) = match is_cluster {
        true => ("cluster", config.cluster_address),
        false => ("standalone", config.resp_address),
    };
    let sum = |field: fn(&CoreReport) -> u64| reports.iter().map(field).sum::<u64>();
    let has_log = u8::from(config.data_dir.is_some());
    let used_bytes = sum(|core| core.memory.bytes_used);
    let (connections, commands) = (
        sum(|core| core.api.connections),
        sum(|core| core.api.commands),
    );
    let uptime_s = node.start.elapsed().as_secs();
    let clients: usize = reports.iter().map(|core| core.api_open).sum();
    vec![
        (
            "Server",
            vec![
                ("redis_version", REDIS_VERSION.into()),
                ("redis_mode", mode.into()),
                ("chordite_version", env!("CARGO_PKG_VERSION").into()),
                ("arch_bits", usize::BITS.to_string()),
                ("multiplexing_api", node.choice.driver.name().into()),
                ("process_id", std::process::id().to_string()),
                ("tcp_port", address.port().to_string()),
                ("uptime_in_seconds", uptime_s.to_string()),
                ("uptime_in_days", (uptime_s / 86_400).to_string()),
            ],
        ),
        (
            "Clients",
            vec![
                ("connected_clients", clients.to_string()),
                ("blocked_clients", "0".into()),
            ],
        ),
        (
            "Memory",
            vec![
                ("used_memory", used_bytes.to_string()),
                ("used_memory_rss", resident_bytes().to_string()),
                ("maxmemory", config.memory_max.to_string()),
                ("maxmemory_policy", "noeviction".into()),
            ],
        ),
        (
            "Persistence",
            vec![
                ("loading", "0".into()),
                ("rdb_bgsave_in_progress", "0".into()),
                ("aof_rewrite_in_progress", "0".into()),
                ("aof_enabled", has_log.to_string()),
            ],
        ),
        (
            "Stats",
            vec![
                ("total_connections_received", connections.to_string()),
                ("total_commands_processed", commands.to_string()),
                ("expired_keys", sum(|core| core.shard.expired).to_string()),
            ],
        ),
        (
            "Replication",
            vec![
                ("role", "master".into()),
                (
                    "slots_in_doubt",
                    sum(|core| core.doubt.in_doubt).to_string(),
                ),
            ],
        ),
        (
            "Cluster",
            vec![("cluster_enabled", u8::from(is_cluster).to_string())],
        ),
    ]
}

/// The keys that this node serves, so that the figures of all nodes add up to those of the ring.
async fn keyspace(node: &Node) -> Result<Lines, NoAnswer> {
    let (mut keys, mut expires) = (0, 0);
    for core in 0..node.cores.len() {
        let tally = node.ask(core, |reply| Call::Tally(None, reply)).await?;
        let tally = tally.unwrap_or_default();
        keys += u64::from(tally.values);
        expires += u64::from(tally.expiring);
    }
    let database = || ("db0", format!("keys={keys},expires={expires},avg_ttl=0"));
    Ok((keys > 0).then(database).into_iter().collect())
}

/// The name of a section, and its lines.
type Section = (&'static str, Lines);

/// Names and values.
type Lines = Vec<(&'static str, String)>;
