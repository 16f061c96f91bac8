//! `/kv/NAME`: values over HTTP. Unlike the DHT API, it distinguishes an absent value (404) from a
//! request that the node could not serve (503).

use std::pin::pin;
use std::sync::Arc;

use axum::body::{Body, HttpBody as _};
use axum::extract::{self, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::middleware::map_request;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{self, MethodRouter};
use files::config::{parse_duration, whole_seconds};
use files::utc;
use http_body_util::BodyExt as _;
use proto::id::Id;
use proto::key::Key;
use proto::limits::VALUE_BYTES_MAX;
use proto::message::{Action, Answer, Change, Condition, Edit, Expiry, Request, Stored};
use proto::version::Version;
use redis_commands::packed;
use redis_commands::packed::Type;
use serde::Deserialize;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout, timeout_at};

use super::conditions::{Conditions, exactly};
use super::places::Place;
use super::room::{self, Kind, Share};
use super::{Query, Refusal, bad, is_on, name_in, parse_key, watch};
use crate::limits::{
    ADMIN_DEADLINE, ADMIN_PEER_DEADLINE, HTTP_CALLS_MAX, PLACE_PAUSE, UPLOAD_BYTES_PER_S_MIN,
    time_earned,
};
use crate::node::control::Call;
use crate::node::{NoAnswer, Node};
use crate::shell::format_1;

/// The methods of `/kv/{key}`. HEAD is answered like GET, without the value.
pub(super) fn methods() -> MethodRouter<Arc<Node>> {
    let writes = routing::put(write).post(write).delete(delete);
    writes.route_layer(map_request(refuse_watch)).get(read)
}

/// Refuses a write to a path from which the client could not read the value.
async fn refuse_watch(request: extract::Request) -> Result<extract::Request, Refusal> {
    if watched(request.uri()).is_some() {
        return Err(bad(
            "/kv/KEY/watch takes only GET: if /watch is part of the name, write %2Fwatch",
        ));
    }
    Ok(request)
}

/// The path without `/watch`, if that follows the name. A slash that the client has sent as %2F
/// belongs to the name.
fn watched(uri: &Uri) -> Option<&str> {
    uri.path()
        .strip_suffix("/watch")
        .filter(|path| *path != "/kv")
}

#[derive(Deserialize)]
struct KeyQuery {
    hex: Option<String>,
    ttl: Option<String>,
    watch: Option<String>,
    sha256: Option<String>,
    #[serde(default)]
    db: u8,
    packed_hash: Option<String>,
    format_1: Option<String>,
}

async fn read(
    State(node): State<Arc<Node>>,
    uri: Uri,
    Query(query): Query<KeyQuery>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let watched = watched(&uri);
    let key = key_of(watched.unwrap_or(uri.path()), &query)?;
    check_format(&node, &query).await?;
    if watched.is_some() || is_on(query.watch.as_deref()) {
        return watch::follow(node, PLACE.get(), key, &headers).await;
    }
    match ask_in_order(&node, Request::get(key)).await? {
        Answer::Value(found) => {
            let tag = tag(found.version);
            let head = [
                (header::CONTENT_TYPE.as_str(), "application/octet-stream"),
                (header::ETAG.as_str(), &tag),
                ("chordite-expires", &utc::show_expiry(found.expiry_ms)),
            ];
            let (conditions, current) = (Conditions::of_read(&headers), Some(found.version));
            if !conditions.is_expected(current) {
                return Err(unexpected(current));
            }
            if !conditions.hold(current) {
                return Ok((StatusCode::NOT_MODIFIED, head).into_response());
            }
            Ok((head, found.value).into_response())
        }
        answer if answer.is_hash() && is_on(query.packed_hash.as_deref()) => {
            let (kind, found) = answer.into_found().ok_or(NoAnswer::Late)?;
            let head = [
                (header::ETAG.as_str(), tag(found.version)),
                ("chordite-expires", utc::show_expiry(found.expiry_ms)),
                ("chordite-type", Type::of(kind, &found.value).name().to_owned()),
            ];
            Ok((head, packed::compacted(kind, &found.value).into_owned()).into_response())
        }
        answer if answer.is_hash() => Err(Refusal(
            StatusCode::CONFLICT,
            "WRONGTYPE the key has a hash or another collection: read it with a Redis client or `chordite get`"
                .into(),
        )),
        Answer::Absent(_) => Err(absent()),
        _ => Err(NoAnswer::Late.into()),
    }
}

/// Stores a value; for POST, only if the key has none.
async fn write(
    State(node): State<Arc<Node>>,
    method: Method,
    uri: Uri,
    query: Result<Query<KeyQuery>, Refusal>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Refusal> {
    // Many clients send the whole value before they read an answer.
    let (value, _lease) = receive(&PLACE.get(), body, node.current().config.value_max).await?;
    let Query(query) = query?;
    let key = key_of(uri.path(), &query)?;
    // `None` keeps the lifetime that the key has.
    let ttl_s = match query.ttl.as_deref() {
        Some("keep") => None,
        text => Some(text.map_or(Ok(0), ttl_s)?),
    };
    if headers.contains_key(header::CONTENT_RANGE) {
        return Err(bad(
            "a part of a value cannot be written: send all of it, without Content-Range",
        ));
    }
    let mut conditions = Conditions::of_write(&headers)?;
    if method == Method::POST {
        conditions = conditions.and_absent();
    }
    let length = value.len();
    let sha256 = is_on(query.sha256.as_deref()).then(|| Id::digest(&[&value]).to_string());
    let named = |request: Request<_>| match is_on(query.hex.as_deref()) {
        true => request,
        false => request.named(name_in(uri.path())),
    };
    let edit = if is_on(query.packed_hash.as_deref()) {
        Edit::PutHash
    } else {
        Edit::Put
    };
    let stored = if let Some(ttl_s) = ttl_s
        && conditions.is_empty()
        && edit == Edit::Put
    {
        stored(ask_in_order(&node, named(Request::put(key, ttl_s, value))).await?)?
    } else {
        let put = Change {
            edit,
            ..Change::put(Condition::Always, ttl_s.map_or(Expiry::Keep, expiry), value)
        };
        change_if(
            &node,
            |action| named(Request::new(key, action)),
            &put,
            &conditions,
        )
        .await?
    };
    let mut said = match ttl_s {
        Some(ttl_s) => stored_line(length, &stored, ttl_s),
        None => format!("{} with the same lifetime", stored_on(length, &stored)),
    };
    said.extend(sha256.iter().map(|it| format!(", sha256 {it}")));
    Ok((
        sha256.map(|it| [("chordite-sha256", it)]),
        written(&said, &stored),
    )
        .into_response())
}

/// Waits for the value in a request, as long as it keeps arriving. A value takes its room only once its
/// first bytes are there.
async fn receive(
    place: &Arc<Place>,
    mut body: Body,
    value_max: u32,
) -> Result<(Vec<u8>, Option<Share>), Refusal> {
    let too_long = || {
        let why = format!("a value has at most {value_max} bytes (`value_max`)");
        Refusal(StatusCode::PAYLOAD_TOO_LARGE, why)
    };
    let too_slow = |_| {
        let why = format!(
            "the value arrives too slowly: send at least {UPLOAD_BYTES_PER_S_MIN} bytes a second"
        );
        Refusal(StatusCode::REQUEST_TIMEOUT, why)
    };
    let bytes_max = VALUE_BYTES_MAX.max(value_max as usize);
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(too_long());
    }
    let announced = body.size_hint().exact().map(|it| it as usize);
    let (mut start, mut value, mut share) = (Instant::now(), Vec::new(), None);
    place.await_step();
    while value.len() <= bytes_max {
        let earned = time_earned(value.len()).min(start.elapsed());
        let frame = timeout_at(start + ADMIN_PEER_DEADLINE + earned, body.frame()).await;
        let Some(frame) = frame.map_err(too_slow)? else {
            break;
        };
        let frame = frame.map_err(|_| bad("the value did not arrive in the announced form"))?;
        if let Some(data) = frame.data_ref() {
            value.extend_from_slice(data);
        }
        let length = announced.unwrap_or(if body.is_end_stream() {
            value.len()
        } else {
            bytes_max
        });
        if let (None, Some(_), Some(kind)) = (&share, Kind::of(value.len()), Kind::of(length)) {
            place.note_busy();
            // The shard copies the value.
            let taken = room::take(Arc::clone(place), kind, 2 * length).await?;
            share.insert(taken).set_waits_for_client(true);
            value.reserve_exact(announced.unwrap_or(0).saturating_sub(value.len()));
            start = Instant::now();
            place.await_step();
        }
    }
    place.note_busy();
    share.iter().for_each(|it| it.set_waits_for_client(false));
    if value.len() > value_max as usize {
        return Err(too_long());
    }
    Ok((value, share))
}

/// Applies a change if the conditions hold. An owner checks a single version. If it reports another
/// one that the conditions allow, the change is sent again for that one.
async fn change_if(
    node: &Node,
    request: impl Fn(Action<Vec<u8>>) -> Request<Vec<u8>>,
    change: &Change<Vec<u8>>,
    conditions: &Conditions,
) -> Result<Stored, Refusal> {
    const ATTEMPTS_MAX: usize = 16;
    let (mut condition, mut version) = conditions.guess();
    for _ in 0..ATTEMPTS_MAX {
        let action = Action::Change(Change {
            condition,
            version,
            ..change.clone()
        });
        let current = match ask_in_order(node, request(action)).await? {
            Answer::Changed(changed) if !changed.is_applied => changed.version,
            answer => return stored(answer),
        };
        let current = (current != Version::default()).then_some(current);
        // Conditions do not count for a request that would fail without them.
        if current.is_none() && change.edit == Edit::Delete {
            return Err(absent());
        }
        if !conditions.hold(current) {
            return Err(unexpected(current));
        }
        (condition, version) = exactly(current);
    }
    let why = "the value changes too often to check the conditions: try again";
    Err(Refusal(StatusCode::SERVICE_UNAVAILABLE, why.into()))
}

/// The answer to a request whose conditions do not hold.
fn unexpected(current: Option<Version>) -> Refusal {
    let why = match current {
        None => "the key has no value".to_owned(),
        Some(version) => format!("the key has a value with ETag {}", tag(version)),
    };
    Refusal(StatusCode::PRECONDITION_FAILED, why)
}

const fn expiry(ttl_s: u32) -> Expiry {
    match ttl_s {
        0 => Expiry::Never,
        seconds => Expiry::After(seconds as u64 * 1000),
    }
}

pub(super) fn tag(version: Version) -> String {
    format!("\"{version}\"")
}

fn stored(answer: Answer<Vec<u8>>) -> Result<Stored, Refusal> {
    match answer {
        Answer::Stored(stored) => Ok(stored),
        Answer::Changed(changed) if changed.is_applied => Ok(Stored {
            version: changed.version,
            hosts: changed.hosts,
            route: changed.route,
        }),
        Answer::Absent(_) => Err(absent()),
        _ => Err(NoAnswer::Late.into()),
    }
}

/// The message that confirms a put of `length` bytes for `ttl_s` seconds.
#[must_use]
pub fn stored_line(length: usize, stored: &Stored, ttl_s: u32) -> String {
    let until = match u64::from(ttl_s) {
        0 => "until deleted".to_owned(),
        seconds => {
            // With `minority = refuse`, the time in the version may be long past.
            let end = (stored.version.wall_ms() / 1_000).max(utc::wall_clock().as_secs()) + seconds;
            format!("until {}", utc::show(end))
        }
    };
    format!("{} {until}", stored_on(length, stored))
}

fn stored_on(length: usize, stored: &Stored) -> String {
    let bytes = if length == 1 { "byte" } else { "bytes" };
    let hosts = match stored.hosts {
        1 => "1 host".to_owned(),
        hosts => format!("{hosts} hosts"),
    };
    format!("stored {length} {bytes} on {hosts}")
}

async fn delete(
    State(node): State<Arc<Node>>,
    uri: Uri,
    Query(query): Query<KeyQuery>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let key = key_of(uri.path(), &query)?;
    check_format(&node, &query).await?;
    let conditions = Conditions::of_write(&headers)?;
    let stored = if conditions.is_empty() {
        stored(ask_in_order(&node, Request::delete(key)).await?)?
    } else {
        let put = Change::put(Condition::Always, Expiry::Never, Vec::new());
        let edit = Edit::Delete;
        change_if(
            &node,
            |action| Request::new(key, action),
            &Change { edit, ..put },
            &conditions,
        )
        .await?
    };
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

/// Passes `request` to a shard and waits for the answer. If the answer to a read does not come, the
/// status is 503: a later attempt may succeed. For a write it is 504, because the write may have
/// been applied.
pub(super) async fn ask(
    node: &Node,
    request: Request<Vec<u8>>,
) -> Result<Answer<Vec<u8>>, Refusal> {
    ask_for(node, None, request).await
}

/// Sends a request in the order of its HTTP connection, so that no write that has timed out replaces it later.
pub(super) async fn ask_in_order(
    node: &Node,
    request: Request<Vec<u8>>,
) -> Result<Answer<Vec<u8>>, Refusal> {
    ask_for(node, PLACE.try_with(|it| it.number).ok(), request).await
}

async fn ask_for(
    node: &Node,
    connection: Option<u32>,
    request: Request<Vec<u8>>,
) -> Result<Answer<Vec<u8>>, Refusal> {
    let is_write = request.is_write();
    let cannot_tell = |refusal: Refusal| match refusal {
        Refusal(StatusCode::GATEWAY_TIMEOUT, why) if !is_write => {
            Refusal(StatusCode::SERVICE_UNAVAILABLE, why)
        }
        refusal => refusal,
    };
    match call(node, connection, request).await.map_err(cannot_tell)? {
        Answer::Failed(failed) => Err(cannot_tell(failed.into())),
        answer => Ok(answer),
    }
}

/// Takes a turn in the queue of shard 0, so that thousands of clients cannot keep the calls of probes waiting.
async fn call(
    node: &Node,
    connection: Option<u32>,
    request: Request<Vec<u8>>,
) -> Result<Answer<Vec<u8>>, Refusal> {
    let turn = timeout(ADMIN_DEADLINE, CALLS.acquire())
        .await
        .map_err(|_| {
            let why =
                format!("the queue of {HTTP_CALLS_MAX} calls to shard 0 stays full: try again");
            let _ = PLACE.try_with(|it| it.warn("refusing an HTTP request for a shard", &why));
            Refusal(StatusCode::SERVICE_UNAVAILABLE, why)
        })?;
    let mut answer = pin!(node.ask(0, |reply| Call::Request(request, connection, reply)));
    // Quick answers end the turn, which bounds those that lie unread. A request that waits for another host
    // gives its turn up.
    loop {
        if let Ok(answer) = timeout(PLACE_PAUSE, &mut answer).await {
            return Ok(answer?);
        }
        if node.threads[0].len() < HTTP_CALLS_MAX {
            drop(turn);
            return Ok(answer.await?);
        }
    }
}

static CALLS: Semaphore = Semaphore::const_new(HTTP_CALLS_MAX);

tokio::task_local! {
    /// The place of the HTTP connection that the task serves.
    pub(super) static PLACE: Arc<Place>;
}

/// A request for a value of format 1 finds none in a ring that has never had that format.
async fn check_format(node: &Node, query: &KeyQuery) -> Result<(), Refusal> {
    if !is_on(query.format_1.as_deref()) {
        return Ok(());
    }
    match node.run(0, |it| format_1::may_exist(&it.shell)).await? {
        Some(true) => Ok(()),
        Some(false) => Err(absent()),
        None => Err(Refusal(
            StatusCode::SERVICE_UNAVAILABLE,
            "this node has not joined a ring yet".into(),
        )),
    }
}

fn absent() -> Refusal {
    Refusal(StatusCode::NOT_FOUND, "absent".into())
}

fn key_of(path: &str, query: &KeyQuery) -> Result<Key, Refusal> {
    match is_on(query.hex.as_deref()) {
        false if query.db != 0 => Ok(Key::in_database(database(query.db)?, &name_in(path))),
        is_hex => parse_key(&name_in(path), is_hex),
    }
}

pub(super) fn database(number: u8) -> Result<u8, Refusal> {
    (number < proto::key::ALL_DATABASES)
        .then_some(number)
        .ok_or_else(|| bad("db is a number from 0 to 31"))
}

/// Whole seconds, at least one.
fn ttl_s(text: &str) -> Result<u32, Refusal> {
    let seconds = parse_duration(text).and_then(whole_seconds);
    let wrong = || bad("ttl is a time such as 30s, 12h or 7d");
    seconds.filter(|seconds| *seconds > 0).ok_or_else(wrong)
}
