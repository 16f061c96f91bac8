//! `chordite backup` and `chordite restore`, which move one block at a time between a file and a node.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read, Seek as _, Write};
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use indicatif::HumanBytes;
use node::backup::{BLOCK_BYTES, Block, Entry, ReadError, Reader, Writer};
use node::exit::Exit;
use node::whole_file;
use serde::Deserialize;
use serde_json::json;

use super::admin::{self, AdminArgs};
use super::failure::Failure;
use super::http::Response;
use super::private::{DecryptArgs, EncryptArgs, Identities};
use super::{duration, print};

/// Write all values of a running ring into a file, with their names and lifetimes
///
/// It has every key that exists from the start of the command to its end, with a value that the key
/// had in that time. The command fails if a slot stays in doubt. It needs the role admin.
#[derive(Args, Debug)]
pub(crate) struct Backup {
    /// The new file, which only its owner can read; `-` is standard output
    file: PathBuf,
    /// Replace the file if it exists, once the backup is complete
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    encrypt: EncryptArgs,
    #[command(flatten)]
    ring: RingArgs,
}

/// Store the values of a backup in a running ring of any size
///
/// They replace present values of their keys, and deleted keys come back. Other keys stay. The whole
/// file is checked first. The command needs the role admin, and may be repeated after an error.
#[derive(Args, Debug)]
pub(crate) struct Restore {
    /// A file of `chordite backup`
    file: PathBuf,
    /// Only check the file
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    decrypt: DecryptArgs,
    #[command(flatten)]
    ring: RingArgs,
}

#[derive(Args, Debug)]
struct RingArgs {
    #[command(flatten)]
    admin: AdminArgs,
    /// How long to repeat a step that fails, as while a node restarts
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration::parse_or_zero)]
    retry: Duration,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

impl Backup {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        if self.file.as_os_str() == "-" {
            if io::stdout().is_terminal() || self.ring.json {
                return Err(Failure::usage(
                    "`-` needs a pipe or a file as standard output, and no --json",
                ));
            }
            eprintln!("saved {}", self.save(io::stdout().lock())?.amount());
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
        let draft = whole_file::draft(&self.file, whole_file::PRIVATE)
            .map_err(|error| self.unwritable(&error))?;
        let saved = self
            .save(draft.as_file())
            .map_err(|it| it.and("no backup was written"))?;
        whole_file::finish(draft, &self.file, self.force)
            .map_err(|error| self.unwritable(&error))?;
        print::done(
            &format!("saved {} in {name}", saved.amount()),
            self.ring.json,
            json!({ "keys": saved.keys }),
        )
    }

    fn save(&self, out: impl Write) -> Result<Progress, Failure> {
        let Some(encryptor) = self.encrypt.encryptor()? else {
            return self.copy(out);
        };
        let mut out = encryptor
            .wrap_output(out)
            .map_err(|error| self.unwritable(&error))?;
        let saved = self.copy(&mut out)?;
        out.finish()
            .and_then(|mut out| out.flush())
            .map_err(|error| self.unwritable(&error))?;
        Ok(saved)
    }

    fn copy(&self, out: impl Write) -> Result<Progress, Failure> {
        self.ring.admin.get("/livez")?;
        let unwritable = |error| self.unwritable(&error);
        let (mut writer, mut progress) = (
            Writer::new(out).map_err(unwritable)?,
            Progress::new("saved", None),
        );
        let mut cursor = 0;
        loop {
            let listed = self
                .ring
                .ask("GET", &format!("/backup?cursor={cursor}"), &[])?;
            let mut left = &Entry::read_all(&listed.body).ok_or_else(garbled)?[..];
            let mut count = KEYS_MAX;
            while !left.is_empty() {
                let mut keys = Vec::new();
                for entry in left.iter().take(count) {
                    if keys.len() < BLOCK_BYTES {
                        entry.write(&mut keys);
                    }
                }
                let block = self.ring.ask("POST", "/backup", &keys)?;
                let done = number(&block, "chordite-count")? as usize;
                left = left.get(done..).filter(|_| done > 0).ok_or_else(garbled)?;
                count = KEYS_MAX.min(2 * done);
                progress.add(&Entry::read_all(&block.body).ok_or_else(garbled)?);
                writer.add(&block.body).map_err(unwritable)?;
            }
            cursor = number(&listed, "chordite-cursor")?;
            if cursor == 0 {
                return writer.finish().map(|()| progress).map_err(unwritable);
            }
        }
    }

    fn unwritable(&self, error: &io::Error) -> Failure {
        Failure::new(
            Exit::Storage,
            format!("cannot write {}: {error}", self.file.display()),
        )
    }
}

impl Restore {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let name = self.file.display();
        if self.file.as_os_str() == "-" || self.file.metadata().is_ok_and(|it| !it.is_file()) {
            return Err(Failure::usage(format!(
                "{name} is not a plain file: a backup is read twice, so save it in one"
            )));
        }
        let file = File::open(&self.file)
            .map_err(|error| Failure::usage(format!("cannot read {name}: {error}")))?;
        let identities = self.decrypt.identities()?;
        let (mut all, mut longest) = (Progress::new("checked", None), 0);
        let checked = self.each_block(&file, identities.as_ref(), |block| {
            longest = block
                .entries
                .iter()
                .map(|it| it.value.len())
                .fold(longest, usize::max);
            all.add(&block.entries);
            Ok(())
        });
        if self.check {
            checked?;
            return print::done(
                &format!("{name} is complete: {}", all.amount()),
                self.ring.json,
                json!({ "keys": all.keys }),
            );
        }
        checked
            .and_then(|()| self.ring.check_takes(longest))
            .map_err(|it| it.and("nothing was restored"))?;

        let (mut progress, mut stored) = (Progress::new("restored", Some(all.keys)), 0);
        let sent = self.each_block(&file, identities.as_ref(), |block| {
            stored += number(
                &self.ring.ask("POST", "/restore", block.bytes)?,
                "chordite-count",
            )?;
            progress.add(&block.entries);
            Ok(())
        });
        sent.map_err(|it| {
            it.and(&format!(
                "at least {stored} of {} keys are restored: mend that and run the command again",
                all.keys
            ))
        })?;
        let expired = all.keys.saturating_sub(stored);
        print::done(
            &format!(
                "restored {}, {expired} had expired",
                print::count(stored, "key")
            ),
            self.ring.json,
            json!({ "stored": stored, "expired": expired }),
        )
    }

    fn each_block(
        &self,
        mut file: &File,
        identities: Option<&Identities>,
        mut take: impl FnMut(Block<'_>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let failed = |error: ReadError| {
            Failure::new(Exit::Storage, format!("{}: {error}", self.file.display()))
        };
        file.rewind().map_err(|error| failed(error.into()))?;
        let input: Box<dyn Read> = match identities {
            Some(keys) => Box::new(keys.open(file, &self.file.to_string_lossy(), Exit::Storage)?),
            None => Box::new(file),
        };
        let mut reader = Reader::new(input).map_err(failed)?;
        while let Some(block) = reader.block().map_err(failed)? {
            take(block)?;
        }
        Ok(())
    }
}

impl RingArgs {
    /// Checks the role, and that the ring takes values of this length.
    fn check_takes(&self, value_bytes: usize) -> Result<(), Failure> {
        #[derive(Deserialize)]
        struct Status {
            value_max: usize,
        }
        let Status { value_max } = admin::parse(&self.admin.get("/status")?)?;
        if value_bytes > value_max {
            return Err(Failure::usage(format!(
                "the backup has a value of {value_bytes} bytes: raise the ring's value_max of {value_max}"
            )));
        }
        self.ask("POST", "/restore", &[]).map(drop)
    }

    fn ask(&self, method: &str, path: &str, body: &[u8]) -> Result<Response, Failure> {
        let start = Instant::now();
        loop {
            let failure = match self.admin.ask(method, path, body) {
                Ok((_, answer)) if answer.status == 200 => return Ok(answer),
                Ok((node, answer)) if matches!(answer.status, 429 | 503 | 504) => {
                    admin::refusal(node, &answer)
                }
                Ok((node, answer)) if answer.status == 404 => {
                    return Err(Failure::new(
                        Exit::Network,
                        format!("{node} is no admin address, or its version has no backups"),
                    ));
                }
                Ok((node, answer)) => return Err(admin::refusal(node, &answer)),
                Err(failure) => failure,
            };
            if start.elapsed() >= self.retry {
                return Err(failure);
            }
            eprintln!("trying again: {}", failure.message);
            thread::sleep(PAUSE);
        }
    }
}

/// Counts entries, and writes a line to standard error now and then.
struct Progress {
    verb: &'static str,
    keys: u64,
    keys_total: Option<u64>,
    bytes: u64,
    told: Instant,
}

impl Progress {
    fn new(verb: &'static str, keys_total: Option<u64>) -> Self {
        Self {
            verb,
            keys: 0,
            keys_total,
            bytes: 0,
            told: Instant::now(),
        }
    }

    fn add(&mut self, entries: &[Entry<'_>]) {
        self.keys += entries.len() as u64;
        self.bytes += entries.iter().map(|it| it.value.len() as u64).sum::<u64>();
        if self.told.elapsed() >= 2 * PAUSE {
            let percent = self
                .keys_total
                .map(|total| format!(", {} %", 100 * self.keys / total.max(1)));
            eprintln!(
                "{} so far: {}{}",
                self.verb,
                self.amount(),
                percent.unwrap_or_default()
            );
            self.told = Instant::now();
        }
    }

    fn amount(&self) -> String {
        format!(
            "{} with {} of values",
            print::count(self.keys, "key"),
            HumanBytes(self.bytes)
        )
    }
}

fn number(answer: &Response, header: &str) -> Result<u64, Failure> {
    answer
        .header(header)
        .and_then(|it| it.parse().ok())
        .ok_or_else(garbled)
}

fn garbled() -> Failure {
    Failure::new(Exit::Network, "cannot parse the node's answer")
}

/// The most keys in a block, so that a request ends within its time limit on a slow ring too.
const KEYS_MAX: usize = 1_024;
const PAUSE: Duration = Duration::from_secs(1);
