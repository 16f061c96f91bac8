//! The responses and errors of HTTP requests, as commands report them.

use std::borrow::Cow;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use files::exit::Exit;
use http_client::{Client, Error, HeaderMap};

use super::failure::Failure;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    headers: HeaderMap,
    pub(crate) body: Vec<u8>,
}

impl Response {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    pub(crate) fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }
}

#[derive(Debug)]
pub(crate) enum HttpError {
    NoResponse(SocketAddr, Error),
    NeedsTls(SocketAddr),
}

impl HttpError {
    pub(crate) const fn is_unreachable(&self) -> bool {
        matches!(self, Self::NoResponse(_, Error::Connect(_)))
    }

    /// Whether the port exists but speaks another protocol. The DHT API, for example, closes the
    /// connection as soon as it reads an HTTP request.
    pub(crate) const fn is_other_port(&self) -> bool {
        matches!(self, Self::NoResponse(_, Error::Broken(_) | Error::NotHttp))
    }
}

impl fmt::Display for HttpError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NeedsTls(server) => write!(
                f,
                "{server} needs TLS: give --tls-ca with the ca.pem of the ring"
            ),
            Self::NoResponse(server, Error::Connect(why)) => {
                write!(f, "cannot connect to {server}: {why}")
            }
            Self::NoResponse(server, Error::Deadline(limit)) => {
                write!(f, "{server} did not answer within {limit:?}")
            }
            Self::NoResponse(server, error) => write!(f, "{server}: {error}{}", remedy(error)),
        }
    }
}

impl From<HttpError> for Failure {
    fn from(error: HttpError) -> Self {
        let exit = match error {
            HttpError::NoResponse(_, Error::Untrusted(_) | Error::Refused(_)) => Exit::Certificates,
            HttpError::NoResponse(_, Error::Request(_) | Error::Withheld(_)) => Exit::Usage,
            _ => Exit::Network,
        };
        let failure = Self::new(exit, error.to_string());
        if error.is_unreachable() {
            failure.and(OTHER_NODE)
        } else {
            failure
        }
    }
}

/// Sends a GET without TLS and without a password.
pub(crate) fn get(server: SocketAddr, path: &str, limit: Duration) -> Result<Response, HttpError> {
    ask(&Client::new(server, limit), "GET", path, &[])
}

pub(crate) fn ask(
    client: &Client,
    method: &str,
    path: &str,
    body: &[u8],
) -> Result<Response, HttpError> {
    let response = client.ask(method, path, body);
    let response = response.map_err(|error| HttpError::NoResponse(client.server(), error))?;
    let (head, body) = response.into_parts();
    if head.status == 400 && body.starts_with(b"this port needs TLS") {
        return Err(HttpError::NeedsTls(client.server()));
    }
    Ok(Response {
        status: head.status.as_u16(),
        headers: head.headers,
        body: body.into(),
    })
}

const fn remedy(error: &Error) -> &'static str {
    match error {
        Error::NotHttp | Error::NotTls => {
            "; a node usually has HTTP on port 7601 and HTTPS on 7801, and its port for nodes and \
             native clients needs --identity"
        }
        Error::Broken(_) => "; check that the node runs, and that this is its port for HTTP",
        Error::Untrusted(_) => "; check --tls-ca, and use a host that the certificate names",
        Error::Refused(_) => {
            "; check that this is the node's http_address, and give --tls-identity if it has client_ca"
        }
        Error::Withheld(_) => {
            "; give https://HOST for its TLS port, or http://HOST:PORT if you trust the network"
        }
        _ => "",
    }
}

/// The remedy when a command cannot connect.
pub(crate) const OTHER_NODE: &str = "start that node, or give --node if you mean another one";
