//! Carries out a plan: threads, connections, timers, and the record of what they see.

pub(crate) mod alarm;
pub(crate) mod connection;
pub(crate) mod cpu;
pub(crate) mod digest;
pub(crate) mod dispatch;
pub(crate) mod expiry;
pub(crate) mod lane;
mod mode;
mod open_files;
pub(crate) mod outages;
pub(crate) mod progress;
pub(crate) mod recorder;
pub mod run;
pub(crate) mod runtime;
pub(crate) mod signal;
pub(crate) mod slot_map;
pub(crate) mod socket;
pub(crate) mod source;
pub(crate) mod survey;
pub(crate) mod timeline;
pub(crate) mod window;
pub(crate) mod worker;
