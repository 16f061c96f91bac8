//! Connected sockets of a shard: their options, and a second handle. That handle makes the first
//! sends of a turn, and shuts a connection down while its operations are in the kernel. Operations
//! are never dropped: they end because the socket is shut down, or through an [`Interrupt`].

use std::cell::Cell;
use std::io;
use std::net::{Shutdown, TcpStream as StdStream};
use std::os::fd::{AsFd, AsRawFd};
use std::rc::Rc;
use std::time::Duration;

use monoio::io::{
    AsyncReadRent, AsyncWriteRent, CancelHandle, CancelableAsyncReadRent, Canceller, OwnedReadHalf,
    OwnedWriteHalf, Splitable,
};
use monoio::net::TcpStream;
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::io::Errno;
use rustix::net::SendFlags;
use socket2::{SockRef, TcpKeepalive};

use super::receive_buffer::ReceiveBuffer;
use crate::limits::{
    API_KEEPALIVE, API_UNSENT_BYTES_MAX, API_USER_TIMEOUT, FIRST_SENDS, LINK_KEEPALIVE,
    LINK_USER_TIMEOUT,
};

pub(crate) struct Reader(OwnedReadHalf<TcpStream>);

/// Takes the buffer of a receive back from the kernel, which would keep it for as long as the client is idle.
#[derive(Default)]
pub(crate) struct Interrupt(Cell<Option<Canceller>>);

pub(crate) struct Writer {
    half: OwnedWriteHalf<TcpStream>,
    /// The second handle, for sends that do not go through the event loop.
    socket: Closer,
    first_sends: Rc<FirstSends>,
}

/// Lets the first sends of a turn go straight to the kernel. A send through the event loop needs
/// another pass of that loop for its result, which pays only if several sends share the pass.
///
/// The permission lasts beyond the end of the turn, because the writers run after that.
#[derive(Default)]
pub(crate) struct FirstSends(Cell<u8>);

/// The second handle of a connection, which any task of its shard may use.
pub(crate) struct Closer(Rc<StdStream>);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HangUp {
    /// The other side sends nothing more. Only a send shows whether it still reads.
    Finished,
    Gone,
}

/// The kind of a connection, which decides its socket options.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    /// A client of the DHT API.
    Client,
    /// Another node, or a native client until it has said so. Dead nodes have to be noticed soon.
    Link,
}

/// Sets the options of a connected socket and registers it with this thread's event loop.
pub(crate) fn open(
    stream: StdStream,
    purpose: Purpose,
    first_sends: &Rc<FirstSends>,
) -> io::Result<(Reader, Writer, Closer)> {
    // epoll needs O_NONBLOCK. io_uring waits for the socket itself, but with O_NONBLOCK it would
    // return at once.
    stream.set_nonblocking(monoio::utils::is_legacy())?;
    stream.set_nodelay(true)?;
    let socket = SockRef::from(&stream);
    let ([idle, interval], patience) = match purpose {
        Purpose::Client => (API_KEEPALIVE, API_USER_TIMEOUT),
        Purpose::Link => (LINK_KEEPALIVE, LINK_USER_TIMEOUT),
    };
    let keepalive = TcpKeepalive::new().with_time(idle).with_interval(interval);
    socket.set_tcp_keepalive(&keepalive)?;
    if purpose == Purpose::Client {
        // Thousands of clients that never read must not fill the kernel's memory for TCP.
        socket.set_tcp_notsent_lowat(API_UNSENT_BYTES_MAX)?;
    }
    // Close the connection if the other side neither acknowledges nor reads for this long.
    socket.set_tcp_user_timeout(Some(patience))?;
    let closer = Closer::of(stream.try_clone()?);
    let (reader, half) = TcpStream::from_std(stream)?.into_split();
    let writer = Writer {
        half,
        socket: Closer(Rc::clone(&closer.0)),
        first_sends: Rc::clone(first_sends),
    };
    Ok((Reader(reader), writer, closer))
}

/// Takes a socket off this thread's event loop, and leaves its connection open.
pub(crate) fn detach(reader: Reader, writer: Writer) -> io::Result<StdStream> {
    // The writing half alone would shut the connection down when it is dropped.
    drop(reader.0.reunite(writer.half));
    writer.socket.0.try_clone()
}

impl FirstSends {
    /// Call this when a turn begins.
    pub(crate) fn allow(&self) {
        self.0.set(FIRST_SENDS);
    }

    pub(crate) fn is_used_up(&self) -> bool {
        self.0.get() == 0
    }

    /// Sends the first part of `bytes` without the event loop. Returns `None` if the turn allows no
    /// more sends, or if the socket has no room.
    pub(crate) fn send(&self, socket: &Closer, bytes: &[u8]) -> Option<io::Result<usize>> {
        self.0.set(self.0.get().checked_sub(1)?);
        let bytes = &bytes[..bytes.len().min(SEND_BYTES_MAX)];
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        match rustix::net::send(&*socket.0, bytes, flags) {
            Err(Errno::AGAIN | Errno::INTR) => None,
            result => Some(result.map_err(io::Error::from)),
        }
    }
}

impl Reader {
    /// Receives into the free part of `buffer`. 0 bytes mean the end of the stream. An `interrupt` costs
    /// time, so pass one only if there is memory to free.
    pub(crate) async fn receive(
        &mut self,
        buffer: &mut ReceiveBuffer,
        interrupt: Option<&Interrupt>,
    ) -> io::Result<usize> {
        let (result, lent) = match interrupt {
            None => self.0.read(buffer.lend()).await,
            Some(interrupt) => {
                self.0
                    .cancelable_read(buffer.lend(), interrupt.handle())
                    .await
            }
        };
        buffer.put_back(lent);
        result
    }
}

impl Interrupt {
    /// Ends the receive in progress, if that has this interrupt and no bytes yet.
    pub(crate) fn raise(&self) {
        drop(self.0.take().map(Canceller::cancel));
    }

    /// Whether a receive has ended by an interrupt, and can be repeated.
    pub(crate) fn is_cause(error: &io::Error) -> bool {
        error.raw_os_error() == Some(libc::ECANCELED)
    }

    fn handle(&self) -> CancelHandle {
        let canceller = self.0.take().unwrap_or_default();
        let handle = canceller.handle();
        self.0.set(Some(canceller));
        handle
    }
}

impl Writer {
    /// Sends all of `bytes` and returns the emptied buffer. Calls `taken` whenever the kernel has
    /// accepted a part.
    pub(crate) async fn send(
        &mut self,
        bytes: Vec<u8>,
        taken: impl Fn(),
    ) -> (io::Result<()>, Vec<u8>) {
        use monoio::buf::IoBuf;
        let length = bytes.len();
        let (mut sent, mut bytes) = (0, bytes);
        while sent < length {
            let result = match self.first_sends.send(&self.socket, &bytes[sent..]) {
                Some(result) => result,
                None => {
                    let end = length.min(sent + SEND_BYTES_MAX);
                    let (result, slice) = self.half.write(bytes.slice(sent..end)).await;
                    bytes = slice.into_inner();
                    result
                }
            };
            match result {
                Ok(0) => return (Err(io::ErrorKind::WriteZero.into()), Vec::new()),
                Ok(count) => {
                    sent += count;
                    taken();
                }
                Err(error) => return (Err(error), Vec::new()),
            }
        }
        bytes.clear();
        (Ok(()), bytes)
    }
}

impl Closer {
    /// Shuts `stream` down, which is usually a second handle of a socket in use.
    pub(crate) fn of(stream: StdStream) -> Self {
        Self(Rc::new(stream))
    }

    /// Closes the sending side. The peer still receives what was sent, then the end of the stream.
    pub(crate) fn finish(&self) {
        let _ = self.0.shutdown(Shutdown::Write);
    }

    /// Closes the receiving side. Bytes that the kernel already has are still received, and answers
    /// are still sent.
    pub(crate) fn stop_reading(&self) {
        let _ = self.0.shutdown(Shutdown::Read);
    }

    /// Closes both sides at once, which completes all operations in the kernel.
    pub(crate) fn end(&self) {
        let _ = self.0.shutdown(Shutdown::Both);
    }

    /// The number of sent bytes that the other side's kernel has not acknowledged.
    #[expect(unsafe_code, reason = "no safe interface has this call")]
    pub(crate) fn unacknowledged(&self) -> u64 {
        let mut bytes: libc::c_int = 0;
        // SAFETY: the descriptor is open as long as `self`, and the call writes one `c_int`.
        // If it fails, it leaves the 0.
        let _ = unsafe { libc::ioctl(self.0.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
        u64::try_from(bytes).unwrap_or(0)
    }

    pub(crate) fn acknowledge(&self) {
        acknowledge(&*self.0);
    }

    /// Tells how the other side has ended the connection, even if bytes before that end are unread.
    pub(crate) fn hang_up(&self) -> Option<HangUp> {
        let mut socket = [PollFd::new(&*self.0, PollFlags::RDHUP)];
        rustix::event::poll(&mut socket, Some(&Timespec::default())).ok()?;
        let events = socket[0].revents();
        if events.intersects(PollFlags::HUP | PollFlags::ERR) {
            return Some(HangUp::Gone);
        }
        events
            .contains(PollFlags::RDHUP)
            .then_some(HangUp::Finished)
    }

    pub(crate) fn has_unread(&self) -> bool {
        rustix::io::ioctl_fionread(&*self.0).is_ok_and(|bytes| bytes > 0)
    }

    /// The time since the other side has connected or last sent bytes. It is zero if unread bytes
    /// wait, or if the kernel does not tell.
    pub(crate) fn silence(&self) -> Duration {
        if self.has_unread() {
            return Duration::ZERO;
        }
        Duration::from_millis(tcp_info(&*self.0).tcpi_last_data_recv.into())
    }

    /// Gives a client `more` than the usual time to read its answers.
    pub(crate) fn extend_timeout(&self, more: Duration) {
        let _ = SockRef::from(&*self.0).set_tcp_user_timeout(Some(API_USER_TIMEOUT + more));
    }

    /// Makes the kernel drop unacknowledged data when the connection ends.
    pub(crate) fn discard(&self) {
        let _ = SockRef::from(&*self.0).set_linger(Some(Duration::ZERO));
    }
}

/// Lets the kernel keep each new connection until it sends something, or for about `patience`.
#[expect(unsafe_code, reason = "no safe interface has this call")]
pub(crate) fn defer_accept(listener: impl AsFd, patience: Duration) {
    let seconds = patience.as_secs() as libc::c_int;
    // SAFETY: the descriptor is open as long as `listener`, and the call reads one `c_int`. If it fails,
    // connections are accepted at once.
    unsafe {
        libc::setsockopt(
            listener.as_fd().as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_DEFER_ACCEPT,
            (&raw const seconds).cast(),
            size_of_val(&seconds) as libc::socklen_t,
        );
    }
}

/// The time that a connection has spent in the kernel's queue. Call this before the first send.
pub(crate) fn age(socket: impl AsFd) -> Duration {
    Duration::from_millis(tcp_info(socket).tcpi_last_data_sent.into())
}

/// Acknowledges the received bytes now. No message answers the end of a TLS handshake, so the kernel would wait
/// for 40 ms, and a client without `TCP_NODELAY` holds its first request back until then.
pub(crate) fn acknowledge(socket: impl AsFd) {
    let _ = SockRef::from(&socket).set_tcp_quickack(true);
}

#[expect(unsafe_code, reason = "no safe interface has this call")]
fn tcp_info(socket: impl AsFd) -> libc::tcp_info {
    let mut length = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: the structure has only numbers, so zeros are valid. The descriptor is open as long
    // as `socket`, and the call writes at most `length` bytes. If it fails, it leaves the zeros.
    unsafe {
        let mut info: libc::tcp_info = std::mem::zeroed();
        libc::getsockopt(
            socket.as_fd().as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            (&raw mut info).cast(),
            &raw mut length,
        );
        info
    }
}

/// The reason why the kernel ends a client's connection with [`io::ErrorKind::TimedOut`].
pub(crate) const STALLED: &str = "it has stopped reading its answers, or cannot be reached";

/// The most bytes in one send. The kernel takes some tens of microseconds to copy them, and the
/// shard can do nothing else meanwhile.
const SEND_BYTES_MAX: usize = 64 * 1024;

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::thread;
    use std::time::Instant;

    use super::*;
    use crate::limits::SILENCE_MIN;

    fn connected() -> (StdStream, StdStream) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        let stream = StdStream::connect(address).expect("a connection");
        (stream, listener.accept().expect("the same connection").0)
    }

    #[test]
    fn only_the_first_sends_of_a_turn_are_made_at_once_and_they_never_wait() {
        let (stream, _other) = connected();
        let (socket, first) = (Closer::of(stream), FirstSends::default());
        first.allow();
        assert!(matches!(first.send(&socket, b"one"), Some(Ok(3))));
        assert!(matches!(first.send(&socket, b"two"), Some(Ok(3))));
        assert!(first.send(&socket, b"three").is_none());
        let in_a_turn = || {
            first.allow();
            first.send(&socket, &[0; 65_536])
        };
        while let Some(sent) = in_a_turn() {
            sent.expect("the other side is there");
        }
        socket.finish();
        assert!(matches!(in_a_turn(), Some(Err(_))));
    }

    #[test]
    fn silence_counts_from_before_the_accept_and_not_beside_unread_bytes() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        let [mut early, _silent] = [(); 2].map(|()| StdStream::connect(address).expect("a port"));
        early.write_all(b"GET").expect("room for a request");
        let clock = Closer::of(connected().1);
        let deadline = Instant::now() + Duration::from_secs(10);
        while clock.silence() < SILENCE_MIN {
            assert!(Instant::now() < deadline, "the silence does not grow");
            thread::yield_now();
        }
        let accept = || Closer::of(listener.accept().expect("a connection").0);
        assert_eq!(accept().silence(), Duration::ZERO);
        assert!(accept().silence() >= SILENCE_MIN);
    }

    #[test]
    fn sent_bytes_count_until_the_other_side_has_them() {
        let (mut stream, mut other) = connected();
        stream.set_nonblocking(true).expect("a socket");
        let closer = Closer::of(stream.try_clone().expect("another handle"));
        assert_eq!(closer.unacknowledged(), 0);
        let mut sent = 0;
        while let Ok(count) = stream.write(&[0; 65_536]) {
            sent += count;
        }
        assert!(closer.unacknowledged() > 0, "{sent} bytes were sent");
        other.read_exact(&mut vec![0; sent]).expect("all bytes");
        let deadline = Instant::now() + Duration::from_secs(10);
        while closer.unacknowledged() > 0 {
            assert!(
                Instant::now() < deadline,
                "the last bytes are never acknowledged"
            );
            thread::yield_now();
        }
    }
}
