//! Finds the servers that have the keys of a source. A second survey after the copy shows whether
//! keys may have been missed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use redis::cmd;

use super::cluster::{self, Claim};
use super::connection::Connection;
use super::info::{Database, Info};
use super::source::Server;
use crate::failure::Failure;
use crate::wait;

pub(super) struct Survey {
    pub(super) parts: Vec<Part>,
    /// The reasons why these servers may lack keys, each with its remedy.
    pub(super) doubts: Vec<String>,
}

/// A server whose keys are copied.
pub(super) struct Part {
    pub(super) server: Server,
    pub(super) databases: Vec<Database>,
    info: Info,
    claim: Option<Claim>,
    /// The number of writes since the last save.
    writes: Option<u64>,
}

/// The number of names that the scans have returned, by the server's address and the database.
pub(super) type Scanned = BTreeMap<(String, u32), u64>;

impl Survey {
    /// Fails if the source is plainly incomplete.
    pub(super) fn take(named: &Server) -> Result<Self, Failure> {
        let mut connection = named.connect()?;
        let info = Info::of(&mut connection)?;
        if !info.is_cluster() {
            info.check(&connection)?;
            let primary = await_sync(named, &info);
            // The keys are counted anew, because a replica has caught up meanwhile.
            let mut part = Part::of(named.clone())?;
            if info.primary().is_some() {
                // A replica also counts each expired key as a write.
                part.writes = primary.as_ref().ok().copied().flatten();
            }
            return Ok(Self {
                parts: vec![part],
                doubts: Vec::from_iter(primary.err()),
            });
        }
        if info.is_chordite()
            && let Some(plain) = plain_port(named, &mut connection, &info)
        {
            return Self::take(&plain);
        }
        let primaries = cluster::primaries(&mut connection)?.into_iter();
        let parts = primaries.map(|(host, port)| Part::of(named.at(&host, port)));
        let parts: Vec<_> = parts.collect::<Result<_, _>>()?;
        let gap = cluster::gap(parts.iter().filter_map(|it| it.claim.as_ref()));
        // A Chordite node claims the slots of the hosts whose ports are closed, and lists only its own keys.
        let lone = (info.is_chordite() && parts.len() == 1).then(|| {
            "this port may list only a part of the ring: name a node's resp_address".into()
        });
        Ok(Self {
            parts,
            doubts: Vec::from_iter(gap.or(lone)),
        })
    }

    /// Surveys the source again, and returns all reasons why the scans may have missed keys. With
    /// `may_change`, as for a check beside the source's writers, only lasting reasons count.
    pub(super) fn verify(
        &self,
        named: &Server,
        scanned: &Scanned,
        may_change: bool,
    ) -> Result<Vec<String>, Failure> {
        let unlisted =
            |it: &Self| Vec::from_iter(it.parts.iter().flat_map(|it| it.unlisted(scanned)));
        // A ring does not tell how many of its keys expire, and counts them for a moment longer.
        let is_ring = self.parts.iter().any(|it| it.info.is_chordite());
        let after = settle(
            || Self::take(named),
            |it| !is_ring || unlisted(it).is_empty(),
        )?;
        let (earlier, later) = (unlisted(self), unlisted(&after));
        let missed = match self.change(&after) {
            Some(change) => Vec::from_iter((!may_change).then_some(change)),
            // The writers may have added the keys that only the later count has.
            None if may_change && earlier.is_empty() => Vec::new(),
            None if is_ring || !later.is_empty() => later,
            None => earlier,
        };
        let doubts = BTreeSet::from_iter([&self.doubts[..], &after.doubts, &missed].concat());
        Ok(Vec::from_iter(doubts))
    }

    fn change(&self, after: &Self) -> Option<String> {
        if !self
            .parts
            .iter()
            .map(Part::place)
            .eq(after.parts.iter().map(Part::place))
        {
            let why = "slots of the cluster have moved during the import";
            return Some(format!(
                "{why}: wait until the resharding or the failover has ended"
            ));
        }
        self.parts.iter().zip(&after.parts).find_map(|(old, new)| {
            let has_changed = |name| old.info.text(name) != new.info.text(name);
            let is_written = old.writes != new.writes && new.writes > Some(0);
            let is_replaced = ["run_id", "role", "master_host", "master_port"].into_iter().any(has_changed);
            let what = match (is_replaced, is_written) {
                (true, _) => "has restarted or changed its role during the import: check which server is the primary",
                (_, true) => "has taken writes during the import: stop its writers",
                _ if has_changed("evicted_keys") => "has evicted keys during the import: raise its maxmemory",
                _ => return None,
            };
            Some(format!("{} {what}", new.server.address()))
        })
    }
}

impl Part {
    fn of(server: Server) -> Result<Self, Failure> {
        let mut connection = server.connect()?;
        let info = Info::of(&mut connection)?;
        info.check(&connection)?;
        let claim = info.is_cluster().then(|| Claim::of(&mut connection));
        Ok(Self {
            claim: claim.transpose()?,
            writes: info.number(WRITES),
            databases: info.databases(&mut connection, server.database)?,
            server,
            info,
        })
    }

    fn place(&self) -> (String, Option<&Claim>) {
        (self.server.address(), self.claim.as_ref())
    }

    /// Names the databases that have more keys than their scans have returned.
    fn unlisted(&self, scanned: &Scanned) -> impl Iterator<Item = String> {
        let remedy = match self.info.is_chordite() {
            true => {
                "stop its writers, or use `chordite backup`, which also copies keys without a stored name"
            }
            false => "stop its writers, and use a user who sees all keys",
        };
        self.databases.iter().filter_map(move |&Database { number, keys, expiring, .. }| {
            let address = self.server.address();
            let listed = *scanned.get(&(address.clone(), number)).unwrap_or(&0);
            (listed < keys.saturating_sub(expiring)).then(|| {
                format!("{address} has listed {listed} of the {keys} keys in database {number}: {remedy}")
            })
        })
    }
}

/// The port of a Chordite node at which a scan covers the whole ring whatever moves, if it is in reach.
fn plain_port(named: &Server, connection: &mut Connection, info: &Info) -> Option<Server> {
    let own = connection
        .query::<(String, u16)>(cmd("SENTINEL").arg(&["GET-MASTER-ADDR-BY-NAME", "mymaster"]));
    let plain = named.at("", own.ok()?.1);
    let theirs = Info::of(&mut plain.connect().ok()?).ok()?;
    (theirs.text("process_id") == info.text("process_id") && !theirs.is_cluster()).then_some(plain)
}

/// Waits until a replica has all that its primary has now. Returns the primary's count of writes, or
/// the doubt if that cannot be shown: a link that is up may still be far behind.
fn await_sync(replica: &Server, info: &Info) -> Result<Option<u64>, String> {
    let ask = |server: &Server| Info::of(&mut server.connect()?);
    let Some((host, port)) = info.primary() else {
        return Ok(None);
    };
    let mut primary = replica.at(host, port);
    let mut why = "its primary has not confirmed that it is in sync";
    // All replicas in a chain have the id and the offsets of the first primary.
    for _ in 0..CHAIN_MAX {
        let is_related = |it: &Info| it.text("master_replid") == info.text("master_replid");
        let Some(theirs) = ask(&primary).ok().filter(is_related) else {
            break;
        };
        if let Some((host, port)) = theirs.primary() {
            primary = replica.at(host, port);
            continue;
        }
        let goal = theirs.number("master_repl_offset").unwrap_or(u64::MAX);
        let has_all = |it: &Info| it.number("slave_repl_offset") >= Some(goal);
        if settle(|| ask(replica), has_all).is_ok_and(|it| has_all(&it)) {
            return Ok(theirs.number(WRITES));
        }
        why = "lags behind its primary";
        break;
    }
    Err(format!(
        "{} is a replica, and {why}: name the primary {}",
        replica.address(),
        primary.address()
    ))
}

/// The first answer that is final, or the last one after [`SETTLING`].
fn settle<T>(
    ask: impl Fn() -> Result<T, Failure>,
    is_final: impl Fn(&T) -> bool,
) -> Result<T, Failure> {
    wait::repeat(SETTLING, ask, |it| it.as_ref().map_or(true, &is_final))
}

const WRITES: &str = "rdb_changes_since_last_save";
const SETTLING: Duration = Duration::from_secs(3);
const CHAIN_MAX: usize = 8;
