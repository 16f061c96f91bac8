//! One connection to a host, through the system's `ssh`. It lasts for the whole run, so that the user
//! logs in once and the host stays locked against other runs.
//!
//! The remote command is a constant, and starts a shell as root. Everything else travels on standard
//! input, so no secret is in a command line and no shell interprets a name:
//!
//! 1. This side sends `host.sh`, which replies when it has locked the host.
//! 2. A request is one line with an action and up to four words. The bytes of a file follow `receive`.
//! 3. A reply is the action's output, the byte [`END`], its exit code and a line end.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Seek as _, Write as _};
use std::process::{Child, ChildStdout, Command, Stdio};

use files::exit::Exit;

use crate::failure::Failure;
use crate::print;

pub(super) struct Session {
    host: String,
    ssh: Child,
    replies: BufReader<ChildStdout>,
    /// The standard error of `ssh`. A pipe could fill up, or stay open in a shared connection.
    complaints: File,
}

pub(super) struct Reply {
    pub(super) exit: Exit,
    pub(super) text: String,
}

impl Session {
    pub(super) fn open(host: &str, user: Option<&str>) -> Result<Self, Failure> {
        let mut session = Self::start(host, user).map_err(|error| {
            let why = format!("{host}: cannot run ssh: {error}");
            Failure::new(Exit::Network, why).and(match error.kind() {
                io::ErrorKind::NotFound => "install OpenSSH's client",
                _ => "check `ulimit -n`, because each host takes three files",
            })
        })?;
        // The host's login scripts may print lines of their own.
        let mut tell_wait = |line: &str| {
            if line.starts_with("waiting for the last step") {
                eprintln!("{host}: {}", print::harmless(line));
            }
        };
        let greeting = session.exchange(&mut SCRIPT.as_bytes(), &mut tell_wait);
        match greeting.map(|it| it.exit) {
            Ok(Exit::Ok) => Ok(session),
            Ok(Exit::Bug) => Err(Failure::new(
                Exit::Bug,
                format!("{host}: it has no flock: install util-linux"),
            )),
            Ok(_) => Err(Failure::usage(format!(
                "{host}: another `chordite deploy` is at work there; wait until it has ended. If its \
                 machine is gone, end its ssh session on this host"
            ))),
            Err(_) => Err(session.refusal(user)),
        }
    }

    fn start(host: &str, user: Option<&str>) -> io::Result<Self> {
        let complaints = tempfile::tempfile()?;
        let mut ssh = Command::new("ssh")
            .args(OPTIONS)
            .arg(user.map_or(host.to_owned(), |user| format!("{user}@{host}")))
            .arg(ROOT_SHELL)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(complaints.try_clone()?)
            .spawn()?;
        Ok(Self {
            host: host.to_owned(),
            replies: BufReader::new(ssh.stdout.take().expect("the output is piped")),
            ssh,
            complaints,
        })
    }

    /// Runs an action of `host.sh`. Only a lost connection is an error.
    pub(super) fn ask(&mut self, words: &[&str]) -> Result<Reply, Failure> {
        self.request(words, &mut io::empty(), &mut |_| {})
    }

    /// Like [`Self::ask`], and shows the action's output while it runs.
    pub(super) fn watch(&mut self, words: &[&str]) -> Result<Reply, Failure> {
        let host = self.host.clone();
        // The step goes on even if standard output is closed.
        let mut show = |line: &str| drop(print::text(&format!("{host}:   {line}\n")));
        self.request(words, &mut io::empty(), &mut show)
    }

    /// Stores a file of a `bundle` or a `package` on the host, until the connection ends.
    pub(super) fn send(&mut self, kind: &str, name: &str, mut bytes: &[u8]) -> Result<(), Failure> {
        let words = ["receive", kind, name, &bytes.len().to_string()];
        let reply = self.request(&words, &mut bytes, &mut |_| {})?;
        let stored = reply.or_fail(&self.host, &format!("cannot store the {kind}"));
        stored
            .map(drop)
            .map_err(|it| it.and("free space in /run and /usr/local/lib"))
    }

    fn request(
        &mut self,
        words: &[&str],
        file: &mut dyn Read,
        show: &mut dyn FnMut(&str),
    ) -> Result<Reply, Failure> {
        let is_word = |it: &&str| !it.is_empty() && it.bytes().all(|it| it.is_ascii_graphic());
        assert!(words.len() <= 5 && words.iter().all(is_word), "{words:?}");
        let line = words.join(" ") + "\n";
        let reply = self.exchange(&mut line.as_bytes().chain(file), show);
        reply.map_err(|_| {
            let said = self.close();
            let why = format!("{}: the connection is lost: {said}", self.host);
            Failure::new(Exit::Network, why).and("check the host and the network")
        })
    }

    fn exchange(&mut self, sent: &mut dyn Read, show: &mut dyn FnMut(&str)) -> io::Result<Reply> {
        let requests = self.ssh.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        io::copy(sent, requests)?;
        requests.flush()?;
        let (mut text, mut line) = (String::new(), Vec::new());
        while self.replies.read_until(b'\n', &mut line)? > 0 {
            let said = String::from_utf8_lossy(&line);
            if let Some((rest, code)) = said.rsplit_once(END)
                && let Ok(code) = code.trim().parse::<u8>()
            {
                let exit = Exit::ALL.iter().find(|it| it.code() == code);
                return Ok(Reply {
                    exit: exit.copied().unwrap_or(Exit::Bug),
                    text: (text + rest).trim().to_owned(),
                });
            }
            show(said.trim_end());
            text += &said;
            line.clear();
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }

    /// Explains a connection that has ended before its first reply.
    fn refusal(&mut self, user: Option<&str>) -> Failure {
        let said = self.close();
        let host = &self.host;
        let login = user.map_or(host.clone(), |user| format!("{user}@{host}"));
        let remedy = if self
            .ssh
            .wait()
            .is_ok_and(|it| it.code() == Some(SSH_FAILED))
        {
            format!("make `ssh {login}` work, or name another user with --user")
        } else {
            "log in as root or as a user for whom sudo needs no password (--user)".into()
        };
        Failure::new(Exit::Network, format!("{host}: cannot log in: {said}")).and(&remedy)
    }

    /// Waits until the host has removed the received files and its lock. Returns the complaints of `ssh`.
    fn close(&mut self) -> String {
        drop(self.ssh.stdin.take());
        let ended = self.ssh.wait();
        let mut said = Vec::new();
        // Without the complaints, the exit status is the best explanation.
        let _ = self
            .complaints
            .rewind()
            .and_then(|()| self.complaints.read_to_end(&mut said));
        match String::from_utf8_lossy(&said).trim() {
            "" => ended.map_or_else(|it| it.to_string(), |it| format!("ssh has ended with {it}")),
            said => said.to_owned(),
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.close();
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

const SCRIPT: &str = include_str!("host.sh");
const END: char = '\u{1e}';
const SSH_FAILED: i32 = 255;

/// Every login shell passes this text to `sh` unchanged.
const ROOT_SHELL: &str = r#"sh -c '[ "$(id -u)" = 0 ] && exec sh; exec sudo -n sh'"#;

/// A terminal would change the bytes of files, and a silent host must not hold up the run for ever.
/// No option concerns keys or logins: those are the user's.
const OPTIONS: [&str; 6] = [
    "-T",
    "-o",
    "ConnectTimeout=20",
    "-o",
    "ServerAliveInterval=15",
    "--",
];
