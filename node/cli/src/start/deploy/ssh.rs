//! One connection to a host, through the system's `ssh`. It lasts for the whole run, so that the user
//! logs in once and the host stays locked against other runs.
//!
//! The remote command is a constant, and starts a shell as root. Everything else travels on standard
//! input, so no secret is in a command line and no shell interprets a name:
//!
//! 1. The remote command prints [`LOGGED_IN`]. All output before that belongs to the login, and is shown.
//! 2. This side sends `host.sh`, which replies when it has locked the host.
//! 3. A request is one line with an action and up to four words. The bytes of a file follow `receive`.
//! 4. A reply is the action's output, the byte [`END`], its exit code and a line end.
//!
//! Both sides send heartbeats, and give up a silent peer within a minute: this side sends empty lines,
//! and the host the byte [`HEARTBEAT`]. The keepalives of `ssh` are off in a shared connection, and
//! those of `sshd` by default.

mod client;

use std::env;
use std::fs::File;
use std::io;
use std::time::{Duration, Instant};

use files::exit::Exit;

use self::client::{Client, Event};
use crate::failure::Failure;
use crate::print;

/// The flags that concern all connections of a run.
#[derive(Clone, Copy)]
pub(in crate::start) struct Login<'a> {
    pub(in crate::start) user: Option<&'a str>,
    /// The longest wait for the last step of an interrupted run.
    pub(in crate::start) patience: Duration,
}

pub(in crate::start) struct Session {
    host: String,
    client: Client,
    /// The output that belongs to no reply yet.
    output: Vec<u8>,
    /// The standard error of `ssh` since the login.
    complaints: Vec<u8>,
    /// The longest time that an action may take.
    limit: Duration,
}

pub(super) struct Reply {
    pub(super) exit: Exit,
    pub(super) text: String,
}

impl Login<'_> {
    /// The destination of `ssh`.
    pub(super) fn at(&self, host: &str) -> String {
        self.user
            .map_or(host.to_owned(), |user| format!("{user}@{host}"))
    }
}

impl Session {
    /// Logs in, and locks the host. A login that fails has the exit code [`Exit::Network`].
    pub(in crate::start) fn open(host: &str, login: Login<'_>) -> Result<Self, Failure> {
        let destination = login.at(host);
        let client = Client::start(&destination, ROOT_SHELL).map_err(|error| {
            let why = format!("{host}: cannot run ssh: {error}");
            Failure::new(Exit::Bug, why).and(match error.kind() {
                io::ErrorKind::NotFound => "install OpenSSH's client",
                _ => "check `ulimit -n` and `ulimit -u`: each host takes three files and threads",
            })
        })?;
        let mut session = Self {
            host: host.to_owned(),
            client,
            output: Vec::new(),
            complaints: Vec::new(),
            limit: login.patience.saturating_add(ACTION_TIME),
        };
        session.log_in(&destination)?;
        session.lock(login.patience)?;
        Ok(session)
    }

    /// Waits for [`LOGGED_IN`]. A banner or a prompt is shown as soon as the login pauses.
    fn log_in(&mut self, destination: &str) -> Result<(), Failure> {
        // On a terminal, `ssh` may be waiting for the user to type a password.
        let has_terminal = File::open("/dev/tty").is_ok();
        let limit = self.client.connect_timeout + if has_terminal { TYPING } else { LOGIN_TIME };
        let (start, mut said, mut shown) = (Instant::now(), Vec::new(), 0);
        let is_late = loop {
            match self.client.next(PAUSE) {
                Some(Event::Output(bytes) | Event::Complaint(bytes)) => said.extend(bytes),
                Some(Event::End) => break false,
                None => shown += self.show(&said[shown..]),
            }
            let mut starts = said.windows(LOGGED_IN.len());
            if let Some(at) = starts.position(|it| it == LOGGED_IN) {
                self.show(&said[shown.min(at)..at]);
                self.complaints = said.split_off(at + LOGGED_IN.len());
                return Ok(());
            }
            if start.elapsed() > limit {
                break true;
            }
        };
        self.complaints = said;
        let said = self.explain(is_late.then_some(limit));
        let why = format!("{}: cannot log in: {said}", self.host);
        Err(Failure::new(Exit::Network, why).and(&format!(
            "make `ssh {destination} true` work, or name another user with --user"
        )))
    }

    /// Shows words of the login, and returns their length.
    fn show(&self, said: &[u8]) -> usize {
        let text = String::from_utf8_lossy(said);
        for line in text.lines().filter(|it| !it.trim().is_empty()) {
            eprintln!("{}: {}", self.host, print::harmless(line));
        }
        said.len()
    }

    fn lock(&mut self, patience: Duration) -> Result<(), Failure> {
        let host = self.host.clone();
        let (holder, seconds) = (word(&holder()), patience.as_secs().min(u32::MAX.into()));
        let script = format!("holder='{holder}' patience={seconds}\n{SCRIPT}");
        self.client.send(script.into_bytes());
        let mut tell_wait = |line: &str| {
            if line.starts_with("waiting for the last step") {
                eprintln!("{host}: {}", print::harmless(line));
            }
        };
        let reply = self.reply(self.limit, &mut tell_wait).map_err(|said| {
            Failure::new(Exit::Network, format!("{host}: cannot become root: {said}"))
                .and("log in as root or as a user for whom sudo needs no password (--user)")
        })?;
        let why = reply.text.lines().last().unwrap_or_default();
        match reply.exit {
            Exit::Ok => Ok(()),
            exit => Err(Failure::new(exit, format!("{host}: {why}"))),
        }
    }

    /// Runs an action of `host.sh`. Only a lost connection is an error.
    pub(super) fn ask(&mut self, words: &[&str]) -> Result<Reply, Failure> {
        self.request(words, &[], self.limit, &mut |_| {})
    }

    /// Runs an action that has a time limit of its own, and shows its output meanwhile.
    pub(super) fn watch(&mut self, words: &[&str]) -> Result<Reply, Failure> {
        let host = self.host.clone();
        // The step goes on even if standard output is closed.
        let mut show = |line: &str| drop(print::text(&format!("{host}:   {line}\n")));
        self.request(words, &[], Duration::MAX, &mut show)
    }

    /// Stores a file of a `bundle` or a `package` on the host, until the connection ends.
    pub(super) fn send(&mut self, kind: &str, name: &str, bytes: &[u8]) -> Result<(), Failure> {
        let words = ["receive", kind, name, &bytes.len().to_string()];
        // A slow network may take long, and the host ends a copy that stands still.
        let reply = self.request(&words, bytes, Duration::MAX, &mut |_| {})?;
        let stored = reply.or_fail(&self.host, &format!("cannot store the {kind}"));
        stored
            .map(drop)
            .map_err(|it| it.and("free space in /run and /usr/local/lib"))
    }

    fn request(
        &mut self,
        words: &[&str],
        file: &[u8],
        limit: Duration,
        show: &mut dyn FnMut(&str),
    ) -> Result<Reply, Failure> {
        let is_word = |it: &&str| !it.is_empty() && it.bytes().all(|it| it.is_ascii_graphic());
        assert!(words.len() <= 5 && words.iter().all(is_word), "{words:?}");
        let line = words.join(" ") + "\n";
        // In one piece, so that no heartbeat gets into the file.
        self.client.send([line.as_bytes(), file].concat());
        self.reply(limit, show).map_err(|said| {
            let why = format!("{}: the connection is lost: {said}", self.host);
            Failure::new(Exit::Network, why).and("check the host and the network")
        })
    }

    /// Reads one reply. The error explains why the connection has ended.
    fn reply(&mut self, limit: Duration, show: &mut dyn FnMut(&str)) -> Result<Reply, String> {
        let (start, mut text) = (Instant::now(), String::new());
        loop {
            while let Some(end) = self.output.iter().position(|it| *it == b'\n') {
                let line = Vec::from_iter(self.output.drain(..=end));
                let line = String::from_utf8_lossy(&line);
                if let Some((rest, code)) = line.rsplit_once(END)
                    && let Ok(code) = code.trim().parse::<u8>()
                {
                    let exit = Exit::ALL.iter().find(|it| it.code() == code);
                    return Ok(Reply {
                        exit: exit.copied().unwrap_or(Exit::Bug),
                        text: (text + rest).trim().to_owned(),
                    });
                }
                show(line.trim_end());
                text += &line;
            }
            match self.client.next(SILENCE_MAX) {
                Some(Event::Output(bytes)) => {
                    let output = bytes.into_iter().filter(|it| *it != HEARTBEAT);
                    self.output.extend(output);
                }
                Some(Event::Complaint(bytes)) => self.complaints.extend(bytes),
                Some(Event::End) => return Err(self.explain(None)),
                None => return Err(self.explain(Some(SILENCE_MAX))),
            }
            if start.elapsed() > limit {
                return Err(self.explain(Some(limit)));
            }
        }
    }

    /// Closes a connection that has ended, or has not answered within `limit`, and tells why.
    fn explain(&mut self, limit: Option<Duration>) -> String {
        let patience = limit.map_or(CLOSING_TIME, |_| Duration::ZERO);
        let (status, last) = self.client.close(patience);
        self.complaints.extend(last);
        let said = String::from_utf8_lossy(&self.complaints);
        let late = limit.map(|it| format!("timed out after {} s", it.as_secs()));
        match (said.trim(), late, status) {
            ("", Some(late), _) => late,
            ("", None, Some(status)) => format!("ssh has ended with {status}"),
            ("", None, None) => "ssh has closed its output".into(),
            (said, Some(late), _) => format!("{late}, and its last words were: {said}"),
            (said, None, _) => said.into(),
        }
    }
}

impl Drop for Session {
    /// Waits until the host has removed the received files and its lock.
    fn drop(&mut self) {
        self.client.close(CLOSING_TIME);
    }
}

impl Reply {
    /// The output of an action that has succeeded. Otherwise the output is the cause of the failure.
    pub(super) fn or_fail(self, host: &str, what: &str) -> Result<String, Failure> {
        match self.exit {
            Exit::Ok => Ok(self.text),
            exit => {
                // `chordite install` also lists the checks that have passed.
                let cause = self.text.lines().filter(|it| !it.starts_with("ok  "));
                let cause = Vec::from_iter(cause.map(|it| it.trim_start_matches("chordite: ")));
                let why = format!("{host}: {what}: {}", cause.join("\n"));
                Err(Failure::new(exit, why))
            }
        }
    }
}

/// Any text as a word of a request, which `printf %b` turns back.
pub(super) fn word(text: &str) -> String {
    text.bytes().map(|it| format!("\\0{it:03o}")).collect()
}

/// The user and the machine of this run.
pub(super) fn operator() -> String {
    let user = env::var("USER").or_else(|_| env::var("LOGNAME"));
    let user = user.unwrap_or_else(|_| rustix::process::getuid().as_raw().to_string());
    let system = rustix::system::uname();
    format!("{user}@{}", system.nodename().to_string_lossy())
}

fn holder() -> String {
    format!("{}, process {}", operator(), std::process::id())
}

const SCRIPT: &str = include_str!("host.sh");
const END: char = '\u{1e}';
const HEARTBEAT: u8 = 0x1f;

/// Every login shell passes this text to `sh` unchanged.
const ROOT_SHELL: &str =
    r#"sh -c 'echo chordite:logged-in; [ "$(id -u)" = 0 ] && exec sh; exec sudo -n sh'"#;
const LOGGED_IN: &[u8] = b"chordite:logged-in\n";

/// The time for a login after the connection is made, without and with a user at a terminal.
const LOGIN_TIME: Duration = Duration::from_secs(30);
const TYPING: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_secs(1);
/// The host sends a heartbeat every 25 s.
const SILENCE_MAX: Duration = Duration::from_secs(55);
/// An action may take so much longer than `--wait`, because a start reads the whole log.
const ACTION_TIME: Duration = Duration::from_secs(600);
const CLOSING_TIME: Duration = Duration::from_secs(10);
