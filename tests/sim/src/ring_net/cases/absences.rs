//! A member's successor is absent, and the next one still names it as its predecessor.

use proto::chord::ChordOutput;
use proto::message::{Answer, Failed, FailureCode, Message, Neighbours, RequestId};

use super::*;

/// The first member of a ring of four. The test answers for the others.
struct Asker {
    chord: Chord,
    peers: Vec<Peer>,
    now: Now,
}

impl Asker {
    fn new() -> Self {
        let net = RingNet::placed(plan(1, 16), 4);
        let (peers, now) = (net.peers(4), net.time());
        let pointers = Pointers {
            predecessor: Some(peers[3].clone()),
            successors: peers[1..].to_vec(),
            ..Pointers::default()
        };
        let (config, ids) = (net.config(vec![]), RequestIds::new(0, TAG_RING, 0));
        let chord = Chord::placed(config, ids, peers[0].clone(), 1, pointers, now);
        Self { chord, peers, now }
    }

    /// Waits for the next request, which must be for this member. The predecessor answers its checks meanwhile.
    fn asks(&mut self, rank: usize) -> RequestId {
        loop {
            match self.chord.poll_output() {
                Some(ChordOutput::Ask { to, request, .. }) if to == *self.peers[3].name() => {
                    self.hears(request, 3, &self.neighbours(3));
                }
                Some(ChordOutput::Ask { to, request, .. }) => {
                    assert_eq!(to, *self.peers[rank].name());
                    return request;
                }
                Some(_) => {}
                None => {
                    self.now.mono = self.chord.poll_timeout().unwrap();
                    self.chord.handle_timeout(self.now);
                }
            }
        }
    }

    fn hears(&mut self, request: RequestId, rank: usize, answer: &Message<'_>) {
        let from = self.peers[rank].name();
        self.chord
            .handle_answer(request, from, answer, self.now)
            .unwrap();
    }

    fn neighbours(&self, rank: usize) -> Message<'static> {
        Message::Neighbours(Neighbours {
            member: self.peers[rank].clone(),
            predecessor: Some(self.peers[rank - 1].clone()),
            successors: self.peers[rank + 1..].to_vec(),
            cluster_port: 0,
        })
    }

    fn is_answered_by(&mut self, rank: usize) {
        let request = self.asks(rank);
        self.hears(request, rank, &self.neighbours(rank));
    }

    fn is_refused_by(&mut self, rank: usize) {
        let refusal = Failed {
            code: FailureCode::NotMember,
            reason: String::new(),
        };
        let request = self.asks(rank);
        self.hears(request, rank, &Message::Answer(Answer::Failed(refusal)));
    }
}

/// Regression: a host that the others could dial again was refused once more, skipped its successor for two seconds,
/// and claimed the slots of other hosts meanwhile.
#[test]
fn a_successor_that_has_refused_is_asked_in_each_round() {
    let mut asker = Asker::new();
    asker.is_answered_by(1);
    assert!(asker.chord.is_settled());
    asker.is_refused_by(1);
    for _ in 0..3 {
        asker.is_answered_by(2);
        asker.is_refused_by(1);
        assert_eq!(asker.chord.snapshot().successors, &asker.peers[2..]);
        assert!(!asker.chord.is_settled());
    }
    asker.is_answered_by(2);
    asker.is_answered_by(1);
    assert_eq!(asker.chord.snapshot().successors, &asker.peers[1..]);
}

#[test]
fn a_dead_successor_does_not_hold_up_the_next_rounds() {
    let mut asker = Asker::new();
    let dead = asker.peers[1].name().clone();
    // A request gets one more try over a new link.
    for _ in 0..2 {
        asker.asks(1);
        asker.chord.handle_unreachable(&dead, asker.now);
    }
    for _ in 0..3 {
        asker.is_answered_by(2);
    }
}
