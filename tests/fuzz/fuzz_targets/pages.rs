//! Feeds arbitrary bytes to the HTTP server of a node: `just fuzz pages`. `sim::fuzz`
//! sends them in pieces and checks the answers.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    sim::fuzz::pages(sim::fuzz::own_node(), data);
});
