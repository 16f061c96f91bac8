//! A turn during which nodes of a ring are killed and come back.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use reporting::{SUMMARY_FILE, Summary};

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
        let course = match load.kill_every {
            Some(seconds) => {
                let file = folder.join("script.toml");
                let every = Duration::from_secs(seconds.get().into());
                fs::write(&file, script(every, self.length()))?;
                ["--script".into(), file.into_os_string()]
            }
            None => ["--session".into(), load.session.to_string().into()],
        };
        let program = Program::new(&self.binaries.loadgen)
            .args([
                "churn",
                "--quiet",
                "--keep",
                "--fleet",
                &ring.page().to_string(),
            ])
            .arg("--identity")
            .arg(ring.identity())
            .arg("--out")
            .arg(folder)
            .args(course)
            .args(["--duration", &self.scenario.seconds.to_string()])
            .args(["--keys", &load.keys.to_string()])
            .args(["--connections", &load.connections.to_string()])
            .args(["--seed", &given.turn.to_string()])
            .args(mix_flags(load, given))
            .on_core(self.scenario.generator_core);
        let mut process = program.spawn(folder, "churn")?;
        // A failed run still has figures, and the result keeps its verdict.
        process.end(self.length() + RETURN_SLACK)?;
        Ok(measure::of_churn(&Summary::read(
            &folder.join(SUMMARY_FILE),
        )?))
    }
}

/// Kills at a steady pace. The first one comes early, so that the turn also sees the node return.
fn script(every: Duration, length: Duration) -> String {
    let times = (0..).map(|number| every.min(length) / 5 + every * number);
    let event = |at: Duration| {
        format!(
            "[[event]]\nat = \"{}ms\"\nwhat = \"kill\"\n",
            at.as_millis()
        )
    };
    times.take_while(|at| *at < length).map(event).collect()
}

/// The rate and the shares that the load sets. `loadgen churn` has defaults for the others.
fn mix_flags(load: &Load, given: Given) -> Vec<String> {
    let mut flags = vec![format!("--lookup-modes={}", load.lookup_mode)];
    flags.extend(given.rate.map(|rate| format!("--rate={rate}")));
    for (name, share) in [("puts", load.puts), ("lookups", load.lookups)] {
        if share > 0.0 {
            flags.push(format!("--{name}={share}"));
        }
    }
    flags
}

/// Time for all nodes to come back, and to read all values.
const RETURN_SLACK: Duration = Duration::from_secs(180);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn even_a_short_turn_has_a_kill() {
        let of = |seconds| script(Duration::from_secs(10), Duration::from_secs(seconds));
        let kills = [1, 10, 12, 30].map(|seconds| of(seconds).matches("kill").count());
        assert_eq!(kills, [1, 1, 1, 3]);
    }
}
