//! A small client of the Redis protocol, which connects again after a failure.

use std::io::{self, BufRead, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

#[derive(Debug)]
pub struct Client {
    address: SocketAddr,
    patience: Duration,
    stream: Option<BufReader<TcpStream>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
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
        Self {
            address,
            patience,
            stream: None,
        }
    }

    /// Sends the commands together. Returns the first error among the replies, or else the last
    /// reply.
    pub fn ask(&mut self, commands: &[&[&str]]) -> io::Result<Reply> {
        // A failure drops the connection, because a late reply would answer the next request.
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => self.connect()?,
        };
        stream.get_mut().write_all(encode(commands).as_bytes())?;
        let mut outcome = Reply::Nil;
        for _ in commands {
            let reply = decode(&mut stream)?;
            if !matches!(outcome, Reply::Error(_)) {
                outcome = reply;
            }
        }
        self.stream = Some(stream);
        Ok(outcome)
    }

    fn connect(&self) -> io::Result<BufReader<TcpStream>> {
        let stream = TcpStream::connect_timeout(&self.address, self.patience)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(self.patience))?;
        Ok(BufReader::new(stream))
    }
}

fn encode(commands: &[&[&str]]) -> String {
    let mut text = String::new();
    for command in commands {
        text += &format!("*{}\r\n", command.len());
        for word in *command {
            text += &format!("${}\r\n{word}\r\n", word.len());
        }
    }
    text
}

fn decode(stream: &mut impl BufRead) -> io::Result<Reply> {
    let mut line = String::new();
    stream.read_line(&mut line)?;
    let parts = line.trim_end().split_at_checked(1);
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
        "*" => {
            let items = (0..length()?).map(|_| decode(stream));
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
    }
}
