//! The events that are possible in a state.

use replication::Copies as _;

use super::cast::Cast;
use super::plan::Step;
use super::world::{Packet, World};
use super::{promises, ranked};

impl Cast {
    /// Everything that can happen next.
    #[must_use]
    pub fn steps(&self, world: &World) -> Vec<Step> {
        let mut steps = Vec::new();
        for (&(from, to), packets) in world.links.iter() {
            let first = packets.front();
            let may_come = |it: &Packet| it.is_late || !world.hosts[to].broken[from];
            if !world.hosts[to].is_asleep && first.is_some_and(may_come) {
                steps.push(Step::Deliver(from, to));
            }
        }
        let left = &world.left;
        for (number, host) in world.hosts.iter().enumerate() {
            if !host.is_up {
                if host.is_member || left.joins > 0 && world.may_join(number) {
                    steps.push(Step::Start(number));
                }
                continue;
            }
            if host.is_asleep {
                steps.push(Step::Wake(number));
                continue;
            }
            if host.is_new {
                steps.push(Step::Learn(number, number));
            }
            if host.log.is_busy() {
                steps.push(Step::Sync(number));
            }
            let is_strict = self.is_calm() || self.has_one_cut() || promises::is_uncut(&self.plan);
            let may_tick = !is_strict || world.is_at_rest(number);
            if left.ticks > 0 && may_tick && host.machine.poll_timeout().is_some() {
                steps.push(Step::Tick(number));
            }
            if host.log.is_full || host.log.is_stuck() {
                steps.push(Step::Free(number));
            } else if left.fills > 0 {
                steps.push(Step::Fill(number));
            }
            if let Some(ranks) = self.plan.ranks {
                ranked::list(self, ranks, world, number, &mut steps);
            } else if host.machine.is_serving(self.slot)
                && host.machine.may_write(|| self.slot)
                && !host.log.is_full
            {
                if left.writes > 0 {
                    steps.push(Step::Write(number));
                }
                if left.retries > 0 {
                    let unanswered = world.unanswered().into_iter();
                    steps.extend(unanswered.map(|write| Step::Retry(number, write)));
                }
            }
            if left.crashes > 0 {
                steps.push(Step::Crash(number));
            }
            if left.crashes > 0 && left.wipes > 0 {
                steps.push(Step::Wipe(number));
            }
            if left.sleeps > 0 {
                steps.push(Step::Sleep(number));
            }
            if left.leaves > 0 && !host.is_leaving {
                steps.push(Step::Leave(number));
            }
            for other in 0..world.hosts.len() {
                if host.broken[other] {
                    steps.push(Step::Notice(number, other));
                } else if world.may_learn(number, other) {
                    steps.push(Step::Learn(number, other));
                } else if host.view[other] && other != number && world.has_left(other, number) {
                    steps.push(Step::Forget(number, other));
                }
                if other > number && world.cuts.contains(&(number, other)) {
                    steps.push(Step::Heal(number, other));
                } else if other > number && left.cuts > 0 && world.reaches(number, other) {
                    steps.push(Step::Cut(number, other));
                }
            }
        }
        steps
    }

    /// The possible events that are neither faults, nor done by clients, nor timers that run out.
    #[must_use]
    pub fn healing(&self, world: &World) -> Vec<Step> {
        let mut steps = self.steps(world);
        steps.retain(|step| match step {
            Step::Deliver(..)
            | Step::Sync(_)
            | Step::Notice(..)
            | Step::Learn(..)
            | Step::Forget(..)
            | Step::Free(_)
            | Step::Wake(_)
            | Step::Upgrade(_)
            | Step::Heal(..) => true,
            Step::Start(number) => world.hosts[*number].is_member,
            _ => false,
        });
        steps
    }

    /// Whether at most as many hosts can be away at a time as the promise allows.
    #[must_use]
    pub(crate) fn is_calm(&self) -> bool {
        let left = self.plan.left;
        let away = usize::from(left.crashes + left.sleeps);
        // A new host cannot ask for the records if all others have left or are down.
        let members = self.plan.hosts - self.plan.joiners.len();
        let is_deserted = left.joins > 0
            && away > 0
            && away + usize::from(left.leaves) >= members
            && left.leaves > 0;
        !is_deserted
            && away < self.plan.write_quorum
            && left.wipes + left.fills == 0
            && left.cuts + left.skips + left.stalls == 0
    }

    /// Whether one link may break, and no host can be away.
    #[must_use]
    pub(crate) fn has_one_cut(&self) -> bool {
        let left = self.plan.left;
        left.cuts == 1 && left.crashes + left.sleeps + left.leaves == 0
    }
}
