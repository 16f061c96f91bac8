//! The client of the DHT API, for a node whose admin server is out of reach. A PUT has no answer,
//! so a GET on the same connection confirms it.

use std::time::Duration;

use files::exit::Exit;
use proto::dht_api::{self, Answer, Parse};
use proto::key::{KEY_BYTES, Key};
use proto::peer::NodeName;
use redis_commands::packed::Type;

use super::socket::Socket;
use super::{Got, NewValue, Written};
use crate::failure::Failure;

#[derive(Debug)]
pub(crate) struct DhtClient {
    socket: Socket,
    received: Vec<u8>,
}

impl DhtClient {
    /// Connects, and checks that the port speaks the DHT API.
    pub(super) fn connect(name: &NodeName, limit: Duration) -> Result<Self, Failure> {
        let mut client = Self {
            socket: Socket::connect(name, limit)?,
            received: Vec::new(),
        };
        // The server of a text protocol refuses line ends at once; other bytes make it wait.
        client.read_after(Vec::new(), &Key::from_bytes([b'\n'; KEY_BYTES]))?;
        Ok(client)
    }

    pub(super) fn get(&mut self, key: &Key) -> Result<Option<Got>, Failure> {
        Ok(self.read_after(Vec::new(), key)?.map(|value| Got {
            value,
            of: Type::String,
            version: UNKNOWN.into(),
            expires: UNKNOWN.into(),
            route: None,
        }))
    }

    pub(super) fn put(&mut self, new: &NewValue<'_>) -> Result<Written, Failure> {
        let ttl_s = u16::try_from(new.ttl_s).map_err(|_| cannot("take a --ttl above 65535 s"))?;
        if new.value.is_empty() {
            return Err(cannot("take an empty value"));
        }
        let mut put = Vec::new();
        dht_api::encode_put(&mut put, &new.key.current, ttl_s, 0, new.value).map_err(|_| {
            cannot(&format!(
                "take more than {} bytes",
                dht_api::VALUE_BYTES_MAX
            ))
        })?;
        if self.read_after(put, &new.key.current)?.as_deref() != Some(new.value) {
            let why = "the value was not stored, or was replaced at once; see the node's log";
            return Err(Failure::new(Exit::Storage, why));
        }
        let lifetime = if ttl_s == 0 {
            ", for the node's ttl_default"
        } else {
            ""
        };
        Ok(Written {
            said: format!(
                "stored {} bytes over the DHT API{lifetime}",
                new.value.len()
            ),
            version: UNKNOWN.into(),
        })
    }

    /// Sends `requests` and then a GET of `key`.
    fn read_after(&mut self, mut requests: Vec<u8>, key: &Key) -> Result<Option<Vec<u8>>, Failure> {
        dht_api::encode_get(&mut requests, key);
        self.socket.begin();
        self.socket.write(&requests)?;
        let wrong = || Failure::new(Exit::Network, "the answer breaks the rules of the DHT API");
        loop {
            match dht_api::parse_answer(&self.received) {
                Parse::Message { message, consumed } => {
                    let (about, value) = match message {
                        Answer::Success { key, value } => (key, Some(value.to_vec())),
                        Answer::Failure { key } => (key, None),
                    };
                    self.received.drain(..consumed);
                    return (about == *key).then_some(value).ok_or_else(wrong);
                }
                Parse::Violation(_) => return Err(wrong()),
                Parse::NeedMore => {
                    if self.socket.read(&mut self.received)? == 0 {
                        return Err(self.socket.closed());
                    }
                }
            }
        }
    }
}

pub(super) fn cannot(what: &str) -> Failure {
    Failure::usage(format!(
        "the DHT API cannot {what}: give the node's admin address or --identity, without --dht-api"
    ))
}

const UNKNOWN: &str = "unknown";
