//! Collections against a model.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proto::key::Key;
use proto::version::Version;
use storage::patched::{Patched, Patches};
use storage::store::delta::Delta;
use storage::store::record::Record;

use super::*;
use crate::packed;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

/// Removes `count` members at step 0, and otherwise gives them a value.
fn change(collection: &mut Collection<'_>, model: &mut Model, (first, count, step): (u8, u8, u8)) {
    let members = Vec::from_iter((first..first + count).map(|it| vec![it; 100]));
    if step == 0 {
        let removed = members.iter().filter_map(|it| model.remove(it)).count();
        let members = Vec::from_iter(members.iter().chain(&members).map(Vec::as_slice));
        return assert_eq!(collection.remove(&members), removed);
    }
    let value = match collection.of {
        Type::Hash => vec![step; usize::from(step / 2)],
        Type::SortedSet => (f64::from(step) - 2.0).to_le_bytes().to_vec(),
        _ => Vec::new(),
    };
    collection.change_scores(members.len(), |it| {
        for member in members {
            assert_eq!(
                it.insert(&member, &value),
                model.insert(member, value.clone()).is_none()
            );
        }
    });
}

fn check(collection: &Collection<'_>, model: &Model) {
    let mut wanted = Vec::from_iter(model.iter().map(|(member, value)| [&member[..], value]));
    let (of, whole) = (collection.of, collection.bytes.get().whole());
    let mut stored = Vec::from_iter(of.pairs(&whole));
    if of != Type::SortedSet {
        assert_eq!(Vec::from_iter(collection.iter()), stored);
    }
    stored.sort_unstable();
    assert_eq!(stored, wanted);
    if of == Type::SortedSet {
        wanted.sort_by_key(|it| packed::score(it[1]) as i64);
        assert_eq!(Vec::from_iter(collection.iter()), wanted);
    }
    assert_eq!(collection.copy().pack().len(), collection.packed_bytes());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: proptest::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    /// Each program works on the bytes, the deltas in flight and the index that the last one has left.
    #[test]
    fn deltas_and_kept_indexes_follow_a_map(
        of in prop::sample::select(vec![Type::Hash, Type::Set, Type::SortedSet]),
        value_max in prop::sample::select(vec![0, usize::MAX]),
        programs in prop::collection::vec((prop::collection::vec((0..60u8, prop::sample::select(vec![1, 1, 2, 40]), 0..4u8), 1..6), 0..5), 1..40),
    ) {
        let (mut model, mut kept, version) = (Model::new(), None, Version::default());
        let (mut stored, mut pending, mut len) = (of.sign().to_vec(), Patches::default(), of.sign().len());
        for (program, fate) in programs {
            let bytes = Edited::stored(Patched::new(&stored).under(&pending, len), version);
            let (mut collection, mut changed) = (Collection::new(of, bytes), model.clone());
            collection.open(kept.take(), value_max);
            program.into_iter().for_each(|it| change(&mut collection, &mut changed, it));
            check(&collection, &changed);
            if fate == 0 {
                kept = collection.index.take().filter(|it| it.version().is_some());
                kept.iter_mut().for_each(|it| it.undo());
                continue;
            }
            model = changed;
            let Some(delta) = collection.bytes.delta(of.kind()) else {
                stored = collection.pack();
                (pending, len) = (Patches::default(), stored.len());
                continue;
            };
            kept = collection.index.take();
            kept.iter_mut().for_each(|it| it.commit(version));
            let record = Record { kind: of.kind(), ..Record::new(Key::from_name("k"), version, 0, &delta) };
            let delta = Delta::of(&record).unwrap();
            delta.patches().for_each(|(at, bytes)| pending.write(at, bytes, 0));
            len = delta.len;
        }
    }
}

#[test]
fn members_with_the_same_hash_are_told_apart_and_share_a_page() {
    let twins = ["8680", "141092"].map(str::as_bytes);
    assert_eq!(hash(twins[0]), hash(twins[1]));
    let mut set = Collection::new(Type::Set, b"~".to_vec().into());
    set.open(None, usize::MAX);
    assert_eq!(twins.map(|it| set.insert(it, &[])), [true; 2]);
    assert_eq!(set.page(0, 1), (0..2, 0));
    assert_eq!(set.remove(&twins[1..]), 1);
    assert_eq!(twins.map(|it| set.get(it).is_some()), [true, false]);
}
