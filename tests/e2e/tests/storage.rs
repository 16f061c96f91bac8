//! The log and the data folder under crashes and failing disks.

mod bit_flips;
mod crash_images;
mod data_folder;
mod data_lost;
mod disk_faults;
mod failing_disk;
mod full_disk;
mod hanging_disk;
mod hard_states;
mod kill_rounds;
mod old_folders;
mod power_cut;
mod rented;
pub(crate) mod rescue;
mod thread_limit;
mod transactions;
mod volume;

/// The setting for io_uring. Where the kernel refuses that, the test says so and runs on epoll.
fn on_io_uring() -> &'static str {
    match runtime::check_io_uring() {
        Ok(_) => "io_driver = io_uring",
        Err(why) => {
            harness::skip::because(why);
            "io_driver = epoll"
        }
    }
}
