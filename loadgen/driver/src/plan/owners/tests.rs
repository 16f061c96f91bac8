//! The answers that count as wrong while nodes come, go and are parted from each other.

use std::time::Duration;

use reporting::IntervalStats;

use super::*;

/// The first members of five nodes in the order of their ids, and a clock in milliseconds.
struct Scene {
    peers: Vec<Peer>,
    owners: Owners,
    begin: Instant,
}

impl Scene {
    /// The view knows the nodes at these places.
    fn new(known: &[usize]) -> Self {
        let params = Owners::new("ring", &[]).params;
        let names = (1..=5).map(|port| NodeName::parse(&format!("127.0.0.1:{port}")).unwrap());
        let mut peers = Vec::from_iter(names.map(|it| Peer::derive(&params, &it, 0).unwrap()));
        peers.sort_by_key(Peer::id);
        let nodes = Vec::from_iter(known.iter().map(|it| (peers[*it].name().clone(), 1)));
        Self {
            peers,
            owners: Owners::new("ring", &nodes),
            begin: Instant::now(),
        }
    }

    fn at(&self, ms: u64) -> Instant {
        self.begin + Duration::from_millis(ms)
    }

    /// A lookup of the member at `place` names the one at `named`. Returns whether that counts as right so far.
    fn answer(&self, place: usize, named: usize, ms: u64) -> bool {
        let (before, owner) = (self.wrong().0, &self.peers[named]);
        self.owners.judge(Claim {
            position: self.peers[place].id(),
            owner: owner.id(),
            node: self.owners.learn(owner.name(), 0),
            asked: self.at(ms),
            answered: self.at(ms),
            second: ms as usize / 1_000,
        });
        self.wrong().0 == before
    }

    fn right_answers(&self, place: usize, ms: u64) -> Vec<usize> {
        Vec::from_iter((0..5).filter(|named| self.answer(place, *named, ms)))
    }

    fn check(&self, node: usize, reach: Reach, ms: u64) {
        assert!(self.owners.reach_to_check(node).is_some());
        self.owners.set_reach(node, reach, self.at(ms), self.at(ms));
    }

    /// The wrong answers of a run of two seconds, in total and in each second.
    fn wrong(&self) -> (u64, [u64; 2]) {
        let mut summary = Summary {
            intervals: vec![IntervalStats::default(); 2],
            ..Summary::default()
        };
        self.owners.count_wrong(&mut summary);
        let seconds = [0, 1].map(|it| summary.intervals[it].misdirected);
        (summary.counts.misdirected, seconds)
    }
}

const ALL: &[usize] = &[0, 1, 2, 3, 4];

#[test]
fn the_owner_is_the_next_member_that_lives() {
    let scene = Scene::new(ALL);
    let (owners, named) = (&scene.owners, |place, ms| scene.right_answers(place, ms));
    assert_eq!([named(1, 0), named(4, 0)], [[1], [4]]);
    owners.set(1, Life::Changing, false);
    owners.set(4, Life::Gone(scene.at(0)), false);
    assert_eq!((named(1, 0), named(4, 0)), (vec![1, 2], vec![0]));
    owners.set(1, Life::Gone(scene.at(1_000)), false);
    assert_eq!((named(1, 999), named(1, 1_000)), (vec![1, 2], vec![2]));
    owners.set(1, Life::Up(Some(scene.at(1_000))), false);
    assert_eq!((named(1, 500), named(1, 1_000)), (vec![1, 2], vec![1]));
    assert_eq!(owners.living().len(), 4);
}

#[test]
fn a_node_that_joins_may_own_its_keys_once_it_serves_and_must_when_it_is_ready() {
    let scene = Scene::new(&[0, 2, 3, 4]);
    assert_eq!(scene.right_answers(1, 0), [2]);
    assert_eq!((scene.owners.node_count(), scene.wrong().0), (5, 4));
    let target = Target::parse(scene.peers[1].name().as_str(), true).unwrap();
    scene.owners.confirm(4, &target);
    assert_eq!(
        (scene.wrong().0, scene.right_answers(1, 0)),
        (3, vec![1, 2])
    );
    assert!(!scene.answer(0, 1, 0) && !scene.answer(2, 1, 0));
    scene.owners.set(4, Life::Up(Some(scene.at(1_000))), false);
    assert_eq!(scene.right_answers(1, 1_000), [1]);
    assert_eq!(scene.owners.targets_after(0), [target]);
}

#[test]
fn an_answer_may_know_of_an_end_before_the_view() {
    let scene = Scene::new(ALL);
    // The second answer passes over a node that lives on, too.
    assert!(!scene.answer(1, 2, 100) && !scene.answer(1, 3, 1_100));
    scene.owners.set(1, Life::Gone(scene.at(1_200)), true);
    assert_eq!(scene.wrong(), (1, [0, 1]));
}

#[test]
fn an_answer_that_names_a_dead_node_stays_wrong_when_that_node_returns() {
    let scene = Scene::new(ALL);
    scene.owners.set(1, Life::Gone(scene.at(0)), true);
    assert!(!scene.answer(1, 1, 100) && !scene.answer(1, 1, 1_300));
    // The node may have started after this probe.
    scene.owners.note_absence(1, scene.at(1_200));
    scene.owners.set(1, Life::Changing, true);
    assert_eq!(scene.wrong(), (1, [1, 0]));
}

#[test]
fn an_answer_that_passes_over_a_sound_node_stays_wrong_when_that_node_ends() {
    let scene = Scene::new(ALL);
    assert!(!scene.answer(1, 2, 5_000));
    scene.check(1, Reach::Majority, 5_100);
    assert_eq!(scene.owners.reach_to_check(1), None);
    scene.owners.set(1, Life::Gone(scene.at(5_200)), true);
    assert_eq!(scene.wrong(), (1, [0, 1]));
}

#[test]
fn the_majority_owns_the_keys_of_the_nodes_that_are_parted_from_it() {
    for (parted, successor) in [(1..2, 2), (1..3, 3)] {
        let scene = Scene::new(ALL);
        scene.answer(1, successor, 100);
        for node in parted.clone() {
            scene.check(node, Reach::Minority, 200);
        }
        assert_eq!(scene.wrong().0, 0);
        assert_eq!(scene.right_answers(1, 300), [successor]);
        assert_eq!(scene.owners.living().len(), 5, "they still get load");
        for node in parted {
            scene.check(node, Reach::Majority, 400);
        }
        assert_eq!(scene.right_answers(1, 500), [1]);
    }
}

#[test]
fn a_node_that_does_not_tell_its_reach_may_own_its_keys() {
    let scene = Scene::new(ALL);
    scene.answer(1, 2, 100);
    scene.check(1, Reach::Unknown, 200);
    assert_eq!(
        (scene.wrong().0, scene.right_answers(1, 300)),
        (0, vec![1, 2])
    );
}

#[test]
fn a_member_tells_of_those_with_lower_indexes() {
    let Scene { peers, owners, .. } = Scene::new(&[0]);
    assert_eq!(owners.learn(peers[0].name(), 40), 0);
    assert_eq!(owners.ids(0).len(), 41);
}
