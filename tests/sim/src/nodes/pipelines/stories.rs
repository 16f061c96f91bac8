//! Long pipelines in a ring of three, with one event each. The tests run the stories as they are,
//! and `sim planted` runs them with the shortcuts that break the order.
//!
//! A story is played with both settings of `minority`, and through both shards of its gateways.

use std::cell::Cell;
use std::time::Duration;

use harness::random::Dice;
use proto::key::Key;
use proto::planted::Shortcut;
use storage::shard::Phase;

use super::judge::{End, Promise, Step, judge};
use super::pipeline::{Pipeline, any_step, mostly_read};
use crate::nodes::entries::{NATIVE, is_native};
use crate::nodes::host::{Asked, Input};
use crate::nodes::net::Path;
use crate::nodes::node_events::NodeState;
use crate::nodes::setup::Setup;
use crate::nodes::world::{Connection, World};

pub const STORIES: [(Shortcut, fn() -> Outcome); 5] = [
    (Shortcut::FollowerRuns, no_write_passes_a_refused_program),
    (Shortcut::OrderByKey, no_write_passes_a_refused_program),
    (Shortcut::ReadTakesLaterValue, reads_do_not_go_back),
    (
        Shortcut::NoWaitForSlowClock,
        a_late_write_does_not_replace_the_next_one,
    ),
    (
        Shortcut::ClientMovesPastStraggler,
        a_client_does_not_move_past_its_late_write,
    ),
];

type Outcome = Result<(), String>;

/// The owner refuses programs that have had their share of time. It could run the appends between
/// them, whose key is not the one that the programs name.
fn no_write_passes_a_refused_program() -> Outcome {
    play(&[Via::Other, Via::Owner], |story| {
        let slow_down = || Input::Engine(|core, _| core.set_stopwatch(slow_stopwatch));
        story.world.tell_all(story.owner, slow_down);
        let began = story.world.now();
        let history = story.send([Step::Run, Step::Append(1)].repeat(40), 80, |_, _| {})?;
        if story.world.now() < began + 10 * PROGRAM_TIME {
            return Err("the owner has refused no program".into());
        }
        all_succeed(&history)
    })
}

/// A client mixes all kinds of reads while a rival writes their keys, without any fault.
fn reads_do_not_go_back() -> Outcome {
    play(&[Via::Other, Via::Owner], |story| {
        all_succeed(&story.read_beside_rival(|_, _| {})?)?;
        story.connection.number |= NATIVE;
        all_succeed(&story.read_beside_rival(|_, _| {})?)
    })
}

/// The same while the owner claims its slot again and again, so that reads are repeated.
#[cfg(test)]
fn repeated_reads_do_not_go_back() -> Outcome {
    (0..16_u8).try_for_each(|seed| {
        let via = [Via::Other, Via::Owner][usize::from(seed / 2 % 2)];
        let mut story = Story::new(seed.into(), via, seed % 2, true, seed & 4 != 0)?;
        story.connection.number |= NATIVE * u32::from(seed / 8);
        let owner = story.owner;
        let history = story.read_beside_rival(|world, sent| {
            if sent.is_multiple_of(24) {
                world.tell_all(owner, || Input::Engine(engine::core::Core::handle_pause));
            } else if sent % 24 == 8 {
                world.run_for(Duration::from_millis(300));
            }
        });
        let mut gets = history.map_err(|why| format!("seed {seed}: {why}"))?;
        gets.retain(|(step, _)| matches!(step, Step::Get(_)));
        all_succeed(&gets)
    })
}

/// A write is on a slow link until after its gateway has given it up, and the next one takes a tunnel. An
/// owner whose clock is behind still accepts the first write then.
fn a_late_write_does_not_replace_the_next_one() -> Outcome {
    write_behind_late_write(false)
}

/// The client sends the next write when it has heard of the timeout, and would move to another thread in between.
fn a_client_does_not_move_past_its_late_write() -> Outcome {
    write_behind_late_write(true)
}

fn write_behind_late_write(is_restless: bool) -> Outcome {
    let cases = [
        (-450, 0, 1_100),
        (-500, 0, 1_230),
        (0, 500, 1_230),
        (0, -500, 1_100),
    ];
    for (owner_ms, gateway_ms, delay_ms) in cases {
        play(&[Via::Other], |story| {
            let (world, gateway) = (&mut story.world, story.connection.node);
            world.set_clock(story.owner, owner_ms, 0);
            world.set_clock(gateway, gateway_ms, 0);
            let delay = Duration::from_millis(delay_ms);
            let slow = Path {
                delay_min: delay,
                delay_max: delay,
                ..Path::default()
            };
            world.set_path(gateway, story.owner, slow);
            story.is_restless = is_restless;
            let history = story.send(vec![Step::Put(0); 2], 1, |world, sent| {
                world.run_for(Duration::from_millis(if sent == 1 { 100 } else { 4_000 }));
            })?;
            all_succeed(&history[1..])
        })?;
    }
    Ok(())
}

/// Dependent requests of all kinds share the batches of the logs, each of which is one sync.
pub fn a_pipeline_shares_syncs() -> Outcome {
    play(&[Via::Other, Via::Owner], |story| {
        // The server waits for a plain read.
        let is_plain = |step: &Step| matches!(step, Step::Get(_));
        let steps = story
            .any_steps()
            .filter(|it| !is_plain(it))
            .take(500)
            .collect();
        let before = story.batches();
        all_succeed(&story.send(steps, 500, |_, _| {})?)?;
        let after = story.batches();
        if before.iter().zip(&after).any(|(old, new)| new - old > 50) {
            return Err(format!("the syncs grow from {before:?} to {after:?}"));
        }
        Ok(())
    })
}

/// The owner stops in order amid a pipeline, and no request fails.
pub fn a_pipeline_keeps_its_order_at_a_hand_over() -> Outcome {
    play(&[Via::Other], |story| {
        all_succeed(&story.send_across(World::leave)?)
    })
}

/// The owner is killed amid a pipeline, and the new owner serves the rest.
pub fn a_pipeline_keeps_its_order_at_a_kill() -> Outcome {
    play(&[Via::Other], |story| {
        let history = story.send_across(World::kill)?;
        if !history.iter().any(|(_, end)| *end == End::Unknown) {
            return Err("the kill has met no write".into());
        }
        all_succeed(&history[history.len() - 20..])
    })
}

/// A client moves between the shards and two spare threads after every fourth request, beside a rival.
#[cfg(test)]
fn a_moving_client_keeps_its_order() -> Outcome {
    play(&[Via::Other, Via::Owner], |story| {
        (story.is_restless, story.world.spare_threads) = (true, 2);
        all_succeed(&story.read_beside_rival(|_, _| {})?)?;
        let (world, node) = (&story.world, story.connection.node);
        let spare = world.core(node, world.setup().shards);
        let requests = spare.map_or(0, |it| {
            it.counters().mailbox_hops
                + it.counters()
                    .latencies
                    .requests()
                    .counts()
                    .iter()
                    .sum::<u64>()
        });
        match world.moves > 30 && requests > 0 {
            true => Ok(()),
            false => Err(format!(
                "{} moves, {requests} requests on a spare thread",
                world.moves
            )),
        }
    })
}

/// The owner stops in order while answers wait for room. Where the gateway inherits the slot, a granted
/// request moves to another shard, and must not hold its client's only grant there.
#[cfg(test)]
fn a_pipeline_that_waits_for_room_outlasts_a_hand_over() -> Outcome {
    (0..24_u8).try_for_each(|seed| {
        let mut story = Story::new(seed.into(), Via::Other, seed % 2, true, true)?;
        let others = usize::from(seed / 2 % 2);
        story.connection.node = (story.owner + 1 + others) % NODES;
        let history = story.send_across(World::leave);
        history
            .and_then(|it| all_succeed(&it))
            .map_err(|why| format!("seed {seed}: {why}"))?;
        let Connection { node, number, .. } = story.connection;
        let granted = story.world.room.granted_at(node, number);
        granted
            .map(drop)
            .ok_or_else(|| "no answer has waited".into())
    })
}

/// The owner claims its slot again while a granted read waits for its confirmation. That read joins its
/// line again, behind one that needs the client's only grant.
#[cfg(test)]
fn a_displaced_read_returns_its_grant() -> Outcome {
    (0..4_u8).try_for_each(|seed| {
        let mut story = Story::new(seed.into(), Via::Owner, seed % 2, true, true)?;
        let (owner, steps) = (
            story.owner,
            [vec![Step::Append(0); 60], vec![Step::Get(0); 200]],
        );
        let history = story.send(steps.concat(), 10, |world, sent| {
            if sent > 60 {
                world.run_for(Duration::from_micros(700));
                world.tell_all(owner, || Input::Engine(engine::core::Core::handle_pause));
            }
            world.run_for(Duration::from_millis(500));
        })?;
        all_succeed(&history)
    })
}

struct Story {
    world: World,
    owner: usize,
    connection: Connection,
    /// The steps that a client of the owner sends beside the next pipeline, on the same keys.
    rival_steps: Vec<Step>,
    /// Whether the client waits for the answers to each portion of its steps, and then moves to another thread.
    is_restless: bool,
    dice: Dice,
}

/// The gateway of a story.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Via {
    Owner,
    Other,
}

fn play(gateways: &[Via], story: impl Fn(&mut Story) -> Outcome) -> Outcome {
    for via in gateways {
        for (seed, (shard, refuses)) in (0..).zip([(0, true), (1, true), (0, false), (1, false)]) {
            Story::new(seed, *via, shard, refuses, false)
                .and_then(|mut it| story(&mut it))
                .map_err(|why| format!("via {via:?}, shard {shard}, refuse = {refuses}: {why}"))?;
        }
    }
    Ok(())
}

impl Story {
    /// A ring with one slot, whose gateway knows the owner.
    fn new(
        seed: u64,
        via: Via,
        shard: u8,
        needs_majority: bool,
        has_scarce_room: bool,
    ) -> Result<Self, String> {
        let (mut setup, key) = (Setup::new(seed, NODES), Key::from_name("story"));
        (setup.slots, setup.doubt.needs_majority) = (vec![key.slot()], needs_majority);
        let (home, mut world) = (key.slot().shard(setup.shards), World::new(setup));
        world.work.is_charged = true;
        world.room.is_scarce = has_scarce_room;
        for node in 0..NODES {
            world.start(node, if node == 0 { &[] } else { &[0] });
        }
        world.run_for(Duration::from_secs(10));
        let serves = |node: &usize| world.core(*node, home).is_some_and(|it| it.serves(&key));
        let owner = (0..NODES).find(serves).ok_or("no host serves the slot")?;
        let mut story = Self {
            world,
            owner,
            connection: Connection {
                node: (owner + usize::from(via == Via::Other) * (1 + usize::from(shard))) % NODES,
                shard,
                number: 0,
            },
            rival_steps: Vec::new(),
            is_restless: false,
            dice: Dice::new(seed),
        };
        all_succeed(&story.send(vec![Step::Run], 1, |_, _| {})?)?;
        Ok(story)
    }

    fn any_steps(&mut self) -> impl Iterator<Item = Step> {
        std::iter::repeat_with(|| any_step(&mut self.dice))
    }

    /// Sends reads of all kinds and a few writes, while a rival writes faster than the disks sync.
    fn read_beside_rival(
        &mut self,
        between: impl Fn(&mut World, usize),
    ) -> Result<Vec<(Step, End)>, String> {
        let (dice, has_programs) = (&mut self.dice, !is_native(self.connection.number));
        // The reads of the second key often need not wait, and a put leaves its value only to the disk.
        let writes = [Step::Append(0), Step::Append(0), Step::Put(0), Step::Run];
        self.rival_steps = (0..60).map(|_| writes[dice.index(4)]).collect();
        let steps = std::iter::repeat_with(|| mostly_read(dice));
        let steps = steps.filter(|it| has_programs || !it.is_program());
        let steps = steps.take(240).collect();
        self.send(steps, 4, |world, sent| {
            between(world, sent);
            world.run_for(Duration::from_micros(400));
        })
    }

    /// Sends a pipeline that begins before an event at the owner, and lasts beyond the failover.
    fn send_across(
        &mut self,
        event: fn(&mut World, usize) -> bool,
    ) -> Result<Vec<(Step, End)>, String> {
        let mut steps = Vec::from_iter(self.any_steps().take(400));
        steps[88..104].fill(Step::Run);
        let owner = self.owner;
        let history = self.send(steps, 4, |world, sent| {
            if sent == 104 {
                await_write(world, owner);
                event(world, owner);
            }
            world.run_for(Duration::from_millis(if sent < 300 { 2 } else { 100 }));
        })?;
        if self.world.state(owner) == NodeState::Serving {
            return Err("the owner still serves".into());
        }
        Ok(history)
    }

    /// Sends the steps on a new connection, reads the final values and judges all answers. After
    /// each `portion` of steps, `between` gets the number that were sent.
    fn send(
        &mut self,
        steps: Vec<Step>,
        portion: usize,
        between: impl Fn(&mut World, usize),
    ) -> Result<Vec<(Step, End)>, String> {
        self.connection.number += 1;
        let (world, mut connection, count) = (&mut self.world, self.connection, steps.len());
        let mut pipeline = Pipeline::new(connection.number, world.setup().slots[0], steps, false);
        let (mut sent, limit) = (0, world.now() + PATIENCE);
        let mut rival = pipeline.rival(std::mem::take(&mut self.rival_steps));
        let of_rival = Connection {
            node: self.owner,
            shard: 0,
            number: RIVAL,
        };
        while !pipeline.has_ended() || !rival.has_ended() {
            let waits = self.is_restless && !pipeline.is_between_requests();
            if self.is_restless && !waits && sent > 0 {
                world.move_client(&mut connection);
            }
            let is_sending = sent < count && !waits;
            sent += if waits { 0 } else { portion };
            rival.give(of_rival, sent / portion, |it| world.ask_on(of_rival, it));
            pipeline.give(connection, sent, |request| {
                world.ask_on(connection, request)
            });
            if is_sending {
                between(world, sent);
            } else if world.step().is_none() || world.now() > limit {
                return Err("a request has no answer".into());
            }
            while let Some((_, ticket, answer)) = world.poll_answer() {
                match Connection::number_of(ticket) {
                    RIVAL => rival.hear(ticket, Some(&answer))?,
                    _ => pipeline.hear(ticket, Some(&answer))?,
                }
            }
        }
        world.ask(connection.node, 0, Asked::Key(pipeline.final_read()));
        while world.answers.is_empty() && world.now() < limit {
            world.step();
        }
        let answer = world.poll_answer().map(|(_, _, answer)| answer);
        let history = pipeline.history(answer.as_ref())?;
        judge([&history, &rival.given], Promise::Exact)?;
        Ok(history)
    }

    /// The number of batches that each node has written.
    fn batches(&self) -> [u64; NODES] {
        std::array::from_fn(|node| {
            let shards = (0..self.world.setup().shards).filter_map(|it| self.world.core(node, it));
            let batches = shards.map(|core| match core.shard().phase() {
                Phase::Open(log) => log.batches,
                _ => 0,
            });
            batches.sum()
        })
    }
}

/// Runs until a node has a write in flight, or for a second.
fn await_write(world: &mut World, node: usize) {
    let limit = world.now() + Duration::from_secs(1);
    let is_writing = |world: &World| {
        let mut shards = (0..world.setup().shards).filter_map(|it| world.core(node, it));
        shards.any(|core| core.shard().writes_in_flight() > 0)
    };
    while !is_writing(world) && world.now() < limit {
        world.step();
    }
}

fn all_succeed(history: &[(Step, End)]) -> Outcome {
    let mut requests = history.iter().enumerate();
    match requests.find(|(_, (_, end))| !matches!(end, End::Done(_))) {
        Some((position, (step, end))) => Err(format!("request {position}, {step:?}, is {end:?}")),
        None => Ok(()),
    }
}

/// A stopwatch by which each program takes at least [`PROGRAM_TIME`].
fn slow_stopwatch() -> Duration {
    thread_local! {
        static TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    }
    TIME.replace(TIME.get() + PROGRAM_TIME)
}

const NODES: usize = 3;
/// The number of the rival's connection.
const RIVAL: u32 = 1_000;
const PROGRAM_TIME: Duration = Duration::from_millis(10);
const PATIENCE: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    #[test]
    fn reads_do_not_go_back() {
        assert_eq!(super::reads_do_not_go_back(), Ok(()));
    }

    #[test]
    fn repeated_reads_do_not_go_back() {
        assert_eq!(super::repeated_reads_do_not_go_back(), Ok(()));
    }

    #[test]
    fn a_late_write_does_not_replace_the_next_one() {
        assert_eq!(super::a_late_write_does_not_replace_the_next_one(), Ok(()));
    }

    #[test]
    fn a_client_does_not_move_past_its_late_write() {
        assert_eq!(super::a_client_does_not_move_past_its_late_write(), Ok(()));
    }

    #[test]
    fn a_moving_client_keeps_its_order() {
        assert_eq!(super::a_moving_client_keeps_its_order(), Ok(()));
    }

    #[test]
    fn a_displaced_read_returns_its_grant() {
        assert_eq!(super::a_displaced_read_returns_its_grant(), Ok(()));
    }

    #[test]
    fn a_pipeline_that_waits_for_room_outlasts_a_hand_over() {
        assert_eq!(
            super::a_pipeline_that_waits_for_room_outlasts_a_hand_over(),
            Ok(())
        );
    }

    #[test]
    fn a_pipeline_shares_syncs() {
        assert_eq!(super::a_pipeline_shares_syncs(), Ok(()));
    }

    #[test]
    fn no_write_passes_a_refused_program() {
        assert_eq!(super::no_write_passes_a_refused_program(), Ok(()));
    }

    #[test]
    fn a_pipeline_keeps_its_order_at_a_hand_over() {
        assert_eq!(super::a_pipeline_keeps_its_order_at_a_hand_over(), Ok(()));
    }

    #[test]
    fn a_pipeline_keeps_its_order_at_a_kill() {
        assert_eq!(super::a_pipeline_keeps_its_order_at_a_kill(), Ok(()));
    }
}
