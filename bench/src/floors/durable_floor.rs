//! The least that a server must do for a durable write: the floor of such writes.
//!
//! It finds the ends of the requests, writes their bytes to the disk, and answers. It has no store,
//! so it understands only writes. Without TLS these are PUTs of the DHT API, each followed by the
//! GET that confirms it. Inside TLS they are SETs of the Redis protocol. Those stand in for PUTs of
//! the native API, whose requests and answers are longer. This crate does not use the codecs of the
//! node, so the few fields that are needed are read here.
//!
//! It reports its batches as a node does, so that the disk program can write batches of that size.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use monoio::fs::File;
use monoio::io::{AsyncReadRent as _, AsyncWriteRentExt as _};
use monoio::net::{TcpListener, TcpStream};
use rustls::{Connection, ServerConfig, ServerConnection};

use crate::floors::echo::{self, TURN_BYTES};
use crate::floors::floor_log::{FloorLog, Totals};

/// Choices that a node does not make by default. They trade processor time, and the latency of few
/// clients, for the latency of many.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, clap::Args)]
pub struct Tuning {
    /// Records that a batch waits for, unless the disk has nothing to do
    #[arg(long, default_value_t = 0)]
    batch_min: u64,
    /// Never sleep while a client is connected
    #[arg(long, default_value_t = false, action = clap::ArgAction::Set)]
    busy_poll: bool,
}

/// Serves until the process is stopped. The segments of its log are in `folder`. `ready` gets the
/// address for clients and the address of the metrics.
pub fn serve(
    folder: &Path,
    tuning: Tuning,
    tls: Option<&Arc<ServerConfig>>,
    ready: impl FnOnce(SocketAddr, SocketAddr),
) -> io::Result<()> {
    echo::run(async {
        let log = FloorLog::start(folder, tuning.batch_min)?;
        let (clients, metrics) = (TcpListener::bind(ANY_PORT)?, TcpListener::bind(ANY_PORT)?);
        ready(clients.local_addr()?, metrics.local_addr()?);
        monoio::spawn(report(metrics, log.clone()));
        // This loop and each connection hold a reference, so that their number can be read.
        let users = Rc::new(());
        loop {
            let (stream, _) = clients.accept().await?;
            let user = Rc::clone(&users);
            if tuning.busy_poll && Rc::strong_count(&users) == 2 {
                let nothing = File::open("/dev/null").await?;
                monoio::spawn(stay_awake(nothing, Rc::downgrade(&users)));
            }
            stream.set_nodelay(true)?;
            let tls = tls.map(|tls| ServerConnection::new(Arc::clone(tls)));
            let tls = tls.transpose().map_err(io::Error::other)?.map(Into::into);
            let log = log.clone();
            monoio::spawn(async move {
                echo::tell_failure(talk(stream, tls, &log).await);
                drop(user);
            });
        }
    })
}

/// Keeps the event loop awake while a client is connected, as `busy_poll_us` does in a node. A
/// read of zero bytes ends at once, and the loop handles all other events in the same pass.
async fn stay_awake(nothing: File, users: Weak<()>) {
    while users.strong_count() > 1 && nothing.read_at(Vec::new(), 0).await.0.is_ok() {}
}

/// Answers every HTTP request with the metrics.
async fn report(listener: TcpListener, log: FloorLog) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let _request = stream.read(Vec::with_capacity(TURN_BYTES)).await;
        let Totals { batches, records } = log.totals();
        // A reader would skip a log without segments.
        let metrics = format!(
            "chordite_wal_segments 1\nchordite_wal_batches_total {batches}\nchordite_wal_records_total {records}\n"
        );
        let answer = format!("HTTP/1.0 200 OK\r\n\r\n{metrics}");
        // A client that has gone needs no answer.
        let _sent = stream.write_all(answer.into_bytes()).await;
    }
}

/// Serves one connection until it ends or fails.
async fn talk(
    mut stream: TcpStream,
    mut tls: Option<Connection>,
    log: &FloorLog,
) -> io::Result<Infallible> {
    tls.iter_mut().for_each(|tls| tls.set_buffer_limit(None));
    // The log takes `TURN_BYTES` at once. That has to include a request and a record of TLS that
    // began in an earlier receive.
    let mut received = Vec::with_capacity(TURN_BYTES / 2);
    let (mut requests, mut answers, mut out) = (Vec::new(), Vec::new(), Vec::new());
    loop {
        let count;
        (count, received) = stream.read(received).await;
        if count? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if let Some(tls) = &mut tls {
            echo::decrypt(tls, &received, &mut requests)?;
            requests = carry_out(requests, answer_set, &mut answers, log).await?;
            echo::encrypt(tls, &answers, &mut out)?;
            answers.clear();
        } else {
            requests.extend_from_slice(&received);
            requests = carry_out(requests, answer_put, &mut out, log).await?;
        }
        let sent;
        (sent, out) = stream.write_all(out).await;
        sent?;
        out.clear();
    }
}

/// Makes the complete requests durable and appends their answers. Returns the other bytes.
async fn carry_out(
    mut requests: Vec<u8>,
    answer: impl Fn(&mut &[u8], &mut Vec<u8>) -> Result<(), ParseError>,
    answers: &mut Vec<u8>,
    log: &FloorLog,
) -> io::Result<Vec<u8>> {
    let (mut rest, mut complete, mut records) = (&requests[..], 0, 0);
    let error = loop {
        if let Err(error) = answer(&mut rest, answers) {
            break error;
        }
        (complete, records) = (requests.len() - rest.len(), records + 1);
    };
    if error == ParseError::Unknown || requests.len() - complete > REQUEST_BYTES_MAX {
        return Err(io::Error::other("it understands only short writes"));
    }
    if records > 0 {
        let incomplete = requests.split_off(complete);
        requests = log.keep(requests, records).await?;
        requests.clone_from(&incomplete);
    }
    Ok(requests)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ParseError {
    /// More bytes have to arrive.
    Incomplete,
    /// The request is not one of those that this server understands.
    Unknown,
}

/// Reads a PUT of the DHT API and the GET behind it, which gets the value of that PUT.
fn answer_put(rest: &mut &[u8], answers: &mut Vec<u8>) -> Result<(), ParseError> {
    let put = message(rest, DHT_PUT)?;
    let key_and_value = put.get(PUT_OPTIONS_BYTES..).ok_or(ParseError::Unknown)?;
    if Some(message(rest, DHT_GET)?) != key_and_value.get(..KEY_BYTES) {
        return Err(ParseError::Unknown);
    }
    let bytes = (HEAD_BYTES + key_and_value.len()) as u16;
    answers.extend_from_slice(&bytes.to_be_bytes());
    answers.extend_from_slice(&DHT_SUCCESS);
    answers.extend_from_slice(key_and_value);
    Ok(())
}

/// Reads a message of the DHT API that has the type `kind`, and returns its body.
fn message<'a>(rest: &mut &'a [u8], kind: [u8; 2]) -> Result<&'a [u8], ParseError> {
    let size = take(rest, 2)?;
    let size = usize::from(u16::from_be_bytes([size[0], size[1]]));
    skip(rest, &kind)?;
    take(
        rest,
        size.checked_sub(HEAD_BYTES).ok_or(ParseError::Unknown)?,
    )
}

/// Reads a SET of the Redis protocol that has no options.
fn answer_set(rest: &mut &[u8], answers: &mut Vec<u8>) -> Result<(), ParseError> {
    skip(rest, b"*3\r\n$3\r\nSET\r\n")?;
    for _key_then_value in 0..2 {
        skip(rest, b"$")?;
        let mut bytes = 0;
        while let [digit @ b'0'..=b'9', after @ ..] = *rest {
            (bytes, *rest) = (bytes * 10 + usize::from(digit - b'0'), after);
            if bytes > REQUEST_BYTES_MAX {
                return Err(ParseError::Unknown);
            }
        }
        skip(rest, b"\r\n")?;
        take(rest, bytes)?;
        skip(rest, b"\r\n")?;
    }
    answers.extend_from_slice(b"+OK\r\n");
    Ok(())
}

fn take<'a>(rest: &mut &'a [u8], bytes: usize) -> Result<&'a [u8], ParseError> {
    rest.split_off(..bytes).ok_or(ParseError::Incomplete)
}

fn skip(rest: &mut &[u8], expected: &[u8]) -> Result<(), ParseError> {
    let is_expected = take(rest, expected.len())? == expected;
    is_expected.then_some(()).ok_or(ParseError::Unknown)
}

/// The types of messages of the DHT API.
const DHT_PUT: [u8; 2] = 650_u16.to_be_bytes();
const DHT_GET: [u8; 2] = 651_u16.to_be_bytes();
const DHT_SUCCESS: [u8; 2] = 652_u16.to_be_bytes();

/// The size and the type of a message.
const HEAD_BYTES: usize = 4;

/// The lifetime and the number of copies, which come before the key of a PUT.
const PUT_OPTIONS_BYTES: usize = 4;

const KEY_BYTES: usize = 32;

/// The longest value that a load of this server may have.
pub(crate) const VALUE_BYTES_MAX: u32 = 8 * 1024;

/// Such a value with its key and its framing.
const REQUEST_BYTES_MAX: usize = VALUE_BYTES_MAX as usize + 128;

/// The kernel chooses the port.
const ANY_PORT: &str = "127.0.0.1:0";

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpStream;
    use std::time::Duration;

    use harness::certs::Pems;
    use proto::dht_api::{self, Answer, Parse};
    use proto::key::Key;
    use rustls::{ClientConnection, StreamOwned};

    use super::*;

    const SET: &[u8] = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$12\r\nhello, world\r\n";

    /// Starts the server. Returns a connection to it, and the address of its metrics.
    fn start(folder: &Path, tls: Option<Arc<ServerConfig>>) -> (TcpStream, SocketAddr) {
        let ((tell, told), folder) = (flume::bounded(1), folder.to_owned());
        let ready = move |clients, metrics| tell.send((clients, metrics)).unwrap();
        std::thread::spawn(move || serve(&folder, Tuning::default(), tls.as_ref(), ready).unwrap());
        let (clients, metrics) = told.recv().unwrap();
        let stream = TcpStream::connect(clients).unwrap();
        let patience = Some(Duration::from_secs(30));
        stream.set_read_timeout(patience).unwrap();
        (stream, metrics)
    }

    fn exchange(stream: &mut (impl Read + Write), request: &[u8], answer_bytes: usize) -> Vec<u8> {
        let mut answer = vec![0; answer_bytes];
        stream.write_all(request).unwrap();
        stream.read_exact(&mut answer).unwrap();
        answer
    }

    fn first_batch(folder: &Path) -> Vec<u8> {
        let segment = std::fs::read(folder.join("0.segment")).unwrap();
        segment[4096..8192].to_vec()
    }

    /// A PUT of key 1, and a GET of the key `asked`.
    fn put_and_get(asked: u8) -> Vec<u8> {
        let mut bytes = Vec::new();
        dht_api::encode_put(&mut bytes, &Key::from_bytes([1; 32]), 0, 1, b"hello").unwrap();
        dht_api::encode_get(&mut bytes, &Key::from_bytes([asked; 32]));
        bytes
    }

    #[test]
    fn a_get_returns_the_value_of_its_put_when_the_disk_has_it() {
        let (folder, pair) = (tempfile::tempdir().unwrap(), put_and_get(1));
        let (mut stream, metrics) = start(folder.path(), None);
        // Two pairs and the beginning of a third, then the rest of the third.
        let three = pair.repeat(3);
        let (first, last) = three.split_at(2 * pair.len() + 9);
        let answers = exchange(&mut stream, first, 2 * 41);
        assert!(first_batch(folder.path()).starts_with(&pair.repeat(2)));
        assert_eq!(answers, exchange(&mut stream, last, 41).repeat(2));
        let Parse::Message { message, .. } = dht_api::parse_answer(&answers) else {
            panic!("{answers:?} is no answer");
        };
        assert!(matches!(message, Answer::Success { value, .. } if value == b"hello"));
        let page = harness::http::get(metrics, "/metrics", Duration::from_secs(30)).unwrap();
        let of = |name| http_client::metrics::sum(&page.body, &format!("chordite_wal_{name}"));
        let counters = ["segments", "batches_total", "records_total"].map(of);
        assert_eq!(counters, [1.0, 2.0, 3.0].map(Some));
    }

    #[test]
    fn with_tls_the_disk_gets_the_plaintext_of_a_set() {
        let folder = tempfile::tempdir().unwrap();
        let (client, server) = Pems::of_lone_node().tls().unwrap();
        let (socket, address) = start(folder.path(), Some(server));
        let tls = ClientConnection::new(client, address.ip().into()).unwrap();
        let answer = exchange(&mut StreamOwned::new(tls, socket), SET, 5);
        assert_eq!(answer, b"+OK\r\n");
        assert!(first_batch(folder.path()).starts_with(SET));
    }

    #[test]
    fn a_part_of_a_write_waits_and_other_requests_are_refused() {
        let put = |mut bytes: &[u8]| answer_put(&mut bytes, &mut Vec::new());
        let set = |mut bytes: &[u8]| answer_set(&mut bytes, &mut Vec::new());
        let pair = put_and_get(1);
        assert!((0..pair.len()).all(|end| put(&pair[..end]) == Err(ParseError::Incomplete)));
        assert!((0..SET.len()).all(|end| set(&SET[..end]) == Err(ParseError::Incomplete)));
        assert_eq!(put(&put_and_get(2)), Err(ParseError::Unknown));
        assert_eq!(put(&[0, 1, 2, 138]), Err(ParseError::Unknown));
        assert_eq!(
            set(b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n"),
            Err(ParseError::Unknown)
        );
        let endless = [&SET[..14], &[b'9'; 30]].concat();
        assert_eq!(set(&endless), Err(ParseError::Unknown));
    }
}
