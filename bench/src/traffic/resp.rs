//! GET and SET in the Redis protocol.

use std::io::Write as _;

use anyhow::{Result, bail};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::{Operation, Pair};

pub(super) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(super) fn new(stream: TcpStream) -> Self {
        Self(BufReader::new(stream))
    }

    /// The ring's setting `reads` decides whether a read is confirmed. No value has a line break.
    pub(super) async fn exchange(
        &mut self,
        operation: Operation,
        pairs: &[Pair],
        answered: impl Fn(&Pair, Option<&[u8]>) -> Result<()>,
    ) -> Result<()> {
        let mut commands = Vec::new();
        for Pair { key, value } in pairs {
            let words: &[&str] = match operation {
                Operation::Write => &["SET", key, value],
                Operation::ConfirmedRead | Operation::LocalRead => &["GET", key],
            };
            write!(commands, "*{}\r\n", words.len())?;
            for word in words {
                write!(commands, "${}\r\n{word}\r\n", word.len())?;
            }
        }
        self.0.write_all(&commands).await?;
        let mut line = String::new();
        for pair in pairs {
            match self.read_line(&mut line).await? {
                "+OK" | "$-1" => answered(pair, None)?,
                head if head.starts_with('$') => {
                    answered(pair, Some(self.read_line(&mut line).await?.as_bytes()))?;
                }
                other => bail!("the ring has answered {other:?}"),
            }
        }
        Ok(())
    }

    async fn read_line<'a>(&mut self, line: &'a mut String) -> Result<&'a str> {
        line.clear();
        self.0.read_line(line).await?;
        Ok(line.trim_end())
    }
}
