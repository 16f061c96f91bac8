//! The I/O driver: io_uring where the kernel allows it, otherwise epoll, with the reason in one log
//! line. The programs here run under a seccomp filter that refuses io_uring, as Docker's does.

use std::net::TcpListener;
use std::{fs, io, thread};

use harness::certs::Authority;
use harness::deadline::secs;
use harness::process::Process;
use harness::serve::{Plan, Serve};
use harness::skip::{SYSTEM_PYTHON, has_module};
use harness::{binaries, dht, workdir};
use serde_json::{Value, json};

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

#[test]
fn a_generator_that_is_refused_io_uring_runs_on_epoll() {
    if !has_module("ctypes") {
        return;
    }
    let (loadgen, target) = (binaries::loadgen(), echo_server());
    for pace in ["--depth 16 --frame-bytes 60000", "--rate 2k --threads 2"] {
        let out = workdir::create("epoll");
        let run = format!("run -t {target} --protocol echo -w 0 -n 200 {pace} --out");
        let mut args = vec!["-c", WITHOUT_IO_URING, loadgen.to_str().unwrap()];
        args.extend(run.split(' ').chain(out.to_str()));
        let finished = Process::finish(SYSTEM_PYTHON.as_ref(), &args, secs(60));
        assert_eq!(finished.code, Some(0), "{}", finished.stderr);
        let summary = fs::read(out.join("summary.json")).unwrap();
        let summary: Value = serde_json::from_slice(&summary).unwrap();
        assert_eq!(summary["io_driver"], "epoll");
        assert_eq!(summary["counts"]["verified"], 200);
        assert_eq!(summary["errors"], json!([]));
    }
}

fn echo_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || io::copy(&mut &stream, &mut &stream));
        }
    });
    address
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
    Some(plan.start_under(SYSTEM_PYTHON.as_ref(), &args))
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
