//! Feeds arbitrary bytes to the reader of configuration files: `just fuzz ini`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    sim::fuzz::ini(data, |file| files::config::Config::load(Some(file), [], &[]));
});
