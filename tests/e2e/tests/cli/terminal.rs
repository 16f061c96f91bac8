//! The bytes of users on a terminal and in a pipe.

use std::fs;

use harness::builder::RingBuilder;
use harness::{binaries, skip};

use crate::redis::{connect, run};

/// Regression: a stored value could clear the screen of its reader.
#[test]
fn escape_sequences_are_quoted_on_a_terminal_and_unchanged_in_a_pipe() {
    if skip::find("script").is_none() {
        return;
    }
    let node = RingBuilder::new(1)
        .set(&["cross_slot_multi=split"])
        .single();
    let (raw, quoted) = ("\x1b[2J\u{9b}\rx", r#""\x1b[2J\xc2\x9b\rx""#);
    let escaped = r"\u001b[2J\u009b";
    let values = format!("MSET k {raw} {raw} v text grün\tund\nblau");
    assert_eq!(run(&mut connect(node.plan.resp()), &values), "OK");
    fs::write(node.plan.dir.join("lines"), raw).unwrap();
    let (dir, program) = (node.plan.dir.display(), binaries::chordite());
    for (command, on_terminal, in_pipe) in [
        ("get k", quoted, raw),
        ("shell", quoted, raw),
        ("get text", "grün\tund\r\nblau", "grün\tund\nblau"),
        ("get k --json", escaped, "\u{9b}"),
        ("keys", quoted, quoted),
        ("keys --json", escaped, "\u{9b}"),
        ("load --print lines", escaped, raw),
        ("shell < lines 2>&1", escaped, "unknown command"),
    ] {
        let line = format!(
            "cd {dir}; echo get k | {} {command} -a {}",
            program.display(),
            node.plan.admin()
        );
        let shown = skip::program("script", &["-qc", &line, "/dev/null"])
            .unwrap()
            .stdout;
        assert!(
            shown.contains(on_terminal) && !shown.contains(['\x1b', '\u{9b}']),
            "{command}: {shown:?}"
        );
        let piped = skip::program("sh", &["-c", &line]).unwrap().stdout;
        assert!(piped.contains(in_pipe), "{command}: {piped:?}");
    }
}
