//! The processes of a local ring: started, watched and stopped together.
//!
//! A thread waits for each child and reports its end as an event, like the signals. Signals to a
//! child go through a pidfd, which never reaches another process that got the same process id.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, Sender};
use std::time::{Duration, Instant};
use std::{io, thread};

use files::config::keys;
use files::exit::Exit;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use serde::Serialize;

use super::folder::cannot_use;
use super::orders::{Order, Reply};
use super::plan::{Plan, PlannedNode};
use crate::failure::Failure;

#[derive(Debug)]
pub(super) enum Event {
    /// SIGINT or SIGTERM.
    Signal,
    Ended {
        index: usize,
        status: io::Result<ExitStatus>,
    },
    /// A request over HTTP.
    Order(Order, Reply),
}

#[derive(Debug)]
pub(super) struct Fleet {
    processes: Vec<Process>,
    events: Sender<Event>,
}

#[derive(Debug)]
struct Process {
    pid: u32,
    handle: OwnedFd,
    log: std::path::PathBuf,
    state: State,
    /// Requests that wait for the end of the process.
    waiting: Vec<Reply>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    Running,
    Paused,
    Ended,
}

impl Fleet {
    /// Starts all nodes; their ends arrive as `events`. The main thread must call this, because the
    /// nodes are killed when the thread that started them ends.
    pub(super) fn start(plan: &Plan, events: Sender<Event>) -> Result<Self, Failure> {
        let mut fleet = Self {
            processes: Vec::new(),
            events,
        };
        for node in &plan.nodes {
            if let Err(failure) = fleet.launch(node) {
                fleet.signal(Signal::KILL);
                return Err(failure);
            }
        }
        Ok(fleet)
    }

    /// Starts a node that is new or has ended.
    pub(super) fn launch(&mut self, node: &PlannedNode) -> Result<u32, Failure> {
        let process = Process::start(node, self.events.clone())?;
        let pid = process.pid;
        match self.processes.get_mut(node.index) {
            Some(ended) => *ended = process,
            None => self.processes.push(process),
        }
        Ok(pid)
    }

    pub(super) fn state(&self, index: usize) -> (u32, State) {
        let process = &self.processes[index];
        (process.pid, process.state)
    }

    /// Sends a signal to a node. After SIGSTOP it is paused, until SIGCONT.
    pub(super) fn tell(&mut self, index: usize, signal: Signal) {
        let process = &mut self.processes[index];
        process.tell(signal);
        process.state = match signal {
            Signal::STOP => State::Paused,
            Signal::CONT | Signal::TERM => State::Running,
            _ => process.state,
        };
    }

    /// Answers when the process of a node has ended. That end is not reported as a fault.
    pub(super) fn wait_end(&mut self, index: usize, reply: Reply) {
        self.processes[index].waiting.push(reply);
    }

    /// Notes that a process has ended, and returns the requests that waited for it.
    pub(super) fn note_end(&mut self, index: usize) -> Vec<Reply> {
        let process = &mut self.processes[index];
        process.state = State::Ended;
        std::mem::take(&mut process.waiting)
    }

    /// The process ids, in the order of the nodes.
    pub(super) fn pids(&self) -> impl Iterator<Item = u32> {
        self.processes.iter().map(|process| process.pid)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.processes
            .iter()
            .all(|process| process.state == State::Ended)
    }

    /// The failure for a node that ended before the ring was ready: its exit code and the end of
    /// its log.
    pub(super) fn start_failure(
        &mut self,
        index: usize,
        status: &io::Result<ExitStatus>,
    ) -> Failure {
        let process = &mut self.processes[index];
        process.state = State::Ended;
        let exit = match stop_exit(status) {
            Exit::Ok => Exit::Bug,
            exit => exit,
        };
        let last = last_lines(&process.log);
        Failure::new(
            exit,
            format!(
                "node {index} ended before the ring was ready ({}){last}",
                shown(status)
            ),
        )
    }

    /// Notes that a node has ended because it was retired.
    pub(super) fn retired(
        &mut self,
        index: usize,
        status: &io::Result<ExitStatus>,
    ) -> Result<(), Failure> {
        if stop_exit(status) != Exit::Ok {
            return Err(self.start_failure(index, status));
        }
        self.processes[index].state = State::Ended;
        Ok(())
    }

    /// Reports a node that ended while the ring was up. The other nodes go on.
    pub(super) fn report_end(&mut self, index: usize, status: &io::Result<ExitStatus>) {
        let process = &mut self.processes[index];
        process.state = State::Ended;
        let by_signal = status
            .as_ref()
            .is_ok_and(|status| status.signal().is_some());
        let last = if by_signal {
            String::new()
        } else {
            last_lines(&process.log)
        };
        eprintln!(
            "chordite: node {index} (pid {}) ended ({}){last}",
            process.pid,
            shown(status)
        );
    }

    /// Stops all nodes together, so that none hands its values over, and waits until they end. A
    /// second signal or [`STOP_LIMIT`] kills those that still run. Returns the exit code of the
    /// first node that did not end well.
    pub(super) fn stop(&mut self, events: &Receiver<Event>) -> Result<Exit, Failure> {
        self.signal(Signal::QUIT);
        let deadline = Instant::now() + STOP_LIMIT;
        let mut exit = Exit::Ok;
        while !self.is_empty() {
            let left = deadline.saturating_duration_since(Instant::now());
            match events.recv_timeout(left) {
                Ok(Event::Ended { index, status }) => {
                    let own = stop_exit(&status);
                    if own == Exit::Ok {
                        self.processes[index].state = State::Ended;
                        continue;
                    }
                    self.report_end(index, &status);
                    if exit == Exit::Ok {
                        exit = own;
                    }
                }
                Ok(Event::Signal) => return Err(self.kill("a second signal came")),
                Ok(Event::Order(..)) => {}
                Err(_) => return Err(self.kill(&format!("{STOP_LIMIT:?} passed"))),
            }
        }
        Ok(exit)
    }

    fn kill(&mut self, why: &str) -> Failure {
        let running = self
            .processes
            .iter()
            .zip(0..)
            .filter(|(process, _)| process.state != State::Ended);
        let names: Vec<String> = running
            .map(|(_, index): (_, usize)| index.to_string())
            .collect();
        self.signal(Signal::KILL);
        Failure::new(
            Exit::Bug,
            format!(
                "{why} before these nodes ended, they are killed: {}",
                names.join(", ")
            ),
        )
    }

    fn signal(&self, signal: Signal) {
        for process in &self.processes {
            process.tell(signal);
        }
    }
}

impl Process {
    fn start(node: &PlannedNode, events: Sender<Event>) -> Result<Self, Failure> {
        let index = node.index;
        let failed = |error: io::Error| {
            Failure::new(Exit::Bug, format!("cannot start node {index}: {error}"))
        };
        let mut child = command(node)?.spawn().map_err(failed)?;
        let pid = child.id();
        let handle = open_handle(&child).or_else(|error| {
            child.kill()?;
            Err(error)
        });
        let process = Self {
            pid,
            handle: handle.map_err(failed)?,
            log: node.log.clone(),
            state: State::Running,
            waiting: Vec::new(),
        };
        let waiter = thread::Builder::new().name(format!("wait-{index}"));
        let wait = move || {
            let status = child.wait();
            let _ = events.send(Event::Ended { index, status });
        };
        waiter.spawn(wait).map_err(failed)?;
        Ok(process)
    }

    fn tell(&self, signal: Signal) {
        if self.state != State::Ended {
            // Sending fails only if the process has already ended; its event is on the way.
            let _ = pidfd_send_signal(&self.handle, signal);
            if STOPS.contains(&signal) {
                // A paused process gets the signal when it goes on.
                let _ = pidfd_send_signal(&self.handle, Signal::CONT);
            }
        }
    }
}

fn open_handle(child: &Child) -> io::Result<OwnedFd> {
    let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
    Ok(pidfd_open(
        pid.ok_or(io::ErrorKind::NotFound)?,
        PidfdFlags::empty(),
    )?)
}

/// `chordite serve` for `node`. The process has its own process group, so that Ctrl-C reaches only
/// `dev`. It does not inherit our `CHORDITE_` variables, which would be the same for all nodes.
fn command(node: &PlannedNode) -> Result<Command, Failure> {
    let program = std::env::current_exe();
    let program = program.map_err(|error| {
        Failure::new(
            Exit::Bug,
            format!("cannot find the running program: {error}"),
        )
    })?;
    let log = File::create(&node.log).and_then(|_| File::options().append(true).open(&node.log));
    let log = log.and_then(|log| Ok((log.try_clone()?, log)));
    let (stdout, stderr) = log.map_err(|error| cannot_use(&node.log, &error))?;
    let mut command = Command::new(program);
    command
        .args([
            "serve",
            "--parent-pid",
            &std::process::id().to_string(),
            "-c",
        ])
        .arg(&node.ini)
        .stdin(Stdio::null())
        .stdout(stdout)
        .stderr(stderr)
        .process_group(0);
    for key in keys::KEYS {
        command.env_remove(key.variable());
    }
    Ok(command)
}

/// The exit code of a node that was stopped. A node that the signal itself has ended had not
/// installed its handler yet, which is no failure.
fn stop_exit(status: &io::Result<ExitStatus>) -> Exit {
    let is_stop = |signal| STOPS.iter().any(|stop| stop.as_raw() == signal);
    match status {
        Ok(status) if status.signal().is_some_and(is_stop) => Exit::Ok,
        Ok(status) => status.code().and_then(exit_of).unwrap_or(Exit::Bug),
        Err(_) => Exit::Bug,
    }
}

fn shown(status: &io::Result<ExitStatus>) -> String {
    status
        .as_ref()
        .map_or_else(ToString::to_string, ToString::to_string)
}

fn exit_of(code: i32) -> Option<Exit> {
    Exit::ALL
        .iter()
        .copied()
        .find(|exit| i32::from(exit.code()) == code)
}

/// The last lines of a node's log, for an error message.
fn last_lines(log: &std::path::Path) -> String {
    let text = input::tail(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    let last = &lines[lines.len().saturating_sub(LAST_LINES)..];
    let name = log.display();
    if last.is_empty() {
        return format!("; its log {name} is empty");
    }
    format!("; the end of its log {name}:\n  {}", last.join("\n  "))
}

/// The signals that stop a node: the first one lets it hand over, the second one does not.
const STOPS: [Signal; 2] = [Signal::TERM, Signal::QUIT];

const LAST_LINES: usize = 10;

/// Longer than a node needs to answer its clients and close its log.
const STOP_LIMIT: Duration = Duration::from_secs(20);
