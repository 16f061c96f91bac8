//! The live view `chordite top` in a real terminal, whose screen a terminal emulator reads.

use std::fs;
use std::io::{PipeWriter, Write as _, pipe};
use std::num::NonZero;
use std::path::PathBuf;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::process::{self, Process};
use harness::ring::Ring;
use harness::{binaries, workdir};
use rustix::process::Signal;

/// A terminal of 24 lines with 80 columns, in which `chordite top` runs.
struct Terminal {
    script: Process,
    keys: PipeWriter,
    pid: PathBuf,
}

impl Terminal {
    /// Before and after the command, the shell prints the settings of the terminal.
    fn start(admin: &str) -> Option<Self> {
        let script = harness::skip::find("script")?;
        let pid = workdir::create("top").join("pid");
        let line = format!(
            "stty rows 24 cols 80; stty -g; sh -c 'echo $$ > {}; exec {} top {admin}'; \
             code=$?; stty -g; exit $code",
            pid.display(),
            binaries::chordite().display(),
        );
        let (input, keys) = pipe().expect("a pipe");
        let args = ["-q", "-e", "-f", "-c", &line, "/dev/null"];
        let script = Process::start_with(&script, &args, |command| {
            command.stdin(input).env("TERM", "xterm-256color");
        });
        Some(Self { script, keys, pid })
    }

    /// The text on the screen.
    fn screen(&self) -> String {
        let [lines, columns] = [24, 80].map(|size| NonZero::new(size).expect("not 0"));
        let mut emulator = vt100::Parser::new(lines, columns, 0);
        emulator.process(self.script.stdout().as_bytes());
        emulator.screen().contents()
    }

    fn wait_for(&self, wanted: &[&str]) {
        let found = deadline::within(secs(20), || {
            let screen = self.screen();
            wanted.iter().all(|it| screen.contains(it)).then_some(())
        });
        assert!(found.is_some(), "no {wanted:?} in:\n{}", self.screen());
    }

    /// Waits for the end of the command, and checks that the shell has its terminal again.
    fn expect_end(self) {
        let finished = self.script.wait(secs(10));
        assert_eq!(finished.code, Some(0), "{}", finished.stdout);
        let (before, shown) = finished
            .stdout
            .split_once("\u{1b}[?1049h")
            .expect("a screen");
        let (shown, after) = shown
            .split_once("\u{1b}[?1049l")
            .expect("the screen was left");
        assert!(
            shown.contains("\u{1b}[?25l") && after.contains("\u{1b}[?25h"),
            "{after:?}"
        );
        let settings = after
            .rsplit_once("\u{1b}[?25h")
            .map_or("", |(_, text)| text);
        assert_eq!(before.trim(), settings.trim());
    }
}

#[test]
fn the_live_view_follows_a_node_and_gives_the_terminal_back() {
    let node = RingBuilder::new(1)
        .named("live")
        .set(&["zone = rack-7"])
        .single();
    let (name, admin) = (node.plan.name().to_string(), node.plan.admin().to_string());
    let Some(mut terminal) = Terminal::start(&admin) else {
        return;
    };
    terminal.wait_for(&[
        &name,
        "ring live  1 host  ideal",
        "records 0 ",
        "100.0 %",
        "rack-7",
    ]);
    for index in 0..12 {
        node.client()
            .write(&harness::dht::key(&format!("key {index}")), b"value");
    }
    terminal.wait_for(&["records 12 ", "write"]);

    node.end(Signal::KILL);
    terminal.wait_for(&["no answer, figures are ", "records 12 "]);
    terminal.keys.write_all(b"q").expect("a key");
    terminal.expect_end();
}

/// Needs a ring of three without records.
pub(super) fn other_nodes_show_their_own_figures_and_a_signal_ends_the_view(ring: &Ring) {
    let Some(terminal) = Terminal::start(&ring.nodes[1].admin.to_string()) else {
        return;
    };
    terminal.wait_for(&["3 hosts"]);
    let rows = || {
        let screen = terminal.screen();
        let has_row = |name: &str| {
            let mut lines = screen.lines().skip(2);
            lines.any(|line| line.starts_with(name) && line.contains("ready       0 "))
        };
        ring.nodes.iter().all(|node| has_row(node.p2p.as_str()))
    };
    deadline::until("all nodes show their records", secs(20), || {
        rows().then_some(())
    });
    let pid = fs::read_to_string(&terminal.pid).expect("a file");
    process::signal(pid.trim().parse().expect("a number"), Signal::TERM);
    terminal.expect_end();
}

#[test]
fn the_command_line_changes_values_and_looks_up_keys() {
    let node = RingBuilder::new(1).single();
    let Some(mut terminal) = Terminal::start(&node.plan.admin().to_string()) else {
        return;
    };
    terminal.wait_for(&["records 0 "]);
    for (line, shown) in [
        (":put fruit a quince", "records 1 "),
        ("lookup fruit", "owner        127.0.0.1"),
        ("get fruit", "a quince"),
        ("del fruit\rget fruit", "absent"),
        ("peel fruit", "unknown command"),
    ] {
        write!(terminal.keys, "{line}\r").expect("keys");
        terminal.wait_for(&[shown]);
    }
    terminal.keys.write_all(b"quit\r").expect("keys");
    terminal.expect_end();
}

#[test]
fn without_a_terminal_the_live_view_names_another_command() {
    let finished = Process::finish(&binaries::chordite(), &["top"], secs(10));
    assert_eq!(finished.code, Some(2));
    assert!(
        finished.stderr.contains("`chordite status`"),
        "{}",
        finished.stderr
    );
}
