//! The TLS handshakes of clients such as Predis and phpredis.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Instant;

use harness::deadline::{self, millis, secs};
use harness::hosts::Hosts;
use rustls::crypto::ring;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::authority;

/// Regression: without `TCP_NODELAY`, each first request waited for a delayed acknowledgement. That takes at
/// least 40 ms, so a single quicker answer shows that there is none, however busy the machine is.
pub(super) fn no_client_waits_for_an_acknowledgement(hosts: &Hosts, https: SocketAddr) {
    for (address, request) in [
        (hosts.resp(0), "PING\r\n"),
        (https, "GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n"),
    ] {
        deadline::until("an answer comes without that wait", secs(30), || {
            let mut stream =
                StreamOwned::new(session("127.0.0.1"), TcpStream::connect(address).unwrap());
            let start = Instant::now();
            stream.conn.complete_io(&mut stream.sock).unwrap();
            stream.write_all(request.as_bytes()).unwrap();
            stream.read_exact(&mut [0]).unwrap();
            (start.elapsed() < millis(35)).then_some(())
        });
    }
}

/// Regression: each client that named an IP address as its server caused a line.
pub(super) fn warnings_of_rustls_are_limited(hosts: &Hosts, clients: usize) {
    // rustls itself sends no such name.
    let mut hello = Vec::new();
    session("127.0.0.x").write_tls(&mut hello).unwrap();
    let name = hello.windows(9).position(|it| it == b"127.0.0.x").unwrap();
    hello[name + 8] = b'1';
    let start = Instant::now();
    for _ in 0..clients {
        let mut stream = TcpStream::connect(hosts.resp(0)).unwrap();
        stream.write_all(&hello).unwrap();
        stream.read_exact(&mut [0]).unwrap();
    }
    let node = &hosts.running[&0];
    node.wait_log(&["WARN", "SNI", "left_out=0"]);
    let lines = node.log().matches("SNI").count() as u64;
    assert!(lines <= 1 + start.elapsed().as_secs() / 5, "{lines} lines");
}

fn session(server: &'static str) -> ClientConnection {
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_file(authority()).unwrap())
        .unwrap();
    let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    ClientConnection::new(Arc::new(config), server.try_into().unwrap()).unwrap()
}
