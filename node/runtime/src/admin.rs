//! The pages of the admin HTTP server. They run on the main thread, send calls to the shards and
//! wait for the answers, but only for a limited time.

use std::sync::Arc;

use axum::Router;
use axum::extract::{FromRequestParts, Path, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::middleware::map_request_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use engine::core::Core;
use engine::operators::member::{HostStatus, MemberName, RingMember};
use engine::operators::{AdminAnswer, AdminRequest};
use files::config::{LogLevel, Routing};
use percent_encoding::percent_decode_str;
use proto::id::Id;
use proto::kademlia::Goal;
use proto::key::{KEY_BYTES, Key};
use proto::message::{Answer, Failed, FailureCode, LookupAnswer, LookupMode, Summary};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::status::NodeStatus;
use super::node::{NoAnswer, Node, standstill};
use crate::node::control::Call;

mod access;
mod backup;
mod cluster;
mod conditions;
mod doubt;
mod flush;
mod forget;
mod found;
mod in_sync;
mod info;
mod keys;
pub(crate) mod kv;
mod leave;
mod metered;
mod metrics;
pub(crate) mod own_hosts;
mod places;
mod questions;
pub(crate) mod readiness;
mod room;
mod routing;
mod sentinel;
pub(crate) mod server;
mod serving;
mod status;
mod survey;
mod to_stop;
mod upgrade;
mod watch;

pub(super) fn router(node: Arc<Node>) -> Router {
    Router::new()
        .route("/", get(page))
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route("/status", get(status))
        .route("/ring", get(ring))
        .route("/lookup/{key}", get(lookup))
        .route("/kv/{*key}", kv::methods())
        .route("/metrics", get(metrics_text))
        .route("/backup", get(backup::list).post(backup::read))
        .route("/restore", post(backup::restore))
        .route("/reload", post(reload))
        .route("/repair", post(repair))
        .route("/found", post(found::post))
        .route("/leave", post(leave::post))
        .route("/forget", post(forget::post))
        .route("/upgrade", post(upgrade::post))
        .route("/accept-loss", post(doubt::accept_loss))
        .route("/log-level/{level}", post(log_level))
        .route("/keys", get(keys::get))
        .route("/openapi.json", get(openapi))
        .route_layer(map_request_with_state(Arc::clone(&node), serving::guard))
        .fallback(not_found)
        .method_not_allowed_fallback(wrong_method)
        .with_state(node)
}

/// The pages at `http_address` while it lacks TLS or a password.
fn values_router(node: Arc<Node>) -> Router {
    Router::new()
        .route("/livez", get(livez))
        .route("/kv/{*key}", kv::methods())
        .route("/keys", get(keys::get))
        .route("/openapi.json", get(openapi))
        .route_layer(map_request_with_state(Arc::clone(&node), serving::guard))
        .fallback(async || no_page(VALUES_PAGES))
        .method_not_allowed_fallback(wrong_method)
        .with_state(node)
}

const VALUES_PAGES: &str = "/kv/{key} /keys /openapi.json /livez, and with `client_cert` and \
                            `requirepass` also the pages for operators";

/// An error response: the status and one line of text.
pub(super) struct Refusal(pub(super) StatusCode, pub(super) String);

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let is_passing = matches!(
            self.0,
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::INSUFFICIENT_STORAGE
        );
        let retry = is_passing.then_some([(header::RETRY_AFTER, "1")]);
        let needs_password = self.0 == StatusCode::UNAUTHORIZED;
        let scheme = needs_password.then_some([(header::WWW_AUTHENTICATE, "Bearer")]);
        (self.0, retry, scheme, format!("{}\n", self.1)).into_response()
    }
}

impl From<NoAnswer> for Refusal {
    fn from(error: NoAnswer) -> Self {
        let status = match error {
            NoAnswer::Late => StatusCode::GATEWAY_TIMEOUT,
            NoAnswer::Preparing(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self(status, error.to_string())
    }
}

impl From<Failed> for Refusal {
    fn from(failed: Failed) -> Self {
        let status = match failed.code {
            FailureCode::Invalid => StatusCode::BAD_REQUEST,
            FailureCode::Forbidden => StatusCode::FORBIDDEN,
            FailureCode::MemoryFull | FailureCode::StorageFull => StatusCode::INSUFFICIENT_STORAGE,
            FailureCode::Overloaded
            | FailureCode::NoRoute
            | FailureCode::NotMember
            | FailureCode::StorageFailed
            | FailureCode::TooFewHosts => StatusCode::SERVICE_UNAVAILABLE,
            FailureCode::Unknown => StatusCode::GATEWAY_TIMEOUT,
        };
        Self(status, failed.reason)
    }
}

/// The page for browsers. It loads nothing but the answers of this server.
pub async fn page() -> impl IntoResponse {
    let policy = "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; \
                  connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
    let head = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, policy),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    (head, PAGE)
}

/// The scripts share their names. The last one starts the page.
const PAGE: &str = concat!(
    include_str!("admin/page.html"),
    "<script type=\"module\">\n",
    include_str!("admin/page/elements.js"),
    include_str!("admin/page/units.js"),
    include_str!("admin/page/requests.js"),
    include_str!("admin/page/nodes.js"),
    include_str!("admin/page/circle.js"),
    include_str!("admin/page/headline.js"),
    include_str!("admin/page/tables.js"),
    include_str!("admin/page/changes.js"),
    include_str!("admin/page/values.js"),
    include_str!("admin/page/keys.js"),
    include_str!("admin/page/fleet.js"),
    include_str!("admin/page/polls.js"),
    "</script>\n",
);

/// The description of all pages for programs.
async fn openapi() -> impl IntoResponse {
    let head = [(header::CONTENT_TYPE, "application/json")];
    (head, include_str!("admin/openapi.json"))
}

async fn livez() -> &'static str {
    "ok\n"
}

#[derive(Deserialize)]
struct ReadyQuery {
    verbose: Option<String>,
    #[serde(rename = "in-sync")]
    in_sync: Option<String>,
    /// Another name of `in-sync`.
    level: Option<String>,
    serving: Option<String>,
    #[serde(rename = "to-stop")]
    to_stop: Option<String>,
}

impl ReadyQuery {
    fn wants_in_sync(&self) -> bool {
        is_on(self.in_sync.as_deref()) || is_on(self.level.as_deref())
    }
}

async fn readyz(
    State(node): State<Arc<Node>>,
    Query(query): Query<ReadyQuery>,
) -> Result<Response, Refusal> {
    let to_stop = if is_on(query.to_stop.as_deref()) {
        " to stop"
    } else {
        ""
    };
    // The checks ask all shards, and would wait for one that stands still.
    let reasons = tokio::select! {
        biased;
        reasons = standstill::found(&node) => reasons,
        answer = check_ready(Arc::clone(&node), query) => return answer,
    };
    let line = |why| format!("[-] {}: {why}\n", readiness::SHARDS_ANSWER);
    let lines = String::from_iter(reasons.iter().map(line));
    let text = format!("{lines}not ready{to_stop}\n");
    Ok((StatusCode::SERVICE_UNAVAILABLE, text).into_response())
}

async fn check_ready(node: Arc<Node>, query: ReadyQuery) -> Result<Response, Refusal> {
    let reports = node.reports().await;
    let is_to_stop = is_on(query.to_stop.as_deref());
    let mut checks = match is_to_stop {
        true => to_stop::checks(&node).await,
        false if is_on(query.serving.as_deref()) => {
            serving::checks(&node, reports.as_deref()).await
        }
        false => readiness::checks(&node, reports.as_deref()),
    };
    if reports.is_ok() {
        // A script that has waited for this answer must not find the node still aside.
        serving::is_aside(&node).await;
    }
    if query.wants_in_sync() {
        checks.extend(readiness::in_sync(reports.as_deref().unwrap_or_default()));
        // In an open ring, any stranger could keep this check from passing.
        if readiness::is_ready(&checks) && node.current().config.work().is_none() {
            checks.push(in_sync::check(&node).await);
        }
    }
    let is_ready = readiness::is_ready(&checks);
    let status = if is_ready {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    let mut text = String::new();
    for (is_ok, what) in checks {
        if query.verbose.is_some() || !is_ok {
            text.push_str(&format!("[{}] {what}\n", if is_ok { '+' } else { '-' }));
        }
    }
    if query.verbose.is_some() || query.wants_in_sync() {
        for (host, why) in reports.iter().flatten().flat_map(|it| &it.hosts_down) {
            text.push_str(&format!("[!] {host} is down: {why}\n"));
        }
    }
    text.push_str(if is_ready { "ready" } else { "not ready" });
    text.push_str(if is_to_stop { " to stop\n" } else { "\n" });
    Ok((status, text).into_response())
}

async fn status(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    let answer = node
        .ask(0, |reply| Call::Admin(AdminRequest::Status, reply))
        .await?;
    let AdminAnswer::Status(ring) = answer else {
        return Err(NoAnswer::Late.into());
    };
    let reports = node.reports().await?;
    Ok(json(&NodeStatus::of(&node, *ring, &reports)))
}

async fn ring(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    Ok(json(&survey::Survey::take(&node).await?.shown()))
}

/// All members of the ring, with the state of their hosts.
async fn hosts(node: &Node) -> Result<Vec<RingMember>, NoAnswer> {
    let mut members = members(node, AdminRequest::Hosts).await?;
    let shards = node.run_shards(|it| it.shell.look(Core::summary)).await?;
    let summary = shards.iter().fold(Summary::default(), Summary::plus);
    let name = node.current().config.advertise.to_string();
    if let Some(own) = members.iter_mut().find(|member| member.node == name) {
        own.host = Some(HostStatus::from(&summary));
    }
    Ok(members)
}

/// All members of the ring, in the order of their ids.
async fn members(node: &Node, request: AdminRequest) -> Result<Vec<RingMember>, NoAnswer> {
    let answer = node.ask(0, |reply| Call::Admin(request, reply)).await?;
    match answer {
        AdminAnswer::Ring(members) => Ok(members),
        AdminAnswer::Status(_)
        | AdminAnswer::Left
        | AdminAnswer::Trace(_)
        | AdminAnswer::Keys(_)
        | AdminAnswer::Doubt(_) => Err(NoAnswer::Late),
    }
}

#[derive(Deserialize)]
struct LookupQuery {
    trace: Option<String>,
    closest: Option<String>,
    hex: Option<String>,
    mode: Option<String>,
}

#[derive(Serialize)]
struct LookupReport {
    key: String,
    target: String,
    mode: &'static str,
    owner: MemberName,
    predecessor: Option<MemberName>,
    rpcs: u8,
    timeouts: u8,
    cached: bool,
    path: Vec<MemberName>,
    elapsed_us: u64,
    #[serde(flatten)]
    rounds: Option<routing::Rounds>,
}

async fn lookup(
    State(node): State<Arc<Node>>,
    uri: Uri,
    Query(query): Query<LookupQuery>,
) -> Result<Response, Refusal> {
    let key = parse_key(&name_in(uri.path()), is_on(query.hex.as_deref()))?;
    let mode = parse_mode(query.mode.as_deref(), is_on(query.trace.as_deref()))?;
    let target: Id = key.position();
    let goal = if is_on(query.closest.as_deref()) {
        Goal::Closest
    } else {
        Goal::Nearest
    };
    if goal == Goal::Closest
        || mode == LookupMode::Traced && node.current().config.routing == Routing::Kademlia
    {
        let (answer, rounds) = routing::trace(&node, target, goal).await?;
        return Ok(json(&LookupReport {
            rounds: Some(rounds),
            ..lookup_report(&key, &target, LookupMode::Traced, &answer)
        }));
    }
    match node
        .ask(0, |reply| Call::Lookup(target, mode, reply))
        .await?
    {
        Answer::Owner(answer) => Ok(json(&lookup_report(&key, &target, mode, &answer))),
        Answer::Failed(failed) => Err(failed.into()),
        Answer::Stored(_) | Answer::Changed(_) | Answer::Value(_) | Answer::Absent(_) => {
            Err(NoAnswer::Late.into())
        }
    }
}

fn lookup_report(key: &Key, target: &Id, mode: LookupMode, answer: &LookupAnswer) -> LookupReport {
    LookupReport {
        key: key.to_string(),
        target: target.to_string(),
        mode: mode.name(),
        owner: MemberName::from(&answer.owner),
        predecessor: answer.predecessor.as_ref().map(MemberName::from),
        rpcs: answer.route.rpcs,
        timeouts: answer.route.timeouts,
        cached: answer.route.cached,
        path: answer.path.iter().map(MemberName::from).collect(),
        elapsed_us: answer.elapsed_us,
        rounds: None,
    }
}

/// The name after the first segment of a path. It need not be UTF-8.
fn name_in(path: &str) -> Vec<u8> {
    percent_decode_str(path.splitn(3, '/').nth(2).unwrap_or_default()).collect()
}

fn parse_key(text: &[u8], is_hex: bool) -> Result<Key, Refusal> {
    if !is_hex {
        return Ok(Key::from_name(text));
    }
    let mut bytes = [0; KEY_BYTES];
    match hex::decode_to_slice(text, &mut bytes) {
        Ok(()) => Ok(Key::from_bytes(bytes)),
        Err(_) => Err(bad("with hex=1 a key is 64 hexadecimal digits")),
    }
}

fn parse_mode(mode: Option<&str>, is_traced: bool) -> Result<LookupMode, Refusal> {
    match mode {
        None if is_traced => Ok(LookupMode::Traced),
        None | Some("cached") => Ok(LookupMode::Cached),
        Some("recursive") if is_traced => Ok(LookupMode::Traced),
        Some("recursive") => Ok(LookupMode::Recursive),
        Some("traced") => Ok(LookupMode::Traced),
        Some("iterative") => Ok(LookupMode::Iterative),
        Some(_) => Err(bad("mode is cached, recursive, traced or iterative")),
    }
}

/// Whether a flag of a query is present and neither `0` nor `false`.
pub(super) fn is_on(flag: Option<&str>) -> bool {
    flag.is_some_and(|flag| !matches!(flag, "0" | "false"))
}

async fn metrics_text(
    State(node): State<Arc<Node>>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let accept = headers.get(header::ACCEPT);
    let accept = accept.and_then(|accept| accept.to_str().ok());
    let form = metrics::Form::accepted(accept.unwrap_or_default());
    let mut reports = node.reports().await?;
    if let Some(first) = reports.first_mut() {
        // This shard takes the requests of HTTP clients.
        first.buffers_bytes += node.claims.of_http();
    }
    let text = metrics::encode(&node, &reports, form);
    Ok(([(header::CONTENT_TYPE, form.content_type())], text).into_response())
}

async fn reload(State(node): State<Arc<Node>>) -> Result<String, Refusal> {
    match node.reload().await {
        Ok(said) => Ok(said + "\n"),
        Err(error) => Err(bad(&error.to_string())),
    }
}

async fn repair(State(node): State<Arc<Node>>) -> Result<&'static str, Refusal> {
    node.run_shards(|it| it.shell.input(Core::compare_copies))
        .await?;
    Ok("all copies are being compared\n")
}

async fn log_level(
    State(node): State<Arc<Node>>,
    Path(word): Path<String>,
) -> Result<String, Refusal> {
    let mut levels = LogLevel::ALL.iter().zip(LogLevel::WORDS);
    let Some((level, _)) = levels.find(|(_, known)| **known == word) else {
        return Err(bad(&format!(
            "the levels are {}",
            LogLevel::WORDS.join(", ")
        )));
    };
    node.reloader.log.set_level(*level);
    tracing::info!("log level: {level}, until the next reload");
    Ok(format!("log level: {level}, until the next reload\n"))
}

fn json<T: Serialize>(body: &T) -> Response {
    match serde_json::to_string_pretty(body) {
        Ok(text) => ([(header::CONTENT_TYPE, "application/json")], text + "\n").into_response(),
        Err(error) => Refusal(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

async fn not_found() -> Refusal {
    no_page(
        "/livez /readyz /status /ring /lookup/{key} /kv/{key} /keys /metrics /openapi.json /backup, and \
         for POST /reload /repair /found /leave /forget /upgrade /accept-loss /restore /log-level/{level}",
    )
}

fn no_page(known: &str) -> Refusal {
    let why = format!("no such page; there are {known}");
    Refusal(StatusCode::NOT_FOUND, why)
}

async fn wrong_method() -> Refusal {
    Refusal(
        StatusCode::METHOD_NOT_ALLOWED,
        "wrong method: pages take GET, /kv/{key} takes PUT, POST and DELETE as well, and /reload, \
         /repair, /found, /leave, /forget, /upgrade, /restore, /accept-loss and /log-level/{level} take only POST"
            .into(),
    )
}

fn bad(why: &str) -> Refusal {
    Refusal(StatusCode::BAD_REQUEST, why.into())
}

/// The query of a request. A malformed one is refused like any other wrong request.
pub(super) struct Query<T>(T);

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Query<T> {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Refusal> {
        let query = axum::extract::Query::try_from_uri(&parts.uri);
        query
            .map(|it| Self(it.0))
            .map_err(|it| bad(&it.body_text()))
    }
}
