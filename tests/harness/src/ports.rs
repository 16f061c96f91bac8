//! Ports for the nodes under test. They lie below the range from which the kernel chooses ports for
//! outgoing connections, so that a killed node finds its port free when it restarts.
//!
//! A test program reserves a block of ports with an abstract socket, and hands them out in turn. So
//! test programs that run at the same time do not collide, also those of different users.

use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::{Mutex, OnceLock};

use rustix::net::{self, AddressFamily, Shutdown, SocketFlags, SocketType};

use crate::deadline::{self, secs};

/// Finds `count` successive free ports and returns the first.
pub fn reserve(count: u16) -> u16 {
    let mut block = block()
        .lock()
        .expect("no thread panicked while it reserved ports");
    for _ in 0..2 {
        while block.next + count <= block.end {
            let first = block.next;
            block.next += count;
            if (first..first + count).all(is_free) {
                return first;
            }
        }
        // Ports of tests that have ended are free again.
        block.next = block.start;
    }
    panic!("no {count} successive free ports from {}", block.start);
}

struct Block {
    start: u16,
    next: u16,
    end: u16,
    /// Keeps the block locked while the process lives.
    _lock: UnixDatagram,
}

fn block() -> &'static Mutex<Block> {
    static BLOCK: OnceLock<Mutex<Block>> = OnceLock::new();
    BLOCK.get_or_init(|| {
        for start in (FIRST..LAST).step_by(usize::from(BLOCK_PORTS)) {
            let name = SocketAddr::from_abstract_name(format!("chordite-test-ports-{start}"));
            if let Ok(lock) = UnixDatagram::bind_addr(&name.expect("a short name")) {
                let end = start + BLOCK_PORTS;
                return Mutex::new(Block {
                    start,
                    next: start,
                    end,
                    _lock: lock,
                });
            }
        }
        panic!("every block of ports is taken: too many test programs at once");
    })
}

/// Whether a program can listen at a port of 127.0.0.1.
///
/// The probe does not listen. A child that another thread is starting has copies of all sockets for a
/// moment, and a copy that listens would keep the port taken.
#[must_use]
pub fn is_free(port: u16) -> bool {
    let (family, flags) = (AddressFamily::INET, SocketFlags::CLOEXEC);
    let probe = net::socket_with(family, SocketType::STREAM, flags, None).and_then(|socket| {
        net::sockopt::set_socket_reuseaddr(&socket, true)?;
        net::bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, port))
    });
    probe.is_ok()
}

/// Waits for the ports of a node that has ended. The kernel keeps an io_uring, and with it the
/// sockets, until the disk has completed the requests in flight.
pub(crate) fn wait_free(ports: [u16; 5]) {
    let are_free = || ports.into_iter().all(is_free).then_some(());
    deadline::until("the node's ports are free", secs(20), are_free);
}

/// Frees the port of a listener at once, also if a child has a copy of its socket.
pub fn release(listener: TcpListener) {
    net::shutdown(listener, Shutdown::Read).expect("the socket listens");
}

const FIRST: u16 = 12_000;
const LAST: u16 = 32_000;
/// More than the end-to-end tests reserve in one run. Otherwise, a test could get the ports of a
/// node that another test has killed and will start again.
const BLOCK_PORTS: u16 = 4_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_a_released_listener_does_not_keep_its_port() {
        let port = reserve(1);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        let _copy = listener.try_clone().unwrap();
        assert!(!is_free(port));
        release(listener);
        assert!(is_free(port));
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
    }
}
