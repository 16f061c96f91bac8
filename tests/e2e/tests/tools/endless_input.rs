//! Endless and huge input ends every program with an error that names the limit.

use std::fs::{self, File};
use std::ops::RangeInclusive;
use std::os::unix::fs::symlink;
use std::path::Path;

use harness::binaries;
use harness::certs::Authority;
use harness::deadline::secs;
use harness::process::Process;
use harness::rounds::sweep;
use harness::serve::Plan;

#[test]
fn input_over_a_limit_is_refused_under_a_memory_cap() {
    let plan = Plan::local("endless");
    plan.write(&Authority::create("endless"));
    let (huge, folder) = (plan.dir.join("huge"), plan.dir.join("in"));
    File::create(&huge).unwrap().set_len(2 << 30).unwrap();
    for source in [Path::new("/dev/zero"), &huge] {
        fs::create_dir(&folder).unwrap();
        for name in "x x.toml key.pem cert.pem ca.pem summary.json result.json".split(' ') {
            symlink(source, folder.join(name)).unwrap();
        }
        for (line, limit) in LINES {
            assert_refused(&plan, &format!("{line} < in/x"), limit, 1..=4);
        }
        fs::remove_dir_all(&folder).unwrap();
    }
    fs::remove_file(huge).unwrap();
}

/// Each of these took minutes, or memory without a bound.
#[test]
fn files_of_many_small_parts_get_an_answer() {
    let plan = Plan::local("parts");
    plan.write(&Authority::create("parts"));
    let (file, key) = (plan.dir.join("x"), plan.dir.join("key"));
    let made = Process::finish(
        &binaries::chordite(),
        &["keygen", key.to_str().unwrap()],
        secs(30),
    );
    assert_eq!(made.code, Some(0));
    let (dev, check) = ("chordite dev --delay x", "chordite serve --check -c x");
    let restore = "chordite restore --check x --decrypt-with key";
    let (age, mac) = (
        "age-encryption.org/v1\n",
        format!("--- {}\n{:32}", "A".repeat(43), ""),
    );
    for (line, [head, part, tail], count, why) in [
        (dev, ["", ",,,\n", ""], sweep(250_000, 1_000_000), "no rows"),
        (dev, ["", "\"\", \n", ""], sweep(50_000, 200_000), "no rows"),
        (dev, ["", "a,", ""], 2_000_000, "16384 cells"),
        (
            check,
            ["[dht]\n", "bootstrap_node_1=host:1\n", ""],
            150_000,
            "is not set",
        ),
        (
            check,
            ["[dht]\nca_cert=", "ca.pem,", ""],
            500_000,
            "256 files",
        ),
        (restore, [age, "-> other\n\n", &mac], 20_000, "wrong key"),
    ] {
        fs::write(&file, [head, &part.repeat(count), tail].concat()).unwrap();
        assert_refused(&plan, line, why, 1..=4);
    }
    for head in [age, "-----BEGIN AGE ENCRYPTED FILE-----\n"] {
        fs::write(&file, head).unwrap();
        File::options()
            .write(true)
            .open(&file)
            .unwrap()
            .set_len(2 << 30)
            .unwrap();
        assert_refused(&plan, restore, "damaged", 6..=6);
    }
    fs::remove_file(file).unwrap();
}

/// Runs a command line with 256 MiB of memory.
fn assert_refused(plan: &Plan, line: &str, why: &str, codes: RangeInclusive<i32>) {
    let script = format!("ulimit -d 262144 && exec \"$BIN\"/{line}");
    let process = Process::start_with(Path::new("sh"), &["-c", &script], |command| {
        command
            .current_dir(&plan.dir)
            .env("BIN", binaries::chordite().with_file_name(""))
            .env("NODE", plan.at(0));
    });
    let done = process.wait(secs(30));
    let said = done.stdout + &done.stderr;
    assert!(
        done.code.is_some_and(|it| codes.contains(&it)) && said.contains(why),
        "{line}: {:?} {said}",
        done.code
    );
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
    ("chordite put k -a $NODE", "16777216 bytes"),
    ("chordite put k -a $NODE --file in/x", "16777216 bytes"),
    ("chordite shell -a $NODE", "32 MiB"),
    ("chordite dev --delay in/x", "4 MiB"),
    ("chordite doctor -c in/x", "4 MiB"),
    ("chordite load --print in/x", "80 MiB"),
    ("chordite put k v -a $NODE --sign-with in/x", "4 MiB"),
    ("chordite put k v -a $NODE --encrypt-to in/x", "4 MiB"),
    ("chordite get k -a $NODE --decrypt-with in/x", "4 MiB"),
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
