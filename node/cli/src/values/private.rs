//! Values and backups in the age format, which only their recipients can read.

#![expect(
    deprecated,
    reason = "age before 1.3, as in Debian, has only X25519 keys"
)]

use std::io::{self, Read, Write};
use std::path::PathBuf;

use age::secrecy::ExposeSecret as _;
use age::{DecryptError, Encryptor, Identity, IdentityFile, Recipient, pq, x25519};
use clap::Args;
use data::encrypted::{self, RECIPIENTS_MAX};
use files::exit::Exit;

use crate::certificates::keygen;
use crate::failure::Failure;

#[derive(Args, Debug)]
pub(crate) struct EncryptArgs {
    /// Encrypt for this public key of age (age1…), or for those in this file; may be repeated
    #[arg(long, value_name = "RECIPIENT")]
    encrypt_to: Vec<String>,
}

#[derive(Args, Debug)]
pub(crate) struct DecryptArgs {
    /// Decrypt with a secret key in this file, of `chordite keygen` or age-keygen
    #[arg(long, value_name = "FILE")]
    decrypt_with: Option<PathBuf>,
}

pub(crate) struct Identities(Vec<Box<dyn Identity + Send + Sync>>);

/// A new secret key and its recipient.
pub(crate) fn generate() -> (String, String) {
    let key = x25519::Identity::generate();
    (
        format!("{}\n", key.to_string().expose_secret()),
        key.to_public().to_string(),
    )
}

impl EncryptArgs {
    pub(crate) fn encryptor(&self) -> Result<Option<Encryptor>, Failure> {
        let mut all = Vec::new();
        for given in &self.encrypt_to {
            let read = || {
                keygen::read(
                    "--encrypt-to",
                    given.as_ref(),
                    "a whole public key (age1…), or a file of them",
                    recipients,
                )
            };
            all.extend(recipients(given.trim()).map_or_else(read, Ok)?);
        }
        if all.len() > RECIPIENTS_MAX {
            return Err(Failure::usage(format!(
                "--encrypt-to: give at most {RECIPIENTS_MAX} recipients"
            )));
        }
        let made =
            (!all.is_empty()).then(|| Encryptor::with_recipients(all.iter().map(AsRef::as_ref)));
        made.transpose()
            .map_err(|error| Failure::usage(format!("--encrypt-to: {error}")))
    }
}

fn recipients(text: &str) -> Option<Vec<Box<dyn Recipient>>> {
    let parse = |line: &str| -> Option<Box<dyn Recipient>> {
        match line.parse::<x25519::Recipient>() {
            Ok(recipient) => Some(Box::new(recipient)),
            Err(_) => Some(Box::new(line.parse::<pq::Recipient>().ok()?)),
        }
    };
    text.split('\n').map(parse).collect()
}

pub(crate) fn encrypt(encryptor: Encryptor, value: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let written = encrypted::Writer::new(encryptor, &mut bytes).and_then(|mut out| {
        out.write_all(value)?;
        out.finish()
    });
    written.expect("writing to memory cannot fail");
    bytes
}

impl DecryptArgs {
    pub(crate) fn identities(&self) -> Result<Option<Identities>, Failure> {
        let parse = |text: &str| {
            IdentityFile::from_buffer(text.as_bytes())
                .ok()?
                .into_identities()
                .ok()
                .filter(|it| !it.is_empty())
                .map(Identities)
        };
        let read = |path| {
            keygen::read(
                "--decrypt-with",
                path,
                "a file of `chordite keygen` or age-keygen, without a passphrase",
                parse,
            )
        };
        self.decrypt_with.as_deref().map(read).transpose()
    }
}

impl Identities {
    /// Reads the header of `what`, which may be armored. `damaged` is the exit code for a wrong one.
    pub(crate) fn open<'a>(
        &self,
        input: &'a mut dyn Read,
        what: &str,
        damaged: Exit,
    ) -> Result<Box<dyn Read + 'a>, Failure> {
        encrypted::decrypt(input, &self.0).map_err(|error| match error {
            DecryptError::NoMatchingKeys => Failure::new(
                Exit::Certificates,
                format!("wrong key: {what} is encrypted for others"),
            ),
            _ => Failure::new(
                damaged,
                format!("{what} is not encrypted with age, or is damaged"),
            ),
        })
    }

    pub(crate) fn decrypt(&self, mut value: &[u8]) -> Result<Vec<u8>, Failure> {
        let mut plain = Vec::new();
        let copied = io::copy(
            &mut self.open(&mut value, "the value", Exit::Forged)?,
            &mut plain,
        );
        copied.map_err(|_| {
            Failure::new(Exit::Forged, "the encrypted value was changed or cut off")
        })?;
        Ok(plain)
    }
}
