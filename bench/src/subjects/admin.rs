//! Asks a node's admin address, and reads the shares of the circle.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use serde::Deserialize;

/// The body of `path` at `address`. Any status other than 200 is an error.
pub(crate) fn fetch(address: SocketAddr, path: &str) -> io::Result<String> {
    ask(address, "GET", path, PATIENCE)
}

/// Like [`fetch`], with any method and time limit.
pub(crate) fn ask(
    address: SocketAddr,
    method: &str,
    path: &str,
    limit: Duration,
) -> io::Result<String> {
    let reply = harness::http::request(address, method, path, "", limit)?;
    match reply.status {
        200 => Ok(reply.body),
        status => Err(io::Error::other(format!(
            "{address}{path} answered {status}"
        ))),
    }
}

/// The share of the circle that each node owns, as pairs of `host:port` and share. `ring` is the
/// text of `/ring`.
pub(crate) fn shares(ring: &str) -> Result<Vec<(String, f64)>, serde_json::Error> {
    let mut members: Vec<Member> = serde_json::from_str(ring)?;
    members.sort_by(|a, b| a.id.cmp(&b.id));
    let mut shares: Vec<(String, f64)> = Vec::new();
    for (index, member) in members.iter().enumerate() {
        let before = &members[(index + members.len() - 1) % members.len()];
        let arc = high(&member.id)?.wrapping_sub(high(&before.id)?);
        // A single member owns everything, but its arc wraps to zero.
        let share = match members.len() {
            1 => 1.0,
            _ => arc as f64 / CIRCLE,
        };
        match shares.iter_mut().find(|(node, _)| *node == member.node) {
            Some((_, sum)) => *sum += share,
            None => shares.push((member.node.clone(), share)),
        }
    }
    Ok(shares)
}

#[derive(Deserialize)]
struct Member {
    id: String,
    node: String,
}

/// The most significant 64 bits of an id of 64 hexadecimal digits.
fn high(id: &str) -> Result<u64, serde_json::Error> {
    let digits = id.get(..16).unwrap_or(id);
    u64::from_str_radix(digits, 16).map_err(serde::de::Error::custom)
}

const PATIENCE: Duration = Duration::from_secs(10);

/// 2^64: the size of the circle in units of `high`.
const CIRCLE: f64 = 18_446_744_073_709_551_616.0;

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use super::*;

    /// The body that `fetch` gets from a server with this answer.
    fn body(answer: &'static str) -> Option<String> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut lines = BufReader::new(&stream).lines();
            assert!(lines.any(|line| line.unwrap().is_empty()));
            stream.write_all(answer.as_bytes()).unwrap();
        });
        let body = fetch(address, "/").ok();
        server.join().unwrap();
        body
    }

    #[test]
    fn only_200_has_a_body() {
        assert_eq!(
            body("HTTP/1.0 200 OK\r\nA: b\r\n\r\nhello").as_deref(),
            Some("hello")
        );
        assert_eq!(body("HTTP/1.0 503 No\r\n\r\nhello"), None);
        assert_eq!(body("garbage"), None);
    }

    #[test]
    fn arcs_reach_back_to_the_member_before() {
        let id = |digit: &str| format!("{digit}{}", "0".repeat(63));
        let ring = format!(
            r#"[{{"id":"{}","node":"b","vnode":0}},{{"id":"{}","node":"a"}}]"#,
            id("c"),
            id("4")
        );
        let shares = shares(&ring).unwrap();
        assert_eq!(shares, [("a".to_owned(), 0.5), ("b".to_owned(), 0.5)]);
        let alone = format!(r#"[{{"id":"{}","node":"a"}}]"#, id("7"));
        assert_eq!(super::shares(&alone).unwrap()[0].1, 1.0);
    }
}
