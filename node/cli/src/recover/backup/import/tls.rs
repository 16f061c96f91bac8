//! TLS to the servers of a source: its settings, and the cause and the remedy of each failure.

use std::fmt::Display;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use http_client::{FileError, client_config, read_authorities};
use rustls::client::WebPkiServerVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    AlertDescription as Alert, CertificateError, ClientConfig, DEFAULT_VERSIONS, Error,
    RootCertStore,
};

use super::verifier::{PublicKey, UNPROVEN, Verifier};
use crate::failure::Failure;

/// Unlike all other connections, these may use TLS 1.2. `own` is the client's certificate and key.
pub(super) fn config(
    named: ServerName<'static>,
    authorities: Option<&Path>,
    own: Option<(&Path, &Path)>,
) -> Result<ClientConfig, Failure> {
    let trusted = authorities.map(read_authorities).transpose();
    let (trusted, mut roots) = (trusted.map_err(unusable)?, RootCertStore::empty());
    roots.add_parsable_certificates(
        trusted
            .clone()
            .unwrap_or_else(|| rustls_native_certs::load_native_certs().certs),
    );
    let mut config = client_config(DEFAULT_VERSIONS, roots.clone(), None).map_err(unusable)?;
    let provider = Arc::clone(config.crypto_provider());
    if let Some((certificate, key)) = own {
        let identity = identity(certificate, key, &provider)?;
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity));
    }
    let algorithms = provider.signature_verification_algorithms;
    // This fails only without any authority, and then the handshake says so.
    if let Ok(usual) = WebPkiServerVerifier::builder_with_provider(roots.into(), provider).build() {
        config
            .dangerous()
            .set_certificate_verifier(Arc::new(Verifier {
                usual,
                algorithms,
                named,
                trusted: trusted.unwrap_or_default(),
            }));
    }
    Ok(config)
}

/// Reads a client certificate of any X.509 version, because only the server has to accept it.
fn identity(
    certificate: &Path,
    key: &Path,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, Failure> {
    let chain = read_authorities(certificate).map_err(unusable)?;
    let wrong = |why: &dyn Display| Failure::usage(format!("cannot use {}: {why}", key.display()));
    let text = input::text(key).map_err(|error| wrong(&error))?;
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes())
        .map_err(|_| wrong(&"the file has no unencrypted key in PEM form"))?;
    let key = provider.key_provider.load_private_key(key);
    let key = key.map_err(|_| wrong(&format!("the key must be {KEYS}")))?;
    let algorithms = &provider.signature_verification_algorithms;
    let certified = chain.first().and_then(|it| PublicKey::of(it, algorithms));
    if certified.map(|it| it.info()) != key.public_key() {
        return Err(wrong(&format!(
            "it is not the key of the first certificate in {}",
            certificate.display()
        )));
    }
    Ok(CertifiedKey::new(chain, key))
}

#[expect(clippy::needless_pass_by_value, reason = "map_err passes the error")]
fn unusable(error: FileError) -> Failure {
    Failure::usage(format!("cannot use {error}"))
}

/// A socket whose reads report that the server has closed it. A server of TLS 1.3 refuses a client
/// certificate after the client's handshake has ended, so a failed write would hide its alert.
pub(super) struct Socket(pub(super) TcpStream);

impl Read for Socket {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.0.read(bytes)
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).or_else(|error| match error.kind() {
            ErrorKind::BrokenPipe | ErrorKind::ConnectionReset => Ok(bytes.len()),
            _ => Err(error),
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// The cause and the remedy of an error, if it is about certificates or the terms of the handshake.
pub(super) fn explain(error: &io::Error) -> Option<String> {
    Some(match error.get_ref()?.downcast_ref::<Error>()? {
        Error::InvalidCertificate(why) if *why == UNPROVEN => {
            format!("its signature cannot be verified; its certificate's key must be {KEYS}")
        }
        Error::InvalidCertificate(why) => format!(
            "{} add the server's own certificate to the file of --source-ca",
            explain_distrust(why)
        ),
        Error::AlertReceived(Alert::CertificateRequired) => {
            format!("it needs a client certificate; {GIVE_CLIENT}")
        }
        // In TLS 1.2, this alert also stands for a missing client certificate.
        Error::AlertReceived(Alert::HandshakeFailure) => format!(
            "it has refused the handshake; if it needs a client certificate, {GIVE_CLIENT}; otherwise \
             it must allow ECDHE with AES-GCM or ChaCha20, and its certificate's key must be {KEYS}"
        ),
        Error::AlertReceived(
            alert @ (Alert::UnknownCA
            | Alert::BadCertificate
            | Alert::UnsupportedCertificate
            | Alert::CertificateExpired
            | Alert::CertificateRevoked
            | Alert::CertificateUnknown
            | Alert::DecryptError),
        ) => format!(
            "it has refused the client certificate ({alert:?}); --source-cert must be valid now and \
             for clients, and from an authority in the server's tls-ca-cert-file"
        ),
        _ => return None,
    })
}

/// The reason to distrust a server's certificate, and the remedy that comes before trusting it as it is.
fn explain_distrust(why: &CertificateError) -> String {
    // The crate `rustls` hides the type of the errors that it has no variant for.
    let is = |name| format!("{why:?}").contains(name);
    match why {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "no trusted authority has signed its certificate; name its authority and all \
             intermediate ones with --source-ca, or"
                .into()
        }
        CertificateError::NotValidForNameContext { presented, .. } if !presented.is_empty() => {
            format!("{why}; use a name of its certificate in the URL, or")
        }
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::NotValidYetContext { .. } => {
            format!("{why}; check this machine's clock, renew the certificate, or")
        }
        _ if is("UnsupportedCertVersion") => {
            "its certificate has X.509 version 1, which has no names to verify;".into()
        }
        _ if is("CaUsedAsEndEntity") => "its certificate is that of an authority;".into(),
        _ if is("UnsupportedSignatureAlgorithm") => {
            "its certificate is signed with an unsupported algorithm, such as SHA-1;".into()
        }
        _ => format!("its certificate cannot be verified: {why};"),
    }
}

const GIVE_CLIENT: &str = "give one with --source-cert and --source-key";
const KEYS: &str = "RSA of 2048 to 4096 bits, P-256, P-384 or Ed25519";
