//! Feeds arbitrary bytes to the reader of Redis commands: `just fuzz requests`.
//! `sim::fuzz` sends them in pieces and checks the result.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| sim::fuzz::requests(data));
