//! The client of the Redis protocol for tests and measurements. It never repeats a command, so its
//! caller sees each failure. After one, the next command gets a new connection.

use std::io::{self, BufRead, BufReader, Read as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;

use crate::certs::Pems;
use crate::endpoint::{self, Endpoint, Stream};
use crate::socket;

#[derive(Debug)]
pub struct Client {
    endpoint: Endpoint,
    /// `None` trusts the certificate of [`endpoint::tls_settings`].
    trust: Option<Arc<ClientConfig>>,
    patience: Duration,
    stream: Option<BufReader<Stream>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// A status or a value.
    Text(String),
    Integer(i64),
    Nil,
    Error(String),
    List(Vec<Reply>),
}

impl Client {
    /// The client connects at its first request, and waits at most `patience` for each reply.
    #[must_use]
    pub const fn new(address: SocketAddr, patience: Duration) -> Self {
        Self::at(
            Endpoint {
                address,
                has_tls: false,
            },
            patience,
        )
    }

    /// Sends the commands together. Returns the first error among the replies, or else the last
    /// reply.
    pub fn ask(&mut self, commands: &[&[&str]]) -> io::Result<Reply> {
        let mut pipeline = Pipeline::default();
        commands.iter().for_each(|words| pipeline.add(words, ""));
        self.send(&pipeline.commands)?;
        let mut outcome = Reply::Nil;
        for _ in commands {
            let reply = self.receive()?;
            if !matches!(outcome, Reply::Error(_)) {
                outcome = reply;
            }
        }
        Ok(outcome)
    }

    /// Like `new`, for a node that may demand TLS.
    #[must_use]
    pub const fn at(endpoint: Endpoint, patience: Duration) -> Self {
        Self {
            endpoint,
            trust: None,
            patience,
            stream: None,
        }
    }

    /// Like `new`, with TLS to a server that has the same authority as `identity`.
    pub fn trusting(address: SocketAddr, patience: Duration, identity: &Pems) -> io::Result<Self> {
        let trust = Some(endpoint::client_config(identity)?);
        Ok(Self {
            trust,
            ..Self::at(
                Endpoint {
                    address,
                    has_tls: true,
                },
                patience,
            )
        })
    }

    /// Connects at once, and waits up to a minute for each reply.
    #[must_use]
    pub fn dial(address: SocketAddr) -> Self {
        let mut client = Self::new(address, Duration::from_secs(60));
        client.connect().expect("a connection");
        client
    }

    /// Connects unless there is a connection, and returns its socket.
    pub fn connect(&mut self) -> io::Result<&TcpStream> {
        let stream = match self.stream.take() {
            Some(stream) => stream,
            None => {
                let stream = TcpStream::connect_timeout(&self.endpoint.address, self.patience)?;
                stream.set_nodelay(true)?;
                stream.set_read_timeout(Some(self.patience))?;
                stream.set_write_timeout(Some(self.patience))?;
                BufReader::new(Stream::open(stream, self.endpoint, self.trust.as_ref())?)
            }
        };
        Ok(self.stream.insert(stream).get_ref().socket())
    }

    /// Sends any bytes, such as inline commands or a part of a command.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.connect()?;
        self.transfer(|stream| stream.get_mut().send(bytes))
    }

    /// Reads the next reply or message.
    pub fn receive(&mut self) -> io::Result<Reply> {
        self.transfer(decode)
    }

    /// Sends all commands before it reads, and compares the replies byte by byte.
    pub fn check(&mut self, pipeline: &Pipeline) {
        self.send(&pipeline.commands)
            .expect("the node reads all commands");
        self.expect(&pipeline.replies);
    }

    /// Panics unless exactly these bytes come next.
    pub fn expect(&mut self, mut rest: &[u8]) {
        let stream = self.stream.as_mut().expect("a connection");
        let mut buffer = vec![0; rest.len().min(64 * 1024)];
        while !rest.is_empty() {
            let room = buffer.len().min(rest.len());
            let count = socket::read(stream, &mut buffer[..room]).expect("the node answers");
            assert!(count > 0, "the node has closed the connection");
            let got = &buffer[..count];
            rest = rest.strip_prefix(got).unwrap_or_else(|| {
                let same = got.iter().zip(rest).take_while(|(a, b)| a == b).count();
                let [got, want] = [got, rest].map(|bytes| {
                    bytes[same.saturating_sub(20)..bytes.len().min(same + 150)].escape_ascii()
                });
                panic!("got {got}\ninstead of {want}")
            });
        }
    }

    /// All that the node sends until it closes the connection in order.
    pub fn rest(mut self) -> String {
        let mut text = String::new();
        let ended = self.transfer(|stream| stream.read_to_string(&mut text));
        ended.unwrap_or_else(|error| panic!("{error} after {text:?}"));
        text
    }

    /// A failure drops the connection, because a late reply would answer the next request.
    fn transfer<T>(
        &mut self,
        work: impl FnOnce(&mut BufReader<Stream>) -> io::Result<T>,
    ) -> io::Result<T> {
        let stream = self.stream.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        work(stream).inspect_err(|_| self.stream = None)
    }
}

/// Commands and their right replies.
#[derive(Debug, Default)]
pub struct Pipeline {
    pub commands: Vec<u8>,
    pub replies: Vec<u8>,
}

impl Pipeline {
    pub fn add(&mut self, words: &[&str], reply: &str) {
        self.commands
            .extend(format!("*{}\r\n", words.len()).as_bytes());
        for word in words {
            self.commands.extend(bulk(word).as_bytes());
        }
        self.replies.extend(reply.as_bytes());
    }
}

#[must_use]
pub fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

pub const OK: &str = "+OK\r\n";

fn decode(stream: &mut impl BufRead) -> io::Result<Reply> {
    let mut line = String::new();
    stream.read_line(&mut line)?;
    let parts = line
        .strip_suffix("\r\n")
        .and_then(|it| it.split_at_checked(1));
    let (kind, rest) = parts.ok_or(io::ErrorKind::UnexpectedEof)?;
    let length = || rest.parse::<usize>().map_err(io::Error::other);
    Ok(match kind {
        "+" => Reply::Text(rest.into()),
        "-" => Reply::Error(rest.into()),
        ":" => Reply::Integer(rest.parse().map_err(io::Error::other)?),
        "$" | "*" if rest == "-1" => Reply::Nil,
        "$" => {
            let mut bytes = vec![0; length()? + 2];
            stream.read_exact(&mut bytes)?;
            Reply::Text(String::from_utf8_lossy(&bytes[..bytes.len() - 2]).into())
        }
        // A map of RESP3 becomes the list of its keys and values.
        "*" | "%" => {
            let items = (0..length()? << usize::from(kind == "%")).map(|_| decode(stream));
            Reply::List(items.collect::<io::Result<_>>()?)
        }
        _ => return Err(io::Error::other(format!("not a reply: {line}"))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_holds_replies_of_every_kind() {
        let list = decode(&mut &b"*4\r\n:7\r\n$4\r\na\r\nb\r\n$-1\r\n-NO x\r\n"[..]).unwrap();
        let wanted = [
            Reply::Integer(7),
            Reply::Text("a\r\nb".into()),
            Reply::Nil,
            Reply::Error("NO x".into()),
        ];
        assert_eq!(list, Reply::List(wanted.into()));
        assert!(decode(&mut &b"*2\r\n:7\r\n"[..]).is_err());
        assert!(decode(&mut &b":7"[..]).is_err());
    }
}
