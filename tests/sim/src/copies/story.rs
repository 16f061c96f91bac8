//! Plays a scripted story, and checks after each step what clients can notice.

use std::time::Duration;

use proto::doubt::DoubtRules;
use proto::message::copies::Request;

use super::cast::Cast;
use super::plan::Step::{Free, Heal, Start, Write};
use super::plan::{self, Budget, Plan, RANKS, REFUSE, Reads, Step};
use super::world::{Content, Number, World};
use super::{history, promises, rounds};

/// The error names the broken promise.
pub type Outcome = Result<(), String>;

/// A ring at rest that has had one write.
pub(super) struct Story {
    pub(super) cast: Cast,
    pub(super) world: World,
}

impl Story {
    pub(super) fn new(
        hosts: Number,
        copies: usize,
        joiners: &'static [Number],
        rules: DoubtRules,
    ) -> Self {
        Self::begin(hosts, copies, joiners, rules, None)
    }

    /// Three hosts with ranks.
    pub(super) fn ranked() -> Self {
        Self::begin(3, 3, &[], REFUSE, Some(Reads::Confirmed))
    }

    /// Three hosts with ranks, and a fourth one if it joins.
    pub(super) fn reading(reads: Reads, joiners: &'static [Number]) -> Self {
        Self::begin(3 + joiners.len(), 3, joiners, REFUSE, Some(reads))
    }

    fn begin(
        hosts: Number,
        copies: usize,
        joiners: &'static [Number],
        rules: DoubtRules,
        reads: Option<Reads>,
    ) -> Self {
        let ranks = reads.map(|_| RANKS);
        let cuts = if rules.needs_majority { 9 } else { 0 };
        let left = Budget {
            writes: 9,
            crashes: 9,
            joins: 9,
            fills: 9,
            ticks: 9,
            cuts,
            reads: 99,
            skips: if ranks.is_some() { 9 } else { 0 },
            stalls: if ranks.is_some() { 9 } else { 0 },
            wipes: u8::from(ranks.is_some()),
            ..Budget::default()
        };
        let plan = Plan {
            hosts,
            joiners,
            copies,
            write_quorum: copies.min(2),
            lives_ms: [0; 3],
            start: plan::Start::Quiet,
            left,
            memberships: Some(rules),
            ranks,
        };
        let cast = Cast::with_reads(plan, reads.unwrap_or(Reads::Confirmed));
        Self {
            world: cast.start(),
            cast,
        }
    }

    pub(super) fn take(&mut self, steps: &[Step]) -> Outcome {
        steps.iter().try_for_each(|step| {
            self.cast.apply(&mut self.world, *step);
            match self.cast.plan.ranks {
                Some(_) => history::holds(&self.cast, &self.world),
                None => promises::hold(&self.cast, &self.world),
            }
        })
    }

    /// Lets those messages, disk writes and news take their course that `may_happen`.
    pub(super) fn run(&mut self, may_happen: impl Fn(&Self, Step) -> bool) -> Outcome {
        let is_next = |it: &Self, step| {
            !matches!(step, Start(_) | Heal(..) | Free(_)) && may_happen(it, step)
        };
        while let Some(step) = self
            .cast
            .healing(&self.world)
            .into_iter()
            .find(|step| is_next(self, *step))
        {
            self.take(&[step])?;
        }
        Ok(())
    }

    pub(super) fn run_until(&mut self, is_reached: impl Fn(&Self) -> bool) -> Outcome {
        self.run(|it, _| !is_reached(it))?;
        assert!(is_reached(self), "the story has taken another course");
        Ok(())
    }

    /// Lets so many seconds pass.
    pub(super) fn pass(&mut self, seconds: u64) -> Outcome {
        self.pass_with(seconds, &[], |_| false)
    }

    /// Lets time pass until something is reached. The `held` steps do not happen meanwhile.
    pub(super) fn wait(&mut self, held: &[Step], is_reached: impl Fn(&Self) -> bool) -> Outcome {
        self.pass_with(10, held, &is_reached)?;
        assert!(is_reached(self), "the story has taken another course");
        Ok(())
    }

    fn pass_with(
        &mut self,
        seconds: u64,
        held: &[Step],
        is_reached: impl Fn(&Self) -> bool,
    ) -> Outcome {
        let may_happen = |it: &Self, step| !held.contains(&step) && !is_reached(it);
        let step_ms = if self.cast.has_leases() { 1 } else { 50 };
        let step = Duration::from_millis(step_ms);
        for _ in 0..seconds * 1_000 / step_ms {
            for number in 0..self.world.hosts.len() {
                self.run(may_happen)?;
                if is_reached(self) {
                    return Ok(());
                }
                match self.cast.has_leases() {
                    true => rounds::pass(&mut self.world, step / self.cast.plan.hosts as u32),
                    false => self.world.hosts[number].clock += step,
                }
                if !held.contains(&Step::Tick(number))
                    && self
                        .world
                        .timer(number)
                        .is_some_and(|due| due <= self.world.hosts[number].clock)
                {
                    self.cast.tick(&mut self.world, number);
                }
            }
        }
        self.run(may_happen)
    }

    pub(super) fn try_write(&mut self, number: Number) -> Outcome {
        if self.serves(number) {
            self.take(&[Write(number)])?;
        }
        self.run(|_, _| true)
    }

    pub(super) fn write(&mut self, number: Number) -> Outcome {
        assert!(self.serves(number), "{number} does not serve");
        self.try_write(number)?;
        assert!(
            self.world
                .writes
                .last()
                .is_some_and(|it| it.hosts.is_some()),
            "the write has no answer"
        );
        Ok(())
    }

    pub(super) fn expect_doubt(&mut self, number: Number) -> Outcome {
        self.pass(3)?;
        assert!(
            self.world.hosts[number]
                .machine
                .is_in_doubt(|| self.cast.slot)
        );
        Ok(())
    }

    pub(super) fn expect_service(&mut self, number: Number) -> Outcome {
        self.pass(3)?;
        self.serves(number)
            .then_some(())
            .ok_or_else(|| format!("the slot needs an operator: {number} does not serve"))
    }

    pub(super) fn serves(&self, number: Number) -> bool {
        self.world.hosts[number].machine.is_serving(self.cast.slot)
    }

    pub(super) fn is_claiming(&self, number: Number) -> bool {
        let links = self
            .world
            .links
            .iter()
            .filter(|((from, _), _)| *from == number);
        links.flat_map(|(_, packets)| packets).any(|it| matches!(&it.content, Content::Request(it) if matches!(**it, Request::Claim { .. })))
    }

    /// The group of the membership on a host's disk.
    pub(super) fn group(&self, number: Number) -> Vec<Number> {
        let memberships = self.world.hosts[number]
            .log
            .durable_hard_state()
            .membership
            .iter();
        let mut group: Vec<_> = memberships
            .flat_map(|membership| membership.group.iter())
            .map(|name| self.cast.number(name))
            .collect();
        group.sort_unstable();
        group
    }
}
