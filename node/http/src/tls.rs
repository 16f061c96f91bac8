//! The authorities that a client trusts, and its own certificate.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use proto::tls::Revoked;
use rustls::pki_types::ServerName;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::Error;
use crate::pem::{FileError, certificates, client_config, read};

#[derive(Clone, Debug)]
pub struct Tls {
    config: Arc<ClientConfig>,
    revoked: Arc<Revoked>,
}

impl Tls {
    /// `ca` has certificates of authorities, and may have their revocation lists. `own` is the
    /// certificate and the key for servers that ask for them.
    pub fn read(ca: &Path, own: Option<&[PathBuf; 2]>) -> Result<Self, FileError> {
        let (authorities, revoked) = read(ca, |pem| {
            Ok((certificates(pem)?, Revoked::read(pem)?.unwrap_or_default()))
        })?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(revoked.partition(&authorities).1);
        let config = client_config(&[&TLS13], roots, own)?;
        Ok(Self {
            config: Arc::new(config),
            revoked: Arc::new(revoked),
        })
    }

    pub(crate) async fn connect(
        &self,
        host: &str,
        stream: TcpStream,
    ) -> Result<TlsStream<TcpStream>, Error> {
        let name = ServerName::try_from(host.to_owned());
        let name = name.map_err(|_| Error::Untrusted(format!("none can name {host}")))?;
        let stream = TlsConnector::from(Arc::clone(&self.config)).connect(name, stream);
        let stream = stream.await.map_err(|error| Error::of(&error))?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        if chain.iter().any(|cert| self.revoked.contains(cert)) {
            return Err(Error::Untrusted("it is revoked".into()));
        }
        Ok(stream)
    }
}
