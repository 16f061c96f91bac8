//! The binary `loadgen`: command line, signals and exit codes.

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::{CommandFactory as _, Parser, Subcommand};
use loadgen::commands::check::CheckArgs;
use loadgen::commands::churn;
use loadgen::commands::cli::{Command, CompareArgs, LoadArgs};
use loadgen::commands::find_max::{Found, find};
use loadgen::commands::merge::merge;
use loadgen::driver::run::{Outcome, RunError, run};
use loadgen::report::folder::renew_page;
use loadgen::{compare, table};
use tokio::signal::unix::{SignalKind, signal};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measures the latency and the hop counts of a live Chordite ring.
#[derive(Parser)]
#[command(name = "loadgen", version)]
struct Cli {
    #[command(subcommand)]
    command: AnyCommand,
}

/// [`Command`] is released, and gets no new variant.
#[derive(Subcommand)]
enum AnyCommand {
    #[command(flatten)]
    Released(Command),
    /// Check whether a history is linearizable. Exits with 1 if not, and with 3 if that is undecided
    Check(CheckArgs),
}

fn main() -> ExitCode {
    let command = match Cli::parse().command {
        AnyCommand::Released(command) => command,
        AnyCommand::Check(arguments) => return fail(EXIT_USAGE, &arguments.exec()),
    };
    match command {
        Command::Run(arguments) => start(
            |interrupt| run(arguments.plan(command_line())?, interrupt),
            |outcome| show(&arguments.load, &outcome),
        ),
        Command::Churn(arguments) => start(
            |interrupt| churn::run(&arguments, command_line(), interrupt),
            |outcome| show(&arguments.load, &outcome),
        ),
        Command::FindMax(mut arguments) => start(
            |interrupt| find(&arguments.plan(command_line())?, arguments.slo, interrupt),
            show_found,
        ),
        Command::Compare(arguments) => compare(&arguments),
        Command::Merge { out, runs } => match merge(&out, &runs, command_line()) {
            Ok(outcome) => {
                print!("{}", table::render(&outcome.summary, &outcome.latency));
                ExitCode::SUCCESS
            }
            Err(error) => fail(EXIT_USAGE, &error.to_string()),
        },
        Command::Report { runs } => match runs.iter().try_for_each(|run| renew_page(run)) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => fail(EXIT_USAGE, &error.to_string()),
        },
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

fn show_found(found: Found) -> ExitCode {
    let Some(rate) = found.rate else {
        println!("no rate is possible with this limit");
        return ExitCode::from(EXIT_FINDINGS);
    };
    let doubt = found.doubt.map(|doubt| format!(", perhaps more: {doubt}"));
    let doubt = doubt.unwrap_or_default();
    println!("{rate:.0} requests a second are possible{doubt}");
    ExitCode::SUCCESS
}

fn compare(arguments: &CompareArgs) -> ExitCode {
    match compare::compare(&arguments.builds(), arguments.anyway) {
        Ok(comparison) => {
            print!("{comparison}");
            match comparison.is_worse() {
                Some(false) => ExitCode::SUCCESS,
                Some(true) => fail(
                    EXIT_FINDINGS,
                    "a build is slower than A, or has more errors",
                ),
                None => fail(EXIT_USAGE, "the runs are too short for a verdict"),
            }
        }
        Err(error) => fail(EXIT_USAGE, &error.to_string()),
    }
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

/// Executes a measurement, which a signal can end early, and shows its result.
fn start<T>(
    go: impl FnOnce(&Arc<AtomicBool>) -> Result<T, RunError>,
    show: impl FnOnce(T) -> ExitCode,
) -> ExitCode {
    let interrupt = Arc::new(AtomicBool::new(false));
    if let Err(error) = watch_signals(interrupt.clone()) {
        return fail(EXIT_BUG, &error.to_string());
    }
    match go(&interrupt) {
        Ok(result) => show(result),
        Err(error) => fail(exit_code(&error), &error.to_string()),
    }
}

fn show(arguments: &LoadArgs, outcome: &Outcome) -> ExitCode {
    if !arguments.quiet {
        print!("{}", table::render(&outcome.summary, &outcome.latency));
    }
    let summary = &outcome.summary;
    let code = match summary.failure.is_some() && summary.findings(false).is_empty() {
        true => EXIT_NETWORK,
        false => EXIT_FINDINGS,
    };
    let findings = summary.findings(arguments.strict);
    let reasons = Vec::from_iter(summary.failure.iter().cloned().chain(findings));
    match reasons.is_empty() {
        true => ExitCode::SUCCESS,
        false => fail(code, &format!("the run failed: {}", reasons.join("; "))),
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
    eprintln!("loadgen: {error}");
    ExitCode::from(code)
}

/// The first SIGINT or SIGTERM ends the run early but keeps its result. The second ends the
/// process.
fn watch_signals(interrupt: Arc<AtomicBool>) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let (mut int, mut term) = {
        let _context = runtime.enter();
        (
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
        )
    };
    std::thread::spawn(move || {
        runtime.block_on(async move {
            loop {
                tokio::select! {
                    _ = int.recv() => {}
                    _ = term.recv() => {}
                }
                if interrupt.swap(true, Ordering::Relaxed) {
                    eprintln!("loadgen: ended by a second signal, without a result");
                    std::process::exit(EXIT_FINDINGS.into());
                }
            }
        });
    });
    Ok(())
}

/// Wrong or lost values, a broken promise or, with `--strict`, any error; a slower run in a
/// comparison.
const EXIT_FINDINGS: u8 = 1;
const EXIT_USAGE: u8 = 2;
const EXIT_NETWORK: u8 = 5;
const EXIT_BUG: u8 = 7;
