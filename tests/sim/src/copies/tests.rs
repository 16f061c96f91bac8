//! Small explorations, and random walks with faults.

use harness::rounds::sweep;
use replication::Copies as _;

use super::cast::Cast;
use super::explore::{Explored, Scope, all};
use super::judge::holds;
use super::plan::Step::{Crash, Deliver, Learn, Notice, Start, Sync, Tick};
use super::plan::{self, Budget, Plan, Step};
use super::search::{trial, trial_with_memberships, trial_with_ranks};
use super::shortcuts::is_comparing;
use super::story::Story;
use super::triples::{Event, Triple};
use super::world::{Content, Number, World};

#[test]
fn a_write_reaches_all_copies_in_every_order_of_messages() {
    let plan = Plan {
        hosts: 3,
        joiners: &[],
        copies: 3,
        write_quorum: 2,
        lives_ms: [0; 3],
        memberships: None,
        ranks: None,
        start: plan::Start::Fresh,
        left: Budget {
            writes: 1,
            ..Budget::default()
        },
    };
    let explored = explore(plan, 20_000, true);
    assert!(
        explored.is_complete && explored.states > 100,
        "{explored:?}"
    );
}

#[test]
fn a_repeated_write_keeps_its_promise_in_the_first_orders_of_messages() {
    for triple in repeated_writes() {
        let explored = explore(triple.plan(0), 2_000, true);
        assert!(explored.healed > 0, "{triple}: {explored:?}");
    }
}

#[test]
#[ignore = "long: many states"]
fn a_repeated_write_keeps_its_promise_in_every_order_of_messages() {
    for triple in repeated_writes() {
        let explored = explore(triple.plan(0), 100_000, true);
        assert!(explored.is_complete, "{triple}: {explored:?}");
    }
}

#[test]
#[ignore = "long: many runs"]
fn the_first_states_of_all_triples_of_events_break_no_promise() {
    for triple in Triple::all() {
        let explored = explore(triple.plan(1), 1_000, false);
        assert!(explored.healed > 0, "{triple}: {explored:?}");
    }
}

#[test]
fn random_walks_with_all_kinds_of_faults_lose_nothing() {
    for seed in 0..sweep(500, 5_000) {
        if let Err(found) = trial(seed) {
            panic!("seed {seed}: {found:?}");
        }
    }
}

#[test]
fn random_walks_keep_the_promises_of_known_slots() {
    for seed in 0..sweep(500, 5_000) {
        if let Err(found) = trial_with_memberships(seed) {
            panic!("seed {seed}: {found:?}");
        }
    }
}

#[test]
fn each_rule_of_known_slots_prevents_its_counter_example() {
    for (bug, case) in super::cases::CASES {
        assert_eq!(case(), Ok(()), "{bug:?}");
    }
}

#[test]
fn random_walks_with_ranks_show_one_history() {
    for seed in 0..sweep(200, 1_000) {
        if let Err(found) = trial_with_ranks(seed) {
            panic!("seed {seed}: {found:?}");
        }
    }
}

#[test]
fn a_transaction_and_a_read_show_one_history_in_the_first_orders_of_a_crash() {
    let triple = Triple([Event::Write, Event::Retry, Event::Crash]);
    let explored = explore(triple.ranked_plan(0), 1_000, false);
    assert!(explored.healed > 0, "{explored:?}");
}

#[test]
fn each_rule_of_ranks_and_reads_prevents_its_counter_example() {
    for (shortcut, story) in super::shortcuts::STORIES
        .into_iter()
        .chain(super::read_stories::STORIES)
    {
        assert_eq!(story(), Ok(()), "{shortcut:?}");
    }
}

/// Regression: the write was answered with hosts 0 and 3. Host 1 counted as in sync although it had
/// not confirmed the write, so host 3 was told to drop its copy.
#[test]
fn a_copy_stays_until_all_holders_have_confirmed_the_last_write() {
    let mut script = Script::new(Plan {
        hosts: 4,
        joiners: &[2],
        copies: 3,
        ..Triple([Event::Retry, Event::Join, Event::Crash]).plan(8)
    });
    script.take(&[Sync(0), Deliver(0, 3), Sync(3), Deliver(3, 0), Start(2)]);
    script.take(&[Learn(2, 2), Learn(3, 2), Learn(1, 2), Learn(0, 2)]);
    script.exchange(0, 2);
    script.take(&[Sync(2), Deliver(2, 0)]);
    script.exchange(3, 0);
    let offer = |script: &mut Script| {
        for _ in 0..4 {
            script.take(&[Tick(3)]);
            script.exchange(3, 0);
        }
    };
    offer(&mut script);
    assert!(script.has_copy(3));
    script.take(&[Deliver(0, 1), Sync(1)]);
    script.exchange(0, 1);
    offer(&mut script);
    assert!(!script.has_copy(3));
}

/// Regression: host 2 offered its copy while a write was on its way to its disk. The serving host
/// knew all the other records, and let it drop the copy together with that write.
#[test]
fn a_copy_stays_if_it_had_records_on_their_way_to_the_disk_when_it_was_offered() {
    let mut plan = Triple([Event::Retry, Event::Join, Event::Crash]).plan(9);
    // With more crashes than the promise allows, timers may run out while a disk is busy.
    (plan.joiners, plan.left.crashes) = (&[1], 2);
    let mut script = Script::new(plan);
    script.take(&[Deliver(0, 2), Crash(0), Notice(2, 0), Start(0), Start(1)]);
    script.take(&[Learn(1, 1), Learn(2, 1), Learn(0, 1), Learn(0, 0)]);
    script.take(&[Deliver(0, 2), Learn(2, 0)]);
    script.exchange(0, 1);
    // Host 0 gives up waiting for the disk of host 2, and serves.
    while !script.world.hosts[0].machine.is_serving(script.cast.slot) {
        script.take(&[Tick(0)]);
    }
    script.exchange(0, 1);
    script.take(&[Sync(1), Deliver(1, 0), Sync(2)]);
    script.exchange(0, 2);
    assert!(script.has_copy(2));
}

/// Regression: host 0 answered each refusal of a probe with new probes, until its time to drain ended.
#[test]
fn a_refused_probe_is_not_sent_again() {
    let mut story = Story::ranked();
    // Host 2 has answered a later claim, and host 0 has not heard of it.
    let log = &mut story.world.hosts[2].log;
    let mut hard_state = log.hard_state(story.cast.slot).clone();
    hard_state.term.counter += 1;
    hard_state.term.tie += 1;
    log.set_hard_state(story.cast.slot, hard_state);
    let is_probing = |it: &Story| {
        let mut packets = it.world.links.get(&(0, 2)).into_iter().flatten();
        packets.any(|it| matches!(it.content, Content::Probes(_)))
    };
    story.take(&[Step::Read(0)]).unwrap();
    // The answer of host 2 lacks the slot, so host 0 asks it for the term.
    story.wait(&[Deliver(0, 1)], is_probing).unwrap();
    story.run(|_, step| step == Deliver(0, 2)).unwrap();
    story.run(|_, step| step == Deliver(2, 0)).unwrap();
    assert!(!story.serves(0) && !is_probing(&story));
}

/// Regression: host 1 held its requests for a `reach_timeout`, although host 0 had said that it would not claim.
#[test]
fn an_owner_serves_again_at_once_when_its_successor_declines() {
    let mut story = Story::reading(plan::Reads::Confirmed, &[0]);
    story.take(&[Start(0)]).unwrap();
    story.run_until(|it| !it.serves(1)).unwrap();
    // Host 0 finds its disk full before it hears that it may claim.
    story.take(&[Step::Stall(0), Sync(0)]).unwrap();
    story.run(|_, _| true).unwrap();
    assert!(story.serves(1) && !story.serves(0));
}

/// Regression: a copy that was out of sync became partial for a write that its log then refused.
#[test]
fn a_copy_stays_whole_if_its_log_refuses_a_write() {
    let is_whole_after = |faults: &[Step]| {
        let mut story = Story::ranked();
        let write = Step::Change(0, plan::Change::SetFirst);
        story.take(&[Crash(1), write]).unwrap();
        story.run(|_, _| true).unwrap();
        story.take(&[Start(1)]).unwrap();
        story.wait(&[], is_comparing).unwrap();
        story.run(|_, step| step == Deliver(0, 1)).unwrap();
        story.take(&[faults, &[write]].concat()).unwrap();
        story.run(|_, step| step == Deliver(0, 1)).unwrap();
        let rank = story.world.hosts[1].log.rank(story.cast.slot);
        rank.unwrap().is_whole()
    };
    assert!(!is_whole_after(&[]));
    assert!(is_whole_after(&[Step::Stall(1)]));
}

/// Takes given steps, and checks each state.
struct Script {
    cast: Cast,
    world: World,
}

impl Script {
    fn new(plan: Plan) -> Self {
        let cast = Cast::new(plan);
        let world = cast.start();
        Self { cast, world }
    }

    fn take(&mut self, steps: &[Step]) {
        for step in steps {
            assert!(self.cast.steps(&self.world).contains(step), "{step:?}");
            self.cast.apply(&mut self.world, *step);
            assert_eq!(holds(&self.cast, &self.world), Ok(()), "{step:?}");
        }
    }

    /// Delivers all messages between two hosts.
    fn exchange(&mut self, one: Number, other: Number) {
        let links = [Deliver(one, other), Deliver(other, one)];
        let is_between = |step: &Step| links.contains(step);
        while let Some(step) = self.cast.steps(&self.world).into_iter().find(is_between) {
            self.take(&[step]);
        }
    }

    fn has_copy(&self, number: Number) -> bool {
        self.world.hosts[number].log.held(&self.cast.key).is_some()
    }
}

fn repeated_writes() -> [Triple; 3] {
    [Event::Write, Event::Retry, Event::Leave]
        .map(|other| Triple([Event::Write, Event::Retry, other]))
}

fn explore(plan: Plan, states_max: usize, has_late_news: bool) -> Explored {
    let scope = Scope {
        states_max,
        has_late_news,
    };
    all(plan, scope).unwrap_or_else(|found| panic!("{found:#?}"))
}
