//! Runs shell commands, such as those of the manual, on hosts with networks of their own.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::deadline::{self, secs};
use harness::namespace::Switch;
use harness::process::{Finished, Process};
use harness::{binaries, workdir};

/// Simulated hosts, each with a network namespace and a home folder.
pub(crate) struct Hosts {
    pub(crate) switch: Switch,
    pub(crate) dir: PathBuf,
    path: String,
}

impl Hosts {
    pub(crate) fn new(name: &str, count: usize) -> Self {
        let dir = workdir::create(name);
        let programs = dir.join("programs");
        fs::create_dir(&programs).expect("the work folder is writable");
        // These hosts have no ssh: a script called `scp` copies between their home folders.
        let scp = programs.join("scp");
        fs::write(
            &scp,
            SCP.replace("HOSTS", &dir.join("hosts").display().to_string()),
        )
        .expect("a file");
        fs::set_permissions(&scp, fs::Permissions::from_mode(0o755)).expect("a mode");
        let chordite = binaries::chordite();
        let chordite = chordite.parent().expect("a folder").display();
        let rest = std::env::var("PATH").unwrap_or_default();
        let hosts = Self {
            switch: Switch::create(count),
            path: format!("{}:{chordite}:{rest}", programs.display()),
            dir,
        };
        for host in 0..count {
            fs::create_dir_all(hosts.home(host)).expect("the work folder is writable");
        }
        hosts
    }

    pub(crate) fn home(&self, host: usize) -> PathBuf {
        self.dir.join("hosts").join(self.switch.address(host))
    }

    /// Runs commands on a host and waits until they have ended. All of them have to succeed.
    pub(crate) fn run(&self, host: usize, folder: &Path, commands: &str) -> Finished {
        let ended = self.shell(host, folder, commands).wait(secs(600));
        let Finished { stdout, stderr, .. } = &ended;
        assert_eq!(ended.code, Some(0), "{commands}\n{stdout}{stderr}");
        ended
    }

    /// Like `run`, on the first host and in the shared folder. Returns the standard output. In the
    /// commands, `fails CODE WORDS COMMAND…` expects a failure, and `same A B` equal texts.
    pub(crate) fn sh(&self, commands: &str) -> String {
        self.run(0, &self.dir, &format!("{CHECKS}\n{commands}"))
            .stdout
    }

    /// Runs commands again and again until they succeed.
    pub(crate) fn until(&self, commands: &str) {
        let ended = deadline::slowly(secs(60), || {
            (self.shell(0, &self.dir, commands).wait(secs(60)).code == Some(0)).then_some(())
        });
        assert!(ended.is_some(), "these commands never succeed: {commands}");
    }

    /// Starts the node of a bundle, with its data in the host's home folder.
    pub(crate) fn serve(&self, host: usize, bundle: &str) -> Process {
        self.start(host, &format!("chordite serve --shards 1 --set data_dir=data -c ../../chordite-ring/{bundle}/node.ini"))
    }

    /// Starts a command in a host's home folder. It runs until it is stopped.
    pub(crate) fn start(&self, host: usize, commands: &str) -> Process {
        self.shell(host, &self.home(host), &format!("exec {}", commands.trim()))
    }

    pub(crate) fn shell(&self, host: usize, folder: &Path, commands: &str) -> Process {
        let name = self.switch.name(host);
        let args = ["netns", "exec", &name, "sh", "-ec", commands];
        Process::start_with(Path::new("ip"), &args, |command: &mut Command| {
            command.current_dir(folder).env("PATH", &self.path);
        })
    }

    pub(crate) fn wait_ready(&self) {
        let whole = "3 hosts with 96 virtual nodes, the invariant holds, the ring is ideal";
        let ready = deadline::slowly(secs(60), || {
            let check = self
                .shell(0, &self.dir, "chordite ring --check")
                .wait(secs(20));
            check.stdout.contains(whole).then_some(())
        });
        ready.expect("the ring is ready");
    }
}

/// The blocks of commands below a heading, up to the next heading.
pub(crate) fn blocks(text: &str, heading: &str) -> Vec<String> {
    let start = text.find(&format!("\n{heading}\n")).expect(heading);
    let chapter = &text[start + 1 + heading.len()..];
    let ends = ["\n## ", "\n### "].map(|next| chapter.find(next).unwrap_or(chapter.len()));
    let chapter = &chapter[..ends[0].min(ends[1])];
    let blocks = chapter.split("```sh\n").skip(1);
    let blocks = blocks.map(|block| block.split("```").next().unwrap_or_default());
    blocks.map(str::to_owned).collect()
}

pub(crate) fn document(path: &str) -> String {
    let path = binaries::workspace_dir().join(path);
    fs::read_to_string(path).expect("text")
}

/// `scp [-r] FROM… USER@HOST:TO`, with TO below the user's home.
const SCP: &str = r#"#!/bin/sh
set -e
for to; do :; done
host=${to#*@}
to=HOSTS/${host%%:*}/${host#*:}
while [ $# -gt 1 ]; do
  [ "$1" = -r ] || cp -r "$1" "$to"
  shift
done
"#;

const CHECKS: &str = r#"
same() { [ "$1" = "$2" ] || { echo "not the same: '$1' and '$2'"; exit 1; }; }
fails() {
  wanted=$1 words=$2 code=0; shift 2
  said=$("$@" 2>&1) || code=$?
  case "$code $said" in "$wanted "*"$words"*) ;; *) echo "$*: exit $code: $said"; exit 1;; esac
}"#;
