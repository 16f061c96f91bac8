//! A bare echo server on monoio: the floor that nodes are compared with.
//!
//! It sends back what it receives, with one receive and one send for each connection and turn of
//! the loop. Its io_uring setup is the same as the node's (DEFER_TASKRUN and SINGLE_ISSUER). It
//! does not even parse frames, so all other work of a server shows as cost over this floor.
//!
//! It can also write to the disk before it answers. Then it is the floor of durable writes: all
//! bytes that wait are one batch, and several batches are in flight, as in a node's log. With TLS
//! as well, it is the floor of durable writes over the native API.

use std::io::{self, BufRead as _, Write as _};
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use monoio::io::{AsyncReadRent, AsyncWriteRentExt};
use monoio::net::{TcpListener, TcpStream};
use monoio::{FusionDriver, RuntimeBuilder};
use rustls::{Connection, ServerConfig, ServerConnection};

use crate::disk::{Batch, Segments};

/// Serves on `address` until the process is stopped. Prints `echo HOST:PORT` once it listens.
/// Writes everything to segments in `folder`, if there is one, before it answers. `tls` is used
/// only together with a folder.
pub fn serve(
    address: SocketAddr,
    folder: Option<&Path>,
    tls: Option<&Arc<ServerConfig>>,
) -> io::Result<()> {
    run(async {
        let log = folder.map(start_log).transpose()?;
        let listener = TcpListener::bind(address)?;
        println!("echo {}", listener.local_addr()?);
        loop {
            let (stream, _) = listener.accept().await?;
            stream.set_nodelay(true)?;
            if let (Some(log), Some(tls)) = (&log, tls) {
                let tls = ServerConnection::new(Arc::clone(tls)).map_err(io::Error::other)?;
                monoio::spawn(echo_in_tls(stream, log.clone(), tls.into()));
            } else {
                monoio::spawn(echo(stream, log.clone()));
            }
        }
    })
}

/// Runs `work` on an event loop like that of a node, but without timers.
pub(crate) fn run<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let builder = RuntimeBuilder::<FusionDriver>::new().with_entries(RING_ENTRIES);
    builder.uring_builder(uring()).build()?.block_on(work)
}

/// The io_uring setup that the programs of this crate share.
pub(crate) fn uring() -> io_uring::Builder {
    let mut uring = io_uring::IoUring::builder();
    uring.setup_single_issuer().setup_defer_taskrun();
    uring
}

async fn echo(mut stream: TcpStream, log: Option<Log>) {
    let mut buffer = Vec::with_capacity(TURN_BYTES);
    loop {
        let (received, mut filled) = stream.read(buffer).await;
        if !matches!(received, Ok(bytes) if bytes > 0) {
            return;
        }
        if let Some(log) = &log {
            match keep(log, filled).await {
                Some(kept) => filled = kept,
                None => return,
            }
        }
        let (sent, mut drained) = stream.write_all(filled).await;
        if sent.is_err() {
            return;
        }
        drained.clear();
        buffer = drained;
    }
}

/// Serves one connection until it ends or fails.
async fn echo_in_tls(mut stream: TcpStream, log: Log, mut tls: Connection) -> Option<()> {
    tls.set_buffer_limit(None);
    // The plaintext may include a record that began earlier, and must stay below `TURN_BYTES`.
    let mut received = Vec::with_capacity(TURN_BYTES / 2);
    let (mut plaintext, mut out) = (Vec::new(), Vec::new());
    loop {
        let count;
        (count, received) = stream.read(received).await;
        count.ok().filter(|count| *count > 0)?;
        decrypt(&mut tls, &received, &mut plaintext).ok()?;
        if !plaintext.is_empty() {
            plaintext = keep(&log, plaintext).await?;
        }
        encrypt(&mut tls, &plaintext, &mut out).ok()?;
        let sent;
        (sent, out) = stream.write_all(out).await;
        sent.ok()?;
        plaintext.clear();
        out.clear();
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

/// Bytes that wait for the disk. They are sent back when they are durable.
pub(crate) struct Waiting {
    bytes: Vec<u8>,
    done: flume::Sender<Vec<u8>>,
}

pub(crate) type Log = flume::Sender<Waiting>;

/// Waits until `bytes` are durable, and returns them; `None` if the disk has failed.
pub(crate) async fn keep(log: &Log, bytes: Vec<u8>) -> Option<Vec<u8>> {
    let (done, kept) = flume::bounded(1);
    log.send(Waiting { bytes, done }).ok()?;
    kept.recv_async().await.ok()
}

pub(crate) fn start_log(folder: &Path) -> io::Result<Log> {
    let (log, queue) = flume::unbounded();
    let segments = Rc::new(Segments::open(folder)?);
    for _ in 0..IN_FLIGHT {
        let (queue, segments) = (queue.clone(), Rc::clone(&segments));
        monoio::spawn(async move {
            if let Err(error) = write_batches(&queue, &segments).await {
                eprintln!("the echo server cannot write: {error}");
            }
        });
    }
    Ok(log)
}

/// Writes all bytes that wait as one batch, again and again.
async fn write_batches(queue: &flume::Receiver<Waiting>, segments: &Segments) -> io::Result<()> {
    let mut batch = Batch::with_capacity((BATCH_TURNS * TURN_BYTES) as u64);
    while let Ok(first) = queue.recv_async().await {
        let others = queue.try_iter().take(BATCH_TURNS - 1);
        let taken: Vec<Waiting> = std::iter::once(first).chain(others).collect();
        batch.clear();
        taken.iter().for_each(|waiting| batch.push(&waiting.bytes));
        batch = segments.write(batch).await?;
        for Waiting { bytes, done } in taken {
            // The connection may have ended.
            let _ = done.send(bytes);
        }
    }
    Ok(())
}

/// Most bytes echoed for one connection in one turn of the loop.
pub(crate) const TURN_BYTES: usize = 64 * 1024;

/// Rings are small because they count against RLIMIT_MEMLOCK.
pub(crate) const RING_ENTRIES: u32 = 256;

/// Batches in flight, as many as in a node's log.
const IN_FLIGHT: usize = 4;

/// Most turns of connections in a batch.
const BATCH_TURNS: usize = 16;

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use harness::certs::Pems;
    use rustls::{ClientConnection, StreamOwned};

    use super::*;

    #[test]
    fn bytes_are_on_the_disk_before_they_are_sent_back() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path();
        let mut runtime = RuntimeBuilder::<FusionDriver>::new().build().unwrap();
        runtime.block_on(async {
            let log = start_log(path).unwrap();
            for (number, text) in [b"one", b"two"].into_iter().enumerate() {
                assert_eq!(keep(&log, text.to_vec()).await.unwrap(), text);
                let segment = std::fs::read(path.join("0.segment")).unwrap();
                let block = &segment[4096 * (number + 1)..];
                assert!(block.starts_with(text), "each batch has a block of its own");
            }
        });
    }

    #[test]
    fn with_tls_the_disk_gets_the_plaintext() {
        let (pems, folder) = (Pems::of_lone_node(), tempfile::tempdir().unwrap());
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, (client, server)) = (listener.local_addr().unwrap(), pems.tls().unwrap());
        let asker = std::thread::spawn(move || {
            let tls = ClientConnection::new(client, address.ip().into()).unwrap();
            let socket = std::net::TcpStream::connect(address).unwrap();
            let (mut stream, mut back) = (StreamOwned::new(tls, socket), [0; 5]);
            stream.write_all(b"hello").unwrap();
            stream.read_exact(&mut back).unwrap();
            back
        });
        let served = run(async {
            let stream = listener.accept()?.0;
            stream.set_nonblocking(monoio::utils::is_legacy())?;
            let tls = ServerConnection::new(server).unwrap().into();
            Ok(echo_in_tls(TcpStream::from_std(stream)?, start_log(folder.path())?, tls).await)
        });
        served.unwrap();
        assert_eq!(&asker.join().unwrap(), b"hello");
        let segment = std::fs::read(folder.path().join("0.segment")).unwrap();
        assert!(segment[4096..].starts_with(b"hello"));
    }
}
