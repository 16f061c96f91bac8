//! The rustls configurations of a link, built from PEM: TLS 1.3 only, both sides verified against
//! the ring's CAs, ALPN `chordite/1`. Sessions are never resumed, because that would reuse an
//! identity without verifying it again.
//!
//! `link` checks the host name in a certificate right after the handshake, not during it: a TLS
//! alert could not tell the other side the reason.

#![cfg_attr(
    not(test),
    deny(
        clippy::unwrap_used,
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects
    )
)]

mod trust;

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::ring::{cipher_suite, default_provider, kx_group};
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, InconsistentKeys, RootCertStore,
    ServerConfig, SignatureScheme,
};

use crate::identity::{self, CertIdentity, IdentityError};
use crate::message::Role;
use crate::work::{self, Proof};
pub use trust::{Chain, Revoked, Trust};

/// The protocol both sides name in the handshake.
pub(crate) const ALPN: &[u8] = b"chordite/1";

/// The PEM texts in the identity files of a node or client.
#[derive(Clone)]
pub struct LinkPems {
    /// The private key: PKCS#8, SEC1 or PKCS#1.
    pub key: Vec<u8>,
    /// The certificate, followed by intermediate ones if there are any.
    pub cert_chain: Vec<u8>,
    /// The ring's CA certificates: one text per file, each with certificates or revocation lists.
    pub ca_certs: Vec<Vec<u8>>,
}

/// The configurations of both sides of a link, for programs that measure its TLS alone.
pub fn configs(pems: &LinkPems) -> Result<(Arc<ClientConfig>, Arc<ServerConfig>), IdentityError> {
    TlsSetup::new(pems).map(|setup| (setup.client, setup.server))
}

/// The client and server configurations, and the identity in our own certificate.
#[derive(Debug)]
pub(crate) struct TlsSetup {
    pub(crate) client: Arc<ClientConfig>,
    pub(crate) server: Arc<ServerConfig>,
    pub(crate) own: CertIdentity,
    chain: Vec<CertificateDer<'static>>,
    servers: Arc<RingServerVerifier>,
    pub(crate) clients: Arc<Trust>,
}

impl TlsSetup {
    /// Builds both configurations. Fails if anything is wrong with the files.
    pub(crate) fn new(pems: &LinkPems) -> Result<Self, IdentityError> {
        let provider = Arc::new(provider());
        let chain = identity::certificates(CERTIFICATE, &pems.cert_chain)?;
        let own = identity::read(chain.first().map_or(&[][..], |leaf| leaf))?;
        let key = Arc::new(SingleCertAndKey::from(certified_key(
            &provider, &chain, &pems.key,
        )?));
        let clients = Trust::of(&pems.ca_certs, false, chain.first())?;
        let servers = Arc::new(RingServerVerifier {
            trust: clients.clone(),
            provider: provider.clone(),
        });

        let mut client = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(|error| unusable(CERTIFICATE, &error))?
            .dangerous()
            .with_custom_certificate_verifier(servers.clone())
            .with_client_cert_resolver(key.clone());
        client.alpn_protocols = vec![ALPN.to_vec()];
        client.resumption = Resumption::disabled();

        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(|error| unusable(CERTIFICATE, &error))?
            .with_client_cert_verifier(clients.clone())
            .with_cert_resolver(key);
        server.alpn_protocols = vec![ALPN.to_vec()];
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;

        Ok(Self {
            client: Arc::new(client),
            server: Arc::new(server),
            own,
            chain,
            servers,
            clients,
        })
    }

    /// Checks that peers with the same CA certificates accept our own certificate now.
    pub(crate) fn check_own(&self) -> Result<(), IdentityError> {
        let refused = |error: rustls::Error| IdentityError::Untrusted {
            why: crate::link::tls_reason(&error),
        };
        let Some((leaf, intermediates)) = self.chain.split_first() else {
            return Err(IdentityError::Missing { what: CERTIFICATE });
        };
        if let Some(difficulty) = self.clients.difficulty {
            return work::check(leaf, difficulty).map_err(|error| IdentityError::Untrusted {
                why: error.to_string(),
            });
        }
        let now = UnixTime::now();
        let clients = self.clients.verify_client_cert(leaf, intermediates, now);
        clients.map_err(refused)?;
        if self.own.role == Role::Node {
            let servers = self.servers.verify_chain(leaf, intermediates, now);
            servers.map_err(refused)?;
        }
        Ok(())
    }

    /// The earliest end of validity among our own certificates and that of the CA that signed them.
    /// A CA may have several certificates, one for the time after the other: the last end counts.
    pub(crate) fn expiry(&self) -> Result<Expiry, IdentityError> {
        let own = Expiry::first_of(&self.chain)?;
        let signers = self
            .clients
            .authorities
            .iter()
            .filter(|ca| self.leads_to(ca));
        let signers = signers.map(|ca| Expiry::of(CA_CERTIFICATE, ca));
        let signers: Vec<Expiry> = signers.collect::<Result<_, _>>()?;
        let signer = signers.into_iter().max_by_key(|expiry| expiry.end_s);
        Ok(signer.filter(|it| it.end_s < own.end_s).unwrap_or(own))
    }

    /// Whether our own certificate verifies against `authority` alone.
    fn leads_to(&self, authority: &CertificateDer<'static>) -> bool {
        let Ok(roots) = roots(std::slice::from_ref(authority)) else {
            return false;
        };
        let provider = self.servers.provider.clone();
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
        let Some((leaf, intermediates)) = self.chain.split_first() else {
            return false;
        };
        verifier.build().is_ok_and(|verifier| {
            let verified = verifier.verify_client_cert(leaf, intermediates, UnixTime::now());
            verified.is_ok()
        })
    }
}

/// When an identity expires, and which certificate expires first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Expiry {
    /// `certificate` or `CA certificate`.
    pub what: &'static str,
    /// Seconds since 1970.
    pub end_s: i64,
}

impl Expiry {
    /// The earliest end among the certificates of a chain.
    pub(crate) fn first_of(chain: &[CertificateDer<'_>]) -> Result<Self, IdentityError> {
        let ends = chain.iter().map(|cert| Self::of(CERTIFICATE, cert));
        let ends: Vec<Self> = ends.collect::<Result<_, _>>()?;
        let first = ends.into_iter().min_by_key(|it| it.end_s);
        first.ok_or(IdentityError::Missing { what: CERTIFICATE })
    }

    fn of(what: &'static str, cert: &CertificateDer<'_>) -> Result<Self, IdentityError> {
        let end_s = identity::inspect(cert)?.not_after_s;
        Ok(Self { what, end_s })
    }
}

/// Whether the certificate is valid for the host that was dialled, by the rules of webpki.
pub(crate) fn is_for_host(cert: &CertificateDer<'_>, host: &ServerName<'_>) -> bool {
    ParsedCertificate::try_from(cert)
        .is_ok_and(|cert| rustls::client::verify_server_name(&cert, host).is_ok())
}

/// Verifies that a server's certificate chain leads to a CA of the ring, is within its dates and
/// allowed for servers. The host name is checked after the handshake.
#[derive(Debug)]
struct RingServerVerifier {
    trust: Arc<Trust>,
    provider: Arc<CryptoProvider>,
}

impl RingServerVerifier {
    fn verify_chain(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        if self.trust.difficulty.is_some() {
            return Ok(());
        }
        verify_server_cert_signed_by_trust_anchor(
            &ParsedCertificate::try_from(leaf)?,
            &self.trust.anchors,
            intermediates,
            now,
            self.provider.signature_verification_algorithms.all,
        )
        .map_err(|error| self.trust.refusal(leaf, intermediates, error))?;
        self.trust.revoked.check(leaf, intermediates)
    }
}

impl ServerCertVerifier for RingServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.verify_chain(end_entity, intermediates, now)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General("TLS 1.2 is not supported".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}

/// Reports a bad signature as an unknown issuer. It is the error for a certificate of another ring
/// whose CA has the same name as ours.
/// A certificate of an open ring gets an error and an alert of its own.
fn stranger(leaf: &[u8], error: rustls::Error) -> rustls::Error {
    match error {
        _ if Proof::of(leaf).is_some() => CertificateError::ApplicationVerificationFailure.into(),
        rustls::Error::InvalidCertificate(CertificateError::BadSignature) => {
            CertificateError::UnknownIssuer.into()
        }
        other => other,
    }
}

/// The cryptography of the `ring` crate, with the cheapest algorithms first. AES-128-GCM costs half
/// of ChaCha20 on CPUs with AES instructions, X25519 less than the NIST curves.
pub(crate) fn provider() -> CryptoProvider {
    CryptoProvider {
        cipher_suites: vec![
            cipher_suite::TLS13_AES_128_GCM_SHA256,
            cipher_suite::TLS13_AES_256_GCM_SHA384,
            cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
        ],
        kx_groups: vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1],
        ..default_provider()
    }
}

pub(crate) fn certified_key(
    provider: &CryptoProvider,
    chain: &[CertificateDer<'static>],
    key_pem: &[u8],
) -> Result<CertifiedKey, IdentityError> {
    let key = CertifiedKey::new(chain.to_vec(), signing_key(provider, key_pem)?);
    match key.keys_match() {
        Ok(()) => Ok(key),
        Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => {
            Err(IdentityError::KeyMismatch)
        }
        Err(error) => Err(unusable(PRIVATE_KEY, &error)),
    }
}

/// The public key (DER, SubjectPublicKeyInfo) of a private key in any form that a node reads.
pub fn public_key(key_pem: &[u8]) -> Result<Vec<u8>, IdentityError> {
    let key = signing_key(&provider(), key_pem)?;
    let public = key.public_key().map(|public| public.to_vec());
    public.ok_or_else(|| unusable(PRIVATE_KEY, &UNKNOWN_KEY))
}

fn signing_key(
    provider: &CryptoProvider,
    pem: &[u8],
) -> Result<Arc<dyn SigningKey>, IdentityError> {
    use rustls::pki_types::pem::Error::NoItemsFound;
    let key = PrivateKeyDer::from_pem_slice(pem).map_err(|error| match error {
        _ if String::from_utf8_lossy(pem).contains("ENCRYPTED") => {
            unusable(PRIVATE_KEY, &ENCRYPTED_KEY)
        }
        NoItemsFound => IdentityError::Missing { what: PRIVATE_KEY },
        error => IdentityError::Pem {
            what: PRIVATE_KEY,
            why: identity::pem_reason(&error),
        },
    })?;
    let key = provider.key_provider.load_private_key(key);
    key.map_err(|_| unusable(PRIVATE_KEY, &UNKNOWN_KEY))
}

pub(crate) fn authorities(
    ca_certs: &[Vec<u8>],
) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let mut all = Vec::new();
    for pem in ca_certs {
        match identity::certificates(CA_CERTIFICATE, pem) {
            Err(IdentityError::Missing { .. }) if Revoked::read(pem)?.is_some() => {}
            found => all.extend(found?),
        }
    }
    if all.is_empty() {
        return Err(IdentityError::Missing {
            what: CA_CERTIFICATE,
        });
    }
    Ok(all)
}

pub(crate) fn roots(
    authorities: &[CertificateDer<'static>],
) -> Result<RootCertStore, IdentityError> {
    let mut roots = RootCertStore::empty();
    for cert in authorities {
        let added = roots.add(cert.clone());
        added.map_err(|error| unusable(CA_CERTIFICATE, &error))?;
    }
    Ok(roots)
}

pub(crate) fn unusable(what: &'static str, error: &dyn std::fmt::Display) -> IdentityError {
    IdentityError::Unusable {
        what,
        why: error.to_string(),
    }
}

const ENCRYPTED_KEY: &str =
    "it is encrypted; `openssl pkey -in OLD -out NEW` removes the passphrase";
const UNKNOWN_KEY: &str = "it is damaged or of a type that is not supported, such as P-521; use ECDSA \
                           on P-256 or P-384, Ed25519, or RSA with 2,048 to 4,096 bits";
const PRIVATE_KEY: &str = "private key";
pub(crate) const CERTIFICATE: &str = "certificate";
const CA_CERTIFICATE: &str = "CA certificate";
