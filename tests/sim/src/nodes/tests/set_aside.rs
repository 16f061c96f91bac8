//! A host that was off for longer than `tombstone_age` sets its copies aside.

use proto::slot::Slot;

use super::*;

/// Regression: the newest membership named only the host that had set its copy aside, because the other one
/// could log no membership. The slot stayed in doubt although both hosts were back.
#[test]
fn a_slot_is_served_after_the_only_member_of_its_group_has_set_its_copy_aside() {
    let mut setup = Setup::new(1, 2);
    (setup.tombstone_age_ms, setup.doubt.needs_majority) = (1_000, false);
    setup.slots = Slot::all()
        .filter(|slot| (0..20).any(|it| key(it).slot() == *slot))
        .collect();
    let mut world = ring(setup);
    world.run_for(seconds(5));
    for number in 0..20 {
        assert!(matches!(put(&mut world, 0, number), Answer::Stored(_)));
    }
    let healthy = world.disk(1);
    world.set_disk(
        1,
        DiskMood {
            error_one_in: 1,
            ..healthy
        },
    );
    world.partition(0, 1);
    world.run_for(seconds(20));
    world.kill(0);
    world.run_for(seconds(5));
    world.heal_all();
    world.start(0, &[1]);
    let is_void = |world: &World, slot: Slot| {
        let core = world.core(0, slot.shard(world.setup().shards));
        core.is_some_and(|it| it.shard().hard_state(slot).is_void)
    };
    let until = world.now() + seconds(60);
    while !(0..20).any(|it| is_void(&world, key(it).slot())) {
        assert!(
            world.step().is_some() && world.now() < until,
            "no copy is set aside"
        );
    }
    world.kill(1);
    world.set_disk(1, healthy);
    world.start(1, &[0]);
    world.run_for(seconds(60));
    for number in 0..20 {
        assert!(matches!(get(&mut world, 0, number), Answer::Value(_)));
        let shard = key(number).slot().shard(world.setup().shards);
        assert!((0..2).all(|node| world.core(node, shard).unwrap().doubt_report().in_doubt == 0));
    }
}
