//! A load generator that measures latency and hop counts of a live ring. The report says when the
//! generator itself limited the run.
//!
//! The generator knows the node only through `proto`: the DHT API codec, the TLS link and the ids.
//! This file has the signals and the exit codes of the [`commands`]. Code that runs for each request
//! is in `chordite-driver`.

mod commands;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::fs;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::{CommandFactory as _, Parser as _};
use driver::console;
use driver::console::say;
use driver::run::{Outcome, RunError};
use reporting::curve::FIGURES_FILE;
use reporting::folder::renew_page;
use reporting::review::Review;
use reporting::verdict::Verdict;
use reporting::{SUMMARY_FILE, Summary, table};
use tokio::signal::unix::{SignalKind, signal};

use crate::commands::cli::{Cli, Command, CompareArgs};
use crate::commands::find_max::find;
use crate::commands::fleet::Stopped;
use crate::commands::merge::merge;
use crate::commands::run::run;
use crate::commands::series::Conclusion;
use crate::commands::sweep::sweep;
use crate::commands::{churn, compare};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    match Cli::parse().command {
        Command::Run(mut arguments) => start(arguments.advice(), |interrupt, _| {
            let is_quiet = arguments.load.quiet;
            let show = |outcome, review| show(is_quiet, &outcome, &review);
            run(&mut arguments, command_line(), interrupt, show)
        }),
        Command::Churn(arguments) => start(None, |interrupt, stopped| {
            let show = |outcome, review| show(arguments.load.quiet, &outcome, &review);
            churn::run(&arguments, command_line(), interrupt, stopped, show)
        }),
        Command::FindMax(mut arguments) => start(arguments.run.advice(), |interrupt, _| {
            let census = arguments.run.find_nodes()?;
            let plan = arguments.plan(command_line())?;
            let conclusion = find(&plan, census, arguments.slo, interrupt)?;
            Ok(conclude(false, &conclusion))
        }),
        Command::Compare(arguments) => compare(&arguments),
        Command::Merge { out, runs } => match merge(&out, &runs, command_line()) {
            Ok((outcome, review)) => show(false, &outcome, &review),
            Err(error) => fail(EXIT_USAGE, &error.to_string()),
        },
        Command::Report { runs } => match runs.iter().try_for_each(|run| report(run)) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => fail(EXIT_USAGE, &error.to_string()),
        },
        Command::Sweep(arguments) => start(None, |interrupt, stopped| {
            let conclusion = sweep(&arguments, command_line(), interrupt, stopped)?;
            Ok(conclude(arguments.is_quiet(), &conclusion))
        }),
        Command::Check(arguments) => fail(EXIT_USAGE, &arguments.exec()),
        Command::Completions { shell } => {
            clap_complete::generate(
                shell,
                &mut Cli::command(),
                "loadgen",
                &mut std::io::stdout(),
            );
            ExitCode::SUCCESS
        }
        Command::Man { out } => match clap_mangen::generate_to(Cli::command(), &out) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => fail(EXIT_USAGE, &format!("{}: {error}", out.display())),
        },
    }
}

fn compare(arguments: &CompareArgs) -> ExitCode {
    let comparison = match compare::compare(&arguments.builds(), arguments.anyway) {
        Ok(comparison) => comparison,
        Err(error) => return fail(EXIT_USAGE, &error.to_string()),
    };
    let verdict = comparison.closing().verdict;
    let code = close(&comparison.to_string(), &verdict, EXIT_FINDINGS);
    match comparison.is_worse() {
        None if verdict.faults.is_empty() => fail(
            EXIT_USAGE,
            "the runs are too short for a verdict, or both have only lower bounds",
        ),
        _ => code,
    }
}

/// The exit code only tells whether the page was written.
fn report(run: &Path) -> Result<(), Box<dyn Error>> {
    if run.join(FIGURES_FILE).exists() && !run.join(SUMMARY_FILE).exists() {
        return Err(format!(
            "{} has a curve and no run: name the folders inside it",
            run.display()
        )
        .into());
    }
    renew_page(run)?;
    let verdict = Verdict::of(&Summary::read(&run.join(SUMMARY_FILE))?);
    Ok(console::print(&format!("{}: {verdict}\n", run.display()))?)
}

/// The command line with the plain program name, not its path on this machine.
fn command_line() -> Vec<String> {
    let name = std::iter::once("loadgen".to_owned());
    // `--set` may have a key, and reports are published.
    let without_key = |word: String| match word.to_ascii_lowercase().find("encryption") {
        Some(at) if word[at..].contains('=') => format!("{}encryption…", &word[..at]),
        _ => word,
    };
    name.chain(std::env::args().skip(1).map(without_key))
        .collect()
}

/// Executes a measurement, which a signal can end early. `advice` helps if no target answers.
fn start(
    advice: Option<String>,
    go: impl FnOnce(&Arc<AtomicBool>, &Stopped) -> Result<ExitCode, RunError>,
) -> ExitCode {
    let (interrupt, stopped) = (Arc::new(AtomicBool::new(false)), Stopped::default());
    if let Err(error) = watch_signals(interrupt.clone(), stopped.clone()) {
        return fail(EXIT_BUG, &error.to_string());
    }
    go(&interrupt, &stopped).unwrap_or_else(|error| {
        let advice = advice.filter(|_| matches!(error, RunError::Unreachable(_)));
        let advice = advice.map(|it| format!("; {it}")).unwrap_or_default();
        fail(exit_code(&error), &format!("{error}{advice}"))
    })
}

fn show(is_quiet: bool, outcome: &Outcome, review: &Review) -> ExitCode {
    let summary = &outcome.summary;
    let text = (!is_quiet).then(|| table::render(summary, &outcome.latency, review));
    let code = if summary.has_only_failed() {
        EXIT_NETWORK
    } else {
        EXIT_FINDINGS
    };
    close(&text.unwrap_or_default(), &Verdict::of(summary), code)
}

fn conclude(is_quiet: bool, conclusion: &Conclusion) -> ExitCode {
    let Conclusion {
        closing,
        has_only_failures,
        error,
    } = conclusion;
    let code = match error {
        _ if !has_only_failures => EXIT_FINDINGS,
        Some(error) => exit_code(error),
        None => EXIT_NETWORK,
    };
    let text = (!is_quiet).then(|| closing.to_string());
    close(&text.unwrap_or_default(), &closing.verdict, code)
}

/// Prints a result, and exits with `code` if it has failed.
fn close(text: &str, verdict: &Verdict, code: u8) -> ExitCode {
    let printed = console::print(text)
        .map_err(|error| fail(EXIT_USAGE, &format!("standard output: {error}")));
    match &verdict.faults[..] {
        [] => printed.err().unwrap_or(ExitCode::SUCCESS),
        faults => fail(code, &format!("the run failed: {}", faults.join("; "))),
    }
}

fn exit_code(error: &RunError) -> u8 {
    match error {
        RunError::Setup(_) | RunError::Output { .. } => EXIT_USAGE,
        RunError::Unreachable(_) | RunError::Preload { .. } | RunError::Ring(_) => EXIT_NETWORK,
        RunError::Interrupted => EXIT_FINDINGS,
        RunError::Runtime(_) => EXIT_BUG,
    }
}

fn fail(code: u8, error: &str) -> ExitCode {
    say(error);
    ExitCode::from(code)
}

/// SIGINT, SIGTERM and SIGHUP end the run early but keep its result. The second SIGINT or SIGTERM
/// ends the process. SIGHUP never does, because a terminal that closes may cause several.
fn watch_signals(interrupt: Arc<AtomicBool>, stopped: Stopped) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let _context = runtime.enter();
    let mut int = signal(SignalKind::interrupt())?;
    let mut term = signal(SignalKind::terminate())?;
    if !is_ignored(SignalKind::hangup()) {
        let (mut hangup, interrupt) = (signal(SignalKind::hangup())?, interrupt.clone());
        runtime.spawn(async move {
            hangup.recv().await;
            interrupt.store(true, Ordering::Relaxed);
        });
    }
    let mut next = async move || {
        tokio::select! {
            _ = int.recv() => {}
            _ = term.recv() => {}
        }
    };
    std::thread::spawn(move || {
        runtime.block_on(next());
        interrupt.store(true, Ordering::Relaxed);
        if let Some(nodes) = stopped.list() {
            say(format!(
                "bringing back {nodes}; a second signal ends the wait"
            ));
        }
        runtime.block_on(next());
        let down = stopped
            .list()
            .map(|it| format!("; these nodes may stay down: {it}"));
        say(format!(
            "ended by a second signal, without a final result{}",
            down.unwrap_or_default()
        ));
        std::process::exit(EXIT_FINDINGS.into());
    });
    Ok(())
}

/// Whether the parent has set this signal to be ignored, as `nohup` does.
fn is_ignored(kind: SignalKind) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| (mask >> (kind.as_raw_value() - 1)) & 1 == 1)
}

/// Wrong or lost values, a broken promise or, with `--strict`, any error; a slower run in a
/// comparison.
const EXIT_FINDINGS: u8 = 1;
const EXIT_USAGE: u8 = 2;
const EXIT_NETWORK: u8 = 5;
const EXIT_BUG: u8 = 7;
