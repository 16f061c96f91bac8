//! The HTTP servers of a ring: the admin pages of the nodes, with TLS or without, and the
//! page of `chordite dev`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, io};

use driver::plan::Target;
pub(crate) use driver::recording::redis::ANSWER_MAX;
use http_client::header::{HeaderValue, IF_MATCH};
use http_client::password::{Bearer, InClear};
use http_client::{Bytes, Client, Error, Method, Request, Response, StatusCode, Tls};
use proto::peer::NodeName;
use serde::Deserialize;
use serde::de::DeserializeOwned;

#[derive(Clone, Debug, Deserialize)]
#[serde(from = "SocketAddr")]
pub(crate) struct Server {
    client: Client,
    url: String,
}

impl From<SocketAddr> for Server {
    fn from(address: SocketAddr) -> Self {
        Self {
            client: Client::new(address, ANSWER_MAX),
            url: format!("http://{address}"),
        }
    }
}

impl Server {
    /// The server at `HOST:PORT`. With TLS, its certificate has to name the host.
    pub(crate) fn at(place: &str, tls: Option<&Tls>, in_clear: InClear) -> io::Result<Self> {
        let name = NodeName::parse(place).map_err(io::Error::other)?;
        let target = Target::parse(place, false).map_err(io::Error::other)?;
        let client = Client::new(target.address, ANSWER_MAX).with_host(name.host());
        let (client, scheme) = match tls {
            Some(tls) => (client.with_tls(tls.clone(), name.host()), "https"),
            None => (client.with_clear(in_clear), "http"),
        };
        let url = format!("{scheme}://{place}");
        Ok(Self { client, url })
    }

    /// Whether the port serves HTTP without TLS. The request has no password, because the port may
    /// be one for TLS, which a node tells with status 400.
    pub(crate) async fn is_plain(&self) -> bool {
        let client = Client::new(self.client.server(), PROBE_MAX);
        let answer = client.send(Request::builder().uri("/livez"), Bytes::new());
        let answer = answer.await;
        answer.is_ok_and(|it| it.status() != StatusCode::BAD_REQUEST)
    }

    /// Checks that a node answers, and that it lets this client read values.
    pub(crate) async fn check_access(&self) -> io::Result<()> {
        let path = "/kv/loadgen";
        match self.ask(Method::GET, path).await? {
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, body) => {
                Err(self.refusal(path, &body))
            }
            _ => Ok(()),
        }
    }

    /// Whether the node says that it is ready, if it answers. `query` may ask for something else.
    pub(crate) async fn readiness(&self, query: &str) -> Option<bool> {
        let answer = self.ask(Method::GET, &format!("/readyz{query}")).await;
        answer.ok().map(|(status, _)| status == StatusCode::OK)
    }

    pub(crate) async fn metrics(&self) -> io::Result<String> {
        let (_, page) = self.ask(Method::GET, "/metrics").await?;
        Ok(String::from_utf8_lossy(&page).into_owned())
    }

    pub(crate) async fn json<T: DeserializeOwned>(&self, path: &str) -> io::Result<T> {
        let (status, body) = self.ask(Method::GET, path).await?;
        if !status.is_success() {
            return Err(self.refusal(path, &body));
        }
        let parsed = serde_json::from_slice(&body);
        parsed.map_err(|error| io::Error::other(format!("{}{path}: {error}", self.url)))
    }

    /// Sends a request and returns the status and the body of the answer.
    pub(crate) async fn ask(&self, method: Method, path: &str) -> io::Result<(StatusCode, Bytes)> {
        let answer = self.send(method, path, None, Bytes::new()).await?;
        Ok((answer.status(), answer.into_body()))
    }

    /// Sends a request with a body, and with `tag` in `If-Match`.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        tag: Option<HeaderValue>,
        body: Bytes,
    ) -> io::Result<Response<Bytes>> {
        let password = Bearer::from_environment().map_err(io::Error::other)?;
        let client = self.client.clone().with_password(password);
        let mut request = Request::builder().method(method).uri(path);
        if let Some(tag) = tag {
            request = request.header(IF_MATCH, tag);
        }
        client.send(request, body).await.map_err(|error| {
            let remedy = match error {
                Error::Withheld(_) => {
                    "; name the TLS port, or give --password-in-clear if you trust the network"
                }
                _ => "",
            };
            let error = io::Error::from(error);
            io::Error::new(error.kind(), format!("{}{path}: {error}{remedy}", self.url))
        })
    }

    fn refusal(&self, path: &str, body: &[u8]) -> io::Error {
        let text = String::from_utf8_lossy(body);
        io::Error::other(format!("{}{path}: {}", self.url, text.trim()))
    }
}

/// TLS with the files of a client's identity. As for `chordite`, a variable can name other
/// authorities.
pub(crate) fn tls(identity: &Path) -> io::Result<Tls> {
    let named = env::var_os(CA_VARIABLE).filter(|it| !it.is_empty());
    let ca = named.map_or_else(|| identity.join("ca.pem"), PathBuf::from);
    let own = ["cert.pem", "key.pem"].map(|file| identity.join(file));
    Tls::read(&ca, Some(&own)).map_err(io::Error::other)
}

/// A firewall may drop the packets to a closed port.
pub(crate) const PROBE_MAX: Duration = Duration::from_secs(5);

const CA_VARIABLE: &str = "CHORDITE_TLS_CA";
