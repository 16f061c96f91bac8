//! The requests with which a backup is taken from a running node, or restored through one.

use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use data::backup::{BLOCK_BYTES, Block, Entry};
use files::exit::Exit;
use proto::key::Key;
use proto::label::Kind;
use serde::Deserialize;

use super::Sink;
use crate::admin::AdminArgs;
use crate::failure::Failure;
use crate::http::Response;
use crate::{admin, duration, print};

#[derive(Args, Debug)]
pub(super) struct RingArgs {
    #[command(flatten)]
    pub(super) admin: AdminArgs,
    /// How long to repeat a step that fails, as while a node restarts
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration::parse_or_zero)]
    retry: Duration,
    /// Print a JSON object
    #[arg(long)]
    pub(super) json: bool,
}

/// The outcome of sending entries to a ring.
#[derive(Clone, Copy, Default)]
pub(super) struct Stored {
    /// The keys that have the value of their entry, whether they had it before or not.
    pub(super) keys: u64,
    /// The keys that keep another value.
    pub(super) differing: u64,
}

impl Stored {
    pub(super) const fn add(&mut self, other: Self) {
        self.keys += other.keys;
        self.differing += other.differing;
    }

    /// Fails if any key has kept another value.
    pub(super) fn check(self) -> Result<(), Failure> {
        if self.differing == 0 {
            return Ok(());
        }
        let keys = print::count(self.differing, "key");
        let why = format!(
            "kept the ring's own value of {keys}, which differs in content or lifetime; --replace overwrites such values"
        );
        Err(Failure::new(Exit::Absent, why))
    }
}

impl RingArgs {
    /// Reads all values of the ring.
    pub(super) fn copy_ring(&self, sink: &mut Sink<'_>) -> Result<(), Failure> {
        let (mut cursor, mut count) = (0, KEYS_MAX);
        loop {
            let listed = self.ask("GET", &format!("/backup?cursor={cursor}"), &[])?;
            let mut left = &Entry::read_all(&listed.body).ok_or_else(garbled)?[..];
            while !left.is_empty() {
                let mut keys = Vec::new();
                for entry in left.iter().take(count) {
                    if keys.len() < BLOCK_BYTES {
                        entry.write(&mut keys);
                    }
                }
                let block = self.ask("POST", "/backup", &keys)?;
                let done = number(&block, "chordite-count")? as usize;
                left = left.get(done..).filter(|_| done > 0).ok_or_else(garbled)?;
                // The rest of a listing does not show how many keys fill a block.
                if !left.is_empty() {
                    count = KEYS_MAX.min(2 * done);
                }
                sink(&block.body)?;
            }
            cursor = number(&listed, "chordite-cursor")?;
            if cursor == 0 {
                return Ok(());
            }
        }
    }

    /// Reads the values that the node itself stores.
    pub(super) fn copy_host(&self, sink: &mut Sink<'_>) -> Result<(), Failure> {
        let mut cursor = "0".to_owned();
        loop {
            let page = self.ask("GET", &format!("/backup?copies={cursor}"), &[])?;
            cursor = page.header("chordite-next").ok_or_else(garbled)?.into();
            sink(&page.body)?;
            if cursor == "0" {
                return Ok(());
            }
        }
    }

    /// The entries of the block that neither count has have expired.
    pub(super) fn store(&self, block: &Block<'_>, replace: bool) -> Result<Stored, Failure> {
        let (answer, differing) = self.send(block.bytes, replace)?;
        let (sent, stored) = (
            block.entries.len() as u64,
            number(&answer, "chordite-count")?,
        );
        let expired = number(&answer, "chordite-expired")?;
        if sent
            .checked_sub(stored.saturating_add(differing))
            .is_none_or(|skipped| skipped > expired)
        {
            return Err(Failure::new(
                Exit::Network,
                format!(
                    "the node has stored {stored} of {sent} keys, and {expired} had expired: check the clocks, and any proxy on the way"
                ),
            ));
        }
        Ok(Stored {
            keys: stored,
            differing,
        })
    }

    /// Also returns the number of keys that keep another value.
    fn send(&self, entries: &[u8], replace: bool) -> Result<(Response, u64), Failure> {
        if replace {
            return Ok((self.ask("POST", "/restore?replace=1", entries)?, 0));
        }
        let answer = self.ask("POST", "/restore", entries)?;
        let differing = number(&answer, "chordite-differing").map_err(|_| {
            Failure::usage(
                "a node of version 0.4.0 replaces the present values: update it, or give --replace",
            )
        })?;
        Ok((answer, differing))
    }

    pub(super) fn value_max(&self) -> Result<usize, Failure> {
        #[derive(Deserialize)]
        struct Status {
            value_max: usize,
        }
        Ok(admin::parse::<Status>(&self.admin.get("/status")?)?.value_max)
    }

    /// Checks the role, that the ring takes values of this length, and that it can keep its own.
    pub(super) fn check_takes(&self, value_bytes: usize, replace: bool) -> Result<(), Failure> {
        let value_max = self.value_max()?;
        if value_bytes > value_max {
            return Err(Failure::usage(format!(
                "the backup has a value of {value_bytes} bytes: raise the ring's value_max of {value_max}"
            )));
        }
        let mut expired = Vec::new();
        Entry {
            key: Key::from_name("probe"),
            expiry_ms: 1,
            name: &[],
            value: &[],
            kind: Kind::String,
        }
        .write(&mut expired);
        self.send(&expired, replace).map(drop)
    }

    fn ask(&self, method: &str, path: &str, body: &[u8]) -> Result<Response, Failure> {
        let start = Instant::now();
        loop {
            let failure = match self.admin.ask(method, path, body) {
                Ok((_, answer)) if answer.status == 200 => return Ok(answer),
                Ok((node, answer)) if matches!(answer.status, 429 | 503 | 504) => {
                    admin::refusal(node, &answer)
                }
                Ok((node, answer)) if answer.status == 404 => {
                    return Err(Failure::new(
                        Exit::Network,
                        format!("{node} is no admin address"),
                    ));
                }
                Ok((node, answer)) => return Err(admin::refusal(node, &answer)),
                Err(failure) if failure.exit == Exit::Usage => return Err(failure),
                Err(failure) => failure,
            };
            if start.elapsed() >= self.retry {
                return Err(failure);
            }
            eprintln!("trying again: {}", failure.message);
            thread::sleep(PAUSE);
        }
    }
}

fn number(answer: &Response, header: &str) -> Result<u64, Failure> {
    answer
        .header(header)
        .and_then(|it| it.parse().ok())
        .ok_or_else(garbled)
}

pub(super) fn garbled() -> Failure {
    Failure::new(Exit::Network, "cannot parse the node's answer")
}

/// The most keys in a block, so that a request ends within its time limit on a slow ring too.
const KEYS_MAX: usize = 1_024;
const PAUSE: Duration = Duration::from_secs(1);
