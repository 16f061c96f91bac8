//! Strangers repeat the costliest handshake at each TLS port of a node, which goes on serving.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fs, thread};

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::rounds::sweep;
use harness::serve::Plan;
use harness::{ports, skip};
use redis::{Client, Commands as _, Connection, TlsCertificates};
use rustls::crypto::{CryptoProvider, ring};
use rustls::{ClientConfig, ClientConnection, RootCertStore};

/// Two steps with P-384 used up each turn, so that clients and peers got no answer during the flood.
#[test]
fn clients_and_peers_are_served_beside_handshakes_with_p384_at_each_port() {
    let settings = [
        "shards = 1",
        "client_cert = cert.pem",
        "client_key = key.pem",
    ];
    let mut hosts = RingBuilder::new(3).set(&settings).busy().plan();
    let http = SocketAddr::from(([127, 0, 0, 1], ports::reserve(1)));
    hosts.plans[0]
        .settings
        .push(format!("http_address = {http}"));
    hosts.start(0..3);
    hosts.wait_in_sync();
    let plan = &hosts.plans[0];
    let p2p = plan.at(1).parse().expect("an address");
    for (port, count) in [p2p, plan.resp(), plan.cluster(), http]
        .into_iter()
        .zip(1_u32..)
    {
        beside_strangers(port, || {
            // The second client reaches the keys of the flooded host over a link.
            for host in [0, 1] {
                let mut client = connect(&hosts.plans[host]);
                for key in 0..KEYS {
                    let counted = client.incr(format!("{host}-{key}"), 1);
                    assert_eq!(counted, Ok(count), "host {host} beside a flood of {port}");
                }
            }
            drop(hosts.native(0));
            hosts.wait_page(0, "/readyz", 200, "");
        });
    }
}

/// The handshakes that waited for the shard filled its places, so it closed those of honest peers.
#[test]
fn a_node_with_few_files_closes_no_link_whose_handshake_waits_for_its_turn() {
    let Some(prlimit) = skip::find("prlimit") else {
        return;
    };
    let mut hosts = RingBuilder::new(1).set(&["shards = 1"]).busy().plan();
    hosts.start_with(0, |plan| {
        plan.start_under(&prlimit, &["--nofile=1024:1024"])
    });
    hosts.wait_in_sync();
    let p2p = hosts.plans[0].at(1).parse().expect("an address");
    beside_strangers(p2p, || (0..5).for_each(|_| drop(hosts.native(0))));
}

fn connect(plan: &Plan) -> Connection {
    let certificates = TlsCertificates {
        client_tls: None,
        root_cert: fs::read(plan.dir.join("ca.pem")).ok(),
    };
    let client = Client::build_with_tls(format!("rediss://{}", plan.resp()), certificates);
    let connection = client.and_then(|it| it.get_connection_with_timeout(PATIENCE));
    let connection = connection.expect("the node accepts a new client");
    connection
        .set_read_timeout(Some(PATIENCE))
        .expect("a socket");
    connection
}

/// Runs `work` once the node has answered as many strangers as there are. They go on until it ends.
fn beside_strangers(port: SocketAddr, work: impl FnOnce() + Send) {
    let (hello, answered) = (client_hello(port), AtomicUsize::new(0));
    thread::scope(|scope| {
        let worker = scope.spawn(|| {
            deadline::until("the node accepts P-384", PATIENCE, || {
                (answered.load(Ordering::Relaxed) >= STRANGERS).then_some(())
            });
            work();
        });
        let repeat = || {
            while !worker.is_finished() {
                // The node may close a stranger's connection to make room.
                let is_answered = greet(port, &hello).is_ok_and(|it| it == HANDSHAKE_RECORD);
                answered.fetch_add(is_answered.into(), Ordering::Relaxed);
            }
        };
        thread::scope(|scope| (0..STRANGERS).for_each(|_| drop(scope.spawn(repeat))));
    });
}

/// Returns the type of the first record in the answer.
fn greet(port: SocketAddr, hello: &[u8]) -> io::Result<u8> {
    let (mut stream, mut first) = (TcpStream::connect(port)?, [0]);
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(hello)?;
    stream.read_exact(&mut first)?;
    Ok(first[0])
}

fn client_hello(port: SocketAddr) -> Vec<u8> {
    let provider = CryptoProvider {
        kx_groups: vec![ring::kx_group::SECP384R1],
        ..ring::default_provider()
    };
    let config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .expect("the provider has them")
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    let mut client = ClientConnection::new(Arc::new(config), port.ip().into()).expect("a client");
    let mut hello = Vec::new();
    client.write_tls(&mut hello).expect("a vector has room");
    hello
}

/// More than the 64 waiting handshakes at which a node stops accepting.
const STRANGERS: usize = sweep(100, 200);
/// Enough for each host to own some.
const KEYS: usize = 12;
const HANDSHAKE_RECORD: u8 = 22;
const PATIENCE: Duration = secs(30);
