//! A connection to one node, without timeouts or retries. Most programs use [`crate::Client`] instead.

use std::io;
use std::sync::Arc;

use proto::cause::{self, Cause};
use proto::codec;
use proto::link::{Link, LinkConfig, LinkError};
use proto::message::{Answer, Failed, Hello, Message, RequestId, RequestIds};
use proto::peer::NodeName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// An authenticated connection.
#[derive(Debug)]
pub struct Connection {
    pub(crate) stream: TcpStream,
    pub(crate) link: Link,
    pub(crate) node: NodeName,
    requests: RequestIds,
}

/// The connection is of no further use. A request that was sent on it may have been applied.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectionError {
    /// The node cannot be reached.
    #[error("cannot connect to {0}: {1}")]
    Connect(NodeName, io::Error),
    /// The connection broke.
    #[error("connection to {0}: {1}")]
    Io(NodeName, io::Error),
    /// The node has ended the connection.
    #[error("{0} closed the connection")]
    Closed(NodeName),
    /// One side has refused the other's certificate or frames.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// The node has sent something that is no answer.
    #[error("unexpected answer from {0}: {1}")]
    Protocol(NodeName, String),
}

impl ConnectionError {
    /// Whether one side does not accept the other's certificate.
    pub(crate) fn is_rejection(&self) -> bool {
        match self {
            // Other refusals may pass, as when the node has too many connections.
            Self::Link(LinkError::Refused { reason }) => {
                Cause::of_refusal(reason) == Some(Cause::Certificate)
            }
            Self::Link(error) => matches!(
                error,
                LinkError::Certificate { .. }
                    | LinkError::Identity(_)
                    | LinkError::Work(_)
                    | LinkError::WrongNode { .. }
                    | LinkError::NotANode { .. }
                    | LinkError::OtherRing { .. }
            ),
            _ => false,
        }
    }
}

impl Connection {
    /// Connects to the node with this name, and completes the handshake.
    pub async fn open(links: &Arc<LinkConfig>, node: &NodeName) -> Result<Self, ConnectionError> {
        Self::dial(Link::dial(links, Some(node))?, node).await
    }

    pub(crate) async fn dial(link: Link, node: &NodeName) -> Result<Self, ConnectionError> {
        let stream = TcpStream::connect(node.as_str()).await;
        let stream = stream.map_err(|error| ConnectionError::Connect(node.clone(), error))?;
        Self::handshake(stream, link, node.clone()).await
    }

    /// Completes the handshake of a link that the caller has dialled or accepted. Errors call the
    /// other side `node`.
    pub async fn handshake(
        stream: TcpStream,
        link: Link,
        node: NodeName,
    ) -> Result<Self, ConnectionError> {
        // Every request is a single write already; Nagle's algorithm would only delay it.
        let _ = stream.set_nodelay(true);
        let requests = RequestIds::new(0, 0, 0);
        let mut connection = Self {
            stream,
            link,
            node,
            requests,
        };
        while !connection.link.is_ready() {
            connection.turn().await?;
        }
        Ok(connection)
    }

    /// The node's first message, with the name and the limits of its ring.
    #[must_use]
    pub fn hello(&self) -> &Hello {
        self.link.peer_hello().expect("the handshake is complete")
    }

    /// Sends a `Request` or a `Lookup`, and waits for its answer. If you drop the future, drop the
    /// connection too.
    pub async fn ask(
        &mut self,
        mut message: Message<'_>,
    ) -> Result<Answer<Vec<u8>>, ConnectionError> {
        if let Err(failed) = fit(&mut message, self.hello()) {
            return Ok(Answer::Failed(failed));
        }
        let request = self.requests.issue();
        codec::encode(self.link.outbox(), request, &message);
        let answer = self.receive(|id, message| {
            (id == request).then(|| match message {
                Message::Answer(answer) => Some(answer.clone().into_owned()),
                _ => None,
            })
        });
        answer.await?.ok_or_else(|| {
            ConnectionError::Protocol(self.node.clone(), "the message is no answer".into())
        })
    }

    /// Sends complete frames without waiting for answers, for example a pipeline of requests.
    pub async fn send(&mut self, frames: &[u8]) -> Result<(), ConnectionError> {
        self.link.write_frames(frames);
        self.flush().await
    }

    /// Receives messages until `pick` returns a value for one of them.
    pub async fn receive<T>(
        &mut self,
        mut pick: impl FnMut(RequestId, &Message<'_>) -> Option<T>,
    ) -> Result<T, ConnectionError> {
        loop {
            if let Some(picked) = self.pick(&mut pick)? {
                return Ok(picked);
            }
            self.turn().await?;
        }
    }

    /// Like [`Self::receive`], for the messages that have arrived.
    pub(crate) fn pick<T>(
        &mut self,
        mut pick: impl FnMut(RequestId, &Message<'_>) -> Option<T>,
    ) -> Result<Option<T>, ConnectionError> {
        let params = self.hello().params.clone();
        while let Some(frame) = self.link.poll_frame() {
            let message = codec::decode(&params, &frame.header, frame.body)
                .map_err(|error| ConnectionError::Protocol(self.node.clone(), error.to_string()))?;
            if let Some(picked) = pick(frame.header.request, &message) {
                return Ok(Some(picked));
            }
        }
        Ok(None)
    }

    /// Sends pending data, then waits for the next bytes from the node.
    async fn turn(&mut self) -> Result<(), ConnectionError> {
        if self.link.peer_has_closed() {
            return Err(ConnectionError::Closed(self.node.clone()));
        }
        self.flush().await?;
        let mut received = Vec::with_capacity(READ_BYTES);
        let taken = match self.stream.read_buf(&mut received).await {
            Ok(0) => {
                self.link.receive_end()?;
                return Err(ConnectionError::Closed(self.node.clone()));
            }
            Ok(_) => self.link.receive(&received),
            Err(error) => return Err(ConnectionError::Io(self.node.clone(), error)),
        };
        // After an error this tells the node the reason, so that its operator sees it too.
        let flushed = self.flush().await;
        taken?;
        flushed
    }

    async fn flush(&mut self) -> Result<(), ConnectionError> {
        let mut out = Vec::new();
        self.link.transmit(&mut out);
        let written = self.stream.write_all(&out).await;
        written.map_err(|error| ConnectionError::Io(self.node.clone(), error))
    }
}

/// Closes the link properly, so that the node does not log a broken connection.
impl Drop for Connection {
    fn drop(&mut self) {
        let mut out = Vec::new();
        self.link.close();
        self.link.transmit(&mut out);
        let _ = self.stream.try_write(&out);
    }
}

/// Adapts a message to the node with this Hello, or refuses it in the node's place.
pub(crate) fn fit(message: &mut Message<'_>, hello: &Hello) -> Result<(), Failed> {
    let value_max = hello.params.value_max as usize;
    // A frame above the ring's limit would end the connection, and leave the outcome unknown.
    if let Message::Request(request) = message
        && request.value_bytes() > value_max
    {
        return Err(cause::value_too_long(value_max, request.value_bytes()));
    }
    Ok(())
}

const READ_BYTES: usize = 16 * 1024;
