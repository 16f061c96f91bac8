//! HTTP for tests. [`get`] and [`request`] use the programs' client. [`send`] and [`ask`] put the
//! caller's own bytes on the wire, which may be a request that no client would form.

use std::io::{self, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use serde_json::Value;

#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    /// All header lines, status line included.
    pub head: String,
    pub body: String,
}

impl Reply {
    /// The sum of the samples of a metric, if this is the page of metrics.
    #[must_use]
    pub fn metric(&self, name: &str) -> Option<f64> {
        http_client::metrics::sum(&self.body, name)
    }

    /// The body as JSON; `Null` if it is not valid JSON.
    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or(Value::Null)
    }
}

/// Sends a GET for `path` to `addr` and waits at most `limit` for the whole answer.
pub fn get(addr: SocketAddr, path: &str, limit: Duration) -> io::Result<Reply> {
    request(addr, "GET", path, "", limit)
}

/// Like [`get`], with any method and a body.
pub fn request(
    addr: SocketAddr,
    method: &str,
    path: &str,
    body: &str,
    limit: Duration,
) -> io::Result<Reply> {
    let response = http_client::Client::new(addr, limit).ask(method, path, body.as_bytes())?;
    let mut head = format!("{:?} {}", response.version(), response.status());
    for (name, value) in response.headers() {
        head += &format!("\r\n{name}: {}", String::from_utf8_lossy(value.as_bytes()));
    }
    Ok(Reply {
        status: response.status().as_u16(),
        head,
        body: String::from_utf8_lossy(response.body()).into_owned(),
    })
}

/// Sends a request such as `PUT /kv/fruit`; `rest` follows the first lines of its head. Panics if
/// there is no answer within a minute.
pub fn send(addr: SocketAddr, request: &str, rest: &str) -> Reply {
    let request = format!("{request} HTTP/1.0\r\nHost: {addr}\r\n{rest}");
    ask(addr, &request, Duration::from_secs(60)).expect("an answer")
}

/// Sends `request` unchanged to `addr` and waits at most `limit` for the whole answer.
pub fn ask(addr: SocketAddr, request: &str, limit: Duration) -> io::Result<Reply> {
    let end = Instant::now() + limit;
    let mut stream = TcpStream::connect_timeout(&addr, limit)?;
    stream.write_all(request.as_bytes())?;
    let mut bytes = Vec::new();
    let mut buffer = vec![0; 64 * 1024];
    while !is_complete(&bytes) {
        let left = end.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        stream.set_read_timeout(Some(left))?;
        match crate::socket::read(&mut stream, &mut buffer)? {
            0 => break,
            read => bytes.extend_from_slice(&buffer[..read]),
        }
    }
    parse(&String::from_utf8_lossy(&bytes)).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Whether an answer that tells its length has arrived.
fn is_complete(bytes: &[u8]) -> bool {
    let Some(end) = bytes.windows(4).position(|it| it == b"\r\n\r\n") else {
        return false;
    };
    let head = String::from_utf8_lossy(&bytes[..end]);
    let mut lines = head.lines().filter_map(|line| line.split_once(':'));
    let length = lines.find(|(name, _)| name.eq_ignore_ascii_case("content-length"));
    let length = length.and_then(|(_, length)| length.trim().parse::<usize>().ok());
    length.is_some_and(|length| bytes.len() >= end + 4 + length)
}

fn parse(text: &str) -> Option<Reply> {
    let (head, body) = text.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1)?.parse().ok()?;
    Some(Reply {
        status,
        head: head.to_owned(),
        body: body.to_owned(),
    })
}
