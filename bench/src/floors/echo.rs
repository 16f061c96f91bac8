//! A bare echo server on monoio: the floor that nodes are compared with.
//!
//! It sends back what it receives, with one receive and one send for each connection and turn of
//! the loop. Its io_uring setup is the same as the node's (DEFER_TASKRUN and SINGLE_ISSUER). It
//! does not even parse frames, so all other work of a server shows as cost over this floor.

use std::convert::Infallible;
use std::io::{self, BufRead as _, Write as _};
use std::net::SocketAddr;

use monoio::io::{AsyncReadRent, AsyncWriteRentExt};
use monoio::net::{TcpListener, TcpStream};
use monoio::{FusionDriver, RuntimeBuilder};
use rustls::Connection;

/// Serves on `address` until the process is stopped. Prints `echo HOST:PORT` once it listens.
pub fn serve(address: SocketAddr) -> io::Result<()> {
    run(async {
        let listener = TcpListener::bind(address)?;
        println!("echo {}", listener.local_addr()?);
        loop {
            let (stream, _) = listener.accept().await?;
            stream.set_nodelay(true)?;
            monoio::spawn(echo(stream));
        }
    })
}

/// Runs `work` on an event loop like that of a node, but without timers.
pub(crate) fn run<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let builder = RuntimeBuilder::<FusionDriver>::new().with_entries(RING_ENTRIES);
    builder.uring_builder(uring()).build()?.block_on(work)
}

/// The io_uring setup that the programs of this crate share. Its flags need Linux 6.1.
pub(crate) fn uring() -> io_uring::Builder {
    let mut uring = io_uring::IoUring::builder();
    uring.setup_single_issuer().setup_defer_taskrun();
    match uring.build(1) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => io_uring::IoUring::builder(),
        _ => uring,
    }
}

async fn echo(mut stream: TcpStream) {
    let mut buffer = Vec::with_capacity(TURN_BYTES);
    loop {
        let (received, filled) = stream.read(buffer).await;
        if !matches!(received, Ok(bytes) if bytes > 0) {
            return;
        }
        let (sent, mut drained) = stream.write_all(filled).await;
        if sent.is_err() {
            return;
        }
        drained.clear();
        buffer = drained;
    }
}

/// Prints why a connection has ended, unless it was closed.
pub(crate) fn tell_failure(Err(end): io::Result<Infallible>) {
    if end.kind() != io::ErrorKind::UnexpectedEof {
        eprintln!("a connection of the floor program has failed: {end}");
    }
}

/// Appends all that can be decrypted with the `received` bytes to `plaintext`.
pub(crate) fn decrypt(
    tls: &mut Connection,
    mut received: &[u8],
    plaintext: &mut Vec<u8>,
) -> io::Result<()> {
    while !received.is_empty() && tls.read_tls(&mut received)? > 0 {
        tls.process_new_packets().map_err(io::Error::other)?;
        let mut reader = tls.reader();
        while let Ok(chunk @ [_, ..]) = reader.fill_buf() {
            let length = chunk.len();
            plaintext.extend_from_slice(chunk);
            reader.consume(length);
        }
    }
    Ok(())
}

/// Encrypts `plaintext`, or keeps it until the handshake is finished. Writes all that is to be sent
/// to `out`.
pub(crate) fn encrypt(
    tls: &mut Connection,
    plaintext: &[u8],
    out: &mut impl io::Write,
) -> io::Result<()> {
    tls.writer().write_all(plaintext)?;
    while tls.wants_write() {
        tls.write_tls(out)?;
    }
    Ok(())
}

/// Most bytes echoed for one connection in one turn of the loop.
pub(crate) const TURN_BYTES: usize = 64 * 1024;

/// Rings are small because they count against RLIMIT_MEMLOCK.
pub(crate) const RING_ENTRIES: u32 = 256;
