//! The `chordite dev` that a run with `--dev` starts for itself.

use std::io::{self, BufRead as _, BufReader};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

/// A ring that was started for the run. It ends when this is dropped.
pub(crate) struct DevRing {
    process: Child,
    dir: PathBuf,
    pub(crate) page: SocketAddr,
}

impl DevRing {
    /// Starts `chordite dev`, which has to lie beside this program, and waits until it is ready.
    pub(crate) fn start(
        nodes: u16,
        arguments: &[String],
        limit: Option<Duration>,
    ) -> io::Result<Self> {
        let program = std::env::current_exe()?.with_file_name("chordite");
        let dir = dev_folder();
        let mut command = Command::new(&program);
        command.args(["dev", "--nodes", &nodes.to_string(), "--dir"]);
        // Ctrl-C reaches only this program, which ends the ring when the result is there.
        command.arg(&dir).stdout(Stdio::piped()).process_group(0);
        command.args(["--parent-pid", &std::process::id().to_string()]);
        if let Some(limit) = limit {
            command.args(["--timeout", &format!("{}ms", limit.as_millis())]);
        }
        command.args(arguments);
        for port in ["api", "p2p", "admin", "resp", "cluster", "page"] {
            command.args([format!("--{port}-port"), "0".to_owned()]);
        }
        let mut process = command.spawn().map_err(|error| {
            io::Error::new(error.kind(), format!("{}: {error}", program.display()))
        })?;
        let said = process.stdout.take().expect("it is a pipe");
        let mut lines = BufReader::new(said).lines();
        let mut ring = Self {
            process,
            dir,
            page: SocketAddr::from(([127, 0, 0, 1], 0)),
        };
        while let Some(line) = lines.next().transpose()? {
            if let Some(page) = line.strip_prefix("page http://") {
                ring.page = page
                    .trim_end_matches('/')
                    .parse()
                    .map_err(io::Error::other)?;
            }
            if line == "ready" {
                // It goes on to tell which nodes it starts, and must not wait for a reader.
                thread::spawn(move || lines.for_each(drop));
                return Ok(ring);
            }
        }
        Err(io::Error::other("`chordite dev` ended before it was ready"))
    }

    /// The folder with the identity of a client.
    pub(crate) fn identity(&self) -> PathBuf {
        self.dir.join("client")
    }
}

/// The folder of the ring that this process starts.
pub(crate) fn dev_folder() -> PathBuf {
    std::env::temp_dir().join(format!("loadgen-churn-{}", std::process::id()))
}

impl Drop for DevRing {
    fn drop(&mut self) {
        let pid = i32::try_from(self.process.id())
            .ok()
            .and_then(Pid::from_raw);
        if let Some(pid) = pid {
            // This fails only if the process has already ended.
            let _ = kill_process(pid, Signal::TERM);
        }
        let _ = self.process.wait();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}
