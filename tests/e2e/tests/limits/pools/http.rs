//! The pools of HTTP clients, and the limits that they share with floods, operators and clients of Redis.

use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, LazyLock};
use std::thread;

use harness::builder::RingBuilder;
use harness::certs::Authority;
use harness::deadline::{self, secs};
use harness::http::{self, Reply};
use harness::serve::Serve;
use harness::{endpoint, open_files, ports, skip, usage};
use rustix::net::{self, AddressFamily, SocketType};
use rustls::crypto::ring;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

#[test]
fn an_https_pool_keeps_its_connections_with_1024_open_files() {
    let Some(port) = Port::with_files(1024) else {
        return;
    };
    let mut pool = an_idle_pool_loses_no_connection(&port, 100);
    // The clients of Redis get their files back, and the pool is told so.
    thread::scope(|scope| {
        let redis = scope.spawn(|| Vec::from_iter((0..90).map(|_| port.ping_redis())));
        while !redis.is_finished() {
            pool.write();
        }
        let _open = redis.join().unwrap();
        pool.write();
        assert!(pool.kept() < 64, "{} connections", pool.kept());
    });
    port.node.wait_log(&["connect anew", "ulimit -n"]);
    deadline::until("the pool has its connections again", secs(30), || {
        pool.write();
        (pool.kept() == 100).then_some(())
    });
    // An idle pool cannot be told, but must not keep them out either.
    drop(Vec::from_iter((0..130).map(|_| port.ping_redis())));
    port.node.wait_log(&["closing kept HTTP connections"]);
    drop(pool);
    port.await_empty_buffers();
}

#[test]
fn a_pool_and_a_flood_beyond_the_limit_keep_no_client_out() {
    if let Some(port) = Port::with_files(300) {
        a_full_port_serves_all(&port, 50, 50, "ulimit -n");
    }
}

#[test]
fn clients_that_stall_pay_for_the_memory_of_values() {
    values_share_their_room(12);
}

#[test]
fn a_port_takes_many_watchers_and_announces_each_end() {
    let port = Port::start(&[], None);
    all_watchers_get_a_long_value(&port, 50);
    let long = format!(
        "GET /livez HTTP/1.1\r\nHost: localhost\r\nX: {}\r\n\r\n",
        "x".repeat(100_000)
    );
    for (request, status, is_kept) in [
        (
            "GET /kv/absent HTTP/1.1\r\nHost: localhost\r\n\r\n",
            404,
            true,
        ),
        (
            "GET /livez HTTP/1.0\r\nConnection: Keep-Alive\r\n\r\n",
            200,
            true,
        ),
        (
            "PUT /kv/a?ttl=x HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nx",
            400,
            true,
        ),
        ("GET /livez HTTP/1.0\r\n\r\n", 200, false),
        (
            "GET /livez HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n",
            200,
            false,
        ),
        (
            "PUT /none HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\n",
            404,
            false,
        ),
        (&long, 200, false),
    ] {
        let mut client = port.connect(APPLICATION);
        let reply = client.ask(request);
        assert_eq!(
            (reply.status, is_open_after(&reply)),
            (status, is_kept),
            "{}",
            reply.head
        );
        match is_kept {
            true => assert_eq!(client.ask(PROBE).status, 200),
            false => assert_eq!(client.0.read(&mut [0]).unwrap(), 0),
        }
    }
}

#[test]
#[ignore = "long: thousands of connections"]
fn http_pools_floods_and_values_of_ten_times_the_size() {
    if !open_files::are_available(16_000) {
        return;
    }
    let port = Port::start(&endpoint::tls_settings(), None);
    let before = usage::resident_bytes(port.pid()).unwrap();
    let mut pool = an_idle_pool_loses_no_connection(&port, 3_000);
    let value = put("long", &"x".repeat(100_000));
    for client in pool.clients.iter_mut().flatten() {
        assert_eq!(client.ask(&value).status, 200);
    }
    let grown = usage::resident_bytes(port.pid()).unwrap() - before;
    assert!(grown < port.buffers_bytes() * 3 / 2, "{grown} bytes");
    drop(pool);
    all_watchers_get_a_long_value(&port, 500);
    drop(port);

    if let Some(port) = Port::with_files(1024) {
        a_full_port_serves_all(&port, 1_000, 1_000, "ulimit -n");
    }
    let [cert, key] = endpoint::tls_settings();
    let port = Port::start(&[cert, key, "buffers_max = 32MiB"], None);
    a_full_port_serves_all(&port, 1_000, 3_000, "buffers_max");
    drop(port);
    values_share_their_room(120);
}

/// Regression: beyond 64 connections, one idle second ended a connection without notice.
fn an_idle_pool_loses_no_connection(port: &Port, count: usize) -> Pool<'_> {
    let mut pool = Pool::new(port, count);
    pool.write();
    // The admin server closes a silent connection after seconds. The pool is idle for as long.
    let mut silent = connect(APPLICATION, port.node.plan.admin());
    assert_eq!(silent.read(&mut [0]).unwrap(), 0);
    port.probe();
    assert!(port.buffers_bytes() >= count as u64 * (32 << 10));
    pool.write();
    assert_eq!(pool.kept(), count);
    pool
}

fn a_full_port_serves_all(port: &Port, clients: usize, stalls: usize, limit: &str) {
    let mut pool = Pool::new(port, clients);
    pool.write();
    let kept = pool.kept();
    assert!((32..clients).contains(&kept), "{kept} connections");
    port.node.wait_log(&["connect anew", limit]);
    let stall = |_| {
        let mut stream = connect(FLOOD, port.address);
        stream.write_all(b"\x16\x03\x01").unwrap();
        stream
    };
    let flood = Vec::from_iter((0..stalls).map(stall));
    port.probe();
    port.node.wait_log(&["whose clients stall", "127.0.0.3"]);
    drop(flood);
    pool.write();
    assert_eq!(pool.kept(), kept);

    // Another application gets its connections from the large pool.
    let mut other = port.connect(BYSTANDER);
    assert!(is_open_after(&other.ask(PROBE)));
    pool.write();
    assert_eq!(pool.kept(), kept - 1);
    assert!(is_open_after(&other.ask(PROBE)));
}

fn values_share_their_room(count: usize) {
    let port = Port::start(&["buffers_max = 16MiB"], None);
    let value = "x".repeat(1_000_000);
    let (write, read) = (
        &put("long", &value),
        "GET /kv/long HTTP/1.1\r\nHost: localhost\r\n\r\n",
    );
    let exchange = |from| {
        let mut client = port.connect(from);
        assert_eq!(client.ask(write).status, 200);
        assert!(client.ask(read).body == value);
    };
    thread::scope(|scope| (0..count).for_each(|_| drop(scope.spawn(|| exchange(APPLICATION)))));

    let begin = |request: &str| {
        let clients = (0..count).map(|_| port.connect(FLOOD).sent(request));
        clients.collect::<Vec<_>>()
    };
    port.await_empty_buffers();
    let announced = begin(&write[..write.len() - value.len()]);
    port.probe();
    let used = port.buffers_bytes();
    assert!(used <= (count as u64 + 1) * (32 << 10), "{used} bytes");
    drop(announced);

    let long_head = format!(
        "GET /livez HTTP/1.1\r\nHost: localhost\r\nX: {}",
        &value[..30_000]
    );
    for stalled in [&write[..10_000], read, &long_head] {
        let flood = begin(stalled);
        exchange(BYSTANDER);
        let reply = port.connect(BYSTANDER).ask(&format!("{long_head}\r\n\r\n"));
        assert_eq!(reply.status, 200);
        assert!(port.buffers_bytes() <= 16 << 20);
        drop(flood);
        port.await_empty_buffers();
    }
    port.node
        .wait_log(&["closing an HTTP client", "buffers_max", "127.0.0.3"]);
    assert!(!port.node.log().contains("127.0.0.2"));
}

fn all_watchers_get_a_long_value(port: &Port, count: usize) {
    let await_line = |watcher: &mut Client, start: &str| {
        let mut lines = watcher.0.by_ref().lines();
        assert!(lines.any(|it| it.unwrap().starts_with(start)));
    };
    let watch = |_| {
        port.connect(APPLICATION)
            .sent("GET /kv/watched/watch HTTP/1.0\r\n\r\n")
    };
    let mut watchers = Vec::from_iter((0..count).map(watch));
    watchers
        .iter_mut()
        .for_each(|it| await_line(it, "id: absent"));
    let write = put("watched", &"x".repeat(10_000));
    assert_eq!(port.connect(BYSTANDER).ask(&write).status, 200);
    watchers
        .iter_mut()
        .for_each(|it| await_line(it, "data: xxx"));
    drop(watchers);
    port.await_empty_buffers();
}

/// A node with an `http_address`.
struct Port {
    node: Serve,
    address: SocketAddr,
    has_tls: bool,
}

impl Port {
    fn with_files(files: usize) -> Option<Self> {
        let limit = (skip::find("prlimit")?, format!("--nofile={files}:{files}"));
        Some(Self::start(&endpoint::tls_settings(), Some(limit)))
    }

    fn start(settings: &[&str], limit: Option<(std::path::PathBuf, String)>) -> Self {
        let address = SocketAddr::from(([127, 0, 0, 1], ports::reserve(1)));
        let builder = RingBuilder::new(1).bootstrappers(0).set(settings);
        let builder = builder.set(&["shards = 2", &format!("http_address = {address}")]);
        let [plan] = builder.plans(&Authority::create("test"));
        let mut node = match limit {
            Some((prlimit, limit)) => plan.start_under(&prlimit, &[&limit]),
            None => plan.start(),
        };
        node.wait_ready();
        let has_tls = settings.contains(&endpoint::tls_settings()[0]);
        Self {
            node,
            address,
            has_tls,
        }
    }

    fn pid(&self) -> u32 {
        self.node.process.pid()
    }

    fn connect(&self, host: u8) -> Client {
        Client::new(connect(host, self.address), self.has_tls)
    }

    fn ping_redis(&self) -> Client {
        let stream = connect(APPLICATION, self.node.plan.resp());
        let mut client = Client::new(stream, self.has_tls).sent("PING\r\n");
        assert_eq!(client.line(), "+PONG\r\n");
        client
    }

    /// Asks both servers, from the address of the pool.
    fn probe(&self) {
        assert_eq!(self.page("/readyz").status, 200);
        assert_eq!(self.connect(APPLICATION).ask(PROBE).status, 200);
    }

    fn page(&self, path: &str) -> Reply {
        http::get(self.node.plan.admin(), path, secs(60)).unwrap()
    }

    fn buffers_bytes(&self) -> u64 {
        self.page("/metrics")
            .metric("chordite_buffers_used_bytes")
            .unwrap() as u64
    }

    fn await_empty_buffers(&self) {
        deadline::until("closed clients hold nothing", secs(30), || {
            (self.buffers_bytes() == 0).then_some(())
        });
    }
}

/// Connects anew only when an answer says so, and retries no request.
struct Pool<'a> {
    port: &'a Port,
    clients: Vec<Option<Client>>,
}

impl<'a> Pool<'a> {
    fn new(port: &'a Port, count: usize) -> Self {
        let clients = (0..count).map(|_| None).collect();
        Self { port, clients }
    }

    fn write(&mut self) {
        for (number, kept) in self.clients.iter_mut().enumerate() {
            let mut client = kept
                .take()
                .unwrap_or_else(|| self.port.connect(APPLICATION));
            let reply = client.ask(&put(&number.to_string(), "value"));
            assert_eq!(reply.status, 200, "{}", reply.body);
            *kept = is_open_after(&reply).then_some(client);
        }
    }

    fn kept(&self) -> usize {
        self.clients.iter().flatten().count()
    }
}

struct Client(BufReader<Stream>);

enum Stream {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.read(buffer),
            Self::Tls(stream) => stream.read(buffer),
        }
    }
}

impl Client {
    fn new(stream: TcpStream, has_tls: bool) -> Self {
        Self(BufReader::new(if has_tls {
            let session = ClientConnection::new(Arc::clone(&TLS), "127.0.0.1".try_into().unwrap());
            Stream::Tls(Box::new(StreamOwned::new(session.unwrap(), stream)))
        } else {
            Stream::Plain(stream)
        }))
    }

    fn send(&mut self, request: &str) {
        let stream: &mut dyn Write = match self.0.get_mut() {
            Stream::Plain(stream) => stream,
            Stream::Tls(stream) => stream,
        };
        stream.write_all(request.as_bytes()).unwrap();
        stream.flush().unwrap();
    }

    fn sent(mut self, request: &str) -> Self {
        self.send(request);
        self
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        assert_ne!(
            self.0.read_line(&mut line).unwrap(),
            0,
            "the connection has ended"
        );
        line
    }

    fn ask(&mut self, request: &str) -> Reply {
        self.send(request);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head += &self.line();
        }
        let length = head
            .lines()
            .find_map(|it| it.strip_prefix("content-length: "));
        let mut body = vec![0; length.unwrap().parse().unwrap()];
        self.0.read_exact(&mut body).unwrap();
        Reply {
            status: head[9..12].parse().unwrap(),
            head,
            body: String::from_utf8(body).unwrap(),
        }
    }
}

/// Each answer announces either a timeout or the end.
fn is_open_after(reply: &Reply) -> bool {
    let is_open = reply.head.contains("\r\nkeep-alive: timeout=120\r\n");
    assert_ne!(
        is_open,
        reply.head.contains("\r\nconnection: close\r\n"),
        "{}",
        reply.head
    );
    is_open
}

fn put(key: &str, value: &str) -> String {
    let length = value.len();
    format!("PUT /kv/{key} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{value}")
}

/// Connects from 127.0.0.`host`.
fn connect(host: u8, to: SocketAddr) -> TcpStream {
    let (family, flags) = (AddressFamily::INET, net::SocketFlags::CLOEXEC);
    let socket = net::socket_with(family, SocketType::STREAM, flags, None).unwrap();
    net::bind(&socket, &SocketAddr::from(([127, 0, 0, host], 0))).unwrap();
    net::connect(&socket, &to).unwrap();
    let stream = TcpStream::from(socket);
    stream.set_nodelay(true).unwrap();
    stream.set_read_timeout(Some(secs(60))).unwrap();
    stream
}

static TLS: LazyLock<Arc<ClientConfig>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    let authority = CertificateDer::from_pem_file(super::authority()).unwrap();
    roots.add(authority).unwrap();
    let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap();
    Arc::new(config.with_root_certificates(roots).with_no_client_auth())
});

const APPLICATION: u8 = 1;
const BYSTANDER: u8 = 2;
const FLOOD: u8 = 3;

const PROBE: &str = "GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n";
