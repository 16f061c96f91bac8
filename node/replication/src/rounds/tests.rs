//! The choice of voters, and reads of several slots. The simulator's stories cover stale reads.

use proto::message::round::Generation;

use super::votes::Vote;
use super::*;

#[test]
fn one_probe_confirms_all_reads_of_a_turn_and_a_missing_slot_blocks_no_other() {
    let mut rig = Rig::new(&[(&[0, 1], 1)]);
    (0..3).for_each(|slot| rig.read(slot));
    assert_eq!(rig.send(), [(0, None)]);
    assert_eq!(rig.answer(0, &[1, 2]), [1, 2]);
    assert_eq!(rig.send(), [(1, None), (0, Some(vec![0]))]);
    // Regression: only the first voter that lacked the slot was asked for its term.
    assert!(rig.answer(1, &[]).is_empty());
    assert_eq!(rig.send(), [(1, Some(vec![0]))]);
    assert_eq!(rig.send(), []);
}

#[test]
fn a_read_needs_both_majorities_while_its_group_changes() {
    let mut rig = Rig::new(&[(&[0, 1], 1), (&[1, 2], 1)]);
    rig.read(0);
    assert_eq!(rig.send().len(), 2);
    assert!(rig.answer(0, &[0]).is_empty());
    assert_eq!(rig.answer(1, &[0]), [0]);
}

#[test]
fn a_silent_voter_delays_a_read_until_the_others_are_asked() {
    let mut rig = Rig::new(&[(&[0, 1], 1)]);
    rig.read(0);
    assert_eq!(rig.send(), [(0, None)]);
    assert_eq!(rig.rounds.due, Some(rig.now + ms(10)));
    // Regression: a late timer blamed the voter that had not been asked.
    rig.now += ms(3_000);
    assert_eq!(rig.rounds.handle_timeout(ms(2_000), rig.now), [PeerId(0)]);
    assert_eq!(rig.send().len(), 2);
    assert_eq!(rig.answer(1, &[0]), [0]);
    assert_eq!(rig.rounds.due, None);
}

/// Regression: all later reads went to the far voter.
#[test]
fn a_near_voter_gets_its_place_back_after_one_slow_answer() {
    let mut rig = Rig::new(&[(&[0, 1], 1)]);
    for (pause_ms, asked, trip_ms) in [
        (0, &[0][..], 1),
        (0, &[1], 45),
        (0, &[0], 400),
        (0, &[1], 45),
        (1_000, &[0, 1], 1),
        (50, &[0], 1),
    ] {
        rig.now += ms(pause_ms);
        rig.read(0);
        assert_eq!(Vec::from_iter(rig.send().into_iter().map(|it| it.0)), asked);
        rig.now += ms(trip_ms);
        assert_eq!(rig.answer(asked[0], &[0]), [0]);
    }
}

#[test]
fn a_voter_that_gets_a_frame_anyway_is_preferred() {
    let mut rig = Rig::new(&[(&[0, 1], 1)]);
    rig.read(0);
    rig.rounds
        .send(|peer| peer == PeerId(1), |_| Term::default());
    assert_eq!(rig.send(), [(1, None)]);
}

/// Regression: the lost peer got another probe, whose answer was awaited for ever.
#[test]
fn the_reads_of_a_lost_peer_move_to_the_others_or_end_with_their_term() {
    let mut rig = Rig::new(&[(&[0, 1], 1)]);
    (0..2).for_each(|slot| rig.read(slot));
    assert_eq!(rig.send(), [(0, None)]);
    rig.rounds.reset(PeerId(0), 1);
    let rest = rig
        .rounds
        .quorum(Slot::new(0), &[(Peers::from_slice(&[PeerId(1)]), 1)]);
    rig.rounds.move_reads(Slot::new(0), Some(rest));
    rig.rounds.move_reads(Slot::new(1), None);
    rig.rounds.settle(|_| unreachable!("no read is confirmed"));
    assert_eq!(rig.rounds.verdicts, [(1, false)]);
    assert_eq!(rig.send(), [(1, None)]);
    assert_eq!(rig.answer(1, &[0, 1]), [0]);
    assert_eq!(rig.rounds.awaited().count(), 0);
}

#[test]
fn a_vote_counts_for_the_slots_in_the_set_of_its_generation() {
    let mut rig = Rig::new(&[(&[0, 1], 1)]);
    assert!(!rig.vote(1, 5, 0), "the set is not known");
    rig.read(0);
    assert_eq!(rig.send(), [(1, None)], "the round asks the gateway");
    assert_eq!(rig.answer(1, &[0]), [0]);
    assert!(rig.vote(1, 5, 0) && !rig.rounds.is_wanted());
    for (peer, generation, slot) in [(1, 6, 0), (1, 4, 0), (1, 5, 1), (0, 5, 0), (2, 5, 0)] {
        assert!(!rig.vote(peer, generation, slot));
    }
}

#[test]
fn a_vote_alone_is_too_little_for_five_copies_and_for_a_group_without_its_host() {
    let cases: [&[(&[u32], usize)]; 2] = [&[(&[0, 1, 2], 2)], &[(&[0, 1], 1), (&[0, 2], 1)]];
    for majorities in cases {
        let mut rig = Rig::new(majorities);
        (0..3).for_each(|peer| drop(rig.answer(peer, &[0])));
        assert!(!rig.vote(1, 5, 0) && !rig.rounds.is_wanted());
        assert!(rig.covers(&votes(&[(1, 5), (2, 5)]), 0));
    }
}

#[test]
fn a_new_link_voids_the_votes_of_the_former_process() {
    let mut rig = Rig::new(&[(&[0], 1)]);
    rig.vote(0, 5, 0);
    rig.send();
    rig.answer(0, &[0]);
    assert!(rig.vote(0, 5, 0));
    rig.rounds.handle_new_link(PeerId(0), Some(0));
    assert!(!rig.vote(0, 5, 0));
}

#[test]
fn a_near_voter_gets_one_probe_at_a_time_for_read_batches_and_a_far_one_gets_each() {
    for (trip, probes) in [(Duration::from_micros(100), 0), (ms(20), 1)] {
        let mut rig = Rig::new(&[(&[0], 1)]);
        for ticket in 0..2 {
            assert_eq!(rig.batch(ticket), ticket);
            assert_eq!(rig.send(), [(0, None)]);
            rig.now += trip * (1 - ticket);
            (ticket == 0).then(|| rig.answer(0, &[]));
        }
        assert_eq!(rig.rounds.voted, [(0, votes(&[(0, 5)]))]);
        assert_eq!(rig.batch(2), 2, "the probe of batch 1 has left");
        assert_eq!(rig.send().len(), probes);
        assert_eq!(rig.batch(3), 2 + probes as u32);
    }
}

#[test]
fn a_read_batch_gets_only_later_votes_and_none_when_its_voter_is_lost() {
    let mut rig = Rig::new(&[(&[0, 1], 1)]);
    rig.answer(1, &[0]);
    rig.batch(0);
    assert_eq!(rig.send(), [(0, None)]);
    rig.batch(1);
    assert!(rig.send().is_empty() && rig.rounds.is_idle());
    rig.answer(0, &[0]);
    assert_eq!(rig.send(), [(0, None)]);
    rig.rounds.reset(PeerId(0), 1);
    assert_eq!(rig.rounds.voted, [(0, votes(&[(0, 5)])), (1, Votes::NONE)]);
    assert_eq!(rig.rounds.due, None);
}

#[test]
fn read_batches_ask_the_voter_that_belongs_to_most_quorums() {
    let mut rig = Rig::new(&[(&[0, 2], 1)]);
    let peers = Peers::from_slice(&[PeerId(2), PeerId(1)]);
    let other = rig.rounds.quorum(Slot::new(0), &[(peers, 1)]);
    for ticket in [0, 2] {
        rig.batch(ticket);
        rig.rounds.add_batch(other, ticket + 1, rig.now);
        assert_eq!(rig.send(), [(2, None)]);
        rig.now += Duration::from_micros(100);
        rig.answer(2, &[]);
    }
    assert_eq!(rig.rounds.voted.len(), 4);
}

/// An owner whose slots all have one quorum. The ticket of a read is the number of its slot.
struct Rig {
    rounds: Rounds,
    quorum: QuorumId,
    now: Duration,
}

impl Rig {
    fn new(majorities: &[(&[u32], usize)]) -> Self {
        let mut rounds = Rounds::default();
        rounds.begin(7);
        for peer in 0..3 {
            rounds.handle_new_link(PeerId(peer), Some(peer.into()));
            rounds.reset(PeerId(peer), 1);
        }
        let majorities = majorities
            .iter()
            .map(|(peers, needed)| (peers.iter().copied().map(PeerId).collect(), *needed));
        Self {
            quorum: rounds.quorum(Slot::new(0), &Vec::from_iter(majorities)),
            rounds,
            now: ms(1),
        }
    }

    fn read(&mut self, slot: u16) {
        assert!(
            self.rounds
                .add(self.quorum, Slot::new(slot), slot.into(), false, self.now)
        );
    }

    fn vote(&mut self, peer: u32, generation: u64, slot: u16) -> bool {
        self.covers(&votes(&[(peer, generation)]), slot)
    }

    fn covers(&mut self, votes: &Votes, slot: u16) -> bool {
        self.rounds
            .covers(self.quorum, Slot::new(slot), votes, self.now)
    }

    fn batch(&mut self, new_ticket: u32) -> u32 {
        self.rounds.add_batch(self.quorum, new_ticket, self.now)
    }

    /// The peers that are asked, each with the slots that its probe names.
    fn send(&mut self) -> Vec<(u32, Option<Vec<u16>>)> {
        self.rounds.send(|_| false, |_| Term::default());
        let describe = |(PeerId(peer), question)| match question {
            Question::Round(..) => (peer, None),
            Question::Slots(it) => (
                peer,
                Some(it.slots.iter().map(|it| it.0.number()).collect()),
            ),
        };
        self.rounds.questions.drain(..).map(describe).collect()
    }

    /// Lets a peer answer its last probe, and returns the slots of the reads that this confirms.
    fn answer(&mut self, peer: u32, slots: &[u16]) -> Vec<u16> {
        let voter = self.rounds.voters.find(PeerId(peer), 0).unwrap();
        let answer = RoundAnswer {
            round: self.rounds.voters[voter].asked.round,
            tie: 7,
            shard: 0,
            shards: 1,
            epoch: None,
            slots: Some(slots.iter().copied().map(Slot::new).collect()),
            has_promised: false,
            generation: Some(Generation(5)),
        };
        let mut ended = Vec::new();
        self.rounds
            .handle_answer(PeerId(peer), answer, self.now, |slot| {
                ended.push(slot.number());
            });
        ended
    }
}

/// The votes of peers, each with its generation.
fn votes(all: &[(u32, u64)]) -> Votes {
    Votes::of_round(all.iter().map(|&(peer, generation)| Vote {
        host: peer.into(),
        generation: Generation(generation),
    }))
}

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}
