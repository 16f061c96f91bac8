//! The table of faults and modes. Each row is a case, and each column a [`Mode`]. A cell tells the tier
//! in which the case runs on such a ring, as the test `MODE::FILE::CASE`. With `none` it does not run there.

mod clocks;
mod copies;
mod crashes;
mod cuts;
mod detours;
mod kills;
mod losses;
mod lost_disks;
mod mode;
mod mounts;
mod moves;
mod order;
mod partitions;
mod power;
mod readiness;
mod reads;
mod restarts;
pub(super) mod stock;

use self::mode::Mode;

macro_rules! table {
    ($($file:ident { $($init:ident $serve:ident $case:ident)* })*) => {
        mod init { $(mod $file { $(cell!($init Init $file $case);)* })* }
        mod serve { $(mod $file { $(cell!($serve Serve $file $case);)* })* }
    };
}

macro_rules! cell {
    (none $($rest:tt)*) => {};
    (long $($rest:tt)*) => {
        cell!(gate $($rest)* #[ignore = "long: see the table of faults"]);
    };
    (gate $mode:ident $file:ident $case:ident $(#[$tier:meta])?) => {
        #[test]
        $(#[$tier])?
        fn $case() {
            use crate::ring::faults;
            faults::$file::$case(faults::Mode::$mode);
        }
    };
}

table! {
    //  init  serve
    power {
        long  long  nothing_is_lost_when_all_nodes_of_a_ring_are_killed
        long  long  nothing_is_lost_when_all_nodes_of_a_ring_lose_their_power
        gate  long  nothing_is_lost_in_one_power_cut_of_a_ring
        long  long  a_ring_that_never_syncs_is_found_out
    }
    kills {
        gate  long  nothing_is_lost_when_a_node_is_killed_and_one_is_stopped
        long  long  nothing_is_lost_when_nodes_of_a_ring_are_killed_or_restarted
    }
    partitions {
        gate  long  what_was_written_in_both_halves_of_a_ring_is_merged
        long  long  what_was_written_on_both_sides_of_a_cut_is_merged
    }
    cuts {
        gate  long  a_host_that_is_cut_off_starts_no_counter_and_grants_no_held_lock
        long  long  no_lock_is_granted_on_both_sides
    }
    restarts {
        gate  long  five_hosts_that_start_together_lose_nothing
        long  long  five_hosts_that_start_in_turn_lose_nothing
        none  long  half_of_a_group_is_enough_after_doubt_wait_and_less_is_not
        long  long  a_folder_is_refused_under_a_new_name_and_completes_its_ring_under_the_old_one
        long  long  a_host_that_is_back_after_tombstone_age_sets_deleted_values_aside
        none  long  a_founder_whose_logs_are_lost_does_not_found_again
    }
    clocks {
        gate  long  a_clock_that_jumps_ends_no_lock_and_prolongs_none
        long  long  a_host_that_starts_with_a_wrong_clock_keeps_the_only_copy_of_its_locks
        long  long  a_whole_ring_starts_with_one_wrong_clock
        long  long  the_first_host_of_a_ring_starts_alone_with_a_wrong_clock
        long  long  expired_values_in_the_log_do_not_keep_a_node_from_starting
    }
    crashes {
        long  long  any_node_of_eight_may_crash_and_come_back
        none  long  two_neighbours_may_crash_at_once_and_come_back
        long  long  one_ring_after_a_node_was_paused_for_twenty_seconds
        none  gate  a_ring_of_two_survives_the_crash_of_one
    }
    losses {
        long  long  slots_without_a_copy_in_reach_fail_until_their_hosts_are_back
        none  long  accept_loss_gives_up_only_the_slots_in_doubt_on_all_hosts
        long  gate  every_report_names_the_awaited_hosts_and_the_way_out
        none  gate  a_ring_of_three_serves_everything_after_two_kills
        none  long  a_ring_without_data_folders_recovers_by_itself
        gate  none  flushall_removes_nothing_while_a_slot_is_in_doubt
    }
    lost_disks {
        gate  none  a_restored_folder_removes_no_acknowledged_write
        long  none  a_salvaged_folder_removes_no_acknowledged_write
        long  none  a_salvaged_copy_stays_a_folder_of_its_ring
        long  none  an_emptied_folder_removes_no_acknowledged_write
        long  none  the_values_that_an_undeclared_restore_removes_count_as_possibly_lost
    }
    mounts {
        gate  none  a_majority_with_empty_folders_waits_for_the_real_ones
        long  none  real_folders_bring_their_values_back_after_an_accepted_loss
        gate  none  a_real_folder_joins_no_second_founding
        long  none  one_new_disk_of_two_needs_no_command
    }
    moves {
        none  long  all_values_are_readable_with_one_host_full_and_one_down
        long  long  all_values_are_readable_when_a_host_with_too_little_memory_joins
        long  long  no_read_fails_while_a_large_slot_moves_to_a_joiner_and_back_at_sigterm
        gate  long  no_read_fails_while_slots_move_to_a_joiner_and_back_at_sigterm
    }
    copies {
        long  long  a_ring_that_grows_and_shrinks_keeps_its_values
        none  long  values_outlive_the_disks_of_nodes_that_are_not_neighbours
        long  gate  a_node_that_is_retired_leaves_its_values_to_others
        none  long  values_outlive_a_zone
        long  long  a_restart_moves_no_values
        none  gate  too_few_hosts_refuse_writes
        long  gate  a_node_that_was_paused_shows_no_old_value
    }
    reads {
        none  long  reads_find_every_value_again_after_a_node_is_killed
        gate  none  single_copies_can_be_read_while_a_node_joins_and_another_one_leaves
    }
    detours {
        long  long  nodes_out_of_each_others_reach_serve_each_others_keys
        long  gate  so_they_do_with_the_default_virtual_nodes
    }
    order {
        gate  long  pipelined_reads_never_go_back_while_others_write
        gate  none  a_late_write_does_not_replace_the_next_one
        long  none  no_late_write_does_so_whichever_clock_is_behind
    }
    readiness {
        gate  long  a_host_may_fail_in_a_new_ring_and_after_a_replacement
        long  none  any_host_may_fail_in_sixteen_new_rings
    }
}
