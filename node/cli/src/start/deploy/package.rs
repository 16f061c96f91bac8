//! The file from which hosts get their program: the deb, the archive, or the running program.

use std::fs;
use std::path::Path;

use super::facts::Facts;
use super::ssh::Session;
use crate::failure::Failure;

pub(super) struct Package {
    pub(super) kind: Kind,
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
        Ok(Self { kind, name, bytes })
    }

    /// Unpacks the package on a host and runs its program there, without installing it. Returns the
    /// version of that program, unless the host needs no other one.
    pub(super) fn stage(
        &self,
        host: &str,
        session: &mut Session,
        installed: &Facts,
    ) -> Result<Option<String>, Failure> {
        let (word, remedy) = match self.kind {
            Kind::Program if installed.has("version") => return Ok(None),
            Kind::Program if installed.has("has_program") => {
                let why = format!("{host}: its program chordite does not run");
                return Err(Failure::usage(why).and("replace it with --package"));
            }
            Kind::Archive if installed.has("has_deb") => {
                let why = format!("{host}: its service runs the program of the deb");
                return Err(Failure::usage(why).and("give --package the deb"));
            }
            Kind::Program => ("program", "give --package a package for this host"),
            Kind::Archive => ("archive", "give --package an archive for this host"),
            Kind::Deb => ("deb", "give --package a deb or an archive for this host"),
        };
        session.send("package", word, &self.bytes)?;
        let unpacked = session.ask(&["unpack", word])?;
        let unpacked = unpacked.or_fail(host, &format!("cannot use {}", self.name));
        let staged = Facts::parse(&unpacked.map_err(|it| it.and(remedy))?);
        let is_same_deb = self.kind != Kind::Deb || staged.text("deb") == installed.text("deb");
        let is_installed = staged.has("is_installed") && is_same_deb;
        Ok((!is_installed).then(|| staged.version().unwrap_or_default()))
    }
}

const BYTES_MAX: u64 = 1 << 30;
