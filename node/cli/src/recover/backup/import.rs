//! `chordite import`: copies a running Redis or Valkey into a ring, in blocks like those of a backup.

mod reading;
mod source;

use clap::Args;
use data::backup::{BLOCK_BYTES, Block, Entry};
use files::exit::Exit;
use proto::key::{ALL_DATABASES, Key};
use proto::limits::NAME_BYTES_MAX;
use serde_json::json;

use self::reading::Found;
use self::source::SourceArgs;
use super::progress::Progress;
use super::ring::{RingArgs, garbled};
use crate::failure::Failure;
use crate::print;

/// Copy the keys of a running Redis or Valkey, or of a whole cluster, into a ring
///
/// It copies strings, hashes, sets and sorted sets with their lifetimes and databases, and replaces
/// present values of the same keys. It names each key that it skips on standard error, and then exits
/// with 1. It is no snapshot: stop the writers of the source first. The command needs the role
/// admin, and may be repeated.
#[derive(Args, Debug)]
pub(crate) struct Import {
    #[command(flatten)]
    source: SourceArgs,
    /// Store nothing, and only name the keys that would be skipped
    #[arg(long)]
    check: bool,
    /// Store the keys in this database; the source must have only one, or its URL must name one
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u8).range(..i64::from(ALL_DATABASES)))]
    into_db: Option<u8>,
    #[command(flatten)]
    ring: RingArgs,
}

/// The entries that wait to be sent, and the counts so far.
struct Target<'a> {
    import: &'a Import,
    block: Vec<u8>,
    entries: usize,
    progress: Progress,
    stored: u64,
    skipped: u64,
}

impl Import {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let (servers, value_max) = (self.source.servers()?, self.ring.value_max()?);
        let databases = || servers.iter().flat_map(|it| &it.databases);
        if self.into_db.is_some()
            && databases().any(|it| Some(it.number) != databases().next().map(|it| it.number))
        {
            return Err(Failure::usage(
                "flag --into-db: the source has several databases; name one, as in redis://HOST/0",
            ));
        }
        if !self.check {
            self.ring.check_takes(0)?;
        }
        let total = databases().map(|it| it.keys).sum();
        let mut target = Target {
            import: self,
            block: Vec::new(),
            entries: 0,
            progress: Progress::new(if self.check { "checked" } else { "imported" }, Some(total)),
            stored: 0,
            skipped: 0,
        };
        let copied = servers.iter().try_for_each(|server| {
            server.databases.iter().try_for_each(|database| {
                reading::read(server, database, value_max, &mut |name, found| {
                    target.add(database.number, name, found)
                })
            })
        });
        copied.and_then(|()| target.send()).map_err(|failure| {
            failure.and(&format!(
                "{} stored: mend that and run the command again",
                print::count(target.stored, "key")
            ))
        })?;
        target.report()
    }
}

impl Target<'_> {
    fn add(&mut self, source_database: u32, name: &[u8], found: Found) -> Result<(), Failure> {
        let database = self
            .import
            .into_db
            .or_else(|| source_database.try_into().ok());
        let (database, (of, value, expiry_ms)) =
            match (database.filter(|it| *it < ALL_DATABASES), found) {
                (Some(database), Ok(found)) => (database, found),
                (_, found) => {
                    let why = found.err().unwrap_or_else(|| {
                        "a ring has only the databases 0 to 31; use --into-db".into()
                    });
                    eprintln!(
                        "skipped \"{}\" in database {source_database}: {why}",
                        name.escape_ascii()
                    );
                    self.skipped += 1;
                    return Ok(());
                }
            };
        let key = Key::in_database(database, name);
        let is_kept = key.is_hashed() && name.len() <= NAME_BYTES_MAX;
        let entry = Entry {
            key,
            expiry_ms,
            name: if is_kept { name } else { &[] },
            value: &value,
            kind: of.kind(),
        };
        self.progress.add(&[entry]);
        if !self.import.check {
            entry.write(&mut self.block);
            self.entries += 1;
        }
        if self.block.len() >= BLOCK_BYTES || self.entries >= ENTRIES_MAX {
            self.send()?;
        }
        Ok(())
    }

    fn send(&mut self) -> Result<(), Failure> {
        if self.entries > 0 {
            let entries = Entry::read_all(&self.block).ok_or_else(garbled)?;
            self.stored += self.import.ring.store(&Block {
                bytes: &self.block,
                entries,
            })?;
            self.block.clear();
            self.entries = 0;
        }
        Ok(())
    }

    fn report(&self) -> Result<Exit, Failure> {
        let (amount, skipped) = (self.progress.amount(), print::count(self.skipped, "key"));
        let said = match self.import.check {
            true => format!("{amount} would be imported, and {skipped} skipped"),
            false => format!("imported {amount}, and skipped {skipped}"),
        };
        let counts =
            json!({ "keys": self.progress.keys, "stored": self.stored, "skipped": self.skipped });
        print::done(&said, self.import.ring.json, counts)?;
        Ok(if self.skipped == 0 {
            Exit::Ok
        } else {
            Exit::Absent
        })
    }
}

/// A request ends within its time limit on a slow ring too.
const ENTRIES_MAX: usize = 4_096;
