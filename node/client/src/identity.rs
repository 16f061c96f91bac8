//! The key and the certificates with which a client authenticates itself and the nodes.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use proto::link::LinkConfig;
use proto::tls::LinkPems;

use crate::SetupError;

/// A client's key, its certificate, and the certificate of the ring's authority.
#[derive(Clone, Debug)]
pub struct Identity(pub(crate) Arc<LinkConfig>);

impl Identity {
    /// Reads `key.pem`, `cert.pem` and `ca.pem` from a folder.
    ///
    /// ```
    /// let error = chordite_client::Identity::from_folder("no-such-folder").unwrap_err();
    /// assert!(error.to_string().contains("no-such-folder/key.pem"));
    /// ```
    pub fn from_folder(folder: impl AsRef<Path>) -> Result<Self, SetupError> {
        let read = |name: &str| {
            let path = folder.as_ref().join(name);
            fs::read(&path).map_err(|source| SetupError::File { path, source })
        };
        Self::from_pems(read("key.pem")?, read("cert.pem")?, read("ca.pem")?)
    }

    /// Takes the contents of these three files.
    pub fn from_pems(key: Vec<u8>, cert_chain: Vec<u8>, ca: Vec<u8>) -> Result<Self, SetupError> {
        let links = LinkConfig::for_client(&LinkPems {
            key,
            cert_chain,
            ca_certs: vec![ca],
        })?;
        links.check_own()?;
        Ok(Self(links))
    }
}
