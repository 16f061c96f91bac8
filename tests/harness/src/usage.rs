//! Reads the processor time, memory and descriptors of a process, and the machine's load, from `/proc`.
//!
//! `schedstat` counts nanoseconds for each thread, but loses threads that have ended.
//! `/proc/PID/stat` loses nothing, but counts in ticks. [`Cpu::since`] takes the former and falls
//! back to the latter if threads have ended in between.

use std::fs;
use std::io;
use std::time::{Duration, Instant};

/// Processor time of one process, user and system.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Cpu {
    threads: Duration,
    ticks: Duration,
}

impl Cpu {
    /// Processor time of process `pid` so far.
    pub fn of(pid: u32) -> io::Result<Self> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        Ok(Self {
            threads: threads_time(pid)?,
            ticks: stat_time(&stat).ok_or_else(|| odd("stat"))?,
        })
    }

    /// The sum over several processes.
    pub fn of_all(pids: &[u32]) -> io::Result<Self> {
        pids.iter().try_fold(Self::default(), |sum, pid| {
            let one = Self::of(*pid)?;
            Ok(Self {
                threads: sum.threads + one.threads,
                ticks: sum.ticks + one.ticks,
            })
        })
    }

    /// Time used between `earlier` and `self`.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Duration {
        let exact = self.threads.saturating_sub(earlier.threads);
        let coarse = self.ticks.saturating_sub(earlier.ticks);
        exact.max(coarse.saturating_sub(ROUNDING))
    }
}

/// The number of times that the living threads of a process have slept, and were woken.
pub fn wakes(pid: u32) -> io::Result<u64> {
    let of_thread = |thread: fs::DirEntry| {
        let status = fs::read_to_string(thread.path().join("status")).ok()?;
        let count = status
            .lines()
            .find_map(|it| it.strip_prefix("voluntary_ctxt_switches:"));
        count?.trim().parse::<u64>().ok()
    };
    Ok(fs::read_dir(format!("/proc/{pid}/task"))?
        .flatten()
        .filter_map(of_thread)
        .sum())
}

/// Number of descriptors that process `pid` has open.
pub fn descriptors(pid: u32) -> io::Result<usize> {
    Ok(fs::read_dir(format!("/proc/{pid}/fd"))?.count())
}

pub fn resident_bytes(pid: u32) -> io::Result<u64> {
    status_bytes(pid, "VmRSS:")
}

/// The highest resident memory of process `pid` so far.
pub fn peak_bytes(pid: u32) -> io::Result<u64> {
    status_bytes(pid, "VmHWM:")
}

fn status_bytes(pid: u32, name: &str) -> io::Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    status_kib(&status, name)
        .map(|kib| kib * 1024)
        .ok_or_else(|| odd("status"))
}

fn threads_time(pid: u32) -> io::Result<Duration> {
    let mut sum = Duration::ZERO;
    for task in fs::read_dir(format!("/proc/{pid}/task"))? {
        // A thread that ends between the listing and this read is counted by the ticks.
        if let Ok(line) = fs::read_to_string(task?.path().join("schedstat")) {
            sum += schedstat_time(&line).ok_or_else(|| odd("schedstat"))?;
        }
    }
    Ok(sum)
}

/// A moving average of the load that all processes put on the machine.
#[derive(Debug)]
pub(crate) struct MachineLoad {
    /// When the busy time of all cores was last read, and what it was.
    last: Option<(Instant, Duration)>,
    busy_cores: Option<f64>,
}

impl MachineLoad {
    pub(crate) const UNKNOWN: Self = Self {
        last: None,
        busy_cores: None,
    };

    /// The mean number of busy cores over the last few seconds. It is infinite while it is unknown.
    pub(crate) fn busy_cores(&mut self) -> f64 {
        let read = || busy_time(&fs::read_to_string("/proc/stat").ok()?);
        self.update(Instant::now(), read);
        self.busy_cores.unwrap_or(f64::INFINITY)
    }

    fn update(&mut self, now: Instant, read: impl FnOnce() -> Option<Duration>) {
        // Over a shorter time, the rounding to ticks would decide.
        let is_due = self
            .last
            .is_none_or(|(then, _)| now - then >= 10 * ROUNDING);
        if is_due
            && let Some(busy) = read()
            && let Some((then, before)) = self.last.replace((now, busy))
        {
            let latest = busy.saturating_sub(before).div_duration_f64(now - then);
            let weight = (now - then).div_duration_f64(LOAD_WINDOW).min(1.0);
            let mean = self.busy_cores.get_or_insert(latest);
            *mean += weight * (latest - *mean);
        }
    }
}

/// Sums the times of all cores in the first line of `/proc/stat`, up to `steal`, except `idle` and
/// `iowait`.
fn busy_time(stat: &str) -> Option<Duration> {
    let fields = stat.lines().next()?.split_whitespace().skip(1).take(8);
    let busy = fields.enumerate().filter(|(at, _)| !matches!(at, 3 | 4));
    time_of_ticks(
        busy.map(|(_, it)| it.parse::<u64>().ok())
            .sum::<Option<_>>()?,
    )
}

/// The first field is the time on a processor in nanoseconds
/// (Documentation/scheduler/sched-stats.rst).
fn schedstat_time(line: &str) -> Option<Duration> {
    let nanos = line.split_whitespace().next()?.parse().ok()?;
    Some(Duration::from_nanos(nanos))
}

/// Sums `utime` and `stime`, fields 14 and 15 of proc(5), in ticks. The name in field 2 may contain
/// blanks.
fn stat_time(stat: &str) -> Option<Duration> {
    let (_, after_name) = stat.rsplit_once(')')?;
    let mut fields = after_name.split_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    time_of_ticks(user + system)
}

fn time_of_ticks(ticks: u64) -> Option<Duration> {
    let ticks_per_second = rustix::param::clock_ticks_per_second().max(1);
    Some(Duration::from_secs(ticks) / u32::try_from(ticks_per_second).ok()?)
}

fn status_kib(status: &str, name: &str) -> Option<u64> {
    let line = status.lines().find(|line| line.starts_with(name))?;
    line.split_whitespace().nth(1)?.parse().ok()
}

fn odd(file: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("cannot parse {file} in /proc"),
    )
}

/// `utime` and `stime` are rounded to ticks of 10 ms, both at the start and at the end.
const ROUNDING: Duration = Duration::from_millis(20);
/// Longer than the pauses of a ring that starts, so that they do not look like spare time.
const LOAD_WINDOW: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_lines_are_read() {
        let stat = "7 (a) b) S 1 2 3 4 5 6 7 8 9 10 150 50 0 0";
        let ticks = rustix::param::clock_ticks_per_second();
        assert_eq!(stat_time(stat).unwrap().as_secs(), 200 / ticks);
        assert_eq!(schedstat_time("1500 2 3\n").unwrap().as_nanos(), 1500);
        assert_eq!(status_kib("Name: x\nVmRSS:\t 12 kB\n", "VmRSS:"), Some(12));
        assert_eq!(stat_time("7 (a"), None);
        let cores = "cpu  100 200 300 7000 8000 10 20 70 90 0\ncpu0 1 2 3\n";
        assert_eq!(busy_time(cores).unwrap().as_secs(), 700 / ticks);
        assert_eq!(busy_time(""), None);
    }

    #[test]
    fn the_load_follows_the_last_seconds() {
        let (mut load, start) = (MachineLoad::UNKNOWN, Instant::now());
        let mut at = |millis, busy_millis| {
            let [elapsed, busy] = [millis, busy_millis].map(Duration::from_millis);
            load.update(start + elapsed, || Some(busy));
            load.busy_cores
        };
        assert_eq!(at(0, 500), None);
        assert_eq!(at(10, 500), None);
        assert_eq!(at(1_000, 2_500), Some(2.0));
        assert_eq!(at(2_250, 2_500), Some(1.5));
        assert_eq!(at(12_250, 7_500), Some(0.5));
    }

    #[test]
    fn ticks_count_when_threads_have_ended() {
        let at = |threads, ticks| Cpu {
            threads: Duration::from_millis(threads),
            ticks: Duration::from_millis(ticks),
        };
        assert_eq!(at(150, 150).since(&at(50, 50)).as_millis(), 100);
        assert_eq!(at(60, 550).since(&at(50, 50)).as_millis(), 480);
    }

    #[test]
    fn work_shows() {
        let before = Cpu::of(std::process::id()).unwrap();
        let mut sum = 0u64;
        while Cpu::of(std::process::id()).unwrap().since(&before) < Duration::from_millis(5) {
            sum = std::hint::black_box(sum + 1);
        }
        assert!(resident_bytes(std::process::id()).unwrap() > 0);
    }
}
