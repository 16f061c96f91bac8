//! Sends one request on a counter or a lock, and translates its answer for the judge.

use std::io;
use std::net::SocketAddr;

use history::judge::Reply;
use http_client::header::{ETAG, HeaderValue};
use http_client::{Bytes, Method, StatusCode};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::admin::{ANSWER_MAX, Server};

/// A request over HTTP, which needs the value to have `tag` if there is one. Returns the tag in the
/// answer as well.
pub(super) async fn http(
    server: &Server,
    method: Method,
    key: &str,
    value: Option<u64>,
    tag: Option<HeaderValue>,
) -> (Reply, Option<HeaderValue>) {
    let is_read = method == Method::GET;
    let body = value.map_or_else(Bytes::new, |value| value.to_string().into());
    let answer = match server.send(method, &format!("/kv/{key}"), tag, body).await {
        Ok(answer) => answer,
        Err(error) => return (failed(&error), None),
    };
    let reply = match answer.status() {
        StatusCode::OK if is_read => Reply::of_value(answer.body()),
        status if status.is_success() => Reply::Done,
        StatusCode::NOT_FOUND => Reply::Absent,
        StatusCode::CONFLICT | StatusCode::PRECONDITION_FAILED => Reply::Unchanged,
        StatusCode::SERVICE_UNAVAILABLE | StatusCode::INSUFFICIENT_STORAGE => Reply::Refused,
        status if status.is_client_error() => Reply::Refused,
        _ => Reply::Unknown,
    };
    (reply, answer.headers().get(ETAG).cloned())
}

/// `INCR` in the Redis protocol.
pub(super) async fn incr(server: SocketAddr, key: &str) -> Reply {
    let exchange = async {
        let mut stream = TcpStream::connect(server).await?;
        let command = format!("*2\r\n$4\r\nINCR\r\n${}\r\n{key}\r\n", key.len());
        stream.write_all(command.as_bytes()).await?;
        let mut line = String::new();
        BufReader::new(stream.take(LINE_BYTES_MAX))
            .read_line(&mut line)
            .await?;
        Ok(line)
    };
    match timeout(ANSWER_MAX, exchange).await {
        Ok(Ok(line)) => incremented(&line),
        Ok(Err(error)) => failed(&error),
        Err(_) => Reply::Unknown,
    }
}

fn incremented(line: &str) -> Reply {
    match line.strip_suffix("\r\n").map(str::as_bytes) {
        Some([b':', digits @ ..]) => Reply::of_value(digits),
        Some([b'-', error @ ..]) if !error.starts_with(b"TIMEOUT") => Reply::Refused,
        _ => Reply::Unknown,
    }
}

fn failed(error: &io::Error) -> Reply {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => Reply::Refused,
        _ => Reply::Unknown,
    }
}

const LINE_BYTES_MAX: u64 = 4_096;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_line_tells_the_outcome() {
        assert_eq!(incremented(":1001\r\n"), Reply::Value(1_001));
        assert_eq!(incremented("-NOREPLICAS in doubt\r\n"), Reply::Refused);
        for line in ["", ":10", "-TIME", "-TIMEOUT no answer\r\n"] {
            assert_eq!(incremented(line), Reply::Unknown, "{line:?}");
        }
    }
}
