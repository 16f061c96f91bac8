//! Sends the calls of a history as a Redis client would: in arrays, and several in one send.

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
    /// Whether the object's values are fields of one hash, and not strings. The hash has the first key, and each
    /// field has the name of its key.
    pub(crate) is_hash: bool,
}

/// The way to send a call for which Redis has several.
#[derive(Clone, Copy)]
pub(crate) enum Form {
    Plain,
    Transaction,
    Script,
}

/// The bytes of some commands, and their number.
struct Commands {
    bytes: String,
    count: usize,
}

type Values = Vec<Option<i64>>;

impl Client {
    /// `tag` is the hash tag of the object's keys.
    pub async fn connect(server: SocketAddr, tag: &str) -> io::Result<Self> {
        let stream = timeout(ANSWER_MAX, TcpStream::connect(server)).await??;
        stream.set_nodelay(true)?;
        Ok(Self {
            stream: BufReader::new(stream),
            keys: std::array::from_fn(|key| format!("{{{tag}}}{key}")),
            is_hash: false,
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

    /// Sends the calls together, and passes each outcome to `ended` as it arrives. Returns whether the
    /// connection can take further calls.
    pub(crate) async fn pipeline(
        &mut self,
        calls: &[(Call, Form)],
        mut ended: impl FnMut(Call, Outcome),
    ) -> bool {
        let encoded = Vec::from_iter(calls.iter().map(|(call, form)| self.encode(*call, *form)));
        let bytes = String::from_iter(encoded.iter().map(|it| it.bytes.as_str()));
        let (mut unsent, mut is_usable) = (bytes.as_str(), true);
        for ((call, _), commands) in calls.iter().zip(&encoded) {
            let replied = match is_usable {
                true => {
                    self.transfer(std::mem::take(&mut unsent), commands.count)
                        .await
                }
                false => Err(Outcome::Unknown("an earlier reply is missing".to_owned())),
            };
            is_usable = replied.is_ok();
            let (Ok(outcome) | Err(outcome)) = replied;
            ended(*call, outcome);
        }
        is_usable
    }

    fn encode(&self, call: Call, form: Form) -> Commands {
        match self.is_hash {
            true => self.encode_on_fields(call, form),
            false => self.encode_on_strings(call, form),
        }
    }

    fn encode_on_fields(&self, call: Call, form: Form) -> Commands {
        let [hash, second, third] = self.keys.each_ref().map(String::as_str);
        let (field, one) = (hash, |words: &[&str]| Commands::of(&[words]));
        let read = |name: &str| match form {
            Form::Transaction => Commands::transaction(&[&[name, hash, field]]),
            Form::Plain | Form::Script => one(&[name, hash, field]),
        };
        match call {
            Call::Get => read("HGET"),
            Call::Exists => read("HEXISTS"),
            Call::GetAll => one(&["HMGET", hash, field, second, third]),
            Call::Set(value) => one(&["HMSET", hash, field, &value.to_string()]),
            Call::SetIfAbsent(value) => one(&["HSETNX", hash, field, &value.to_string()]),
            Call::Delete => one(&["HDEL", hash, field]),
            Call::DeleteIfEqual(value) => {
                one(&["EVAL", UNLOCK_FIELD, "1", hash, field, &value.to_string()])
            }
            Call::Increment => one(&["HINCRBY", hash, field, "1"]),
            Call::Transfer { from, amount } | Call::TransferIf { from, amount, .. } => {
                let [from, to] = accounts(from).map(|key| self.keys[key].as_str());
                Commands::transaction(&[
                    &["HINCRBY", hash, from, &(-amount).to_string()],
                    &["HINCRBY", hash, to, &amount.to_string()],
                ])
            }
            _ => unreachable!("a recording makes no other calls"),
        }
    }

    fn encode_on_strings(&self, call: Call, form: Form) -> Commands {
        let [key, second, third] = self.keys.each_ref().map(String::as_str);
        let one = |words: &[&str]| Commands::of(&[words]);
        let read = |name: &str| match form {
            Form::Plain => one(&[name, key]),
            Form::Transaction => Commands::transaction(&[&[name, key]]),
            Form::Script => one(&["EVAL", READ, "1", key, name]),
        };
        match call {
            Call::Get => read("GET"),
            Call::Exists => read("EXISTS"),
            Call::GetAll => match form {
                Form::Plain => one(&["MGET", key, second, third]),
                Form::Transaction => {
                    Commands::transaction(&[&["GET", key], &["GET", second], &["GET", third]])
                }
                Form::Script => one(&["EVAL_RO", READ, "3", key, second, third, "MGET"]),
            },
            Call::Set(value) => one(&["SET", key, &value.to_string()]),
            Call::SetIfAbsent(value) => one(&["SETNX", key, &value.to_string()]),
            Call::Delete => one(&["DEL", key]),
            Call::DeleteIfEqual(value) => one(&["EVAL", UNLOCK, "1", key, &value.to_string()]),
            Call::Increment => one(&["INCR", key]),
            Call::Transfer { from, amount } | Call::TransferIf { from, amount, .. } => {
                let [from, to] = accounts(from).map(|key| self.keys[key].as_str());
                let amount = &amount.to_string();
                match (call, form) {
                    (Call::TransferIf { .. }, _) | (_, Form::Transaction) => {
                        Commands::transaction(&[&["DECRBY", from, amount], &["INCRBY", to, amount]])
                    }
                    _ => one(&["EVAL", TRANSFER, "2", from, to, amount]),
                }
            }
            _ => unreachable!("a recording makes no other calls"),
        }
    }

    /// Sends inline commands, and returns the outcome of the last one.
    pub async fn exchange(&mut self, commands: &str) -> Outcome {
        let (Ok(outcome) | Err(outcome)) = self.transfer(commands, commands.lines().count()).await;
        outcome
    }

    /// Sends the bytes, and returns the last of so many replies. After an error, the next reply may
    /// belong to any command.
    async fn transfer(&mut self, bytes: &str, replies: usize) -> Result<Outcome, Outcome> {
        let exchange = async {
            self.stream.write_all(bytes.as_bytes()).await?;
            let mut outcome = read_reply(&mut self.stream).await?;
            for _ in 1..replies {
                outcome = read_reply(&mut self.stream).await?;
            }
            io::Result::Ok(outcome)
        };
        match timeout(ANSWER_MAX, exchange).await {
            Ok(Ok(outcome)) => Ok(outcome),
            Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
                Err(Outcome::Garbled(error.to_string()))
            }
            Ok(Err(error)) => Err(Outcome::Unknown(error.to_string())),
            Err(_) => Err(Outcome::Unknown("no answer".to_owned())),
        }
    }
}

impl Commands {
    fn of(commands: &[&[&str]]) -> Self {
        let mut bytes = String::new();
        for words in commands {
            bytes += &format!("*{}\r\n", words.len());
            bytes.extend(words.iter().map(|it| format!("${}\r\n{it}\r\n", it.len())));
        }
        Self {
            bytes,
            count: commands.len(),
        }
    }

    fn transaction(commands: &[&[&str]]) -> Self {
        let (multi, exec): (&[&str], &[&str]) = (&["MULTI"], &["EXEC"]);
        Self::of(&[&[multi], commands, &[exec]].concat())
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

const READ: &str = "return redis.call(ARGV[1], unpack(KEYS))";
const UNLOCK: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";
const UNLOCK_FIELD: &str = "if redis.call('HGET', KEYS[1], ARGV[1]) == ARGV[2] then \
                            return redis.call('HDEL', KEYS[1], ARGV[1]) end return 0";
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
