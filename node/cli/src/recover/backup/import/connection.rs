//! A connection to a server of the source. It skips a reply that is too long without storing it, which
//! the connections of the crate `redis` cannot do.

use std::io::{self, BufRead as _, BufReader, Read, Write};

use files::exit::Exit;
use redis::{Cmd, FromRedisValue, Value};

use super::tls;
use crate::failure::Failure;

pub(super) struct Connection {
    pub(super) address: String,
    stream: BufReader<Box<dyn Stream>>,
    line: Vec<u8>,
}

pub(super) trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

/// A reply without a result. The connection stays usable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Refusal {
    /// The server's error.
    Error(String),
    TooLong,
    /// The reply has another type than the command should give.
    Form,
}

impl Connection {
    pub(super) fn new(address: String, stream: Box<dyn Stream>) -> Self {
        Self {
            address,
            stream: BufReader::with_capacity(LINE_BYTES_MAX, stream),
            line: Vec::new(),
        }
    }

    /// Runs a command that has to succeed.
    pub(super) fn query<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T, Failure> {
        self.ask(command)?.map_err(|refusal| self.refused(&refusal))
    }

    pub(super) fn ask<T: FromRedisValue>(
        &mut self,
        command: &Cmd,
    ) -> Result<Result<T, Refusal>, Failure> {
        self.send([command.clone()])?;
        self.receive(REPLY_BYTES_MAX)
    }

    pub(super) fn send(&mut self, commands: impl IntoIterator<Item = Cmd>) -> Result<(), Failure> {
        let mut bytes = Vec::new();
        for command in commands {
            command.write_packed_command(&mut bytes);
        }
        let stream = self.stream.get_mut();
        let sent = stream.write_all(&bytes).and_then(|()| stream.flush());
        sent.map_err(|error| broken(&self.address, &error))
    }

    pub(super) fn receive<T: FromRedisValue>(
        &mut self,
        bytes_max: usize,
    ) -> Result<Result<T, Refusal>, Failure> {
        let reply = self.read(&mut Some(bytes_max), DEPTH_MAX);
        let reply = reply.map_err(|error| broken(&self.address, &error))?;
        Ok(reply.and_then(|it| redis::from_owned_redis_value(it).map_err(|_| Refusal::Form)))
    }

    pub(super) fn refused(&self, refusal: &Refusal) -> Failure {
        let why = match refusal {
            Refusal::Error(text) => text,
            Refusal::TooLong => &format!("a reply has more than {} MiB", REPLY_BYTES_MAX >> 20),
            Refusal::Form => "its answer has an unknown form",
        };
        let remedy = match why.split(' ').next() {
            Some("NOAUTH" | "WRONGPASS") => {
                "put its password into the URL or into CHORDITE_SOURCE_PASSWORD"
            }
            Some("NOPERM") => "use a user who may run INFO, CLUSTER and all reading commands",
            _ => "check its state",
        };
        unreadable(&self.address, &format!("{why:.300}; {remedy}"))
    }

    /// Reads one value of RESP2, and takes its bytes out of `room`, which is `None` once they exceed it.
    fn read(&mut self, room: &mut Option<usize>, depth: u8) -> io::Result<Result<Value, Refusal>> {
        let foreign = || io::Error::other("its answer is not in the protocol of Redis");
        self.line.clear();
        let mut line = (&mut self.stream).take(LINE_BYTES_MAX as u64);
        if line.read_until(b'\n', &mut self.line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let [kind, text @ .., b'\r', b'\n'] = &self.line[..] else {
            return Err(foreign());
        };
        *room = room.and_then(|it| it.checked_sub(self.line.len()));
        let text = String::from_utf8_lossy(text);
        let value = match (kind, text.parse::<i64>()) {
            (b'-', _) => return Ok(Err(Refusal::Error(text.into()))),
            (b'+', _) => Value::SimpleString(text.into()),
            (b':', Ok(number)) => Value::Int(number),
            (b'$' | b'*', Ok(-1)) => Value::Nil,
            (b'$', Ok(bytes @ 0..)) => self.read_string(bytes as usize, room)?,
            (b'*', Ok(count @ 0..)) if depth > 0 => {
                let mut items = Ok(Vec::new());
                for _ in 0..count {
                    match (self.read(room, depth - 1)?, &mut items) {
                        (Ok(item), Ok(items)) => items.push(item),
                        (Err(refusal), _) => items = Err(refusal),
                        (Ok(_), Err(_)) => {}
                    }
                }
                return Ok(
                    items.and_then(|it| room.map(|_| Value::Array(it)).ok_or(Refusal::TooLong))
                );
            }
            _ => return Err(foreign()),
        };
        Ok(room.map(|_| value).ok_or(Refusal::TooLong))
    }

    fn read_string(&mut self, len: usize, room: &mut Option<usize>) -> io::Result<Value> {
        *room = room.and_then(|it| it.checked_sub(len));
        let mut bytes = vec![0; room.map_or(0, |_| len)];
        match room {
            Some(_) => self.stream.read_exact(&mut bytes)?,
            None => drop(io::copy(
                &mut (&mut self.stream).take(len as u64),
                &mut io::sink(),
            )?),
        }
        self.stream.read_exact(&mut [0; 2])?;
        Ok(Value::BulkString(bytes))
    }
}

pub(super) fn broken(address: &str, error: &io::Error) -> Failure {
    if let Some(why) = tls::explain(error) {
        return unreadable(address, &why);
    }
    let why = match error.kind() {
        io::ErrorKind::WouldBlock => "it does not answer".into(),
        io::ErrorKind::UnexpectedEof => "it has closed the connection".into(),
        _ => error.to_string(),
    };
    let remedy = "check that it runs, its address, and whether it needs rediss://";
    unreadable(address, &format!("{why}; {remedy}"))
}

pub(super) fn unreadable(address: &str, why: &str) -> Failure {
    Failure::new(
        Exit::Network,
        format!("cannot read the source {address}: {why}"),
    )
}

/// The limit of a reply that has no values.
const REPLY_BYTES_MAX: usize = 8 << 20;
const LINE_BYTES_MAX: usize = 64 << 10;
const DEPTH_MAX: u8 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    fn answering(replies: &str) -> Connection {
        Connection::new("a:1".into(), Box::new(io::Cursor::new(Vec::from(replies))))
    }

    #[test]
    fn the_replies_behind_a_long_one_and_an_error_are_read() {
        let list = "*2\r\n$3\r\none\r\n$5\r\nt\r\nwo\r\n";
        let mut connection = answering(&format!("{list}-MOVED 1\r\n{list}"));
        let mut receive = |bytes| connection.receive::<Vec<String>>(bytes).unwrap();
        assert_eq!(receive(16), Err(Refusal::TooLong));
        assert_eq!(receive(16), Err(Refusal::Error("MOVED 1".into())));
        assert_eq!(receive(30).unwrap(), ["one", "t\r\nwo"]);
    }

    #[test]
    fn foreign_short_and_endless_replies_fail() {
        let deep = "*1\r\n".repeat(100_000);
        for reply in [
            "",
            "HTTP/1.1 400\r\n",
            "$9\r\nshort",
            "$99999999999\r\n",
            "*99999999999\r\n",
            &deep,
        ] {
            assert!(
                answering(reply).receive::<Value>(100).is_err(),
                "{reply:.20}"
            );
        }
    }
}
