//! Slots that both sides of a partition have served, with groups that share no host.

use proto::doubt::DoubtRules;
use proto::peer::Peer;

use super::{Setup, World, ring, seconds, settle};

/// Regression: each claim that answered a reminder held back the other reminders for seconds, so
/// slots had two owners for a minute.
#[test]
fn each_slot_has_one_owner_soon_after_a_partition() {
    let mut setup = Setup::new(1, 6);
    (setup.shards, setup.log, setup.doubt) = (1, None, DoubtRules::standard(false));
    setup.slots.retain(|it| it.number() % 8 == 0);
    let slots = setup.slots.len() as u64;
    let mut hosts = Vec::from_iter(0..6);
    hosts.sort_by_key(|it| {
        Peer::derive(&setup.params, &Setup::name(*it), 0)
            .unwrap()
            .id()
    });
    let served =
        |world: &World| -> u64 { world.shards().map(|it| it.copies_report().served).sum() };

    let mut world = ring(setup);
    world.run_for(seconds(10));
    for near in &hosts[..3] {
        for far in &hosts[3..] {
            world.partition(*near, *far);
        }
    }
    world.run_for(seconds(20));
    assert_eq!(served(&world), 2 * slots);

    world.heal_all();
    settle(&mut world, 6);
    world.run_for(seconds(3));
    assert_eq!(served(&world), slots);
}
