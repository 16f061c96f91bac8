//! Lends a shard between its turns to the other shards of its node, as `runtime` does. Its stories show the
//! wrong reads that a visit could cause: `sim planted` runs them with the shortcuts that allow these.

use std::time::Duration;

use engine::core::mail::Parcel;
use engine::core::visits::{Visit, VisitTime};
use engine::request::Ticket;
use proto::key::Key;
use proto::message::{Answer, Request};
use proto::planted::Shortcut;
use proto::time::Now;
use redis_commands::program::{Mode, Program};

use super::host::Place;
use super::setup::Setup;
use super::swarm::Variant;
use super::tags::tag_of;
use super::world::{Connection, World};

impl World {
    /// Tries to serve the reads of a parcel in a visit. Returns whether that has worked.
    pub(super) fn visit(&mut self, from: Place, to: u8, parcel: &mut Parcel) -> bool {
        let host = &mut self.hosts[usize::from(from.node)];
        let Now { mono, wall_ms } = host.now(self.now);
        let process = host.process.as_mut().expect("the visitor runs");
        let seats = process
            .seats
            .get_disjoint_mut([from.shard, to].map(usize::from));
        let [visitor, owner] = seats.expect("a shard mails to another one");
        // Another visitor may have the lock.
        let Some(visit) = Visit::of(&visitor.core, parcel).filter(|_| !self.visit_dice.one_in(4))
        else {
            return false;
        };
        let is_free = owner.is_open && owner.busy_until <= self.now;
        let Some(since) = owner.lent_since.filter(|_| is_free) else {
            return false;
        };
        // A simulated shard reads the wall clock for each input, so its reading has to lead to the present time.
        let reading = Now {
            mono: since,
            wall_ms: wall_ms - (mono - since).as_millis() as u64,
        };
        let is_served =
            visitor
                .core
                .visit(&mut owner.core, visit, parcel, VisitTime { reading, mono });
        if is_served {
            self.note(from.node.into(), Some(from.shard), || {
                format!("visits shard {to}")
            });
        }
        is_served
    }
}

pub const STORIES: [(Shortcut, fn() -> Outcome); 4] = [
    (Shortcut::VisitOvertakesMail, a_read_sees_its_mailed_write),
    (
        Shortcut::VisitByOldClock,
        a_value_expires_while_its_shard_sleeps,
    ),
    (
        Shortcut::VisitSkipsPause,
        a_replaced_shard_is_not_visited_after_its_pause,
    ),
    (
        Shortcut::QueryChecksFirstKey,
        a_query_waits_for_the_write_of_each_key,
    ),
];

type Outcome = Result<(), String>;

/// A client of the DHT API sends its GET without waiting for its PUT.
fn a_read_sees_its_mailed_write() -> Outcome {
    play(Variant::LeasedReads, |story| {
        story
            .world
            .set_mail(story.owner, 1, Duration::from_millis(5));
        story.send(story.owner, VISITOR, Request::put(story.key, 0, NEW));
        story.world.run_for(Duration::from_micros(200));
        let read = story.read(VISITOR);
        story.expect(read, Some(NEW))
    })
}

fn a_value_expires_while_its_shard_sleeps() -> Outcome {
    play(Variant::LocalReads, |story| {
        story.send(story.owner, HOME, Request::put(story.key, 1, NEW));
        for (wait_ms, shard, value) in [(995, HOME, Some(NEW)), (10, VISITOR, None)] {
            story.world.run_for(Duration::from_millis(wait_ms));
            let read = story.read(shard);
            story.expect(read, value)?;
        }
        Ok(())
    })
}

/// The visitor is the first shard that runs again, and no lease protects the read.
fn a_replaced_shard_is_not_visited_after_its_pause() -> Outcome {
    play(Variant::LocalReads, |story| {
        // The visitor would mail the notices of its peers first, and no visit overtakes those.
        for other in (0..NODES).filter(|it| *it != story.owner) {
            story.world.partition(story.owner, other);
        }
        story.world.pause(story.owner);
        story.world.run_for(Duration::from_secs(5));
        story.write((story.owner + 1) % NODES, NEW)?;
        let read = story.read(VISITOR);
        story.world.run_for(Duration::from_millis(1));
        story.world.resume(story.owner);
        story.world.run_for(Duration::from_millis(10));
        story.world.heal_all();
        story.expect(read, Some(NEW))
    })
}

/// The replicas never get the write, so a failover would take back a value that the query had shown.
fn a_query_waits_for_the_write_of_each_key() -> Outcome {
    play(Variant::LeasedReads, |story| {
        let tag = tag_of(story.key.slot());
        let names = ["first", "second"].map(|name| format!("{{{tag}}}{name}"));
        let [first, second] = names.each_ref().map(Key::from_name);
        for other in (0..NODES).filter(|it| *it != story.owner) {
            story.world.partition(story.owner, other);
        }
        story.send(story.owner, HOME, Request::put(second, 0, NEW));
        let mut mget = Program::default();
        mget.push(
            Mode::default(),
            &[b"mget", names[0].as_bytes(), names[1].as_bytes()],
        );
        story.world.run_for(Duration::from_micros(200));
        let read = story.send(story.owner, VISITOR, mget.request(first)?.borrowed());
        match story.answer(read) {
            Some(Answer::Failed(_)) => Ok(()),
            other => Err(format!(
                "a query has shown a write without a copy: {other:?}"
            )),
        }
    })
}

/// A ring with one slot. Its key has a value, which a visit has just read.
struct Story {
    world: World,
    owner: usize,
    key: Key,
}

/// The world refuses some visits, so a story has several seeds.
fn play(variant: Variant, story: fn(&mut Story) -> Outcome) -> Outcome {
    (0..4).try_for_each(|seed| {
        let played = Story::new(seed, variant).and_then(|mut it| story(&mut it));
        played.map_err(|why| format!("seed {seed}: {why}"))
    })
}

impl Story {
    fn new(seed: u64, variant: Variant) -> Result<Self, String> {
        let (mut setup, mut keys) = (
            Setup::new(seed, NODES),
            (0..=u8::MAX).map(|it| Key::from_name([b'k', it])),
        );
        let key = keys
            .find(|it| it.slot().shard(setup.shards) == HOME)
            .ok_or("the shard has no key")?;
        (setup.slots, setup.doubt.needs_majority) = (vec![key.slot()], true);
        let mut world = World::new(setup);
        // All links of a charged world have the features for leases.
        (world.variant, world.work.is_charged) = (variant, true);
        for node in 0..NODES {
            world.start(node, if node == 0 { &[] } else { &[0] });
        }
        world.run_for(Duration::from_secs(10));
        let serves = |node: &usize| world.core(*node, HOME).is_some_and(|it| it.serves(&key));
        let owner = (0..NODES).find(serves).ok_or("no host serves the slot")?;
        let mut story = Self { world, owner, key };
        story.write(owner, OLD)?;
        for _ in 0..100 {
            story.world.run_for(Duration::from_millis(1));
            let read = story.read(VISITOR);
            story.expect(read, Some(OLD))?;
            if story
                .world
                .core(owner, HOME)
                .is_some_and(|it| it.counters().visited_reads > 0)
            {
                return Ok(story);
            }
        }
        Err("no read visits".into())
    }

    fn send(&mut self, node: usize, shard: u8, request: Request<&[u8]>) -> Ticket {
        let connection = Connection {
            node,
            shard,
            number: 1,
        };
        self.world
            .ask_on(connection, request.into_owned())
            .expect("the node serves")
    }

    fn read(&mut self, shard: u8) -> Ticket {
        self.send(self.owner, shard, Request::get(self.key))
    }

    fn write(&mut self, node: usize, value: &[u8]) -> Outcome {
        let write = self.send(node, HOME, Request::put(self.key, 0, value));
        match self.answer(write) {
            Some(Answer::Stored(_)) => Ok(()),
            other => Err(format!("a write has the answer {other:?}")),
        }
    }

    fn expect(&mut self, read: Ticket, value: Option<&[u8]>) -> Outcome {
        match (self.answer(read), value) {
            (Some(Answer::Value(found)), Some(value)) if found.value == value => Ok(()),
            (Some(Answer::Value(_)), _) => Err("a read has found an outdated value".into()),
            (Some(Answer::Absent(_)), None) => Ok(()),
            (other, _) => Err(format!("a read has the answer {other:?}")),
        }
    }

    fn answer(&mut self, ticket: Ticket) -> Option<Answer<Vec<u8>>> {
        let limit = self.world.now() + 2 * self.world.setup().request_deadline;
        while self.world.now() < limit {
            match self.world.poll_answer() {
                Some((_, answered, answer)) if answered == ticket => return Some(answer),
                Some(_) => {}
                None => _ = self.world.step()?,
            }
        }
        None
    }
}

const NODES: usize = 3;
const VISITOR: u8 = 0;
const HOME: u8 = 1;
const OLD: &[u8] = b"old";
const NEW: &[u8] = b"new";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::net::Path;
    use crate::nodes::run::Run;
    use crate::nodes::swarm::Swarm;

    #[test]
    fn the_reads_of_random_seeds_visit() {
        let has_visits = |swarm: Swarm| {
            let mut run = Run::of(swarm);
            // The end of a run restarts all processes.
            assert_eq!(
                run.begin().and_then(|()| run.run_to(run.swarm.safety)),
                Ok(())
            );
            let processes = run.world.hosts.iter().filter_map(|it| it.process.as_ref());
            processes
                .flat_map(|it| &it.seats)
                .any(|it| it.core.counters().visited_reads > 0)
        };
        assert!(
            (1..20)
                .map(Swarm::new)
                .filter(|it| it.setup.shards > 1)
                .any(has_visits)
        );
    }

    /// The owner freezes at this time after a read has arrived, is replaced, and thaws with a second read waiting.
    fn freeze_in_a_round(variant: Variant, seed: u64, after: Duration) -> Outcome {
        let mut story = Story::new(seed, variant)?;
        let (owner, shard) = (story.owner, [VISITOR, HOME][seed as usize % 2]);
        story.read(shard);
        story.world.run_for(after);
        story.world.freeze(owner);
        // The answers of the round may still arrive, but no news of the next owner does.
        story.world.run_for(Duration::from_millis(20));
        for other in (0..NODES).filter(|it| *it != owner) {
            story.world.partition(owner, other);
        }
        story.world.run_for(Duration::from_secs(3));
        story.write((owner + 1) % NODES, NEW)?;
        let read = story.read(shard);
        story.world.resume(owner);
        story.world.run_for(Duration::from_millis(30));
        story.world.heal_all();
        story.expect(read, Some(NEW))
    }

    #[test]
    fn a_host_that_freezes_with_its_clocks_at_any_moment_of_a_round_serves_no_old_value() {
        let round = 2 * Path::default().delay_max + Duration::from_micros(200);
        for step in 0..=16 {
            let played = freeze_in_a_round(Variant::ConfirmedReads, step.into(), round * step / 16);
            assert_eq!(played, Ok(()), "step {step}");
        }
        let leased = freeze_in_a_round(Variant::LeasedReads, 0, round);
        assert_eq!(leased, Err("a read has found an outdated value".into()));
    }

    #[test]
    fn no_visit_reads_an_outdated_value() {
        for (shortcut, story) in STORIES {
            assert_eq!(story(), Ok(()), "the story of {shortcut:?}");
        }
    }
}
