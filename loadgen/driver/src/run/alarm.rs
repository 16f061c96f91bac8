//! A timer with microsecond precision.
//!
//! The runtime's own timers tick once a millisecond, which would add half a millisecond to every
//! latency in an open loop. This timer reads a timer descriptor instead.

use std::fs::File as StdFile;
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio_uring::fs::File;

use super::runtime::IoDriver;

pub(crate) struct Alarm {
    /// Two descriptors of the same timer: one sets it, the other is read by the event loop.
    setter: OwnedFd,
    reader: Reader,
    fired: Vec<u8>,
}

impl Alarm {
    /// Must be called inside a runtime.
    pub(crate) fn new(driver: IoDriver) -> io::Result<Self> {
        let setter = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
        let timer = setter.try_clone()?;
        let reader = match driver {
            IoDriver::IoUring => Reader::IoUring(File::from_std(StdFile::from(timer))),
            #[expect(deprecated, reason = "its successor is unsafe; an OwnedFd stays open")]
            IoDriver::Epoll => {
                rustix::io::ioctl_fionbio(&timer, true)?;
                Reader::Epoll(AsyncFd::with_interest(timer, Interest::READABLE)?)
            }
        };
        Ok(Self {
            setter,
            reader,
            fired: Vec::with_capacity(8),
        })
    }

    /// Sleeps for `delay`. The future must not be dropped earlier: its read is an operation of the
    /// ring, which cannot be cancelled.
    pub(crate) async fn sleep(&mut self, delay: Duration) -> io::Result<()> {
        if delay.is_zero() {
            return Ok(());
        }
        let once = Itimerspec {
            it_interval: Timespec {
                tv_sec: 0,
                tv_nsec: 0,
            },
            it_value: Timespec {
                tv_sec: delay.as_secs().try_into().unwrap_or(i64::MAX),
                tv_nsec: delay.subsec_nanos().into(),
            },
        };
        timerfd_settime(&self.setter, TimerfdTimerFlags::empty(), &once)?;
        match &self.reader {
            Reader::IoUring(file) => {
                let mut fired = std::mem::take(&mut self.fired);
                fired.clear();
                let (result, fired) = file.read_at(fired, 0).await;
                self.fired = fired;
                result.map(drop)
            }
            Reader::Epoll(timer) => {
                let read = |timer: &OwnedFd| Ok(rustix::io::read(timer, &mut [0; 8])?);
                timer.async_io(Interest::READABLE, read).await.map(drop)
            }
        }
    }
}

enum Reader {
    IoUring(File),
    Epoll(AsyncFd<OwnedFd>),
}
