//! Lists and counts keys, for `/keys` and for SCAN, KEYS and DBSIZE. Shard 0 takes the steps.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, Once};

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use engine::operators::AdminAnswer;
use engine::scan::{Listing, ScanError, ScanRequest};
use proto::limits::PATTERN_BYTES_MAX;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::{Query, Refusal, bad, json};
use crate::limits::ADMIN_DEADLINE;
use crate::node::control::Call;
use crate::node::{NoAnswer, Node};

#[derive(Deserialize)]
pub(super) struct KeysQuery {
    #[serde(rename = "match")]
    pattern: Option<String>,
    #[serde(default)]
    cursor: u64,
    count: Option<u32>,
    #[serde(default)]
    db: u8,
}

/// `GET /keys`. A name that is not UTF-8 is an object with its bytes.
pub(super) async fn get(
    State(node): State<Arc<Node>>,
    Query(query): Query<KeysQuery>,
) -> Result<Response, Refusal> {
    let pattern = query.pattern.unwrap_or_else(|| "*".into()).into_bytes();
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(bad(&format!(
            "a pattern has at most {PATTERN_BYTES_MAX} bytes"
        )));
    }
    let count = query.count.unwrap_or(1_000);
    if count == 0 {
        return Err(bad("count is at least 1"));
    }
    let found = some(
        &node,
        ScanRequest {
            cursor: query.cursor,
            pattern,
            count,
            database: super::kv::database(query.db)?,
            ..ScanRequest::default()
        },
    )
    .await?;
    let show = |name: &Vec<u8>| {
        str::from_utf8(name).map_or_else(|_| json!({ "hex": hex::encode(name) }), Into::into)
    };
    let keys: Vec<_> = found.names.iter().map(show).collect();
    Ok(json(
        &json!({ "cursor": found.cursor, "keys": keys, "unnamed": found.unnamed.len() }),
    ))
}

/// About `request.count` names, or fewer if few match.
pub(super) async fn some(node: &Node, request: ScanRequest) -> Result<Listing, Refusal> {
    let steps_max = (request.count / 1_000).clamp(4, 256);
    collect(node, request, steps_max, SOME_MIB_MAX).await
}

pub(super) async fn all(node: &Node, scope: ScanRequest) -> Result<Listing, Refusal> {
    let request = ScanRequest {
        count: ALL_NAMES_MAX + 1,
        ..scope
    };
    let found = collect(node, request, u32::MAX, ALL_MIB_MAX).await?;
    if found.cursor != 0 {
        return Err(bad(&format!(
            "more than {ALL_NAMES_MAX} keys or {ALL_MIB_MAX} MiB of names match: use SCAN"
        )));
    }
    Ok(found)
}

pub(super) async fn count(node: &Node, request: ScanRequest) -> Result<u64, Refusal> {
    Ok(collect(node, request, 1, 1).await?.keys)
}

/// One of the first names from a random slot on.
pub(super) async fn random(node: &Node, scope: ScanRequest) -> Result<Option<Vec<u8>>, Refusal> {
    let number = RandomState::new().hash_one(0) as usize;
    for first_slot in [(number >> 48) as u16, 0] {
        let mut names = collect(
            node,
            ScanRequest {
                first_slot,
                count: 1,
                ..scope.clone()
            },
            u32::MAX,
            ALL_MIB_MAX,
        )
        .await?
        .names;
        if !names.is_empty() {
            return Ok(Some(names.swap_remove(number % names.len())));
        }
    }
    Ok(None)
}

/// Takes steps until the scan ends, enough names are there, or a limit is reached.
async fn collect(
    node: &Node,
    mut request: ScanRequest,
    steps_max: u32,
    mib_max: u32,
) -> Result<Listing, Refusal> {
    // RANDOMKEY collects one name, and must not wait behind KEYS.
    let (places, limit) = if mib_max > SOME_MIB_MAX && request.count > 1 {
        (
            &LONG_LISTS,
            "a node runs one KEYS at a time, and others were first: use SCAN",
        )
    } else {
        (
            &SHORT_LISTS,
            "a node runs eight scans at a time, and others were first",
        )
    };
    let _place = timeout(ADMIN_DEADLINE, places.acquire())
        .await
        .map_err(|_| {
            static TOLD: Once = Once::new();
            TOLD.call_once(|| tracing::warn!("a client was refused: {limit}"));
            Refusal(StatusCode::SERVICE_UNAVAILABLE, limit.into())
        })?;
    let (mut all, mut bytes) = (Listing::default(), 0);
    for _ in 0..steps_max {
        let AdminAnswer::Keys(step) = node
            .ask(0, |reply| Call::Scan(request.clone(), reply))
            .await?
        else {
            return Err(NoAnswer::Late.into());
        };
        let step = step?;
        bytes += step.names.iter().map(Vec::len).sum::<usize>();
        request.count = request.count.saturating_sub(step.names.len() as u32);
        (request.cursor, all.cursor, all.keys) = (step.cursor, step.cursor, step.keys);
        all.unnamed
            .extend(step.unnamed.into_iter().filter(|_| mib_max <= SOME_MIB_MAX));
        all.names.extend(step.names);
        if step.cursor == 0 || request.count == 0 || bytes >> 20 >= mib_max as usize {
            break;
        }
    }
    Ok(all)
}

impl From<ScanError> for Refusal {
    fn from(error: ScanError) -> Self {
        let status = match error {
            ScanError::Cursor => StatusCode::BAD_REQUEST,
            ScanError::Unserved(_) | ScanError::NotMember => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self(status, error.to_string())
    }
}

const SOME_MIB_MAX: u32 = 4;
const ALL_MIB_MAX: u32 = 64;
const ALL_NAMES_MAX: u32 = 1 << 20;

/// The lists that are collected at a time. They bound the memory for names.
static LONG_LISTS: Semaphore = Semaphore::const_new(1);
static SHORT_LISTS: Semaphore = Semaphore::const_new(8);
