//! A process under test or under measurement. It runs in its own process group, writes its output
//! to files, and is killed when its guard is dropped.
//!
//! One thread, which lives as long as this program, starts all processes. Where `setpriv` exists,
//! they get a parent-death signal, so that they die with a program that is killed.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::sync::mpsc::{self, Sender};
use std::time::Duration;
use std::{io, thread};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::deadline::{self, secs};
use crate::{binaries, open_files, rounds, workdir};

#[derive(Debug)]
pub struct Process {
    child: Child,
    name: String,
    stdout: PathBuf,
    stderr: PathBuf,
    ended: Option<ExitStatus>,
    logs: Vec<PathBuf>,
}

/// The result of a process that has ended.
#[derive(Debug)]
pub struct Finished {
    /// The exit code; `None` if a signal ended the process.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Process {
    /// Starts `program` with `args`. Its output goes to files in a folder of its own.
    pub fn start(program: &Path, args: &[&str]) -> Self {
        Self::start_with(program, args, |_| {})
    }

    /// Like `start`; `prepare` may change the command, such as its environment.
    pub fn start_with(program: &Path, args: &[&str], prepare: impl FnOnce(&mut Command)) -> Self {
        Self::start_on(None, program, args, prepare)
    }

    /// Like `start_with`, bound to `core` if there is one.
    pub(crate) fn start_on(
        core: Option<usize>,
        program: &Path,
        args: &[&str],
        prepare: impl FnOnce(&mut Command),
    ) -> Self {
        let name = program
            .file_name()
            .map_or_else(String::new, |name| name.to_string_lossy().into_owned());
        let dir = workdir::create(&format!("{name}-{}", args.first().unwrap_or(&"")));
        let mut command = dying_with_parent(program);
        command
            .args(args)
            .env_remove("RUST_LOG")
            .env_remove(rounds::SEED)
            .env_remove(rounds::ROUNDS);
        prepare(&mut command);
        Self::spawn(command, core, &dir, &name)
            .unwrap_or_else(|error| panic!("cannot start {name}: {error}"))
    }

    /// Starts a command of [`dying_with_parent`], bound to `core` if there is one. Its output goes
    /// to `NAME.out` and `NAME.err` in `folder`.
    pub fn spawn(
        mut command: Command,
        core: Option<usize>,
        folder: &Path,
        name: &str,
    ) -> io::Result<Self> {
        let stdout = folder.join(format!("{name}.out"));
        let stderr = folder.join(format!("{name}.err"));
        command
            .stdout(File::create(&stdout)?)
            .stderr(File::create(&stderr)?)
            .process_group(0);
        Ok(Self {
            child: start_on(core, command)?,
            name: name.to_owned(),
            stdout,
            stderr,
            ended: None,
            logs: Vec::new(),
        })
    }

    /// Starts `program` and waits until it has ended. After `limit` it kills the program and
    /// panics.
    pub fn finish(program: &Path, args: &[&str], limit: Duration) -> Finished {
        Self::start(program, args).wait(limit)
    }

    /// Adds a log file whose last lines are printed if the test fails.
    pub(crate) fn watch_log(&mut self, log: PathBuf) {
        self.logs.push(log);
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends `signal` to the process alone, not to its group.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("the process exists");
    }

    /// The exit status, or `None` while the process runs.
    pub fn status(&mut self) -> Option<ExitStatus> {
        if self.ended.is_none() {
            self.ended = self.child.try_wait().expect("a child can be waited for");
        }
        self.ended
    }

    /// Waits until the process has ended; panics after `limit`.
    pub fn wait(mut self, limit: Duration) -> Finished {
        let what = format!("the end of {}", self.name);
        let status = deadline::until(&what, limit, || self.status());
        Finished {
            code: status.code(),
            stdout: self.stdout(),
            stderr: self.stderr(),
        }
    }

    /// The standard output so far.
    #[must_use]
    pub fn stdout(&self) -> String {
        read(&self.stdout)
    }

    /// The standard error so far.
    #[must_use]
    pub fn stderr(&self) -> String {
        read(&self.stderr)
    }

    /// Removes the output files, once everything needed has been read.
    pub fn discard_output(&self) {
        // A file that remains does no harm.
        let _ = fs::remove_file(&self.stdout);
        let _ = fs::remove_file(&self.stderr);
    }

    fn tails(&self) -> String {
        let mut text = String::new();
        for path in [&self.stdout, &self.stderr].into_iter().chain(&self.logs) {
            let all = read(path);
            let lines: Vec<&str> = all.lines().collect();
            let tail = &lines[lines.len().saturating_sub(TAIL_LINES)..];
            if !tail.is_empty() {
                let _ = writeln!(
                    text,
                    "--- {} of {}: {}",
                    self.name,
                    self.pid(),
                    path.display()
                );
                let _ = writeln!(text, "{}", tail.join("\n"));
            }
        }
        text
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{}", self.tails());
        }
        // Kill the group even if its leader has ended: processes that it started may still run.
        let group = Pid::from_child(&self.child);
        let _ = kill_process_group(group, Signal::KILL);
        if self.ended.is_none() {
            let _ = deadline::within(secs(10), || self.status());
        }
    }
}

/// Sends `signal` to the process `pid`.
pub fn signal(pid: u32, signal: Signal) {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    kill_process(pid.expect("a process id"), signal).expect("the process exists");
}

/// Pauses a process, and waits until all of its threads have stopped.
pub fn pause(pid: u32) {
    signal(pid, Signal::STOP);
    deadline::until("all threads have stopped", secs(5), || {
        are_all_threads_in(pid, 'T').then_some(())
    });
}

/// Whether `pid` has a thread that is no zombie. The first thread may end before the others, which
/// then still use the files of the process.
#[must_use]
pub fn runs(pid: u32) -> bool {
    let states = thread_states(pid);
    states.iter().any(|state| !matches!(state, 'Z' | 'X'))
}

/// Whether `pid` runs, and all its threads wait for an event.
#[must_use]
pub fn is_idle(pid: u32) -> bool {
    are_all_threads_in(pid, 'S')
}

fn are_all_threads_in(pid: u32, state: char) -> bool {
    let states = thread_states(pid);
    !states.is_empty() && states.iter().all(|it| *it == state)
}

/// The letters with which the kernel describes the threads of a process.
fn thread_states(pid: u32) -> Vec<char> {
    let state = |thread: fs::DirEntry| {
        let stat = fs::read_to_string(thread.path().join("stat")).ok()?;
        stat.rsplit_once(") ")?.1.chars().next()
    };
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter();
    threads.flatten().flatten().filter_map(state).collect()
}

fn read(path: &Path) -> String {
    fs::read(path).map_or_else(
        |_| String::new(),
        |bytes| String::from_utf8_lossy(&bytes).into_owned(),
    )
}

/// A command for `program` without input. The kernel kills the process when this one dies.
#[must_use]
pub fn dying_with_parent(program: &Path) -> Command {
    let setpriv = Path::new("/usr/bin/setpriv");
    let mut command = if setpriv.exists() {
        let mut command = Command::new(setpriv);
        command.args(["--pdeathsig", "KILL", "--"]).arg(program);
        command
    } else {
        Command::new(program)
    };
    binaries::forget_cargo(&mut command);
    command.stdin(Stdio::null());
    command
}

type Order = (Option<usize>, Command, Sender<io::Result<Child>>);

/// Starts `command` on the thread that outlives every test: the kernel sends the parent-death
/// signal when the starting thread ends, even if its process lives on.
fn start_on(core: Option<usize>, command: Command) -> io::Result<Child> {
    static ORDERS: OnceLock<Sender<Order>> = OnceLock::new();
    let orders = ORDERS.get_or_init(|| {
        open_files::raise_limit();
        let (sender, orders) = mpsc::channel::<Order>();
        thread::spawn(move || {
            for (core, mut command, answer) in orders {
                let started = bound_to(core, || command.spawn());
                let _ = answer.send(started);
            }
        });
        sender
    });
    let (sender, answer) = mpsc::channel();
    orders
        .send((core, command, sender))
        .expect("the starting thread lives");
    answer.recv().expect("the starting thread lives")
}

/// Runs `start` while this thread is bound to `core`: a new process inherits that from its thread.
fn bound_to<T>(core: Option<usize>, start: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let Some(core) = core else {
        return start();
    };
    let before = sched_getaffinity(None)?;
    let mut only = CpuSet::new();
    only.set(core);
    sched_setaffinity(None, &only)?;
    let started = start();
    sched_setaffinity(None, &before)?;
    started
}

const TAIL_LINES: usize = 40;
