//! A TCP socket on the thread's event loop.
//!
//! The stream of tokio-uring reads and writes a socket like a file, which takes a longer way
//! through the kernel than receiving and sending.

use std::io;
use std::net::TcpStream;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd};

use io_uring::types::Fd;
use io_uring::{cqueue, opcode, squeue};
use rustix::net::{SendFlags, Shutdown};
use tokio::io::Interest;
use tokio_uring::{OneshotOutputTransform, UnsubmittedOneshot};

use super::runtime::IoDriver;

/// A connected socket.
pub(crate) enum Socket {
    IoUring(TcpStream),
    Epoll(tokio::net::TcpStream),
}

impl Socket {
    pub(crate) fn new(stream: tokio::net::TcpStream, driver: IoDriver) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        match driver {
            IoDriver::Epoll => Ok(Self::Epoll(stream)),
            IoDriver::IoUring => {
                let stream = stream.into_std()?;
                // Otherwise the ring reports EAGAIN instead of waiting.
                stream.set_nonblocking(false)?;
                Ok(Self::IoUring(stream))
            }
        }
    }

    /// Receives into `buffer`, behind its first `filled` bytes. Returns the number of new bytes.
    pub(crate) async fn receive(
        &self,
        mut buffer: Vec<u8>,
        filled: usize,
    ) -> (io::Result<usize>, Vec<u8>) {
        let free = &mut buffer[filled..];
        if let Self::Epoll(stream) = self {
            let read = || Ok(rustix::io::read(stream, &mut *free)?);
            return (stream.async_io(Interest::READABLE, read).await, buffer);
        }
        let entry = opcode::Recv::new(self.fd(), free.as_mut_ptr(), length(free));
        run(entry.build(), buffer).await
    }

    /// Sends all of `bytes`.
    pub(crate) async fn send(&self, mut bytes: Vec<u8>) -> (io::Result<()>, Vec<u8>) {
        let mut sent = 0;
        while let rest @ [_, ..] = &bytes[sent..] {
            let result;
            if let Self::Epoll(stream) = self {
                let send = || Ok(rustix::net::send(stream, rest, SendFlags::NOSIGNAL)?);
                result = stream.async_io(Interest::WRITABLE, send).await;
            } else {
                let entry = opcode::Send::new(self.fd(), rest.as_ptr(), length(rest));
                let entry = entry.flags(SendFlags::NOSIGNAL.bits() as i32).build();
                (result, bytes) = run(entry, bytes).await;
            }
            match result {
                Ok(0) => return (Err(io::ErrorKind::WriteZero.into()), bytes),
                Ok(count) => sent += count,
                Err(error) => return (Err(error), bytes),
            }
        }
        (Ok(()), bytes)
    }

    /// Ends one direction or both. Operations in progress then return.
    pub(crate) fn shutdown(&self, how: Shutdown) {
        // An error only means that the socket is already disconnected.
        let _ = rustix::net::shutdown(self, how);
    }

    fn fd(&self) -> Fd {
        Fd(self.as_fd().as_raw_fd())
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::IoUring(stream) => stream.as_fd(),
            Self::Epoll(stream) => stream.as_fd(),
        }
    }
}

/// Runs an operation that points into `buffer`. The runtime owns the buffer until the kernel has
/// finished, also if the future is dropped, so the pointer stays valid. It does not own the
/// socket: a connection awaits every operation before it closes that.
async fn run(entry: squeue::Entry, buffer: Vec<u8>) -> (io::Result<usize>, Vec<u8>) {
    UnsubmittedOneshot::new(buffer, Counted, entry)
        .submit()
        .await
}

fn length(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX)
}

/// The result of an operation as a count of bytes.
struct Counted;

impl OneshotOutputTransform for Counted {
    type Output = (io::Result<usize>, Vec<u8>);
    type StoredData = Vec<u8>;

    fn transform_oneshot_output(self, buffer: Vec<u8>, done: cqueue::Entry) -> Self::Output {
        let error = |_| io::Error::from_raw_os_error(-done.result());
        (usize::try_from(done.result()).map_err(error), buffer)
    }
}
