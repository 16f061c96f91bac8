//! `chordite restore`: checks a whole backup, and then sends it to a node one block at a time.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read, Seek as _};
use std::path::PathBuf;

use clap::Args;
use data::backup::{Block, ReadError, Reader};
use files::exit::Exit;
use serde_json::json;

use super::Contents;
use super::progress::Progress;
use super::ring::{RingArgs, Stored};
use super::spool::Spool;
use crate::failure::Failure;
use crate::print;
use crate::values::private::{DecryptArgs, Identities};

/// Store the values of a backup in a running ring of any size
///
/// A key that has another value or lifetime keeps it: the command stores the rest, counts such keys and
/// exits with 1. Deleted keys come back, and other keys stay. The whole file is checked first. The
/// command needs the role admin, and may be repeated after an error.
#[derive(Args, Debug)]
pub(crate) struct Restore {
    /// A file of `chordite backup`; `-` is standard input
    file: PathBuf,
    /// Only check the file: exit 0 if it is complete, 1 if it is partial, 6 if it is damaged
    #[arg(long)]
    check: bool,
    /// Overwrite the values that differ from those in the backup, also newer ones
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    decrypt: DecryptArgs,
    #[command(flatten)]
    ring: RingArgs,
}

impl Restore {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let file = self.open()?;
        let identities = self.decrypt.identities()?;
        let keys = identities.as_ref();
        match file {
            Some(mut file) if self.check => self.report(&mut file, keys),
            None if self.check => self.report(&mut io::stdin(), keys),
            Some(mut file) => {
                let contents = self.prepare(&mut file, keys)?;
                file.rewind()
                    .map_err(|error| self.unreadable(&error.into()))?;
                self.send(&mut file, keys, &contents)
            }
            None => {
                let mut spool = Spool::new();
                let contents = self.prepare(&mut spool, keys)?;
                let mut copy = spool
                    .replay()
                    .map_err(|error| self.unreadable(&error.into()))?;
                self.send(&mut copy, keys, &contents)
            }
        }
    }

    /// `None` is standard input.
    fn open(&self) -> Result<Option<File>, Failure> {
        let name = self.name();
        if self.file.as_os_str() == "-" {
            if io::stdin().is_terminal() {
                return Err(Failure::usage(
                    "`-` needs a pipe or a file as standard input",
                ));
            }
            return Ok(None);
        }
        if self.file.metadata().is_ok_and(|it| !it.is_file()) {
            return Err(Failure::usage(format!(
                "{name} is not a plain file: name one, or `-` for standard input"
            )));
        }
        File::open(&self.file)
            .map(Some)
            .map_err(|error| Failure::usage(format!("cannot read {name}: {error}")))
    }

    fn report(&self, input: &mut dyn Read, keys: Option<&Identities>) -> Result<Exit, Failure> {
        let (Contents { all, lack }, _) = self.examine(input, keys)?;
        let (name, amount) = (self.name(), all.amount());
        let (said, exit) = match &lack {
            Some(lack) => (format!("{name} is partial: {amount}; {lack}"), Exit::Absent),
            None => (format!("{name} is complete: {amount}"), Exit::Ok),
        };
        print::done(
            &said,
            self.ring.json,
            json!({ "keys": all.keys, "partial": lack.is_some() }),
        )?;
        Ok(exit)
    }

    /// Checks the backup, and that the ring takes it.
    fn prepare(
        &self,
        input: &mut dyn Read,
        keys: Option<&Identities>,
    ) -> Result<Contents, Failure> {
        self.examine(input, keys)
            .and_then(|(contents, longest)| {
                self.ring
                    .check_takes(longest, self.replace)
                    .map(|()| contents)
            })
            .map_err(|it| it.and("nothing was restored"))
    }

    /// The contents of the backup, and the length of its longest value.
    fn examine(
        &self,
        input: &mut dyn Read,
        keys: Option<&Identities>,
    ) -> Result<(Contents, usize), Failure> {
        let (mut all, mut longest) = (Progress::new("checked", None), 0);
        let lack = self.each_block(input, keys, |block| {
            longest = block
                .entries
                .iter()
                .map(|it| it.value.len())
                .fold(longest, usize::max);
            all.add(&block.entries);
            Ok(())
        })?;
        Ok((Contents { all, lack }, longest))
    }

    fn send(
        &self,
        input: &mut dyn Read,
        keys: Option<&Identities>,
        contents: &Contents,
    ) -> Result<Exit, Failure> {
        let total = contents.all.keys;
        let (mut progress, mut stored) =
            (Progress::new("restored", Some(total)), Stored::default());
        let sent = self.each_block(input, keys, |block| {
            stored.add(self.ring.store(&block, self.replace)?);
            progress.add(&block.entries);
            Ok(())
        });
        let Stored { keys, differing } = stored;
        sent.map_err(|it| {
            it.and(&format!(
                "at least {keys} of {total} keys are restored: mend that and run the command again"
            ))
        })?;
        let expired = progress.keys - keys - differing;
        let printed = print::done(
            &format!(
                "restored {}, {expired} had expired{}",
                print::count(keys, "key"),
                contents.warning()
            ),
            self.ring.json,
            json!({ "stored": keys, "expired": expired, "differing": differing, "partial": contents.lack.is_some() }),
        );
        stored.check().and(printed)
    }

    /// Returns the reason why the backup is partial, if it is.
    fn each_block(
        &self,
        input: &mut dyn Read,
        keys: Option<&Identities>,
        mut take: impl FnMut(Block<'_>) -> Result<(), Failure>,
    ) -> Result<Option<String>, Failure> {
        let failed = |error| self.unreadable(&error);
        let input: Box<dyn Read> = match keys {
            Some(keys) => keys.open(input, &self.name(), Exit::Storage)?,
            None => Box::new(input),
        };
        let mut reader = Reader::new(input).map_err(failed)?;
        while let Some(block) = reader.block().map_err(failed)? {
            take(block)?;
        }
        Ok(reader.lack().map(str::to_owned))
    }

    fn unreadable(&self, error: &ReadError) -> Failure {
        Failure::new(Exit::Storage, format!("{}: {error}", self.name()))
    }

    fn name(&self) -> String {
        match self.file.to_str() {
            Some("-") => "standard input".into(),
            _ => self.file.display().to_string(),
        }
    }
}
