//! Changes this host's copy outside the order of the slot's writes, and keeps its rank true meanwhile.
//!
//! To *mirror* is to make one copy equal to another, with records that travel only one way. A merge would keep writes
//! that the chosen copy lacks, and with them parts of transactions. A mirror forgets them, although their versions are
//! higher.
//!
//! A claimant trusts that a *whole* copy has exactly the records of its rank. So the log has to say that the copy is
//! *partial* before it gets the first changed record (`begin_change`). But no claimant can choose a partial copy, and
//! a slot without a whole one is in doubt. So a `FirstChange` remembers the former rank, and the copy gets it back if
//! all changes are refused ([`end_refused_change`]) or dropped by the log (`undo_change`).

use proto::key::Key;
use proto::message::copies::Copied;
use proto::planted::{self, Shortcut};
use storage::shard::{Intake, WriteError};
use storage::store::Eviction;
use storage::store::copied::copy_of;
use storage::store::record::{Record, is_expired};
use storage::wal::log::AppendError;
use storage::wal::names::Lsn;

use crate::host::FirstChange;
use crate::host::context::Context;
use crate::output::Output;
use crate::rules::ranked;
use crate::unhashed::Unhashed;

/// Logs that the copy is partial. Call this before any change other than the slot's next write, and call
/// [`end_refused_change`] if the `records` are refused then. `position` is that of the last write that the copy may
/// have acknowledged. It exceeds the position in the rank while that write is on its way to the disk.
pub(crate) fn begin_change(
    position: u64,
    (records, intake): (&[Record<'_>], Intake),
    cx: &mut Context<'_>,
) -> Result<(), WriteError> {
    let Some(rank) = cx.rank() else {
        return Ok(());
    };
    // A whole copy begins no change that it cannot complete, because a claim may need it if the sender fails. To try
    // and then undo would log two hard states at each refusal, and use up the reserve of a full log.
    if rank.is_whole()
        && let Some(error) = cx.copies.refusal_for(cx.slot, records, intake)
    {
        return Err(error);
    }
    cx.log_rank(Some(ranked::partial(rank, position)));
    // The change can be undone only if `rank` describes all records. The log may keep or drop a write that is still on
    // its way to the disk, so the position after an undo would be unknown.
    if rank.is_whole() && position <= rank.position && !cx.copies.is_storing(cx.slot) {
        // This precedes the push, or it could forget the new entry, whose slot has no record on its way yet.
        cx.host.forget_stored_changes(cx.copies);
        cx.host.first_changes.push_back(FirstChange {
            slot: cx.slot,
            rank,
            after: Unhashed(cx.copies.appended()),
        });
    }
    // The log takes hard states at the end of the turn, behind the records. Without this flush, a crash could leave
    // changed records under a whole rank.
    if !cx.copies.flush_hard_states() {
        end_refused_change(cx);
        return Err(AppendError::Busy.into());
    }
    Ok(())
}

/// Records were refused. If the copy has taken none since it was whole, it is whole again.
pub(crate) fn end_refused_change(cx: &mut Context<'_>) {
    let appended = cx.copies.appended();
    // Only the newest entry can belong to this change. Nothing was taken if the log has not grown since.
    let is_unused = |it: &FirstChange| it.slot == cx.slot && it.after.0 == appended;
    if !planted::takes(Shortcut::RefusalLeavesPartial)
        && cx.host.first_changes.back().is_some_and(is_unused)
        && let Some(change) = cx.host.first_changes.pop_back()
    {
        undo_change(&change, appended, cx);
    }
}

/// The log has dropped the records after `kept`. If that covers all changes, the copy is whole again.
pub(crate) fn undo_change(change: &FirstChange, kept: Lsn, cx: &mut Context<'_>) {
    // A copy that has got another rank in the meantime keeps that one.
    if kept <= change.after.0 && cx.rank() == Some(ranked::partial(change.rank, 0)) {
        cx.log_rank(Some(change.rank));
    }
}

/// A record that makes its receiver drop the record of this key. Unlike a tombstone, it hides no other version.
pub(crate) fn forget(key: Key) -> Copied {
    copy_of(&Record::forget(key, 0))
}

/// Whether a record would change the value that this copy shows for its key.
pub(crate) fn changes_value(record: &Record<'_>, cx: &Context<'_>) -> bool {
    let shown = |it: &Record<'_>| {
        let lives = it.value.is_some() && !is_expired(it.expiry_ms, cx.now.wall_ms);
        lives.then_some(it.version)
    };
    let mut own = None;
    cx.copies.find(&record.key, &mut |it| own = shown(it));
    own != shown(record)
}

/// Makes these the records of their keys, whatever their versions. A value that is newer than its replacement has
/// *diverged*, and is set aside for the operator. The loop goes on after a refusal, because the later records may make
/// room for the next attempt. With `is_beyond_cap`, the records may exceed the memory cap.
pub(crate) fn replace(
    records: &[Record<'_>],
    is_beyond_cap: bool,
    cx: &mut Context<'_>,
) -> Result<(), WriteError> {
    let (mut result, mut removed) = (Ok(()), Vec::new());
    // A cache sets nothing aside, because it may lose any value anyway.
    let is_cache = cx.host.floors.0.eviction != Eviction::None;
    for record in records {
        // The old value is copied before it is replaced, but set aside only if the replacement succeeds.
        let mut diverged = None;
        cx.copies.find(&record.key, &mut |own| {
            let is_diverged =
                ranked::is_set_aside(own, record, cx.now.wall_ms) && !cx.copies.is_flushed(own);
            diverged = (is_diverged && !is_cache).then(|| copy_of(own));
        });
        cx.copies.observe(record.version.stamp);
        match cx.copies.replace(record, cx.slot, is_beyond_cap, cx.now) {
            Ok(()) => removed.extend(diverged),
            error => result = error,
        }
    }
    if !removed.is_empty() {
        cx.host.outbox.push(Output::SetAside { records: removed });
    }
    result.inspect_err(|_| end_refused_change(cx))
}
