//! The clocks of a shard. Monotonic time counts while the machine is suspended, because leases rest on
//! it. The engine itself never reads a clock.

use std::cell::Cell;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use proto::time::Now;
use rustix::time::{ClockId, clock_gettime};

/// Monotonic time since the start of the process, and wall-clock time.
pub(crate) struct Clock {
    /// The uptime of the machine at the zero of monotonic time.
    start: Duration,
    turn: Cell<Option<Now>>,
    last: Cell<Duration>,
    /// The time of the last check for a pause.
    checked: Cell<Duration>,
    wall_read: Cell<Now>,
}

impl Clock {
    /// A clock with the same zero as all others of the process.
    pub(crate) fn new() -> Self {
        let clock = Self {
            start: start(),
            turn: Cell::new(None),
            last: Cell::default(),
            checked: Cell::new(monotonic()),
            wall_read: Cell::default(),
        };
        clock.read_wall();
        clock
    }

    pub(crate) fn now(&self) -> Now {
        self.turn.get().unwrap_or_else(|| {
            let now = self.read();
            self.turn.set(Some(now));
            self.last.set(now.mono);
            now
        })
    }

    /// Reads the clock again in the middle of a turn, which may last long on a busy host.
    pub(crate) fn renew(&self) {
        self.turn.set(None);
        self.now();
    }

    /// The monotonic time of the last turn, or of the current one if that has read the clock.
    pub(crate) fn last_turn(&self) -> Duration {
        self.last.get()
    }

    /// The time since the last call. The time for which the machine was suspended counts.
    pub(crate) fn pause(&self, now: Duration) -> Duration {
        now.saturating_sub(self.checked.replace(now))
    }

    pub(crate) fn read_mono(&self) -> Duration {
        since_boot().saturating_sub(self.start)
    }

    /// The reading from which wall-clock time is computed.
    pub(crate) fn wall_reading(&self) -> Now {
        self.wall_read.get()
    }

    pub(crate) fn read(&self) -> Now {
        self.wall_read.get().advanced_to(self.read_mono())
    }

    /// Whether this turn has read the time already.
    pub(crate) fn is_read(&self) -> bool {
        self.turn.get().is_some()
    }

    /// Ends the turn: the next one reads the clock again.
    pub(crate) fn end_turn(&self) {
        self.turn.set(None);
    }

    /// Converts monotonic time into an instant, for the timer.
    pub(crate) fn instant_of(&self, mono: Duration) -> Instant {
        let wait = mono.saturating_sub(self.read_mono());
        Instant::now() + wait
    }

    /// Whether the wall clock should be read again in this turn.
    pub(crate) fn is_wall_old(&self) -> bool {
        self.now().mono.saturating_sub(self.wall_read.get().mono) > WALL_CLOCK_PERIOD
    }

    /// Reads the wall clock and the uptime. Later times are computed from this reading.
    pub(crate) fn read_wall(&self) -> (Now, Duration) {
        loop {
            let uptime = since_boot();
            let mono = uptime.saturating_sub(self.start);
            let wall = files::utc::wall_clock();
            // A pause between the readings would look like a jump.
            if since_boot().saturating_sub(uptime) < WALL_CLOCK_PERIOD {
                let wall_ms = u64::try_from(wall.as_millis()).unwrap_or(u64::MAX);
                let now = Now { mono, wall_ms };
                self.wall_read.set(now);
                self.turn.set(self.turn.get().map(|_| now));
                return (now, uptime);
            }
        }
    }
}

/// Logs that the host's clock has become wrong, or right again with a correction of 0.
#[cold]
pub(crate) fn tell_correction(correction_ms: i64) {
    match correction_ms {
        0 => tracing::warn!("the node goes by the clock of this host again"),
        _ => tracing::error!("{}", explain_correction(correction_ms)),
    }
}

pub(crate) fn explain_correction(correction_ms: i64) -> String {
    let side = if correction_ms < 0 {
        "ahead of"
    } else {
        "behind"
    };
    let seconds = (correction_ms.unsigned_abs() + 500) / 1_000;
    format!(
        "the clock of this host is {seconds} s {side} the ring's time, by which the node goes on: \
         check the time service"
    )
}

/// The monotonic time of the shards, for other threads.
pub(crate) fn monotonic() -> Duration {
    let start = start();
    since_boot().saturating_sub(start)
}

fn start() -> Duration {
    static START: OnceLock<Duration> = OnceLock::new();
    *START.get_or_init(since_boot)
}

fn since_boot() -> Duration {
    let time = clock_gettime(ClockId::Boottime);
    Duration::new(time.tv_sec.cast_unsigned(), time.tv_nsec as u32)
}

pub(crate) fn cpu_time(clock: ClockId) -> Duration {
    clock_gettime(clock).try_into().unwrap_or_default()
}

/// How long wall-clock time is computed from the monotonic clock before the wall clock is read
/// again.
const WALL_CLOCK_PERIOD: Duration = engine::core::visits::READING_AGE_MAX;

/// The processor time of this thread. To read it costs a system call, so it is estimated for a millisecond.
pub(crate) fn thread_time() -> Duration {
    thread_time_at(monotonic())
}

/// The processor time of this thread at `now`, a monotonic time that the caller has just read.
pub(crate) fn thread_time_at(now: Duration) -> Duration {
    thread_local!(static LAST: Cell<Option<(Duration, Duration)>> = const { Cell::new(None) });
    if let Some((at, time)) = LAST.get()
        && let age = now.saturating_sub(at)
        && age < Duration::from_millis(1)
    {
        return time + age;
    }
    let time = cpu_time(ClockId::ThreadCPUTime);
    LAST.set(Some((now, time)));
    time
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_has_one_time_until_the_clock_is_read_again() {
        let clock = Clock::new();
        let first = clock.now();
        while clock.read().mono <= first.mono {}
        assert_eq!(clock.now(), first);
        clock.renew();
        assert!(clock.now().mono > first.mono);
    }
}
