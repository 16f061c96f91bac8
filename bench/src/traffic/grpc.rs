//! `Range` and `Put` of etcd's gRPC API. These fields of its protocol buffers are all that is needed:
//!
//! ```text
//! PutRequest     1 key, 2 value
//! RangeRequest   1 key, 7 serializable
//! RangeResponse  2 KeyValue
//! KeyValue       5 value
//! ```

use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures_util::future::try_join_all;
use h2::client::{ResponseFuture, SendRequest};
use http::{HeaderMap, Request, Uri};
use tokio::net::TcpStream;

use super::{Operation, Pair};

pub(super) struct Connection {
    sender: SendRequest<Bytes>,
    put: Uri,
    range: Uri,
}

impl Connection {
    pub(super) async fn open(stream: TcpStream, address: SocketAddr) -> Result<Self> {
        let (sender, connection) = h2::client::handshake(stream).await?;
        // An error of the connection also fails its requests.
        tokio::spawn(connection);
        let uri = |method| format!("http://{address}/etcdserverpb.KV/{method}").parse();
        Ok(Self {
            sender,
            put: uri("Put")?,
            range: uri("Range")?,
        })
    }

    pub(super) async fn exchange(
        &mut self,
        operation: Operation,
        pairs: &[Pair],
        answered: impl Fn(&Pair, Option<&[u8]>) -> Result<()>,
    ) -> Result<()> {
        let is_write = operation == Operation::Write;
        let mut calls = Vec::new();
        for pair in pairs {
            let head = Request::post(if is_write { &self.put } else { &self.range })
                .header("content-type", "application/grpc")
                .header("te", "trailers");
            std::future::poll_fn(|context| self.sender.poll_ready(context)).await?;
            let (response, mut body) = self.sender.send_request(head.body(())?, false)?;
            body.send_data(encode(operation, pair)?.into(), true)?;
            calls.push((pair, response));
        }
        let conclude = async |(pair, response)| {
            let message = receive(response).await?;
            let message = message
                .get(PREFIX_BYTES..)
                .context("etcd sent no message")?;
            answered(pair, value(message).filter(|_| !is_write))
        };
        try_join_all(calls.into_iter().map(conclude)).await?;
        Ok(())
    }
}

/// The body of a response, if its status says that the call has succeeded.
async fn receive(response: ResponseFuture) -> Result<Vec<u8>> {
    let (head, mut body) = response.await?.into_parts();
    let mut bytes = Vec::new();
    while let Some(chunk) = body.data().await.transpose()? {
        body.flow_control().release_capacity(chunk.len())?;
        bytes.extend_from_slice(&chunk);
    }
    // A failed call may have its status in the head.
    let last: HeaderMap = body.trailers().await?.unwrap_or(head.headers);
    let is_done = last.get("grpc-status").is_some_and(|it| it == "0");
    ensure!(is_done, "etcd has answered {last:?}");
    Ok(bytes)
}

/// A request with its prefix: a byte that says "not compressed", and the length.
fn encode(operation: Operation, Pair { key, value }: &Pair) -> Result<Vec<u8>> {
    let mut message = Vec::new();
    let mut add = |number: u8, text: &str| {
        // A length up to 127 takes one byte.
        message.extend([number << 3 | BYTES, i8::try_from(text.len())? as u8]);
        message.extend(text.as_bytes());
        anyhow::Ok(())
    };
    add(1, key)?;
    match operation {
        Operation::Write => add(2, value)?,
        Operation::ConfirmedRead => {}
        Operation::LocalRead => message.extend([7 << 3 | NUMBER, 1]),
    }
    let length = u32::try_from(message.len())?.to_be_bytes();
    Ok([&[0], &length[..], &message].concat())
}

/// The value in a `RangeResponse`.
fn value(message: &[u8]) -> Option<&[u8]> {
    field(field(message, 2)?, 5)
}

/// The first field with this number, if it has bytes or a message.
fn field(mut message: &[u8], wanted: u64) -> Option<&[u8]> {
    loop {
        let (tag, number) = (varint(&mut message)?, varint(&mut message)?);
        match (tag & 7) as u8 {
            NUMBER => {}
            BYTES => {
                let bytes = message.split_off(..usize::try_from(number).ok()?)?;
                if tag >> 3 == wanted {
                    return Some(bytes);
                }
            }
            _ => return None,
        }
    }
}

/// Takes a number of seven bits in each byte, the lowest first.
fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let last = bytes.iter().position(|byte| byte & 0x80 == 0)?;
    let digits = bytes.split_off(..=last)?.iter().rev();
    Some(digits.fold(0, |number, byte| number << 7 | u64::from(byte & 0x7f)))
}

/// The wire types of fields.
const NUMBER: u8 = 0;
const BYTES: u8 = 2;
const PREFIX_BYTES: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_local_read_is_serializable() {
        let (key, value) = ("k".to_owned(), "v".to_owned());
        let pair = Pair { key, value };
        let bytes = |operation| encode(operation, &pair).unwrap();
        assert_eq!(bytes(Operation::Write), b"\0\0\0\0\x06\x0a\x01k\x12\x01v");
        assert_eq!(bytes(Operation::ConfirmedRead), b"\0\0\0\0\x03\x0a\x01k");
        assert_eq!(
            bytes(Operation::LocalRead),
            b"\0\0\0\0\x05\x0a\x01k\x38\x01"
        );
    }

    #[test]
    fn the_value_is_found_behind_other_fields() {
        let response = b"\x0a\x03\x18\xac\x02\x12\x0a\x0a\x01k\x10\xac\x02\x2a\x02hi";
        assert_eq!(value(response), Some(&b"hi"[..]));
        assert!((0..response.len()).all(|cut| value(&response[..cut]).is_none()));
    }
}
