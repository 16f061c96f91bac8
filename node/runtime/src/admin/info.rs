//! INFO, SLOWLOG and CLIENT LIST. Keys count at their servers, so the figures of all nodes add up to those of the ring.

use std::fmt::Write as _;

use engine::core::Core;
use proto::key::ALL_DATABASES;
use proto::message::scan::Tally;
use proto::slot::Slot;
use redis_commands::{bulks, reply};

use crate::front::meter::SLOW_MAX;
use crate::front::resp::clients::Filter;
use crate::front::resp::question::Slowlog;
use crate::front::resp::{REDIS_VERSION, clients, commands};
use crate::io::clock;
use crate::node::control::ShardReport;
use crate::node::{NoAnswer, Node, resident_bytes};

/// The text of INFO: the sections with these names, or the usual ones.
pub(super) async fn text(
    node: &Node,
    wanted: &[String],
    is_cluster: bool,
) -> Result<String, NoAnswer> {
    let has = |name: &str| wanted.iter().any(|it| it.eq_ignore_ascii_case(name));
    let is_wanted = |name| {
        has(name)
            || has("all")
            || has("everything")
            || name != "Commandstats" && (wanted.is_empty() || has("default"))
    };
    let fixed = sections(node, &node.reports().await?, is_cluster)
        .into_iter()
        .map(|(name, lines)| {
            (
                name,
                lines
                    .iter()
                    .map(|(key, value)| format!("{key}:{value}\r\n"))
                    .collect(),
            )
        });
    let all = fixed.chain([
        ("Commandstats", command_lines(node).await?),
        ("Keyspace", keyspace(node).await?),
    ]);
    Ok(Vec::from_iter(
        all.filter(|(name, _)| is_wanted(*name))
            .map(|(name, lines)| format!("# {name}\r\n{lines}")),
    )
    .join("\r\n"))
}

pub(super) async fn clients(node: &Node, filter: Filter) -> Result<String, NoAnswer> {
    let lines = node.run_all(move |it| clients::list(&it.api, &filter));
    Ok(lines.await?.concat())
}

pub(super) async fn slowlog(node: &Node, part: Slowlog, out: &mut Vec<u8>) -> Result<(), NoAnswer> {
    let shards = node.run_all(move |it| match part {
        Slowlog::Reset => Vec::from(it.api.figures.slow.take()),
        _ => Vec::from(it.api.figures.slow.borrow().clone()),
    });
    let mut all = shards.await?.concat();
    all.sort_by_key(|it| std::cmp::Reverse(it.id));
    all.truncate(SLOW_MAX);
    match part {
        Slowlog::Reset => reply::ok(out),
        Slowlog::Len => reply::integer(out, all.len() as i64),
        Slowlog::Get(count) => {
            reply::array(out, all.len().min(count));
            for slow in all.iter().take(count) {
                let (command, has_key) = commands::name_of(slow.command);
                let key = slow.key.name().filter(|it| has_key && !it.is_empty());
                reply::array(out, 6);
                for number in [slow.id, slow.wall_ms / 1000, slow.us.into()] {
                    reply::integer(out, number.cast_signed());
                }
                reply::array(out, 1 + usize::from(key.is_some()));
                bulks::extend(
                    out,
                    [command.to_uppercase().as_bytes()]
                        .into_iter()
                        .chain(key)
                        .chain([slow.from.to_string().as_bytes(), &slow.name]),
                );
            }
        }
    }
    Ok(())
}

async fn command_lines(node: &Node) -> Result<String, NoAnswer> {
    let shards = node.run_all(|it| it.api.figures.commands.clone()).await?;
    let mut lines = String::new();
    for number in 0..=u8::MAX {
        let [calls, us] = [0, 1].map(|at| {
            shards
                .iter()
                .map(|it| it[usize::from(number)][at].get())
                .sum::<u64>()
        });
        if calls > 0 {
            let _ = write!(
                lines,
                "cmdstat_{}:calls={calls},usec={us},usec_per_call={:.2}\r\n",
                commands::name_of(number).0,
                us as f64 / calls as f64
            );
        }
    }
    Ok(lines)
}

async fn keyspace(node: &Node) -> Result<String, NoAnswer> {
    let count = |core: &Core| {
        let served = Vec::from_iter(Slot::all().filter(|slot| core.tally_in(0, *slot).is_some()));
        Vec::<Tally>::from_iter((0..ALL_DATABASES).map(|database| {
            served
                .iter()
                .map(|slot| core.shard().store().tally_in(database, *slot))
                .sum()
        }))
    };
    let shards = node.run_shards(move |it| it.shell.look(count)).await?;
    let line = |database: usize| {
        let Tally { values, expiring } = shards.iter().map(|it| it[database]).sum();
        (values > 0).then(|| format!("db{database}:keys={values},expires={expiring},avg_ttl=0\r\n"))
    };
    Ok((0..ALL_DATABASES.into()).filter_map(line).collect())
}

fn sections(node: &Node, reports: &[ShardReport], is_cluster: bool) -> Vec<Section> {
    let current = node.current();
    let config = &current.config;
    let (mode, address) = match is_cluster {
        true => ("cluster", config.cluster_address),
        false => ("standalone", config.resp_address),
    };
    let sum = |field: fn(&ShardReport) -> u64| reports.iter().map(field).sum::<u64>();
    let has_log = u8::from(config.data_dir.is_some());
    let used_bytes = sum(|shard| shard.memory.bytes_used);
    let (connections, commands) = (
        sum(|shard| shard.api.connections),
        sum(|shard| shard.api.commands),
    );
    // Clients of Sentinel and load balancers avoid a replica.
    let role = match node.cluster.aside.is_on() {
        true => vec![
            ("role", "slave".into()),
            ("master_link_status", "down".into()),
        ],
        false => vec![("role", "master".into())],
    };
    let in_doubt = (
        "slots_in_doubt",
        sum(|shard| shard.doubt.in_doubt).to_string(),
    );
    let uptime_s = clock::monotonic().as_secs();
    let clients: usize = reports.iter().map(|shard| shard.api_open).sum();
    vec![
        (
            "Server",
            vec![
                ("redis_version", REDIS_VERSION.into()),
                ("redis_mode", mode.into()),
                ("chordite_version", env!("CARGO_PKG_VERSION").into()),
                ("chordite_routing", config.routing.to_string()),
                (
                    "chordite_proximity",
                    u8::from(config.has_proximity()).to_string(),
                ),
                ("chordite_minority", config.minority.to_string()),
                ("chordite_reads", config.reads.word().into()),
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
                ("maxmemory_policy", config.eviction.redis_name().into()),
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
                (
                    "expired_keys",
                    sum(|shard| shard.counters.expired).to_string(),
                ),
                (
                    "evicted_keys",
                    sum(|shard| shard.counters.evicted).to_string(),
                ),
                (
                    "keyspace_hits",
                    sum(|shard| shard.counters.hits).to_string(),
                ),
                (
                    "keyspace_misses",
                    sum(|shard| shard.counters.gets - shard.counters.hits).to_string(),
                ),
                (
                    "client_output_buffer_limit_disconnections",
                    sum(|shard| shard.api.slow_subscribers).to_string(),
                ),
                (
                    "split_transactions",
                    sum(|shard| shard.api.split_transactions).to_string(),
                ),
                (
                    "refused_commands",
                    sum(|shard| shard.api.refusals[0]).to_string(),
                ),
                (
                    "refused_sizes",
                    sum(|shard| shard.api.refusals[1]).to_string(),
                ),
                (
                    "refused_cross_slot",
                    sum(|shard| shard.api.refusals[2]).to_string(),
                ),
            ],
        ),
        ("Replication", [role, vec![in_doubt]].concat()),
        (
            "Cluster",
            vec![("cluster_enabled", u8::from(is_cluster).to_string())],
        ),
    ]
}

/// The name of a section, and the name and value of each line.
type Section = (&'static str, Vec<(&'static str, String)>);
