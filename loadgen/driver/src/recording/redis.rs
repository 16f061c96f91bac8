//! Sends the calls of a history as a Redis client would, each on a connection of its own.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use history::{Call, KEYS, Outcome, accounts};
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A connection for the calls on one object.
pub struct Client {
    stream: BufReader<TcpStream>,
    keys: [String; KEYS],
}

type Values = Vec<Option<i64>>;

impl Client {
    /// `tag` is the hash tag of the object's keys.
    pub async fn connect(server: SocketAddr, tag: &str) -> io::Result<Self> {
        let stream = timeout(ANSWER_MAX, TcpStream::connect(server)).await??;
        Ok(Self {
            stream: BufReader::new(stream),
            keys: std::array::from_fn(|key| format!("{{{tag}}}{key}")),
        })
    }

    /// Lets the next transaction fail if any key changes before it. Returns whether that holds.
    pub(crate) async fn watch(&mut self) -> bool {
        let watch = format!("WATCH {}\r\n", self.keys.join(" "));
        matches!(self.exchange(&watch).await, Outcome::Answer(_))
    }

    /// Removes the keys. It does no harm if that fails.
    pub(crate) async fn delete_all(&mut self) {
        self.exchange(&format!("DEL {}\r\n", self.keys.join(" ")))
            .await;
    }

    /// Makes a call. A transfer is a script if `prefers_script`, and otherwise a transaction.
    pub(crate) async fn call(&mut self, call: Call, prefers_script: bool) -> Outcome {
        let (key, all) = (&self.keys[0], self.keys.join(" "));
        let commands = match call {
            Call::Get => format!("GET {key}\r\n"),
            Call::GetAll => format!("MGET {all}\r\n"),
            Call::Set(value) => format!("SET {key} {value}\r\n"),
            Call::SetIfAbsent(value) => format!("SETNX {key} {value}\r\n"),
            Call::Delete => format!("DEL {key}\r\n"),
            Call::DeleteIfEqual(value) => format!("EVAL \"{UNLOCK}\" 1 {key} {value}\r\n"),
            Call::Increment => format!("INCR {key}\r\n"),
            Call::Transfer { from, amount } | Call::TransferIf { from, amount, .. } => {
                let [from, to] = accounts(from).map(|key| &self.keys[key]);
                match prefers_script && matches!(call, Call::Transfer { .. }) {
                    true => format!("EVAL \"{TRANSFER}\" 2 {from} {to} {amount}\r\n"),
                    false => format!(
                        "MULTI\r\nDECRBY {from} {amount}\r\nINCRBY {to} {amount}\r\nEXEC\r\n"
                    ),
                }
            }
            _ => unreachable!("a recording makes no other calls"),
        };
        self.exchange(&commands).await
    }

    /// Sends inline commands, and returns the outcome of the last one.
    pub async fn exchange(&mut self, commands: &str) -> Outcome {
        let exchange = async {
            self.stream.write_all(commands.as_bytes()).await?;
            let mut outcome = read_reply(&mut self.stream).await?;
            for _ in commands.lines().skip(1) {
                outcome = read_reply(&mut self.stream).await?;
            }
            io::Result::Ok(outcome)
        };
        match timeout(ANSWER_MAX, exchange).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
                Outcome::Garbled(error.to_string())
            }
            Ok(Err(error)) => Outcome::Unknown(error.to_string()),
            Err(_) => Outcome::Unknown("no answer".to_owned()),
        }
    }
}

/// Reads a reply that has only numbers. An error within an array promises nothing.
async fn read_reply(from: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Outcome> {
    let line = read_line(from).await?;
    let mut values = Values::new();
    match line.split_at_checked(1) {
        Some(("+", _)) => {}
        Some(("-", error)) => {
            let code = error.split(' ').next().unwrap_or_default().to_owned();
            return Ok(match code.as_str() {
                "TIMEOUT" => Outcome::Unknown(code),
                _ => Outcome::Refused(code),
            });
        }
        Some(("*", "-1")) => return Ok(Outcome::Refused("a watched key has changed".to_owned())),
        Some(("*", count)) => {
            for _ in 0..number(count)? {
                let line = read_line(from).await?;
                values.push(read_value(&line, from).await?);
            }
        }
        _ => values.push(read_value(&line, from).await?),
    }
    Ok(Outcome::Answer(values))
}

async fn read_value(line: &str, from: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Option<i64>> {
    match line.split_at_checked(1) {
        Some(("$", "-1")) => Ok(None),
        Some(("$", _)) => number(&read_line(from).await?).map(Some),
        Some((":", digits)) => number(digits).map(Some),
        _ => Err(io::Error::other(format!("the reply has `{line}`"))),
    }
}

async fn read_line(from: &mut (impl AsyncBufRead + Unpin)) -> io::Result<String> {
    let mut line = String::new();
    from.take(LINE_BYTES_MAX).read_line(&mut line).await?;
    let whole = line.strip_suffix("\r\n").map(str::to_owned);
    whole.ok_or_else(|| io::Error::other("the connection has ended"))
}

fn number(text: &str) -> io::Result<i64> {
    let wrong = |_| io::Error::new(io::ErrorKind::InvalidData, format!("`{text}` is no number"));
    text.parse().map_err(wrong)
}

const UNLOCK: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";
const TRANSFER: &str =
    "return {redis.call('DECRBY', KEYS[1], ARGV[1]), redis.call('INCRBY', KEYS[2], ARGV[1])}";
/// Longer than a node needs to hand over its values and end.
pub const ANSWER_MAX: Duration = Duration::from_secs(30);
const LINE_BYTES_MAX: u64 = 4_096;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_whole_reply_tells_the_outcome() {
        let read = async |reply: &str| read_reply(&mut reply.as_bytes()).await.ok();
        let values = Outcome::Answer(vec![Some(-7), None, Some(5)]);
        assert_eq!(read("*3\r\n:-7\r\n$-1\r\n$1\r\n5\r\n").await, Some(values));
        assert!(matches!(read("*-1\r\n").await, Some(Outcome::Refused(_))));
        assert!(matches!(
            read("-NOREPLICAS x\r\n").await,
            Some(Outcome::Refused(_))
        ));
        assert!(matches!(
            read("-TIMEOUT x\r\n").await,
            Some(Outcome::Unknown(_))
        ));
        for reply in ["", ":10", "-TIME", "*2\r\n:1\r\n", "*1\r\n-ERR x\r\n"] {
            assert_eq!(read(reply).await, None, "{reply:?}");
        }
    }
}
