//! Lets the long values of HTTP clients wait for room. A value has its room until the client has read it,
//! or until its write is answered.

use std::pin::pin;

use axum::body::{Body, Bytes, HttpBody as _};
use axum::extract::Request;
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;
use http_body_util::BodyExt as _;
use proto::limits::LONG_VALUE_BYTES_MAX;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::limits::{FRAME_DEADLINE, HTTP_VALUES_BYTES_MAX, RECEIVE_BYTES_MAX};

/// The layer around the methods of `/kv/{key}`.
pub(crate) async fn wait(request: Request, next: Next) -> Response {
    if request.method() != Method::GET {
        let announced = request.body().size_hint().upper();
        // The core copies the value.
        let room = take(announced.unwrap_or(UNANNOUNCED_BYTES).saturating_mul(2)).await;
        let mut write = pin!(next.run(request));
        if let Ok(response) = timeout(FRAME_DEADLINE, &mut write).await {
            return response;
        }
        // A slow upload must not keep the others waiting.
        drop(room);
        return write.await;
    }
    let (head, _) = request.into_parts();
    let read = || {
        next.clone()
            .run(Request::from_parts(head.clone(), Body::empty()))
    };
    let response = read().await;
    let bytes = response.body().size_hint().lower();
    if permits(bytes) == 0 {
        return response;
    }
    if let Ok(room) = ROOM.try_acquire_many(permits(bytes)) {
        return keeping(response, room).await;
    }
    // The value must not take memory while it waits, so it is read again.
    drop(response);
    let room = take(bytes).await;
    keeping(read().await, room).await
}

async fn take(bytes: u64) -> SemaphorePermit<'static> {
    let room = ROOM.acquire_many(permits(bytes)).await;
    room.expect("the semaphore is never closed")
}

/// A short value needs none, because a server has few connections.
fn permits(bytes: u64) -> u32 {
    match bytes > RECEIVE_BYTES_MAX as u64 {
        true => bytes.min(LONG_VALUE_BYTES_MAX as u64) as u32,
        false => 0,
    }
}

/// Ties the room to the bytes of the value, which the server keeps longer than the body.
async fn keeping(response: Response, room: SemaphorePermit<'static>) -> Response {
    let (head, body) = response.into_parts();
    let bytes = body
        .collect()
        .await
        .expect("the value is in memory")
        .to_bytes();
    Response::from_parts(head, Bytes::from_owner(Value { bytes, _room: room }).into())
}

struct Value {
    bytes: Bytes,
    _room: SemaphorePermit<'static>,
}

impl AsRef<[u8]> for Value {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

static ROOM: Semaphore = Semaphore::const_new(HTTP_VALUES_BYTES_MAX);

/// A value without `Content-Length` counts as so long.
const UNANNOUNCED_BYTES: u64 = LONG_VALUE_BYTES_MAX as u64 / 4;
