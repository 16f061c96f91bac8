//! `/kv/KEY/watch`: tells a client each new value of a key as a server-sent event. The owner pushes
//! a notice of each write, and the node then reads the key. A value that is replaced before that is left out.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use files::utc::wall_clock;
use futures_util::stream;
use proto::key::Key;
use proto::message::Request;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::time::{Instant, timeout_at};

use super::Refusal;
use super::kv::{ask, tag};
use crate::front::subscribers;
use crate::limits::WATCHERS_MAX;
use crate::node::Node;

struct Watcher {
    node: Arc<Node>,
    key: Key,
    /// The id of the last event that the client got: the ETag of the value, or `absent`.
    told: Option<String>,
    /// The sender waits here until the core has it.
    notices: (Option<mpsc::Sender<()>>, mpsc::Receiver<()>),
    /// When the key is read without a notice: at its expiry, after an error, or in case one was lost.
    read_at: Instant,
    _place: SemaphorePermit<'static>,
}

/// Answers with a stream of events. A client that comes back names the last one that it has seen.
pub(super) fn follow(node: Arc<Node>, key: Key, headers: &HeaderMap) -> Result<Response, Refusal> {
    let _place = PLACES.try_acquire().map_err(|_| {
        let why = format!("{WATCHERS_MAX} clients watch keys through this node already");
        Refusal(StatusCode::SERVICE_UNAVAILABLE, why)
    })?;
    let told = headers.get("last-event-id").and_then(|id| id.to_str().ok());
    let (sender, notices) = mpsc::channel(1);
    let watcher = Watcher {
        notices: (Some(sender), notices),
        read_at: Instant::now(),
        node,
        key,
        told: told.map(str::to_owned),
        _place,
    };
    let events = stream::unfold(watcher, async |mut watcher| {
        let event = watcher.next().await?;
        Some((Ok::<_, Infallible>(event), watcher))
    });
    let head = [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-cache"),
    ];
    Ok((head, Body::from_stream(events)).into_response())
}

impl Watcher {
    /// An event if the key has another value than the client knows, and otherwise a comment after a
    /// pause. Returns `None` at the end of the stream.
    async fn next(&mut self) -> Option<String> {
        if let (Some(sender), key) = (self.notices.0.take(), self.key) {
            let begun = self
                .node
                .run(0, move |it| subscribers::watch(&it.api, key, sender));
            begun.await.ok()?;
        }
        let comment_at = Instant::now() + INTERVAL;
        while Instant::now() < comment_at {
            match timeout_at(comment_at.min(self.read_at), self.notices.1.recv()).await {
                Ok(notice) => notice?,
                Err(_) if comment_at < self.read_at => break,
                Err(_) => {}
            }
            if let Some(event) = self.read().await {
                return Some(event);
            }
        }
        // Only a write tells a client that has gone from one that has closed its sending side.
        Some(":\n\n".to_owned())
    }

    async fn read(&mut self) -> Option<String> {
        let answer = ask(&self.node, Request::get(self.key)).await;
        self.read_at = Instant::now() + INTERVAL;
        let found = answer.ok()?.into_found();
        let (id, value, expiry_ms) = match &found {
            Some((_, found)) => (tag(found.version), Some(&found.value[..]), found.expiry_ms),
            _ => ("absent".to_owned(), None, 0),
        };
        let left = Duration::from_millis(expiry_ms.wrapping_sub(1)).saturating_sub(wall_clock());
        self.read_at = Instant::now() + left.clamp(INTERVAL / 10, INTERVAL * 15);
        let event = match found {
            Some((proto::label::Kind::Hash, _)) => format!("event: hash\ndata: \nid: {id}\n\n"),
            _ => event(&id, value),
        };
        (self.told.replace(id) != self.told).then_some(event)
    }
}

/// A value as text, or as hexadecimal digits if it is none. Browsers drop an event without a `data`
/// line, and the events of axum have none for empty data.
fn event(id: &str, value: Option<&[u8]>) -> String {
    let (kind, data) = match value.map(|value| (value, str::from_utf8(value))) {
        None => ("absent", String::new()),
        Some((_, Ok(text))) if !text.contains('\r') => ("value", text.replace('\n', "\ndata: ")),
        Some((value, _)) => ("hex", hex::encode(value)),
    };
    format!("event: {kind}\ndata: {data}\nid: {id}\n\n")
}

/// Clients that watch keys keep their connections, of which the admin server has only a few.
static PLACES: Semaphore = Semaphore::const_new(WATCHERS_MAX);

const INTERVAL: Duration = Duration::from_secs(1);
