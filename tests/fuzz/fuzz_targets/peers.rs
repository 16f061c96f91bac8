//! Feeds arbitrary bytes to shards, as changes of the frames between them: `just fuzz peers`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    sim::fuzz::peers(data);
});
