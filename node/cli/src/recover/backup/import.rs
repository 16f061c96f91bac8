//! `chordite import`: copies a running Redis or Valkey into a ring, in blocks like those of a backup.

mod cluster;
mod connection;
mod info;
mod reading;
mod source;
mod survey;
mod tls;
mod verifier;

use std::ops::Range;

use clap::Args;
use data::backup::{BLOCK_BYTES, Block, Entry};
use files::exit::Exit;
use proto::key::{ALL_DATABASES, Key};
use proto::limits::NAME_BYTES_MAX;
use redis_commands::packed::{self, Type};
use serde_json::json;

use self::reading::Found;
use self::source::SourceArgs;
use self::survey::{Scanned, Survey};
use super::progress::Progress;
use super::ring::{RingArgs, Stored, garbled};
use crate::failure::Failure;
use crate::print;

/// Copy the keys of a running Redis or Valkey, or of a whole cluster, into a ring
///
/// It copies strings, hashes, sets and sorted sets with their lifetimes and databases. A key that has
/// another value or lifetime in the ring keeps it. The command asks the source for its role, its state and
/// its slots before and after the copy. If it has kept, skipped or may have missed keys, it says so on
/// standard error, and exits with 1. It is no snapshot: stop the writers of the source first. The command
/// needs the role admin, and may be repeated.
#[derive(Args, Debug)]
pub(crate) struct Import {
    #[command(flatten)]
    source: SourceArgs,
    /// Store nothing, and only name the keys that would be skipped
    #[arg(long)]
    check: bool,
    /// Overwrite the ring's values that differ from those of the source, also newer ones
    #[arg(long)]
    replace: bool,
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
    stored: Stored,
    skipped: u64,
    warnings: u64,
}

impl Import {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let named = self.source.server()?;
        let (survey, value_max) = (Survey::take(&named)?, self.ring.value_max()?);
        let databases = || survey.parts.iter().flat_map(|it| &it.databases);
        if self.into_db.is_some()
            && databases().any(|it| Some(it.number) != databases().next().map(|it| it.number))
        {
            return Err(Failure::usage(
                "flag --into-db: the source has several databases; name one, as in redis://HOST/0",
            ));
        }
        if !self.check {
            self.ring.check_takes(0, self.replace)?;
        }
        let total = databases().map(|it| it.keys).sum();
        let mut target = Target {
            import: self,
            block: Vec::new(),
            entries: 0,
            progress: Progress::new(if self.check { "checked" } else { "imported" }, Some(total)),
            stored: Stored::default(),
            skipped: 0,
            warnings: 0,
        };
        let copied = target.copy(&survey, value_max);
        let doubts = copied.and_then(|scanned| survey.verify(&named, &scanned, self.check));
        let doubts = doubts.map_err(|failure| {
            failure.and(&format!(
                "the import is incomplete, with {} stored: mend that and run the command again",
                print::count(target.stored.keys, "key")
            ))
        })?;
        target.report(&doubts)
    }
}

impl Target<'_> {
    fn copy(&mut self, survey: &Survey, value_max: usize) -> Result<Scanned, Failure> {
        let mut scanned = Scanned::new();
        for part in &survey.parts {
            for database in &part.databases {
                let mut add = |name: &[u8], found| self.add(database.number, name, found);
                let names = reading::read(&part.server, database, value_max, &mut add)?;
                scanned.insert((part.server.address(), database.number), names);
            }
        }
        self.send().map(|()| scanned)
    }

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
        if let Some(what) = without_commands(of, &value) {
            eprintln!(
                "warning: \"{}\" in database {source_database} {what}",
                name.escape_ascii()
            );
            self.warnings += 1;
        }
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
            let block = Block {
                bytes: &self.block,
                entries,
            };
            self.stored
                .add(self.import.ring.store(&block, self.import.replace)?);
            self.block.clear();
            self.entries = 0;
        }
        Ok(())
    }

    fn report(&self, doubts: &[String]) -> Result<Exit, Failure> {
        for doubt in doubts {
            eprintln!(
                "keys may be missing or old, because {}, and import again",
                print::harmless(doubt)
            );
        }
        let (amount, skipped) = (self.progress.amount(), print::count(self.skipped, "key"));
        let mut said = match self.import.check {
            true => format!("{amount} would be imported, and {skipped} skipped"),
            false if self.stored.differing > 0 => {
                format!(
                    "imported {} of {amount}, and skipped {skipped}",
                    self.stored.keys
                )
            }
            false => format!("imported {amount}, and skipped {skipped}"),
        };
        if !doubts.is_empty() {
            said += "; further keys may be missing";
        }
        let counts = json!({
            "keys": self.progress.keys, "stored": self.stored.keys, "skipped": self.skipped,
            "differing": self.stored.differing, "warnings": self.warnings, "doubts": doubts,
        });
        let printed = print::done(&said, self.import.ring.json, counts);
        // A closed output must not hide that keys are missing.
        self.stored.check()?;
        match self.skipped == 0 && doubts.is_empty() {
            true => printed,
            false => Ok(Exit::Absent),
        }
    }
}

/// Recognises the types that Redis keeps in a string or a sorted set, and for which a ring has no commands.
fn without_commands(of: Type, value: &[u8]) -> Option<&'static str> {
    let is_place = |score: f64| GEOHASHES.contains(&score) && score.fract() == 0.0;
    match of {
        Type::String if matches!(value, [b'H', b'Y', b'L', b'L', 0 | 1, ..]) => {
            Some("is a HyperLogLog: it arrives as a string, and a ring has no PFADD or PFCOUNT")
        }
        Type::SortedSet if of.pairs(value).all(|[_, it]| is_place(packed::score(it))) => Some(
            "looks like a geographic key: it arrives as a sorted set, and a ring has no GEOSEARCH",
        ),
        _ => None,
    }
}

/// The scores of places have 52 bits. Lower ones lie in a corner of Antarctica, and include all times in milliseconds.
const GEOHASHES: Range<f64> = (1_u64 << 43) as f64..(1_u64 << 52) as f64;
/// A request ends within its time limit on a slow ring too.
const ENTRIES_MAX: usize = 4_096;
