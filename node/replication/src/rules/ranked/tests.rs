//! One test or more for each rule of ranks.

use proto::membership::Membership;
use proto::version::Version;
use storage::store::copied::entry_of;

use super::RankState::{Foreign, Lost, Partial, Unranked, Whole};
use super::*;

const fn rank(state: RankState, counter: u64, position: u64) -> Rank {
    let term = Term { counter, tie: 0 };
    Rank {
        term,
        position,
        state,
    }
}

fn in_sync_at(position: u64) -> Tip {
    let mut tip = Tip::default();
    tip.make_whole(rank(Whole, 1, position), Lsn(0));
    tip
}

/// Takes a write that follows the position `before`, as a copy under repair does.
fn write_partial(tip: &mut Tip, before: u64, stamp: u64) {
    tip.begin_repair();
    tip.note_partial_write(rank(Partial, 1, before));
    tip.note_write(stamp);
}

fn record(name: &str, stamp: u64) -> Record<'static> {
    Record::new(
        Key::from_name(name),
        Version { stamp, source: 1 },
        0,
        b"value",
    )
}

#[test]
fn a_copy_without_a_logged_rank_is_unranked_foreign_or_lost() {
    let membership = Membership {
        term: rank(Whole, 3, 0).term,
        step: 0,
        origin: 1,
        group: [].into(),
    };
    let with_membership = HardState {
        membership: Some(membership),
        ..HardState::BLANK
    };
    let void = HardState {
        is_void: true,
        ..with_membership.clone()
    };
    let logged = rank(Whole, 4, 7);
    assert_eq!(rank_of(&with_membership, Some(logged), || true), logged);
    assert_eq!(
        rank_of(&with_membership, None, || true),
        rank(Unranked, 3, 0)
    );
    assert_eq!(rank_of(&void, Some(logged), || true).state, Lost);
    assert_eq!(rank_of(&HardState::BLANK, None, || true).state, Foreign);
    assert_eq!(rank_of(&HardState::BLANK, None, || false).state, Lost);
}

#[test]
fn a_rank_advances_only_with_the_next_write_of_its_term() {
    let mut tip = in_sync_at(10);
    assert!(tip.is_at(rank(Whole, 1, 10)));
    assert!(!tip.is_at(rank(Whole, 1, 11)) && !tip.is_at(rank(Whole, 2, 10)));
    tip.note_write(11);
    assert!(tip.is_at(rank(Whole, 1, 11)));
    write_partial(&mut tip, 15, 16);
    assert!(!tip.is_at(rank(Whole, 1, 16)));
    assert_eq!(tip.position(), 11);
}

#[test]
fn any_other_change_makes_a_copy_partial_unless_the_owner_relies_on_it() {
    assert!(may_change(rank(Partial, 1, 10)) && !may_change(rank(Whole, 1, 10)));
    assert_eq!(partial(rank(Whole, 1, 10), 0), rank(Partial, 1, 10));
    assert_eq!(partial(rank(Whole, 1, 10), 12), rank(Partial, 1, 12));
    for state in [Partial, Unranked, Lost, Foreign] {
        assert_eq!(partial(rank(state, 1, 10), 12), rank(state, 1, 10));
    }
}

#[test]
fn the_highest_whole_copy_that_reaches_a_majority_is_chosen() {
    let [low, high] = [5, 9].map(|position| rank(Whole, 2, position));
    let [partial_low, partial_high] = [5, 9].map(|position| rank(Partial, 2, position));
    let [before, after] = [1, 3].map(|counter| rank(Unranked, counter, 0));
    let (lost, later) = (Rank::default(), rank(Whole, 3, 1));
    let foreign = rank(Foreign, 0, 0);
    let (merge, wait, mirror) = (Choice::Merge, Choice::Wait, Choice::Mirror);
    // Host 0 chooses. The group has the first hosts, and the answers come from the first hosts too.
    let cases: [(&str, usize, &[Rank], Choice<usize>); _] = [
        ("the highest position", 3, &[low, high], mirror(1, high)),
        ("a later term", 3, &[high, later], mirror(1, later)),
        ("the own of equal copies", 3, &[high, high], mirror(0, high)),
        ("a minority", 3, &[high], wait),
        ("half of the group", 4, &[high, high], wait),
        (
            "a partial copy votes",
            3,
            &[partial_low, high],
            mirror(1, high),
        ),
        ("a partial copy is ahead", 3, &[low, partial_high], wait),
        (
            "a majority is not ahead",
            3,
            &[low, partial_high, low],
            mirror(0, low),
        ),
        ("no whole copy", 3, &[partial_low; 3], wait),
        ("a lost copy has no vote", 3, &[high, lost], wait),
        (
            "all answer, half is lost",
            2,
            &[high, lost],
            mirror(0, high),
        ),
        (
            "all answer, a majority is lost",
            3,
            &[high, lost, lost],
            wait,
        ),
        ("an unranked copy is left", 3, &[after, lost, lost], wait),
        ("a foreign copy has no vote", 3, &[high, foreign], wait),
        ("a foreign minority", 3, &[high, foreign, lost], wait),
        ("a foreign majority", 3, &[high, foreign, foreign], merge),
        ("a copy outside the group", 1, &[low, high], mirror(1, high)),
        (
            "no vote outside the group",
            2,
            &[low, partial_high, low],
            wait,
        ),
        (
            "unranked before the rank",
            3,
            &[before, high],
            mirror(1, high),
        ),
        ("unranked after the rank", 3, &[after, high], merge),
        ("an unranked minority", 3, &[after], wait),
    ];
    for (case, hosts, ranks, choice) in cases {
        let answers = Vec::from_iter(ranks.iter().copied().enumerate());
        let group = Vec::from_iter(0..hosts);
        assert_eq!(choose(&answers, &group, Some(0)), choice, "{case}");
    }
}

#[test]
fn a_mirror_replaces_each_record_that_differs_and_sets_newer_values_aside() {
    let list = |records: [(&str, u64); 3]| {
        let mut entries = records.map(|(name, stamp)| entry_of(&record(name, stamp)));
        entries.sort_by_key(|it| it.key);
        entries
    };
    let owner = list([("equal", 1), ("older", 1), ("missing", 1)]);
    let replica = list([("equal", 1), ("older", 2), ("surplus", 1)]);
    let mut keys = ["older", "missing", "surplus"].map(Key::from_name);
    keys.sort();
    assert_eq!(differing(&owner, &replica), keys);

    let (old, new) = (record("key", 1), record("key", 2));
    assert!(is_set_aside(&new, &old, 100) && !is_set_aside(&old, &new, 100));
    assert!(!is_set_aside(
        &Record {
            expiry_ms: 50,
            ..new
        },
        &old,
        100
    ));
}

#[test]
fn a_membership_makes_a_copy_whole_only_without_a_gap_since_the_comparison() {
    let has_gap = |writes: &[(u64, u64)], declared_at| {
        let mut tip = Tip::default();
        tip.note_comparison(Some(rank(Partial, 1, 10)));
        for &(before, stamp) in writes {
            write_partial(&mut tip, before, stamp);
        }
        tip.has_gap(rank(Partial, 1, declared_at), CopyState::InSync)
    };
    assert!(!has_gap(&[], 10));
    assert!(!has_gap(&[(10, 11), (11, 12)], 12));
    assert!(has_gap(&[(11, 12)], 12), "the first write is missing");
    assert!(has_gap(&[(10, 11), (12, 13)], 13), "a write between");
    assert!(has_gap(&[(10, 11)], 12), "the last write");
    assert!(in_sync_at(10).has_gap(rank(Whole, 1, 11), CopyState::InSync));
}
