//! The silence of a server of etcd or Valkey Cluster, and its healing.
//!
//! A request that has gone to the silent server stays unanswered long after the failover. So these
//! clients give up after [`PATIENCE`] and ask again. A node of ours does that for its clients.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use harness::counting::Outcome;
use harness::process;
use harness::resp::{self, Reply};
use rustix::process::Signal;

use super::event::{Event, Witness};
use crate::process::is_installed;
use crate::scenario::Subject;
use crate::subjects::etcd::{self, Etcd};
use crate::subjects::valkey::{self, Valkey};

#[derive(Clone, Copy, Debug)]
pub(super) enum Rival {
    Etcd,
    Valkey,
}

impl Rival {
    pub(super) const ALL: [Self; 2] = [Self::Etcd, Self::Valkey];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Valkey => "valkey",
        }
    }

    /// The reason why it cannot run on this machine.
    pub(super) fn absence(self) -> Option<String> {
        let program = match self {
            Self::Etcd => etcd::PROGRAM,
            Self::Valkey => valkey::brand().program(),
        };
        (!is_installed(program)).then(|| format!("{}: {program} is not installed", self.name()))
    }

    /// Starts new servers, so that none runs during the turns of others. Returns their description
    /// and the events.
    pub(super) fn round(self, folder: &Path, hold: Duration) -> Result<(String, Vec<Event>)> {
        let (about, events) = match self {
            Self::Etcd => silence_leader(folder, hold)?,
            Self::Valkey => silence_primary(folder, hold)?,
        };
        let about = format!(
            "{}: {about}; clients ask again after {PATIENCE:?}",
            self.name()
        );
        Ok((about, events))
    }
}

fn silence_leader(folder: &Path, hold: Duration) -> Result<(String, Vec<Event>)> {
    let etcd = Etcd::start(folder, None)?;
    let leader = etcd.leader()?;
    let follower = etcd.members[(leader + 1) % etcd.members.len()].address;
    let witness = Witness::start(Rival::Etcd.name(), "key", hold, || {
        move |key: &str| match etcd::put(follower, key, PATIENCE) {
            Ok(()) => Outcome::Done,
            Err(error) => Outcome::Unknown(error.to_string()),
        }
    })?;
    let events = silence(witness, etcd.members[leader].process.pid())?;
    Ok((Etcd::about()? + "; the leader falls silent", events))
}

fn silence_primary(folder: &Path, hold: Duration) -> Result<(String, Vec<Event>)> {
    let subject: Subject = toml::from_str(&format!(
        "name = 'valkey'\nkind = 'valkey'\nnodes = 3\ncopies = 2\n\
         settings = {{ cluster-node-timeout = '{NODE_TIMEOUT_MS}' }}"
    ))?;
    let valkey = Valkey::start(folder, &subject, None)?;
    let seed: SocketAddr = valkey.primaries[0].address.parse()?;
    let witness = Witness::start(Rival::Valkey.name(), "key", hold, || cluster_client(seed))?;
    let events = silence(witness, valkey.primaries[1].process.pid())?;
    let about = format!(
        "{}, no log, cluster-node-timeout {NODE_TIMEOUT_MS} ms (its default is 15000); a primary falls silent",
        valkey.about()?
    );
    Ok((about, events))
}

fn silence(mut witness: Witness, pid: u32) -> Result<Vec<Event>> {
    for (event, signal) in [("silence", Signal::STOP), ("healing", Signal::CONT)] {
        witness.see(event, || {
            process::signal(pid, signal);
            Ok(())
        })?;
    }
    Ok(witness.events)
}

/// Sends each INCR to the server that has last answered for its key, or else to `seed`, and follows
/// one redirection.
fn cluster_client(seed: SocketAddr) -> impl FnMut(&str) -> Outcome {
    let mut clients: BTreeMap<SocketAddr, resp::Client> = BTreeMap::new();
    let mut homes: BTreeMap<String, SocketAddr> = BTreeMap::new();
    move |key| {
        let mut ask = |address| {
            let new = || resp::Client::new(address, PATIENCE);
            clients
                .entry(address)
                .or_insert_with(new)
                .ask(&[&["INCR", key]])
        };
        let mut home = homes.remove(key).unwrap_or(seed);
        let mut reply = ask(home);
        if let Some(named) = reply.as_ref().ok().and_then(moved_to) {
            (home, reply) = (named, ask(named));
        }
        if matches!(reply, Ok(Reply::Integer(_))) {
            homes.insert(key.to_owned(), home);
        }
        Outcome::of(reply)
    }
}

fn moved_to(reply: &Reply) -> Option<SocketAddr> {
    let Reply::Error(error) = reply else {
        return None;
    };
    error
        .strip_prefix("MOVED ")?
        .split_once(' ')?
        .1
        .parse()
        .ok()
}

/// An outage appears longer by up to this time.
const PATIENCE: Duration = Duration::from_millis(100);

/// The same as etcd's election timeout.
const NODE_TIMEOUT_MS: u32 = 1000;
