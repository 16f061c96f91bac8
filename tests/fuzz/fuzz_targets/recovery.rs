//! Feeds arbitrary bytes to recovery as the files of a shard: `just fuzz recovery`.
//! `sim::fuzz` turns the bytes into files and checks the result.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| sim::fuzz::recovery(data));
