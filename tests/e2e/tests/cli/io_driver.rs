//! The I/O driver: io_uring where the kernel allows it, otherwise epoll, with the reason in one log
//! line. The nodes here run under a seccomp filter that refuses io_uring, as that of Docker does.

use harness::certs::Authority;
use harness::deadline::secs;
use harness::dht;
use harness::serve::{Plan, Serve};
use harness::skip::has_module;

#[test]
fn a_node_that_is_refused_io_uring_says_why_and_serves_on_epoll() {
    let Some(mut node) = start_without_io_uring("auto") else {
        return;
    };
    node.wait_ready();
    let log = node.log();
    let line = log
        .lines()
        .find(|line| line.contains("epoll"))
        .expect("a line with the driver");
    assert!(
        line.contains("io_uring") && line.contains("seccomp"),
        "{line}"
    );
    node.client().write(&dht::key("over epoll"), b"served");
}

#[test]
fn a_node_that_insists_on_io_uring_does_not_start_without() {
    let Some(node) = start_without_io_uring("io_uring") else {
        return;
    };
    let finished = node.process.wait(secs(20));
    assert_eq!(finished.code, Some(2), "{}", finished.stderr);
    let line = finished.stderr.lines().last().unwrap_or_default();
    assert!(
        line.contains("io_driver") && line.contains("seccomp"),
        "{line}"
    );
}

/// Starts a node that the kernel refuses io_uring; `None` where that is not possible.
fn start_without_io_uring(driver: &str) -> Option<Serve> {
    if !has_module("ctypes") {
        return None;
    }
    let mut plan = Plan::local("driver").set(&format!("io_driver = {driver}"));
    plan.has_log_file = false;
    plan.write(&Authority::create("driver"));
    let args = ["-c", WITHOUT_IO_URING];
    Some(plan.start_under("/usr/bin/python3".as_ref(), &args))
}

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
