//! The store gets a delta only when it is committed. Until then, the owner keeps its patches in the
//! *draft* of its key, on which the next change builds. Without a draft, a change waits for the disk.

use std::collections::BTreeMap;

use proto::key::Key;
use proto::label::Kind;
use proto::version::Version;

use crate::patched::Patches;
use crate::store::delta::Delta;
use crate::store::record::Record;
use crate::wal::names::Lsn;

#[derive(Debug, Default)]
pub(super) struct Drafts(BTreeMap<Key, Draft>);

#[derive(Debug)]
pub(super) struct Draft {
    /// The write of the whole value, if that was in flight when the draft began.
    pub(super) whole: Option<Lsn>,
    pub(super) patches: Patches,
    /// The length and the type of the value.
    pub(super) len: usize,
    pub(super) kind: Kind,
    /// The last delta.
    pub(super) last: Lsn,
    pub(super) version: Version,
    /// A key that always has deltas in flight keeps its draft, which is pruned at this commit.
    prune_at: Lsn,
}

impl Drafts {
    pub(super) fn get(&self, key: &Key) -> Option<&Draft> {
        self.0.get(key)
    }

    /// Adds a delta to the draft of its base, or else begins a draft on top of `whole`.
    pub(super) fn add(
        &mut self,
        record: &Record<'_>,
        delta: &Delta<'_>,
        lsn: Lsn,
        whole: Option<Lsn>,
    ) {
        let new = || Draft {
            whole,
            patches: Patches::default(),
            len: 0,
            kind: delta.kind,
            last: lsn,
            version: delta.base,
            prune_at: lsn,
        };
        let draft = self.0.entry(record.key).or_insert_with(new);
        if draft.version != delta.base {
            *draft = new();
        }
        (draft.len, draft.last, draft.version) = (delta.len, lsn, record.version);
        for (at, bytes) in delta.patches() {
            draft.patches.write(at, bytes, lsn.0);
        }
    }

    /// Notes that the store has applied the delta with this lsn.
    pub(super) fn commit(&mut self, key: &Key, lsn: Lsn) {
        match self.0.get_mut(key) {
            Some(draft) if draft.last <= lsn => drop(self.0.remove(key)),
            Some(draft) if draft.prune_at <= lsn => {
                draft.patches.prune(lsn.0);
                draft.prune_at = draft.last;
            }
            _ => {}
        }
    }
}
