//! `/backup` and `/restore`. They scan, read and write like any client, and keep nothing between
//! two requests, so each can be repeated.

mod copies;
mod keeping;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::State;
use axum::http::header::CONTENT_LENGTH;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use data::backup::{BLOCK_BYTES, BLOCK_BYTES_MAX, Entry};
use engine::scan::ScanRequest;
use files::utc::wall_clock;
use futures_util::future::try_join_all;
use proto::key::{ALL_DATABASES, Key};
use proto::label::Kind;
use proto::message::{Action, Answer, Change, Condition, Edit, Expiry, Request};
use serde::Deserialize;
use tokio::time::timeout;

use super::{Query, Refusal, bad, is_on, keys, kv};
use crate::node::{NoAnswer, Node};

#[derive(Deserialize)]
pub(super) struct ListQuery {
    #[serde(default)]
    cursor: u64,
    copies: Option<String>,
}

/// `GET /backup`: the next keys of the ring, as entries without values. With `copies`, the next
/// values that this node stores.
pub(super) async fn list(
    State(node): State<Arc<Node>>,
    Query(ListQuery { cursor, copies }): Query<ListQuery>,
) -> Result<impl IntoResponse, Refusal> {
    if let Some(cursor) = copies {
        let (next, block) = copies::page(&node, &cursor, ring_time_ms(&node).await?).await?;
        return Ok(([("chordite-next", next)], block));
    }
    let database = kv::database((cursor >> CURSOR_BITS) as u8)?;
    let found = keys::some(
        &node,
        ScanRequest {
            cursor: cursor % (1 << CURSOR_BITS),
            pattern: b"*".into(),
            count: 4_000,
            database,
            ..ScanRequest::default()
        },
    )
    .await?;
    let named = found
        .names
        .iter()
        .map(|name| (Key::in_database(database, name), &name[..]));
    let mut out = Vec::new();
    for (key, name) in named.chain(found.unnamed.iter().map(|key| (*key, &[][..]))) {
        let name = if key.is_hashed() { name } else { &[] };
        Entry {
            key,
            expiry_ms: 0,
            name,
            value: &[],
            kind: Kind::String,
        }
        .write(&mut out);
    }
    // Only format 5 has the further databases.
    let databases = if node.report().await?.format >= 5 {
        ALL_DATABASES
    } else {
        proto::key::DATABASES
    };
    let cursor = u64::from((database + u8::from(found.cursor == 0)) % databases) << CURSOR_BITS
        | found.cursor;
    Ok(([("chordite-cursor", cursor.to_string())], out))
}

/// `POST /backup`: the values of the first keys in the request, until a block is full.
pub(super) async fn read(
    State(node): State<Arc<Node>>,
    headers: HeaderMap,
    body: Body,
) -> Result<impl IntoResponse, Refusal> {
    let body = receive(&headers, body).await?;
    let wanted = entries(&body)?;
    let (mut out, mut done) = (Vec::new(), 0);
    while done < wanted.len() && out.len() < BLOCK_BYTES {
        let next = &wanted[done..wanted.len().min(done + reads_after(done, out.len()))];
        let (node, kept_bytes) = (&node, &AtomicUsize::new(0));
        let answers = try_join_all((0..next.len()).map(|index| async move {
            let found = match kv::ask(node, Request::get(next[index].key)).await? {
                Answer::Absent(_) => None,
                answer => Some(answer.into_found().ok_or(NoAnswer::Late)?),
            };
            // Values far beyond a block are dropped as they arrive, and read again later.
            let bytes = found.as_ref().map_or(0, |(_, it)| it.value.len());
            let has_room = kept_bytes.fetch_add(bytes, Ordering::Relaxed) < KEPT_BYTES_MAX;
            Ok::<_, Refusal>((has_room || index == 0).then_some(found))
        }))
        .await?;
        for (entry, found) in next.iter().zip(answers.into_iter().map_while(|it| it)) {
            if out.len() >= BLOCK_BYTES {
                break;
            }
            if let Some((kind, found)) = found {
                Entry {
                    kind,
                    expiry_ms: found.expiry_ms,
                    value: &found.value,
                    ..*entry
                }
                .write(&mut out);
            }
            done += 1;
        }
    }
    Ok(([(COUNT, done.to_string())], out))
}

/// The number of keys to read at once when `done` keys have filled `bytes` of a block. Each batch waits for a majority
/// of the hosts, so it tries to fill the block. It has at least `done` keys, in case the first values were the longest.
/// Little is read in vain, because `chordite backup` names only twice as many keys as its last block took.
fn reads_after(done: usize, bytes: usize) -> usize {
    let fitting = ((BLOCK_BYTES - bytes) * done).div_ceil(bytes.max(1));
    fitting.max(done).clamp(1, READS_MAX)
}

#[derive(Deserialize)]
pub(super) struct RestoreQuery {
    replace: Option<String>,
}

/// `POST /restore`: stores the entries that have not expired. A key that has another value keeps it,
/// unless the query has `replace`.
pub(super) async fn restore(
    State(node): State<Arc<Node>>,
    Query(RestoreQuery { replace }): Query<RestoreQuery>,
    headers: HeaderMap,
    body: Body,
) -> Result<impl IntoResponse, Refusal> {
    let body = receive(&headers, body).await?;
    let mut entries = entries(&body)?;
    let (received, now_ms) = (entries.len(), ring_time_ms(&node).await?);
    entries.retain(|entry| entry.expiry_ms == 0 || entry.expiry_ms > now_ms);
    let value_max = node.current().config.value_max as usize;
    if entries.iter().any(|entry| entry.value.len() > value_max) {
        return Err(bad(&format!(
            "a value has at most {value_max} bytes (`value_max`)"
        )));
    }
    let mut differing = 0;
    for some in entries.chunks(WRITES_MAX) {
        if is_on(replace.as_deref()) {
            try_join_all(
                some.iter()
                    .map(|it| kv::ask(&node, write(it, Condition::Always))),
            )
            .await?;
        } else {
            differing += keeping::store(&node, some).await?;
        }
    }
    let counts = [
        (COUNT, entries.len() - differing),
        ("chordite-expired", received - entries.len()),
        ("chordite-differing", differing),
    ];
    let said = if differing > 0 {
        "some keys keep their other values\n"
    } else if entries.is_empty() {
        "nothing was stored\n"
    } else {
        "stored\n"
    };
    Ok((counts.map(|(name, count)| (name, count.to_string())), said))
}

async fn ring_time_ms(node: &Node) -> Result<u64, NoAnswer> {
    let correction_ms = node.report().await?.clock_correction_ms;
    Ok((wall_clock().as_millis() as u64).saturating_add_signed(correction_ms))
}

fn write(entry: &Entry<'_>, condition: Condition) -> Request<Vec<u8>> {
    let expiry = match entry.expiry_ms {
        0 => Expiry::Never,
        at => Expiry::At(at),
    };
    let request = Request::new(
        entry.key,
        Action::Change(Change {
            edit: match entry.kind {
                Kind::String => Edit::Put,
                Kind::Hash => Edit::PutHash,
            },
            ..Change::put(condition, expiry, entry.value.to_vec())
        }),
    );
    if entry.name.is_empty() {
        request
    } else {
        request.named(entry.name.to_vec())
    }
}

async fn receive(headers: &HeaderMap, body: Body) -> Result<Bytes, Refusal> {
    let late = |_| {
        Refusal(
            StatusCode::REQUEST_TIMEOUT,
            "the entries arrive too slowly".into(),
        )
    };
    let body = timeout(Duration::from_secs(60), to_bytes(body, BLOCK_BYTES_MAX))
        .await
        .map_err(late)?;
    // A declared length of 0 is no such fault.
    if body.as_ref().is_ok_and(Bytes::is_empty) && !headers.contains_key(CONTENT_LENGTH) {
        return Err(bad(
            "the request has no body and no Content-Length: check for a line break in a header, such as the password",
        ));
    }
    body.map_err(|_| {
        bad(&format!(
            "the body is cut off, or has more than {BLOCK_BYTES_MAX} bytes"
        ))
    })
}

fn entries(body: &[u8]) -> Result<Vec<Entry<'_>>, Refusal> {
    Entry::read_all(body).ok_or_else(|| {
        bad("the body is not a list of entries: use `chordite backup` or `chordite restore`")
    })
}

/// The header with the number of keys that were read or stored.
const COUNT: &str = "chordite-count";
/// Requests in progress at a time. Each read may bring a value of `value_max`.
const READS_MAX: usize = 64;
const KEPT_BYTES_MAX: usize = 4 * BLOCK_BYTES;
const WRITES_MAX: usize = 256;
/// The bits above these in a cursor are the database.
const CURSOR_BITS: u32 = 56;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_has_the_keys_that_probably_fit() {
        assert_eq!(reads_after(0, 0), 1);
        assert_eq!(reads_after(1, BLOCK_BYTES / 16 + 40), 15);
        assert_eq!(reads_after(1, 100), READS_MAX);
        assert_eq!(reads_after(8, BLOCK_BYTES - 1), 8);
    }
}
