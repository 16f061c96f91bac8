//! For each rule of known slots, a story that breaks a promise without the rule. The tests run them
//! as they are, and `sim planted` runs each with the bug that removes its rule.

use std::time::Duration;

use engine::replica::DoubtRules;
use proto::message::copies::Ask;
use proto::planted::Bug;

use super::cast::Cast;
use super::plan::Step::{Crash, Cut, Deliver, Fill, Free, Heal, Notice, Start, Sync, Write};
use super::plan::{self, Budget, Plan, REFUSE, SERVE, Step};
use super::promises;
use super::world::{Content, Number, World};

/// The error names the broken promise.
pub type Outcome = Result<(), String>;

pub const CASES: [(Bug, fn() -> Outcome); 10] = [
    (Bug::TermNotLogged, a_forgotten_claim_wins_no_tie),
    (Bug::MarkDropped, a_released_host_points_to_the_new_group),
    (Bug::HalfAtOnce, a_majority_waits_for_the_last_host_to_stop),
    (Bug::HalfNever, half_of_a_group_serves_after_the_wait),
    (Bug::ServesBeforeMark, a_claimant_waits_for_its_first_mark),
    (Bug::AbsentForgotten, a_first_mark_names_the_absent_hosts),
    (Bug::NoDismiss, a_removed_host_is_not_live),
    (Bug::RefusalCostsMark, full_hosts_keep_their_marks),
    (Bug::ChangeUnconfirmed, a_change_waits_for_a_majority),
    (
        Bug::StampsUnbounded,
        a_host_that_is_cut_off_stamps_below_its_successor,
    ),
];

fn a_forgotten_claim_wins_no_tie() -> Outcome {
    let mut story = Story::new(3, 1, &[0, 1], SERVE);
    story.take(&[Start(0)])?;
    story.run_until(|it| it.group(0) == [0, 2])?;
    story.take(&[Crash(0), Start(1), Crash(2), Start(2)])?;
    story.pass(3)?;
    story.write(1)?;
    story.take(&[Crash(1), Start(0)])?;
    story.expect_doubt(0)
}

fn a_released_host_points_to_the_new_group() -> Outcome {
    let mut story = Story::new(4, 2, &[0, 1], SERVE);
    story.take(&[Crash(3), Start(0), Start(1)])?;
    story.pass(300)?;
    story.write(0)?;
    story.take(&[Crash(0), Crash(1), Crash(2), Start(2), Start(3)])?;
    story.expect_doubt(2)
}

fn a_majority_waits_for_the_last_host_to_stop() -> Outcome {
    let mut story = Story::new(3, 3, &[], DoubtRules::standard(true));
    story.take(&[Crash(1), Crash(2)])?;
    story.write(0)?;
    story.take(&[Crash(0), Start(1), Start(2)])?;
    story.expect_doubt(1)?;
    story.take(&[Start(0)])?;
    story.expect_service(0)
}

fn half_of_a_group_serves_after_the_wait() -> Outcome {
    let mut story = Story::new(3, 3, &[], DoubtRules::standard(true));
    story.take(&[Crash(0), Crash(1), Crash(2), Start(1)])?;
    // The wait begins only with the second host.
    story.pass(70)?;
    story.take(&[Start(2)])?;
    story.pass(50)?;
    story.expect_doubt(1)?;
    story.pass(10)?;
    story.expect_service(1)
}

fn a_claimant_waits_for_its_first_mark() -> Outcome {
    let mut story = Story::new(2, 1, &[0], SERVE);
    story.take(&[Start(0)])?;
    story.run_until(|it| it.group(0) == [0, 1])?;
    story.take(&[Crash(1)])?;
    story.try_write(0)?;
    story.take(&[Crash(0), Start(1), Notice(1, 0)])?;
    story.expect_service(1)
}

fn a_first_mark_names_the_absent_hosts() -> Outcome {
    let mut story = Story::new(3, 2, &[0], SERVE);
    story.take(&[Start(0)])?;
    story.run_until(|it| it.is_claiming(0))?;
    story.run(|_, step| matches!(step, Deliver(0, 2) | Deliver(2, 0) | Sync(2)))?;
    story.take(&[Crash(2), Notice(1, 2), Write(1), Sync(1), Crash(1)])?;
    story.pass(1)?;
    story.take(&[Start(2)])?;
    story.expect_doubt(0)
}

fn a_removed_host_is_not_live() -> Outcome {
    let mut story = Story::new(2, 1, &[0], SERVE);
    story.take(&[Start(0)])?;
    story.run_until(|it| it.group(0) == [0])?;
    story.take(&[Crash(0), Notice(1, 0)])?;
    story.pass(3)?;
    story.try_write(1)?;
    story.take(&[Crash(1), Start(0)])?;
    story.expect_service(0)
}

fn full_hosts_keep_their_marks() -> Outcome {
    let mut story = Story::new(3, 3, &[], REFUSE);
    story.take(&[Fill(1), Fill(2)])?;
    story.try_write(0)?;
    story.take(&[Crash(0)])?;
    story.expect_service(1)
}

fn a_change_waits_for_a_majority() -> Outcome {
    let mut story = Story::new(3, 3, &[], REFUSE);
    story.take(&[Cut(0, 1), Crash(0), Notice(2, 0)])?;
    let before = story.world.hosts[1].log.durable_standing().mark.clone();
    story.run_until(|it| it.world.hosts[1].log.durable_standing().mark > before)?;
    story.take(&[Cut(1, 2), Notice(2, 1)])?;
    story.pass(1)?;
    story.try_write(1)?;
    story.take(&[Start(0)])?;
    story.pass(3)?;
    story.write(0)
}

fn a_host_that_is_cut_off_stamps_below_its_successor() -> Outcome {
    let mut story = Story::new(3, 3, &[], REFUSE);
    story.take(&[Cut(0, 1), Cut(0, 2), Notice(2, 0), Notice(1, 0)])?;
    let is_elsewhere = |_: &Story, step| !matches!(step, Notice(0, _));
    story.run(is_elsewhere)?;
    story.take(&[Write(1)])?;
    story.run(is_elsewhere)?;
    // The wall clocks pass the head start of host 1.
    story.world.left.ticks -= 2;
    story.take(&[Write(0)])
}

/// A ring at rest with one value. The promises are checked after each step.
struct Story {
    cast: Cast,
    world: World,
}

impl Story {
    fn new(hosts: Number, copies: usize, joiners: &'static [Number], rules: DoubtRules) -> Self {
        let cuts = if rules.needs_majority { 9 } else { 0 };
        let left = Budget {
            writes: 9,
            crashes: 9,
            joins: 9,
            fills: 9,
            ticks: 9,
            cuts,
            ..Budget::default()
        };
        let cast = Cast::new(Plan {
            hosts,
            joiners,
            copies,
            write_quorum: copies.min(2),
            lives_ms: [0; 3],
            start: plan::Start::Quiet,
            left,
            marks: Some(rules),
        });
        Self {
            world: cast.start(),
            cast,
        }
    }

    fn take(&mut self, steps: &[Step]) -> Outcome {
        steps.iter().try_for_each(|step| {
            self.cast.apply(&mut self.world, *step);
            promises::hold(&self.cast, &self.world)
        })
    }

    /// Lets those messages, disk writes and news take their course that `may_happen`.
    fn run(&mut self, may_happen: impl Fn(&Self, Step) -> bool) -> Outcome {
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

    fn run_until(&mut self, is_reached: impl Fn(&Self) -> bool) -> Outcome {
        self.run(|it, _| !is_reached(it))?;
        assert!(is_reached(self), "the story has taken another course");
        Ok(())
    }

    /// Lets so many seconds pass.
    fn pass(&mut self, seconds: u64) -> Outcome {
        for _ in 0..seconds * 20 {
            for number in 0..self.world.hosts.len() {
                self.run(|_, _| true)?;
                self.world.hosts[number].clock += Duration::from_millis(50);
                if self
                    .world
                    .timer(number)
                    .is_some_and(|due| due <= self.world.hosts[number].clock)
                {
                    self.cast.tick(&mut self.world, number);
                }
            }
        }
        self.run(|_, _| true)
    }

    fn try_write(&mut self, number: Number) -> Outcome {
        if self.serves(number) {
            self.take(&[Write(number)])?;
        }
        self.run(|_, _| true)
    }

    fn write(&mut self, number: Number) -> Outcome {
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

    fn expect_doubt(&mut self, number: Number) -> Outcome {
        self.pass(3)?;
        assert!(
            self.world.hosts[number]
                .machine
                .is_in_doubt(|| self.cast.slot)
        );
        Ok(())
    }

    fn expect_service(&mut self, number: Number) -> Outcome {
        self.pass(3)?;
        self.serves(number)
            .then_some(())
            .ok_or_else(|| format!("the slot needs an operator: {number} does not serve"))
    }

    fn serves(&self, number: Number) -> bool {
        self.world.hosts[number].machine.is_serving(self.cast.slot)
    }

    fn is_claiming(&self, number: Number) -> bool {
        let links = self
            .world
            .links
            .iter()
            .filter(|((from, _), _)| *from == number);
        links.flat_map(|(_, packets)| packets).any(|it| matches!(&it.content, Content::Ask(ask) if matches!(ask.bare(), Ask::Claim { .. })))
    }

    /// The group of the mark on a host's disk.
    fn group(&self, number: Number) -> Vec<Number> {
        let marks = self.world.hosts[number].log.durable_standing().mark.iter();
        let mut group: Vec<_> = marks
            .flat_map(|mark| mark.group.iter())
            .map(|name| self.cast.number(name))
            .collect();
        group.sort_unstable();
        group
    }
}
