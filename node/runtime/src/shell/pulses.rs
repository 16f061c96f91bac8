//! Shows other threads that a shard runs, and lets it wait while another shard stands still.
//! `engine::standstill` decides that.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread;

use engine::standstill::StandstillWatch;

use super::Shell;

/// The pulses of all threads of the node.
#[derive(Clone)]
pub(crate) struct Pulses(Arc<[Pulse]>);

/// Only its thread writes it, in every turn, so it shares no cache line with another one.
#[repr(align(128))]
struct Pulse {
    count: AtomicU64,
    is_waiting: AtomicBool,
    /// A spare thread without clients has no regular turns.
    is_resting: AtomicBool,
}

impl Pulses {
    pub(crate) fn new(threads: u8, shards: u8) -> Self {
        let pulse = |thread| Pulse {
            count: AtomicU64::new(0),
            is_waiting: AtomicBool::new(false),
            is_resting: AtomicBool::new(thread >= shards),
        };
        Self((0..threads).map(pulse).collect())
    }

    /// The pulse of a resting thread advances at each look.
    pub(crate) fn read(&self) -> impl Iterator<Item = u64> {
        self.0.iter().map(|it| match it.is_resting.load(Relaxed) {
            true => it.count.fetch_add(1, Relaxed),
            false => it.count.load(Relaxed),
        })
    }

    /// Whether a shard waits for one that stands still.
    pub(crate) fn is_any_waiting(&self) -> bool {
        self.0.iter().any(|it| it.is_waiting.load(Relaxed))
    }
}

impl Shell {
    /// Call this when all shards have read their logs. No thread waits for a spare one, which holds no slots.
    pub(crate) fn watch_shards(&self) {
        let watch = StandstillWatch::new(self.shards.into(), self.reach_timeout, self.read_clock());
        self.standstill.replace(Some(watch));
    }

    /// Call this when the workers end, because one that has ended has no pulse.
    pub(crate) fn unwatch_shards(&self) {
        self.standstill.take();
    }

    pub(super) fn note_rest(&self, rests: bool) {
        self.pulse().is_resting.store(rests, Relaxed);
    }

    pub(super) fn advance_pulse(&self) {
        let count = &self.pulse().count;
        count.store(count.load(Relaxed) + 1, Relaxed);
    }

    /// Blocks the whole event loop while another shard stands still, so that no link is answered.
    pub(super) fn outwait_standstill(&self) {
        let Some(watch) = &mut *self.standstill.borrow_mut() else {
            return;
        };
        loop {
            // The pulse goes on during the wait, or the shards would wait for each other for ever.
            self.advance_pulse();
            watch.handle_pulses(self.pulses.read(), self.read_clock());
            if !self.look(|shard| watch.must_wait(shard)) {
                break;
            }
            self.pulse().is_waiting.store(true, Relaxed);
            thread::sleep(watch.interval());
        }
        if self.pulse().is_waiting.swap(false, Relaxed) && self.clock.is_read() {
            // The wait was in the middle of a turn, and only the beginning of one looks for a pause.
            self.clock.renew();
            self.check_wall();
            self.notice_pause();
        }
    }

    fn pulse(&self) -> &Pulse {
        &self.pulses.0[usize::from(self.number)]
    }
}
