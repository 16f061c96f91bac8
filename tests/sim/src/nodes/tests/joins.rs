//! Many hosts with short successor lists join at once, so that claims miss the hosts that have the memberships.

use std::time::Duration;

use super::{Setup, World, seconds};

/// Regression: an owner lost an empty slot before it was in its group, to a claimant that lost it too.
/// The slot stayed in doubt until the third comparison.
#[test]
fn every_empty_slot_is_served_soon_after_many_joins() {
    let (mut setup, ms) = (Setup::new(10, 32), Duration::from_millis);
    setup.shards = 1;
    setup.params.successors = 2;
    setup.finger_bits = 1;
    setup.doubt.needs_majority = true;
    setup.repair_delay = seconds(30);
    setup.slots.retain(|it| it.number() % 16 == 0);
    setup.turn = (Duration::from_micros(50), ms(35));
    let mut world = World::new(setup);
    world.start(0, &[]);
    world.run_for(ms(300));
    for node in 1..32 {
        world.start(node, &[0]);
        world.run_for(ms(10));
    }
    world.run_to(seconds(14));
    assert_eq!(
        world
            .shards()
            .map(|it| it.doubt_report().in_doubt)
            .sum::<u64>(),
        0
    );
}
