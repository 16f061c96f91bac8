//! The HTTP server of `chordite dev`. It passes requests on to the first node that runs, so that
//! the page of the ring stays when nodes come and go. Under `/fleet`, programs and the page start
//! and end nodes.

use std::net::TcpListener;
use std::sync::mpsc::Sender;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request, State as Shared};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::map_request;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use files::config::Config;
use files::exit::Exit;
use runtime::OwnHosts;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::fleet::{Event, State};
use super::orders::{Action, NodeState, Order};
use crate::background;
use crate::failure::Failure;

#[derive(Clone)]
struct Site {
    events: Sender<Event>,
    hosts: OwnHosts,
}

type Refusal = (StatusCode, String);

/// Serves until the program ends. `config` is that of any node.
pub(super) fn serve(
    listener: TcpListener,
    config: &Config,
    events: Sender<Event>,
) -> Result<(), Failure> {
    let hosts = OwnHosts::of(config);
    let router = Router::new()
        .route("/", get(runtime::page))
        .route("/fleet", get(list).post(add))
        .route("/fleet/{index}/{action}", post(act))
        .fallback(pass_on)
        .layer(map_request(check_head))
        .with_state(Site { events, hosts });
    background::run("page", move || {
        listener.set_nonblocking(true)?;
        let listener = tokio::net::TcpListener::from_std(listener)?;
        Ok(async move {
            if let Err(error) = axum::serve(listener, router).await {
                eprintln!("chordite: the page is not served any more: {error}");
            }
        })
    })
}

async fn check_head(request: Request) -> Result<Request, Refusal> {
    runtime::check_host_count(request.version(), request.headers())
        .map_err(|why| (StatusCode::BAD_REQUEST, format!("{why}\n")))?;
    Ok(request)
}

async fn list(Shared(site): Shared<Site>, headers: HeaderMap) -> Result<Response, Refusal> {
    site.check(&headers)?;
    Ok(json(&site.order(Order::List).await?))
}

async fn add(Shared(site): Shared<Site>, headers: HeaderMap) -> Result<Response, Refusal> {
    site.check(&headers)?;
    let nodes = site.order(Order::Add).await?;
    Ok((StatusCode::CREATED, json(&nodes[0])).into_response())
}

async fn act(
    Shared(site): Shared<Site>,
    Path((index, action)): Path<(usize, Action)>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    site.check(&headers)?;
    if action == Action::Leave {
        let nodes = site.order(Order::List).await?;
        let node = nodes.get(index).filter(|node| node.state == State::Running);
        let Some(node) = node else {
            let why = format!("node {index} is not running\n");
            return Err((StatusCode::CONFLICT, why));
        };
        let leave = Request::post("/leave").header(header::HOST, &node.admin);
        let leave = leave.body(Body::empty()).map_err(|error| bad(&error))?;
        let stream = TcpStream::connect(&node.admin).await;
        let answer = ask(stream.map_err(|error| bad(&error))?, leave).await?;
        if !answer.status().is_success() {
            return Ok(answer);
        }
    }
    let nodes = site.order(Order::Act(index, action)).await?;
    Ok(json(&nodes[0]))
}

/// Lets the first running node answer. The page finds the processes of the nodes by the header that
/// is added.
async fn pass_on(Shared(site): Shared<Site>, request: Request) -> Response {
    let mut answer = site.ask_any(request).await.into_response();
    let headers = answer.headers_mut();
    headers.insert("chordite-fleet", HeaderValue::from_static("fleet"));
    answer
}

/// Sends a request to a node as it is.
async fn ask(stream: TcpStream, request: Request) -> Result<Response, Refusal> {
    let answer = http_client::exchange(stream, request).await;
    Ok(answer.map_err(|error| bad(&error))?.map(Body::new))
}

impl Site {
    /// Refuses requests that pages of other sites send through a browser.
    fn check(&self, headers: &HeaderMap) -> Result<(), Refusal> {
        let host = headers.get(header::HOST).map(HeaderValue::as_bytes);
        let own = [b"http://", host.unwrap_or_default()].concat();
        let is_foreign = headers
            .get(header::ORIGIN)
            .is_some_and(|origin| origin.as_bytes() != own);
        if is_foreign || self.hosts.stranger(headers).is_some() {
            let why = "pages of other sites may not start or end nodes\n";
            return Err((StatusCode::FORBIDDEN, why.into()));
        }
        Ok(())
    }

    async fn ask_any(&self, request: Request) -> Result<Response, Refusal> {
        let nodes = self.order(Order::List).await?;
        for node in nodes.iter().filter(|node| node.state == State::Running) {
            // A node that has just been started does not listen yet.
            if let Ok(stream) = TcpStream::connect(&node.admin).await {
                let answer = timeout(ANSWER_LIMIT, ask(stream, request)).await;
                let why = format!("{} is silent\n", node.admin);
                return answer.map_err(|_| (StatusCode::GATEWAY_TIMEOUT, why))?;
            }
        }
        let why = "no node is running: start one with POST /fleet/0/start\n";
        Err((StatusCode::SERVICE_UNAVAILABLE, why.into()))
    }

    async fn order(&self, order: Order) -> Result<Vec<NodeState>, Refusal> {
        let (reply, answer) = oneshot::channel();
        let _ = self.events.send(Event::Order(order, reply));
        let Ok(answer) = answer.await else {
            let why = "the local ring is being stopped\n";
            return Err((StatusCode::SERVICE_UNAVAILABLE, why.into()));
        };
        answer.map_err(|failure| {
            let status = match failure.exit {
                Exit::Absent => StatusCode::NOT_FOUND,
                Exit::Usage => StatusCode::CONFLICT,
                _ => StatusCode::INTERNAL_SERVER_ERROR,
            };
            (status, format!("{}\n", failure.message))
        })
    }
}

fn bad(error: &dyn std::error::Error) -> Refusal {
    (
        StatusCode::BAD_GATEWAY,
        format!("the node gives no answer: {error}\n"),
    )
}

fn json(body: &impl serde::Serialize) -> Response {
    axum::Json(body).into_response()
}

/// Longer than a node takes for any request but `/leave`.
const ANSWER_LIMIT: Duration = Duration::from_secs(20);
