//! Counts the work of the shards, and turns it into the time that a turn takes.

use proto::codec::{frames, kind, request_batch};
use proto::frame::Frame;
use replication::WorkCounts;

#[derive(Default)]
pub(super) struct Work {
    /// Whether a turn takes time for its work, as in a deployed ring.
    pub(super) is_charged: bool,
    /// When the processor is free again, in nanoseconds, if all hosts share one.
    pub(super) shared_until: Option<u64>,
    pub(super) cost: Cost,
    /// The cost of the present turn, in nanoseconds.
    turn_ns: u64,
}

/// The work of all shards together.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cost {
    /// The frames and bytes that nodes have sent to each other.
    pub frames: u64,
    pub bytes: u64,
    /// See [`WorkCounts`].
    pub steps: u64,
    pub messages: u64,
    pub group_changes: u64,
    /// The most steps and exchanges in one turn of a shard.
    pub turn_steps_max: u64,
    pub turn_exchanges_max: u64,
    /// How often a shard gave up a host that ran and was in reach.
    pub(crate) live_given_up: u64,
}

impl Work {
    pub(super) fn count_sent(&mut self, bytes: &[u8]) {
        if self.is_charged {
            self.cost.frames += frames(bytes).count() as u64;
            self.cost.bytes += bytes.len() as u64;
            self.count_received(bytes);
        }
    }

    pub(super) fn count_received(&mut self, bytes: &[u8]) {
        if self.is_charged {
            // Each message in a batch counts like a frame.
            let inner = |frame: Frame<'_>| match frame.header.kind {
                kind::BATCH => frames(frame.body).count(),
                kind::REQUEST_BATCH | kind::VOTED_BATCH => {
                    request_batch::entries(frame.body).count()
                }
                _ => 0,
            };
            let count: usize = frames(bytes).map(|it| 1 + it.map_or(0, inner)).sum();
            self.turn_ns += count as u64 * FRAME_NS + bytes.len() as u64 * BYTE_NS;
        }
    }

    /// Takes the counts of a shard before and after its turn.
    pub(super) fn count_turn(&mut self, before: WorkCounts, after: WorkCounts) {
        if self.is_charged {
            let (cost, steps) = (&mut self.cost, after.steps - before.steps);
            cost.steps += steps;
            cost.messages += after.messages - before.messages;
            cost.group_changes += after.group_changes - before.group_changes;
            cost.turn_steps_max = cost.turn_steps_max.max(steps);
            cost.turn_exchanges_max = cost
                .turn_exchanges_max
                .max(after.exchanges - before.exchanges);
            self.turn_ns += steps * STEP_NS;
        }
    }

    /// When a turn ends that needs so much processor time. A shared processor first finishes the earlier turns.
    pub(super) fn schedule(&mut self, time_ns: u64, now_ns: u64) -> u64 {
        let end = self.shared_until.unwrap_or(0).max(now_ns) + time_ns;
        self.shared_until = self.shared_until.map(|_| end);
        end
    }

    /// The time for the work since the last call, in nanoseconds.
    pub(super) fn end_turn(&mut self) -> u64 {
        std::mem::take(&mut self.turn_ns)
    }
}

// The costs on a slow processor, in nanoseconds.
const FRAME_NS: u64 = 1_000;
const BYTE_NS: u64 = 4;
const STEP_NS: u64 = 4_000;
