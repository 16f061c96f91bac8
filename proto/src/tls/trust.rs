//! The certificates that a server accepts: those that one of its CAs has signed and not revoked.
//!
//! Revocation lists (CRLs) are in the same PEM texts as the CAs, and are trusted like them: their
//! signatures and dates are not checked. The check of webpki is of no use here. It chooses a list by
//! the issuer's name, and fails if two CAs have the same one, as while a CA is replaced.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme,
};
use x509_parser::prelude::{
    CertificateRevocationList, FromDer as _, ParsedExtension, X509Certificate,
};

use super::{CA_CERTIFICATE, authorities, provider, roots, stranger, unusable};
use crate::identity::{self, IdentityError};
use crate::work::Proof;

/// The certificates that a peer has shown, its own first.
pub type Chain = Vec<CertificateDer<'static>>;

/// CAs and their revocation lists. Two are equal if they accept the same certificates.
#[derive(Debug)]
pub struct Trust {
    pub(super) authorities: Vec<CertificateDer<'static>>,
    pub(super) revoked: Revoked,
    /// The authorities at which a chain may end. A peer need not show an intermediate one that is
    /// among them, so the revoked ones are left out.
    pub(super) anchors: Arc<RootCertStore>,
    /// The authorities that are revoked, or below a revoked one.
    withdrawn: Chain,
    verifier: Arc<dyn ClientCertVerifier>,
    /// Whether the handshake names the CAs, so that a client can choose among its certificates.
    has_hints: bool,
    /// Set in an open ring. TLS then only proves that a peer has its key; `link` checks the work.
    pub(crate) difficulty: Option<u8>,
}

/// The issuers and serial numbers of revoked certificates.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Revoked(BTreeSet<(Vec<u8>, Vec<u8>)>);

impl Trust {
    pub(crate) fn new(pems: &[Vec<u8>], has_hints: bool) -> Result<Arc<Self>, IdentityError> {
        Self::of(pems, has_hints, None)
    }

    /// A ring is open if our own certificate has a proof of work and is the only authority.
    pub(super) fn of(
        pems: &[Vec<u8>],
        has_hints: bool,
        own: Option<&CertificateDer<'_>>,
    ) -> Result<Arc<Self>, IdentityError> {
        let authorities = authorities(pems)?;
        let all = Arc::new(roots(&authorities)?);
        let revoked = Revoked::read(&pems.join(&b'\n'))?.unwrap_or_default();
        let (withdrawn, valid) = revoked.partition(&authorities);
        let anchors = Arc::new(roots(&valid)?);
        // rustls builds no verifier without an anchor. `verify_client_cert` then refuses all.
        let verifier = WebPkiClientVerifier::builder_with_provider(
            if anchors.is_empty() {
                all
            } else {
                anchors.clone()
            },
            Arc::new(provider()),
        );
        Ok(Arc::new(Self {
            verifier: verifier
                .build()
                .map_err(|error| unusable(CA_CERTIFICATE, &error))?,
            revoked,
            anchors,
            withdrawn,
            difficulty: own
                .filter(|own| authorities.iter().eq([*own]))
                .and_then(|own| Proof::of(own))
                .map(|it| it.difficulty),
            authorities,
            has_hints,
        }))
    }

    /// Whether a handshake with these certificates would succeed now.
    #[must_use]
    pub fn accepts(&self, chain: &[CertificateDer<'_>]) -> bool {
        chain.split_first().is_some_and(|(leaf, rest)| {
            self.verify_client_cert(leaf, rest, UnixTime::now()).is_ok()
        })
    }

    /// The reason to give for a chain that has failed with `error`.
    pub(super) fn refusal(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        error: rustls::Error,
    ) -> rustls::Error {
        let top = intermediates.last().map_or(&leaf[..], |cert| cert);
        if self.withdrawn.iter().any(|ca| names_issuer(top, ca)) {
            return CertificateError::Revoked.into();
        }
        stranger(leaf, error)
    }
}

impl PartialEq for Trust {
    fn eq(&self, other: &Self) -> bool {
        self.authorities == other.authorities && self.revoked == other.revoked
    }
}

impl Revoked {
    /// The entries of all revocation lists in a PEM text; `None` if it has no list.
    pub fn read(pem: &[u8]) -> Result<Option<Self>, IdentityError> {
        let mut all = None;
        for list in CertificateRevocationListDer::pem_slice_iter(pem) {
            let list = list.map_err(|error| IdentityError::Pem {
                what: CA_CERTIFICATE,
                why: identity::pem_reason(&error),
            })?;
            let (_, list) = CertificateRevocationList::from_der(&list)
                .map_err(|_| unusable("revocation list", &"it is damaged"))?;
            let entries = list
                .iter_revoked_certificates()
                .map(|it| entry(list.issuer().as_raw(), it.serial().to_bytes_be()));
            all.get_or_insert_with(Self::default).0.extend(entries);
        }
        Ok(all)
    }

    /// Whether a DER certificate is revoked. One that cannot be read counts as revoked if any is.
    #[must_use]
    pub fn contains(&self, cert: &[u8]) -> bool {
        !self.0.is_empty()
            && X509Certificate::from_der(cert).map_or(true, |(_, cert)| {
                self.0
                    .contains(&entry(cert.issuer().as_raw(), cert.serial.to_bytes_be()))
            })
    }

    /// Whether `other` has all of these entries.
    #[must_use]
    pub fn is_subset(&self, other: &Self) -> bool {
        self.0.is_subset(&other.0)
    }

    /// The authorities that are revoked or have only such issuers, and the others.
    #[must_use]
    pub fn partition(&self, authorities: &[CertificateDer<'static>]) -> (Chain, Chain) {
        let (mut withdrawn, mut valid): (Chain, Chain) = authorities
            .iter()
            .cloned()
            .partition(|ca| self.contains(ca));
        let is_below = |cert: &[u8], all: &Chain| all.iter().any(|ca| names_issuer(cert, ca));
        while let Some(index) = valid
            .iter()
            .position(|ca| is_below(ca, &withdrawn) && !is_below(ca, &valid))
        {
            withdrawn.push(valid.remove(index));
        }
        (withdrawn, valid)
    }

    pub(super) fn check(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<(), rustls::Error> {
        if self.contains(leaf) || intermediates.iter().any(|cert| self.contains(cert)) {
            return Err(CertificateError::Revoked.into());
        }
        Ok(())
    }
}

/// Whether `cert` names `authority` as its issuer, also by the id of its key if both have one.
fn names_issuer(cert: &[u8], authority: &[u8]) -> bool {
    let [Ok((_, cert)), Ok((_, authority))] = [cert, authority].map(X509Certificate::from_der)
    else {
        return false;
    };
    let named = cert
        .iter_extensions()
        .find_map(|it| match it.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(id) => id.key_identifier.as_ref(),
            _ => None,
        });
    let own = authority
        .iter_extensions()
        .find_map(|it| match it.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id),
            _ => None,
        });
    cert.issuer().as_raw() == authority.subject().as_raw()
        && named.zip(own).is_none_or(|(named, own)| named == own)
}

/// A long serial number is unique without its issuer. Ours follow from the key, so a revocation also
/// covers the certificates that other authorities of the ring have made for that key.
fn entry(issuer: &[u8], serial: Vec<u8>) -> (Vec<u8>, Vec<u8>) {
    (
        if serial.len() < 16 {
            issuer.to_vec()
        } else {
            Vec::new()
        },
        serial,
    )
}

impl ClientCertVerifier for Trust {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        if self.has_hints {
            self.verifier.root_hint_subjects()
        } else {
            &[]
        }
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        if self.difficulty.is_some() {
            return Ok(ClientCertVerified::assertion());
        }
        if self.anchors.is_empty() {
            return Err(CertificateError::Revoked.into());
        }
        let verified = self
            .verifier
            .verify_client_cert(end_entity, intermediates, now)
            .map_err(|error| self.refusal(end_entity, intermediates, error))?;
        self.revoked.check(end_entity, intermediates)?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verifier.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verifier.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.supported_verify_schemes()
    }
}
