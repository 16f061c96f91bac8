//! The threads of some shards stand still, while the others of their host run.

use proto::message::{Answer, Request};

use super::{Asked, Setup, World, answer, get, key, put, ring, seconds, settle};

/// The running shards kept their host in the ring, so that no slot moved.
#[test]
fn other_hosts_serve_all_keys_whichever_shards_stand_still() {
    for (shards, seed) in [&[0][..], &[1], &[2], &[0, 2]].into_iter().zip(0..) {
        let world = &mut ring_of(3, seed);
        let before = keys_of(world, 2);
        assert!(before > 0);
        for shard in shards {
            assert!(world.stop_thread(2, *shard));
        }
        let deadline = world.now() + seconds(12);
        world.run_for(seconds(9));
        expect_served(world, 0, 1);
        assert!(world.now() < deadline, "{shards:?}");
        assert_eq!(keys_of(world, 0) + keys_of(world, 1), usize::from(KEYS));

        // The waiting shards must not take each other for the cause.
        world.run_for(seconds(20));
        world.resume_threads(2);
        settle(world, 3);
        world.run_for(seconds(5));
        assert_eq!(keys_of(world, 2), before, "{shards:?}");
        expect_served(world, 1, 2);
    }
}

#[test]
fn a_lone_node_serves_with_its_other_shards() {
    let world = &mut ring_of(1, 0);
    let shard = key(0).slot().shard(SHARDS);
    assert!(world.stop_thread(0, (shard + 1) % SHARDS));
    world.run_for(seconds(20));
    let ticket = world.ask(0, shard, Asked::Key(Request::put(key(0), 0, vec![1])));
    let stored = answer(world, ticket.unwrap());
    assert!(matches!(stored, Some(Answer::Stored(_))), "{stored:?}");
}

fn ring_of(nodes: usize, seed: u64) -> World {
    let mut setup = Setup::new(seed, nodes);
    setup.shards = SHARDS;
    setup.doubt.needs_majority = nodes > 1;
    setup.slots = (0..KEYS).map(|it| key(it).slot()).collect();
    setup.slots.sort_unstable();
    setup.slots.dedup();
    let mut world = ring(setup);
    world.run_for(seconds(5));
    world
}

/// The number of keys that a node serves.
fn keys_of(world: &World, node: usize) -> usize {
    let keys = (0..KEYS).map(key);
    keys.filter(|key| {
        world
            .core(node, key.slot().shard(SHARDS))
            .unwrap()
            .serves(key)
    })
    .count()
}

#[track_caller]
fn expect_served(world: &mut World, writer: usize, reader: usize) {
    for number in 0..KEYS {
        match (put(world, writer, number), get(world, reader, number)) {
            (Answer::Stored(stored), Answer::Value(found)) => {
                assert_eq!(found.version, stored.version);
            }
            other => panic!("key {number}: {other:?}"),
        }
    }
}

const SHARDS: u8 = 3;
const KEYS: u8 = 60;
