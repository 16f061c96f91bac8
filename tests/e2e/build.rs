//! Lets `cargo test` run three of these tests on each core, unless `RUST_TEST_THREADS` is set. Most of
//! them wait most of the time, and the permits of the harness limit the others.

use std::{env, thread};

fn main() {
    println!("cargo::rerun-if-env-changed=RUST_TEST_THREADS");
    if env::var_os("RUST_TEST_THREADS").is_none() {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        // Cargo also passes this variable to the tests when it runs them.
        println!("cargo::rustc-env=RUST_TEST_THREADS={}", 3 * cores);
    }
}
