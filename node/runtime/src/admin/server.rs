//! Accepts the connections of the HTTP servers, and announces when each will be closed: `places` decides that.
//! Checks rate limit and rights before `admin` answers.

use std::convert::Infallible;
use std::net::{self, IpAddr};
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{future, io};

use axum::body::{Body, Bytes, HttpBody as _};
use axum::http::{HeaderValue, Method, Request, StatusCode, Version, header};
use axum::response::{IntoResponse as _, Response};
use futures_util::future::join_all;
use http_body_util::BodyExt as _;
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
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::access::{self, Asked, Grant};
use super::metered::{HeadMeter, Metered, Stream, noting_end};
use super::places::{Place, Places, Verdict};
use super::{bad, kv, own_hosts, questions, room, router, serving, values_router};
use crate::admission::rate_limits::{Client, RateLimits, Service};
use crate::io::socket;
use crate::limits::{
    ACCEPT_PAUSE, ADMIN_PEER_DEADLINE, API_UNSENT_BYTES_MAX, API_USER_TIMEOUT, HTTP_KEEP_ALIVE,
    HTTPS_SILENCE_MAX, LINGER_DEADLINE, PLACE_PAUSE, RECEIVE_BYTES_MIN, REST_MIN, time_earned,
};
use crate::node::Node;

/// Serves at all addresses, until the task is dropped.
pub(crate) async fn serve(node: Arc<Node>, listeners: Vec<(Service, net::TcpListener)>) {
    tokio::spawn(questions::serve(Arc::clone(&node)));
    tokio::spawn(serving::watch(Arc::clone(&node)));
    let (connections, rooms) = (Arc::default(), Arc::default());
    let servers = listeners.into_iter().map(|(service, listener)| {
        let server = Server {
            service,
            node: Arc::clone(&node),
            limits: Arc::clone(&node.rate_limits),
            connections: Arc::clone(&connections),
            pages: TowerToHyperService::new(router(Arc::clone(&node))),
            values: TowerToHyperService::new(values_router(Arc::clone(&node))),
        };
        let places = Places::new(Arc::clone(&node), service, Arc::clone(&rooms));
        async move { tokio::join!(server.accept(listener, &places), places.trim()) }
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
    async fn accept(self, listener: net::TcpListener, places: &Arc<Places>) {
        let listener = match TcpListener::from_std(listener) {
            Ok(listener) => listener,
            Err(error) => return tracing::error!(%error, "cannot start an HTTP server"),
        };
        if self.service == Service::Http && self.node.current().identity.clients.is_some() {
            socket::defer_accept(&listener, HTTPS_SILENCE_MAX);
        }
        loop {
            let Ok((stream, peer)) = listener.accept().await else {
                // There is no free file descriptor, or the client has gone again.
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let Ok(client) = self.limits.admit(self.service, peer.ip()) else {
                continue;
            };
            let number = self.connections.fetch_add(1, Relaxed);
            let place = places.take(peer.ip(), number).await;
            tokio::spawn(self.clone().receive((stream, peer.ip()), client, place));
            if number.is_multiple_of(ACCEPTS_IN_A_ROW) {
                yield_now().await;
            }
        }
    }

    /// Serves the requests of a connection.
    async fn receive(
        self,
        (stream, from): (TcpStream, IpAddr),
        client: Option<Client>,
        place: Arc<Place>,
    ) -> io::Result<()> {
        SockRef::from(&stream).set_tcp_user_timeout(Some(API_USER_TIMEOUT))?;
        SockRef::from(&stream).set_tcp_notsent_lowat(API_UNSENT_BYTES_MAX)?;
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
            // The box keeps the state of the handshake out of the task, which may live for hours.
            let secured = Box::pin(timeout(
                HTTP_KEEP_ALIVE,
                secure(stream, &clients.tls, &place),
            ));
            let mut stream = tokio::select! {
                biased;
                secured = secured => secured??,
                verdict = place.wanted() => {
                    place.note_closed(verdict);
                    return Ok(());
                }
            };
            stream
                .get_mut()
                .1
                .set_buffer_limit(Some(API_UNSENT_BYTES_MAX as usize));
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
                () = self.converse(stream, &visitor, &place) => {}
            }
        } else {
            tokio::select! {
                biased;
                () = self.distrust(None, Chain::new()), if self.service == Service::Http => {}
                () = self.withdrawal(&visitor) => {}
                () = self.converse(stream, &visitor, &place) => {}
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

    async fn converse(&self, mut stream: impl Stream, visitor: &Visitor, place: &Arc<Place>) {
        let (head, has_asked) = (&HeadMeter::default(), &AtomicBool::new(false));
        let answer = service_fn(|request| {
            has_asked.store(true, Relaxed);
            // An idle connection keeps no memory for a request in progress.
            Box::pin(self.exchange(visitor, place, head, request))
        });
        {
            // A request that a client sends at the end of the announced time still has to arrive.
            let mut connection = pin!(
                http1::Builder::new()
                    .half_close(true)
                    .timer(TokioTimer::new())
                    .header_read_timeout(HTTP_KEEP_ALIVE + ADMIN_PEER_DEADLINE)
                    .serve_connection(TokioIo::new(Metered::new(&mut stream, place, head)), answer)
            );
            let mut silence = pin!(async {
                sleep(ADMIN_PEER_DEADLINE).await;
                if self.service == Service::Http || has_asked.load(Relaxed) {
                    future::pending::<()>().await;
                }
            });
            loop {
                tokio::select! {
                    biased;
                    // An error here concerns only this client.
                    _ = connection.as_mut() => break,
                    () = &mut silence => return,
                    verdict = place.wanted() => match verdict {
                        Verdict::Unseated => connection.as_mut().graceful_shutdown(),
                        Verdict::Stalled | Verdict::Cut => return place.note_closed(verdict),
                    },
                }
            }
        }
        if has_asked.load(Relaxed) {
            place.note_end();
        }
        // The client may still send a value that was refused.
        linger(stream, place).await;
    }

    /// Answers a request, and tells the client how long it may keep the connection.
    async fn exchange(
        &self,
        visitor: &Visitor,
        place: &Arc<Place>,
        head: &HeadMeter,
        request: Request<Incoming>,
    ) -> Result<Response, Infallible> {
        let is_reusable = !head.stop() && keeps_alive(&request) && !self.node.is_stopping();
        let is_unread = Arc::new(AtomicBool::new(!request.body().is_end_stream()));
        let request = request.map(|body| noting_end(body, Arc::clone(&is_unread)));
        place.note_request();
        let answer = self.answer(visitor, place, request);
        let mut answer = kv::PLACE.scope(Arc::clone(place), answer).await?;
        head.restart();
        place.await_step();
        if answer.body().size_hint().exact().is_some() {
            let headers = answer.headers_mut();
            // The server does not wait for the rest of a body that no page has read.
            let is_last = headers.contains_key(header::CONNECTION) || is_unread.load(Relaxed);
            if place.note_answer(is_reusable && !is_last) {
                let timeout = format!("timeout={}", HTTP_KEEP_ALIVE.as_secs());
                headers.insert("keep-alive", timeout.try_into().expect("it is ASCII"));
                // Proxies drop only the headers that this one names.
                headers.insert(header::CONNECTION, HeaderValue::from_static("keep-alive"));
            } else {
                headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
        }
        Ok(answer)
    }

    async fn answer(
        &self,
        visitor: &Visitor,
        place: &Arc<Place>,
        request: Request<Body>,
    ) -> Result<Response, Infallible> {
        if let Some(Err(wait)) = visitor.client.as_ref().map(|client| client.take(1)) {
            let seconds = wait.as_secs() + 1;
            let head = [(header::RETRY_AFTER, seconds.to_string())];
            let why = "your address sends more requests than `requests_per_second` allows\n";
            return Ok((StatusCode::TOO_MANY_REQUESTS, head, why).into_response());
        }
        if let Err(why) = own_hosts::check_host_count(request.version(), request.headers()) {
            return Ok(([(header::CONNECTION, "close")], bad(why)).into_response());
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
        let is_admin = self.service == Service::Admin;
        let pages = if is_guarded || is_admin {
            &self.pages
        } else {
            &self.values
        };
        // The admin server has so few connections that its pages for operators need no room.
        let needs_room = !is_admin || asked.path.starts_with("/kv/") || asked.path == "/keys";
        if request.method() != Method::GET || !needs_room {
            return pages.call(request).await;
        }
        let (head, _) = request.into_parts();
        let read = || async {
            let Ok(answer) = pages
                .call(Request::from_parts(head.clone(), Body::empty()))
                .await;
            if answer.body().size_hint().exact().is_none() {
                return (answer, Bytes::new());
            }
            let (head, body) = answer.into_parts();
            let body = body.collect().await.expect("the answer is in memory");
            (Response::from_parts(head, Body::empty()), body.to_bytes())
        };
        Ok(match room::produce(place, read).await {
            Ok((answer, bytes)) if bytes.is_empty() => answer,
            Ok((answer, bytes)) => answer.map(|_| bytes.into()),
            Err(refusal) => refusal.into_response(),
        })
    }
}

/// Whether the client wants to send further requests.
fn keeps_alive<B>(request: &Request<B>) -> bool {
    let values = request.headers().get_all(header::CONNECTION);
    let has = |option: &str| {
        let mut options = values
            .iter()
            .flat_map(|it| it.as_bytes().split(|byte| *byte == b','));
        options.any(|it| it.trim_ascii().eq_ignore_ascii_case(option.as_bytes()))
    };
    !has("close") && (request.version() == Version::HTTP_11 || has("keep-alive"))
}

async fn secure(
    mut stream: TcpStream,
    tls: &ServerTls,
    place: &Place,
) -> io::Result<TlsStream<TcpStream>> {
    let mut first = [0];
    if stream.peek(&mut first).await? > 0 && !server_tls::begins_tls(first[0]) {
        stream.write_all(NEEDS_TLS).await?;
        linger(stream, place).await;
        return Err(io::ErrorKind::InvalidData.into());
    }
    let _handshake = place.begin_handshake().await;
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
async fn linger(mut stream: impl AsyncRead + AsyncWrite + Unpin, place: &Place) {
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
        _ = place.wanted() => {}
    }
}

/// Each new connection may cost a handshake, so the requests of the others get a turn after so many.
const ACCEPTS_IN_A_ROW: u32 = 8;

/// The answer to a client without TLS that has to use it.
const NEEDS_TLS: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: 32\r\n\r\n\
                           this port needs TLS: use https:\n";
