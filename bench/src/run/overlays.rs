//! `bench run overlays`. Most of this comparison is simulated, so the program `sim` carries it out.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use harness::binaries::build_into;

use super::RunOptions;
use crate::binaries::Binaries;

pub const NAME: &str = "overlays";

/// Returns only with an error.
pub fn run(options: &RunOptions) -> Result<()> {
    let RunOptions {
        raw,
        rounds,
        build,
        beside,
        ..
    } = options;
    ensure!(
        options.is_whole()
            && rounds.is_none()
            && [raw, build, beside].iter().all(|it| it.is_none()),
        "{NAME} takes only --out and --seconds"
    );
    let binaries = Binaries::ready()?;
    if let Some(folder) = binaries.target().and(binaries.sim.parent()) {
        ensure!(
            build_into(folder)
                .args(["--bin", "sim"])
                .status()?
                .success(),
            "cannot build sim"
        );
    }
    let seconds = options.seconds.map(|it| format!("--seconds={it:.0}"));
    let error = Command::new(&binaries.sim)
        .args([NAME, "--out"])
        .arg(options.parent(&binaries))
        .args(seconds)
        .exec();
    Err(error).with_context(|| {
        format!(
            "{NAME} needs {}, which the packages do not have: run it in a clone of the sources",
            binaries.sim.display()
        )
    })
}
