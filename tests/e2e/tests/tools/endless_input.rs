//! Endless and huge input ends every program with an error that names the limit.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::Path;

use harness::binaries;
use harness::certs::Authority;
use harness::deadline::secs;
use harness::process::Process;
use harness::serve::Plan;

#[test]
fn input_over_a_limit_is_refused_under_a_memory_cap() {
    let plan = Plan::local("endless");
    plan.write(&Authority::create("endless"));
    let (huge, folder) = (plan.dir.join("huge"), plan.dir.join("in"));
    File::create(&huge).unwrap().set_len(2 << 30).unwrap();
    let programs = binaries::chordite().with_file_name("");
    for source in [Path::new("/dev/zero"), &huge] {
        fs::create_dir(&folder).unwrap();
        for name in "x x.toml key.pem cert.pem ca.pem summary.json result.json".split(' ') {
            symlink(source, folder.join(name)).unwrap();
        }
        for (line, limit) in LINES {
            let script = format!("ulimit -d 262144 && exec \"$BIN\"/{line} < in/x");
            let process = Process::start_with(Path::new("sh"), &["-c", &script], |command| {
                command
                    .current_dir(&plan.dir)
                    .env("BIN", &programs)
                    .env("NODE", plan.at(0));
            });
            let done = process.wait(secs(30));
            let said = done.stdout + &done.stderr;
            assert!(
                matches!(done.code, Some(1..=4)) && said.contains(limit),
                "{line}: {:?} {said}",
                done.code
            );
        }
        fs::remove_dir_all(&folder).unwrap();
    }
    fs::remove_file(huge).unwrap();
}

const LINES: &[(&str, &str)] = &[
    ("chordite serve -c in/x", "4 MiB"),
    ("chordite serve -c node.ini --set hostkey=in/x", "4 MiB"),
    ("chordite serve -c node.ini --set ca_cert=in/x", "4 MiB"),
    (
        "chordite ca issue in --ring r --advertise $NODE --out new",
        "4 MiB",
    ),
    ("chordite get k -a $NODE --identity in", "4 MiB"),
    ("chordite put k -a $NODE", "1048576 bytes"),
    ("chordite put k -a $NODE --file in/x", "1048576 bytes"),
    ("chordite shell -a $NODE", "2 MiB"),
    ("loadgen run --native $NODE --identity in", "4 MiB"),
    (
        "loadgen churn --fleet $NODE --identity . --script in/x",
        "4 MiB",
    ),
    ("loadgen report in", "1024 MiB"),
    ("loadgen compare in in", "1024 MiB"),
    ("bench run in/x.toml", "4 MiB"),
    ("bench report in", "1024 MiB"),
    ("sim replay", "1024 MiB"),
];
