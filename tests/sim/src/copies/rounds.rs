//! The reads of a ring with ranks: their probes and votes, the further shards of the hosts, and the clocks of leases.

use std::collections::VecDeque;
use std::time::Duration;

use proto::message::RequestId;
use proto::message::round::{Generation, RoundAnswer, RoundProbe};
use proto::slot::Slot;
use proto::time::Now;
use replication::{Copies as _, Question, Replica, Votes};

use super::cast::Cast;
use super::plan::Step;
use super::world::{Content, Number, Packet, World};

/// An event of a random walk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Move {
    Step(Step),
    /// The last probe or answer of a round between two hosts overtakes all other messages.
    Overtake(Number, Number),
    /// A fraction of a lease passes.
    Pass,
    /// A read arrives at the first host, which sends it to the second one with its vote.
    Forward(Number, Number),
    /// A read arrives at its owner, and waits for the votes that a shard there asks for.
    Batch(Number),
}

/// A read on its way from its gateway to the owner.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Forwarded {
    /// The latest state that a client had seen when the read arrived at the gateway.
    seen: usize,
    vote: Generation,
}

impl Cast {
    pub(super) fn moves(&self, world: &World) -> Vec<Move> {
        let links = world
            .links
            .iter()
            .filter(|(_, packets)| may_overtake(packets));
        let steps = self.steps(world);
        // With leases, an owner has no use for votes.
        let owners = steps.iter().filter_map(|step| match step {
            Step::Read(owner) if !self.has_leases() => Some(*owner),
            _ => None,
        });
        let forwards = owners.flat_map(|owner| {
            let gateways = (0..world.hosts.len()).filter(move |it| world.reaches(*it, owner));
            let forwards = gateways.map(move |it| Move::Forward(it, owner));
            forwards.chain([Move::Batch(owner)])
        });
        (steps.iter().copied().map(Move::Step))
            .chain(forwards)
            .chain(links.map(|(&(from, to), _)| Move::Overtake(from, to)))
            .chain(self.has_leases().then_some(Move::Pass))
            .collect()
    }

    pub(super) fn make(&self, world: &mut World, next: Move) {
        match next {
            Move::Step(step) => self.apply(world, step),
            Move::Overtake(from, to) => overtake(world, from, to),
            Move::Pass => pass(world, Duration::from_millis(11)),
            Move::Forward(gateway, owner) => {
                world.left.reads -= 1;
                forward(world, (gateway, owner), vote(world, gateway));
            }
            Move::Batch(owner) => {
                world.left.reads -= 1;
                batch(self, world, owner);
            }
        }
    }

    /// A slot of the shard to which the clients of a host are connected. For every second host, that is the shard of
    /// the plan's slot.
    fn home(&self, number: Number) -> Slot {
        Slot::new(self.slot.number() ^ u16::from(number.is_multiple_of(2)))
    }
}

/// A read arrives at a serving host.
pub(super) fn read(cast: &Cast, world: &mut World, number: Number) {
    serve(cast, world, number, world.history.seen(), &Votes::NONE);
}

/// A read arrives at a serving host, and waits in a read batch if enough replicas give votes.
pub(super) fn batch(cast: &Cast, world: &mut World, number: Number) {
    let (seen, host) = (world.history.seen(), &mut *world.hosts[number]);
    let Some(quorum) = host.machine.batch_quorum(cast.slot, cast.home(number)) else {
        return read(cast, world, number);
    };
    let next = host.batched.iter().map(|it| it.0 + 1).max().unwrap_or(0);
    let now = Now {
        mono: host.clock,
        wall_ms: 0,
    };
    let ticket = host.machine.join_batch(quorum, next, now);
    host.batched.push((ticket, seen));
    cast.on(world, number, |_, _, _| {});
}

/// Carries out the read batches that have their votes.
pub(super) fn serve_batches(cast: &Cast, world: &mut World, number: Number) {
    while let Some((ticket, votes)) = world.hosts[number].machine.poll_votes() {
        let batched = &mut world.hosts[number].batched;
        for (_, seen) in Vec::from_iter(batched.extract_if(.., |it| it.0 == ticket)) {
            serve_if_owner(cast, world, number, seen, &votes);
        }
    }
}

pub(super) fn vote(world: &World, number: Number) -> Generation {
    Generation(world.hosts[number].log.generation)
}

/// A read arrives at a gateway.
pub(super) fn forward(world: &mut World, (gateway, owner): (Number, Number), vote: Generation) {
    let read = Content::Read(Forwarded {
        seen: world.history.seen(),
        vote,
    });
    world.send(gateway, owner, RequestId::default(), read);
}

/// A read reaches the host that its gateway takes for the owner. Any other host refuses it.
pub(super) fn take_forwarded(
    cast: &Cast,
    world: &mut World,
    (gateway, owner): (Number, Number),
    read: Forwarded,
) {
    let votes = Votes::of_gateway(cast.peers[gateway].name(), Some(read.vote));
    serve_if_owner(cast, world, owner, read.seen, &votes);
}

fn serve_if_owner(cast: &Cast, world: &mut World, number: Number, seen: usize, votes: &Votes) {
    let host = &world.hosts[number];
    let term = host.log.hard_state(cast.slot).term;
    if host.machine.is_serving(cast.slot) && world.history.reigns(number, term) {
        serve(cast, world, number, seen, votes);
    }
}

/// Carries out a read that has arrived in the ring when clients had `seen` this state.
fn serve(cast: &Cast, world: &mut World, number: Number, seen: usize, votes: &Votes) {
    let (ticket, mut is_covered) = (world.history.note_read(number, seen), false);
    cast.on(world, number, |machine, _, now| {
        is_covered = machine.covers(cast.slot, votes, now);
        if !is_covered {
            machine.join_round(cast.slot, ticket, cast.has_leases(), now);
        }
    });
    if is_covered {
        world.history.confirm(ticket);
    }
}

/// The next probe of a machine, and the host that gets it.
pub(super) fn poll_question(cast: &Cast, machine: &mut Replica) -> Option<(Number, Content)> {
    if machine.wants_round() {
        machine.begin_round(|_| false);
    }
    let (to, question) = machine.poll_question()?;
    let content = match question {
        Question::Round(shard, probe) => Content::Round(shard, probe),
        Question::Slots(probes) => Content::Probes(probes),
    };
    Some((cast.number(to), content))
}

/// The answer of a shard. Only one shard of a host has the slot, and the others are empty.
pub(super) fn answer(
    cast: &Cast,
    world: &mut World,
    (number, shard): (Number, u8),
    probe: &RoundProbe,
) -> RoundAnswer {
    let (shards, mut answer) = (SHARDS[number], None);
    if shard == cast.slot.shard(shards) {
        cast.on(world, number, |machine, log, now| {
            answer = Some(machine.handle_round(probe, (shard, shards), log, now));
        });
    }
    answer.unwrap_or_else(|| {
        let (mut other, now) = (cast.host(number), Now::default());
        other.machine.trust_clock(false);
        other.log.generation = world.hosts[number].log.generation;
        other
            .machine
            .begin_memberships(!cast.tie(world, number), false, &mut other.log, now);
        other
            .machine
            .handle_round(probe, (shard, shards), &mut other.log, now)
    })
}

/// Whether the last message of a link belongs to a later round than the first one.
fn may_overtake(packets: &VecDeque<Packet>) -> bool {
    let round = |packet: Option<&Packet>| match &packet?.content {
        Content::Round(_, RoundProbe { round, .. })
        | Content::RoundAnswer(RoundAnswer { round, .. }) => Some(*round),
        _ => None,
    };
    round(packets.front()).is_some_and(|first| Some(first) < round(packets.back()))
}

pub(super) fn overtake(world: &mut World, from: Number, to: Number) {
    world
        .links
        .get_mut(&(from, to))
        .expect("the link has messages")
        .rotate_right(1);
}

/// Lets so much true time pass on all hosts.
pub(super) fn pass(world: &mut World, time: Duration) {
    for (host, rate) in world.hosts.iter_mut().zip(RATES) {
        host.clock += time * rate / 12;
    }
}

/// Lets time pass until the clock of a host has this reading.
pub(super) fn pass_until(world: &mut World, number: Number, reading: Duration) {
    let left = reading.saturating_sub(world.hosts[number].clock);
    pass(world, left * 12 / RATES[number]);
}

/// The number of shards of each host, and the rate of its clock in twelfths.
const SHARDS: [u8; 4] = [3, 2, 4, 1];
const RATES: [u32; 4] = [11, 13, 13, 12];
