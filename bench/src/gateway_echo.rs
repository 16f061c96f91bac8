//! An echo server of two processes: the floor of a request through a gateway.
//!
//! The near end passes the bytes of a client to the far end, which sends them back. The two use the
//! mutual TLS of a link between nodes. Neither parses anything. Each receives through io_uring and
//! sends with a system call of its own, as a node does without load.
//!
//! It serves one connection at a time, whose next bytes wait until the last ones are back. So it is
//! a floor of latency, not of throughput.

use std::convert::Infallible;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream as StdStream};

use harness::certs::Pems;
use monoio::io::AsyncReadRent as _;
use monoio::net::TcpStream;
use rustls::{ClientConnection, Connection, ServerConnection};

use crate::echo::{self, TURN_BYTES};

/// Serves the connections of `listener`, one after another, until the process is stopped. With
/// `far` it is the near end and connects to that address, otherwise it is the far end.
pub fn serve(listener: &TcpListener, pems: &Pems, far: Option<SocketAddr>) -> io::Result<()> {
    let (client, server) = pems.tls()?;
    echo::run(async {
        loop {
            let socket = Socket::new(listener.accept()?.0)?;
            let Err(end) = match far {
                Some(far) => {
                    let tls = ClientConnection::new(client.clone(), far.ip().into());
                    let far = Socket::new(StdStream::connect(far)?)?;
                    pass_on(socket, Link::new(far, tls)?).await
                }
                None => send_back(Link::new(socket, ServerConnection::new(server.clone()))?).await,
            };
            if end.kind() != io::ErrorKind::UnexpectedEof {
                eprintln!("a connection of the echo server has failed: {end}");
            }
        }
    })
}

/// The near end. It runs until one of its connections ends.
async fn pass_on(mut client: Socket, mut link: Link) -> io::Result<Infallible> {
    let mut answer = Vec::new();
    loop {
        let request = client.receive().await?;
        link.send(request)?;
        while answer.len() < request.len() {
            link.receive(&mut answer).await?;
        }
        client.writer.write_all(&answer)?;
        answer.clear();
    }
}

/// The far end.
async fn send_back(mut link: Link) -> io::Result<Infallible> {
    let mut request = Vec::new();
    loop {
        link.receive(&mut request).await?;
        link.send(&request)?;
        request.clear();
    }
}

struct Socket {
    reader: TcpStream,
    writer: StdStream,
    received: Vec<u8>,
}

impl Socket {
    fn new(stream: StdStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        stream.set_nonblocking(monoio::utils::is_legacy())?;
        Ok(Self {
            writer: stream.try_clone()?,
            reader: TcpStream::from_std(stream)?,
            received: Vec::with_capacity(TURN_BYTES),
        })
    }

    /// The next bytes. The end of the connection is an error.
    async fn receive(&mut self) -> io::Result<&[u8]> {
        let count;
        (count, self.received) = self.reader.read(std::mem::take(&mut self.received)).await;
        match count? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            count => Ok(&self.received[..count]),
        }
    }
}

/// The event loop closes the reader only in its next pass, which comes after the next accept.
impl Drop for Socket {
    fn drop(&mut self) {
        let _ = self.writer.shutdown(Shutdown::Both);
    }
}

/// A socket with TLS.
struct Link {
    socket: Socket,
    tls: Connection,
}

impl Link {
    fn new(socket: Socket, tls: Result<impl Into<Connection>, rustls::Error>) -> io::Result<Self> {
        let mut tls = tls.map_err(io::Error::other)?.into();
        tls.set_buffer_limit(None);
        Ok(Self { socket, tls })
    }

    /// Sends `plaintext`, or keeps it until the handshake is finished.
    fn send(&mut self, plaintext: &[u8]) -> io::Result<()> {
        self.tls.writer().write_all(plaintext)?;
        while self.tls.wants_write() {
            self.tls.write_tls(&mut self.socket.writer)?;
        }
        Ok(())
    }

    /// Receives once, and appends what it can decrypt to `plaintext`.
    async fn receive(&mut self, plaintext: &mut Vec<u8>) -> io::Result<()> {
        let is_handshaking = self.tls.is_handshaking();
        let mut received = self.socket.receive().await?;
        while !received.is_empty() && self.tls.read_tls(&mut received)? > 0 {
            let state = self.tls.process_new_packets().map_err(io::Error::other)?;
            let start = plaintext.len();
            plaintext.resize(start + state.plaintext_bytes_to_read(), 0);
            self.tls.reader().read_exact(&mut plaintext[start..])?;
        }
        if is_handshaking {
            self.send(&[])
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::Duration;

    use super::*;

    fn start(pems: &Pems, far: Option<SocketAddr>) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, pems) = (listener.local_addr().unwrap(), pems.clone());
        thread::spawn(move || serve(&listener, &pems, far));
        address
    }

    /// Sends bytes through a near and a far end, and returns those that come back.
    fn echoed(near: &Pems, far: &Pems, bytes: &[u8]) -> Vec<u8> {
        let mut client = StdStream::connect(start(near, Some(start(far, None)))).unwrap();
        client
            .set_read_timeout(Some(Duration::from_secs(30)))
            .unwrap();
        client.write_all(bytes).unwrap();
        let mut back = Vec::new();
        client
            .take(bytes.len() as u64)
            .read_to_end(&mut back)
            .unwrap();
        back
    }

    #[test]
    fn bytes_come_back_only_from_a_far_end_with_the_same_authority() {
        let [own, other] = [(); 2].map(|()| Pems::of_lone_node());
        let bytes: Vec<u8> = (0..20_000).map(|number| (number % 251) as u8).collect();
        assert_eq!(echoed(&own, &own, &bytes), bytes);
        assert_eq!(echoed(&own, &other, b"hello"), b"");
    }
}
