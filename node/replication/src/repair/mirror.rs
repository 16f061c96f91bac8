//! Mirrors a slot with ranks: makes one copy equal to another, and takes nothing back.
//!
//! A merge would keep writes that the chosen copy lacks, and with them parts of transactions. A
//! mirror forgets them, although their versions are higher. The copy is *partial* meanwhile.

use proto::key::Key;
use proto::message::copies::{Copied, Entry};
use proto::planted::{self, Shortcut};
use proto::rank::{Rank, RankState};
use storage::shard::WriteError;
use storage::store::Eviction;
use storage::store::copied::{copy_of, record_of};
use storage::store::record::{Record, is_expired};
use storage::wal::log::AppendError;

use crate::host::context::Context;
use crate::output::ReplicaOutput;

/// Call this before any change other than the slot's next write. The copy has acknowledged no write
/// above `position`, which may still be on its way to the disk.
pub(crate) fn begin_change(position: u64, cx: &mut Context<'_>) -> Result<(), WriteError> {
    let Some(mut rank) = cx.rank() else {
        return Ok(());
    };
    if planted::takes(Shortcut::PartialHasNoRank) {
        rank = Rank::expected(Default::default(), 0, false);
    }
    if rank.is_whole() && !planted::takes(Shortcut::NoPartialBit) {
        rank = Rank {
            position: rank.position.max(position),
            state: RankState::Partial,
            ..rank
        };
    }
    cx.log_rank(Some(rank));
    match cx.copies.flush_standings() {
        true => Ok(()),
        false => Err(AppendError::Busy.into()),
    }
}

/// The keys whose records differ between two lists, in ascending order.
pub(crate) fn differing(one: &[Entry], other: &[Entry]) -> Vec<Key> {
    let lacks = |list: &[Entry], entry: &Entry| {
        let found = list.binary_search_by_key(&entry.key, |it| it.key);
        found.map_or(true, |at| list[at] != *entry)
    };
    let only_one = one.iter().filter(|it| lacks(other, it));
    let only_other = other.iter().filter(|it| lacks(one, it));
    let mut keys = Vec::from_iter(only_one.chain(only_other).map(|it| it.key));
    keys.sort_unstable();
    keys.dedup();
    keys
}

/// The order to forget the record of a key.
pub(crate) fn forget(key: Key) -> Copied {
    copy_of(&Record::forget(key, 0))
}

/// Whether a record would change the value that this copy shows for its key.
pub(crate) fn changes_value(copied: &Copied, cx: &Context<'_>) -> bool {
    let shown = |it: &Record<'_>| {
        let lives = it.value.is_some() && !is_expired(it.expiry_ms, cx.now.wall_ms);
        lives.then_some(it.version)
    };
    let mut own = None;
    cx.copies
        .find(cx.slot, &copied.entry.key, &mut |it| own = shown(it));
    own != shown(&record_of(copied))
}

/// Makes these the records of their keys. The operator gets the values that no later write has
/// replaced, because a rolled-back disk elsewhere looks just like writes that were never answered.
pub(crate) fn replace<'a>(
    records: impl IntoIterator<Item = &'a Copied>,
    is_bound: bool,
    cx: &mut Context<'_>,
) -> Result<(), WriteError> {
    let (mut result, mut removed) = (Ok(()), Vec::new());
    // A cache forgets values all the time.
    let is_cache = cx.host.floors.0.eviction != Eviction::None;
    for record in records.into_iter().map(record_of) {
        // The deletes behind a refused value make room.
        if result.is_err() && record.value.is_some() {
            continue;
        }
        let mut diverged = None;
        cx.copies.find(cx.slot, &record.key, &mut |own| {
            let lives = own.value.is_some() && !is_expired(own.expiry_ms, cx.now.wall_ms);
            let is_newer = own.version > record.version && !cx.copies.is_flushed(own);
            diverged = (lives && is_newer && !is_cache).then(|| copy_of(own));
        });
        cx.copies.observe(record.version.stamp);
        match cx.copies.replace(&record, cx.slot, is_bound, cx.now) {
            Ok(()) => removed.extend(diverged),
            error => result = error,
        }
    }
    if !removed.is_empty() {
        cx.host
            .outbox
            .push(ReplicaOutput::SetAside { records: removed });
    }
    result
}
