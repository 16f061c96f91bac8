//! The port at which a node serves clients of Redis, with or without TLS.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, LazyLock};

use rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::certs::Pems;
use crate::workdir;

#[derive(Clone, Copy, Debug)]
pub struct Endpoint {
    pub address: SocketAddr,
    /// Whether the node has the [`tls_settings`].
    pub has_tls: bool,
}

#[derive(Debug)]
pub(crate) enum Stream {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

/// The settings with which a node demands TLS of its clients.
#[must_use]
pub fn tls_settings() -> [&'static str; 2] {
    TLS.0.each_ref().map(String::as_str)
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Self {
        Self {
            address,
            has_tls: false,
        }
    }
}

impl Stream {
    /// Completes the handshake, so that its failure leaves no command with an unknown outcome.
    pub(crate) fn open(
        mut socket: TcpStream,
        endpoint: Endpoint,
        trust: Option<&Arc<ClientConfig>>,
    ) -> io::Result<Self> {
        if !endpoint.has_tls {
            return Ok(Self::Plain(socket));
        }
        let config = trust.unwrap_or_else(|| &TLS.1);
        let tls = ClientConnection::new(Arc::clone(config), endpoint.address.ip().into());
        let mut tls = tls.map_err(io::Error::other)?;
        tls.complete_io(&mut socket)?;
        Ok(Self::Tls(Box::new(StreamOwned::new(tls, socket))))
    }

    pub(crate) fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => &stream.sock,
        }
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Plain(socket) => socket.write_all(bytes),
            Self::Tls(stream) => stream.write_all(bytes).and_then(|()| stream.flush()),
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.read(buffer),
            Self::Tls(stream) => stream.read(buffer),
        }
    }
}

/// All nodes show the same certificate, because tests reach each of them at 127.0.0.1.
static TLS: LazyLock<([String; 2], Arc<ClientConfig>)> = LazyLock::new(|| {
    let pems = Pems::of_lone_node();
    let dir = pems.write(&workdir::create("client-tls"));
    let settings = ["cert", "key"].map(|it| format!("client_{it}={}/{it}.pem", dir.display()));
    (settings, client_config(&pems).expect("a valid identity"))
});

/// The TLS of a Redis client that trusts the authority of this identity.
pub(crate) fn client_config(pems: &Pems) -> io::Result<Arc<ClientConfig>> {
    let mut config = Arc::unwrap_or_clone(pems.tls()?.0);
    config.alpn_protocols.clear();
    Ok(Arc::new(config))
}
