//! Cases that need the same ring of three, and take turns on it.

use harness::builder::RingBuilder;

use super::{atomicity, conditions, costs, flush, many_keys, old_maps, redis_cluster, sentinel};

#[test]
fn a_ring_serves_discovery_long_commands_and_flushes() {
    let mut ring = RingBuilder::new(3).set(&["value_max=1MiB"]).dev();
    sentinel::each_node_names_itself_as_the_master_and_the_others_as_sentinels(&ring);
    redis_cluster::all_nodes_name_the_same_owner_for_each_slot(&ring);
    // This case counts the keys of a slot, so it is the first that writes.
    redis_cluster::a_client_is_sent_to_the_owner_at_most_once_a_second(&ring);
    atomicity::multi_and_mset_are_atomic_or_refused(&ring);
    conditions::a_value_is_replaced_or_deleted_only_if_it_is_equal(&ring);
    costs::a_get_of_a_large_collection_is_refused_without_fetching_it(&ring);
    many_keys::commands_beyond_one_step_run_key_by_key_and_in_order(&ring, false);
    flush::clients_of_a_cluster_send_flushdb_to_every_node(&ring);
    flush::flushdb_removes_all_values_of_a_local_ring(&mut ring);
    old_maps::a_client_learns_of_a_host_that_has_returned_whatever_it_sends(&mut ring);
}
