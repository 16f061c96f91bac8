//! Counts the work of the cores, and turns it into the time that a turn takes.

use proto::codec::{frames, kind, run};
use proto::frame::Frame;

#[derive(Default)]
pub(super) struct Work {
    /// Whether a turn takes time for its work, as in a deployed ring.
    pub(super) is_charged: bool,
    /// The frames and bytes that nodes have sent to each other, and the steps of their slots.
    pub(super) frames: u64,
    pub(super) bytes: u64,
    pub(super) steps: u64,
    /// How often a core gave up a host that ran and was in reach.
    pub(super) live_given_up: u64,
    /// The cost of the present turn, in nanoseconds.
    turn_ns: u64,
}

impl Work {
    pub(super) fn count_sent(&mut self, bytes: &[u8]) {
        if self.is_charged {
            self.frames += frames(bytes).count() as u64;
            self.bytes += bytes.len() as u64;
            self.count_received(bytes);
        }
    }

    pub(super) fn count_received(&mut self, bytes: &[u8]) {
        if self.is_charged {
            // Each message in a batch or a run counts like a frame.
            let inner = |frame: Frame<'_>| match frame.header.kind {
                kind::BATCH => frames(frame.body).count(),
                kind::RUN => run::entries(frame.body).count(),
                _ => 0,
            };
            let count: usize = frames(bytes).map(|it| 1 + it.map_or(0, inner)).sum();
            self.turn_ns += count as u64 * FRAME_NS + bytes.len() as u64 * BYTE_NS;
        }
    }

    pub(super) const fn count_steps(&mut self, steps: u64) {
        if self.is_charged {
            self.steps += steps;
            self.turn_ns += steps * STEP_NS;
        }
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
