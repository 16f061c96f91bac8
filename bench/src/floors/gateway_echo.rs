//! An echo server of several processes: the floor of a request through a gateway.
//!
//! The near end passes the bytes of a client to the far end, which sends them back. The two use the
//! mutual TLS of a link between nodes. Neither parses anything. Each receives through io_uring and
//! sends with a system call of its own, as a node does without load.
//!
//! The far end can also keep copies, as the owner of a key does. It passes the bytes to its
//! followers, which are far ends too, and writes them to its disk meanwhile. It answers when its
//! disk and one follower have them.
//!
//! It serves one connection at a time, whose next bytes wait until the last ones are back. So it is
//! a floor of latency, not of throughput.

use std::convert::Infallible;
use std::io::{self, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream as StdStream};
use std::path::PathBuf;

use harness::certs::Pems;
use monoio::io::AsyncReadRent as _;
use monoio::net::TcpStream;
use rustls::{ClientConnection, Connection, ServerConnection};

use crate::floors::echo::{self, TURN_BYTES, tell_failure};
use crate::floors::floor_log::FloorLog;

/// The task of one process.
#[derive(Debug)]
pub enum End {
    Near {
        far: SocketAddr,
    },
    Far {
        /// The folder of its log, if it writes to the disk.
        folder: Option<PathBuf>,
        followers: Vec<SocketAddr>,
    },
}

/// Serves the connections of `listener`, one after another, until the process is stopped.
pub fn serve(listener: &TcpListener, pems: &Pems, end: &End) -> io::Result<()> {
    let (client, server) = pems.tls()?;
    let connect = |to: &SocketAddr| {
        let tls = ClientConnection::new(client.clone(), to.ip().into());
        Link::new(Socket::new(StdStream::connect(to)?)?, tls)
    };
    echo::run(async {
        let log = match end {
            End::Near { .. } => None,
            End::Far { folder, .. } => {
                let start = |folder| FloorLog::start(folder, 0);
                folder.as_deref().map(start).transpose()?
            }
        };
        loop {
            let socket = Socket::new(listener.accept()?.0)?;
            tell_failure(match end {
                End::Near { far } => pass_on(socket, connect(far)?).await,
                End::Far { followers, .. } => {
                    let link = Link::new(socket, ServerConnection::new(server.clone()))?;
                    let followers = followers.iter().map(connect).collect::<io::Result<_>>()?;
                    send_back(link, log.as_ref(), Followers::start(followers)).await
                }
            });
        }
    })
}

/// The near end. It runs until one of its connections ends.
async fn pass_on(mut client: Socket, mut link: Link) -> io::Result<Infallible> {
    let mut answer = Vec::new();
    loop {
        link.exchange(client.receive().await?, &mut answer).await?;
        client.writer.write_all(&answer)?;
    }
}

/// A far end.
async fn send_back(
    mut link: Link,
    log: Option<&FloorLog>,
    mut followers: Followers,
) -> io::Result<Infallible> {
    let mut request = Vec::new();
    loop {
        while request.is_empty() {
            link.receive(&mut request).await?;
        }
        followers.send(&request);
        if let Some(log) = log {
            request = log.keep(request, 1).await?;
        }
        followers.confirmation().await?;
        link.send(&request)?;
        request.clear();
    }
}

/// The followers of a far end. Each has a task, so that a slow one delays no answer.
struct Followers {
    queues: Vec<flume::Sender<Vec<u8>>>,
    sent_bytes: usize,
    /// Each message tells how many bytes one follower has sent back in all.
    confirmed: flume::Receiver<usize>,
}

impl Followers {
    fn start(links: Vec<Link>) -> Self {
        let (confirm, confirmed) = flume::unbounded();
        let start = |link| {
            let ((queue, requests), confirm) = (flume::unbounded(), confirm.clone());
            monoio::spawn(async move { tell_failure(copy(link, &requests, &confirm).await) });
            queue
        };
        Self {
            queues: links.into_iter().map(start).collect(),
            sent_bytes: 0,
            confirmed,
        }
    }

    fn send(&mut self, request: &[u8]) {
        self.sent_bytes += request.len();
        for queue in &self.queues {
            // A follower that has failed confirms nothing.
            let _ = queue.send(request.to_vec());
        }
    }

    /// Waits until one follower has everything, if there are followers.
    async fn confirmation(&self) -> io::Result<()> {
        while !self.queues.is_empty() {
            match self.confirmed.recv_async().await {
                Ok(bytes) if bytes == self.sent_bytes => break,
                Ok(_) => {}
                Err(_) => return Err(io::Error::other("all its followers have failed")),
            }
        }
        Ok(())
    }
}

/// Passes requests to one follower. If it has fallen behind, it gets all that wait at once.
async fn copy(
    mut link: Link,
    requests: &flume::Receiver<Vec<u8>>,
    confirm: &flume::Sender<usize>,
) -> io::Result<Infallible> {
    let (mut answer, mut confirmed_bytes) = (Vec::new(), 0);
    while let Ok(mut bytes) = requests.recv_async().await {
        bytes.extend(requests.try_iter().flatten());
        link.exchange(&bytes, &mut answer).await?;
        confirmed_bytes += bytes.len();
        let _ = confirm.send(confirmed_bytes);
    }
    Err(io::ErrorKind::UnexpectedEof.into())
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

    /// Sends `request`, and waits until as many bytes have come back. They replace `answer`.
    async fn exchange(&mut self, request: &[u8], answer: &mut Vec<u8>) -> io::Result<()> {
        self.send(request)?;
        answer.clear();
        while answer.len() < request.len() {
            self.receive(answer).await?;
        }
        Ok(())
    }

    /// Sends `plaintext`, or keeps it until the handshake is finished.
    fn send(&mut self, plaintext: &[u8]) -> io::Result<()> {
        echo::encrypt(&mut self.tls, plaintext, &mut self.socket.writer)
    }

    /// Receives once, and appends what it can decrypt to `plaintext`.
    async fn receive(&mut self, plaintext: &mut Vec<u8>) -> io::Result<()> {
        let is_handshaking = self.tls.is_handshaking();
        echo::decrypt(&mut self.tls, self.socket.receive().await?, plaintext)?;
        if is_handshaking {
            self.send(&[])
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::thread;
    use std::time::Duration;

    use super::*;

    fn start(pems: &Pems, end: End) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, pems) = (listener.local_addr().unwrap(), pems.clone());
        thread::spawn(move || serve(&listener, &pems, &end));
        address
    }

    fn start_far(pems: &Pems, folder: Option<PathBuf>, followers: &[SocketAddr]) -> SocketAddr {
        let followers = followers.to_vec();
        start(pems, End::Far { folder, followers })
    }

    /// Sends bytes through a near end to `far`, and returns those that come back.
    fn echoed(near: &Pems, far: SocketAddr, bytes: &[u8]) -> Vec<u8> {
        let mut client = StdStream::connect(start(near, End::Near { far })).unwrap();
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
        assert_eq!(echoed(&own, start_far(&own, None, &[]), &bytes), bytes);
        assert_eq!(echoed(&own, start_far(&other, None, &[]), b"hello"), b"");
    }

    #[test]
    fn bytes_come_back_when_two_disks_have_them_although_a_follower_is_silent() {
        let (pems, folder) = (Pems::of_lone_node(), tempfile::tempdir().unwrap());
        let logs = ["owner", "follower"].map(|name| folder.path().join(name));
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let follower = start_far(&pems, Some(logs[1].clone()), &[]);
        let followers = [silent.local_addr().unwrap(), follower];
        let far = start_far(&pems, Some(logs[0].clone()), &followers);
        assert_eq!(echoed(&pems, far, b"hello"), b"hello");
        for log in logs {
            let segment = std::fs::read(log.join("0.segment")).unwrap();
            assert!(segment[4096..].starts_with(b"hello"), "{}", log.display());
        }
    }

    #[test]
    fn nothing_comes_back_if_no_follower_confirms() {
        let [own, other] = [(); 2].map(|()| Pems::of_lone_node());
        let far = start_far(&own, None, &[start_far(&other, None, &[])]);
        assert_eq!(echoed(&own, far, b"hello"), b"");
    }
}
