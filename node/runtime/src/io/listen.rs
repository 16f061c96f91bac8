//! Listening sockets: one of each kind for every shard, sharing a port with SO_REUSEPORT. They are
//! bound before the node starts, but listen only when it serves: earlier clients are refused at
//! once and need not wait. Connections are accepted with plain system calls when a socket is ready,
//! so that no accept is in the kernel when a worker stops.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::rc::Rc;
use std::thread;
use std::time::Duration;

use files::killed;
use socket2::{Domain, Protocol, SockRef, Socket, Type};

use super::descriptors::accepts_per_turn;
use super::notify::{First, Gate, race};
use crate::limits::{ACCEPT_PAUSE, API_UNREAD_BYTES_MAX, LISTEN_BACKLOG};

/// Binds `count` sockets to one address. They do not listen yet, but no other program can take the
/// address.
pub(crate) fn bind(address: SocketAddr, count: usize) -> io::Result<Vec<TcpListener>> {
    retry_while_in_use(|| try_bind(address, count))
}

/// The kernel removes an io_uring ring some time after its process has ended, and until then the
/// sockets polled on that ring still listen: a node that is restarted at once has to wait for them.
pub fn retry_while_in_use<T>(bind: impl Fn() -> io::Result<T>) -> io::Result<T> {
    for attempt in 0..IN_USE_RETRIES {
        match bind() {
            Err(error) if error.kind() != ErrorKind::AddrInUse => return Err(error),
            Err(_) if attempt == 0 => killed::wait_until_ended(),
            Err(_) => thread::sleep(IN_USE_PAUSE),
            bound => return bound,
        }
    }
    bind()
}

fn try_bind(address: SocketAddr, count: usize) -> io::Result<Vec<TcpListener>> {
    // With SO_REUSEPORT, two nodes of one user would share a port without an error: try without it
    // first.
    let probe = socket(address, false)?;
    probe.listen(LISTEN_BACKLOG)?;
    let address = probe.local_addr()?.as_socket().unwrap_or(address);
    drop(probe);
    let mut sockets = vec![socket(address, true)?];
    for _ in 1..count {
        sockets.push(socket(address, true)?);
    }
    for socket in &sockets {
        // Switch SO_REUSEADDR off: with it, other programs could listen on this address while these
        // sockets do not.
        socket.set_reuse_address(false)?;
    }
    Ok(sockets.into_iter().map(TcpListener::from).collect())
}

/// Limits how many unread bytes the kernel buffers for each client. When thousands of clients fill
/// the kernel's memory for TCP, it drops packets of other nodes, and each loss costs 200 ms.
pub(crate) fn limit_unread(socket: &TcpListener) -> io::Result<()> {
    // Accepted connections inherit this.
    SockRef::from(socket).set_recv_buffer_size(API_UNREAD_BYTES_MAX)
}

pub(crate) fn open(socket: &TcpListener) -> io::Result<()> {
    let socket = SockRef::from(socket);
    // Accepted connections inherit this. It lets the node restart at once after they have closed.
    socket.set_reuse_address(true)?;
    socket.listen(LISTEN_BACKLOG)
}

fn socket(address: SocketAddr, is_shared: bool) -> io::Result<Socket> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(is_shared)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.bind(&address.into())?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Takes the connections that are accepted on one port.
pub(crate) trait Acceptor {
    /// Logs why no connection can be accepted now.
    fn report(&self, error: &io::Error);

    /// Opens when no further connection is accepted.
    fn closing(&self) -> &Gate;

    fn connections_max(&self) -> usize;

    /// Waits until there is room for the connections of one turn, and closes idle ones if needed.
    async fn make_room(&self);

    /// Starts the tasks of a connection.
    fn take(self: &Rc<Self>, stream: TcpStream, from: SocketAddr);
}

/// Accepts connections until `acceptor` closes. While there is no room for more, new connections
/// stay in the kernel's queue.
pub(crate) async fn accept(acceptor: &Rc<impl Acceptor>, listener: TcpListener) -> io::Result<()> {
    let stop = acceptor.closing();
    let readiness = monoio::net::TcpListener::from_std(listener.try_clone()?)?;
    loop {
        if let First::Right(()) = race(acceptor.make_room(), stop.opened()).await {
            return Ok(());
        }
        match race(readiness.readable(false), stop.opened()).await {
            First::Left(ready) => ready?,
            First::Right(()) => return Ok(()),
        }
        if stop.is_open() {
            return Ok(());
        }
        let count = accepts_per_turn(acceptor.connections_max());
        if let Err(error) = accept_ready(acceptor, &listener, count) {
            acceptor.report(&error);
            let pause = monoio::time::sleep(ACCEPT_PAUSE);
            if let First::Right(()) = race(pause, stop.opened()).await {
                return Ok(());
            }
        }
    }
}

/// Accepts up to `count` waiting connections. Returns only errors that would repeat at once.
fn accept_ready(
    acceptor: &Rc<impl Acceptor>,
    listener: &TcpListener,
    count: usize,
) -> io::Result<()> {
    for _ in 0..count {
        match listener.accept() {
            Ok((stream, from)) => acceptor.take(stream, from),
            Err(error) => match error.kind() {
                ErrorKind::WouldBlock => return Ok(()),
                ErrorKind::Interrupted | ErrorKind::ConnectionAborted => {}
                _ => return Err(error),
            },
        }
    }
    Ok(())
}

const IN_USE_RETRIES: u32 = 40;
const IN_USE_PAUSE: Duration = Duration::from_millis(25);

#[cfg(test)]
mod tests {
    use super::*;

    fn bound() -> (Vec<TcpListener>, SocketAddr) {
        let any = "127.0.0.1:0".parse().expect("an address");
        let sockets = bind(any, 2).expect("a free port");
        let address = sockets[0].local_addr().expect("an address");
        assert_eq!(sockets[1].local_addr().expect("an address"), address);
        (sockets, address)
    }

    #[test]
    fn a_port_in_use_is_found_whether_its_owner_listens_or_not() {
        let (sockets, address) = bound();
        for is_open in [false, true] {
            for socket in sockets.iter().filter(|_| is_open) {
                open(socket).expect("the port is ours");
            }
            let error = bind(address, 2).expect_err("the port is in use");
            assert_eq!(error.kind(), ErrorKind::AddrInUse, "open: {is_open}");
            let error = TcpListener::bind(address).expect_err("the port is in use");
            assert_eq!(error.kind(), ErrorKind::AddrInUse, "open: {is_open}");
        }
        drop(sockets);
        bind(address, 2).expect("the port is free again");
    }

    #[test]
    fn clients_are_refused_until_the_port_is_open_and_a_restart_needs_no_wait() {
        let (sockets, address) = bound();
        let refused = TcpStream::connect(address).expect_err("the port does not listen yet");
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
        for socket in &sockets {
            open(socket).expect("the port is ours");
        }
        let client = TcpStream::connect(address).expect("the port listens");
        let accepted = sockets.iter().find_map(|socket| {
            socket.set_nonblocking(true).expect("a socket");
            socket.accept().ok()
        });
        // The side that closes first keeps the connection's address for a minute.
        drop((
            accepted.expect("one of the sockets has the connection"),
            sockets,
        ));
        drop(client);
        bind(address, 2).expect("the port is free again");
    }
}
