//! The number of rounds and the seed of a test rig: `CHORDITE_ROUNDS` and `CHORDITE_SEED`.
//!
//! Rigs with real processes do not repeat exactly, but the same seed chooses the same victims,
//! settings and sizes.

use std::env;
use std::time::{SystemTime, UNIX_EPOCH};

/// The seed of this run. It is printed, so that a failed run can be tried again with it.
pub fn seed(rig: &str) -> u64 {
    let given = env::var(SEED).ok();
    let seed = given.map_or_else(from_clock, |text| {
        text.parse()
            .unwrap_or_else(|_| panic!("CHORDITE_SEED must be a number, not {text:?}"))
    });
    println!("{rig}: CHORDITE_SEED={seed}");
    seed
}

/// The number of rounds: `CHORDITE_ROUNDS`, or `ordinary` when that is not set.
pub fn count(ordinary: u64) -> u64 {
    env::var(ROUNDS).map_or(ordinary, |text| {
        text.parse()
            .unwrap_or_else(|_| panic!("CHORDITE_ROUNDS must be a number, not {text:?}"))
    })
}

/// The size of a sweep: `quick` in the quick tier, and `full` in the long one, which has the release profile.
pub const fn sweep<T: Copy>(quick: T, full: T) -> T {
    if cfg!(debug_assertions) { quick } else { full }
}

pub const SEED: &str = "CHORDITE_SEED";
pub const ROUNDS: &str = "CHORDITE_ROUNDS";

fn from_clock() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |now| u64::from(now.subsec_nanos()) ^ now.as_secs() << 20)
}
