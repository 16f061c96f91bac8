//! The pipeline of one connection stays a pipeline, in a ring with the settings of `chordite init` that
//! splits commands on several slots.
//!
//! The parts take turns on one ring: each counts the syncs of whole nodes, or ends a node.

mod messages;
mod order;
mod syncs;

use harness::builder::RingBuilder;
use proto::key::Key;
use rustix::process::Signal;

#[test]
fn a_pipeline_shares_syncs_and_keeps_its_order() {
    let mut ring = RingBuilder::new(3)
        .set(&["shards=2", "value_max=1MiB", "cross_slot_multi=split"])
        .dev();
    ring.wait_whole(&ring.all());
    let tags = (0..).map(|number| format!("{{tag{number}}}"));
    let is_owned = |tag: &String| ring.owner(&ring.all(), Key::from_name(tag).as_bytes()) == OWNER;
    let tags = Vec::from_iter(tags.filter(is_owned).take(2));
    let tags = [tags[0].as_str(), &tags[1]];

    syncs::writes_share_syncs(&ring, [OTHER, OWNER], tags);
    for gateway in [OTHER, OWNER] {
        messages::all_arrive_in_order(&ring, gateway, THIRD);
        messages::none_passes_a_write(&ring, gateway, THIRD, tags[0]);
    }
    super::many_keys::commands_beyond_one_step_run_key_by_key_and_in_order(&ring, true);
    let errors = order::holds_at(Signal::TERM, &ring, [OTHER, OWNER], tags[0]);
    assert_eq!(errors, [], "an orderly stop fails no request");
    ring.restart(OWNER);
    ring.wait_whole(&ring.all());
    order::holds_at(Signal::KILL, &ring, [OTHER, OWNER], tags[1]);
}

/// The node that owns the slots of the hash tags.
const OWNER: usize = 0;
const OTHER: usize = 1;
const THIRD: usize = 2;
