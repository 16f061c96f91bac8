//! Production nodes under churn. A host has one or two shards. Lookups of the first shard are retried
//! until they succeed or reach their time limit; lookups of the second shard get one attempt. Both
//! shards route by the same view and meet the same crashes.

use std::time::Duration;

use harness::random::Dice;
use proto::message::LookupMode;

use super::{Costs, Figures, LOOKUPS_PER_SECOND, PATIENCE, Setting};
use crate::ring_net::{Ended, Plan, Queue, RingNet, Traffic, Variant, exponential};

/// Runs a ring under `setting`. Returns the figures with retry, those without, and the traffic of a
/// node.
pub(crate) fn run(
    setting: &Setting,
    plan: Plan,
    mode: LookupMode,
    warm_up: Duration,
    progress: &mut dyn FnMut(u64),
) -> ([Figures; 2], Costs) {
    let mut churned = Churned::new(setting, plan, Variant::PRODUCTION);
    churned.run(warm_up);
    let began = churned.net.now();
    let figures = churned.measure(mode, LOOKUPS_PER_SECOND, progress);
    let span = churned.net.now() - began;
    let costs = churned.costs(setting, span, figures[0].lookups + figures[1].lookups);
    (figures, costs)
}

/// A ring whose members crash and are replaced.
pub(crate) struct Churned {
    pub(crate) net: RingNet,
    setting: Setting,
    shards: u8,
    /// The mode of the lookups, and their number in a second on each shard.
    load: (LookupMode, f64),
    dice: Dice,
    ends: Queue<u32>,
    next_lookup: Duration,
}

impl Churned {
    pub(crate) fn new(setting: &Setting, plan: Plan, variant: Variant) -> Self {
        let shards = plan.retries.len() as u8;
        let net = RingNet::placed_with(plan, variant, setting.nodes);
        let mut dice = Dice::new(!setting.seed);
        let mut ends = Queue::new();
        for host in 0..setting.nodes {
            ends.push(net.now() + setting.sessions.rest(&mut dice), host);
        }
        Self {
            net,
            setting: *setting,
            shards,
            load: (LookupMode::Recursive, 0.0),
            dice,
            ends,
            next_lookup: Duration::MAX,
        }
    }

    /// Makes the lookups of the setting, and counts the traffic anew. Returns the figures of each shard.
    pub(crate) fn measure(
        &mut self,
        mode: LookupMode,
        per_second: f64,
        progress: &mut dyn FnMut(u64),
    ) -> [Figures; 2] {
        self.net.count_anew();
        let mut figures = [Figures::default(), Figures::default()];
        (self.load, self.next_lookup) = ((mode, per_second), self.net.now());
        while self.next_lookup != Duration::MAX {
            let mut span = TICK;
            // The last span only lets lookups end, so that the slow ones count too.
            if figures[0].lookups >= self.setting.lookups {
                (self.next_lookup, span) = (Duration::MAX, PATIENCE);
            }
            self.run(span);
            let mut ended = 0;
            while let Some(lookup) = self.net.poll_ended() {
                ended += 1;
                count(&mut figures[usize::from(lookup.shard)], &lookup);
            }
            progress(ended);
        }
        figures
    }

    /// Lets time pass, in which members are replaced.
    pub(crate) fn run(&mut self, span: Duration) {
        let until = self.net.now() + span;
        loop {
            let end = self.ends.due().unwrap_or(Duration::MAX);
            let next = end.min(self.next_lookup);
            if next > until {
                return self.net.run_to(until);
            }
            self.net.run_to(next);
            if end <= self.next_lookup {
                self.replace();
            } else {
                self.look();
            }
        }
    }

    fn replace(&mut self) {
        if let Some((_, host)) = self.ends.pop() {
            self.net.crash(host, self.setting.notice);
            let newcomer = self.net.join();
            let stay = self.setting.sessions.draw(&mut self.dice);
            self.ends.push(self.net.now() + stay, newcomer);
        }
    }

    fn look(&mut self) {
        let pause = exponential(&mut self.dice) / self.load.1;
        self.next_lookup += Duration::from_secs_f64(pause);
        for shard in 0..self.shards {
            let target = self.net.any_position();
            if let Some(asker) = self.net.any_member() {
                self.net
                    .look_by(self.load.0, asker, shard, target, PATIENCE);
            }
        }
    }

    fn costs(&self, setting: &Setting, span: Duration, lookups: u64) -> Costs {
        let share = 1.0 / (f64::from(setting.nodes) * span.as_secs_f64());
        let upkeep = Traffic::sum(self.net.traffic().upkeep());
        let asked = Traffic::sum(self.net.traffic().lookups());
        Costs {
            messages: upkeep.messages as f64 * share,
            bytes: upkeep.bytes as f64 * share,
            lookup_bytes: asked.bytes as f64 / lookups.max(1) as f64,
        }
    }
}

pub(crate) fn count(figures: &mut Figures, ended: &Ended) {
    let route = ended.result.as_ref().map(|found| found.route);
    let (hops, timeouts) = route.map_or((0, 0), |route| (route.rpcs, route.timeouts));
    figures.add(
        route.is_ok(),
        ended.correct,
        u64::from(hops),
        u64::from(timeouts),
        ended.at - ended.began,
    );
}

/// How often ended lookups are collected.
const TICK: Duration = Duration::from_secs(1);
