//! `chordite keygen`, and the reading of users' key files.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::Args;
use files::exit::Exit;
use files::whole_file;

use crate::failure::Failure;
use crate::print;
use crate::values::{private, signing};

/// Make a secret key and print its public one; by default for --decrypt-with and --encrypt-to (age)
#[derive(Args, Debug)]
pub(crate) struct Keygen {
    /// The new file, which only its owner can read [default: standard output]
    file: Option<PathBuf>,
    /// A key for --sign-with and --signed-by (Ed25519)
    #[arg(long, group = "kind")]
    sign: bool,
    /// A key for the setting encryption_key_file (AES-256)
    #[arg(long, group = "kind")]
    disk: bool,
    /// Print a JSON object
    #[arg(long, requires = "file")]
    json: bool,
}

impl Keygen {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let (text, public) = if self.disk {
            (disk_key()?, None)
        } else {
            let (secret, public) = if self.sign {
                signing::generate()?
            } else {
                private::generate()
            };
            (format!("# public key: {public}\n{secret}"), Some(public))
        };
        let Some(file) = self.file.as_ref().filter(|it| it.as_os_str() != "-") else {
            return print::text(&text).map(|()| Exit::Ok);
        };
        let name = file.display();
        whole_file::create(file, text.as_bytes(), whole_file::PRIVATE).map_err(
            |error| match error.kind() {
                ErrorKind::AlreadyExists => {
                    Failure::usage(format!("{name} exists; it is not overwritten"))
                }
                _ => Failure::new(Exit::Certificates, format!("cannot write {name}: {error}")),
            },
        )?;
        let wrote = format!("wrote {name}: keep a copy, the data cannot be read without it");
        print::done(
            public.as_ref().unwrap_or(&wrote),
            self.json,
            serde_json::json!({ "public": public }),
        )
    }
}

/// The text of a file for `encryption_key_file`.
pub(crate) fn disk_key() -> Result<String, Failure> {
    Ok(hex::encode(random::<32>()?) + "\n")
}

pub(crate) fn random<const N: usize>() -> Result<[u8; N], Failure> {
    files::random::bytes().map_err(|error| Failure::new(Exit::Bug, error.to_string()))
}

/// Reads and parses the file that a flag names. A name that may be a secret key is not shown.
pub(crate) fn read<T>(
    flag: &str,
    path: &Path,
    wanted: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<T, Failure> {
    let name = path.to_string_lossy();
    let is_secret = ["AGE-SECRET-KEY", "PRIVATE KEY"]
        .iter()
        .any(|it| name.to_uppercase().contains(it));
    let name = if is_secret { "(not shown)" } else { &name };
    let failed = |why: &str| {
        Failure::new(
            Exit::Certificates,
            format!("{flag} {name:.200}: {why}; give {wanted}"),
        )
    };
    let text = input::text(path).map_err(|error| failed(&error.to_string()))?;
    let text = Vec::from_iter(
        text.lines()
            .map(str::trim)
            .filter(|it| !it.is_empty() && !it.starts_with('#')),
    );
    parse(&text.join("\n")).ok_or_else(|| failed("the file has other contents"))
}
