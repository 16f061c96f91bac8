//! Starts, awaits and stops the servers and load generators, with errors that quote their output.
//!
//! [`harness::process`] does the work: a process dies with this one, and when its [`Process`] is
//! dropped. Signals go to known pids, never to names.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use harness::process::dying_with_parent;
use rustix::process::{Pid, Signal, kill_process};

use crate::deadline::{self, DeadlineError};

/// A program with its arguments, ready to be started.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    path: PathBuf,
    args: Vec<OsString>,
    variables: Vec<(&'static str, String)>,
    folder: Option<PathBuf>,
    core: Option<usize>,
}

impl Program {
    /// The program at `path`. A plain name is looked up in `PATH`.
    pub(crate) fn new(path: impl Into<PathBuf>) -> Self {
        Self {
            path: path.into(),
            args: Vec::new(),
            variables: Vec::new(),
            folder: None,
            core: None,
        }
    }

    #[must_use]
    pub(crate) fn arg(mut self, arg: impl Into<OsString>) -> Self {
        self.args.push(arg.into());
        self
    }

    #[must_use]
    pub(crate) fn args<A: Into<OsString>>(mut self, args: impl IntoIterator<Item = A>) -> Self {
        self.args.extend(args.into_iter().map(Into::into));
        self
    }

    /// Sets a variable of the environment, if it has a value.
    pub(crate) fn variable(mut self, name: &'static str, value: Option<&str>) -> Self {
        self.variables.extend(value.map(|it| (name, it.to_owned())));
        self
    }

    /// Sets the working folder.
    #[must_use]
    pub(crate) fn folder(mut self, folder: impl Into<PathBuf>) -> Self {
        self.folder = Some(folder.into());
        self
    }

    /// Binds the program to one core; `None` lets the kernel choose.
    #[must_use]
    pub(crate) fn on_core(mut self, core: Option<usize>) -> Self {
        self.core = core;
        self
    }

    /// The command line, for reports.
    #[must_use]
    pub(crate) fn line(&self) -> String {
        let name = self.path.file_name().unwrap_or(self.path.as_os_str());
        let words = std::iter::once(name).chain(self.args.iter().map(OsString::as_os_str));
        let words: Vec<_> = words.map(|word| word.to_string_lossy()).collect();
        words.join(" ")
    }

    /// Starts the program. Its output goes to `NAME.out` and `NAME.err` in `output`.
    pub(crate) fn spawn(&self, output: &Path, name: &str) -> Result<Process, ProcessError> {
        let fail = |source| ProcessError::Start {
            program: self.line(),
            source,
        };
        let mut command = dying_with_parent(&self.path);
        command
            .args(&self.args)
            .envs(self.variables.iter().cloned());
        if let Some(folder) = &self.folder {
            command.current_dir(folder);
        }
        let started = harness::process::Process::spawn(command, self.core, output, name);
        Ok(Process(started.map_err(fail)?))
    }

    /// Runs the program to its end and returns its standard output. Fails unless it exits with
    /// success.
    pub(crate) fn capture(&self) -> Result<String, ProcessError> {
        let mut command = Command::new(&self.path);
        command
            .args(&self.args)
            .envs(self.variables.iter().cloned())
            .stdin(Stdio::null());
        if let Some(folder) = &self.folder {
            command.current_dir(folder);
        }
        let output = command.output().map_err(|source| ProcessError::Start {
            program: self.line(),
            source,
        })?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        Err(ProcessError::Failed {
            name: self.line(),
            status: output.status,
            said: tail(&String::from_utf8_lossy(&output.stderr)),
        })
    }
}

/// A process that was started here; dropping it kills it.
#[derive(Debug)]
pub struct Process(harness::process::Process);

impl Process {
    #[must_use]
    pub(crate) fn pid(&self) -> u32 {
        self.0.pid()
    }

    /// The standard output so far.
    #[must_use]
    pub(crate) fn stdout(&self) -> String {
        self.0.stdout()
    }

    pub(crate) fn stderr(&self) -> String {
        self.0.stderr()
    }

    /// Removes the output files, once everything needed has been read.
    pub(crate) fn discard_output(&self) {
        self.0.discard_output();
    }

    /// Waits until `probe` finds something in the standard output. Fails if the process ends before
    /// that or `within` is over.
    pub(crate) fn wait_for<T>(
        &mut self,
        what: &str,
        within: Duration,
        probe: impl Fn(&str) -> Option<T>,
    ) -> Result<T, ProcessError> {
        let found = deadline::wait_until(what, within, || {
            if let Some(found) = probe(&self.0.stdout()) {
                return Some(Ok(found));
            }
            self.0.status().map(Err)
        });
        match found {
            Ok(Ok(found)) => Ok(found),
            Ok(Err(status)) => Err(self.failed(status)),
            Err(late) => Err(self.late(late)),
        }
    }

    /// Waits for the end of the process, which must be a success.
    pub(crate) fn finish(&mut self, within: Duration) -> Result<(), ProcessError> {
        let status = self.wait_end(within)?;
        if status.success() {
            Ok(())
        } else {
            Err(self.failed(status))
        }
    }

    /// Waits for the end of the process, whether a success or not.
    pub(crate) fn end(&mut self, within: Duration) -> Result<(), ProcessError> {
        self.wait_end(within).map(drop)
    }

    /// Sends SIGTERM and waits for the end of the process, which must be a success.
    pub(crate) fn stop(mut self, within: Duration) -> Result<(), ProcessError> {
        if self.0.status().is_none() {
            self.0.signal(Signal::TERM);
        }
        self.finish(within)
    }

    fn wait_end(&mut self, within: Duration) -> Result<ExitStatus, ProcessError> {
        let ended = deadline::wait_until("its end", within, || self.0.status());
        ended.map_err(|late| self.late(late))
    }

    fn failed(&self, status: ExitStatus) -> ProcessError {
        ProcessError::Failed {
            name: self.0.name().to_owned(),
            status,
            said: self.said(),
        }
    }

    fn late(&self, late: DeadlineError) -> ProcessError {
        ProcessError::Late {
            name: self.0.name().to_owned(),
            late,
            said: self.said(),
        }
    }

    fn said(&self) -> String {
        let errors = self.0.stderr();
        if errors.trim().is_empty() {
            tail(&self.0.stdout())
        } else {
            tail(&errors)
        }
    }
}

/// Sends SIGKILL to a process that was started by a child of this one and whose pid the child
/// printed.
pub(crate) fn kill_told(pid: u32) -> io::Result<()> {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    let pid = pid.ok_or(io::ErrorKind::InvalidInput)?;
    Ok(kill_process(pid, Signal::KILL)?)
}

/// Whether `PATH` has a program of this name.
#[must_use]
pub(crate) fn is_installed(name: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join(name).is_file())
}

/// Starts a process that removes `folder` when this process ends, however it ends. Ctrl-C leaves
/// this process no time to do that itself.
pub(crate) fn clean_up_after(bench: &Path, folder: &Path) -> io::Result<()> {
    use std::os::unix::process::CommandExt;

    let mut cleaner = Command::new(bench);
    cleaner.arg(CLEANER).arg(folder);
    // Ctrl-C ends the whole process group, so the cleaner needs its own.
    cleaner.stdin(Stdio::piped());
    cleaner.stdout(Stdio::null()).stderr(Stdio::null());
    let cleaner = cleaner.process_group(0).spawn()?;
    // Keep the pipe open. The kernel closes it when this process ends, and the cleaner notices
    // that.
    std::mem::forget(cleaner.stdin);
    Ok(())
}

/// The command `clean`: waits for the end of its input, then removes `folder` unless it contains
/// `KEEP_FILE`.
pub fn clean(folder: &Path) {
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
    let end = Instant::now() + CLEAN_LIMIT;
    // Processes that are being killed may still write, so try again for a while.
    while !folder.join(KEEP_FILE).exists()
        && fs::remove_dir_all(folder).is_err_and(|it| it.kind() != io::ErrorKind::NotFound)
        && Instant::now() < end
    {
        std::thread::sleep(CLEAN_PAUSE);
    }
}

/// Name of the hidden command that runs [`clean`].
pub const CLEANER: &str = "clean";

/// A work folder with a file of this name is not removed.
pub(crate) const KEEP_FILE: &str = "keep";

const CLEAN_LIMIT: Duration = Duration::from_secs(5);
const CLEAN_PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    #[error("cannot start `{program}`: {source}")]
    Start { program: String, source: io::Error },
    #[error("{name} ended with {status}: {said}")]
    Failed {
        name: String,
        status: ExitStatus,
        /// The last lines of its output.
        said: String,
    },
    #[error("{name}: {late}: {said}")]
    Late {
        name: String,
        late: DeadlineError,
        /// The last lines of its output.
        said: String,
    },
}

fn tail(text: &str) -> String {
    let lines: Vec<&str> = text.trim_end().lines().collect();
    let said = lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n");
    if said.is_empty() {
        "it printed nothing".to_owned()
    } else {
        said
    }
}

const TAIL_LINES: usize = 12;

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(20);

    #[test]
    fn output_goes_to_files_and_is_waited_for() {
        let folder = tempfile::tempdir().unwrap();
        let shell = Program::new("sh").args(["-c", "echo ready; exec sleep 60"]);
        let mut child = shell.spawn(folder.path(), "child").unwrap();
        let line = |out: &str| out.lines().find(|line| *line == "ready").map(str::to_owned);
        assert_eq!(child.wait_for("ready", LONG, line).unwrap(), "ready");
        // `sleep` is killed by SIGTERM, which is not a success.
        let error = child.stop(LONG).unwrap_err();
        assert!(matches!(error, ProcessError::Failed { .. }), "{error}");
    }

    #[test]
    fn an_early_end_is_told_with_the_last_words() {
        let folder = tempfile::tempdir().unwrap();
        let shell = Program::new("sh").args(["-c", "echo 'no such port' >&2; exit 5"]);
        let mut child = shell.spawn(folder.path(), "child").unwrap();
        let error = child.wait_for("ready", LONG, |_| None::<()>).unwrap_err();
        let said = error.to_string();
        assert!(
            said.contains("no such port") && said.contains('5'),
            "{said}"
        );
    }

    #[test]
    fn dropping_kills() {
        let folder = tempfile::tempdir().unwrap();
        let child = Program::new("sleep").arg("60");
        let child = child.spawn(folder.path(), "child").unwrap();
        let proc_folder = PathBuf::from(format!("/proc/{}", child.pid()));
        drop(child);
        assert!(!proc_folder.exists());
    }
}
