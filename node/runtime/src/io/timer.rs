//! A timer for tasks that sleep nearly all the time.
//!
//! While any task waits for monoio's timer, every sleep of the event loop has a timeout, which the
//! kernel has to start and cancel. Under light load, the loop sleeps after each request. So a long
//! wait uses a timerfd, which is set once for the whole wait.

use std::io;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use monoio::net::unix::UnixDatagram;
use monoio::time;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};

pub(crate) struct Timer(Option<TimerFd>);

struct TimerFd {
    setter: OwnedFd,
    /// A second descriptor. It is wrapped as a socket, because that has the method `readable`.
    waiter: UnixDatagram,
}

impl Timer {
    pub(crate) fn new() -> Self {
        let file = TimerFd::new().inspect_err(|error| {
            tracing::warn!(%error, "cannot make a timerfd: requests take slightly longer");
        });
        Self(file.ok())
    }

    /// Sleeps until `at`. The sleep always ends with monoio's timer, which wakes its tasks after
    /// all others. So a late shard handles the answers that have arrived, and only then timeouts.
    pub(crate) async fn sleep_until(&mut self, mut at: Instant) {
        let wait = at.saturating_duration_since(Instant::now());
        if let Some(file) = &self.0
            && wait >= WAIT_MIN
            && file.sleep(wait).await.is_ok()
        {
            at = at.max(Instant::now());
        }
        time::sleep_until(at.into()).await;
    }
}

impl TimerFd {
    fn new() -> io::Result<Self> {
        let setter = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
        let waiter = UnixDatagram::from_std(setter.try_clone()?.into())?;
        Ok(Self { setter, waiter })
    }

    /// Sleeps for `wait`. Setting the timer also clears its last expiry, so nothing is read.
    async fn sleep(&self, wait: Duration) -> io::Result<()> {
        let once = Itimerspec {
            it_interval: Timespec::default(),
            it_value: wait.try_into().map_err(io::Error::other)?,
        };
        timerfd_settime(&self.setter, TimerfdTimerFlags::empty(), &once)?;
        self.waiter.readable(false).await
    }
}

/// A shorter wait is not worth the system call and the interrupt of a timerfd.
const WAIT_MIN: Duration = Duration::from_millis(3);

#[cfg(test)]
mod tests {
    use files::config::IoDriver;

    use super::*;
    use crate::io::driver;

    /// Runs `test` with a new timer on each driver.
    fn on_both_drivers(test: impl AsyncFn(Timer)) {
        for setting in [IoDriver::Auto, IoDriver::Epoll] {
            let choice = driver::choose(setting).expect("a driver");
            let (mut runtime, _) = driver::build(&choice, setting).expect("an event loop");
            runtime.block_on(async {
                let ended = time::timeout(Duration::from_secs(20), test(Timer::new())).await;
                ended.expect("the timer fires");
            });
        }
    }

    #[test]
    fn long_waits_use_the_timerfd_and_never_end_early() {
        on_both_drivers(async |mut timer| {
            for _ in 0..3 {
                let at = Instant::now() + 100 * WAIT_MIN;
                timer.sleep_until(at).await;
                assert!(Instant::now() >= at);
                let file = timer.0.as_ref().expect("a timerfd");
                file.waiter.readable(false).await.expect("it has expired");
            }
        });
    }

    #[test]
    fn a_sleep_replaces_a_longer_one_that_was_given_up() {
        on_both_drivers(async |mut timer| {
            let long = timer.sleep_until(Instant::now() + Duration::from_secs(3600));
            assert!(time::timeout(WAIT_MIN, long).await.is_err());
            let at = Instant::now() + 2 * WAIT_MIN;
            timer.sleep_until(at).await;
            assert!(Instant::now() >= at);
        });
    }
}
