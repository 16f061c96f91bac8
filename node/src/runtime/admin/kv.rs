//! `/kv/NAME`: values over HTTP. Unlike the DHT API, it distinguishes an absent value (404) from a
//! request that the node could not serve (503).

use std::error::Error as _;
use std::sync::Arc;

use axum::body::{Body, HttpBody as _, to_bytes};
use axum::extract::rejection::QueryRejection;
use axum::extract::{self, Path, Query, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::middleware::map_request;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{self, MethodRouter};
use http_body_util::LengthLimitError;
use proto::key::Key;
use proto::limits::VALUE_BYTES_MAX;
use proto::message::{Action, Answer, Change, Condition, Edit, Expiry, Request, Stored};
use proto::version::Version;
use serde::Deserialize;
use tokio::time::timeout;

use super::{Refusal, bad, bad_query, is_on, parse_key, watch};
use crate::config::{parse_duration, whole_seconds};
use crate::runtime::limits::ADMIN_PEER_DEADLINE;
use crate::runtime::node::control::Call;
use crate::runtime::node::{NoAnswer, Node};
use crate::utc;

/// The methods of `/kv/{key}`. HEAD is answered like GET, without the value.
pub(super) fn methods() -> MethodRouter<Arc<Node>> {
    let writes = routing::put(write).post(create).delete(delete);
    writes.route_layer(map_request(refuse_watch)).get(read)
}

/// Refuses a write to a path from which the client could not read the value.
async fn refuse_watch(request: extract::Request) -> Result<extract::Request, Refusal> {
    let name = request.uri().path().strip_prefix("/kv/");
    if name.is_some_and(|name| name.ends_with(WATCH)) {
        return Err(bad(
            "/kv/KEY/watch takes only GET: if /watch is part of the name, write %2Fwatch",
        ));
    }
    Ok(request)
}

#[derive(Deserialize)]
struct KeyQuery {
    hex: Option<String>,
    ttl: Option<String>,
    watch: Option<String>,
}

/// The end of a path that asks for each new value.
const WATCH: &str = "/watch";

type KeyQueryResult = Result<Query<KeyQuery>, QueryRejection>;

async fn read(
    State(node): State<Arc<Node>>,
    Path(text): Path<String>,
    uri: Uri,
    query: KeyQueryResult,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let Query(query) = query.map_err(bad_query)?;
    // A slash that the client has sent as %2F belongs to the name.
    let watched = text
        .strip_suffix(WATCH)
        .filter(|_| uri.path().ends_with(WATCH));
    let key = key_of(watched.unwrap_or(&text), &query)?;
    if watched.is_some() || is_on(query.watch.as_deref()) {
        return watch::follow(node, key, &headers);
    }
    match ask(&node, Request::get(key)).await? {
        Answer::Value(found) => {
            let tag = tag(found.version);
            let head = [
                (header::CONTENT_TYPE.as_str(), "application/octet-stream"),
                (header::ETAG.as_str(), &tag),
                ("chordite-expires", &utc::show_expiry(found.expiry_ms)),
            ];
            let known = headers.get(header::IF_NONE_MATCH);
            if known.is_some_and(|known| known.as_bytes() == tag.as_bytes()) {
                return Ok((StatusCode::NOT_MODIFIED, head).into_response());
            }
            Ok((head, found.value).into_response())
        }
        Answer::Absent(_) => Err(absent()),
        _ => Err(NoAnswer::Late.into()),
    }
}

async fn write(
    State(node): State<Arc<Node>>,
    Path(text): Path<String>,
    query: KeyQueryResult,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Refusal> {
    put(&node, &text, query, condition(&headers), body).await
}

/// Stores a value if the key has none.
async fn create(
    State(node): State<Arc<Node>>,
    Path(text): Path<String>,
    query: KeyQueryResult,
    body: Body,
) -> Result<Response, Refusal> {
    put(&node, &text, query, Ok(Some(Wanted::Absent)), body).await
}

async fn put(
    node: &Node,
    text: &str,
    query: KeyQueryResult,
    wanted: Result<Option<Wanted>, Refusal>,
    body: Body,
) -> Result<Response, Refusal> {
    let value_max = node.current().config.value_max;
    let too_long = || {
        let why = format!("a value has at most {value_max} bytes");
        Refusal(StatusCode::PAYLOAD_TOO_LARGE, why)
    };
    if body.size_hint().lower() > VALUE_BYTES_MAX as u64 {
        return Err(too_long());
    }
    // Many clients send the whole value before they read an answer.
    let received = timeout(ADMIN_PEER_DEADLINE, to_bytes(body, VALUE_BYTES_MAX)).await;
    let received = received.map_err(|_| {
        let seconds = ADMIN_PEER_DEADLINE.as_secs();
        let why = format!("the value did not arrive within {seconds} s");
        Refusal(StatusCode::REQUEST_TIMEOUT, why)
    })?;
    let Query(query) = query.map_err(bad_query)?;
    let key = key_of(text, &query)?;
    let ttl_s = query.ttl.as_deref().map_or(Ok(0), ttl_s)?;
    let value = received.map_err(|error| match error.source() {
        Some(source) if source.is::<LengthLimitError>() => too_long(),
        _ => bad("the value did not arrive in the announced form"),
    })?;
    let value = value.to_vec();
    if value.is_empty() {
        return Err(bad("the value is empty"));
    }
    if value.len() > value_max as usize {
        return Err(too_long());
    }
    let length = value.len();
    let request = match wanted? {
        None => Request::put(key, ttl_s, value),
        Some(wanted) => {
            let put = Change::put(Condition::Always, expiry(ttl_s), value);
            Request::new(key, wanted.apply_to(put))
        }
    };
    let stored = stored(ask(node, request).await?)?;
    Ok(written(&stored_line(length, &stored, ttl_s), &stored))
}

/// The record that a write needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Wanted {
    Absent,
    Present,
    Version(Version),
}

impl Wanted {
    fn apply_to(self, change: Change<Vec<u8>>) -> Action<Vec<u8>> {
        let (condition, version) = match self {
            Self::Absent => (Condition::IsAbsent, Version::default()),
            Self::Present => (Condition::IsPresent, Version::default()),
            Self::Version(version) => (Condition::HasVersion, version),
        };
        Action::Change(Change {
            condition,
            version,
            ..change
        })
    }
}

/// The condition in `If-Match` or `If-None-Match`, if there is one.
fn condition(headers: &HeaderMap) -> Result<Option<Wanted>, Refusal> {
    let text = |name| {
        headers
            .get(name)
            .map(|value: &HeaderValue| value.as_bytes())
    };
    match (text(header::IF_MATCH), text(header::IF_NONE_MATCH)) {
        (None, None) => Ok(None),
        (None, Some(b"*")) => Ok(Some(Wanted::Absent)),
        (Some(b"*"), None) => Ok(Some(Wanted::Present)),
        (Some([b'"', version @ .., b'"']), None) => {
            let version = std::str::from_utf8(version).ok().and_then(Version::parse);
            // Another tag cannot be that of this value.
            Ok(Some(Wanted::Version(version.unwrap_or_default())))
        }
        _ => Err(bad(
            "a write takes If-Match with one ETag or *, or If-None-Match: *",
        )),
    }
}

const fn expiry(ttl_s: u32) -> Expiry {
    match ttl_s {
        0 => Expiry::Never,
        seconds => Expiry::After(seconds as u64 * 1000),
    }
}

/// The ETag of a value.
pub(super) fn tag(version: Version) -> String {
    format!("\"{version}\"")
}

/// The result of a write. The error says that its condition did not hold.
fn stored(answer: Answer<Vec<u8>>) -> Result<Stored, Refusal> {
    match answer {
        Answer::Stored(stored) => Ok(stored),
        Answer::Changed(changed) if changed.is_applied => Ok(Stored {
            version: changed.version,
            hosts: changed.hosts,
            route: changed.route,
        }),
        Answer::Changed(changed) => {
            let why = match changed.version {
                version if version == Version::default() => "the key has no value".to_owned(),
                version => format!("the key has a value with ETag {}", tag(version)),
            };
            Err(Refusal(StatusCode::PRECONDITION_FAILED, why))
        }
        Answer::Absent(_) => Err(absent()),
        _ => Err(NoAnswer::Late.into()),
    }
}

/// The message that confirms a put of `length` bytes for `ttl_s` seconds.
#[must_use]
pub fn stored_line(length: usize, stored: &Stored, ttl_s: u32) -> String {
    let bytes = if length == 1 { "byte" } else { "bytes" };
    let until = match u64::from(ttl_s) {
        0 => "until deleted".to_owned(),
        seconds => {
            let end = stored.version.wall_ms() / 1_000 + seconds;
            format!("until {}", utc::show(end))
        }
    };
    let hosts = match stored.hosts {
        1 => "1 host".to_owned(),
        hosts => format!("{hosts} hosts"),
    };
    format!("stored {length} {bytes} on {hosts} {until}")
}

async fn delete(
    State(node): State<Arc<Node>>,
    Path(text): Path<String>,
    query: KeyQueryResult,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let Query(query) = query.map_err(bad_query)?;
    let key = key_of(&text, &query)?;
    let request = match condition(&headers)? {
        None => Request::delete(key),
        Some(wanted) => {
            let put = Change::put(Condition::Always, Expiry::Never, Vec::new());
            let edit = Edit::Delete;
            Request::new(key, wanted.apply_to(Change { edit, ..put }))
        }
    };
    let stored = stored(ask(&node, request).await?)?;
    let hosts = [("chordite-hosts", stored.hosts.to_string())];
    Ok((hosts, "deleted\n").into_response())
}

fn written(said: &str, stored: &Stored) -> Response {
    let head = [
        (header::ETAG.as_str(), tag(stored.version)),
        ("chordite-hosts", stored.hosts.to_string()),
    ];
    (head, format!("{said}\n")).into_response()
}

/// Passes `request` to a core and waits for the answer. If the answer to a read does not come, the
/// status is 503: a later attempt may succeed. For a write it is 504, because the write may have
/// been applied.
pub(super) async fn ask(
    node: &Node,
    request: Request<Vec<u8>>,
) -> Result<Answer<Vec<u8>>, Refusal> {
    let is_write = request.is_write();
    let cannot_tell = |refusal: Refusal| match refusal {
        Refusal(StatusCode::GATEWAY_TIMEOUT, why) if !is_write => {
            Refusal(StatusCode::SERVICE_UNAVAILABLE, why)
        }
        refusal => refusal,
    };
    let answer = node.ask(0, |reply| Call::Request(request, reply)).await;
    match answer.map_err(|error| cannot_tell(error.into()))? {
        Answer::Failed(failed) => Err(cannot_tell(failed.into())),
        answer => Ok(answer),
    }
}

fn absent() -> Refusal {
    Refusal(StatusCode::NOT_FOUND, "absent".into())
}

fn key_of(text: &str, query: &KeyQuery) -> Result<Key, Refusal> {
    parse_key(text, is_on(query.hex.as_deref()))
}

/// Whole seconds, at least one.
fn ttl_s(text: &str) -> Result<u32, Refusal> {
    let seconds = parse_duration(text).and_then(whole_seconds);
    let wrong = || bad("ttl is a time such as 30s, 12h or 7d");
    seconds.filter(|seconds| *seconds > 0).ok_or_else(wrong)
}
