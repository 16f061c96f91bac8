//! The proof of work that admits a node or client to an open ring.
//!
//! The SHA-256 of these bytes begins with `difficulty` zero hexadecimal digits: the ring, a zero byte,
//! the name, a zero byte, the public key (DER, SubjectPublicKeyInfo), and the nonce (8 bytes,
//! big-endian). A self-signed certificate has both numbers in the SAN URI
//! `chordite-work:DIFFICULTY:NONCE`.

use sha2::{Digest as _, Sha256};
use thiserror::Error;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::identity;
use crate::peer::NodeName;

/// The greatest difficulty: 2⁴⁰ hashes on average.
pub const DIFFICULTY_MAX: u8 = 10;

/// The claim in a certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Proof {
    /// The difficulty that the holder has met, and demands of its peers.
    pub difficulty: u8,
    /// The result of its search.
    pub nonce: u64,
}

/// The hash of an identity, up to the nonce.
#[derive(Clone, Debug)]
pub struct Puzzle(Sha256);

/// Why a certificate does not admit its holder.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum WorkError {
    /// It has no proof.
    #[error("it is for admission = authority, but admission = work is demanded")]
    Missing,
    /// The nonce does not give the claimed digits.
    #[error("its proof of work is for another ring, name or key")]
    Foreign,
    /// The claimed and the demanded difficulty.
    #[error("it has too little work: difficulty {0}, but {1} is demanded")]
    TooLittle(u8, u8),
}

impl Proof {
    /// The claim in a DER certificate, unchecked.
    #[must_use]
    pub fn of(cert: &[u8]) -> Option<Self> {
        let uris = identity::inspect(cert).ok()?.uris;
        let (difficulty, nonce) = uris
            .iter()
            .find_map(|uri| uri.strip_prefix(SCHEME))?
            .split_once(':')?;
        Some(Self {
            difficulty: difficulty.parse().ok()?,
            nonce: nonce.parse().ok()?,
        })
    }

    /// Its form in a certificate.
    #[must_use]
    pub fn uri(self) -> String {
        format!("{SCHEME}{}:{}", self.difficulty, self.nonce)
    }
}

impl Puzzle {
    /// The puzzle of this identity.
    #[must_use]
    pub fn new(ring: &str, name: &NodeName, public_key: &[u8]) -> Self {
        Self(Sha256::new_with_prefix(format!("{ring}\0{name}\0")).chain_update(public_key))
    }

    /// Whether the nonce gives the claimed digits.
    #[must_use]
    pub fn is_solved_by(&self, proof: Proof) -> bool {
        let hash = self
            .0
            .clone()
            .chain_update(proof.nonce.to_be_bytes())
            .finalize();
        hash.first_chunk().is_some_and(|start| {
            u64::from_be_bytes(*start).leading_zeros() / 4 >= proof.difficulty.into()
        })
    }
}

/// Checks that a DER certificate has enough work for its own ring, name and key.
pub fn check(cert: &[u8], difficulty: u8) -> Result<(), WorkError> {
    let proof = Proof::of(cert).ok_or(WorkError::Missing)?;
    let (own, key) = identity::read(cert)
        .ok()
        .zip(public_key(cert))
        .ok_or(WorkError::Foreign)?;
    if !Puzzle::new(&own.ring, &own.name, key).is_solved_by(proof) {
        return Err(WorkError::Foreign);
    }
    if proof.difficulty < difficulty {
        return Err(WorkError::TooLittle(proof.difficulty, difficulty));
    }
    Ok(())
}

/// The SubjectPublicKeyInfo of a DER certificate.
#[must_use]
pub fn public_key(cert: &[u8]) -> Option<&[u8]> {
    X509Certificate::from_der(cert)
        .ok()
        .map(|(_, cert)| cert.tbs_certificate.subject_pki.raw)
}

const SCHEME: &str = "chordite-work:";
