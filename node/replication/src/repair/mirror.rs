//! Mirrors a slot with ranks: makes one copy equal to another, and takes nothing back.
//!
//! A merge would keep writes that the chosen copy lacks, and with them parts of transactions. A
//! mirror forgets them, although their versions are higher. The copy is *partial* meanwhile.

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

/// Call this before any change other than the slot's next write, and [`end_refused_change`] if the `records` are
/// refused then. The copy has acknowledged no write above `position`, which may still be on its way to the disk.
pub(crate) fn begin_change(
    position: u64,
    (records, intake): (&[Record<'_>], Intake),
    cx: &mut Context<'_>,
) -> Result<(), WriteError> {
    let Some(rank) = cx.rank() else {
        return Ok(());
    };
    // A whole copy begins no change that it cannot complete, because a claim may need it if the sender fails. To try and
    // then undo would log two hard states at each refusal, and use up the reserve of a full log.
    if rank.is_whole()
        && let Some(error) = cx.copies.refusal_for(cx.slot, records, intake)
    {
        return Err(error);
    }
    cx.log_rank(Some(ranked::partial(rank, position)));
    // A write that is still on its way would leave it open which position the records have.
    if rank.is_whole() && position <= rank.position && !cx.copies.is_storing(cx.slot) {
        cx.host.forget_stored_changes(cx.copies);
        cx.host.first_changes.push_back(FirstChange {
            slot: cx.slot,
            rank,
            after: Unhashed(cx.copies.appended()),
        });
    }
    if !cx.copies.flush_standings() {
        end_refused_change(cx);
        return Err(AppendError::Busy.into());
    }
    Ok(())
}

/// Records were refused. If the copy has taken none since it was whole, it is whole again.
pub(crate) fn end_refused_change(cx: &mut Context<'_>) {
    let appended = cx.copies.appended();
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
    if kept <= change.after.0 && cx.rank() == Some(ranked::partial(change.rank, 0)) {
        cx.log_rank(Some(change.rank));
    }
}

/// The order to forget the record of a key.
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
    cx.copies
        .find(cx.slot, &record.key, &mut |it| own = shown(it));
    own != shown(record)
}

/// Makes these the records of their keys, and sets diverged values aside for the operator. It goes on after a
/// refusal, because the later records may make room for the next attempt.
pub(crate) fn replace(
    records: &[Record<'_>],
    is_beyond_cap: bool,
    cx: &mut Context<'_>,
) -> Result<(), WriteError> {
    let (mut result, mut removed) = (Ok(()), Vec::new());
    // A cache forgets values all the time.
    let is_cache = cx.host.floors.0.eviction != Eviction::None;
    for record in records {
        let mut diverged = None;
        cx.copies.find(cx.slot, &record.key, &mut |own| {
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
