//! `chordite backup`, which writes one block at a time from a node or from data folders into a file.

mod folders;
mod import;
mod progress;
mod restore;
mod ring;
mod spool;
mod steady_file;

use std::io::{self, IsTerminal as _, Write};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::PathBuf;

use clap::Args;
use data::backup::{Entry, Writer};
use data::encrypted;
use files::exit::Exit;
use files::whole_file;
use serde_json::json;

use self::folders::FolderArgs;
pub(crate) use self::import::Import;
use self::progress::Progress;
pub(crate) use self::restore::Restore;
use self::ring::{RingArgs, garbled};
use self::steady_file::SteadyFile;
use crate::failure::Failure;
use crate::print;
use crate::start::bundle::unwritable;
use crate::values::private::EncryptArgs;

/// Write all values of a running ring, or of stopped data folders, into a file
///
/// It has every key that exists from the start of the command to its end, with its name, its lifetime
/// and a value that the key had in that time. The command fails if a slot stays in doubt, or if a
/// folder is missing. A running ring needs the role admin; folders are only read.
#[derive(Args, Debug)]
pub(crate) struct Backup {
    /// The new file, which only its owner can read; `-` is standard output
    file: PathBuf,
    /// Replace the file if it exists, once the backup is complete
    #[arg(long)]
    force: bool,
    /// Save what is there, and mark the file as partial: the copies on this one node, even those in
    /// doubt, or with --from an incomplete set of folders
    #[arg(long)]
    partial: bool,
    #[command(flatten)]
    folders: FolderArgs,
    #[command(flatten)]
    encrypt: EncryptArgs,
    #[command(flatten)]
    ring: RingArgs,
}

struct Contents {
    all: Progress,
    /// The reason why it is partial, if it is.
    lack: Option<String>,
}

type Sink<'a> = dyn FnMut(&[u8]) -> Result<(), Failure> + 'a;

impl Backup {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        if self.file.as_os_str() == "-" {
            if io::stdout().is_terminal() || self.ring.json {
                return Err(Failure::usage(
                    "`-` needs a pipe or a file as standard output, and no --json",
                ));
            }
            let saved = self.save(io::stdout().as_fd())?;
            eprintln!("saved {}{}", saved.all.amount(), saved.warning());
            return Ok(Exit::Ok);
        }
        let name = self.file.display();
        match self.file.symlink_metadata() {
            Ok(old) if !old.is_file() => {
                return Err(Failure::usage(format!(
                    "{name} is not a plain file: name one, or `-` for standard output"
                )));
            }
            Ok(_) if !self.force => {
                return Err(Failure::usage(format!(
                    "{name} exists: choose another name, or replace it with --force"
                )));
            }
            _ => {}
        }
        let draft =
            whole_file::draft(&self.file, whole_file::PRIVATE).map_err(unwritable(&self.file))?;
        let saved = self
            .save(draft.as_fd())
            .map_err(|it| it.and("no backup was written"))?;
        whole_file::finish(draft, &self.file, self.force).map_err(unwritable(&self.file))?;
        print::done(
            &format!("saved {} in {name}{}", saved.all.amount(), saved.warning()),
            self.ring.json,
            json!({ "keys": saved.all.keys, "partial": saved.lack.is_some() }),
        )
    }

    fn save(&self, out: BorrowedFd<'_>) -> Result<Contents, Failure> {
        let out = out.try_clone_to_owned().map_err(unwritable(&self.file))?;
        let mut out = SteadyFile::new(out.into());
        let Some(encryptor) = self.encrypt.encryptor()? else {
            return self.copy(out);
        };
        let mut out =
            encrypted::Writer::new(encryptor, &mut out).map_err(unwritable(&self.file))?;
        let saved = self.copy(&mut out)?;
        out.finish().map_err(unwritable(&self.file))?;
        Ok(saved)
    }

    fn copy(&self, out: impl Write) -> Result<Contents, Failure> {
        if let Some(export) = self.folders.open()? {
            let lack = self.folders.lack(&export, self.partial)?;
            return self.write(out, lack, |sink| folders::copy(&export, sink));
        }
        if self.partial {
            let lack = format!(
                "it has only the copies on {}, which may be outdated",
                self.ring.admin.name()?
            );
            return self.write(out, Some(lack), |sink| self.ring.copy_host(sink));
        }
        let failed = |failure: Failure, remedy| match failure.exit {
            Exit::Network => failure.and(remedy),
            _ => failure,
        };
        self.ring
            .admin
            .get("/livez")
            .map_err(|it| failed(it, "--from reads the folders of stopped nodes"))?;
        self.write(out, None, |sink| self.ring.copy_ring(sink))
            .map_err(|it| {
                failed(
                    it,
                    "if hosts are lost, --partial saves the copies on this one",
                )
            })
    }

    fn write(
        &self,
        out: impl Write,
        lack: Option<String>,
        source: impl FnOnce(&mut Sink<'_>) -> Result<(), Failure>,
    ) -> Result<Contents, Failure> {
        let unwritable = &unwritable(&self.file);
        let writer = match &lack {
            Some(lack) => Writer::partial(out, lack),
            None => Writer::new(out),
        };
        let (mut writer, mut all) = (writer.map_err(unwritable)?, Progress::new("saved", None));
        source(&mut |block| {
            all.add(&Entry::read_all(block).ok_or_else(garbled)?);
            writer.add(block).map_err(unwritable)
        })?;
        writer.finish().map_err(unwritable)?;
        Ok(Contents { all, lack })
    }
}

impl Contents {
    /// The end of a report about a partial backup.
    fn warning(&self) -> String {
        let warning = self
            .lack
            .as_ref()
            .map(|lack| format!("; the backup is partial: {lack}"));
        warning.unwrap_or_default()
    }
}

fn wall_ms() -> u64 {
    files::utc::wall_clock().as_millis() as u64
}
