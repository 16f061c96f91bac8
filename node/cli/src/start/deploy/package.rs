//! The file from which hosts get their program: the deb, the archive, or the running program.

use std::fs;
use std::path::{self, Path, PathBuf};

use proto::id::Id;
use serde::{Deserialize, Serialize};

use super::facts::Facts;
use super::record::PROGRAM;
use super::ssh::Session;
use crate::failure::Failure;

pub(super) struct Package {
    pub(super) kind: Kind,
    file: PathBuf,
    name: String,
    bytes: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Deb,
    Archive,
    /// The running program, which only hosts without a program get.
    Program,
}

/// A package that a host has received, and has yet to install.
#[derive(Clone, Debug)]
pub(super) struct Staged {
    pub(super) kind: Kind,
    pub(super) version: String,
    /// The digest of its program.
    pub(super) program: String,
    /// Whether the host has a later version.
    pub(super) is_older: bool,
}

/// The package of a run that has ended, as the hosts remember it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(super) struct Deployed {
    /// It counts the packages of a ring, so that a host which has missed one has a lower number.
    pub(super) number: u64,
    pub(super) version: String,
    /// The digest of its program.
    pub(super) program: String,
    /// Its path on the operator's machine, and its digest.
    file: String,
    digest: String,
}

impl Package {
    /// Reads the file of `--package`, or else the running program.
    pub(super) fn read(file: Option<&Path>) -> Result<Self, Failure> {
        let path = file.unwrap_or(Path::new("/proc/self/exe"));
        let name = file.map_or("the running program".into(), |it| it.display().to_string());
        let refusal = |why: &str| {
            Failure::usage(format!(
                "{name} {why}: give --package the chordite.deb or chordite.tar.gz of `deploy/package`"
            ))
        };
        if fs::metadata(path).is_ok_and(|it| !it.is_file() || it.len() > BYTES_MAX) {
            return Err(refusal("is no file of at most 1 GiB"));
        }
        let bytes = fs::read(path).map_err(|error| refusal(&format!("cannot be read: {error}")))?;
        let kind = match file {
            None => Kind::Program,
            Some(_) if bytes.starts_with(b"!<arch>\n") => Kind::Deb,
            Some(_) if bytes.starts_with(&[0x1f, 0x8b]) => Kind::Archive,
            Some(_) => return Err(refusal("is neither a deb nor an archive")),
        };
        Ok(Self {
            kind,
            file: path::absolute(path).unwrap_or(path.into()),
            name,
            bytes,
        })
    }

    /// Unpacks the package on a host and runs its program there, without installing it. Returns
    /// `None` if the host needs no other program.
    pub(super) fn stage(
        &self,
        host: &str,
        session: &mut Session,
        installed: &Facts,
    ) -> Result<Option<Staged>, Failure> {
        let refusal = |why: &str| Err(Failure::usage(format!("{host}: {why}")));
        let (word, remedy) = match self.kind {
            Kind::Program | Kind::Archive if is_half_installed(installed) => {
                return refusal(
                    "dpkg has not finished installing its program, and may have rejected it; give \
                     --package the deb, or run `dpkg --configure chordite` there",
                );
            }
            Kind::Program if installed.has("version") => return Ok(None),
            Kind::Program if installed.has("has_program") => {
                return refusal("its program chordite does not run; replace it with --package");
            }
            Kind::Archive if installed.has("has_deb") => {
                return refusal("its service runs the program of the deb; give --package the deb");
            }
            Kind::Program => ("program", "give --package a package for this host"),
            Kind::Archive => ("archive", "give --package an archive for this host"),
            Kind::Deb => ("deb", "give --package a deb or an archive for this host"),
        };
        session.send("package", word, &self.bytes)?;
        let unpacked = session.ask(&["unpack", word])?;
        let unpacked = unpacked.or_fail(host, &format!("cannot use {}", self.name));
        let staged = Facts::parse(&unpacked.map_err(|it| it.and(remedy))?);
        let is_same = |fact| staged.text(fact) == installed.text(fact);
        let is_installed = is_same(PROGRAM) && (self.kind != Kind::Deb || is_same("deb"));
        Ok((!is_installed).then(|| Staged {
            kind: self.kind,
            version: staged.version().unwrap_or_default(),
            program: staged.text(PROGRAM).unwrap_or_default().into(),
            is_older: staged.has("is_older") || release(&staged) < release(installed),
        }))
    }

    /// The ring's package after a run with this one. `installed` are the facts of any of its hosts.
    pub(super) fn deployed(&self, last: Option<&Deployed>, installed: &Facts) -> Option<Deployed> {
        if self.kind == Kind::Program {
            return last.cloned();
        }
        let digest = self.digest();
        let is_new = last.is_none_or(|it| it.digest != digest);
        Some(Deployed {
            number: (last.map_or(0, |it| it.number)).saturating_add(is_new.into()),
            version: installed.version()?,
            program: installed.text(PROGRAM)?.into(),
            file: self.file.display().to_string(),
            digest,
        })
    }

    fn digest(&self) -> String {
        hex::encode(Id::digest(&[&self.bytes]).as_bytes())
    }
}

impl Deployed {
    /// Reads the package again, for a host that was left out when the others got it.
    pub(super) fn read(&self, host: &str) -> Result<Package, Failure> {
        let Self { version, file, .. } = self;
        let package = Package::read(Some(Path::new(file))).ok();
        package
            .filter(|it| it.digest() == self.digest)
            .ok_or_else(|| {
                Failure::usage(format!(
                    "{host} has missed the update to chordite {version}, and {file} is gone or has \
                 changed: give --package the ring's package"
                ))
            })
    }
}

fn is_half_installed(installed: &Facts) -> bool {
    let status = installed.text("deb").unwrap_or_default();
    status.starts_with("half-") || status.starts_with("unpacked")
}

/// The numbers of a program's version.
fn release(facts: &Facts) -> Vec<u64> {
    let version = facts.version().unwrap_or_default();
    let numbers = version.split(['.', ' ', '-', '+']);
    numbers.map_while(|it| it.parse().ok()).collect()
}

const BYTES_MAX: u64 = 1 << 30;
