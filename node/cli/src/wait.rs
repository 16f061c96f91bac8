//! Waits for a server by asking it again.

use std::thread;
use std::time::{Duration, Instant};

/// The first answer that is final, or the last one after `limit`.
pub(crate) fn repeat<T>(limit: Duration, ask: impl Fn() -> T, is_final: impl Fn(&T) -> bool) -> T {
    let start = Instant::now();
    loop {
        let answer = ask();
        if is_final(&answer) || start.elapsed() >= limit {
            return answer;
        }
        thread::sleep(Duration::from_millis(200));
    }
}
