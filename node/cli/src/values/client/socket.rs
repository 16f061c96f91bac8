//! A blocking TCP connection. All operations of a request share one deadline.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use files::exit::Exit;
use proto::peer::NodeName;

use crate::address;
use crate::failure::Failure;

#[derive(Debug)]
pub(super) struct Socket {
    stream: TcpStream,
    name: NodeName,
    limit: Duration,
    deadline: Instant,
}

impl Socket {
    /// Connects to the first address of `name` that accepts.
    pub(super) fn connect(name: &NodeName, limit: Duration) -> Result<Self, Failure> {
        let deadline = Instant::now() + limit;
        let mut last = io::Error::from(io::ErrorKind::AddrNotAvailable);
        for address in address::resolve(name)? {
            match TcpStream::connect_timeout(&address, limit) {
                Ok(stream) => {
                    // Every request is a single write already; Nagle's algorithm would only delay
                    // it.
                    let _ = stream.set_nodelay(true);
                    return Ok(Self {
                        stream,
                        name: name.clone(),
                        limit,
                        deadline,
                    });
                }
                Err(error) => last = error,
            }
        }
        Err(Failure::new(
            Exit::Network,
            format!("cannot connect to {name}: {last}"),
        ))
    }

    /// Starts a new request, which has the whole time limit.
    pub(super) fn begin(&mut self) {
        self.deadline = Instant::now() + self.limit;
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let left = self.left()?;
        let written = self.stream.set_write_timeout(Some(left));
        written
            .and_then(|()| self.stream.write_all(bytes))
            .map_err(|error| self.failure(&error))
    }

    /// Appends the next received bytes to `bytes`; returns 0 at the end of the connection.
    pub(super) fn read(&mut self, bytes: &mut Vec<u8>) -> Result<usize, Failure> {
        let mut chunk = [0; 16 * 1024];
        loop {
            let left = self.left()?;
            let read = self.stream.set_read_timeout(Some(left));
            match read.and_then(|()| self.stream.read(&mut chunk)) {
                Ok(count) => {
                    bytes.extend_from_slice(&chunk[..count]);
                    return Ok(count);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(self.failure(&error)),
            }
        }
    }

    pub(super) fn closed(&self) -> Failure {
        Failure::new(
            Exit::Network,
            format!("{} closed the connection", self.name),
        )
    }

    fn left(&self) -> Result<Duration, Failure> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            Err(self.late())
        } else {
            Ok(left)
        }
    }

    fn late(&self) -> Failure {
        let message = format!("{} did not answer within {:?}", self.name, self.limit);
        Failure::new(Exit::Network, message)
    }

    fn failure(&self, error: &io::Error) -> Failure {
        match error.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => self.late(),
            _ => Failure::new(
                Exit::Network,
                format!("connection to {}: {error}", self.name),
            ),
        }
    }
}
