//! Tells whether a node is full, and warns of writes that it refuses at `memory_max`.

use std::time::Instant;

use super::doubt_log::is_due;

#[derive(Default)]
pub(super) struct MemoryLog {
    refused: u64,
    /// While the node is full: its free bytes at the last refusal. One shard may be full before the
    /// others, so these need not be few.
    free_when_full: Option<u64>,
    told_at: Option<Instant>,
}

impl MemoryLog {
    /// Takes the refusals since the start and the bytes in use. Returns whether the node is full.
    pub(super) fn look(&mut self, refused: u64, used: u64, memory_max: u64) -> bool {
        let free = memory_max.saturating_sub(used);
        if std::mem::replace(&mut self.refused, refused) < refused {
            self.free_when_full = Some(free);
            if is_due(&mut self.told_at) {
                tracing::warn!(
                    refused,
                    used,
                    memory_max,
                    "the memory is full, and writes are refused: raise memory_max and reload, \
                     delete values, or add a host"
                );
            }
        }
        let has_room = |before: &mut u64| free > (*before + memory_max / 100).min(memory_max / 2);
        self.free_when_full.take_if(has_room);
        self.free_when_full.is_some()
    }
}
