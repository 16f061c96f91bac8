//! `/kv/KEY/watch`: tells a client each new value of a key as a server-sent event. The node asks
//! the owner once a second, so a value that is replaced sooner is left out.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse as _, Response};
use futures_util::stream;
use proto::key::Key;
use proto::message::{Answer, Request};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::sleep;

use super::Refusal;
use super::kv::{ask, tag};
use crate::config::users::User;
use crate::runtime::limits::WATCHERS_MAX;
use crate::runtime::node::Node;

/// A client that watches a key.
struct Watcher {
    node: Arc<Node>,
    key: Key,
    /// The id of the last event that the client got: the ETag of the value, or `absent`.
    told: Option<String>,
    /// The users when the stream began. If they change, the client has to ask again, because it may
    /// have lost its rights.
    users: Vec<User>,
    _place: SemaphorePermit<'static>,
}

/// Answers with a stream of events. A client that comes back names the last one that it has seen.
pub(super) fn follow(node: Arc<Node>, key: Key, headers: &HeaderMap) -> Result<Response, Refusal> {
    let _place = PLACES.try_acquire().map_err(|_| {
        let why = format!("{WATCHERS_MAX} clients watch keys through this node already");
        Refusal(StatusCode::SERVICE_UNAVAILABLE, why)
    })?;
    let told = headers.get("last-event-id").and_then(|id| id.to_str().ok());
    let users = node.current().config.requirepass.clone();
    let watcher = Watcher {
        node,
        users,
        key,
        told: told.map(str::to_owned),
        _place,
    };
    let events = stream::unfold(watcher, async |mut watcher| {
        let event = watcher.next().await?;
        Some((Ok::<_, Infallible>(event), watcher))
    });
    Ok(Sse::new(events)
        .keep_alive(KeepAlive::default())
        .into_response())
}

impl Watcher {
    /// Waits until the key has another value than the client knows. While the owner gives no
    /// answer, there is no event. Returns `None` at the end of the stream.
    async fn next(&mut self) -> Option<Event> {
        while self.node.current().config.requirepass == self.users {
            let found = match ask(&self.node, Request::get(self.key)).await {
                Ok(Answer::Value(found)) => Some((tag(found.version), event_of(&found.value))),
                Ok(Answer::Absent(_)) => {
                    let absent = Event::default().event("absent").data("");
                    Some(("absent".to_owned(), absent))
                }
                _ => None,
            };
            if let Some((id, event)) = found
                && self.told.as_ref() != Some(&id)
            {
                self.told = Some(id.clone());
                return Some(event.id(id));
            }
            sleep(INTERVAL).await;
        }
        None
    }
}

/// A value as text, or as hexadecimal digits if it is none.
fn event_of(value: &[u8]) -> Event {
    match str::from_utf8(value) {
        Ok(text) if !text.contains('\r') => Event::default().event("value").data(text),
        _ => Event::default().event("hex").data(hex::encode(value)),
    }
}

/// Clients that watch keys keep their connections, of which the admin server has only a few.
static PLACES: Semaphore = Semaphore::const_new(WATCHERS_MAX);

const INTERVAL: Duration = Duration::from_secs(1);
