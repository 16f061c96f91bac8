//! A client that sends all its commands before it reads, and compares the replies byte by byte.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use harness::deadline::secs;

/// Commands and their right replies.
#[derive(Default)]
pub(super) struct Pipeline {
    pub(super) commands: Vec<u8>,
    pub(super) replies: Vec<u8>,
}

impl Pipeline {
    pub(super) fn add(&mut self, words: &[&str], reply: &str) {
        self.commands
            .extend(format!("*{}\r\n", words.len()).as_bytes());
        for word in words {
            self.commands.extend(bulk(word).as_bytes());
        }
        self.replies.extend(reply.as_bytes());
    }

    pub(super) fn check(&self, mut stream: &TcpStream) {
        stream
            .write_all(&self.commands)
            .expect("the node reads all commands");
        let (mut rest, mut buffer) = (&self.replies[..], vec![0; 64 * 1024]);
        while !rest.is_empty() {
            let count = stream.read(&mut buffer).expect("the node answers");
            assert!(count > 0, "the node has closed the connection");
            let got = &buffer[..count];
            rest = rest.strip_prefix(got).unwrap_or_else(|| {
                let same = got.iter().zip(rest).take_while(|(a, b)| a == b).count();
                let [got, want] = [got, rest].map(|bytes| {
                    bytes[same.saturating_sub(20)..bytes.len().min(same + 150)].escape_ascii()
                });
                panic!("got {got}\ninstead of {want}")
            });
        }
    }
}

pub(super) fn dial(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).expect("a connection");
    stream.set_read_timeout(Some(secs(60))).expect("a limit");
    stream.set_write_timeout(Some(secs(60))).expect("a limit");
    stream
}

pub(super) fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

pub(super) const OK: &str = "+OK\r\n";
