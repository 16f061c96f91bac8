//! The parts of `bench` that run while it measures: the [`floors`] that nodes are compared with, the
//! connections of a [`flood`], and the [`traffic`] that compares a ring with etcd.
//!
//! This crate is optimised, and `bench` above it is not. A generic or `async` function is compiled
//! in the crate that calls it, so work for each request must start in a plain function here.

#![doc(hidden)]
#![forbid(unsafe_code)]

pub mod flood;
pub mod floors;
pub mod traffic;
