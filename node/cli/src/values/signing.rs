//! The flags and keys of signed values; `files::signed` has the envelope.

use std::path::PathBuf;

use clap::Args;
use files::exit::Exit;
use files::signed::{Address, MAGIC};
use hex::FromHex as _;
use pem::{EncodeConfig, LineEnding, Pem};
use ring::signature::{Ed25519KeyPair, KeyPair as _};

use super::client::Client;
use crate::certificates::ca::parse_ring;
use crate::certificates::keygen;
use crate::failure::Failure;

#[derive(Args, Debug)]
pub(crate) struct SignArgs {
    /// Sign ring, name, sequence number and value with this file of `chordite keygen --sign`
    #[arg(long, value_name = "FILE")]
    sign_with: Option<PathBuf>,
    /// The sequence number [default: microseconds since 1970]
    #[arg(long, value_name = "N", requires = "sign_with")]
    sequence: Option<u64>,
    /// The ring in the signature [default: that of the node]
    #[arg(long, requires = "sign_with", value_parser = parse_ring)]
    ring: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct VerifyArgs {
    /// Exit 8 unless this public key, or the one in this file, has signed the value for this name
    #[arg(long, value_name = "KEY")]
    signed_by: Option<String>,
    /// Exit 8 if the value has a lower sequence number, as a replayed one does
    #[arg(long, value_name = "N", requires = "signed_by")]
    min_sequence: Option<u64>,
    /// The ring in the signature [default: that of the node]
    #[arg(long, requires = "signed_by", value_parser = parse_ring)]
    ring: Option<String>,
}

/// A new secret key as OpenSSL writes it, and its public key.
pub(crate) fn generate() -> Result<(String, String), Failure> {
    let seed: [u8; 32] = keygen::random()?;
    let key = Ed25519KeyPair::from_seed_unchecked(&seed).expect("any 32 bytes are a key");
    let pem = Pem::new("PRIVATE KEY", [PKCS8_PREFIX, &seed].concat());
    Ok((
        pem::encode_config(&pem, EncodeConfig::new().set_line_ending(LineEnding::LF)),
        hex::encode(key.public_key()),
    ))
}

impl SignArgs {
    pub(crate) fn key(&self) -> Result<Option<Ed25519KeyPair>, Failure> {
        let parse = |text: &str| {
            Ed25519KeyPair::from_pkcs8_maybe_unchecked(pem::parse(text).ok()?.contents()).ok()
        };
        let read = |path| {
            keygen::read(
                "--sign-with",
                path,
                "a file of `chordite keygen --sign` (Ed25519 in PEM)",
                parse,
            )
        };
        self.sign_with.as_deref().map(read).transpose()
    }

    /// Puts a value into its envelope, and returns the sequence number.
    pub(crate) fn sign(
        &self,
        key: &Ed25519KeyPair,
        client: &Client,
        name: &[u8],
        value: &mut Vec<u8>,
    ) -> Result<u64, Failure> {
        let ring = &self.ring.clone().map_or_else(|| client.ring(), Ok)?;
        let sequence = self
            .sequence
            .unwrap_or_else(|| files::utc::wall_clock().as_micros() as u64);
        *value = Address { ring, name }.sign(key, sequence, value);
        Ok(sequence)
    }
}

impl VerifyArgs {
    pub(crate) fn key(&self) -> Result<Option<[u8; 32]>, Failure> {
        let parse = |text: &str| {
            <[u8; 32]>::from_hex(text.trim()).ok().or_else(|| {
                pem::parse(text)
                    .ok()?
                    .contents()
                    .strip_prefix(SPKI_PREFIX)?
                    .try_into()
                    .ok()
            })
        };
        let read = |given: &str| {
            keygen::read(
                "--signed-by",
                given.as_ref(),
                "the 64 digits of a public key, or a file with them",
                parse,
            )
        };
        self.signed_by
            .as_deref()
            .map(|given| parse(given).map_or_else(|| read(given), Ok))
            .transpose()
    }

    /// Takes a value out of its envelope, and returns the sequence number.
    pub(crate) fn verify(
        &self,
        key: &[u8; 32],
        client: &Client,
        name: &[u8],
        value: &mut Vec<u8>,
    ) -> Result<u64, Failure> {
        let ring = &self.ring.clone().map_or_else(|| client.ring(), Ok)?;
        let least = self.min_sequence.unwrap_or(0);
        let why = match (Address { ring, name }).verify(key, value) {
            Some((sequence, inner)) if sequence >= least => {
                *value = inner.to_vec();
                return Ok(sequence);
            }
            Some((sequence, _)) => format!("the value is an old one: its sequence number {sequence} is below {least}"),
            None if value.starts_with(MAGIC) => "wrong signature: the value was changed, is of another name or ring, or has another signer".into(),
            None => "the value is not signed".into(),
        };
        Err(Failure::new(Exit::Forged, why))
    }
}

/// The DER before the 32 bytes of a secret and of a public Ed25519 key (RFC 8410).
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
const SPKI_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
