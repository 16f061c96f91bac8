//! Merges the data folders of stopped nodes into the values that their ring would serve. It writes
//! nothing into them, not even the lock file.

mod coverage;
mod source;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::ptr;

use files::config::{Config, Minority};
use files::exit::Exit;
use proto::peer::NodeName;
use proto::slot::Slot;
use storage::store::record::Record;
use storage::store::{Eviction, Store};
use storage::wal::cipher::MasterKey;
use thiserror::Error;

use self::coverage::{Coverage, Rules};
use self::source::Source;
use super::folder::DataFolderError;
use super::mode;
use super::rewrite::RewriteError;
use super::rewrite::watch::Watch;

/// Folders of one ring, locked against their nodes.
pub struct Export {
    sources: Vec<Source>,
    rules: Rules,
    /// `None` if the ring's settings are not known.
    eviction: Option<Eviction>,
}

/// The slots whose newest records may be in other folders.
#[derive(Debug, Default)]
pub struct Gaps {
    pub slots: u32,
    /// The missing hosts, as far as the folders name them.
    pub hosts: BTreeSet<NodeName>,
    /// Whether the ring has format 1 or 2, whose logs never tell which hosts keep a slot.
    pub is_old_format: bool,
    /// Whether some slots have all their folders, but only copies that were in repair or distrusted.
    pub lacks_whole_copies: bool,
}

/// A problem that the operator has to solve.
#[derive(Debug, Error)]
pub enum ExportError {
    #[error("data folder {}: {}", .0.display(), .1)]
    Folder(PathBuf, DataFolderError),
    #[error("data folder {}: {}", .0.display(), .1)]
    Log(PathBuf, RewriteError),
    #[error("data folder {} is encrypted, and its key was not given: name it with --encryption-key-file", .0.display())]
    Key(PathBuf),
    #[error("the folders are of two rings, {0} and {1}: take a backup of each ring")]
    TwoRings(String, String),
    #[error(
        "the folders of {0} and {1} stem from two foundings of the ring, because hosts have started on \
         empty folders: give only folders whose files `founding` agree"
    )]
    TwoFoundings(String, String),
    #[error("two folders have the data of node {0}: give only the newer one")]
    SameNode(String),
    #[error(
        "the folders are of a cache, and its `eviction` decides which values were deleted: give the \
         configuration of one of its nodes with -c"
    )]
    UnknownEviction,
    #[error(
        "the folder of {0} is older than `tombstone_age`, and `minority` decides whether its values \
         were deleted: give the configuration of one of the nodes with -c"
    )]
    UnknownMinority(String),
}

impl ExportError {
    #[must_use]
    pub const fn exit(&self) -> Exit {
        match self {
            Self::Folder(_, error) => error.exit(),
            Self::Log(_, error) => error.exit(),
            Self::Key(_) => Exit::Certificates,
            Self::TwoRings(..)
            | Self::TwoFoundings(..)
            | Self::SameNode(_)
            | Self::UnknownEviction
            | Self::UnknownMinority(_) => Exit::Usage,
        }
    }
}

impl Export {
    /// Locks the folders and checks their logs. `config` has the settings of any node of their ring.
    pub fn open(
        dirs: &[PathBuf],
        keys: &[MasterKey],
        config: Option<&Config>,
        watch: &mut Watch<'_>,
    ) -> Result<Self, ExportError> {
        let mut sources: Vec<Source> = Vec::new();
        for dir in dirs {
            let source = Source::open(dir, keys, watch)?;
            for other in sources.iter().map(|it| &it.manifest) {
                if other.ring != source.manifest.ring {
                    return Err(ExportError::TwoRings(
                        other.ring.clone(),
                        source.manifest.ring,
                    ));
                }
                if other.node == source.manifest.node {
                    return Err(ExportError::SameNode(source.manifest.node));
                }
            }
            sources.push(source);
        }
        let mut founded = sources.iter().filter(|it| it.founding.is_some());
        if let Some(first) = founded.next()
            && let Some(other) = founded.find(|it| it.founding != first.founding)
        {
            let [first, other] = [first, other].map(|it| it.manifest.node.clone());
            return Err(ExportError::TwoFoundings(first, other));
        }
        let age = config.map_or_else(|| Config::defaults().tombstone_age, |it| it.tombstone_age);
        if config.is_none() {
            let both =
                [false, true].map(|needs_majority| Rules::new(&sources, needs_majority, age));
            for slot in Slot::all() {
                let [serve, refuse] = both.map(|rules| Coverage::of(slot, &sources, rules));
                if let Some(old) = sources
                    .iter()
                    .find(|it| serve.sets_aside(it) != refuse.sets_aside(it))
                {
                    return Err(ExportError::UnknownMinority(old.manifest.node.clone()));
                }
            }
        }
        let mut needs_majority = false;
        if let Some(config) = config {
            let mode = |dir: &PathBuf| {
                mode::of(dir, config)
                    .map_err(|error| ExportError::Folder(dir.clone(), error.into()))
            };
            let modes = dirs.iter().map(mode).collect::<Result<Vec<_>, _>>()?;
            needs_majority = !modes.contains(&Minority::Serve);
        }
        Ok(Self {
            rules: Rules::new(&sources, needs_majority, age),
            eviction: config.map(|it| it.eviction),
            sources,
        })
    }

    /// `None` if the folders have all slots whole.
    #[must_use]
    pub fn gaps(&self) -> Option<Gaps> {
        let mut gaps = Gaps {
            is_old_format: self.sources.iter().any(Source::is_old_format)
                && !self.sources.iter().any(Source::has_memberships),
            ..Gaps::default()
        };
        for coverage in Slot::all().map(|slot| Coverage::of(slot, &self.sources, self.rules)) {
            if !coverage.is_complete() {
                gaps.slots += 1;
                gaps.lacks_whole_copies |=
                    coverage.lacks_choice() && coverage.missing().next().is_none();
                gaps.hosts.extend(coverage.missing().cloned());
            }
        }
        (gaps.slots > 0).then_some(gaps)
    }

    /// Passes the value of each key to `take`, unless it is deleted or has expired at `wall_ms`. Each
    /// pass over the logs keeps a share of the slots, so that many folders fit into the memory of one host.
    pub(crate) fn each_value<E: From<ExportError>>(
        &self,
        wall_ms: u64,
        watch: &mut Watch<'_>,
        mut take: impl FnMut(&Record<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let passes = self.sources.len().min(PASSES_MAX);
        let coverages = Slot::all().map(|slot| Coverage::of(slot, &self.sources, self.rules));
        let chosen = Vec::from_iter(coverages.map(|it| it.chosen()));
        for pass in 0..passes {
            let is_due = |slot: &Slot| usize::from(slot.number()) % passes == pass;
            let read = self.sources.iter().map(|source| {
                let is_chosen = |slot: Slot| {
                    chosen[usize::from(slot.number())].is_some_and(|it| ptr::eq(it, source))
                };
                source.records(is_due, is_chosen, wall_ms, watch)
            });
            let records = read.collect::<Result<Vec<_>, _>>()?;
            for slot in Slot::all().filter(is_due) {
                let coverage = Coverage::of(slot, &self.sources, self.rules);
                let sources = self.sources.iter().zip(&records);
                let replicas: Vec<_> = sources
                    .filter(|(source, _)| coverage.takes(source))
                    .map(|(source, records)| (&records.stores()[0], source.floor(slot)))
                    .collect();
                self.merge(slot, &replicas, wall_ms)?
                    .iter()
                    .try_for_each(&mut take)?;
            }
        }
        Ok(())
    }

    /// The values of a slot, from the store and the floor of each replica.
    fn merge<'a>(
        &self,
        slot: Slot,
        replicas: &[(&'a Store, u64)],
        wall_ms: u64,
    ) -> Result<Vec<Record<'a>>, ExportError> {
        let (mut keys, mut values) = (BTreeSet::new(), Vec::new());
        for (store, _) in replicas {
            store.walk(slot, wall_ms, |record| {
                keys.extend(record.value.map(|_| record.key));
            });
        }
        for key in keys {
            let records = replicas.iter().filter_map(|(store, _)| store.record(&key));
            let newest =
                records.max_by_key(|it| (it.version, it.value.is_none(), it.name.is_some()));
            let is_flushed = |it: &Record<'_>| {
                replicas
                    .iter()
                    .any(|(store, _)| store.is_flushed(&key, it.version.stamp))
            };
            let Some(newest) = newest.filter(|it| it.value.is_some() && !is_flushed(it)) else {
                continue;
            };
            let is_below_floor = replicas.iter().any(|(store, floor)| {
                newest.version.stamp <= *floor && store.get(&key, wall_ms).is_none()
            });
            if !is_below_floor || !self.obeys_floors(&newest)? {
                values.push(newest);
            }
        }
        Ok(values)
    }

    /// A floor stands only for deletes of values that the ring may evict.
    const fn obeys_floors(&self, value: &Record<'_>) -> Result<bool, ExportError> {
        match self.eviction {
            None => Err(ExportError::UnknownEviction),
            Some(Eviction::None) => Ok(false),
            Some(Eviction::AllKeysLru) => Ok(true),
            Some(Eviction::VolatileLru | Eviction::VolatileTtl) => Ok(value.expiry_ms != 0),
        }
    }
}

/// Bounds the time: every pass reads all logs.
const PASSES_MAX: usize = 8;
