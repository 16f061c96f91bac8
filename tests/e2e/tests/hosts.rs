//! From empty hosts to a ring in service, and its operation.

mod backups;
mod bundles;
mod certificates;
mod containers;
mod deploy;
mod disk_speed;
mod doctor;
mod exclusion;
mod failover;
mod following;
mod kubernetes;
mod measuring;
mod memory;
mod procedures;
mod remedies;
mod remote;
pub(crate) mod shells;
mod sizing;
mod systemd;
mod updating;
mod zones;
