//! Programs that do the least for a task: the floors that nodes are compared with.

pub mod disk;
pub mod durable_floor;
pub mod echo;
mod floor_log;
pub mod gateway_echo;
pub mod minimal_client;
