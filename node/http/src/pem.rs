//! Reads the PEM files of a TLS client.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};

/// A PEM file that the operator has to replace.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{}: {why}", path.display())]
pub struct FileError {
    path: PathBuf,
    why: String,
}

/// The settings of a client that trusts `roots`. `own` is the certificate and the key for servers that ask for them.
pub fn client_config(
    versions: &[&'static SupportedProtocolVersion],
    roots: RootCertStore,
    own: Option<&[PathBuf; 2]>,
) -> Result<ClientConfig, FileError> {
    let config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(versions)
        .expect("the provider has all versions")
        .with_root_certificates(roots);
    let Some([cert, key]) = own else {
        return Ok(config.with_no_client_auth());
    };
    let chain = read(cert, certificates)?;
    read(key, |pem| {
        let key = PrivateKeyDer::from_pem_slice(pem);
        let key = key.map_err(|_| "the file has no unencrypted key in PEM form")?;
        Ok(config.with_client_auth_cert(chain, key)?)
    })
}

/// Reads a bundle of authorities, which may have some that cannot be used.
pub fn read_authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    read(path, |pem| {
        let all: Vec<_> = CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>()?;
        match all.is_empty() {
            true => Err("the file has no certificate in PEM form".into()),
            false => Ok(all),
        }
    })
}

type Parsed<T> = Result<T, Box<dyn std::error::Error>>;

pub(crate) fn read<T>(path: &Path, parse: impl FnOnce(&[u8]) -> Parsed<T>) -> Result<T, FileError> {
    let text = input::text(path).map_err(Into::into);
    text.and_then(|text| parse(text.as_bytes()))
        .map_err(|error| FileError {
            path: path.to_owned(),
            why: error.to_string(),
        })
}

pub(crate) fn certificates(pem: &[u8]) -> Parsed<Vec<CertificateDer<'static>>> {
    // This check has the messages that a node gives for its own files.
    proto::identity::inspect_pem(pem)?;
    Ok(CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>()?)
}
