//! The census for the slot map, beside the crawl that asks every member.

use engine::operators::{AdminAnswer, AdminRequest};
use engine::request::Ticket;

use super::{Setup, World, seconds};
use crate::nodes::NodeEvent;
use crate::nodes::host::Input;

#[test]
fn a_census_finds_the_members_of_a_crawl_among_hosts_of_different_sizes() {
    let mut setup = Setup::new(0, SIZES.len());
    setup.shards = 1;
    setup.slots.truncate(8);
    let world = &mut World::new(setup);
    for (node, size) in SIZES.into_iter().enumerate() {
        world.setup.virtual_nodes = size;
        world.start(node, &[0][..node.min(1)]);
    }
    world.run_for(seconds(20));
    for running in [SIZES.len(), SIZES.len() - 1] {
        world.tell_all(0, || {
            Input::Engine(|core, now| core.handle_census(Ticket(0), now))
        });
        let counted = members(world);
        world.operate(0, AdminRequest::Ring);
        assert_eq!(counted, members(world));
        assert_eq!(
            counted.len(),
            usize::from(SIZES[..running].iter().sum::<u16>())
        );
        world.pause(running - 1);
    }
}

/// The ids in the next answer.
fn members(world: &mut World) -> Vec<String> {
    world.run_for(seconds(3));
    let listed = std::iter::from_fn(|| world.poll_event()).find_map(|event| match event {
        NodeEvent::Admin {
            answer: AdminAnswer::Ring(members),
            ..
        } => Some(members),
        _ => None,
    });
    let members = listed
        .unwrap()
        .into_iter()
        .filter(|it| it.phase == "member");
    members.map(|it| it.id).collect()
}

/// The virtual nodes of each host.
const SIZES: [u16; 5] = [2, 4, 1, 2, 3];
