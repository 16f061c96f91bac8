//! The stream of an HTTP connection and the bodies of its requests. They note the client's progress, and keep the
//! buffer of hyper small.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::task::{Context, Poll, ready};

use axum::body::{Body, Bytes};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper::body::{Frame, Incoming, SizeHint};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::Refusal;
use super::places::Place;
use super::room::{self, Kind, Lease};

pub(super) struct Metered<'a, S> {
    stream: S,
    place: &'a Arc<Place>,
    head: &'a HeadMeter,
    waiting: Option<BoxFuture<'static, Result<Lease, Refusal>>>,
    /// The room for a long head. The buffer does not shrink, so the connection ends after the answer.
    lease: Option<Lease>,
}

/// The bytes of the next request's head that have arrived. It does not count during a request.
#[derive(Default)]
pub(super) struct HeadMeter(AtomicUsize);

impl HeadMeter {
    /// The head is complete. Returns whether it was long.
    pub(super) fn stop(&self) -> bool {
        is_long(self.0.swap(STOPPED, Relaxed))
    }

    pub(super) fn restart(&self) {
        self.0.store(0, Relaxed);
    }

    fn add(&self, bytes: usize) {
        self.0
            .store(self.0.load(Relaxed).saturating_add(bytes), Relaxed);
    }
}

fn is_long(head_bytes: usize) -> bool {
    (SHORT_HEAD_BYTES_MAX + 1..STOPPED).contains(&head_bytes)
}

impl<'a, S> Metered<'a, S> {
    pub(super) fn new(stream: S, place: &'a Arc<Place>, head: &'a HeadMeter) -> Self {
        Self {
            stream,
            place,
            head,
            waiting: None,
            lease: None,
        }
    }

    fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.lease.is_none() && is_long(self.head.0.load(Relaxed)) {
            let take = || room::take(Arc::clone(self.place), Kind::Head, LONG_HEAD_BYTES).boxed();
            let taken = ready!(self.waiting.get_or_insert_with(take).poll_unpin(cx));
            self.waiting = None;
            let lease = taken.map_err(|_| io::ErrorKind::OutOfMemory)?;
            self.lease.insert(lease).await_client(true);
        }
        Poll::Ready(Ok(()))
    }

    fn sent(&self, sent: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        sent.map_ok(|bytes| {
            self.place.note_progress();
            bytes
        })
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Metered<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_room(cx))?;
        let length = buffer.remaining().min(READ_BYTES_MAX);
        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(length));
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut part))?;
        let bytes = part.filled().len();
        buffer.advance(bytes);
        self.head.add(bytes);
        self.place.note_progress();
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Metered<'_, S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let sent = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.sent(sent)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let sent = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.sent(sent)
    }

    /// Otherwise hyper would copy each answer into a buffer that it keeps.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Clears the flag when the body has been read to its end.
pub(super) fn noting_end(body: Incoming, is_unread: Arc<AtomicBool>) -> Body {
    Body::new(Noted { body, is_unread })
}

struct Noted {
    body: Incoming,
    is_unread: Arc<AtomicBool>,
}

impl hyper::body::Body for Noted {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if frame.is_none() {
            self.is_unread.store(false, Relaxed);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A read of 8 KiB makes hyper double its buffer, up to 408 KiB.
const READ_BYTES_MAX: usize = 8 * 1024 - 1;
const SHORT_HEAD_BYTES_MAX: usize = 16 * 1024;
/// The buffer for the longest head that hyper takes.
const LONG_HEAD_BYTES: usize = 512 * 1024;
const STOPPED: usize = usize::MAX;
