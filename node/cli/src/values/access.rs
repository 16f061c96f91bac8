//! `chordite get`, `put` and `del`. A value is read from an argument, a file or standard input, and
//! written to a pipe, without any change to its bytes. A private value is encrypted first and
//! signed then.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use files::config::whole_seconds;
use files::exit::Exit;
use files::signed;
use proto::cause::Cause;
use proto::id::Id;
use proto::limits::LONG_VALUE_BYTES_MAX;
use redis_commands::packed::Type;

use super::client::{ClientArgs, NewValue, Written};
use super::collection;
use super::key::KeyArgs;
use super::private::{self, DecryptArgs, EncryptArgs};
use super::signing::{SignArgs, VerifyArgs};
use crate::failure::Failure;
use crate::{duration, print};

/// Read a value and print it. Exit 1 when it is absent
///
/// A pipe or a file gets the value unchanged. A terminal gets it in quotes and with escapes, unless
/// it is plain text. A hash, a set or a sorted set gets one line for each member, except with --identity.
#[derive(Args, Debug)]
pub(crate) struct Get {
    #[command(flatten)]
    key: KeyArgs,
    #[command(flatten)]
    decrypt: DecryptArgs,
    #[command(flatten)]
    verify: VerifyArgs,
    /// Print a JSON object, with the value as text and in hexadecimal digits
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// Store a value
#[derive(Args, Debug)]
pub(crate) struct Put {
    #[command(flatten)]
    key: KeyArgs,
    /// The value; `-` or nothing reads standard input
    #[arg(
        value_name = "VALUE",
        conflicts_with = "file",
        allow_negative_numbers = true
    )]
    value: Option<String>,
    /// Read the value from a file
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    hints: HintArgs,
    #[command(flatten)]
    encrypt: EncryptArgs,
    #[command(flatten)]
    sign: SignArgs,
    /// Also print the SHA-256 of the stored bytes
    #[arg(long)]
    sha256: bool,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// The wanted lifetime and number of replicas of a value.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct HintArgs {
    /// Lifetime (30s, 12h, 7d) [default, or 0: until it is deleted]
    #[arg(long, value_name = "TIME", value_parser = duration::parse_or_zero)]
    pub(crate) ttl: Option<Duration>,
    /// Has no effect: the ring's setting `replication` holds for all values
    #[arg(long = "replication", value_name = "R")]
    _replication: Option<u8>,
}

/// Delete a value. Exit 1 when it is absent
#[derive(Args, Debug)]
pub(crate) struct Del {
    #[command(flatten)]
    key: KeyArgs,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientArgs,
}

impl Get {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let key = self.key.key()?;
        let (signer, identities) = (self.verify.key()?, self.decrypt.identities()?);
        let mut client = self.client.connect()?;
        let Some(mut got) = client.get(&key)? else {
            return absent(self.json);
        };
        let sequence = signer
            .map(|it| {
                self.verify
                    .verify(&it, &client, self.key.signed_name(&key), &mut got.value)
            })
            .transpose()?;
        if let Some(identities) = identities {
            if signer.is_none() && got.value.starts_with(signed::MAGIC) {
                return Err(Failure::usage(
                    "the value is signed: give --signed-by as well",
                ));
            }
            got.value = identities.decrypt(&got.value)?;
        }
        let is_string = got.of == Type::String;
        if self.json {
            print::text(&print::json(&serde_json::json!({
                "schema": print::SCHEMA,
                "found": true,
                "type": got.of.name(),
                "value": str::from_utf8(&got.value).ok().filter(|_| is_string),
                "value_hex": is_string.then(|| hex::encode(&got.value)),
                "members": (!is_string).then(|| collection::json(got.of, &got.value)),
                "version": got.version,
                "expires": got.expires,
                "sequence": sequence,
            }))?)?;
            return Ok(Exit::Ok);
        }
        print::bytes(&got.shown())?;
        if is_string && io::stdout().is_terminal() {
            print::text("\n")?;
        }
        eprintln!("{}{}", got.about(), mention("sequence", sequence));
        Ok(Exit::Ok)
    }
}

impl Put {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let key = self.key.key()?;
        let (signer, encryptor) = (self.sign.key()?, self.encrypt.encryptor()?);
        let mut value = match (&self.value, &self.file) {
            (Some(value), _) if value != "-" => value.clone().into_bytes(),
            (_, Some(file)) => read_file(file)?,
            _ => read_value(io::stdin().lock(), "standard input")?,
        };
        // Empty input often comes from a command that failed; an empty argument is meant.
        if self.value.as_deref() != Some("") {
            check_length(value.len())?;
        }
        let ttl_s = self.hints.ttl.map_or(Some(0), whole_seconds);
        let ttl_s = ttl_s.ok_or_else(|| Failure::usage("--ttl is too long"))?;
        let (mut client, plain_bytes) = (self.client.connect()?, value.len());
        if let Some(encryptor) = encryptor {
            value = private::encrypt(encryptor, &value);
        }
        let sequence = signer
            .map(|it| {
                self.sign
                    .sign(&it, &client, self.key.signed_name(&key), &mut value)
            })
            .transpose()?;
        let envelope_bytes = value.len() - plain_bytes;
        let explain =
            |failure: Failure| failure.and(&format!("its envelope takes {envelope_bytes} of them"));
        if envelope_bytes > 0 {
            check_length(value.len()).map_err(explain)?;
        }
        let explain = |failure: Failure| match Cause::of_reply(&failure.message) {
            Some(Cause::ValueTooLong) if envelope_bytes > 0 => explain(failure),
            _ => failure,
        };
        let sha256 = self.sha256.then(|| Id::digest(&[&value]).to_string());
        let new = NewValue {
            sha256: sha256.as_deref(),
            key: &key,
            ttl_s,
            value: &value,
        };
        let Written { mut said, version } = client.put(&new).map_err(explain)?;
        // The node names the hosts that the write has waited for, which may be fewer than will keep it.
        if !self.json && said.contains(" hosts") {
            said += "; any further copies follow";
        }

        let more =
            serde_json::json!({ "version": version, "sequence": sequence, "sha256": sha256 });
        print::done(
            &(said + &mention("sequence", sequence) + &mention("sha256", sha256)),
            self.json,
            more,
        )
    }
}

impl Del {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let key = self.key.key()?;
        match self.client.connect()?.delete(&key)? {
            Some(Written { said, version }) => {
                print::done(&said, self.json, serde_json::json!({ "version": version }))
            }
            None => absent(self.json),
        }
    }
}

fn mention(what: &str, value: Option<impl std::fmt::Display>) -> String {
    value.map(|it| format!(", {what} {it}")).unwrap_or_default()
}

/// Reports that the value is absent. Without `--json` the report goes to standard error, so that a
/// script gets no output.
fn absent(is_json: bool) -> Result<Exit, Failure> {
    if is_json {
        let object = serde_json::json!({ "schema": print::SCHEMA, "found": false });
        print::text(&print::json(&object)?)?;
    } else {
        eprintln!("absent");
    }
    Ok(Exit::Absent)
}

fn read_file(path: &Path) -> Result<Vec<u8>, Failure> {
    let name = path.display().to_string();
    let file = File::open(path).map_err(|error| Failure::usage(format!("{name}: {error}")))?;
    read_value(file, &name)
}

/// Reads all of `source`, but at most one byte more than a value may have.
fn read_value(source: impl Read, name: &str) -> Result<Vec<u8>, Failure> {
    let mut value = Vec::new();
    let read = source
        .take(LONG_VALUE_BYTES_MAX as u64 + 1)
        .read_to_end(&mut value);
    read.map_err(|error| Failure::usage(format!("{name}: {error}")))?;
    Ok(value)
}

pub(crate) fn check_length(length: usize) -> Result<(), Failure> {
    match length {
        0 => Err(Failure::usage(
            "the value is empty; if that is meant, run `chordite put KEY ''`",
        )),
        1..=LONG_VALUE_BYTES_MAX => Ok(()),
        _ => Err(Failure::usage(format!(
            "the value is too long; values have at most {LONG_VALUE_BYTES_MAX} bytes"
        ))),
    }
}
