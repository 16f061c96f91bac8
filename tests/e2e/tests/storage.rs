//! The log and the data folder under crashes and failing disks.

mod bit_flips;
mod crash_images;
mod data_folder;
mod data_lost;
mod disk_faults;
mod failing_disk;
mod full_disk;
mod kill_rounds;
mod old_folders;
mod power_cut;
mod standings;
mod transactions;
