//! The HTTP client for values: `/kv/KEY` at a node's admin address. The status of a response tells
//! an absent value from a failed read.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use files::exit::Exit;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use redis_commands::packed::Type;

use super::{Got, NewValue, Record, Written};
use crate::admin::AdminArgs;
use crate::failure::Failure;
use crate::http::Response;

/// A client of one node's admin server. Every request has its own connection.
#[derive(Debug)]
pub(crate) struct KvClient(pub(super) AdminArgs);

impl KvClient {
    pub(super) fn ring(&self) -> Option<String> {
        let status: serde_json::Value =
            serde_json::from_slice(&self.ask("GET", "/status", &[]).ok()??.body).ok()?;
        status["ring"].as_str().map(str::to_owned)
    }

    pub(super) fn get(&self, record: Record) -> Result<Option<Got>, Failure> {
        let answer = self.ask("GET", &(path_of(record) + "&packed_hash=1"), &[])?;
        Ok(answer.map(|answer| Got {
            version: version(&answer),
            expires: header(&answer, "chordite-expires"),
            of: Type::named(header(&answer, "chordite-type").as_bytes()).unwrap_or(Type::String),
            value: answer.body,
            route: None,
        }))
    }

    pub(super) fn put(&self, new: &NewValue<'_>) -> Result<Written, Failure> {
        let ttl = match new.ttl_s {
            0 => String::new(),
            seconds => format!("&ttl={seconds}s"),
        };
        let path = match &new.key.name {
            Some(name) => {
                let name = utf8_percent_encode(name, NON_ALPHANUMERIC);
                format!("/kv/{name}?hex=0&db={}", new.key.current.database())
            }
            None => path_of(Record::At(new.key.current)),
        };
        let stored = self.ask(
            "PUT",
            &(path + &ttl + new.sha256.map_or("", |_| "&sha256=1")),
            new.value,
        )?;
        let stored = stored.ok_or_else(|| {
            let why = "this server has no page for values";
            Failure::new(Exit::Network, why)
        })?;
        if stored.header("chordite-sha256") != new.sha256 {
            return Err(Failure::new(
                Exit::Forged,
                "the node has stored a value, but does not confirm its SHA-256",
            ));
        }
        Ok(written(&stored))
    }

    pub(super) fn delete(&self, record: Record) -> Result<Option<Written>, Failure> {
        let deleted = self.ask("DELETE", &path_of(record), &[])?;
        Ok(deleted.as_ref().map(written))
    }

    /// Repeats a request that the rate limit has refused, as long as the timeout allows.
    fn ask_patiently(
        &self,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> Result<(SocketAddr, Response), Failure> {
        let (start, mut admin) = (Instant::now(), self.0.clone());
        loop {
            let (node, answer) = admin.ask(method, path, body)?;
            admin.timeout = self.0.timeout.saturating_sub(start.elapsed() + RETRY_PAUSE);
            if answer.status != 429 || admin.timeout < RETRY_PAUSE {
                return Ok((node, answer));
            }
            // Searching for the admin port again would spend the allowance.
            admin = admin.found_at(node);
            thread::sleep(RETRY_PAUSE);
        }
    }

    /// The node's response; `None` when the value is absent.
    fn ask(&self, method: &str, path: &str, body: &[u8]) -> Result<Option<Response>, Failure> {
        let (node, answer) = self.ask_patiently(method, path, body)?;
        match answer.status {
            200 => Ok(Some(answer)),
            404 => Ok(None),
            status => Err(failure(node, status, answer.text().trim_end())),
        }
    }
}

fn path_of(record: Record) -> String {
    match record {
        Record::At(key) => format!("/kv/{key}?hex=1"),
        Record::OfFormat1(key) => format!("/kv/{key}?hex=1&format_1=1"),
    }
}

fn failure(node: SocketAddr, status: u16, why: &str) -> Failure {
    let (exit, what) = match status {
        400..=499 => (Exit::Usage, "refuses"),
        507 => (Exit::Storage, "has no room"),
        _ => (Exit::Network, "cannot answer"),
    };
    Failure::new(exit, format!("the node at {node} {what}: {why}"))
}

fn written(answer: &Response) -> Written {
    Written {
        said: answer.text().trim_end().split(", sha256").take(1).collect(),
        version: version(answer),
    }
}

/// The version of the value, which is its ETag.
fn version(answer: &Response) -> String {
    header(answer, "etag").trim_matches('"').to_owned()
}

fn header(answer: &Response, name: &str) -> String {
    answer.header(name).unwrap_or("unknown").to_owned()
}

/// The wait after a 429. `Retry-After` has whole seconds, which is too long for most rates.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
