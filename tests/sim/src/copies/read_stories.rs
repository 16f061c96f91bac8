//! For each rule of rounds, votes and leases, a story with a stale read if the rule is left out. The tests run
//! them as they are, and `sim planted` runs each with the shortcut that removes its rule.
//!
//! Host 0 serves at first. It is then cut off without noticing, and host 1 takes over and writes.

use std::collections::VecDeque;
use std::time::Duration;

use proto::message::round::Generation;
use proto::planted::{self, Shortcut};
use replication::Copies as _;

use super::plan::Change::SetFirst;
use super::plan::Reads::{self, Confirmed, Leased};
use super::plan::Step::{
    self, Crash, Cut, Deliver, Heal, Learn, Notice, Read, Start, Tick, Wake, Wipe,
};
use super::rounds;
use super::story::{Outcome, Story};
use super::world::{Content, Number, Packet};

pub const STORIES: [(Shortcut, fn() -> Outcome); 22] = [
    (Shortcut::AnyAnswerConfirms, || a_replaced_owner_asks(2)),
    (Shortcut::OwnClaimKeepsEpoch, || a_replaced_owner_asks(1)),
    (Shortcut::OldProbeConfirms, || {
        an_answer_comes_late(Confirmed)
    }),
    (Shortcut::ProbeNumberReused, || {
        an_answer_comes_late(Confirmed)
    }),
    (Shortcut::LateAnswerReplacesSet, an_answer_is_overtaken),
    (Shortcut::EpochRestartsAtZero, || {
        a_peer_restarts_unnoticed(Crash(2))
    }),
    (Shortcut::EmptyDiskConfirms, || {
        a_peer_restarts_unnoticed(Wipe(2))
    }),
    (Shortcut::ValueOutlivesTerm, a_replaced_owner_claims_again),
    (Shortcut::ServesWhileClaiming, a_replaced_owner_claims_again),
    (Shortcut::LeaseFromAnswer, || an_answer_comes_late(Leased)),
    (Shortcut::LeaseByOldClock, || {
        a_lease_ends_before_the_rival_serves(2)
    }),
    (Shortcut::ClaimantSkipsPromise, || {
        a_lease_ends_before_the_rival_serves(1)
    }),
    (
        Shortcut::RestartForgetsPromise,
        a_promise_outlasts_its_process,
    ),
    (Shortcut::SecondClaimSkipsWait, a_second_claim_waits_too),
    (
        Shortcut::RemovedPeerCounts,
        a_lease_ends_with_the_place_in_the_group,
    ),
    (Shortcut::ReleaseKeepsLease, a_released_lease_is_not_used),
    (
        Shortcut::LateReleaseEndsPromise,
        a_late_release_ends_no_promise,
    ),
    (Shortcut::VoteBeforeArrival, || {
        a_gateway_has_helped_the_next_owner(&[])
    }),
    (Shortcut::GenerationRisesLate, || {
        a_gateway_has_helped_the_next_owner(&[])
    }),
    (Shortcut::GenerationSurvivesRestart, || {
        a_gateway_has_helped_the_next_owner(&[Crash(2), Start(2)])
    }),
    (
        Shortcut::VoteMeetsOtherShard,
        another_shard_has_a_later_generation,
    ),
    (
        Shortcut::VoteServesSecondAttempt,
        an_earlier_request_ends_at_the_next_owner,
    ),
];

/// The clients of host 0 are on another shard than the slot. So its read batch fetches the generation of another shard
/// of host 2, whose set has never had the slot.
fn another_shard_has_a_later_generation() -> Outcome {
    let mut story = voted_by(2)?;
    replace_owner(&mut story)?;
    reconnect(&mut story, 2)?;
    rounds::batch(&story.cast, &mut story.world, 0);
    await_probe(&mut story, 2)?;
    exchange(&mut story, 2)?;
    assert!(!story.serves(0), "host 0 has fetched the later term");
    Ok(())
}

/// A client of host 0 sends a write and a read. The read gets its vote, and then the write ends at host 1.
fn an_earlier_request_ends_at_the_next_owner() -> Outcome {
    let mut story = voted_by(2)?;
    let early = rounds::vote(&story.world, 2);
    replace_owner(&mut story)?;
    reconnect(&mut story, 2)?;
    story.world.hosts[0].machine.void_votes();
    forward(&mut story, early)?;
    exchange(&mut story, 2)?;
    assert!(!story.serves(0), "host 0 has fetched the later term");
    Ok(())
}

/// A ring in which host 0 has the present set of a peer.
fn voted_by(peer: Number) -> Result<Story, String> {
    let mut story = Story::reading(Confirmed, &[]);
    // The first answer only tells the number of shards.
    read_through(&mut story, peer)?;
    read_through(&mut story, peer)?;
    Ok(story)
}

/// Host 2 takes the steps of `restart` once before host 0 gets its set, and once after it has helped host 1.
fn a_gateway_has_helped_the_next_owner(restart: &[Step]) -> Outcome {
    let mut story = Story::reading(Confirmed, &[]);
    story.take(restart)?;
    reconnect(&mut story, 2)?;
    read_through(&mut story, 2)?;
    let early = rounds::vote(&story.world, 2);
    forward(&mut story, early)?;
    exchange(&mut story, 2)?;
    let answered = story.world.history.answered;
    forward(&mut story, early)?;
    assert!(
        story.world.history.answered > answered && !has_round(&story, (0, 2)),
        "the vote has not counted"
    );

    replace_owner(&mut story)?;
    story.take(restart)?;
    reconnect(&mut story, 2)?;
    let vote = match planted::takes(Shortcut::VoteBeforeArrival) {
        true => early,
        false => rounds::vote(&story.world, 2),
    };
    forward(&mut story, vote)?;
    exchange(&mut story, 2)?;
    assert!(!story.serves(0), "host 0 has fetched the later term");
    Ok(())
}

/// Host 2 gets a read, and host 0 gets it next.
fn forward(story: &mut Story, vote: Generation) -> Outcome {
    rounds::forward(&mut story.world, (2, 0), vote);
    rounds::overtake(&mut story.world, 2, 0);
    story.take(&[Deliver(2, 0)])
}

fn a_replaced_owner_asks(peer: Number) -> Outcome {
    let mut story = Story::reading(Confirmed, &[]);
    read_through(&mut story, peer)?;
    replace_owner(&mut story)?;
    reconnect(&mut story, peer)?;
    read_through(&mut story, peer)?;
    assert!(!story.serves(0), "host 0 has fetched the later term");
    Ok(())
}

fn an_answer_comes_late(reads: Reads) -> Outcome {
    let mut story = Story::reading(reads, &[]);
    read_through(&mut story, 2)?;
    rounds::pass(&mut story.world, Duration::from_millis(100));
    probe(&mut story, 2)?;
    story.take(&[Deliver(0, 2)])?;
    replace_owner(&mut story)?;
    story.take(&[Read(0), Deliver(2, 0)])
}

fn an_answer_is_overtaken() -> Outcome {
    let mut story = Story::reading(Confirmed, &[]);
    // The first answer only tells the number of shards, so the second one has the set.
    probe(&mut story, 2)?;
    story.take(&[Deliver(0, 2), Deliver(2, 0)])?;
    probe(&mut story, 2)?;
    story.take(&[Deliver(0, 2)])?;
    replace_owner(&mut story)?;
    reconnect(&mut story, 2)?;
    probe(&mut story, 2)?;
    story.take(&[Deliver(0, 2)])?;
    rounds::overtake(&mut story.world, 2, 0);
    story.take(&[Deliver(2, 0), Deliver(2, 0)])
}

fn a_peer_restarts_unnoticed(end: Step) -> Outcome {
    let mut story = Story::reading(Confirmed, &[]);
    story.take(&[Crash(2), Start(2)])?;
    reconnect(&mut story, 2)?;
    read_through(&mut story, 2)?;
    replace_owner(&mut story)?;
    story.take(&[end, Start(2)])?;
    reconnect(&mut story, 2)?;
    probe(&mut story, 2)?;
    // An empty disk adopts the term of this write. The probe goes on a slower path, and its answer on a
    // faster one.
    story.take(&[Step::Change(0, SetFirst)])?;
    rounds::overtake(&mut story.world, 0, 2);
    story.take(&[Deliver(0, 2), Deliver(0, 2)])?;
    rounds::overtake(&mut story.world, 2, 0);
    story.take(&[Deliver(2, 0)])
}

fn a_replaced_owner_claims_again() -> Outcome {
    let mut story = Story::reading(Confirmed, &[]);
    replace_owner(&mut story)?;
    reconnect(&mut story, 2)?;
    read_through(&mut story, 2)?;
    story.take(&[Tick(0)])?;
    exchange(&mut story, 2)?;
    story.take(&[Heal(0, 1)])?;
    story.expect_service(0)
}

fn a_lease_ends_before_the_rival_serves(peer: Number) -> Outcome {
    let mut story = leased_from(peer)?;
    replace_owner(&mut story)?;
    story.take(&[Read(0)])
}

fn a_promise_outlasts_its_process() -> Outcome {
    let mut story = leased_from(2)?;
    story.take(&[Crash(2), Start(2)])?;
    replace_owner(&mut story)?;
    story.take(&[Read(0)])
}

fn a_second_claim_waits_too() -> Outcome {
    let mut story = leased_from(2)?;
    story.take(&CUT_OFF)?;
    let term = |it: &Story| it.world.hosts[2].log.hard_state(it.cast.slot).term;
    let first = term(&story);
    story.wait(&UNAWARE, |it| term(it) > first)?;
    // Host 2 loses host 1 for a moment, and begins a claim of its own.
    story.take(&[Cut(1, 2), Notice(2, 1), Heal(1, 2), Learn(2, 1)])?;
    replace_owner(&mut story)?;
    story.take(&[Read(0)])
}

fn a_lease_ends_with_the_place_in_the_group() -> Outcome {
    let mut story = Story::reading(Leased, &[2]);
    story.take(&[Start(2)])?;
    rounds::pass(&mut story.world, Duration::from_millis(100));
    read_through(&mut story, 3)?;
    story.wait(&[], |it| it.group(3) == [0, 1, 2])?;
    story.run(|_, _| true)?;
    story.take(&[Cut(1, 3), Cut(2, 3)])?;
    replace_owner(&mut story)?;
    story.take(&[Read(0)])
}

fn a_released_lease_is_not_used() -> Outcome {
    let mut story = leased_from(2)?;
    story.take(&[Wake(0)])?;
    // The release arrives, and its answer is lost.
    while !story.serves(0) {
        story.wait(&[], |it| it.serves(0) || has_round(it, (2, 0)))?;
        lose_rounds(&mut story, (2, 0));
    }
    replace_owner(&mut story)?;
    story.take(&[Read(0)])
}

fn a_late_release_ends_no_promise() -> Outcome {
    let mut story = leased_from(2)?;
    story.take(&[Wake(0)])?;
    let release = lose_rounds(&mut story, (0, 2));
    story.expect_service(0)?;
    read_through(&mut story, 2)?;
    story.world.links.entry((0, 2)).or_default().extend(release);
    story.take(&[Deliver(0, 2)])?;
    replace_owner(&mut story)?;
    story.take(&[Read(0)])
}

/// A ring in which host 0 has a new lease from one peer.
fn leased_from(peer: Number) -> Result<Story, String> {
    let mut story = Story::reading(Leased, &[]);
    read_through(&mut story, peer)?;
    let answered = story.world.history.answered;
    story.take(&[Read(0)])?;
    assert!(
        story.world.history.answered > answered,
        "the read has no lease"
    );
    Ok(story)
}

/// Host 0 gets a read, and only one peer hears of it.
fn read_through(story: &mut Story, peer: Number) -> Outcome {
    let answered = story.world.history.answered;
    story.take(&[Read(0)])?;
    while story.serves(0) && story.world.history.answered == answered {
        await_probe(story, peer)?;
        exchange(story, peer)?;
    }
    Ok(())
}

/// Host 0 gets a read, whose probe is the only one on its way to a peer.
fn probe(story: &mut Story, peer: Number) -> Outcome {
    lose_rounds(story, (0, peer));
    story.take(&[Read(0)])?;
    await_probe(story, peer)
}

fn await_probe(story: &mut Story, peer: Number) -> Outcome {
    while !has_round(story, (0, peer)) {
        story.take(&[Tick(0)])?;
    }
    lose_other_probes(story, peer);
    Ok(())
}

fn exchange(story: &mut Story, peer: Number) -> Outcome {
    story.run(|_, step| step == Deliver(0, peer) || step == Deliver(peer, 0))?;
    lose_other_probes(story, peer);
    Ok(())
}

fn lose_other_probes(story: &mut Story, peer: Number) {
    for other in (1..story.cast.plan.hosts).filter(|it| *it != peer) {
        lose_rounds(story, (0, other));
    }
}

fn has_round(story: &Story, link: (Number, Number)) -> bool {
    story
        .world
        .links
        .get(&link)
        .into_iter()
        .flatten()
        .any(is_of_round)
}

/// Takes the probes and their answers off a link.
fn lose_rounds(story: &mut Story, link: (Number, Number)) -> VecDeque<Packet> {
    let packets = story.world.links.entry(link).or_default();
    let lost;
    (lost, *packets) = packets.drain(..).partition(is_of_round);
    lost
}

const fn is_of_round(packet: &Packet) -> bool {
    matches!(packet.content, Content::Round(..) | Content::RoundAnswer(_))
}

/// Host 1 takes over as soon as it can, and completes a write.
fn replace_owner(story: &mut Story) -> Outcome {
    story.take(&CUT_OFF)?;
    story.wait(&UNAWARE, |it| it.serves(1))?;
    story.take(&[Step::Change(1, SetFirst)])?;
    story.run(|_, step| !UNAWARE.contains(&step))?;
    assert!(story.serves(0), "host 0 has noticed nothing");
    Ok(())
}

/// Host 0 reaches a peer again without having noticed the break, as it may through a tunnel.
fn reconnect(story: &mut Story, peer: Number) -> Outcome {
    story.world.hosts[0].broken[peer] = false;
    story.world.hosts[peer].broken[0] = false;
    story.take(&[Heal(0, peer)])
}

/// Host 2 notices first. Otherwise it would refuse a claim, and the next one would come after the lease.
const CUT_OFF: [Step; 3] = [Cut(0, 1), Cut(0, 2), Notice(2, 0)];

/// The steps that would tell host 0 what has happened.
const UNAWARE: [Step; 6] = [
    Notice(0, 1),
    Notice(0, 2),
    Tick(0),
    Deliver(1, 0),
    Deliver(2, 0),
    Deliver(3, 0),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lone_read_asks_one_peer_and_an_idle_owner_none() {
        let mut story = leased_from(2).unwrap();
        let probed = |it: &Story| [1, 2].map(|peer| has_round(it, (0, peer)));
        rounds::pass(&mut story.world, Duration::from_secs(1));
        story.take(&[Tick(0)]).unwrap();
        assert_eq!(probed(&story), [false, false]);
        story.take(&[Read(0)]).unwrap();
        assert_eq!(probed(&story), [false, true]);
    }

    #[test]
    fn reads_renew_a_lease_at_half_time_and_never_wait() {
        let (mut story, mut probes) = (leased_from(2).unwrap(), 0);
        for _ in 0..50 {
            story.world.hosts[0].clock += Duration::from_millis(4);
            let answered = story.world.history.answered;
            story.take(&[Read(0)]).unwrap();
            assert_eq!(story.world.history.answered, answered + 1);
            probes += usize::from(has_round(&story, (0, 2)));
            exchange(&mut story, 2).unwrap();
        }
        assert_eq!(probes, 10);
    }

    #[test]
    fn a_long_round_trip_brings_no_lease_and_no_renewals() {
        let mut story = leased_from(2).unwrap();
        rounds::pass(&mut story.world, Duration::from_secs(1));
        for _ in 0..3 {
            let answered = story.world.history.answered;
            probe(&mut story, 2).unwrap();
            rounds::pass(&mut story.world, Duration::from_millis(45));
            assert_eq!(story.world.history.answered, answered);
            story.take(&[Deliver(0, 2), Deliver(2, 0)]).unwrap();
            assert_eq!(story.world.history.answered, answered + 1);
            assert!(story.world.links.is_empty());
        }
    }

    #[test]
    fn a_hand_over_waits_for_no_promise_and_a_failover_for_one() {
        let time_until_served = |step| {
            let mut story = leased_from(2).unwrap();
            story.world.left.leaves = 1;
            let began = story.world.hosts[2].clock;
            story.take(&[step]).unwrap();
            story.wait(&[], |it| it.serves(1)).unwrap();
            story.world.hosts[2].clock.abs_diff(began).as_millis()
        };
        assert!(time_until_served(Step::Leave(0)) < 5);
        assert!((50..55).contains(&time_until_served(Crash(0))));
    }
}
