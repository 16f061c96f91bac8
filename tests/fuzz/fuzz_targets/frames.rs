//! Feeds arbitrary bytes to the codec of frames: `just fuzz frames`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    sim::fuzz::frames(data);
});
