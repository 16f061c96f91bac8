//! The event loop of one thread: io_uring where the kernel allows it, otherwise epoll.

use std::io;

use tokio::task::LocalSet;

pub(crate) enum Runtime {
    IoUring(tokio_uring::Runtime),
    Epoll(tokio::runtime::Runtime),
}

impl Runtime {
    /// A seccomp filter may refuse io_uring, and a kernel before 6.0 refuses the ring's flags.
    pub(crate) fn new() -> io::Result<Self> {
        ring_runtime().map(Self::IoUring).or_else(|_| {
            let mut builder = tokio::runtime::Builder::new_current_thread();
            builder.enable_all().build().map(Self::Epoll)
        })
    }

    pub(crate) const fn driver(&self) -> IoDriver {
        match self {
            Self::IoUring(_) => IoDriver::IoUring,
            Self::Epoll(_) => IoDriver::Epoll,
        }
    }

    pub(crate) fn block_on<F: Future>(&self, future: F) -> F::Output {
        match self {
            Self::IoUring(runtime) => runtime.block_on(future),
            Self::Epoll(runtime) => LocalSet::new().block_on(runtime, future),
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum IoDriver {
    #[default]
    IoUring,
    Epoll,
}

impl IoDriver {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::IoUring => "io_uring",
            Self::Epoll => "epoll",
        }
    }

    /// Lets the other tasks and their I/O run once, without sleeping.
    pub(crate) async fn turn(self) -> io::Result<()> {
        match self {
            Self::IoUring => tokio_uring::no_op().await?,
            Self::Epoll => tokio::task::yield_now().await,
        }
        Ok(())
    }
}

/// COOP_TASKRUN and SINGLE_ISSUER save interrupts. DEFER_TASKRUN would hang, because the runtime
/// waits for the ring's descriptor to become readable and not inside the ring. 256 entries stay
/// well below RLIMIT_MEMLOCK.
fn ring_runtime() -> io::Result<tokio_uring::Runtime> {
    let mut ring = tokio_uring::uring_builder();
    ring.setup_coop_taskrun().setup_single_issuer();
    tokio_uring::Runtime::new(
        tokio_uring::builder()
            .entries(RING_ENTRIES)
            .uring_builder(&ring),
    )
}

const RING_ENTRIES: u32 = 256;
