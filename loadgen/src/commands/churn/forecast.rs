//! Asks the simulator for the hops of a run with churn. The program `sim` repeats the run. It lies
//! beside this program in a build of the sources. The packages do not have it.

use std::io;
use std::process::{Command, Stdio};

use driver::console::say;
use reporting::chord_paper::can_simulate;
use reporting::{Hops, Metric, Summary};

/// Adds the simulated hops to the measured ones, if the simulator is there. The report gives the
/// reason for each way that gets none.
pub(super) fn add(summary: &mut Summary) {
    if let Err(error) = simulate(summary) {
        say(format!("the hops could not be simulated: {error}"));
    }
}

fn simulate(summary: &mut Summary) -> io::Result<()> {
    let sim = std::env::current_exe()?.with_file_name("sim");
    let churn = summary.churn.clone().unwrap_or_default();
    let has_work = summary.hops.iter().any(|it| can_simulate(it, &churn));
    // In the simulator every start succeeds, so it cannot repeat a run whose node stayed down.
    if !sim.exists() || !has_work || summary.failure.is_some() {
        return Ok(());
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
    for hops in simulated.into_iter().filter(|it| can_simulate(it, &churn)) {
        let name = format!("hops_{}_simulated_mean", hops.way);
        let metric = Metric::new(&name, "rpcs", hops.rpcs_mean);
        if let Some(measured) = summary.hops.iter_mut().find(|it| it.way == hops.way) {
            measured.simulated = Some(Box::new(hops));
            summary.metrics.push(metric);
        }
    }
    Ok(())
}
