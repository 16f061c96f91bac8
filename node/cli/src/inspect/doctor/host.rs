//! Checks the host: kernel, io_uring, limits and clock. Only a clock at which no certificate is
//! valid keeps a node from running.

use std::time::Duration;

use files::exit::Exit;
use files::utc;
use rustix::process::{Resource, getrlimit};

use super::Finding;
use crate::failure::Failure;

pub(super) fn examine() -> Vec<Finding> {
    vec![
        kernel(),
        uring(),
        locked_memory(),
        open_files(),
        cores(),
        clock(),
    ]
}

fn kernel() -> Finding {
    let uname = rustix::system::uname();
    Finding::fine(
        "kernel",
        format!("Linux {}", uname.release().to_string_lossy()),
    )
}

fn uring() -> Finding {
    match runtime::check_io_uring() {
        Ok(how) => Finding::fine(
            "io_uring",
            format!(
                "available: {how}; monitoring may show an idle shard as I/O wait, although it waits for the network"
            ),
        ),
        Err(why) => Finding::warn("io_uring", format!("refused: {why}"), "shards use epoll"),
    }
}

fn locked_memory() -> Finding {
    let needed = RING_BYTES * processors();
    match getrlimit(Resource::Memlock).current {
        Some(bytes) if bytes < needed => Finding::warn(
            "locked memory",
            format!("{bytes} bytes, {needed} needed for one io_uring a shard"),
            "raise it (ulimit -l, LimitMEMLOCK=)",
        ),
        Some(bytes) => Finding::fine("locked memory", format!("{bytes} bytes")),
        None => Finding::fine("locked memory", "unlimited"),
    }
}

fn open_files() -> Finding {
    // A node raises its limit to the hard one.
    match getrlimit(Resource::Nofile).maximum {
        Some(files) if files < OPEN_FILES_PER_CORE * processors() => Finding::warn(
            "open files",
            format!("{files}, and each connection takes at least two"),
            "raise it to 1048576 (ulimit -n, LimitNOFILE=)",
        ),
        Some(files) => Finding::fine("open files", files.to_string()),
        None => Finding::fine("open files", "unlimited"),
    }
}

fn cores() -> Finding {
    Finding::fine("cores", processors().to_string())
}

fn processors() -> u64 {
    std::thread::available_parallelism().map_or(1, usize::from) as u64
}

/// Checks the clock: certificates and version stamps need it to be roughly right.
fn clock() -> Finding {
    let now = utc::wall_clock();
    let detail = utc::show(now.as_secs());
    if now < CLOCK_MIN {
        let failure = Failure::new(Exit::Certificates, format!("{detail}, which is long past"));
        return Finding::fail(
            "clock",
            failure,
            "set it; no certificate is valid at that time",
        );
    }
    Finding::fine("clock", detail)
}

/// Locked memory of a ring with 256 entries, as measured: 292 of them fit into 8 MiB.
const RING_BYTES: u64 = 8 * 1024 * 1024 / 292 + 1;
const OPEN_FILES_PER_CORE: u64 = 4_096;
/// The start of 2025, when this program did not exist yet.
const CLOCK_MIN: Duration = Duration::from_secs(1_735_689_600);
