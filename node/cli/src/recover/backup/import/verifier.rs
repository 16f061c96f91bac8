//! Checks the certificates of a source's servers.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::sign::public_key_to_spki;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) usual: Arc<WebPkiServerVerifier>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    /// The host in the URL. A cluster names its other nodes by their addresses, which certificates often lack.
    pub(super) named: ServerName<'static>,
    /// The certificates of `--source-ca`. The usual rules refuse a server that shows an authority's own one.
    pub(super) trusted: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        dialled: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // The signature of the handshake still has to prove that the server has its key.
        if self.trusted.iter().any(|it| it == shown) {
            return Ok(ServerCertVerified::assertion());
        }
        let verify = |name| self.usual.verify_server_cert(shown, chain, name, ocsp, now);
        verify(dialled).or_else(|_| verify(&self.named))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = PublicKey::of(shown, &self.algorithms).ok_or(UNPROVEN)?;
        // In TLS 1.2 a scheme does not name the curve, so it may stand for several algorithms.
        let mut schemes = self.algorithms.mapping.iter();
        let (_, algorithms) = schemes
            .find(|(scheme, _)| *scheme == signature.scheme)
            .ok_or(UNPROVEN)?;
        algorithms
            .iter()
            .find(|it| it.public_key_alg_id() == key.algorithm)
            .ok_or(UNPROVEN)?
            .verify_signature(&key.bytes, message, signature.signature())
            .map(|()| HandshakeSignatureValid::assertion())
            .map_err(|_| UNPROVEN.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = PublicKey::of(shown, &self.algorithms).ok_or(UNPROVEN)?;
        verify_tls13_signature_with_raw_key(message, &key.info(), signature, &self.algorithms)
            .map_err(|_| UNPROVEN.into())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

/// The key of a certificate. The usual checks of a signature read the whole certificate, and so they
/// refuse even a trusted one that has X.509 version 1 or an unknown critical extension.
pub(super) struct PublicKey {
    algorithm: AlgorithmIdentifier,
    bytes: Vec<u8>,
}

impl PublicKey {
    /// Returns `None` for a malformed certificate, and for a key of an unsupported kind.
    pub(super) fn of(
        certificate: &CertificateDer<'_>,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Option<Self> {
        // Only the parser for authorities reads such certificates. This store verifies nothing.
        let mut store = RootCertStore::empty();
        store.add(certificate.clone()).ok()?;
        let (id, rest) = split_der(&store.roots.first()?.subject_public_key_info, SEQUENCE)?;
        let ([0, bytes @ ..], []) = split_der(rest, BIT_STRING)? else {
            return None;
        };
        let mut known = algorithms.all.iter().map(|it| it.public_key_alg_id());
        Some(Self {
            algorithm: known.find(|it| **it == *id)?,
            bytes: bytes.into(),
        })
    }

    pub(super) fn info(&self) -> SubjectPublicKeyInfoDer<'static> {
        public_key_to_spki(&self.algorithm, &self.bytes)
    }
}

/// Returns the content of the first DER element, which must have this tag, and the bytes after it.
fn split_der(bytes: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (len, rest) = match bytes.strip_prefix(&[tag])? {
        [low @ 0..=0x7f, rest @ ..] | [0x81, low, rest @ ..] => (u16::from(*low), rest),
        [0x82, high, low, rest @ ..] => (u16::from_be_bytes([*high, *low]), rest),
        _ => return None,
    };
    rest.split_at_checked(len.into())
}

/// The error of a handshake whose signature does not prove that the server has its certificate's key.
/// It differs from all errors of a chain, because trusting the certificate does not mend it.
pub(super) const UNPROVEN: CertificateError = CertificateError::ApplicationVerificationFailure;
const SEQUENCE: u8 = 0x30;
const BIT_STRING: u8 = 0x03;
