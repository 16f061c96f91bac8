//! One folder of an export: its lock, the hard states of its slots, and reading its records.

use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};
use std::time::Duration;

use files::config::Minority;
use proto::founding_id::FoundingId;
use proto::message::level::FormatLevel;
use proto::rank::{Rank, RankState};
use proto::slot::Slot;
use proto::time::Now;
use storage::wal::cipher::MasterKey;
use storage::wal::entry::Entry;
use storage::wal::recovery::RecoveryConfig;

use super::ExportError;
use crate::hard_states::HardStates;
use crate::manifest::Manifest;
use crate::rewrite::generation::Generation;
use crate::rewrite::survivors::Survivors;
use crate::rewrite::watch::{Phase, Watch};
use crate::rewrite::{RewriteError, reading};
use crate::{distrust, folder, keys, mode};

pub(super) struct Source {
    pub(super) manifest: Manifest,
    /// `None` if the folder is blank, or if its ring merges any foundings.
    pub(super) founding: Option<FoundingId>,
    pub(super) hard_states: HardStates,
    /// The greatest stamp in the log, which tells about when the node last ran.
    pub(super) stamp: u64,
    /// Whether the node has founded a ring, has never met another node, and has the logs of all shards.
    pub(super) is_whole_ring: bool,
    is_distrusted: bool,
    dir: PathBuf,
    node: u64,
    key: Option<MasterKey>,
    _lock: Option<File>,
}

impl Source {
    pub(super) fn open(
        dir: &Path,
        keys: &[MasterKey],
        watch: &mut Watch<'_>,
    ) -> Result<Self, ExportError> {
        let unusable = |error| ExportError::Folder(dir.into(), error);
        let (manifest, lock) = folder::share(dir).map_err(unusable)?;
        let mut given = keys.iter().copied().map(Some).chain([None]);
        let key = given.find(|key| keys::check(*key) == manifest.key_check);
        let has_logs = Generation::in_use(dir, &manifest)
            .shards()
            .all(|(_, path)| reading::segment_bytes(&path).is_ok_and(|bytes| bytes > 0));
        let mut source = Self {
            founding: match mode::presumed(dir) {
                Some(Minority::Refuse) => folder::founding_of(dir, &manifest).map_err(unusable)?,
                _ => None,
            },
            hard_states: HardStates::default(),
            is_distrusted: distrust::is_declared(dir),
            stamp: 0,
            is_whole_ring: manifest.level == FormatLevel::Founding && has_logs,
            dir: dir.into(),
            node: manifest.node_id().map_err(|error| unusable(error.into()))?,
            key: key.ok_or_else(|| ExportError::Key(dir.into()))?,
            manifest,
            _lock: lock,
        };
        let mut hard_states = HardStates::default();
        source.stamp = source.read(watch, |entry| {
            hard_states.apply(entry);
            Ok(())
        })?;
        // Memberships from before a ring gave way to an older one say nothing about its copies now.
        if !source.is_old_format() {
            source.hard_states = hard_states;
        }
        Ok(source)
    }

    pub(super) fn is_old_format(&self) -> bool {
        self.manifest.level == FormatLevel::Compatible
    }

    pub(super) fn has_memberships(&self) -> bool {
        self.hard_states.has_memberships()
    }

    /// The rank that the node would have in its log after its next start.
    pub(super) fn rank(&self, slot: Slot) -> Option<Rank> {
        let rank = self.hard_states.rank(slot);
        let is_lost = self.is_distrusted && rank.is_none_or(|it| it.state != RankState::Foreign);
        if is_lost { Some(Rank::default()) } else { rank }
    }

    pub(super) fn floor(&self, slot: Slot) -> u64 {
        let hard_state = self.hard_states.get(slot).filter(|it| !it.is_void);
        hard_state.map_or(0, |it| it.floor)
    }

    /// The newest records of some slots, in one store. Every deleted or expired value leaves a
    /// tombstone, however long ago the node has stopped: another folder may have an older value.
    /// A chosen copy is read as its node would, because a mirror may have brought such a value back.
    pub(super) fn records(
        &self,
        is_wanted: impl Fn(&Slot) -> bool,
        is_chosen: impl Fn(Slot) -> bool,
        wall_ms: u64,
        watch: &mut Watch<'_>,
    ) -> Result<Survivors, ExportError> {
        let seed = RandomState::new().hash_one(0);
        let mut records = Survivors::new(1, u64::MAX, seed, Now::at_ms(wall_ms));
        self.read(watch, |entry| match entry {
            Entry::Record(record) if is_wanted(&record.key.slot()) => {
                if is_chosen(record.key.slot()) {
                    records.apply(entry)
                } else {
                    records.migrate(entry, Duration::from_secs(1))
                }
            }
            Entry::DroppedSlot(_) => records.apply(entry),
            Entry::Record(_) | Entry::Commit(_) | Entry::HardState(_) => Ok(()),
        })?;
        records.end_log().map_err(|error| {
            ExportError::Log(self.dir.clone(), RewriteError::Recovery { shard: 0, error })
        })?;
        Ok(records)
    }

    /// Reads all shards, and returns the greatest stamp.
    fn read(
        &self,
        watch: &mut Watch<'_>,
        mut sink: impl FnMut(&Entry<'_>) -> Result<(), String>,
    ) -> Result<u64, ExportError> {
        let failed = |error| ExportError::Log(self.dir.clone(), error);
        let (generation, mut stamp) = (Generation::in_use(&self.dir, &self.manifest), 0);
        watch.begin(Phase::Reading, generation.segment_bytes().map_err(failed)?);
        for (shard, path) in generation.shards() {
            let config = RecoveryConfig {
                node: self.node,
                shard,
                is_salvage: false,
            };
            let read =
                reading::read_shard(&path, config, self.key, watch, &mut sink).map_err(failed)?;
            let start = read
                .outcome
                .map_err(|error| failed(RewriteError::Recovery { shard, error }))?;
            stamp = start.stamp.max(stamp);
        }
        Ok(stamp)
    }
}
