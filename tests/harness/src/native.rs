//! The native API for tests: a blocking wrapper around a connection of `chordite_client`. It can
//! also pose as a node, and sees what any node or client program would see, errors included.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chordite_client::connection::{Connection, ConnectionError};
use proto::codec;
use proto::copy_rules::CopyRules;
use proto::features;
use proto::link::{Link, LinkConfig};
use proto::message::{Hello, Message, RequestId, Role};
use proto::peer::{NodeName, RingParams};
use tokio::runtime::{Builder, Runtime};

use crate::certs::Pems;
use crate::circle;
use crate::deadline;

/// One link to a node.
pub struct Native {
    connection: Connection,
    runtime: Runtime,
    last: u64,
    pub(crate) patience: Duration,
}

/// Our side of a link: identity and Hello.
#[derive(Clone, Debug)]
pub struct Own {
    pub pems: Pems,
    /// The Hello to send, which has to agree with the certificate.
    pub hello: Hello,
}

impl Own {
    /// A node or a client called `name` in the ring called `ring`.
    #[must_use]
    pub fn new(pems: Pems, ring: &str, name: &NodeName, role: Role) -> Self {
        let is_kademlia = role == Role::Node
            && std::env::var("CHORDITE_ROUTING").is_ok_and(|it| it == "kademlia");
        let routing = if is_kademlia { features::KADEMLIA } else { 0 };
        let params = circle::params(ring);
        Self {
            pems,
            hello: Hello {
                role,
                name: name.clone(),
                params,
                copies: CopyRules::default(),
                features: features::REQUIRED | routing,
            },
        }
    }

    /// The client whose identity files are in `dir`, in the ring called `ring`.
    #[must_use]
    pub fn of_client(dir: &Path, ring: &str) -> Self {
        let pems = Pems::read(dir);
        let facts = proto::identity::inspect_pem(pems.cert.as_bytes()).expect("a certificate");
        let uri = facts[0].uris[0].strip_suffix("?role=client");
        let name = uri.and_then(|uri| uri.rsplit('/').next());
        let name = NodeName::parse(name.expect("a client's URI")).expect("a name");
        Self::new(pems, ring, &name, Role::Client)
    }

    pub fn config(&self) -> Arc<LinkConfig> {
        let config = LinkConfig::new(&self.pems.for_link(), self.hello.clone());
        config.expect("an identity that agrees with its Hello")
    }
}

impl Native {
    /// Dials `addr` and completes the handshake. The error is the text that a node would log on
    /// this side.
    pub fn dial(addr: SocketAddr, own: &Own, to: Option<&NodeName>) -> Result<Self, String> {
        Self::dial_with(addr, &own.config(), &own.hello.params, to)
    }

    /// Like `dial`, with a prepared configuration, for tests that dial often. Messages are
    /// decoded with the parameters in the peer's Hello.
    pub(crate) fn dial_with(
        addr: SocketAddr,
        config: &Arc<LinkConfig>,
        _params: &RingParams,
        to: Option<&NodeName>,
    ) -> Result<Self, String> {
        let link = Link::dial(config, to).map_err(|error| error.to_string())?;
        let stream = TcpStream::connect_timeout(&addr, LIMIT).map_err(|error| error.to_string())?;
        Self::over(stream, link)
    }

    /// Accepts one connection of `listener` and completes the handshake.
    pub fn accept(listener: &TcpListener, own: &Own, limit: Duration) -> Result<Self, String> {
        listener
            .set_nonblocking(true)
            .map_err(|error| error.to_string())?;
        let accepted = || match listener.accept() {
            Ok((stream, _)) => Some(stream),
            Err(error) if error.kind() == ErrorKind::WouldBlock => None,
            Err(error) => panic!("accept: {error}"),
        };
        let stream = deadline::until("a peer connects", limit, accepted);
        Self::over(stream, Link::accept(&own.config()))
    }

    fn over(stream: TcpStream, link: Link) -> Result<Self, String> {
        let prepare = || -> io::Result<_> {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let peer =
                NodeName::parse(&stream.peer_addr()?.to_string()).map_err(io::Error::other)?;
            stream.set_nonblocking(true)?;
            let stream = runtime.block_on(async { tokio::net::TcpStream::from_std(stream) })?;
            Ok((runtime, stream, peer))
        };
        let (runtime, stream, peer) = prepare().map_err(|error| error.to_string())?;
        let connection =
            runtime.block_on(in_time(LIMIT, Connection::handshake(stream, link, peer)))?;
        Ok(Self {
            connection,
            runtime,
            last: 0,
            patience: LIMIT,
        })
    }

    /// Sends a message and returns its request id.
    pub fn send(&mut self, message: &Message<'_>) -> RequestId {
        self.last += 1;
        let request = RequestId(self.last);
        self.send_as(request, message);
        request
    }

    /// Sends a message with the id `request`, such as an answer.
    pub fn send_as(&mut self, request: RequestId, message: &Message<'_>) {
        let mut frame = Vec::new();
        codec::encode(&mut frame, request, message);
        self.send_bytes(&frame);
    }

    /// Sends complete frames unchanged.
    pub fn send_bytes(&mut self, frames: &[u8]) {
        // A node that has refused us may have closed the link. The next receive returns its reason.
        let _ = self.runtime.block_on(self.connection.send(frames));
    }

    /// Sends `message` and returns what `read` makes of the answer.
    pub fn ask<T>(&mut self, message: &Message<'_>, read: impl Fn(&Message<'_>) -> T) -> T {
        let request = self.send(message);
        let answer = self.receive(|header, message| (header == request).then(|| read(message)));
        answer.unwrap_or_else(|error| panic!("no answer: {error}"))
    }

    /// Receives messages until `pick` returns a value. Returns an error if the link ends first.
    pub fn receive<T>(
        &mut self,
        pick: impl FnMut(RequestId, &Message<'_>) -> Option<T>,
    ) -> Result<T, String> {
        self.runtime
            .block_on(in_time(self.patience, self.connection.receive(pick)))
    }

    /// Waits until the other side ends the link and returns its reason.
    pub fn expect_refused(&mut self) -> String {
        match self.receive(|_, _| None::<()>) {
            Err(reason) => reason,
            Ok(()) => unreachable!("nothing is picked"),
        }
    }
}

async fn in_time<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, ConnectionError>>,
) -> Result<T, String> {
    let done = tokio::time::timeout(limit, work)
        .await
        .map_err(|_| "silence until the deadline")?;
    done.map_err(|error| error.to_string())
}

/// Longest wait for anything on a link.
const LIMIT: Duration = Duration::from_secs(10);
