//! A turn during which nodes of a ring are killed and come back.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use loadgen::report::{SUMMARY_FILE, Summary};

use super::{Given, Turns};
use crate::measure::{self, Figures};
use crate::process::Program;
use crate::scenario::Load;
use crate::subjects::subject::Running;

impl Turns<'_> {
    pub(super) fn churn(
        &self,
        running: &Running,
        load: &Load,
        given: Given,
        folder: &Path,
    ) -> Result<Figures> {
        let ring = running
            .ring()
            .context("only a ring has nodes that come back")?;
        fs::create_dir_all(folder)?;
        let program = Program::new(&self.binaries.loadgen)
            .args(["churn", "--quiet", "--fleet", &ring.page().to_string()])
            .arg("--identity")
            .arg(ring.identity())
            .arg("--out")
            .arg(folder)
            .args(["--session", &load.session.to_string()])
            .args(["--duration", &self.scenario.seconds.to_string()])
            .args(["--keys", &load.keys.to_string()])
            .args(["--connections", &load.connections.to_string()])
            .args(["--seed", &given.turn.to_string()])
            .on_core(self.scenario.generator_core);
        let mut process = program.spawn(folder, "churn")?;
        // It fails if values are lost, which the figures tell as well.
        process.end(self.length() + RETURN_SLACK)?;
        Ok(measure::of_churn(&Summary::read(
            &folder.join(SUMMARY_FILE),
        )?))
    }
}

/// Time for all nodes to come back, and to read all values.
const RETURN_SLACK: Duration = Duration::from_secs(180);
