//! The tests of redis-py itself, run against a node, and the bugs that they have found.
//!
//! `redis_py/left_out.py` says which of them do not fit to Chordite, and why.

use std::env;
use std::path::Path;

use harness::builder::RingBuilder;
use harness::deadline::secs;
use harness::process::{Finished, Process};
use harness::skip::{self, SYSTEM_PYTHON, has_module, program};
use harness::{binaries, workdir};

use crate::redis::{connect, run};

/// The list of tests that are left out belongs to this version.
const VERSION: &str = "redis==8.2.1";

/// Fetches the source of redis-py and the programs that its tests need.
pub(crate) fn fetch(folder: &Path) -> bool {
    if !has_module("pip") {
        return false;
    }
    let folder = folder.to_str().expect("a folder of ours");
    let site = format!("{folder}/site");
    let pip = |args: &[&str]| {
        let pip = ["-m", "pip", "--quiet", "--disable-pip-version-check"];
        program(SYSTEM_PYTHON, &[&pip[..], args].concat())
    };
    let source = pip(&[
        "download",
        "--no-deps",
        "--no-binary",
        "redis",
        "--dest",
        folder,
        VERSION,
    ]);
    let programs = pip(&["install", "--target", &site, "pytest==9.*", "PyJWT==2.*"]);
    for fetched in [source, programs] {
        if let Some(error) = fetched.filter(|it| it.code != Some(0)) {
            skip::because(format_args!("pip cannot fetch redis-py: {}", error.stderr));
            return false;
        }
    }
    let archive = format!("{folder}/{}.tar.gz", VERSION.replace("==", "-"));
    let unpack = ["-xzf", &archive, "-C", folder, "--strip-components=1"];
    let unpacked = program("tar", &unpack);
    unpacked.is_some_and(|it| it.code == Some(0))
}

fn pytest(folder: &Path, url: &str, protocol: &str) -> Finished {
    let args = [
        "-m",
        "pytest",
        "-q",
        "-rs",
        "--tb=line",
        "-p",
        "left_out",
        "-p",
        "no:cacheprovider",
        "-m",
        "not onlycluster and not redismod",
        "--redis-url",
        url,
        "--protocol",
        protocol,
        "tests/test_commands.py",
        "tests/test_pipeline.py",
        "tests/test_encoding.py",
        "tests/test_lock.py",
    ];
    let rules = binaries::workspace_dir().join("tests/e2e/tests/redis/redis_py");
    let paths = [folder, &folder.join("site"), &rules];
    let paths = env::join_paths(paths).expect("folders without colons");
    let tests = Process::start_with(Path::new(SYSTEM_PYTHON), &args, |command| {
        command.current_dir(folder);
        command
            .env("PYTHONPATH", paths)
            .env("PYTHONDONTWRITEBYTECODE", "1");
    });
    tests.wait(secs(600))
}

#[test]
#[ignore = "long: fetches its tests"]
fn redis_py_passes_its_own_tests() {
    let folder = workdir::create("redis-py");
    if !fetch(&folder) {
        return;
    }
    // The tests remove all values after each one, which only a ring of `dev` allows. That keeps a core busy.
    let ring = RingBuilder::new(1).busy().dev();
    let url = format!("redis://{}/16", ring.nodes[0].resp);
    for protocol in ["2", "3"] {
        let said = pytest(&folder, &url, protocol);
        println!("{}", said.stdout);
        assert_eq!(said.code, Some(0), "{}", said.stderr);
        let last = said.stdout.lines().last().unwrap_or_default();
        let passed = last.split(" passed").next().unwrap_or_default();
        let passed: usize = passed
            .trim()
            .parse()
            .expect("only the number of passed tests");
        assert!(passed >= PASSED_MIN, "only {passed} tests have passed");
    }
}

/// If fewer tests pass, a command has been lost.
const PASSED_MIN: usize = 400;

/// Found by the tests of redis-py, which do not begin without this number.
#[test]
fn info_tells_the_size_of_numbers() {
    let node = RingBuilder::new(1).single();
    let info = run(&mut connect(node.plan.resp()), "INFO server");
    assert!(info.contains("arch_bits:64"), "{info}");
}

#[test]
fn info_has_every_number_that_redis_cli_stat_reads() {
    let node = RingBuilder::new(1).single();
    let mut client = connect(node.plan.resp());
    assert_eq!(run(&mut client, "SET a 1"), "OK");
    assert_eq!(
        run(&mut client, "CONFIG GET databases"),
        "['databases' '32']"
    );
    let info: String = redis::cmd("INFO").query(&mut client).expect("a text");
    for field in [
        "db0:keys=",
        "used_memory:",
        "connected_clients:",
        "blocked_clients:",
        "total_commands_processed:",
        "total_connections_received:",
        "rdb_bgsave_in_progress:",
        "aof_rewrite_in_progress:",
        "loading:",
    ] {
        let rest = info.lines().find_map(|line| line.strip_prefix(field));
        let number = rest.and_then(|rest| rest.split(',').next()?.parse::<u64>().ok());
        assert!(number.is_some(), "{field} in {info}");
    }
}

/// Found by the tests of redis-py: deleted keys counted, so that the first answer had no keys.
#[test]
fn a_few_keys_among_deleted_ones_are_scanned_at_once() {
    let node = RingBuilder::new(1).set(&["data_dir = data"]).single();
    let mut client = connect(node.plan.resp());
    let mut pipeline = redis::pipe();
    for number in 0..2_000 {
        pipeline.set(number, 1).ignore().del(number).ignore();
    }
    pipeline.query::<()>(&mut client).expect("all are deleted");
    assert_eq!(run(&mut client, "SET a 1"), "OK");
    assert_eq!(run(&mut client, "SCAN 0"), "['0' ['a']]");
}

/// Found by the tests of redis-py: the node took them everywhere.
#[test]
fn commands_of_redis_cluster_are_refused_to_other_clients() {
    let node = RingBuilder::new(1).single();
    let refused = "ERR This instance has cluster support disabled";
    for command in ["READONLY", "READWRITE", "ASKING", "CLUSTER INFO"] {
        assert_eq!(run(&mut connect(node.plan.resp()), command), refused);
        let taken = run(&mut connect(node.plan.cluster()), command);
        assert!(!taken.starts_with("ERR"), "{command}: {taken}");
    }
}
