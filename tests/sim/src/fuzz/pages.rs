//! The fuzz target for HTTP: whatever the requests are, a node answers them in the same way when
//! they arrive at once and in pieces.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use harness::random::Dice;

use super::Input;

/// Sends the requests in `data` to the HTTP address of a node. The first byte chooses the pieces.
/// Returns whether the answers were complete, so that they could be compared.
///
/// # Panics
/// When the pieces change the answers, or when an answer reports an error of the node itself.
pub fn pages(node: SocketAddr, data: &[u8]) -> bool {
    let mut input = Input(data);
    let mut dice = Dice::new(input.byte().into());
    let bytes = [input.0, LAST].concat();
    let at_once = || statuses(node, &bytes, || bytes.len());
    // These requests may create keys and remove others. The second time, they find what they have
    // left, and so does every later time.
    at_once();
    let whole = at_once();
    let longest = 1 + bytes.len() / 4;
    let pieces = statuses(node, &bytes, || 1 + dice.index(longest));
    let (Some(whole), Some(pieces)) = (whole, pieces) else {
        return false;
    };
    // A server may close the connection after a refusal if it has not got the whole body yet.
    let is_same = whole.starts_with(&pieces) || pieces.starts_with(&whole);
    assert!(is_same, "at once: {whole:?}, in pieces: {pieces:?}");
    true
}

/// The statuses of all answers to `bytes`, which are sent in pieces of these lengths. `None` if the
/// node waits for more, or has closed the connection before it had read everything: answers may
/// then be lost.
fn statuses(
    node: SocketAddr,
    bytes: &[u8],
    mut piece: impl FnMut() -> usize,
) -> Option<Vec<String>> {
    let mut stream = TcpStream::connect(node).expect("the node runs");
    stream.set_nodelay(true).expect("a socket");
    stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
    let mut unsent = bytes;
    while !unsent.is_empty() {
        let (next, rest) = unsent.split_at(piece().min(unsent.len()));
        stream.write_all(next).ok()?;
        unsent = rest;
    }
    let mut said = Vec::new();
    let ended = stream.read_to_end(&mut said);
    let said = String::from_utf8_lossy(&said);
    let starts = said.match_indices("HTTP/1.");
    let statuses = starts.filter_map(|(at, start)| said.get(at + start.len() + 2..)?.get(..3));
    // It depends on the pieces whether the node has to ask for a body.
    let statuses: Vec<_> = statuses.filter(|status| *status != "100").collect();
    assert!(!statuses.contains(&"500"), "{said}");
    ended.ok()?;
    Some(statuses.into_iter().map(str::to_owned).collect())
}

/// The last request of each connection. The node closes the connection after it.
const LAST: &[u8] = b"GET /livez HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";

/// How long a node may be silent until it counts as waiting for more.
const PATIENCE: Duration = Duration::from_millis(20);
