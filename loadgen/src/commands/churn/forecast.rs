//! Asks the simulator for the hops of a run with churn. The program `sim` repeats the run. It lies
//! beside this program in a build of the sources, but may be missing where both are installed.

use std::io;
use std::process::{Command, Stdio};

use crate::report::{Hops, Metric, Summary};

/// Adds the simulated hops to the measured ones, if the simulator is there.
pub(super) fn add(summary: &mut Summary) {
    if let Err(error) = simulate(summary) {
        eprintln!("loadgen: the hops could not be simulated: {error}");
    }
}

fn simulate(summary: &mut Summary) -> io::Result<()> {
    let sim = std::env::current_exe()?.with_file_name("sim");
    if !sim.exists() {
        let missing = format!(
            "{} is missing: build it with `cargo build --release --bin sim`",
            sim.display()
        );
        return Err(io::Error::other(missing));
    }
    let mut command = Command::new(&sim);
    command.arg("replay").stdin(Stdio::piped());
    let mut process = command.stdout(Stdio::piped()).spawn()?;
    // The simulator reads everything before it answers.
    let input = process.stdin.take().expect("it is a pipe");
    serde_json::to_writer(io::BufWriter::new(input), summary)?;
    let output = process.wait_with_output()?;
    if !output.status.success() {
        return Err(io::Error::other(format!("`sim replay`: {}", output.status)));
    }
    let simulated: Vec<Hops> = serde_json::from_slice(&output.stdout)?;
    for hops in simulated {
        let name = format!("hops_{}_simulated_mean", hops.way);
        let metric = Metric::new(&name, "rpcs", hops.rpcs_mean);
        if let Some(measured) = summary.hops.iter_mut().find(|it| it.way == hops.way) {
            measured.simulated = Some(Box::new(hops));
            summary.metrics.push(metric);
        }
    }
    Ok(())
}
