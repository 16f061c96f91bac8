//! The authorities that a client trusts, and its own certificate.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use proto::tls::Revoked;
use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::Error;

#[derive(Clone, Debug)]
pub struct Tls {
    config: Arc<ClientConfig>,
    revoked: Arc<Revoked>,
}

/// A PEM file that the operator has to replace.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{}: {why}", path.display())]
pub struct FileError {
    path: PathBuf,
    why: String,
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
        let config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_protocol_versions(&[&TLS13])
            .expect("the provider has TLS 1.3")
            .with_root_certificates(roots);
        let config = match own {
            Some([cert, key]) => {
                let chain = read(cert, certificates)?;
                read(key, |pem| {
                    let key = PrivateKeyDer::from_pem_slice(pem);
                    let key = key.map_err(|_| "the file has no unencrypted key in PEM form")?;
                    Ok(config.with_client_auth_cert(chain, key)?)
                })?
            }
            None => config.with_no_client_auth(),
        };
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

type Parsed<T> = Result<T, Box<dyn std::error::Error>>;

fn read<T>(path: &Path, parse: impl FnOnce(&[u8]) -> Parsed<T>) -> Result<T, FileError> {
    let text = input::text(path).map_err(Into::into);
    text.and_then(|text| parse(text.as_bytes()))
        .map_err(|error| FileError {
            path: path.to_owned(),
            why: error.to_string(),
        })
}

fn certificates(pem: &[u8]) -> Parsed<Vec<CertificateDer<'static>>> {
    // This check has the messages that a node gives for its own files.
    proto::identity::inspect_pem(pem)?;
    Ok(CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>()?)
}
