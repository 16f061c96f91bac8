//! Injects the faults of a seed while its clients send requests: every kind in the swarm's list
//! hits random hosts at random times and ends after a while.

use std::time::Duration;

use engine::standstill::INTERVAL_MIN;

use super::coverage::RarePath;
use super::inject::SKEW_MS_MAX;
use super::node_events::NodeState;
use super::run::{Run, Todo};
use super::swarm::{Act, Profile};
use super::tally::FaultKind;

/// The end of a fault.
#[derive(Clone, Debug)]
pub(super) enum Undo {
    /// Resume a process.
    Resume(usize),
    /// End the stalls of a host's shards and the delays of messages between them.
    Stall(usize),
    /// Heal the partition between two groups of hosts.
    Partition(Vec<usize>, Vec<usize>),
    /// Let a host accept connections again.
    Dials(usize),
    /// Restore the normal delays between two hosts.
    Path(usize, usize),
    /// End the faults of a host's disks.
    Disk(usize),
    /// Give a host its memory back.
    Memory(usize),
    /// Let all hosts dial a host again.
    OneWayLinks(usize),
}

impl Run {
    /// Plans when a fault happens next. `fault` is its index in the swarm's list.
    pub(super) fn plan_fault(&mut self, fault: usize, after: Duration) {
        let mean = self.swarm.faults[fault].1;
        let pause = self.around(mean);
        self.plan(after + pause, Todo::Fault(fault));
        // The fault meets a pipeline whose first requests are in flight.
        let lead = self.pipelines.time_below(Duration::from_millis(8));
        let begin = (after + pause).saturating_sub(lead);
        self.plan(begin, Todo::Pipeline { is_steady: false });
    }

    /// Injects a fault, if it may happen now, and plans when it happens next.
    pub(super) fn inject(&mut self, fault: usize) {
        if self.is_liveness {
            return;
        }
        let act = self.swarm.faults[fault].0;
        let node = self.dice.index(self.nodes.len());
        if !self.swarm.is_calm || self.is_quiet(act) {
            self.act(act, node);
        }
        self.plan_fault(fault, Duration::ZERO);
    }

    pub(super) fn act(&mut self, act: Act, node: usize) {
        match act {
            Act::Kill => self.kill(node),
            Act::CutPower => self.cut_power(node),
            Act::FlipBit => self.flip_bit(node),
            Act::Wipe => self.wipe(node),
            Act::Leave => {
                self.world.leave(node);
            }
            Act::Pause => self.pause(node),
            Act::Freeze => self.freeze(node),
            Act::Stall => self.stall(node),
            Act::Partition => self.partition(),
            Act::BreakLinks => {
                let other = self.other(node);
                self.world.break_links(node, other);
            }
            Act::RefuseDials => {
                self.world.refuse_dials(node, true);
                self.plan_undo(2_000, Undo::Dials(node));
            }
            Act::Replace => self.begin_leave(node),
            Act::RestartRing => self.restart_ring(),
            Act::FillMemory => {
                self.world.fill_memory(node, true);
                self.plan_undo(8_000, Undo::Memory(node));
            }
            Act::OneWayLinks => {
                let one = self.other(node);
                let others = (0..self.nodes.len()).filter(|other| *other != node);
                let hosts = others.filter(|other| *other == one || self.dice.one_in(2));
                self.world.close_to(node, hosts.collect());
                self.plan_undo(8_000, Undo::OneWayLinks(node));
            }
            Act::SlowPath => self.slow_path(node),
            Act::SetClock => self.set_clock(node),
            Act::DiskErrors
            | Act::ShortWrites
            | Act::Interrupts
            | Act::FillDisk
            | Act::FlippedReads
            | Act::SlowDisk => self.spoil_disk(act, node),
            Act::StickDisk => self.stick_disks(node),
        }
    }

    /// Ends all nodes in the same way, at once or within a second. They start together or seconds
    /// apart.
    fn restart_ring(&mut self) {
        self.world.tally.count(FaultKind::RingRestart);
        let act = [Act::Kill, Act::CutPower, Act::Leave][self.dice.index(3)];
        let ends_ms = [1, 1_000][self.dice.index(2)];
        let starts_ms = [20, 5_000][self.dice.index(2)];
        for node in 0..self.nodes.len() {
            let end = Duration::from_millis(self.dice.below(ends_ms));
            let start = Duration::from_millis(ends_ms + 200 + self.dice.below(starts_ms));
            self.plan(end, Todo::Act(act, node));
            self.nodes[node].is_awaited = true;
            self.plan(start, Todo::Start(node));
        }
    }

    /// Whether `act` may happen now in a calm seed, where the ring changes one step at a time: a
    /// node may crash or leave only while all nodes serve, the ring is ideal and has all copies.
    fn is_quiet(&self, act: Act) -> bool {
        let changes_ring = matches!(act, Act::Kill | Act::Leave);
        let is_up = |node: usize| self.world.state(node) == NodeState::Serving;
        !changes_ring || ((0..self.nodes.len()).all(is_up) && self.is_ideal() && self.are_in_sync())
    }

    /// Notes whether a node's logs are at rest as its process ends. A process that ends during
    /// recovery has not changed the logs, so the previous note stays valid.
    fn note_rest(&mut self, node: usize) {
        if self.world.state(node) != NodeState::Recovering {
            self.nodes[node].was_at_rest = self.is_at_rest(node);
        }
    }

    /// Whether all logs of a node are at rest and attest their last batch as durable. A log that
    /// refuses writes never attests its last batch.
    fn is_at_rest(&self, node: usize) -> bool {
        if self.is_poisoned(node) || self.is_full(node) {
            return false;
        }
        (0..self.swarm.setup.shards_of(node)).all(|shard| {
            let core = self.world.core(node, shard);
            core.is_some_and(|core| core.is_recovered() && core.is_log_at_rest())
        })
    }

    fn kill(&mut self, node: usize) {
        let state = self.world.state(node);
        self.note_rest(node);
        if self.world.kill(node) {
            let is_reading = state == NodeState::Recovering;
            self.coverage
                .hit_if(RarePath::RecoveryInterrupted, is_reading);
            self.ended(node);
            self.come_back(node);
        }
    }

    fn cut_power(&mut self, node: usize) {
        let state = self.world.state(node);
        if state != NodeState::Down {
            self.note_rest(node);
        }
        if self.world.cut_power(node) {
            let is_reading = state == NodeState::Recovering;
            self.coverage
                .hit_if(RarePath::RecoveryInterrupted, is_reading);
            self.nodes[node].lost_power = true;
            self.nodes[node].lost_weakly = true;
            self.ended(node);
            self.come_back(node);
        }
    }

    /// Flips bits only in logs at rest. Such logs attest their last acknowledged batch, so the node
    /// must notice the damage and not start without that batch.
    fn flip_bit(&mut self, node: usize) {
        // A failed or full log may not have attested its last batches. Damage there looks like a
        // torn tail.
        let is_attested = !self.is_poisoned(node) && !self.is_full(node);
        if !is_attested || !self.is_at_rest(node) || self.nodes[node].is_damaged {
            return;
        }
        self.cut_power(node);
        for shard in 0..self.swarm.setup.shards_of(node) {
            if self.world.flip_bit(node, shard).is_some() {
                self.nodes[node].is_damaged = true;
            }
        }
    }

    fn wipe(&mut self, node: usize) {
        if self.world.state(node) == NodeState::Serving {
            self.kill(node);
        }
        self.lose_disks(node);
    }

    /// Replaces disks whose records the ring still counts on.
    pub(super) fn lose_disks(&mut self, node: usize) {
        if self.replace_disks(node) {
            self.note_lost_disks(node);
        }
    }

    /// Gives new disks to a host that runs no process. Returns `false` if one runs.
    pub(super) fn replace_disks(&mut self, node: usize) -> bool {
        let is_wiped = self.world.wipe(node);
        if is_wiped {
            self.history.replace(node);
            let book = &mut self.nodes[node];
            book.is_damaged = false;
            book.lost_power = false;
            book.lost_weakly = false;
            book.dropped.clear();
        }
        is_wiped
    }

    /// Plans the next start of a node that went down.
    pub(super) fn come_back(&mut self, node: usize) {
        if self.nodes[node].is_awaited || self.nodes[node].is_dead {
            return;
        }
        self.nodes[node].is_awaited = true;
        let pause_ms = match self.swarm.profile {
            Profile::Log => 10 + self.dice.below(300),
            Profile::Ring | Profile::Mixed | Profile::Crashes => 20 + self.dice.below(4_000),
            Profile::Calm => 3_000 + self.dice.below(3_000),
        };
        self.plan(Duration::from_millis(pause_ms), Todo::Start(node));
    }

    /// Pauses a process, or one of its threads. That often lasts until the other threads wait for it.
    fn pause(&mut self, node: usize) {
        if self.world.is_paused(node) {
            return;
        }
        let shards = self.swarm.setup.shards_of(node);
        let shard =
            (shards > 1 && self.dice.one_in(2)).then(|| self.dice.below(shards.into()) as u8);
        let time = if shard.is_some_and(|shard| self.world.stop_thread(node, shard)) {
            // The other threads resume at their next look, by a clock that may be slow.
            Duration::from_millis(self.plan_undo(12_000, Undo::Resume(node))) + 2 * INTERVAL_MIN
        } else if self.world.pause(node) {
            Duration::from_millis(self.plan_undo(3_000, Undo::Resume(node)))
        } else {
            return;
        };
        self.clients.excuse(node, time, self.world.now());
    }

    fn freeze(&mut self, node: usize) {
        if self.world.freeze(node) {
            let time = Duration::from_millis(self.plan_undo(3_000, Undo::Resume(node)));
            self.clients.excuse(node, time, self.world.now());
        }
    }

    fn stall(&mut self, node: usize) {
        let one_in = 20 + self.dice.below(200);
        let max = Duration::from_millis(1 + self.dice.below(80));
        self.world.set_stalls(node, one_in, max);
        self.world.set_mail(node, 1 + one_in / 8, max);
        self.plan_undo(2_000, Undo::Stall(node));
    }

    fn partition(&mut self) {
        let nodes = self.nodes.len();
        let first = self.dice.index(nodes);
        let mut sides = (vec![first], Vec::new());
        if self.dice.one_in(4) {
            // Only two hosts lose contact, and all others still reach both.
            sides.1.push(self.other(first));
        } else {
            for node in (0..nodes).filter(|node| *node != first) {
                let side = if self.dice.one_in(3) {
                    &mut sides.0
                } else {
                    &mut sides.1
                };
                side.push(node);
            }
        }
        let is_one_way = self.dice.one_in(3);
        for &a in &sides.0 {
            for &b in &sides.1 {
                if is_one_way {
                    self.world.cut_one_way(a, b);
                } else {
                    self.world.partition(a, b);
                }
            }
        }
        let (a, b) = sides;
        let most_ms = if self.dice.one_in(4) { 14_000 } else { 4_000 };
        self.plan_undo(most_ms, Undo::Partition(a, b));
    }

    fn slow_path(&mut self, node: usize) {
        let other = self.other(node);
        let mut path = self.swarm.setup.path;
        path.slow_one_in = 1 + self.dice.below(10);
        path.slow_max = Duration::from_millis(10 + self.dice.below(1_500));
        path.duplicate_one_in = 2 + self.dice.below(10);
        if self.dice.one_in(3) {
            // A write arrives just after its gateway has given it up.
            path.delay_min = Duration::from_millis(750 + self.dice.below(SKEW_MS_MAX));
            path.delay_max = path.delay_min;
        }
        self.world.set_path(node, other, path);
        self.world.set_path(other, node, path);
        self.plan_undo(3_000, Undo::Path(node, other));
    }

    /// Lets the clocks of a third of the seeds differ from the start, as far as the promises allow.
    pub(super) fn skew_clocks(&mut self) {
        if self.has_bounded_skew() {
            (0..self.nodes.len()).for_each(|node| self.set_clock(node));
        }
    }

    const fn has_bounded_skew(&self) -> bool {
        self.swarm.setup.seed % 3 == 1
    }

    fn set_clock(&mut self, node: usize) {
        let (ahead_ms, drift_ppm) = if self.has_bounded_skew() {
            let behind_ms = [0, self.dice.below(SKEW_MS_MAX), SKEW_MS_MAX][self.dice.index(3)];
            (-behind_ms.cast_signed(), 0)
        } else {
            let most_ms: u64 = [400, 3_000, 20_000][self.dice.index(3)];
            let ahead_ms = self.dice.below(2 * most_ms).cast_signed() - most_ms.cast_signed();
            (ahead_ms, self.dice.below(400).cast_signed() - 200)
        };
        let before_ms = self.world.clocks(node).wall_ms;
        self.world.set_clock(node, ahead_ms, drift_ppm);
        self.note_jump(node, before_ms);
    }

    /// Tells the judges that the wall clock of a host has just left this reading.
    fn note_jump(&mut self, node: usize, before_ms: u64) {
        self.promises.note_clock(self.world.ahead_ms(node));
        let after_ms = self.world.clocks(node).wall_ms;
        self.history
            .jump(node, self.world.now(), before_ms, after_ms);
    }

    fn spoil_disk(&mut self, act: Act, node: usize) {
        let mut mood = self.world.disk(node);
        let most = if self.dice.one_in(2) { 6 } else { 60 };
        let rate = 1 + self.dice.below(most);
        match act {
            Act::DiskErrors => mood.error_one_in = rate,
            Act::ShortWrites => mood.short_one_in = rate,
            Act::Interrupts => mood.interrupted_one_in = rate,
            Act::FillDisk => mood.is_full = true,
            Act::FlippedReads if self.world.state(node) == NodeState::Recovering => return,
            Act::FlippedReads => mood.flipped_one_in = rate,
            _ => {
                mood.slow_one_in = rate;
                mood.slow_max = Duration::from_millis(20 + self.dice.below(1_000));
            }
        }
        self.world.set_disk(node, mood);
        if act != Act::SlowDisk {
            self.nodes[node].had_disk_faults = true;
            self.nodes[node].lost_weakly = true;
        }
        self.plan_undo(2_000, Undo::Disk(node));
    }

    /// Lets the disks of one host hang, or those of all. Each host gets them back at its own time.
    fn stick_disks(&mut self, node: usize) {
        let nodes = match self.dice.one_in(4) {
            true => 0..self.nodes.len(),
            false => node..node + 1,
        };
        for node in nodes {
            let mut mood = self.world.disk(node);
            mood.is_stuck = true;
            self.world.set_disk(node, mood);
            self.plan_undo(10_000, Undo::Disk(node));
        }
    }

    /// Ends a fault.
    pub(super) fn undo(&mut self, undo: Undo) {
        match undo {
            Undo::Resume(node) => {
                let before_ms = self.world.clocks(node).wall_ms;
                self.world.resume(node);
                if self.world.clocks(node).wall_ms != before_ms {
                    self.note_jump(node, before_ms);
                }
                self.world.resume_threads(node);
            }
            Undo::Stall(node) => {
                self.world.set_stalls(node, 0, Duration::ZERO);
                self.world.set_mail(node, 0, Duration::ZERO);
            }
            Undo::Partition(one, other) => {
                for a in one {
                    other.iter().for_each(|b| self.world.heal(a, *b));
                }
            }
            Undo::Dials(node) => self.world.refuse_dials(node, false),
            Undo::Path(a, b) => {
                let path = self.swarm.setup.path;
                self.world.set_path(a, b, path);
                self.world.set_path(b, a, path);
            }
            Undo::Disk(node) => self.mend(node),
            Undo::Memory(node) => self.world.fill_memory(node, false),
            Undo::OneWayLinks(node) => self.world.close_to(node, Vec::new()),
        }
    }

    /// Ends the faults of a host's disks. A log that has failed accepts writes again only after a
    /// restart: in half of the cases the node is restarted now.
    pub(super) fn mend(&mut self, node: usize) {
        let usual = self.swarm.setup.disk;
        self.world.set_disk(node, usual);
        if self.is_poisoned(node) && self.dice.one_in(2) {
            self.kill(node);
        }
    }

    /// Ends all faults and resumes all processes.
    pub(super) fn undo_all(&mut self) {
        let path = self.swarm.setup.path;
        self.world.heal_all();
        for node in 0..self.nodes.len() {
            self.world.set_disk(node, self.swarm.setup.disk);
            self.undo(Undo::Resume(node));
            self.undo(Undo::Stall(node));
            self.undo(Undo::Dials(node));
            self.undo(Undo::Memory(node));
            self.undo(Undo::OneWayLinks(node));
            for other in 0..self.nodes.len() {
                self.world.set_path(node, other, path);
            }
        }
    }

    /// Plans the end of a fault and returns the milliseconds until then.
    fn plan_undo(&mut self, most_ms: u64, undo: Undo) -> u64 {
        let time_ms = 50 + self.dice.below(most_ms);
        self.plan(Duration::from_millis(time_ms), Todo::Undo(undo));
        time_ms
    }

    /// A random other host; `node` itself when it is the only one.
    fn other(&mut self, node: usize) -> usize {
        let nodes = self.nodes.len();
        let step = 1 + self.dice.index(nodes.saturating_sub(1));
        (node + step) % nodes
    }
}
