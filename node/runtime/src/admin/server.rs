//! Accepts the connections of the HTTP servers, up to a limit, and closes those without a request.
//! Checks rate limit and rights before `admin` answers.

use std::convert::Infallible;
use std::io;
use std::net::{self, IpAddr};
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::body::HttpBody as _;
use axum::http::{HeaderValue, Request, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use futures_util::future::join_all;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use proto::server_tls::{self, ServerTls};
use proto::tls::Chain;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::access::{self, Asked, Grant};
use super::places::{HttpPlace, HttpPlaces};
use super::{kv, questions, router, serving, values_router};
use crate::admission::rate_limits::{Client, RateLimits, Service};
use crate::io::socket;
use crate::limits::{
    ACCEPT_PAUSE, ADMIN_PEER_DEADLINE, HTTPS_SILENCE_MAX, LINGER_DEADLINE, PLACE_PAUSE,
    RECEIVE_BYTES_MIN, REST_MIN, time_earned,
};
use crate::node::Node;

/// Serves at all addresses, until the task is dropped.
pub(crate) async fn serve(node: Arc<Node>, listeners: Vec<(Service, net::TcpListener)>) {
    tokio::spawn(questions::serve(Arc::clone(&node)));
    tokio::spawn(serving::watch(Arc::clone(&node)));
    let connections = Arc::default();
    let servers = listeners.into_iter().map(|(service, listener)| {
        let server = Server {
            service,
            node: Arc::clone(&node),
            limits: Arc::clone(&node.rate_limits),
            connections: Arc::clone(&connections),
            pages: TowerToHyperService::new(router(Arc::clone(&node))),
            values: TowerToHyperService::new(values_router(Arc::clone(&node))),
        };
        server.accept(listener)
    });
    join_all(servers).await;
}

/// Shared by all connections of an address.
#[derive(Clone)]
struct Server {
    service: Service,
    node: Arc<Node>,
    limits: Arc<RateLimits>,
    /// Numbers the connections of all addresses.
    connections: Arc<AtomicU32>,
    pages: TowerToHyperService<axum::Router>,
    values: TowerToHyperService<axum::Router>,
}

struct Visitor {
    is_local: bool,
    has_tls: bool,
    /// The rate limits of its address.
    client: Option<Client>,
    /// The grant of its latest request.
    grant: Mutex<Option<Grant>>,
}

impl Visitor {
    fn grant(&self) -> MutexGuard<'_, Option<Grant>> {
        self.grant.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Server {
    async fn accept(self, listener: net::TcpListener) {
        let listener = match TcpListener::from_std(listener) {
            Ok(listener) => listener,
            Err(error) => return tracing::error!(%error, "cannot start an HTTP server"),
        };
        if self.service == Service::Http && self.node.current().identity.clients.is_some() {
            socket::defer_accept(&listener, HTTPS_SILENCE_MAX);
        }
        let mut places = HttpPlaces::new();
        loop {
            let Ok((stream, peer)) = listener.accept().await else {
                // There is no free file descriptor, or the client has gone again.
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let Ok(client) = self.limits.admit(self.service, peer.ip()) else {
                continue;
            };
            let place = places.take().await;
            tokio::spawn(self.clone().receive((stream, peer.ip()), client, place));
        }
    }

    /// Serves the requests of a connection. A client that sends none loses its place when another
    /// client needs it, and at the deadline in any case. A client that does not read an answer
    /// loses its place after the same time.
    async fn receive(
        self,
        (stream, from): (TcpStream, IpAddr),
        client: Option<Client>,
        place: Arc<HttpPlace>,
    ) -> io::Result<()> {
        SockRef::from(&stream).set_tcp_user_timeout(Some(ADMIN_PEER_DEADLINE))?;
        stream.set_nodelay(true)?;
        let own = stream.local_addr()?.ip();
        let clients = self.node.current().identity.clients.clone();
        let clients = clients.filter(|_| self.service == Service::Http);
        let visitor = Visitor {
            is_local: from == own || from.to_canonical().is_loopback(),
            has_tls: clients.is_some(),
            client,
            grant: Mutex::default(),
        };
        // The time in the kernel's queue counts. Otherwise a newcomer would wait there until all silent
        // connections before it have had their grace.
        place.await_client(REST_MIN.saturating_sub(socket::age(&stream)));
        if let Some(clients) = clients {
            let secured = tokio::select! {
                biased;
                secured = timeout(ADMIN_PEER_DEADLINE, secure(stream, &clients.tls, &place)) => secured.ok(),
                () = place.wanted() => None,
            };
            let Some(stream) = secured.transpose()? else {
                place.note_stalled();
                return Ok(());
            };
            let chain = stream
                .get_ref()
                .1
                .peer_certificates()
                .unwrap_or_default()
                .to_vec();
            tokio::select! {
                biased;
                () = self.distrust(Some(clients.tls), chain) => {}
                () = self.withdrawal(&visitor) => {}
                () = self.converse(stream, &visitor, place) => {}
            }
        } else {
            tokio::select! {
                biased;
                () = self.distrust(None, Chain::new()), if self.service == Service::Http => {}
                () = self.withdrawal(&visitor) => {}
                () = self.converse(stream, &visitor, place) => {}
            }
        }
        Ok(())
    }

    /// Waits until `client_ca` refuses the certificates that were accepted with `first`.
    async fn distrust(&self, first: Option<ServerTls>, chain: Chain) {
        loop {
            let renewed = self.node.renewed.notified();
            let current = self.node.current();
            let trust = current
                .identity
                .clients
                .as_ref()
                .and_then(|it| it.tls.trust());
            if trust != first.as_ref().and_then(ServerTls::trust)
                && trust.is_some_and(|it| !it.accepts(&chain))
            {
                return;
            }
            renewed.await;
        }
    }

    /// Waits until a reload removes the client's password or lowers its role.
    async fn withdrawal(&self, visitor: &Visitor) {
        let holds = |grant: &Grant| grant.holds(&self.node.current().config);
        loop {
            let renewed = self.node.renewed.notified();
            if !visitor.grant().as_ref().is_none_or(holds) {
                return;
            }
            renewed.await;
        }
    }

    async fn converse(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        visitor: &Visitor,
        place: Arc<HttpPlace>,
    ) {
        let (server, place, has_asked) = (self, &place, &AtomicBool::new(false));
        let number = self.connections.fetch_add(1, Relaxed);
        let answer = service_fn(|request| async move {
            if !has_asked.swap(true, Relaxed) {
                place.note_first_request();
            }
            place.note_busy();
            let mut answer = kv::CONNECTION
                .scope(number, server.answer(visitor, request))
                .await?;
            // An answer without an end keeps its place, and has a limit of its own.
            if let Some(bytes) = answer.body().size_hint().exact() {
                place.await_client(REST_MIN + time_earned(bytes as usize));
                if place.is_crowded() {
                    answer
                        .headers_mut()
                        .insert(header::CONNECTION, HeaderValue::from_static("close"));
                }
            }
            Ok::<_, Infallible>(answer)
        });
        let connection = http1::Builder::new()
            .half_close(true)
            .timer(TokioTimer::new())
            .header_read_timeout(ADMIN_PEER_DEADLINE)
            .serve_connection(TokioIo::new(&mut stream), answer);
        {
            let mut connection = pin!(connection);
            // An error here concerns only this client.
            tokio::select! {
                biased;
                ended = connection.as_mut() => {
                    if ended.is_err_and(|it| it.is_timeout()) && !has_asked.load(Relaxed) {
                        return place.note_stalled();
                    }
                }
                () = place.wanted() => {
                    // The client may still read its last answer.
                    if has_asked.load(Relaxed) {
                        connection.as_mut().graceful_shutdown();
                        let _ = timeout(ADMIN_PEER_DEADLINE, connection).await;
                    } else {
                        place.note_stalled();
                    }
                    return;
                }
            }
        }
        // The client may still send a value that was refused.
        linger(stream, place).await;
    }

    async fn answer(
        &self,
        visitor: &Visitor,
        request: Request<Incoming>,
    ) -> Result<Response, Infallible> {
        if let Some(Err(wait)) = visitor.client.as_ref().map(|client| client.take(1)) {
            let seconds = wait.as_secs() + 1;
            let head = [(header::RETRY_AFTER, seconds.to_string())];
            let why = "your address sends more requests than `requests_per_second` allows\n";
            return Ok((StatusCode::TOO_MANY_REQUESTS, head, why).into_response());
        }
        let mut codings = request.headers().get_all(header::TRANSFER_ENCODING).iter();
        if codings.any(|coding| !coding.as_bytes().eq_ignore_ascii_case(b"chunked")) {
            let head = [(header::CONNECTION, "close")];
            let why = "the only transfer coding that this node knows is `chunked`\n";
            return Ok((StatusCode::NOT_IMPLEMENTED, head, why).into_response());
        }
        let current = self.node.current();
        let is_guarded = visitor.has_tls && !current.config.requirepass.is_empty();
        let asked = Asked {
            is_local: visitor.is_local,
            is_guarded,
            method: request.method(),
            path: request.uri().path(),
            headers: request.headers(),
        };
        match access::check(self.service, &current.config, &asked) {
            Ok(grant) => *visitor.grant() = grant,
            Err(refusal) => return Ok(refusal.into_response()),
        }
        if is_guarded || self.service == Service::Admin {
            self.pages.call(request).await
        } else {
            self.values.call(request).await
        }
    }
}

async fn secure(
    mut stream: TcpStream,
    tls: &ServerTls,
    place: &HttpPlace,
) -> io::Result<TlsStream<TcpStream>> {
    let mut first = [0];
    if stream.peek(&mut first).await? > 0 && !server_tls::begins_tls(first[0]) {
        stream.write_all(NEEDS_TLS).await?;
        linger(stream, place).await;
        return Err(io::ErrorKind::InvalidData.into());
    }
    place.await_step();
    let accepted = TlsAcceptor::from(tls.config()).accept(stream);
    match accepted.into_fallible().await {
        Ok(stream) => {
            socket::acknowledge(stream.get_ref().0);
            place.await_step();
            Ok(stream)
        }
        Err((error, stream)) => {
            linger(stream, place).await;
            Err(error)
        }
    }
}

/// Reads on for a moment. A socket that is closed with unread bytes sends a reset, and the client
/// may then lose the answer.
async fn linger(mut stream: impl AsyncRead + AsyncWrite + Unpin, place: &HttpPlace) {
    place.await_client(PLACE_PAUSE);
    let read = async {
        stream.shutdown().await?;
        let mut ignored = vec![0; RECEIVE_BYTES_MIN];
        while let bytes @ 1.. = stream.read(&mut ignored).await? {
            place.await_client(time_earned(bytes));
        }
        io::Result::Ok(())
    };
    tokio::select! {
        _ = timeout(LINGER_DEADLINE, read) => {}
        () = place.wanted() => {}
    }
}

/// The answer to a client without TLS that has to use it.
const NEEDS_TLS: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: 32\r\n\r\n\
                           this port needs TLS: use https:\n";
