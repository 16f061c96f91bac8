//! Whole runs under a seccomp filter that refuses io_uring, as that of Docker does.

use std::{env, process};

use super::*;

/// The test starts itself again under the filter.
#[test]
fn a_generator_that_is_refused_io_uring_runs_on_epoll() {
    if env::var_os(FILTERED).is_some() {
        return run_both_loops();
    }
    let python = || process::Command::new("/usr/bin/python3");
    let found = python().args(["-c", "import ctypes"]).output();
    if !found.is_ok_and(|found| found.status.success()) {
        // As `harness::skip` does, on which this crate must not depend.
        assert!(
            env::var_os("CHORDITE_NO_SKIP").is_none(),
            "no python3 with ctypes"
        );
        // Unlike `eprintln!`, this is not captured.
        let _ = io::stderr().write_all(b"SKIPPED loadgen on epoll: no python3 with ctypes\n");
        return;
    }
    let ended = python()
        .args(["-c", WITHOUT_IO_URING])
        .arg(env::current_exe().unwrap())
        .arg("refused_io_uring_runs_on_epoll")
        .env(FILTERED, "1")
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&ended.stdout);
    assert!(said.contains("ok. 1 passed"), "{ended:?}");
}

fn run_both_loops() {
    let target = echo_server();
    for pace in ["--depth 16 --frame-bytes 60000", "--rate 2k --threads 2"] {
        let summary = summary(&format!("-t {target} --protocol echo -w 0 -n 200 {pace}"));
        assert_eq!(summary.io_driver, "epoll");
        assert_eq!((summary.counts.verified, summary.errors_total()), (200, 0));
    }
}

const FILTERED: &str = "LOADGEN_TEST_FILTERED";

/// Becomes another program, to which a filter refuses the system call `io_uring_setup`.
const WITHOUT_IO_URING: &str = r#"
import ctypes, os, struct, sys
LOAD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
REFUSE, ALLOW = 0x50001, 0x7FFF0000
IO_URING_SETUP, NO_NEW_PRIVILEGES, SECCOMP, FILTER = 425, 38, 22, 2
steps = [(LOAD, 0, 0, 0), (JUMP_IF_EQUAL, 0, 1, IO_URING_SETUP), (RETURN, 0, 0, REFUSE),
         (RETURN, 0, 0, ALLOW)]
class Program(ctypes.Structure):
    _fields_ = [("length", ctypes.c_ushort), ("steps", ctypes.c_char_p)]
program = Program(len(steps), b"".join(struct.pack("HBBI", *step) for step in steps))
prctl = ctypes.CDLL(None).prctl
assert prctl(NO_NEW_PRIVILEGES, 1, 0, 0, 0) == 0
assert prctl(SECCOMP, FILTER, ctypes.byref(program)) == 0
os.execv(sys.argv[1], sys.argv[1:])
"#;
