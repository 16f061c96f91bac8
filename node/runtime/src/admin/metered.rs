//! The stream of an HTTP connection and the bodies of its requests. They note the client's progress, give it
//! time to read, and keep the buffer of hyper small.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper::body::{Frame, Incoming, SizeHint};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use super::Refusal;
use super::places::Place;
use super::room::{self, Kind, Share};
use crate::io::socket::STALLED;
use crate::limits::{API_USER_TIMEOUT, HTTP_READ_PAUSE_MAX, time_earned};

pub(super) struct Metered<'a, S> {
    stream: &'a mut S,
    place: &'a Arc<Place>,
    head: &'a HeadMeter,
    waiting: Option<BoxFuture<'static, Result<Share, Refusal>>>,
    /// The room for a long head. The buffer does not shrink, so the connection ends after the answer.
    share: Option<Share>,
    /// When the slowest allowed client has read all that was sent, and the extra time that the kernel gives it.
    read_by: Instant,
    granted: Duration,
}

/// A connection with or without TLS.
pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin {
    fn socket(&self) -> &TcpStream;
}

impl Stream for TcpStream {
    fn socket(&self) -> &TcpStream {
        self
    }
}

impl Stream for TlsStream<TcpStream> {
    fn socket(&self) -> &TcpStream {
        self.get_ref().0
    }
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

impl<'a, S: Stream> Metered<'a, S> {
    pub(super) fn new(stream: &'a mut S, place: &'a Arc<Place>, head: &'a HeadMeter) -> Self {
        Self {
            stream,
            place,
            head,
            waiting: None,
            share: None,
            read_by: Instant::now(),
            granted: Duration::ZERO,
        }
    }

    fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.share.is_none() && is_long(self.head.0.load(Relaxed)) {
            let take = || room::take(Arc::clone(self.place), Kind::Head, LONG_HEAD_BYTES).boxed();
            let taken = ready!(self.waiting.get_or_insert_with(take).poll_unpin(cx));
            self.waiting = None;
            let share = taken.map_err(|_| io::ErrorKind::OutOfMemory)?;
            self.share.insert(share).set_waits_for_client(true);
        }
        Poll::Ready(Ok(()))
    }

    fn sent(&mut self, sent: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        let bytes = ready!(self.watch(sent))?;
        self.place.note_progress();
        self.give_time(bytes);
        Poll::Ready(Ok(bytes))
    }

    /// A client that limits its rate, as curl does, takes megabytes at once and then pauses. The kernel cannot tell
    /// that from a stall, so the client earns time with the bytes that it takes.
    fn give_time(&mut self, bytes: usize) {
        let now = Instant::now();
        let earned = self.read_by.saturating_duration_since(now) + time_earned(bytes);
        let earned = earned.min(HTTP_READ_PAUSE_MAX);
        self.read_by = now + earned;
        // Short answers cost no system call.
        if earned.abs_diff(self.granted) > API_USER_TIMEOUT / 2 {
            self.granted = earned;
            let socket = SockRef::from(self.stream.socket());
            let _ = socket.set_tcp_user_timeout(Some(API_USER_TIMEOUT + earned));
        }
    }

    /// Logs it if the kernel has given the client up.
    fn watch<T>(&self, result: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if matches!(&result, Poll::Ready(Err(it)) if it.kind() == io::ErrorKind::TimedOut) {
            self.place.warn("giving up an HTTP client", STALLED);
        }
        result
    }
}

impl<S: Stream> AsyncRead for Metered<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_room(cx))?;
        let length = buffer.remaining().min(READ_BYTES_MAX);
        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(length));
        let read = Pin::new(&mut self.stream).poll_read(cx, &mut part);
        ready!(self.watch(read))?;
        // The client has had its earlier answers.
        self.read_by = Instant::now();
        let bytes = part.filled().len();
        buffer.advance(bytes);
        self.head.add(bytes);
        self.place.note_progress();
        Poll::Ready(Ok(()))
    }
}

impl<S: Stream> AsyncWrite for Metered<'_, S> {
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
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.watch(flushed)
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
