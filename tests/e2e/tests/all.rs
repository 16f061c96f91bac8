//! The one integration binary: all tests that need real processes, and the tidy test. To run one
//! subject: `cargo test --workspace ring::`. Heavy tests wait for a `Permit`, so that not too
//! many run at once.

#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod api;
mod cli;
mod expect;
mod hosts;
mod limits;
mod redis;
mod ring;
mod security;
mod storage;
mod tools;
