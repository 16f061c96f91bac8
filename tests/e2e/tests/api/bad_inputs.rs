//! Bad input at the ports for Redis and for HTTP. Each client gets an error or loses its
//! connection, and nothing that it sends afterwards is carried out. Other clients are served
//! meanwhile, and the node takes bounded memory.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::thread;

use harness::builder::RingBuilder;
use harness::deadline::{self, millis, secs};
use harness::http;
use harness::usage;
use redis::Connection;

use crate::redis::{connect, run};

pub(super) fn bad_input_disturbs_no_other_client() {
    let node = RingBuilder::new(1).single();
    let (resp, http) = (node.plan.resp(), node.plan.admin());
    let before = usage::resident_bytes(node.process.pid()).expect("it runs");
    let mut judge = Judge {
        other: connect(resp),
        http,
        inputs: 0,
    };
    thread::scope(|scope| {
        scope.spawn(|| judge_unfinished(resp, http));
        judge.all(resp, "", COMMANDS, RESP_WRITE);
        judge.all(resp, "", REFUSED_COMMANDS, RESP_END);
        judge.long(resp, LONG_COMMANDS, RESP_WRITE);
        judge.all(http, PUT, BODIES, HTTP_WRITE);
        judge.all(http, "", HEADS, HTTP_WRITE);
        judge.all(http, "", REFUSED_REQUESTS, HTTP_END);
        judge.long(http, LONG_REQUESTS, HTTP_WRITE);
    });
    assert!(judge.inputs >= 100, "{} inputs", judge.inputs);
    let peak = usage::peak_bytes(node.process.pid()).expect("it runs");
    let grown = peak.saturating_sub(before);
    assert!(grown < GROWTH_BYTES_MAX, "the node grew by {grown} bytes");
}

/// Each client requests a long value again and again, and reads no answer.
#[test]
fn redis_clients_that_never_read_take_bounded_memory() {
    let node = RingBuilder::new(1).set(&["buffers_max = 16MiB"]).single();
    let resp = node.plan.resp();
    let mut other = connect(resp);
    let value = "x".repeat(100_000);
    assert_eq!(run(&mut other, &format!("SET long {value}")), "OK");
    let before = usage::resident_bytes(node.process.pid()).expect("it runs");
    let requests = b"GET long\r\n".repeat(10_000);
    let clients: Vec<TcpStream> = (0..200)
        .map(|_| {
            let mut stream = TcpStream::connect(resp).expect("a connection");
            stream.set_write_timeout(Some(millis(5))).expect("a limit");
            // The node stops reading requests when it cannot send the answers.
            let _ = stream.write_all(&requests);
            stream
        })
        .collect();
    // The node may have closed this connection, too, to free memory.
    deadline::until("another client is served", secs(20), || {
        let read = redis::cmd("GET").arg("long").query(&mut other);
        if read.is_err() {
            other = connect(resp);
        }
        (read == Ok(value.clone())).then_some(())
    });
    let peak = usage::peak_bytes(node.process.pid()).expect("it runs");
    let (grown, count) = (peak.saturating_sub(before), clients.len());
    assert!(
        grown < GROWTH_BYTES_MAX,
        "{grown} bytes for {count} clients"
    );
}

/// Sends bad inputs and checks the answers.
struct Judge {
    /// A client that is served all the time.
    other: Connection,
    http: SocketAddr,
    /// The number of inputs so far.
    inputs: usize,
}

impl Judge {
    /// Checks all `rows`. `start` comes before each input.
    fn all(&mut self, address: SocketAddr, start: &str, rows: Rows, next: Next) {
        for (want, inputs) in rows {
            for &input in *inputs {
                let input = [start.as_bytes(), input].concat();
                self.one(address, want, &input, next);
            }
        }
    }

    /// Checks inputs that repeat a part many times.
    fn long(&mut self, address: SocketAddr, rows: &[(&str, &str, &str, usize)], next: Next) {
        for (want, start, part, times) in rows {
            let input = format!("{start}{}", part.repeat(*times));
            self.one(address, want, input.as_bytes(), next);
        }
    }

    /// Sends an input, and then `next`, on a connection of its own. The answer has to begin with
    /// `want`, and the node has to close the connection.
    fn one(&mut self, address: SocketAddr, want: &str, input: &[u8], next: Next) {
        self.inputs += 1;
        let shown = input.get(..200).unwrap_or(input).escape_ascii();
        let mut stream = TcpStream::connect(address).expect("a connection");
        stream.set_read_timeout(Some(secs(20))).expect("a limit");
        stream.set_write_timeout(Some(secs(20))).expect("a limit");
        // The node may close the connection before it has read everything.
        let _ = stream.write_all(&[input, next.sent.as_bytes()].concat());
        let mut said = Vec::new();
        let ended = stream.read_to_end(&mut said);
        let is_open = ended.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        let said = String::from_utf8_lossy(&said);
        assert!(!is_open, "{shown}: the connection is open after {said}");
        let is_right = said.starts_with(want) && said.ends_with(next.answer);
        assert!(is_right, "{shown}: {said:?} instead of {want:?}");
        let found = run(&mut self.other, "GET smuggled");
        assert_eq!(found, "nil", "{shown}: the next request was carried out");
        let found = http::send(self.http, "GET /kv/smuggled", "\r\n");
        assert_eq!(found.status, 404, "{shown}: {}", found.body);
    }
}

/// Checks that clients lose their connections if they stop within a request, and if they send it
/// one byte at a time.
fn judge_unfinished(resp: SocketAddr, http: SocketAddr) {
    let rows = UNFINISHED_COMMANDS.iter().map(|row| (resp, row));
    let rows = rows.chain(UNFINISHED_REQUESTS.iter().map(|row| (http, row)));
    let both = rows.flat_map(|row| [(row, true), (row, false)]);
    let mut clients: Vec<Unfinished> = both
        .map(|((address, &(want, input)), is_slow)| {
            let mut stream = TcpStream::connect(address).expect("a connection");
            stream.write_all(input.as_bytes()).expect("it is open");
            stream.set_nonblocking(true).expect("a socket");
            Unfinished {
                stream,
                is_slow,
                input,
                want,
                said: String::new(),
            }
        })
        .collect();
    deadline::until("all unfinished requests have ended", secs(20), || {
        clients.retain_mut(|client| !client.has_ended());
        clients.is_empty().then_some(())
    });
}

/// A client that never finishes its request.
struct Unfinished {
    stream: TcpStream,
    /// Whether it sends one more byte now and then.
    is_slow: bool,
    input: &'static str,
    want: &'static str,
    said: String,
}

impl Unfinished {
    /// Whether the node has closed the connection. Checks the answer then.
    fn has_ended(&mut self) -> bool {
        let mut bytes = [0; 1024];
        match harness::socket::read(&mut self.stream, &mut bytes) {
            Ok(count @ 1..) => self.said += &String::from_utf8_lossy(&bytes[..count]),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                if self.is_slow {
                    let _ = self.stream.write_all(b"a");
                }
            }
            _ => {
                let (input, want, said) = (self.input, self.want, &self.said);
                let is_right = said.starts_with(want) && said.is_empty() == want.is_empty();
                assert!(is_right, "{input:?}: {said:?} instead of {want:?}");
                return true;
            }
        }
        false
    }
}

/// The beginning of an answer, and the inputs that get it. An empty one allows any answer.
type Rows = &'static [(&'static str, &'static [&'static [u8]])];

/// A request that follows a bad input on the same connection.
#[derive(Clone, Copy)]
struct Next {
    sent: &'static str,
    /// The end of all that the node says.
    answer: &'static str,
}

/// The node must not carry out this write, because it cannot know where the bad input ends.
const RESP_WRITE: Next = Next {
    sent: "\r\nSET smuggled 1\r\n",
    answer: "\r\n",
};

/// The node has refused a valid command, and serves the next one.
const RESP_END: Next = Next {
    sent: "QUIT\r\n",
    answer: "\r\n+OK\r\n",
};

/// Like [`RESP_WRITE`].
const HTTP_WRITE: Next = Next {
    sent: "PUT /kv/smuggled HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\n1",
    answer: "",
};

/// Like [`RESP_END`].
const HTTP_END: Next = Next {
    sent: "GET /livez HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n",
    answer: "\r\n\r\nok\n",
};

const COMMANDS: Rows = &[
    (
        "-ERR Protocol error: invalid multibulk length\r\n",
        &[
            b"*x\r\n",
            b"*\r\n",
            b"*-1\r\n",
            b"*-2147483648\r\n",
            b"*+1\r\n$4\r\nPING\r\n",
            b"* 1\r\n$4\r\nPING\r\n",
            b"*1 \r\n$4\r\nPING\r\n",
            b"*1.0\r\n$4\r\nPING\r\n",
            b"*0x1\r\n$4\r\nPING\r\n",
            b"*1\n$4\nPING\n",
            b"*1\r$4\rPING\r",
            b"*00000000001\r\n$4\r\nPING\r\n",
            b"*18446744073709551617\r\n$4\r\nPING\r\n",
        ],
    ),
    (
        "-ERR Protocol error: invalid multibulk length: a command has at most",
        &[b"*4294967297\r\n$4\r\nPING\r\n"],
    ),
    (
        "-ERR Protocol error: invalid bulk length\r\n",
        &[
            b"*1\r\n$-1\r\n",
            b"*2\r\n$3\r\nGET\r\n$-5\r\n",
            b"*1\r\n$x\r\n",
            b"*1\r\n$\r\n",
            b"*1\r\n$ 4\r\nPING\r\n",
            b"*1\r\n$4a\r\nPING\r\n",
            b"*1\r\n$+4\r\nPING\r\n",
            b"*1\r\n$18446744073709551620\r\nPING\r\n",
        ],
    ),
    (
        "-ERR Protocol error: invalid bulk length: a command has at most",
        &[
            b"*2\r\n$3\r\nGET\r\n$536870913\r\n",
            b"*1\r\n$2147483647\r\n",
            b"*1\r\n$4294967300\r\nPING\r\n",
        ],
    ),
    (
        "-ERR Protocol error: expected '$', got",
        &[
            b"*1\r\n*1\r\n$4\r\nPING\r\n",
            b"*1\r\n:1\r\n",
            b"*32769\r\n",
            b"*1\r\n+PING\r\n",
            b"*1\r\n_\r\n",
            b"*1\r\n%1\r\n",
            b"*1\r\nPING\r\n",
            b"*1\r\n\r\n",
            b"*3\r\n$3\r\nGET\r\n$3\r\nbad\r\n*1\r\n$4\r\nPING\r\n",
        ],
    ),
    (
        "-ERR Protocol error: expected the end of the line",
        &[
            b"*1\r\n$4\r\nPINGxx",
            b"*1\r\n$3\r\nPING\r\n",
            b"*1\r\n$5\r\nPING\r\n",
            b"*2\r\n$4\r\nPING$4\r\nPING\r\n",
            b"*1\r\n$4\r\nPING\n\n",
        ],
    ),
    (
        "-ERR Protocol error: unbalanced quotes in request\r\n",
        &[
            b"GET \"a\r\n",
            b"GET 'a\r\n",
            b"GET \"a\"b\r\n",
            b"GET \"a\\\"\r\n",
            b"\"\r\n",
        ],
    ),
    (
        "-ERR this is the port of the Redis protocol, not of HTTP\r\n",
        &[
            b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 20\r\n\r\n",
            b"Host: x\r\n",
        ],
    ),
    ("+OK\r\n", &[b"QUIT"]),
];

const REFUSED_COMMANDS: Rows = &[
    (
        "-ERR unknown command",
        &[
            b"*1\r\n$3\r\nFOO\r\n",
            b"*1\r\n$0\r\n\r\n",
            b"*1\r\n$8\r\na\r\n+OK\r\n\r\n",
            b">1\r\n",
            b"\0\r\n",
            b"\xff\xfe\xfd\r\n",
            b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\r\n",
            b"SSH-2.0-OpenSSH\r\n",
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        ],
    ),
    (
        "-ERR wrong number of arguments",
        &[b"GET\r\n", b"SET a'b'\r\n", b"MSET a 1 b\r\n"],
    ),
    (
        "-ERR invalid expire time",
        &[b"SET a b EX -1\r\n", b"SET a b EX 9223372036854775807\r\n"],
    ),
    ("-ERR invalid cursor", &[b"SCAN 18446744073709551616\r\n"]),
    ("-NOPROTO", &[b"HELLO 9\r\n"]),
];

/// The beginning of the answer, that of the input, and a part that follows so many times.
const LONG_COMMANDS: &[(&str, &str, &str, usize)] = &[
    ("-ERR Protocol error: too big inline", "", "a", 70_000),
    ("-ERR Protocol error: too big inline", "GET ", " ", 70_000),
    ("-ERR Protocol error: too big inline", "", "\0", 70_000),
    ("-ERR Protocol error: expected '$'", "", "*1\r\n", 20_000),
];

const PUT: &str = "PUT /kv/bad HTTP/1.1\r\nHost: localhost\r\n";

const BODIES: Rows = &[
    (
        "HTTP/1.1 400",
        &[
            b"Content-Length: 5\r\nContent-Length: 6\r\n\r\napple",
            b"Content-Length: 5, 6\r\n\r\napple",
            b"Content-Length: -1\r\n\r\napple",
            b"Content-Length: +5\r\n\r\napple",
            b"Content-Length: 0x5\r\n\r\napple",
            b"Content-Length: 5.0\r\n\r\napple",
            b"Content-Length: 5 5\r\n\r\napple",
            b"Content-Length: five\r\n\r\napple",
            b"Content-Length: \r\n\r\napple",
            b"Content-Length : 5\r\n\r\napple",
            b"Content-Length: 18446744073709551621\r\n\r\napple",
            b"Transfer-Encoding: identity\r\n\r\napple",
            b"Transfer-Encoding: xchunked\r\n\r\n0\r\n\r\n",
            b"Transfer-Encoding: \"chunked\"\r\n\r\n0\r\n\r\n",
            b"Transfer-Encoding: \x0bchunked\r\n\r\n0\r\n\r\n",
            b"Transfer-Encoding: chunked, identity\r\n\r\n0\r\n\r\n",
            b"Transfer-Encoding : chunked\r\n\r\n0\r\n\r\n",
            b"Transfer-Encoding\t: chunked\r\n\r\n0\r\n\r\n",
            b"Transfer-Encoding:\r\n chunked\r\n\r\n0\r\n\r\n",
            b"X: a\r\n b\r\nContent-Length: 5\r\n\r\napple",
            b"X: a\rContent-Length: 5\r\n\r\napple",
        ],
    ),
    // Where both lengths are given, the chunks count, and the connection ends.
    (
        "HTTP/1.1 200",
        &[
            b"Transfer-Encoding: chunked\r\nContent-Length: 5\r\n\r\n0\r\n\r\n",
            b"Content-Length: 4\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n",
        ],
    ),
    (
        "HTTP/1.1 431",
        &[b"Content-Length: 18446744073709551615\r\n\r\napple"],
    ),
    (
        "HTTP/1.1 501",
        &[
            b"Transfer-Encoding: gzip, chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n",
            b"Transfer-Encoding: chunked, chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n",
        ],
    ),
    (
        "HTTP/1.1 400",
        &[
            b"Transfer-Encoding: chunked\r\n\r\n-1\r\nx\r\n0\r\n\r\n",
            b"Transfer-Encoding: chunked\r\n\r\nx\r\nx\r\n0\r\n\r\n",
            b"Transfer-Encoding: chunked\r\n\r\n0x1\r\nx\r\n0\r\n\r\n",
            b"Transfer-Encoding: chunked\r\n\r\n\r\nx\r\n0\r\n\r\n",
            b"Transfer-Encoding: chunked\r\n\r\n1 1\r\nx\r\n0\r\n\r\n",
            b"Transfer-Encoding: chunked\r\n\r\n1\r\nxyz\r\n0\r\n\r\n",
            b"Transfer-Encoding: chunked\r\n\r\n1\nx\n0\n\n",
            b"Transfer-Encoding: chunked\r\n\r\n1;a\nx\r\n0\r\n\r\n",
            b"Transfer-Encoding: chunked\r\n\r\nffffffffffffffffff\r\nx\r\n0\r\n\r\n",
            b"Transfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\nno trailer\r\n\r\n",
        ],
    ),
];

const HEADS: Rows = &[
    (
        "HTTP/1.1 400",
        &[
            b"GET /livez\r\n\r\n",
            b"GET /livez HTTP/0.9\r\n\r\n",
            b"GET /livez HTTP/2.0\r\n\r\n",
            b"GET /livez http/1.1\r\n\r\n",
            b"GET  HTTP/1.1\r\n\r\n",
            b"GET  /livez HTTP/1.1\r\n\r\n",
            b"GET\t/livez\tHTTP/1.1\r\n\r\n",
            b"GET /li vez HTTP/1.1\r\n\r\n",
            b"GET /li\0vez HTTP/1.1\r\n\r\n",
            b"G{T /livez HTTP/1.1\r\n\r\n",
            b"GET /livez HTTP/1.1\r\n\r\n",
            b"GET http://localhost/livez HTTP/1.1\r\n\r\n",
            b"GET /livez HTTP/1.1\r\nHost: localhost\r\nHost: localhost\r\n\r\n",
            b"GET /livez HTTP/1.1\r\nHost: localhost\r\nHost: evil.example\r\n\r\n",
            b"GET /livez HTTP/1.1\r\n Host: localhost\r\n\r\n",
            b"GET /livez HTTP/1.1\r\nHost\r\n\r\n",
            b"GET /livez HTTP/1.1\r\n: localhost\r\n\r\n",
            b"GET /livez HTTP/1.1\r\nHost : localhost\r\n\r\n",
            b"GET /livez HTTP/1.1\r\nX y: a\r\n\r\n",
            b"GET /livez HTTP/1.1\r\nX\xff: a\r\n\r\n",
            b"GET /livez HTTP/1.1\r\nX: a\0b\r\n\r\n",
            b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
            b"\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0",
            b"*1\r\n$4\r\nPING\r\n",
        ],
    ),
    (
        "HTTP/1.0 400",
        &[b"GET /livez HTTP/1.0\r\nHost: localhost\r\nhost: localhost\r\n\r\n"],
    ),
    // The next request is a part of the announced body.
    (
        "HTTP/1.1 200",
        &[b"GET /livez HTTP/1.1\r\nHost: localhost\r\nContent-Length: 500\r\n\r\n"],
    ),
    ("", &[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"]),
];

const REFUSED_REQUESTS: Rows = &[
    (
        "HTTP/1.1 400",
        &[
            b"PUT /kv/bad?ttl=-1 HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nx",
            b"PUT /kv/bad?hex=1 HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nx",
        ],
    ),
    (
        "HTTP/1.1 403",
        &[b"GET /livez HTTP/1.1\r\nHost: evil.example\r\n\r\n"],
    ),
    (
        "HTTP/1.1 404",
        &[b"GET livez HTTP/1.1\r\nHost: localhost\r\n\r\n"],
    ),
    (
        "HTTP/1.1 405",
        &[b"BREW /livez HTTP/1.1\r\nHost: localhost\r\n\r\n"],
    ),
];

/// Like [`LONG_COMMANDS`].
const LONG_REQUESTS: &[(&str, &str, &str, usize)] = &[
    ("HTTP/1.1 431", "GET /", "a", 1_000_000),
    ("HTTP/1.1 431", "GET /livez HTTP/1.1\r\nX: ", "a", 2_000_000),
    ("HTTP/1.1 431", "GET /livez HTTP/1.1\r\n", "X: a\r\n", 101),
    (
        "HTTP/1.1 431",
        "GET /livez HTTP/1.1\r\n",
        "X: a\r\n",
        300_000,
    ),
    ("HTTP/1.1 4", CHUNKED, "1;aaaaaaaaaaaaaaaa\r\nx\r\n", 20_000),
    ("HTTP/1.1 4", CHUNK_EXTENSION, "a", 20_000),
    ("HTTP/1.1 4", LAST_CHUNK, "X: a\r\n", 20_000),
];

const CHUNKED: &str =
    "PUT /kv/bad HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n";
const CHUNK_EXTENSION: &str =
    "PUT /kv/bad HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n1;";
const LAST_CHUNK: &str =
    "PUT /kv/bad HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n";

/// The beginning of the answer, and an input that ends too early. If the first is empty, the node
/// closes the connection without an answer.
const UNFINISHED_COMMANDS: &[(&str, &str)] = &[
    ("", "GET a"),
    ("", "*2\r\n$3\r\nGET\r\n$9999\r\na"),
    ("", "*3\r\n$3\r\nSET\r\n$3\r\nbad\r\n$1048576\r\na"),
    ("", "*32768\r\n$4\r\nMGET\r\n$9999\r\na"),
];

/// Like [`UNFINISHED_COMMANDS`].
const UNFINISHED_REQUESTS: &[(&str, &str)] = &[
    ("", "GET /"),
    ("", "GET /livez HTTP/1.1\r\nX: "),
    (
        "HTTP/1.1 408",
        "PUT /kv/bad HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9999\r\n\r\na",
    ),
    (
        "HTTP/1.1 413",
        "PUT /kv/bad HTTP/1.1\r\nHost: localhost\r\nContent-Length: 536870912\r\n\r\na",
    ),
    (
        "HTTP/1.1 4",
        "PUT /kv/bad HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n20000000\r\na",
    ),
];

/// How much a node may grow.
const GROWTH_BYTES_MAX: u64 = 64 << 20;
