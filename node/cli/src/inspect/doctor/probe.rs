//! Measures synced writes in a folder, as the log makes them: single blocks into files that were
//! written before, with O_DSYNC and, where the file system allows it, O_DIRECT.
//!
//! A child process does the work, because a process cannot end while one of its threads waits for a
//! disk that hangs. The files have no names, so none remains, however the child ends.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use data::segments::DSYNC;
use files::disk::FILE_MODE;
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use serde::{Deserialize, Serialize};
use storage::wal::buffer::{BLOCK_BYTES, Buffer};

/// The mean time of a write with several numbers of writes in flight.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Waits {
    pub(super) alone: Duration,
    /// With [`FLIGHT_LEAST`] writes.
    pub(super) few: Duration,
    /// With as many as the node has, which [`flight`] gives.
    pub(super) all: Duration,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum ProbeError {
    /// The child has not answered within [`TIME_MAX`].
    Late,
    Failed(String),
}

/// The writes that a busy node has in flight.
pub(super) fn flight(shards: u8) -> u8 {
    shards.max(FLIGHT_LEAST)
}

/// Measures in a child process.
pub(super) fn run(dir: &Path, shards: u8) -> Result<Waits, ProbeError> {
    let failed = |error: io::Error| ProbeError::Failed(error.to_string());
    // A child that hangs must not hold the pipes of our own caller open.
    let mut child = Command::new(std::env::current_exe().map_err(failed)?)
        .args(["doctor", "--probe-shards", &shards.to_string(), "--probe"])
        .arg(dir)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .map_err(failed)?;
    let mut output = child.stdout.take().expect("the output is piped");
    let (sender, answer) = mpsc::channel();
    let read = move || {
        let mut text = String::new();
        let _ = output.read_to_string(&mut text);
        let _ = sender.send(text);
    };
    thread::Builder::new().spawn(read).map_err(failed)?;
    let Ok(text) = answer.recv_timeout(TIME_MAX) else {
        // The child ends as soon as the disk answers, so waiting for it could take for ever.
        let _ = child.kill();
        return Err(ProbeError::Late);
    };
    let status = child.wait().map_err(failed)?;
    let answer: Result<Waits, String> =
        serde_json::from_str(&text).unwrap_or_else(|_| Err(format!("it ended with {status}")));
    answer.map_err(ProbeError::Failed)
}

/// Measures in this process, and returns the answer for the parent.
pub(super) fn answer(dir: &Path, shards: u8) -> String {
    let answer = measure(dir, shards).map_err(|error| error.to_string());
    serde_json::json!(answer).to_string()
}

fn measure(dir: &Path, shards: u8) -> io::Result<Waits> {
    // Some volumes compress blocks, or skip those with zeros.
    let mut noise = Buffer::zeroed(FILE_BYTES);
    for block in noise.as_mut_bytes().chunks_mut(BLOCK_BYTES) {
        block.copy_from_slice(&files::random::bytes::<BLOCK_BYTES>()?);
    }
    let noise = noise.as_bytes();
    // Each shard has a file of its own, and some file systems write to one file only in turn.
    let files = (0..flight(shards)).map(|_| nameless_file(dir));
    let files = files.collect::<io::Result<Vec<_>>>()?;
    in_parallel(&files, |file| file.write_all_at(noise, 0))?;
    let wait = |count: u8| mean_wait(&files[..usize::from(count)], noise);
    let (alone, few) = (wait(1)?, wait(FLIGHT_LEAST)?);
    let all = if shards > FLIGHT_LEAST {
        wait(shards)?
    } else {
        few
    };
    Ok(Waits { alone, few, all })
}

/// Keeps one write in flight on each file.
fn mean_wait(files: &[File], noise: &[u8]) -> io::Result<Duration> {
    let start = Instant::now();
    let rates = in_parallel(files, |file| {
        let mut count = 0;
        let blocks = noise.chunks(BLOCK_BYTES).enumerate().cycle();
        for (number, block) in blocks.take(FILE_WRITES_MAX) {
            file.write_all_at(block, (number * BLOCK_BYTES) as u64)?;
            count += 1;
            if start.elapsed() > ROUND_TIME {
                break;
            }
        }
        // Each file has its own time, because a slow one would count as idle time of the others.
        Ok(f64::from(count) / start.elapsed().as_secs_f64())
    })?;
    let rate: f64 = rates.iter().sum();
    Ok(Duration::from_secs_f64(files.len() as f64 / rate))
}

fn in_parallel<T: Send>(
    files: &[File],
    work: impl Fn(&File) -> io::Result<T> + Sync,
) -> io::Result<Vec<T>> {
    let work = &work;
    thread::scope(|scope| {
        let spawn = |file| thread::Builder::new().spawn_scoped(scope, move || work(file));
        let threads = files.iter().map(spawn).collect::<io::Result<Vec<_>>>()?;
        let ended = threads.into_iter().map(thread::ScopedJoinHandle::join);
        ended
            .map(|it| it.expect("a panic ends the process"))
            .collect()
    })
}

fn nameless_file(dir: &Path) -> io::Result<File> {
    let options = |flags: OFlags| {
        let mut options = OpenOptions::new();
        options.write(true).mode(FILE_MODE);
        options.custom_flags((flags | DSYNC).bits().cast_signed());
        options
    };
    // Some file systems, such as NFS, can only take the name from a file that had one.
    let file = options(OFlags::TMPFILE).open(dir).or_else(|_| {
        let create = |path: &Path| options(OFlags::empty()).create_new(true).open(path);
        let named = tempfile::Builder::new().make_in(dir, create);
        named.map(tempfile::NamedTempFile::into_file)
    })?;
    // If the file system refuses, the log does without the flag too.
    let _ = fcntl_setfl(&file, fcntl_getfl(&file)? | OFlags::DIRECT);
    Ok(file)
}

/// A host begins further batches while it has fewer than this in flight, also with a single shard.
pub(super) const FLIGHT_LEAST: u8 = 4;
pub(super) const FILE_BYTES: usize = 32 * BLOCK_BYTES;
pub(super) const TIME_MAX: Duration = Duration::from_secs(5);
const ROUND_TIME: Duration = Duration::from_millis(700);
/// A fast disk ends a round early with this many writes to each file.
const FILE_WRITES_MAX: usize = 512;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_synced_and_has_no_name() {
        let dir = tempfile::tempdir().unwrap();
        let file = nameless_file(dir.path()).unwrap();
        assert!(fcntl_getfl(&file).unwrap().contains(DSYNC));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn an_error_reaches_the_parent_as_text() {
        let answer = answer(Path::new("/dev/null/below"), 1);
        let answer: Result<Waits, String> = serde_json::from_str(&answer).unwrap();
        assert!(answer.unwrap_err().contains("Not a directory"));
    }
}
