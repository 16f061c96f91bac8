//! The fault of a single shard whose thread stands still, and the watch that the other shards keep as
//! in `node/runtime/src/shell/pulses.rs`. To save events, they watch only during this fault.

use engine::standstill::StandstillWatch;

use super::host::{Place, Stage};
use super::net::nanos;
use super::tally::FaultKind;
use super::world::{Event, World};

/// The thread of a shard.
#[derive(Default)]
pub(super) struct Thread {
    /// Whether the fault has hit it.
    is_still: bool,
    /// Since when it has had no turn, because it stands still or waits for one that does.
    blocked_at: Option<u64>,
    pulse: u64,
    pub(super) watch: Option<StandstillWatch>,
}

impl Thread {
    pub(super) const fn is_blocked(&self) -> bool {
        self.blocked_at.is_some()
    }
}

impl World {
    /// Stops the thread of one shard. Returns `false` unless the node serves.
    pub(super) fn stop_thread(&mut self, node: usize, shard: u8) -> bool {
        let (now, reach_timeout) = (self.clocks(node).mono, self.setup.reach_timeout);
        let process = self.hosts[node].process.as_mut();
        let Some(process) = process.filter(|it| it.stage == Stage::Serving) else {
            return false;
        };
        let thread = &mut process.seats[usize::from(shard)].thread;
        thread.is_still = true;
        thread.blocked_at.get_or_insert(self.now);
        for (seat, shard) in process.seats.iter_mut().zip(0..) {
            if seat.thread.watch.is_none() {
                seat.thread.watch = Some(StandstillWatch::new(
                    self.setup.shards_of(node).into(),
                    reach_timeout,
                    now,
                ));
                let to = Place::new(node, shard, process.boot);
                let at = self.now + self.dice.below(nanos(reach_timeout));
                self.agenda.plan(at, Event::Pulse { to });
            }
        }
        self.tally.count(FaultKind::Pause);
        self.note(node, Some(shard), || "stands still");
        true
    }

    /// Lets the stopped threads of a node run again. The others have to notice that themselves.
    pub(super) fn resume_threads(&mut self, node: usize) {
        for shard in 0..self.setup.shards_of(node) {
            let to = Place::new(node, shard, self.hosts[node].boots);
            if let Some(seat) = self.seat(to).filter(|it| it.thread.is_still) {
                seat.thread.is_still = false;
                seat.thread.pulse += 1;
                self.unblock(to);
            }
        }
    }

    /// Lets a shard advance its pulse, and look at those of the others.
    pub(super) fn take_pulses(&mut self, to: Place) {
        let node = usize::from(to.node);
        let (now, has_ended) = (self.clocks(node).mono, !self.is_paused(node));
        let host = &mut self.hosts[node];
        let Some(process) = host.process.as_mut().filter(|it| it.boot == to.boot) else {
            return;
        };
        let pulses = Vec::from_iter(process.seats.iter().map(|it| it.thread.pulse));
        let seat = &mut process.seats[usize::from(to.shard)];
        let thread = &mut seat.thread;
        let Some(mut watch) = thread.watch.take().filter(|_| !has_ended) else {
            return;
        };
        let runs = !thread.is_still && !process.is_paused;
        if runs {
            thread.pulse += 1;
            watch.handle_pulses(pulses, now);
        }
        let at = self.now + host.rate.time_until(nanos(watch.interval()));
        self.agenda.plan(at, Event::Pulse { to });
        let must_wait = thread.watch.insert(watch).must_wait(&seat.core);
        if runs && !must_wait {
            self.unblock(to);
        } else if runs && !thread.is_blocked() {
            thread.blocked_at = Some(self.now);
            self.note(
                node,
                Some(to.shard),
                || "waits for a shard that stands still",
            );
        }
    }

    fn unblock(&mut self, to: Place) {
        let now = self.now;
        if let Some(seat) = self.seat(to)
            && let Some(since) = seat.thread.blocked_at.take()
        {
            seat.slept += now - since;
            self.note(usize::from(to.node), Some(to.shard), || "runs again");
            self.wake(to);
        }
    }
}
