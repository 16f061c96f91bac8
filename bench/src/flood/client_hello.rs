//! Creates the ClientHello that a flood replays. It comes from a well-behaved TLS client, which
//! would later have to show a certificate.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use rustls::crypto::ring;
use rustls::pki_types::ServerName;
use rustls::version::TLS13;
use rustls::{ClientConfig, ClientConnection, RootCertStore};

pub(super) fn record() -> anyhow::Result<Vec<u8>> {
    let provider = Arc::new(ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider);
    let config = config.with_protocol_versions(&[&TLS13])?;
    let config = config.with_root_certificates(RootCertStore::empty());
    let mut config = config.with_no_client_auth();
    config.alpn_protocols = vec![b"chordite/1".to_vec()];
    let node = ServerName::from(IpAddr::V4(Ipv4Addr::LOCALHOST));
    let mut client = ClientConnection::new(Arc::new(config), node)?;
    let mut hello = Vec::new();
    client.write_tls(&mut hello)?;
    Ok(hello)
}
