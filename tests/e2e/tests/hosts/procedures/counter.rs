//! A client that raises and reads counters through all hosts of a ring, and ends at a wrong value.

use std::fs;

use harness::deadline::{self, secs};
use harness::process::Process;
use harness::rounds::sweep;

use crate::hosts::shells::Hosts;

#[derive(Default)]
pub(in crate::hosts) struct Counter {
    client: Option<Process>,
    /// The latest URL that a command has printed.
    pub(in crate::hosts) url: String,
    orders: usize,
}

impl Counter {
    /// Runs commands, and returns their output. The client learns which host `deploy` is changing.
    /// `answering WORD COMMAND…` runs a command at a terminal, and gives that answer to its questions.
    pub(in crate::hosts) fn run(&mut self, hosts: &Hosts, commands: &str) -> String {
        let said = hosts.sh(&format!("{TELL_PROGRESS}\n{commands}"));
        let mut words = said.split_whitespace().rev();
        if let Some(url) = words.find(|it| it.starts_with("rediss://") && it.contains(":7301?")) {
            self.url = with_password(hosts, url);
        }
        said
    }

    /// Gives the client the present URL and these hosts. Without hosts it pauses.
    pub(in crate::hosts) fn direct(&mut self, hosts: &Hosts, members: &[String]) {
        self.orders += 1;
        let order = format!("{} {} {}", self.orders, self.url, members.join(" "));
        hosts.sh(&format!(
            "touch progress; echo '{order}' > next; mv next order"
        ));
        self.client.get_or_insert_with(|| {
            let script = hosts.dir.join("count.py");
            fs::write(script, include_str!("count.py")).expect("the work folder is writable");
            let pause_s = sweep("0.7", "0.1");
            let command = format!("exec /usr/bin/python3 count.py {pause_s}");
            hosts.shell(0, &hosts.dir, &command)
        });
    }

    /// Waits for a pass of the client that began after the latest order, and had no error.
    pub(in crate::hosts) fn wait_served(&mut self) {
        let client = self.client.as_mut().expect("it has an order");
        let line = format!("served {}\n", self.orders);
        deadline::until(&format!("the client has {line}"), secs(180), || {
            assert!(client.status().is_none(), "{}", client.stderr());
            client.stdout().contains(&line).then_some(())
        });
    }

    pub(in crate::hosts) fn log(&self) -> String {
        self.client.iter().map(Process::stdout).collect()
    }

    /// The errors so far at the hosts that `deploy` was not changing.
    pub(in crate::hosts) fn bystanders_errors(&self) -> Vec<String> {
        let log = self.log();
        let errors = log.lines().filter(|it| it.starts_with("bystander"));
        errors.map(str::to_owned).collect()
    }
}

/// A printed URL with the present password in its place.
pub(in crate::hosts) fn with_password(hosts: &Hosts, url: &str) -> String {
    let password = fs::read_to_string(hosts.dir.join("chordite-ring/password"));
    url.replace("PASSWORD", password.expect("a password").trim())
}

const TELL_PROGRESS: &str = r#"
answering() {
  word=$1; shift
  yes $word | head -n 9 | script --quiet --return --flush --echo never --command "$*" /dev/null
}
chordite() {
  [ "$1" = deploy ] || { command chordite "$@"; return; }
  status=$(mktemp -p .)
  { code=0; ${at_terminal:-command} chordite "$@" || code=$?; echo $code > $status; } | tee -a progress
  echo '[ended]' >> progress
  return $(cat $status; rm $status)
}"#;
