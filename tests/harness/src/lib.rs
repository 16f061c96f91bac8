//! The harness of the end-to-end tests and of `bench`: it builds the real binaries, starts them as
//! processes, talks to them like any other client, and describes the machine.
//!
//! Tests start their nodes with `builder::RingBuilder`.
//!
//! Every process runs in a process group of its own, is killed when its guard is dropped (also by a
//! panic), and dies with the program that started it. Its output goes to files, whose last lines
//! are printed when a test fails. Tests wait only with [`deadline`]. Clients in this crate build
//! their bytes by hand where the bytes are the subject of the test, and use `proto` elsewhere.

#![forbid(unsafe_code)]

pub mod acknowledged;
mod admin;
pub mod binaries;
pub mod browser;
pub mod builder;
pub mod certs;
pub mod circle;
pub mod counting;
pub mod deadline;
pub mod deployed;
pub mod dht;
pub mod disk_ring;
pub mod durable;
pub mod endpoint;
pub mod fuse;
pub mod handle;
pub mod hosts;
pub mod http;
pub mod machine;
pub mod mounts;
pub mod namespace;
pub mod native;
pub mod open_files;
pub mod partitions;
pub mod pass_through;
pub mod payload;
pub mod ports;
pub mod power;
pub mod process;
pub mod random;
pub mod raw_tls;
pub mod released;
pub mod resp;
pub mod ring;
pub mod rounds;
pub mod serve;
pub mod skip;
pub mod socket;
pub mod test_slots;
pub mod tracer;
pub mod usage;
pub mod valkey;
pub mod volume;
pub mod workdir;
pub mod writer;
