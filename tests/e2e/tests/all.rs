//! The one integration binary: all tests that need real processes, and the tidy test. To run one
//! subject: `cargo test -p chordite-e2e ring_`. Heavy tests wait for a `Permit`, so that not too
//! many run at once.
