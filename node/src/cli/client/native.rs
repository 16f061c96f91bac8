//! The client of the native API: mutual TLS with a client certificate, over a blocking socket. It
//! uses the same `Link` as the nodes.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use node::exit::Exit;
use node::trust::IdentityFiles;
use node::utc;
use proto::codec;
use proto::key::Key;
use proto::link::{Link, LinkConfig, LinkError};
use proto::message::level::FEATURE_FORMAT_3;
use proto::message::{Answer, Message, Request, RequestId, RequestIds, Stored};
use proto::peer::NodeName;

use super::socket::Socket;
use super::{Got, NewValue, refused, shown_route};
use crate::cli::failure::Failure;

#[derive(Debug)]
pub(crate) struct NativeClient {
    socket: Socket,
    link: Link,
    requests: RequestIds,
}

impl NativeClient {
    /// Connects to the node called `name` with the identity in `dir`.
    pub(super) fn connect(name: &NodeName, dir: &Path, limit: Duration) -> Result<Self, Failure> {
        let files = IdentityFiles::in_folder("--identity", dir);
        Self::dial(&files.client_links()?, name, limit)
    }

    /// Connects to the node called `name` with an identity that is already loaded.
    pub(crate) fn dial(
        links: &Arc<LinkConfig>,
        name: &NodeName,
        limit: Duration,
    ) -> Result<Self, Failure> {
        let link = Link::dial(links, Some(name))?;
        let socket = Socket::connect(name, limit)?;
        let mut client = Self {
            socket,
            link,
            requests: RequestIds::new(0, 0, 0),
        };
        while !client.link.is_ready() {
            client.turn()?;
        }
        Ok(client)
    }

    pub(super) fn ring(&self) -> Option<String> {
        self.link.peer_hello().map(|it| it.params.ring.to_string())
    }

    pub(super) fn get(&mut self, key: &Key) -> Result<Option<Got>, Failure> {
        self.ask(Request::get(*key), |answer| match answer {
            Answer::Value(got) => Some(Some(Got {
                value: got.value.to_vec(),
                version: got.version.to_string(),
                expires: utc::show_expiry(got.expiry_ms),
                route: Some(shown_route(&got.route)),
            })),
            Answer::Absent(_) => Some(None),
            _ => None,
        })
    }

    pub(super) fn put(&mut self, new: &NewValue<'_>) -> Result<Stored, Failure> {
        let NewValue {
            key, ttl_s, value, ..
        } = *new;
        let mut put = Request::put(key.current, ttl_s, value);
        if self
            .link
            .peer_hello()
            .is_some_and(|it| it.features & FEATURE_FORMAT_3 != 0)
        {
            put.name = key.name.as_deref().map(str::as_bytes);
        }
        self.ask(put, |answer| match answer {
            Answer::Stored(stored) => Some(*stored),
            _ => None,
        })
    }

    pub(super) fn delete(&mut self, key: &Key) -> Result<Option<Stored>, Failure> {
        self.ask(Request::delete(*key), |answer| match answer {
            Answer::Stored(stored) => Some(Some(*stored)),
            Answer::Absent(_) => Some(None),
            _ => None,
        })
    }

    /// Sends `message` and waits for the response. `read` returns `None` for an unexpected kind of
    /// message.
    fn ask<T>(
        &mut self,
        request: Request<&[u8]>,
        read: impl Fn(&Answer<&[u8]>) -> Option<T>,
    ) -> Result<T, Failure> {
        self.socket.begin();
        let (message, request) = (Message::Request(request), self.requests.issue());
        codec::encode(self.link.outbox(), request, &message);
        loop {
            if let Some(answer) = self.poll(request, &read)? {
                return Ok(answer);
            }
            self.turn()?;
        }
    }

    /// Looks for the response to `request` among the frames that have arrived.
    fn poll<T>(
        &mut self,
        request: RequestId,
        read: impl Fn(&Answer<&[u8]>) -> Option<T>,
    ) -> Result<Option<T>, Failure> {
        let Some(params) = self.link.peer_hello().map(|hello| hello.params.clone()) else {
            return Ok(None);
        };
        while let Some(frame) = self.link.poll_frame() {
            if frame.header.request != request {
                continue;
            }
            let answer = codec::decode(&params, frame.header.kind, frame.body);
            let answer = answer.map_err(|error| Failure::new(Exit::Network, error.to_string()))?;
            let read = match &answer {
                Message::Answer(Answer::Failed(failed)) => return Err(refused(failed)),
                Message::Answer(answer) => read(answer),
                _ => None,
            };
            let unexpected = || Failure::new(Exit::Network, "unexpected answer from the node");
            return read.map(Some).ok_or_else(unexpected);
        }
        Ok(None)
    }

    /// Sends pending data, then waits for the next bytes from the node.
    fn turn(&mut self) -> Result<(), Failure> {
        self.flush()?;
        let mut received = Vec::new();
        let taken = match self.socket.read(&mut received)? {
            0 => self.link.receive_end(),
            _ => self.link.receive(&received),
        };
        if let Err(error) = taken {
            // Tell the node too, so that its operator sees the reason. If that fails, `error` is
            // still the one to report.
            let _ = self.flush();
            return Err(error.into());
        }
        if self.link.peer_has_closed() {
            return Err(self.socket.closed());
        }
        self.flush()
    }

    fn flush(&mut self) -> Result<(), Failure> {
        let mut out = Vec::new();
        self.link.transmit(&mut out);
        if out.is_empty() {
            Ok(())
        } else {
            self.socket.write(&out)
        }
    }
}

/// Closes the link properly, so that the node does not log a broken connection.
impl Drop for NativeClient {
    fn drop(&mut self) {
        self.link.close();
        let _ = self.flush();
        self.socket.finish();
    }
}

impl From<LinkError> for Failure {
    fn from(error: LinkError) -> Self {
        let exit = match error {
            LinkError::Refused { .. }
            | LinkError::NoCertificate
            | LinkError::Certificate { .. }
            | LinkError::Identity(_)
            | LinkError::WrongNode { .. }
            | LinkError::NotANode { .. }
            | LinkError::OtherRing { .. }
            | LinkError::HelloMismatch { .. }
            | LinkError::Forbidden { .. } => Exit::Certificates,
            _ => Exit::Network,
        };
        Self::new(exit, error.to_string())
    }
}
