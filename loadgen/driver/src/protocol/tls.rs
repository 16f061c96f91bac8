//! Another protocol inside TLS, as clients of Redis use it. The client shows no certificate, and
//! checks that of the server.

use std::io::{Read as _, Write as _};
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::version::TLS13;
use rustls::{ClientConfig, ClientConnection, RootCertStore};

use crate::plan::Target;
use crate::protocol::dialect::{Dialect, Fault, OnAnswer, Promises, Setup, SetupError};
use crate::protocol::homes::{Call, HostOfSlots};
use crate::workload::Request;

struct Tls {
    inner: Box<dyn Dialect>,
    link: ClientConnection,
    /// Requests that are not encrypted yet.
    asked: Vec<u8>,
    /// Decrypted bytes that are not a whole answer yet.
    received: Vec<u8>,
}

pub(crate) struct TlsSetup {
    inner: Arc<dyn Setup>,
    config: Arc<ClientConfig>,
}

impl TlsSetup {
    pub(crate) fn new(authority: &Path, inner: Arc<dyn Setup>) -> Result<Self, SetupError> {
        let config = config(authority).map(Arc::new);
        let config = config.map_err(|why| format!("{}: {why}", authority.display()))?;
        Ok(Self { inner, config })
    }
}

impl Setup for TlsSetup {
    fn open(&self, target: &Target) -> Result<Box<dyn Dialect>, Fault> {
        let mut link = link(&self.config, target)?;
        // The number of requests in flight is limited already.
        link.set_buffer_limit(None);
        Ok(Box::new(Tls {
            inner: self.inner.open(target)?,
            link,
            asked: Vec::new(),
            received: Vec::new(),
        }))
    }

    fn hosts(&self, target: &Target, mut call: Call) -> Result<Vec<HostOfSlots>, Fault> {
        call.encrypt(link(&self.config, target)?);
        self.inner.hosts(target, call)
    }

    fn tells_mode(&self) -> bool {
        self.inner.tells_mode()
    }

    fn mode(&self, target: &Target, mut call: Call) -> Result<Promises, Fault> {
        call.encrypt(link(&self.config, target)?);
        self.inner.mode(target, call)
    }
}

impl Dialect for Tls {
    fn is_ready(&self) -> bool {
        !self.link.is_handshaking() && self.inner.is_ready()
    }

    fn ask(&mut self, id: u64, request: &Request, _out: &mut Vec<u8>) -> bool {
        self.inner.ask(id, request, &mut self.asked)
    }

    fn expire(&mut self, id: u64, key: u64, ttl_s: u16, _out: &mut Vec<u8>) {
        self.inner.expire(id, key, ttl_s, &mut self.asked);
    }

    fn announce(&mut self, id: u64, _out: &mut Vec<u8>) {
        self.inner.announce(id, &mut self.asked);
    }

    fn flush(&mut self, out: &mut Vec<u8>) -> bool {
        let is_answered = self.inner.flush(&mut self.asked);
        // Writing into memory cannot fail.
        let _ = self.link.writer().write_all(&self.asked);
        self.asked.clear();
        while self.link.wants_write() && self.link.write_tls(out).is_ok() {}
        is_answered
    }

    fn receive(&mut self, mut bytes: &[u8], each: OnAnswer<'_>) -> Result<usize, Fault> {
        let all = bytes.len();
        while !bytes.is_empty() {
            let taken = self.link.read_tls(&mut bytes);
            taken.map_err(|error| Fault::Io(error.to_string()))?;
            let state = self.link.process_new_packets();
            let state = state.map_err(|error| Fault::Link(error.to_string()))?;
            let filled = self.received.len();
            let whole = filled + state.plaintext_bytes_to_read();
            self.received.resize(whole, 0);
            let read = self.link.reader().read_exact(&mut self.received[filled..]);
            read.map_err(|error| Fault::Io(error.to_string()))?;
        }
        let used = self.inner.receive(&self.received, each)?;
        self.received.drain(..used);
        Ok(all)
    }

    fn close(&mut self) {
        self.inner.close();
        // The rest of the handshake may still arrive and fail, and rustls allows no alert after this one.
        if !self.link.is_handshaking() {
            self.link.send_close_notify();
        }
    }
}

fn link(config: &Arc<ClientConfig>, target: &Target) -> Result<ClientConnection, Fault> {
    let host = target.name.rsplit_once(':').map_or("", |(host, _)| host);
    let host = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
    let host = host.map_err(|error| Fault::Link(error.to_string()))?;
    let link = ClientConnection::new(config.clone(), host);
    link.map_err(|error| Fault::Link(error.to_string()))
}

/// Trusts the authorities in a file.
fn config(authority: &Path) -> Result<ClientConfig, String> {
    let pem = input::text(authority).map_err(|error| error.to_string())?;
    let mut roots = RootCertStore::empty();
    for cert in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        let cert = cert.map_err(|error| error.to_string())?;
        roots.add(cert).map_err(|error| error.to_string())?;
    }
    if roots.is_empty() {
        return Err("the file has no certificate".to_owned());
    }
    trusting(roots)
}

fn trusting(roots: RootCertStore) -> Result<ClientConfig, String> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider);
    let config = config.with_protocol_versions(&[&TLS13]);
    let config = config.map_err(|error| error.to_string())?;
    Ok(config.with_root_certificates(roots).with_no_client_auth())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Plan;
    use crate::protocol::echo::EchoSetup;
    use crate::workload::ycsb::Ycsb;

    /// Regression: one refused certificate ends the run while other connections still shake hands.
    #[test]
    fn a_handshake_may_fail_after_its_connection_was_closed() {
        let setup = TlsSetup {
            inner: Arc::new(EchoSetup::new(
                1,
                &crate::run::dataset(&Plan::of_mix(Ycsb::C)),
            )),
            config: Arc::new(trusting(RootCertStore::empty()).unwrap()),
        };
        let mut dialect = setup
            .open(&Target::parse("127.0.0.1:1", false).unwrap())
            .unwrap();
        dialect.close();
        let received = dialect.receive(b"-ERR no TLS here\r\n", &mut |_| Ok(()));
        assert!(matches!(received, Err(Fault::Link(_))));
    }
}
