//! Processes of this program that are killed, but have not ended yet.
//!
//! `kill -9` returns at once. The process keeps its ports and the lock of its data folder until its
//! syncs are done and its memory is freed, which can take seconds. A start that finds one of these
//! taken therefore waits for such processes before it gives up.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

/// Waits until they have all ended, but for at most a minute, because a broken disk can hold a
/// process for ever.
pub fn wait_until_ended() {
    let own = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let Some(name) = field(&own, "Name") else {
        return;
    };
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let deadline = Instant::now() + WAIT_MAX;
    for path in processes.map(|it| it.path().join("status")) {
        while fs::read_to_string(&path).is_ok_and(|status| is_ending(&status, name))
            && Instant::now() < deadline
        {
            thread::sleep(PAUSE);
        }
    }
}

/// Whether the process with this `/proc/PID/status` has the name, is killed, and has a thread left.
fn is_ending(status: &str, name: &str) -> bool {
    // The kernel never takes SIGKILL out of the pending signals of the whole process.
    let pending = field(status, "ShdPnd").and_then(|it| u64::from_str_radix(it, 16).ok());
    let is_killed = pending.is_some_and(|signals| signals & SIGKILL_BIT != 0);
    // The state is that of the first thread, which becomes a zombie while others still end.
    let is_zombie = field(status, "State").is_some_and(|it| it.starts_with('Z'));
    let has_ended = is_zombie && field(status, "Threads") == Some("1");
    field(status, "Name") == Some(name) && is_killed && !has_ended
}

fn field<'a>(status: &'a str, name: &str) -> Option<&'a str> {
    let mut lines = status.lines();
    lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(":\t"))
}

const SIGKILL_BIT: u64 = 1 << (9 - 1);
const WAIT_MAX: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_killed_process_of_this_program_with_a_thread_left_is_ending() {
        for (name, state, threads, pending, wanted) in [
            ("chordite", "D (disk sleep)", 1, 0x100, true),
            ("chordite", "Z (zombie)", 2, 0x4100, true),
            ("chordite", "Z (zombie)", 1, 0x100, false),
            ("chordite", "S (sleeping)", 4, 0x4000, false),
            ("cp", "D (disk sleep)", 1, 0x100, false),
        ] {
            let status = format!(
                "Name:\t{name}\nState:\t{state}\nThreads:\t{threads}\nShdPnd:\t{pending:016x}\n"
            );
            assert_eq!(is_ending(&status, "chordite"), wanted, "{status}");
        }
    }
}
