//! The memory that a store may take while a log is replayed into it, at a start or for a rewrite. In this file,
//! `memory_max` is the equal part of one shard.
//!
//! A replay can need more than the records that it ends with. A replica may have held more than its limit, and each log
//! replays its shard's last peak, although the shards have had that memory at different times.

use crate::store::size_class::WASTED_BYTES_MAX;
use crate::store::{PutError, Store};
use crate::wal::recovery::RecoveryError;

/// The memory that a full store may need when its log is read, because the same records may take a little
/// more when they arrive in another order.
#[must_use]
pub const fn extended(memory_max: u64) -> u64 {
    memory_max.saturating_add(memory_max / 16 + RECOVERY_BYTES_MORE)
}

/// Raises the cap to the most that the records of a log can need. Returns false if it has that cap already.
pub fn raise(store: &mut Store, memory_max: u64) -> bool {
    // The values of a replica may take twice the limit, short ones need half as much again for their ends and the
    // index, and each size class may have begun a page.
    let highest = extended(memory_max)
        .saturating_mul(3)
        .saturating_add(WASTED_BYTES_MAX);
    let is_lower = store.memory_max() < highest;
    store.set_memory_max(highest);
    is_lower
}

/// On a full host, the shards above their parts read one after the other, so that their peaks do not add up.
pub(super) fn must_pause(store: &Store, memory_max: u64) -> bool {
    let part = extended(memory_max);
    store.terms.follows_recovery
        && store.bytes_used() > part
        && store.host_bytes() > store.for_host(part)
}

/// Gives a store that has all its records its usual limit. The last store of a host judges their sum, unless memberships show
/// that the host is a replica, which opens with all that it has taken.
pub fn end(store: &mut Store, memory_max: u64, has_memberships: bool) -> Result<(), RecoveryError> {
    let is_last = store.end_recovery(memory_max);
    // Version 0.4.0 lets moves fill the extended cap, and values then grow within their slots.
    let values_max = extended(memory_max).saturating_add(memory_max / 16);
    if has_memberships || !is_last || store.host_value_bytes() <= store.for_host(values_max) {
        return Ok(());
    }
    let reason = show_need(store.host_bytes(), store.for_host(memory_max));
    Err(RecoveryError::Memory { reason })
}

/// The reason why a record of the log does not fit into the memory of the host, for the operator.
pub(super) fn show_full(error: &PutError, host_max: u64) -> String {
    match error {
        PutError::Full {
            bytes_used, needed, ..
        } => show_need(bytes_used.saturating_add(*needed), host_max),
        PutError::TooLong { .. } => error.to_string(),
    }
}

fn show_need(bytes: u64, host_max: u64) -> String {
    format!("at least {bytes} bytes are needed, and the limit is {host_max}")
}

/// The least addition to the cap: a few pages, for small stores.
const RECOVERY_BYTES_MORE: u64 = 256 * 1024;
