//! Processes of this program that are killed, but have not ended yet.
//!
//! `kill -9` returns at once. The process keeps its ports and the lock of its data folder until its
//! syncs are done and its memory is freed, which can take seconds. A start that finds one of these
//! taken therefore waits for such processes before it gives up.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Waits until no process of this program is in the middle of its exit. A broken disk can hold one
/// for ever, so the wait is limited, and later calls do not repeat a wait that was in vain.
pub fn wait_until_ended() {
    static HAS_GIVEN_UP: AtomicBool = AtomicBool::new(false);
    let name = |folder: &Path| fs::read(folder.join("comm")).ok();
    let Some(own) = name(Path::new("/proc/self")) else {
        return;
    };
    let deadline = Instant::now() + WAIT_MAX;
    while !HAS_GIVEN_UP.load(Ordering::Relaxed) {
        let folders = fs::read_dir("/proc").into_iter().flatten().flatten();
        let mut namesakes = folders
            .map(|it| it.path())
            .filter(|it| name(it).as_ref() == Some(&own))
            .filter_map(|it| Process::read(&it));
        let Some(ending) = namesakes.find(|it| it.is_ending) else {
            return;
        };
        if Instant::now() >= deadline {
            let pid = ending.pid;
            tracing::warn!("process {pid} has not ended in {WAIT_MAX:?}: check its disk");
            HAS_GIVEN_UP.store(true, Ordering::Relaxed);
        }
        thread::sleep(PAUSE);
    }
}

struct Process {
    pid: String,
    /// Whether it is killed or exits, and has a thread left.
    is_ending: bool,
}

impl Process {
    fn read(folder: &Path) -> Option<Self> {
        let text = |file| fs::read_to_string(folder.join(file)).ok();
        Self::parse(&text("status")?, &text("stat")?)
    }

    /// See proc_pid_status(5) and proc_pid_stat(5).
    fn parse(status: &str, stat: &str) -> Option<Self> {
        let field = |name| {
            let mut lines = status.lines();
            lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(":\t"))
        };
        // A signal is pending from the kill on. The flag covers an exit that began in another way.
        let pending = u64::from_str_radix(field("ShdPnd")?, 16).ok()?;
        let flags: u64 = stat.rsplit_once(") ")?.1.split(' ').nth(6)?.parse().ok()?;
        let is_doomed = pending & SIGKILL_BIT != 0 || flags & PF_EXITING != 0;
        // The state is that of the first thread, which becomes a zombie while others still end.
        let has_ended = field("State")?.starts_with('Z') && field("Threads")? == "1";
        Some(Self {
            pid: field("Pid")?.to_owned(),
            is_ending: is_doomed && !has_ended,
        })
    }
}

const SIGKILL_BIT: u64 = 1 << (9 - 1);
const PF_EXITING: u64 = 0x4;
const WAIT_MAX: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(25);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_ending_from_its_kill_or_exit_until_its_last_thread_is_gone() {
        for (state, threads, pending, flags, wanted) in [
            ('S', 4, 0x4000, 0x40_0000, false),
            ('D', 4, 0x100, 0x40_0000, true),
            ('R', 1, 0, 0x40_0004, true),
            ('Z', 2, 0x100, 0x40_0404, true),
            ('Z', 1, 0x100, 0x40_0404, false),
        ] {
            let status = format!(
                "Name:\ta) b\nState:\t{state}\nPid:\t7\nThreads:\t{threads}\nShdPnd:\t{pending:016x}\n"
            );
            let stat = format!("7 (a) b) {state} 1 7 7 0 -1 {flags} 0");
            let process = Process::parse(&status, &stat).unwrap();
            assert_eq!(process.is_ending, wanted, "{status}{stat}");
        }
        let own = Process::read(Path::new("/proc/self")).unwrap();
        assert_eq!(own.pid, std::process::id().to_string());
        assert!(!own.is_ending);
    }
}
