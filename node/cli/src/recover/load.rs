//! `chordite load`: writes values that a node has set aside back into the ring.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _};
use std::path::PathBuf;
use std::thread;

use clap::Args;
use data::set_aside::{Bytes, Line};
use data::{keys, set_aside};
use files::exit::Exit;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use proto::limits::LONG_VALUE_BYTES_MAX;
use serde_json::json;
use storage::wal::cipher::MasterKey;

use crate::admin::AdminArgs;
use crate::failure::Failure;
use crate::print;

/// Store the values that a node has set aside after a long absence, where their keys have none
///
/// This also brings back values that were deleted meanwhile, so remove their lines first. The
/// command may be repeated after an error.
#[derive(Args, Debug)]
pub(crate) struct Load {
    /// A file set-aside-NNN.jsonl of a data folder, or some of its lines
    file: PathBuf,
    /// The key of the data folder, if that is encrypted
    #[arg(long, value_name = "FILE")]
    encryption_key_file: Option<PathBuf>,
    /// Only print the lines, decrypted, in order to choose among them
    #[arg(long, conflicts_with = "json")]
    print: bool,
    #[command(flatten)]
    admin: AdminArgs,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

impl Load {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let name = self.file.display();
        let unreadable = |error| Failure::usage(format!("cannot read {name}: {error}"));
        let mut file = BufReader::new(File::open(&self.file).map_err(unreadable)?);
        let key = self
            .encryption_key_file
            .as_ref()
            .map(|path| keys::read("--encryption-key-file", path))
            .transpose()?;
        if self.print {
            for (_, line) in lines(&mut file, key) {
                print::bytes(&[&line.map_err(unreadable)?[..], b"\n"].concat())?;
            }
            return Ok(Exit::Ok);
        }
        // A key that was set aside more than once has its newest value in the last line.
        let mut last_lines = HashMap::new();
        for (number, line) in lines(&mut file, key) {
            let Ok(line) = Line::parse(&line.map_err(unreadable)?) else {
                break;
            };
            last_lines.insert(
                (line.key, line.name.and_then(|name| name.decode().ok())),
                number,
            );
        }
        let checked = last_lines.values().copied().max().unwrap_or(0);
        let newest: HashSet<_> = last_lines.into_values().collect();
        file.rewind().map_err(unreadable)?;
        let mut wanted = lines(&mut file, key)
            .filter(|(number, _)| *number > checked || newest.contains(number))
            .peekable();
        let (mut stored, mut present, mut expired) = (0_u64, 0_u64, 0_u64);
        while wanted.peek().is_some() {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while batch.len() < BATCH_LINES
                && bytes < BATCH_BYTES
                && let Some((number, line)) = wanted.next()
            {
                bytes += line.as_ref().map_or(0, Vec::len);
                let request = line.map_err(unreadable).and_then(|line| {
                    request(&line).map_err(|why| self.failure(Exit::Usage, number, &why))
                });
                let is_bad = request.is_err();
                batch.push((number, request));
                // The lines after a bad one are not stored, because their keys may come again.
                if is_bad {
                    break;
                }
            }
            let mut first_failure = None;
            for outcome in self.store_all(batch) {
                match outcome {
                    Ok(Outcome::Stored) => stored += 1,
                    Ok(Outcome::Present) => present += 1,
                    Ok(Outcome::Expired) => expired += 1,
                    Err(failure) => first_failure = first_failure.or(Some(failure)),
                }
            }
            if let Some(failure) = first_failure {
                return Err(failure.and(&format!("{stored} stored so far")));
            }
        }
        let said = format!("{stored} stored, {present} had a value already, {expired} expired");
        print::done(
            &said,
            self.json,
            json!({ "stored": stored, "present": present, "expired": expired }),
        )
    }

    /// Sends the requests of some lines at the same time, so that their writes share the syncs of the logs.
    fn store_all(
        &self,
        batch: Vec<(u64, Result<Request, Failure>)>,
    ) -> Vec<Result<Outcome, Failure>> {
        thread::scope(|scope| {
            let begin = |(number, request): (u64, Result<_, _>)| {
                scope.spawn(move || self.store(number, request?))
            };
            let threads = Vec::from_iter(batch.into_iter().map(begin));
            let outcomes = threads
                .into_iter()
                .map(|it| it.join().expect("a request does not panic"));
            outcomes.collect()
        })
    }

    fn store(&self, number: u64, request: Request) -> Result<Outcome, Failure> {
        let Some((path, value)) = request else {
            return Ok(Outcome::Expired);
        };
        let (_, answer) = self.admin.ask("POST", &path, &value)?;
        match answer.status {
            200 => Ok(Outcome::Stored),
            412 => Ok(Outcome::Present),
            _ => Err(self.failure(Exit::Network, number, answer.text().trim())),
        }
    }

    fn failure(&self, exit: Exit, number: u64, why: &str) -> Failure {
        Failure::new(
            exit,
            format!("{}, line {number}: {why}", self.file.display()),
        )
    }
}

/// The path and the body that store the value of a line; `None` if it has expired.
type Request = Option<(String, Vec<u8>)>;

enum Outcome {
    Stored,
    Present,
    Expired,
}

/// The lines that are not blank, with their numbers, and without the byte order mark of an editor.
fn lines(
    file: &mut BufReader<File>,
    key: Option<MasterKey>,
) -> impl Iterator<Item = (u64, io::Result<Vec<u8>>)> {
    let lines = std::iter::from_fn(|| {
        let mut line = Vec::new();
        match read_line(file, &mut line) {
            Ok(0) => None,
            Ok(bytes) if bytes as u64 == LINE_BYTES_MAX => Some(Err(io::Error::other(format!(
                "a line is longer than the limit of {} MiB",
                LINE_BYTES_MAX >> 20
            )))),
            read => Some(read.map(|_| {
                line.strip_prefix("\u{feff}".as_bytes())
                    .unwrap_or(&line)
                    .trim_ascii()
                    .to_vec()
            })),
        }
    });
    (1..)
        .zip(lines)
        .filter(|(_, line)| !line.as_ref().is_ok_and(Vec::is_empty))
        .map(move |(number, line)| (number, line.and_then(|line| decrypted(number, line, key))))
}

fn decrypted(number: u64, line: Vec<u8>, key: Option<MasterKey>) -> io::Result<Vec<u8>> {
    if !line
        .get(..64)
        .is_some_and(|it| it.iter().all(u8::is_ascii_hexdigit))
    {
        return Ok(line);
    }
    let key = key.ok_or("is encrypted: give --encryption-key-file");
    let text =
        key.and_then(|key| set_aside::decrypt(key, &line).ok_or("has another key, or is damaged"));
    text.map_err(|why| io::Error::other(format!("line {number} {why}")))
}

fn request(line: &[u8]) -> Result<Request, String> {
    let line =
        Line::parse(line).map_err(|error| format!("not a value that was set aside ({error})"))?;
    let decode = |bytes: Bytes| bytes.decode().map_err(|error| format!("hex: {error}"));
    let (name, is_hex) = match line.name.map(decode).transpose()? {
        Some(name) if !name.is_empty() => (name, false),
        _ => (line.key.into_bytes(), true),
    };
    let mut path = format!(
        "/kv/{}?hex={is_hex}",
        percent_encode(&name, NON_ALPHANUMERIC)
    );
    path.extend(line.db.map(|it| format!("&db={it}")));
    path.extend(line.is_hash.then_some("&packed_hash=1"));
    if line.expiry_ms != 0 {
        let now = files::utc::wall_clock();
        match (line.expiry_ms / 1_000).saturating_sub(now.as_secs()) {
            0 => return Ok(None),
            left_s => path += &format!("&ttl={}s", left_s.min(u32::MAX.into())),
        }
    }
    Ok(Some((path, decode(line.value)?)))
}

/// Reads at most [`LINE_BYTES_MAX`] bytes. A long line gets its memory at once, since doubling would take too much.
fn read_line(file: &mut BufReader<File>, line: &mut Vec<u8>) -> io::Result<usize> {
    let bytes = file
        .by_ref()
        .take(SHORT_LINE_BYTES)
        .read_until(b'\n', line)? as u64;
    if bytes == SHORT_LINE_BYTES && !line.ends_with(b"\n") {
        line.reserve_exact((LINE_BYTES_MAX - bytes) as usize);
        file.by_ref()
            .take(LINE_BYTES_MAX - bytes)
            .read_until(b'\n', line)?;
    }
    Ok(line.len())
}

/// A batch ends with so many lines, or once it has so many bytes.
const BATCH_LINES: usize = 8;
const BATCH_BYTES: usize = 1 << 20;

const SHORT_LINE_BYTES: u64 = 1 << 20;

/// A long value takes up to two bytes for one, and encryption doubles them.
const LINE_BYTES_MAX: u64 = 5 * LONG_VALUE_BYTES_MAX as u64;
