//! The native API for the command line: a blocking wrapper around a connection of `chordite_client`.
//! A command talks to the node that the operator has named, so it does not fail over.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chordite_client::connection::{Connection, ConnectionError};
use files::exit::Exit;
use files::trust::IdentityFiles;
use files::utc;
use proto::features;
use proto::key::Key;
use proto::link::{LinkConfig, LinkError};
use proto::message::{Answer, Message, Request, Stored};
use proto::peer::NodeName;
use redis_commands::packed::Type;
use tokio::runtime::{Builder, Runtime};

use super::{Got, NewValue, refused, shown_route};
use crate::failure::Failure;
use crate::http::OTHER_NODE;

#[derive(Debug)]
pub(crate) struct NativeClient {
    connection: Connection,
    runtime: Runtime,
    name: NodeName,
    limit: Duration,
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
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| {
            Failure::new(Exit::Network, format!("cannot connect to {name}: {error}"))
        })?;
        let connection = runtime.block_on(within(name, limit, Connection::open(links, name)))?;
        Ok(Self {
            connection,
            runtime,
            name: name.clone(),
            limit,
        })
    }

    pub(super) fn ring(&self) -> String {
        self.connection.hello().params.ring.to_string()
    }

    pub(super) fn may_have_format_1(&self) -> bool {
        self.connection.hello().features & features::NO_FORMAT_1 == 0
    }

    pub(super) fn get(&mut self, key: &Key) -> Result<Option<Got>, Failure> {
        match self.ask(Request::get(*key))? {
            Answer::Value(got) => Ok(Some(Got {
                value: got.value,
                of: Type::String,
                version: got.version.to_string(),
                expires: utc::show_expiry(got.expiry_ms),
                route: Some(shown_route(&got.route)),
            })),
            Answer::Absent(_) => Ok(None),
            other => Err(failure(&other)),
        }
    }

    pub(super) fn put(&mut self, new: &NewValue<'_>) -> Result<Stored, Failure> {
        let mut put = Request::put(new.key.current, new.ttl_s, new.value);
        put.name = new.key.name.as_deref().map(str::as_bytes);
        match self.ask(put)? {
            Answer::Stored(stored) => Ok(stored),
            other => Err(failure(&other)),
        }
    }

    pub(super) fn delete(&mut self, key: &Key) -> Result<Option<Stored>, Failure> {
        match self.ask(Request::delete(*key))? {
            Answer::Stored(stored) => Ok(Some(stored)),
            Answer::Absent(_) => Ok(None),
            other => Err(failure(&other)),
        }
    }

    fn ask(&mut self, request: Request<&[u8]>) -> Result<Answer<Vec<u8>>, Failure> {
        let doubt = if request.is_write() {
            ": the write may have been applied"
        } else {
            ""
        };
        let asking = self.connection.ask(Message::Request(request));
        let answer = self
            .runtime
            .block_on(within(&self.name, self.limit, asking));
        answer.map_err(|it| Failure::new(it.exit, format!("{}{doubt}", it.message)))
    }
}

async fn within<T>(
    name: &NodeName,
    limit: Duration,
    work: impl Future<Output = Result<T, ConnectionError>>,
) -> Result<T, Failure> {
    let message = match tokio::time::timeout(limit, work).await {
        Ok(Ok(done)) => return Ok(done),
        Ok(Err(ConnectionError::Link(error))) => return Err(error.into()),
        Ok(Err(error @ ConnectionError::Connect(..))) => format!("{error}; {OTHER_NODE}"),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("{name} did not answer within {limit:?}"),
    };
    Err(Failure::new(Exit::Network, message))
}

fn failure(answer: &Answer<Vec<u8>>) -> Failure {
    match answer {
        Answer::Failed(failed) => refused(failed),
        _ => Failure::new(Exit::Network, "unexpected answer from the node"),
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
