//! `loadgen check`: passes a history to the program `loadgen-check`. That is built apart, because its
//! checker has large dependencies.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use clap::Args;
use reporting::quantity::duration;

/// The arguments that are passed on.
#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// The file that `loadgen churn --history` has written
    file: PathBuf,
    /// An object is undecided if the search for an order of its calls takes longer
    #[arg(long, value_parser = duration, default_value = "10s", value_name = "TIME")]
    timeout: Duration,
}

impl CheckArgs {
    /// Replaces this process with the checker, which lies beside this program or on `PATH`. Returns
    /// why that has failed.
    #[must_use]
    pub(crate) fn exec(&self) -> String {
        let beside = std::env::current_exe().map(|it| it.with_file_name(PROGRAM));
        let program = beside
            .ok()
            .filter(|it| it.exists())
            .unwrap_or(PROGRAM.into());
        let timeout = format!("--timeout={}ms", self.timeout.as_millis());
        let error = Command::new(program)
            .args([&timeout, "--"])
            .arg(&self.file)
            .exec();
        match error.kind() {
            io::ErrorKind::NotFound => format!(
                "{PROGRAM} is neither beside loadgen nor on PATH: install it from a clone with \
                 `cargo install --locked --path loadgen/check`"
            ),
            _ => format!("{PROGRAM}: {error}"),
        }
    }
}

const PROGRAM: &str = "loadgen-check";
