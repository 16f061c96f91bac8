//! Checks a value that was found, or its absence, against what clients were told in `history`.

use proto::version::Version;

use super::history::{FOREVER_MS, History, Outcome, Sight, WriteId};
use crate::log_oracle::Found;

impl History {
    /// Checks a value that a host had at some moment between the sights `sent` and `now`. Returns
    /// its write. `host` is the host, if that is known.
    pub(super) fn check_found(
        &mut self,
        host: Option<usize>,
        sent: &Sight,
        found: &Found,
        now: &Sight,
    ) -> Result<WriteId, String> {
        let id = self.writer(sent.key, &found.value)?;
        let wrong = |why: String| format!("{} as {:?}: {why}", self.shown(id), found.version);
        let write = &self.writes[id.0];
        match write.outcome {
            Outcome::Refused => return Err(wrong("it was refused".to_owned())),
            Outcome::Stored(stored, _) if stored != found.version && !write.may_repeat => {
                return Err(wrong(format!("it was stored as {stored:?}")));
            }
            Outcome::Unknown | Outcome::Stored(..) => {}
        }
        self.check_expiry(id, found, now).map_err(wrong)?;
        self.check_lifetime(host, found, sent, now).map_err(wrong)?;
        self.check_stamp(found.version, now).map_err(wrong)?;
        let is_new = !self.named.contains_key(&(sent.key, found.version));
        self.name(found.version, id)?;
        let repeats =
            matches!(self.writes[id.0].outcome, Outcome::Stored(it, _) if it != found.version);
        self.tally.repeated += u64::from(is_new && repeats);
        let is_unknown = self.writes[id.0].outcome == Outcome::Unknown;
        self.tally.unknown_applied += u64::from(is_new && is_unknown);
        Ok(id)
    }

    /// Checks that no newer write was answered before a read was sent.
    pub(super) fn check_newest(
        &self,
        id: WriteId,
        sent: &Sight,
        found: &Found,
        now: &Sight,
    ) -> Result<(), String> {
        match lasting(sent, now) {
            Some((newest, other)) if newest > found.version => {
                let (found, newest) = (self.shown(id), self.shown(other));
                Err(format!(
                    "{found} is found, but {newest} was answered before"
                ))
            }
            _ => Ok(()),
        }
    }

    /// Checks that a key may have had no value at some moment between the sights `sent` and `now`.
    pub(super) fn check_absent(&mut self, sent: &Sight, now: &Sight) -> Result<(), String> {
        let Some((newest, id)) = lasting(sent, now) else {
            return Ok(());
        };
        if self.writes[id.0].bytes.is_none() {
            return Ok(());
        }
        if self.may_have_expired(id, now) {
            self.tally.expired += 1;
            return Ok(());
        }
        if self.may_be_hidden(newest, now) {
            return Ok(());
        }
        Err(format!("{} is lost", self.shown(id)))
    }

    /// Whether a newer write may have removed this version of a key: a delete, or a put that has
    /// expired.
    pub(super) fn may_be_hidden(&self, version: Version, now: &Sight) -> bool {
        let mut others = self.by_key[now.key].iter();
        others.any(|id| {
            let write = &self.writes[id.0];
            let may_be_newer = match write.outcome {
                Outcome::Refused => false,
                Outcome::Stored(stored, _) => stored > version || write.may_repeat,
                Outcome::Unknown => true,
            };
            may_be_newer && (write.bytes.is_none() || self.may_have_expired(*id, now))
        })
    }

    /// Whether the value of a write may have expired by the clock of some host.
    pub(super) fn may_have_expired(&self, id: WriteId, now: &Sight) -> bool {
        let write = &self.writes[id.0];
        let hosts = || self.hosts.iter().zip(&write.sent.walls).zip(&now.walls);
        let least = hosts().map(|((host, sent_ms), now_ms)| {
            host.wall
                .least((write.sent.at, *sent_ms), (now.at, *now_ms))
        });
        let latest = hosts().map(|((host, _), now_ms)| host.wall.latest(*now_ms));
        let expiry_ms = least.min().unwrap_or(0) + write.ttl_ms;
        latest.max().is_some_and(|latest_ms| expiry_ms <= latest_ms)
    }

    /// Checks the time in a version. A host that begins to serve gives versions a little ahead of
    /// its clock.
    pub(super) fn check_stamp(&self, version: Version, now: &Sight) -> Result<(), String> {
        let hosts = self.hosts.iter().zip(&now.walls);
        let latest = hosts.map(|(host, now_ms)| host.wall.latest(*now_ms)).max();
        let latest_ms = latest.unwrap_or(0) + AHEAD_MS;
        if version.wall_ms() <= latest_ms {
            return Ok(());
        }
        Err(format!(
            "{version:?} is of {} ms, but no clock was past {latest_ms}",
            version.wall_ms()
        ))
    }

    /// The write that this value comes from.
    fn writer(&self, key: usize, value: &[u8]) -> Result<WriteId, String> {
        let number = value.first_chunk().map(|bytes| u64::from_le_bytes(*bytes));
        let id = number.and_then(|number| usize::try_from(number).ok());
        let id = id.filter(|id| *id < self.writes.len()).map(WriteId);
        let Some(id) = id.filter(|id| self.value(*id) == value) else {
            let bytes = value.len();
            return Err(format!(
                "key {key} has a value of {bytes} bytes that was never written"
            ));
        };
        if self.writes[id.0].key == key {
            return Ok(id);
        }
        Err(format!("key {key} has the value of {}", self.shown(id)))
    }

    /// Checks the expiry of a value. Its lifetime starts at the time of the write by the clock of
    /// the host that served the write.
    fn check_expiry(&self, id: WriteId, found: &Found, now: &Sight) -> Result<(), String> {
        let write = &self.writes[id.0];
        if write.ttl_ms == FOREVER_MS {
            let is_lasting = found.expiry_ms == 0;
            let expires = || format!("it expires at {}, but should never expire", found.expiry_ms);
            return if is_lasting { Ok(()) } else { Err(expires()) };
        }
        let host = self.host_of(found.version)?;
        let from = (write.sent.at, write.sent.walls[host]);
        let least_ms = self.hosts[host].wall.least(from, (now.at, now.walls[host])) + write.ttl_ms;
        let written_ms = if self.may_lag {
            self.hosts[host].wall.latest(now.walls[host])
        } else {
            found.version.wall_ms()
        };
        let most_ms = written_ms + write.ttl_ms;
        if (least_ms..=most_ms).contains(&found.expiry_ms) {
            return Ok(());
        }
        let expiry_ms = found.expiry_ms;
        Err(format!(
            "it expires at {expiry_ms}, not within {least_ms}..={most_ms}"
        ))
    }

    /// Checks that a value that was shown had not expired by the clock of its host.
    fn check_lifetime(
        &self,
        host: Option<usize>,
        found: &Found,
        sent: &Sight,
        now: &Sight,
    ) -> Result<(), String> {
        let Some(host) = host.filter(|_| found.expiry_ms != 0) else {
            return Ok(());
        };
        let (from, to) = ((sent.at, sent.walls[host]), (now.at, now.walls[host]));
        let read_ms = self.hosts[host].wall.least(from, to);
        if found.expiry_ms > read_ms {
            return Ok(());
        }
        let expiry_ms = found.expiry_ms;
        Err(format!(
            "it expired at {expiry_ms}, and the clock read {read_ms}"
        ))
    }
}

/// The newest write that was answered before `sent`, unless its hosts have ended for good since.
fn lasting(sent: &Sight, now: &Sight) -> Option<(Version, WriteId)> {
    let newest = now.newest.map(|(version, _)| version);
    sent.newest.filter(|(version, _)| newest >= Some(*version))
}

/// A host that begins to serve gives versions 500 ms ahead of its clock, and the counter of a
/// version may overflow into the next millisecond.
const AHEAD_MS: u64 = 510;

#[cfg(test)]
mod tests;
