//! `/kv/KEY/watch`: tells a client each new value of a key as a server-sent event. The owner pushes
//! a notice of each write, and the node then reads the key. A value that is replaced before that is left out.
//!
//! If writes need a majority, the stream ends when the key cannot be read, because other hosts may change it meanwhile.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Response};
use files::utc::wall_clock;
use futures_util::stream;
use proto::key::Key;
use proto::message::Request;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::kv::{ask, tag};
use super::places::Place;
use super::{Refusal, room};
use crate::front::subscribers;
use crate::node::Node;

struct Watcher {
    node: Arc<Node>,
    key: Key,
    /// The id of the last event that the client got: the ETag of the value, or `absent`.
    told: Option<String>,
    /// The sender waits here until the shard has it.
    notices: (Option<mpsc::Sender<()>>, mpsc::Receiver<()>),
    /// When the key is read without a notice: at its expiry, after an error, or in case one was lost.
    read_at: Instant,
    /// Whether a failed read ends the stream.
    is_strict: bool,
    place: Arc<Place>,
}

/// Answers with a stream of events. A client that comes back names the last one that it has seen.
pub(super) async fn follow(
    node: Arc<Node>,
    place: Arc<Place>,
    key: Key,
    headers: &HeaderMap,
) -> Result<Response, Refusal> {
    let told = headers.get("last-event-id").and_then(|id| id.to_str().ok());
    let is_strict = node.current().config.allows_ranks();
    // This read decides the status, and the stream reads again once it gets notices. A browser gives up for good at
    // an error. So a client that comes back gets a stream that ends, and tries again.
    if is_strict && told.is_none() {
        ask(&node, Request::get(key)).await?;
    }
    place.watch()?;
    let (sender, notices) = mpsc::channel(1);
    let watcher = Watcher {
        notices: (Some(sender), notices),
        read_at: Instant::now(),
        is_strict,
        node,
        key,
        told: told.map(str::to_owned),
        place,
    };
    let events = stream::unfold(watcher, async |mut watcher| {
        let event = watcher.next().await?;
        Some((Ok::<_, Infallible>(event), watcher))
    });
    let head = [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-cache"),
        // The connection would keep its place as a watcher after the end of the stream.
        (header::CONNECTION, "close"),
    ];
    Ok((head, Body::from_stream(events)).into_response())
}

impl Watcher {
    /// An event if the key has another value than the client knows, and otherwise a comment after a
    /// pause. Returns `None` at the end of the stream.
    async fn next(&mut self) -> Option<Bytes> {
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
            match self.read().await {
                Ok(Some(event)) => return Some(event),
                Err(_) if self.is_strict => return None,
                Ok(None) | Err(_) => {}
            }
        }
        // Only a write tells a client that has gone from one that has closed its sending side.
        Some(Bytes::from_static(b":\n\n"))
    }

    /// The event for the key's value, unless the client knows that value.
    async fn read(&mut self) -> Result<Option<Bytes>, Refusal> {
        let read = room::produce(&self.place, || self.current()).await;
        self.read_at = Instant::now() + INTERVAL;
        let (found, event) = read?;
        let (id, expiry_ms) = found?;
        let left = Duration::from_millis(expiry_ms.wrapping_sub(1)).saturating_sub(wall_clock());
        self.read_at = Instant::now() + left.clamp(INTERVAL / 10, INTERVAL * 15);
        Ok((self.told.replace(id) != self.told).then_some(event))
    }

    /// The id and the expiry of the value if it can be read, and its event if it is new.
    async fn current(&self) -> (Result<(String, u64), Refusal>, Bytes) {
        let found = match ask(&self.node, Request::get(self.key)).await {
            Ok(answer) => answer.into_found(),
            Err(refusal) => return (Err(refusal), Bytes::new()),
        };
        let (id, value, expiry_ms) = match &found {
            Some((_, found)) => (tag(found.version), Some(&found.value[..]), found.expiry_ms),
            _ => ("absent".to_owned(), None, 0),
        };
        let event = match found {
            _ if self.told.as_ref() == Some(&id) => String::new(),
            Some((proto::label::Kind::Hash, _)) => format!("event: hash\ndata: \nid: {id}\n\n"),
            _ => event(&id, value),
        };
        (Ok((id, expiry_ms)), event.into())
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

const INTERVAL: Duration = Duration::from_secs(1);
