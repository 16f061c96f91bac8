//! Records every write to a shard with its answer, and derives what must and what may be found
//! after a crash.
//!
//! Writes of one key have an order. After a crash, the last promised write must be there, or a
//! later one with an unknown outcome. An earlier write, a refused write or unknown bytes are
//! errors. A value that was read counts as promised.
//!
//! Logs that answer before they sync (`interval`, `never`) promise nothing with an answer. But the
//! records must be those of some earlier moment: no later write without the earlier ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::key::Key;
use proto::version::Version;
use storage::store::{ScanCursor, Store};

#[derive(Clone, Debug)]
pub struct Oracle {
    /// Whether an acknowledged write must survive a crash.
    is_strict: bool,
    keys: BTreeMap<Key, Vec<Write>>,
    /// The key of each write that has no answer.
    open: BTreeMap<WriteId, Key>,
    next: u64,
    /// The greatest version in any answer.
    greatest: Version,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct WriteId(pub u64);

/// A record that a read or a scan found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Found {
    pub version: Version,
    /// The time of expiry in milliseconds since 1970; 0 is never.
    pub expiry_ms: u64,
    pub value: Vec<u8>,
}

/// All values in a store.
#[must_use]
pub(crate) fn values_in(store: &Store, wall_ms: u64) -> BTreeMap<Key, Found> {
    let mut values = BTreeMap::new();
    let mut cursor = Some(ScanCursor::default());
    while let Some(at) = cursor {
        cursor = store.scan(at, wall_ms, |record| {
            if let Some(shown) = record.shown(wall_ms) {
                let found = Found {
                    version: shown.version,
                    expiry_ms: shown.expiry_ms,
                    value: shown.value.to_vec(),
                };
                values.insert(record.key, found);
            }
        });
    }
    values
}

/// The clocks that decide whether a record has expired.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Clocks {
    /// The wall clock at the moment of reading.
    pub wall_ms: u64,
    /// The highest reading so far. A record that had expired then may be gone, even if the clock
    /// was set back since.
    pub(crate) latest_ms: u64,
}

#[derive(Clone, Debug)]
struct Write {
    id: WriteId,
    /// `None` for a delete.
    value: Option<Arc<[u8]>>,
    expiry_ms: u64,
    version: Option<Version>,
    state: WriteState,
    /// The greatest version seen when the write was sent. Its own version must be greater.
    floor: Version,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WriteState {
    /// There is no answer, or the answer says that the outcome is unknown.
    Unknown,
    /// Acknowledged, but allowed to be lost in a crash.
    Answered,
    /// Promised to survive a crash.
    Durable,
    /// Refused: the write changed nothing.
    Refused,
}

impl Oracle {
    /// An oracle without writes. `is_strict` is true when an acknowledged write must survive a
    /// crash: `fsync=always`.
    #[must_use]
    pub fn new(is_strict: bool) -> Self {
        Self {
            is_strict,
            keys: BTreeMap::new(),
            open: BTreeMap::new(),
            next: 0,
            greatest: Version::default(),
        }
    }

    /// Notes that a put is sent.
    pub fn put(&mut self, key: Key, value: &[u8], expiry_ms: u64) -> WriteId {
        self.begin(key, Some(value.into()), expiry_ms)
    }

    /// Notes that a delete is sent.
    pub fn delete(&mut self, key: Key) -> WriteId {
        self.begin(key, None, 0)
    }

    fn begin(&mut self, key: Key, value: Option<Arc<[u8]>>, expiry_ms: u64) -> WriteId {
        let id = WriteId(self.next);
        self.next += 1;
        self.open.insert(id, key);
        let (state, floor) = (WriteState::Unknown, self.greatest);
        let write = Write {
            id,
            value,
            expiry_ms,
            version: None,
            state,
            floor,
        };
        self.keys.entry(key).or_default().push(write);
        id
    }

    /// Notes that a write was acknowledged.
    pub(crate) fn acknowledge(&mut self, id: WriteId, version: Version) -> Result<(), String> {
        let state = self.answered();
        let write = self.close(id).ok_or("a write was answered twice")?;
        let floor = write.floor;
        write.version = Some(version);
        write.state = write.state.max(state);
        if version <= floor {
            return Err(format!("version {version:?} after {floor:?}"));
        }
        self.greatest = self.greatest.max(version);
        Ok(())
    }

    /// Notes that a write was refused. It must never be seen.
    pub fn refuse(&mut self, id: WriteId) -> Result<(), String> {
        let write = self.close(id).ok_or("a write was answered twice")?;
        write.state = WriteState::Refused;
        Ok(())
    }

    /// Notes that a delete found no value. It changed nothing, and it also counts as a read that
    /// found no value.
    pub(crate) fn find_absent(
        &mut self,
        id: WriteId,
        key: Key,
        clocks: Clocks,
    ) -> Result<(), String> {
        self.refuse(id)?;
        self.read(key, None, clocks)
    }

    /// Notes that a write failed with an unknown outcome.
    pub fn fail(&mut self, id: WriteId) -> Result<(), String> {
        self.close(id)
            .map(drop)
            .ok_or("a write was answered twice".to_owned())
    }

    /// Checks the result of a read, which is promised from now on. When several writes explain why
    /// there is no value, only the first of them is taken as promised.
    pub fn read(&mut self, key: Key, found: Option<&Found>, clocks: Clocks) -> Result<(), String> {
        let state = self.answered();
        let Some(writes) = self.keys.get_mut(&key) else {
            return found.map_or(Ok(()), |_| Err(format!("{key:?} was never written")));
        };
        match earliest(writes, found, clocks) {
            Ok(Some(index)) => {
                writes[index].state = writes[index].state.max(state);
                let version = found.map(|found| found.version);
                self.greatest = self.greatest.max(version.unwrap_or_default());
                Ok(())
            }
            Ok(None) => Ok(()),
            Err(reason) => Err(format!("read of {key:?}: {reason}")),
        }
    }

    /// Notes that the log was closed: every acknowledged write is on the disk.
    pub(crate) fn promise_all(&mut self) {
        for write in self.keys.values_mut().flatten() {
            if write.state == WriteState::Answered {
                write.state = WriteState::Durable;
            }
        }
    }

    /// The greatest version in any answer.
    #[must_use]
    pub fn greatest(&self) -> Version {
        self.greatest
    }

    /// Checks whether exactly these records may be found after a crash.
    pub fn check(&self, records: &BTreeMap<Key, Found>, clocks: Clocks) -> Result<(), String> {
        if let Some(key) = records.keys().find(|key| !self.keys.contains_key(key)) {
            return Err(format!("{key:?} was never written"));
        }
        let newest = records.values().map(|found| found.version).max();
        for (key, writes) in &self.keys {
            let found = records.get(key);
            let chosen = latest(writes, found, clocks).map_err(|why| format!("{key:?}: {why}"))?;
            check_cut(&writes[chosen.map_or(0, |index| index + 1)..], newest)
                .map_err(|why| format!("{key:?}: {why}"))?;
        }
        Ok(())
    }

    /// Continues from the records that were found, which [`Oracle::check`] has allowed. Writes
    /// after them are taken as lost. With `is_on_medium` the records are promised from now on, and
    /// earlier versions must not come back.
    pub fn settle(&mut self, records: &BTreeMap<Key, Found>, clocks: Clocks, is_on_medium: bool) {
        let state = if is_on_medium {
            WriteState::Durable
        } else {
            self.answered()
        };
        if !self.is_strict {
            // The shard may give the versions of lost writes again.
            self.greatest = Version::default();
        }
        for (key, writes) in &mut self.keys {
            let found = records.get(key);
            let chosen = latest(writes, found, clocks).expect("`check` has allowed these records");
            writes.truncate(chosen.map_or(0, |index| index + 1));
            if let Some(last) = writes.last_mut() {
                last.state = last.state.max(state);
                let seen = found.map(|found| found.version);
                last.version = seen.or(last.version.filter(|_| self.is_strict));
                self.greatest = self.greatest.max(last.version.unwrap_or_default());
            }
        }
        self.open.clear();
    }

    fn answered(&self) -> WriteState {
        if self.is_strict {
            WriteState::Durable
        } else {
            WriteState::Answered
        }
    }

    fn close(&mut self, id: WriteId) -> Option<&mut Write> {
        let key = self.open.remove(&id)?;
        let writes = self.keys.get_mut(&key)?;
        writes.iter_mut().find(|write| write.id == id)
    }
}

impl WriteState {
    /// The stronger of two states. A refused write stays refused.
    fn max(self, other: Self) -> Self {
        match (self, other) {
            (Self::Refused, _) | (_, Self::Refused) => Self::Refused,
            (Self::Durable, _) | (_, Self::Durable) => Self::Durable,
            (Self::Answered, _) | (_, Self::Answered) => Self::Answered,
            _ => Self::Unknown,
        }
    }
}

/// The latest write that explains what was found. `Ok(None)` when the explanation is that the key
/// was never written.
fn latest(
    writes: &[Write],
    found: Option<&Found>,
    clocks: Clocks,
) -> Result<Option<usize>, String> {
    let candidates = candidates(writes, found, clocks);
    candidates.map(|candidates| candidates.last().copied().flatten())
}

/// The earliest write that explains what was found.
fn earliest(
    writes: &[Write],
    found: Option<&Found>,
    clocks: Clocks,
) -> Result<Option<usize>, String> {
    let candidates = candidates(writes, found, clocks);
    candidates.map(|candidates| candidates.first().copied().flatten())
}

/// All writes that explain what was found, in their order. A `None` at the front means that the key
/// may never have been written.
fn candidates(
    writes: &[Write],
    found: Option<&Found>,
    clocks: Clocks,
) -> Result<Vec<Option<usize>>, String> {
    let promised = writes
        .iter()
        .rposition(|write| write.state == WriteState::Durable);
    let first = promised.unwrap_or(0);
    let nothing = promised.is_none() && found.is_none();
    let mut candidates: Vec<Option<usize>> = nothing.then_some(None).into_iter().collect();
    let open = writes.iter().enumerate().skip(first);
    let open = open.filter(|(_, write)| write.state != WriteState::Refused);
    let explaining = open.filter(|(_, write)| write.explains(found, clocks));
    candidates.extend(explaining.map(|(index, _)| Some(index)));
    if candidates.is_empty() {
        return Err(explain(writes, first, found, clocks));
    }
    Ok(candidates)
}

/// Checks that no earlier write is missing. `newest` is the greatest version that was found, so
/// every acknowledged write with a smaller version must be there.
fn check_cut(later: &[Write], newest: Option<Version>) -> Result<(), String> {
    let missing = later.iter().find(|write| {
        write.state == WriteState::Answered && write.version.is_some_and(|it| Some(it) < newest)
    });
    missing.map_or(Ok(()), |write| {
        Err(format!(
            "{} is missing, but a later write is there, {newest:?}",
            write.shown()
        ))
    })
}

fn explain(writes: &[Write], first: usize, found: Option<&Found>, clocks: Clocks) -> String {
    let wanted: Vec<String> = writes[first..].iter().map(Write::shown).collect();
    let origin = found.map(|found| {
        let same = writes
            .iter()
            .find(|write| write.value.as_deref() == Some(&found.value[..]));
        let origin = same.map_or("unknown bytes".to_owned(), Write::shown);
        format!(
            "{origin} with {:?}, expiry {}",
            found.version, found.expiry_ms
        )
    });
    format!(
        "found {}, expected one of [{}] at {clocks:?}",
        origin.unwrap_or("nothing".to_owned()),
        wanted.join("; ")
    )
}

impl Write {
    fn explains(&self, found: Option<&Found>, clocks: Clocks) -> bool {
        let may_be_gone = self.expiry_ms != 0 && self.expiry_ms <= clocks.latest_ms;
        let is_gone = self.expiry_ms != 0 && self.expiry_ms <= clocks.wall_ms;
        match (&self.value, found) {
            (None, None) => true,
            (None, Some(_)) => false,
            (Some(_), None) => may_be_gone,
            (Some(value), Some(found)) => {
                !is_gone
                    && value[..] == found.value[..]
                    && self.expiry_ms == found.expiry_ms
                    && self.version.is_none_or(|version| version == found.version)
            }
        }
    }

    fn shown(&self) -> String {
        let what = match &self.value {
            Some(value) => format!("put {} of {} bytes", self.id.0, value.len()),
            None => format!("delete {}", self.id.0),
        };
        let version = self
            .version
            .map_or(String::new(), |it| format!(" as {:x}", it.stamp));
        let expiry = match self.expiry_ms {
            0 => String::new(),
            expiry_ms => format!(" until {expiry_ms}"),
        };
        format!("{what}{version}{expiry} ({:?})", self.state)
    }
}

#[cfg(test)]
mod tests;
