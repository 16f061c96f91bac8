//! The system's `ssh` as a child process. Threads serve its pipes, so that every wait can end.

use std::io::{self, Read, Write};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

pub(super) struct Client {
    ssh: Child,
    input: Option<Sender<Vec<u8>>>,
    events: Receiver<Event>,
    /// The time that `ssh` may take to reach the host.
    pub(super) connect_timeout: Duration,
}

pub(super) enum Event {
    Output(Vec<u8>),
    /// Bytes of standard error.
    Complaint(Vec<u8>),
    /// The end of standard output.
    End,
}

impl Client {
    pub(super) fn start(login: &str, command: &str) -> io::Result<Self> {
        let configured = configured_timeout(login)?;
        let connect_timeout = configured.unwrap_or(CONNECT_TIMEOUT);
        let mut ssh = Command::new("ssh")
            .args(OPTIONS)
            .arg("-o")
            .arg(format!("ConnectTimeout={}", connect_timeout.as_secs()))
            .args(["--", login, command])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let (Some(stdin), Some(stdout), Some(stderr)) =
            (ssh.stdin.take(), ssh.stdout.take(), ssh.stderr.take())
        else {
            unreachable!("all three are piped");
        };
        let ((input, queued), (sender, events)) = (mpsc::channel(), mpsc::channel());
        let complaints = sender.clone();
        thread::Builder::new().spawn(move || feed(&queued, stdin))?;
        thread::Builder::new().spawn(move || drain(stderr, &complaints, Event::Complaint))?;
        thread::Builder::new().spawn(move || {
            drain(stdout, &sender, Event::Output);
            drop(sender.send(Event::End));
        })?;
        Ok(Self {
            ssh,
            input: Some(input),
            events,
            connect_timeout,
        })
    }

    /// Queues bytes for the host. A lost connection shows in the next events.
    pub(super) fn send(&self, bytes: Vec<u8>) {
        drop(self.input.as_ref().map(|it| it.send(bytes)));
    }

    /// The next event, unless the host is silent for so long.
    pub(super) fn next(&self, limit: Duration) -> Option<Event> {
        match self.events.recv_timeout(limit) {
            Ok(event) => Some(event),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => Some(Event::End),
        }
    }

    /// Ends the input, and gives the host time to tidy up. Returns the exit status unless `ssh` had to
    /// be killed, and its last complaints.
    pub(super) fn close(&mut self, patience: Duration) -> (Option<ExitStatus>, Vec<u8>) {
        self.input = None;
        let start = Instant::now();
        let mut status = self.ssh.try_wait();
        while matches!(status, Ok(None)) && start.elapsed() < patience {
            thread::sleep(POLL_INTERVAL);
            status = self.ssh.try_wait();
        }
        drop(self.ssh.kill().and_then(|()| self.ssh.wait()));
        // A shared connection or a jump host's `ssh` may keep the pipes open.
        let mut complaints = Vec::new();
        while let Ok(event) = self.events.recv_timeout(LAST_WORDS) {
            if let Event::Complaint(bytes) = event {
                complaints.extend(bytes);
            }
        }
        (status.ok().flatten(), complaints)
    }
}

/// The `ConnectTimeout` of the user's configuration, which an option would override.
fn configured_timeout(login: &str) -> io::Result<Option<Duration>> {
    let settings = Command::new("ssh").args(["-G", "--", login]).output()?;
    let settings = String::from_utf8_lossy(&settings.stdout);
    let seconds = settings
        .lines()
        .find_map(|it| it.strip_prefix("connecttimeout ")?.parse().ok());
    Ok(seconds.filter(|it| *it > 0).map(Duration::from_secs))
}

/// Writes the queued bytes. After the first ones, it fills each pause with an empty line as a heartbeat.
fn feed(queued: &Receiver<Vec<u8>>, mut pipe: impl Write) {
    let mut next = queued.recv().ok();
    while next.is_some_and(|bytes| pipe.write_all(&bytes).is_ok()) {
        next = match queued.recv_timeout(HEARTBEAT_INTERVAL) {
            Ok(bytes) => Some(bytes),
            Err(RecvTimeoutError::Timeout) => Some(b"\n".into()),
            Err(RecvTimeoutError::Disconnected) => None,
        };
    }
}

fn drain(mut pipe: impl Read, events: &Sender<Event>, event: fn(Vec<u8>) -> Event) {
    let mut buffer = [0; 8192];
    while let Ok(count @ 1..) = pipe.read(&mut buffer) {
        drop(events.send(event(buffer[..count].to_vec())));
    }
}

/// No option concerns keys or logins: those are the user's. A terminal would change the bytes of files.
/// The user's shared connection is used, but a new one would make its later users hold up this `ssh`.
/// The user's own command and forwardings are meant for other sessions.
const OPTIONS: [&str; 7] = [
    "-T",
    "-o",
    "ControlMaster=no",
    "-o",
    "RemoteCommand=none",
    "-o",
    "ClearAllForwardings=yes",
];

const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// `relay` in `host.sh` gives up the lock after 25 s without a byte.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const LAST_WORDS: Duration = Duration::from_millis(300);
