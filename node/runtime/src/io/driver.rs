//! Chooses how the workers do I/O: with io_uring where it works, otherwise with epoll. The probe
//! makes a ring of the size that the workers use: a small ring may succeed where the limit of
//! locked memory refuses a real one.

use std::time::Duration;
use std::{io, thread};

use files::config::IoDriver;
use io_uring::{IoUring, Probe, opcode};
use libc::{EACCES, EINVAL, EMFILE, ENOMEM, ENOSYS, EPERM};
use monoio::time::TimeDriver;
use monoio::{FusionRuntime, IoUringDriver, LegacyDriver, RuntimeBuilder};
use thiserror::Error;

use crate::limits::RING_ENTRIES;

pub(crate) type WorkerRuntime = FusionRuntime<TimeDriver<IoUringDriver>, TimeDriver<LegacyDriver>>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct DriverChoice {
    pub(crate) driver: Driver,
    /// Shown in the log and in `/status`.
    pub(crate) reason: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Driver {
    /// io_uring with DEFER_TASKRUN: completions are processed only while the worker waits for them,
    /// which costs least.
    Deferred,
    /// io_uring without DEFER_TASKRUN, for kernels older than 6.1.
    Plain,
    Epoll,
}

#[derive(Debug, Error)]
pub(crate) enum DriverError {
    /// `io_driver = io_uring`, but io_uring does not work here: the operator has to change one of
    /// them.
    #[error("io_driver = io_uring, but {0}")]
    Demanded(String),
    /// Not even epoll works: the system's fault.
    #[error("epoll is not available: {0}")]
    Epoll(io::Error),
}

impl Driver {
    /// The driver's name in the setting `io_driver`.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Deferred | Self::Plain => "io_uring",
            Self::Epoll => "epoll",
        }
    }

    pub(crate) const fn is_uring(self) -> bool {
        matches!(self, Self::Deferred | Self::Plain)
    }

    const fn because(self, reason: String) -> DriverChoice {
        DriverChoice {
            driver: self,
            reason,
        }
    }
}

pub(crate) fn choose(setting: IoDriver) -> Result<DriverChoice, DriverError> {
    let epoll = |reason| Ok(Driver::Epoll.because(reason));
    if setting == IoDriver::Epoll {
        return epoll("io_driver = epoll".into());
    }
    probe().or_else(|reason| match setting {
        IoDriver::IoUring => Err(DriverError::Demanded(reason)),
        _ => epoll(reason),
    })
}

/// Builds the event loop of the calling thread. If io_uring fails now although the probe succeeded,
/// the worker uses epoll, unless the operator demands io_uring.
pub(crate) fn build(
    choice: &DriverChoice,
    setting: IoDriver,
) -> Result<(WorkerRuntime, DriverChoice), DriverError> {
    if choice.driver.is_uring() {
        let urb = uring_builder(choice.driver);
        let ring = retry_no_memory(|| {
            let builder = RuntimeBuilder::<IoUringDriver>::new();
            builder
                .with_entries(RING_ENTRIES)
                .uring_builder(urb.clone())
                .enable_timer()
                .build()
        });
        match ring {
            Ok(runtime) => return Ok((runtime.into(), choice.clone())),
            Err(error) if setting == IoDriver::IoUring => {
                return Err(DriverError::Demanded(refusal(&error)));
            }
            Err(error) => return build_epoll(refusal(&error)),
        }
    }
    build_epoll(choice.reason.clone())
}

fn build_epoll(reason: String) -> Result<(WorkerRuntime, DriverChoice), DriverError> {
    let runtime = RuntimeBuilder::<LegacyDriver>::new().enable_timer().build();
    let runtime = runtime.map_err(DriverError::Epoll)?;
    Ok((runtime.into(), Driver::Epoll.because(reason)))
}

/// Whether a node can use io_uring on this host. Both results say why.
pub fn check_io_uring() -> Result<String, String> {
    probe().map(|choice| choice.reason)
}

fn probe() -> Result<DriverChoice, String> {
    let attempt = |driver: Driver, reason: &str| {
        retry_no_memory(|| try_ring(driver)).map(|()| driver.because(reason.into()))
    };
    let deferred = "io_uring with DEFER_TASKRUN and SINGLE_ISSUER works";
    let plain = "io_uring without DEFER_TASKRUN, which needs Linux 6.1";
    let choice = match attempt(Driver::Deferred, deferred) {
        Err(error) if error.raw_os_error() == Some(EINVAL) => attempt(Driver::Plain, plain),
        choice => choice,
    };
    choice.map_err(|error| refusal(&error))
}

fn try_ring(driver: Driver) -> io::Result<()> {
    let ring: IoUring = uring_builder(driver).build(RING_ENTRIES)?;
    let mut probe = Probe::new();
    ring.submitter().register_probe(&mut probe)?;
    match OPERATIONS
        .iter()
        .find(|(code, _)| !probe.is_supported(*code))
    {
        None => Ok(()),
        Some((_, name)) => Err(io::Error::other(format!(
            "the kernel's io_uring lacks {name}"
        ))),
    }
}

fn uring_builder(driver: Driver) -> io_uring::Builder {
    let mut builder = IoUring::builder();
    if driver == Driver::Deferred {
        builder.setup_single_issuer().setup_defer_taskrun();
    }
    builder
}

/// Retries while there is no memory for a ring. The kernel frees a ring's memory some time after
/// the ring is closed, so a restarted node may have to wait for the rings of its previous process.
fn retry_no_memory<T>(mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    for _ in 0..NO_MEMORY_RETRIES {
        match attempt() {
            Err(error) if error.raw_os_error() == Some(ENOMEM) => thread::sleep(NO_MEMORY_PAUSE),
            result => return result,
        }
    }
    attempt()
}

/// Explains to the operator why io_uring failed.
fn refusal(error: &io::Error) -> String {
    let why = match error.raw_os_error() {
        Some(EPERM | EACCES) => "a seccomp profile or kernel.io_uring_disabled forbids it",
        Some(ENOSYS) => "this kernel or container does not support it",
        Some(ENOMEM) => "RLIMIT_MEMLOCK (ulimit -l) leaves no memory for another ring",
        Some(EMFILE) => "the limit of open files (ulimit -n) is reached",
        _ => return format!("io_uring cannot be used: {error}"),
    };
    format!("io_uring cannot be used: {why} ({error})")
}

const OPERATIONS: [(u8, &str); 11] = [
    (opcode::Accept::CODE, "accept"),
    (opcode::AsyncCancel::CODE, "cancel"),
    (opcode::Close::CODE, "close"),
    (opcode::Connect::CODE, "connect"),
    (opcode::Fsync::CODE, "fsync"),
    (opcode::PollAdd::CODE, "poll"),
    (opcode::Read::CODE, "read"),
    (opcode::Recv::CODE, "recv"),
    (opcode::Send::CODE, "send"),
    (opcode::Timeout::CODE, "timeout"),
    (opcode::Write::CODE, "write"),
];

const NO_MEMORY_RETRIES: u32 = 20;
const NO_MEMORY_PAUSE: Duration = Duration::from_millis(25);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epoll_is_taken_when_it_is_asked_for() {
        let choice = choose(IoDriver::Epoll).expect("epoll is always there");
        assert_eq!(choice.driver, Driver::Epoll);
        build(&choice, IoDriver::Epoll).expect("epoll builds");
    }

    #[test]
    fn refusals_name_their_cause() {
        let refused = refusal(&io::Error::from_raw_os_error(EPERM));
        assert!(refused.contains("seccomp"), "{refused}");
        let memory = refusal(&io::Error::from_raw_os_error(ENOMEM));
        assert!(memory.contains("RLIMIT_MEMLOCK"), "{memory}");
    }
}
