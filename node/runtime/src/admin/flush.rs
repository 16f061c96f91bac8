//! Checks whether FLUSHDB or FLUSHALL may run. A ring before format 5 has no flush tombstones, so there
//! they scan and delete like any client.

use engine::scan::ScanRequest;
use futures_util::future::try_join_all;
use proto::key::{DATABASES, Key};
use proto::message::Request;

use super::{Refusal, keys, kv};
use crate::node::Node;

/// The error is a reply for the client.
pub(super) async fn run(
    node: &Node,
    scope: ScanRequest,
    is_all: bool,
    has_tombstones: bool,
) -> Result<(), String> {
    if !(node.current().config.is_dev || node.current().config.allows_flush) {
        return Err("ERR only nodes that `chordite dev` has started can remove all values at once, and those with `flush = allow`".into());
    }
    let database = if is_all { 0 } else { scope.database };
    keys::count(
        node,
        ScanRequest {
            database,
            ..scope.clone()
        },
    )
    .await
    .map_err(|Refusal(_, why)| format!("NOREPLICAS nothing was changed: {why}"))?;
    if has_tombstones {
        return Ok(());
    }
    if scope.database >= DATABASES && !is_all {
        return Err(format!("ERR {}", redis_commands::table::NEEDS_FORMAT_5));
    }
    for database in (0..DATABASES).filter(|it| is_all || *it == scope.database) {
        remove(
            node,
            ScanRequest {
                database,
                count: 4_000,
                ..scope.clone()
            },
        )
        .await
        .map_err(|Refusal(_, why)| format!("TRYAGAIN some values are left: {why}"))?;
    }
    Ok(())
}

async fn remove(node: &Node, mut request: ScanRequest) -> Result<(), Refusal> {
    loop {
        let mut found = keys::some(node, request.clone()).await?;
        found.unnamed.extend(
            found
                .names
                .iter()
                .map(|name| Key::in_database(request.database, name)),
        );
        for some in found.unnamed.chunks(DELETES_MAX) {
            try_join_all(
                some.iter()
                    .map(|key| kv::ask_in_order(node, Request::delete(*key))),
            )
            .await?;
        }
        request.cursor = found.cursor;
        if found.cursor == 0 {
            return Ok(());
        }
    }
}

/// Deletes in progress at a time.
const DELETES_MAX: usize = 512;
