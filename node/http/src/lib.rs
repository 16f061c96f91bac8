//! The HTTP client of all programs: hyper, with limits of time and size.
//!
//! Each request has its own connection, and a write that may be applied is never repeated. The client
//! uses no proxy and follows no redirect, so a password goes only to the given address. Without TLS it goes
//! only where [`password::InClear`] allows; other servers get the request without it.

mod error;
pub mod metrics;
pub mod password;
mod pem;
mod tls;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use std::{panic, thread};

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1;
use hyper::http::request::Builder;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::runtime;
use tokio::time::timeout;

pub use error::Error;
pub use hyper::body::Bytes;
pub use hyper::{HeaderMap, Method, Request, Response, StatusCode, header};
pub use pem::{FileError, client_config, read_authorities};
pub use tls::Tls;

/// A client of one server.
#[derive(Clone, Debug)]
pub struct Client {
    server: SocketAddr,
    /// The host that the user has named, if that is no address.
    host: Option<String>,
    limit: Duration,
    tls: Option<(Tls, String)>,
    password: Option<password::Bearer>,
    in_clear: password::InClear,
}

impl Client {
    /// `limit` is the time for one request, from connecting to the end of the response.
    #[must_use]
    pub const fn new(server: SocketAddr, limit: Duration) -> Self {
        Self {
            server,
            host: None,
            limit,
            tls: None,
            password: None,
            in_clear: password::InClear::ThisMachine,
        }
    }

    /// Uses TLS. The server's certificate has to name `host`.
    #[must_use]
    pub fn with_tls(mut self, tls: Tls, host: &str) -> Self {
        self.tls = Some((tls, host.to_owned()));
        self.with_host(host)
    }

    /// Names this host in the requests, because a proxy may choose the server by it.
    #[must_use]
    pub fn with_host(mut self, host: &str) -> Self {
        self.host = host.parse::<IpAddr>().is_err().then(|| host.to_owned());
        self
    }

    #[must_use]
    pub fn with_password(mut self, password: Option<password::Bearer>) -> Self {
        self.password = password;
        self
    }

    #[must_use]
    pub const fn with_clear(mut self, in_clear: password::InClear) -> Self {
        self.in_clear = in_clear;
        self
    }

    #[must_use]
    pub const fn server(&self) -> SocketAddr {
        self.server
    }

    /// Like [`Self::send`], but blocks the thread.
    pub fn ask(&self, method: &str, path: &str, body: &[u8]) -> Result<Response<Bytes>, Error> {
        let ask = || {
            let request = Request::builder().method(method).uri(path);
            let runtime = runtime::Builder::new_current_thread().enable_all().build();
            let runtime = runtime.map_err(Error::Connect)?;
            runtime.block_on(self.send(request, Bytes::copy_from_slice(body)))
        };
        if runtime::Handle::try_current().is_err() {
            return ask();
        }
        // Tokio refuses a second runtime on one thread.
        thread::scope(|scope| scope.spawn(ask).join()).unwrap_or_else(|it| panic::resume_unwind(it))
    }

    /// Sends a request, and reads the whole response.
    pub async fn send(&self, request: Builder, body: Bytes) -> Result<Response<Bytes>, Error> {
        let Some(password) = &self.password else {
            return self.send_as_it_is(request, body).await;
        };
        if self.tls.is_none()
            && let Err(withheld) = self.in_clear.check(self.server)
        {
            // Pages such as the status need no password.
            let response = self.send_as_it_is(request, body).await?;
            return match response.status() {
                StatusCode::UNAUTHORIZED => Err(Error::Withheld(withheld)),
                _ => Ok(response),
            };
        }
        let request = request.header(header::AUTHORIZATION, &password.0);
        self.send_as_it_is(request, body).await
    }

    async fn send_as_it_is(&self, request: Builder, body: Bytes) -> Result<Response<Bytes>, Error> {
        let request = request.header(header::CONNECTION, "close");
        let request = request.body(Full::new(body)).map_err(Error::Request)?;
        if let Some(host) = &self.host {
            let name = format!("{host}:{}", self.server.port());
            let response = self.send_as(name, request.clone()).await?;
            // A node refuses a name that it does not know, to protect browsers. It takes every address.
            let is_unknown = response.status() == StatusCode::FORBIDDEN
                && String::from_utf8_lossy(response.body()).contains("`admin_hosts`");
            if !is_unknown {
                return Ok(response);
            }
        }
        self.send_as(self.server.to_string(), request).await
    }

    async fn send_as(
        &self,
        host: String,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<Bytes>, Error> {
        let host = header::HeaderValue::try_from(host).map_err(|it| Error::Request(it.into()))?;
        request.headers_mut().insert(header::HOST, host);
        let mut is_connected = false;
        let response = timeout(self.limit, async {
            let stream = TcpStream::connect(self.server).await;
            let stream = stream.map_err(Error::Connect)?;
            stream.set_nodelay(true).map_err(Error::Connect)?;
            is_connected = true;
            let response = match &self.tls {
                Some((tls, host)) => exchange(tls.connect(host, stream).await?, request).await?,
                None => exchange(stream, request).await?,
            };
            let (head, body) = response.into_parts();
            let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
            let body = body.map_err(|error| Error::of(&*error))?;
            Ok(Response::from_parts(head, body.to_bytes()))
        });
        match response.await {
            Ok(response) => response,
            Err(_) if is_connected => Err(Error::Deadline(self.limit)),
            Err(late) => Err(Error::Connect(late.into())),
        }
    }
}

/// Sends a request as it is, and streams the response without any limit. This suits a proxy.
pub async fn exchange<B>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<B>,
) -> Result<Response<Incoming>, Error>
where
    B: Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + 'static,
{
    let handshake = http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|error| Error::of(&error))?;
    let connection = tokio::spawn(connection);
    match sender.send_request(request).await {
        Ok(response) => Ok(response),
        // The connection has failed before it took the request, and has the reason.
        Err(error) if error.is_canceled() => {
            let cause = connection.await.ok().and_then(Result::err);
            Err(Error::of(&cause.unwrap_or(error)))
        }
        Err(error) => Err(Error::of(&error)),
    }
}

/// Enough for the list of all members of a ring of 65,536.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use std::io::{self, BufRead as _, BufReader, Read};
    use std::net::TcpListener;

    use super::*;

    /// Asks a server that gives this answer.
    fn ask(mut answer: impl Read + Send + 'static) -> Result<Response<Bytes>, Error> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = Client::new(listener.local_addr().unwrap(), Duration::from_secs(60));
        thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let _ = stream.read(&mut [0; 1024]);
            let _ = io::copy(&mut answer, &mut stream);
        });
        client.ask("GET", "/", &[])
    }

    #[tokio::test]
    async fn status_and_body_are_read_even_inside_a_runtime() {
        for answer in [
            "HTTP/1.1 503 No\r\nContent-Length: 7\r\n\r\njoining",
            "HTTP/1.1 503 No\r\nTransfer-Encoding: chunked\r\n\r\n7\r\njoining\r\n0\r\n\r\n",
            "HTTP/1.0 503 No\r\n\r\njoining",
        ] {
            let response = ask(answer.as_bytes()).unwrap();
            assert_eq!(response.status(), 503);
            assert_eq!(response.body(), "joining");
        }
    }

    #[test]
    fn short_foreign_and_endless_answers_are_errors() {
        for answer in ["", "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nshort"] {
            assert!(matches!(ask(answer.as_bytes()), Err(Error::Broken(_))));
        }
        for answer in ["SSH-2.0-OpenSSH\r\n\r\n", "HTTP/1.1 fine\r\n\r\n"] {
            assert!(matches!(ask(answer.as_bytes()), Err(Error::NotHttp)));
        }
        let endless = b"HTTP/1.0 200 OK\r\n\r\n".chain(io::repeat(0));
        assert!(matches!(ask(endless), Err(Error::TooLong)));
    }

    #[test]
    fn a_request_names_its_host_and_then_the_address_if_the_node_refuses_the_name() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let server = thread::spawn(move || {
            [
                "HTTP/1.0 403 No\r\n\r\n`admin_hosts` may add names",
                "HTTP/1.0 200 OK\r\n\r\n",
            ]
            .map(|answer| {
                let (mut stream, _) = listener.accept().unwrap();
                let lines = BufReader::new(&stream).lines().map(Result::unwrap);
                let head = Vec::from_iter(lines.take_while(|it| !it.is_empty()));
                io::copy(&mut answer.as_bytes(), &mut stream).unwrap();
                head
            })
        });
        let client = Client::new(address, Duration::from_secs(60)).with_host("ring.example");
        assert_eq!(client.ask("GET", "/", &[]).unwrap().status(), 200);
        let [first, second] = server.join().unwrap();
        assert!(first.contains(&format!("host: ring.example:{}", address.port())));
        assert!(second.contains(&format!("host: {address}")));
    }

    #[test]
    fn silence_ends_at_the_deadline() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = Client::new(listener.local_addr().unwrap(), Duration::from_millis(50));
        let error = io::Error::from(client.ask("GET", "/", &[]).unwrap_err());
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
