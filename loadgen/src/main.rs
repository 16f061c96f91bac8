//! The binary `loadgen`: command line, signals and exit codes.

use std::fs;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::{CommandFactory as _, Parser, Subcommand};
use driver::console;
use driver::console::say;
use driver::run::{Outcome, RunError, run_and};
use loadgen::commands::check::CheckArgs;
use loadgen::commands::churn::{self, Stopped};
use loadgen::commands::cli::{Command, CompareArgs, LoadArgs};
use loadgen::commands::compare;
use loadgen::commands::find_max::{Found, find};
use loadgen::commands::merge::merge;
use reporting::folder::renew_page;
use reporting::review::Review;
use reporting::table;
use reporting::verdict::Verdict;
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
        Command::Run(mut arguments) => start(arguments.advice(), |interrupt, _| {
            arguments.find_nodes()?;
            let plan = arguments.plan(command_line())?;
            run_and(plan, interrupt, |outcome| {
                show(&arguments.load, &outcome, &Review::default())
            })
        }),
        Command::Churn(arguments) => start(None, |interrupt, stopped| {
            let show = |outcome, review| show(&arguments.load, &outcome, &review);
            churn::run_watched(&arguments, command_line(), interrupt, stopped, show)
        }),
        Command::FindMax(mut arguments) => start(arguments.run.advice(), |interrupt, _| {
            arguments.run.find_nodes()?;
            find(&arguments.plan(command_line())?, arguments.slo, interrupt).map(show_found)
        }),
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
        return print(
            "no rate is possible with this limit\n",
            EXIT_FINDINGS.into(),
        );
    };
    let doubt = found.doubt.map(|doubt| format!(", perhaps more: {doubt}"));
    let doubt = doubt.unwrap_or_default();
    let line = format!("{rate:.0} requests a second are possible{doubt}\n");
    print(&line, ExitCode::SUCCESS)
}

fn compare(arguments: &CompareArgs) -> ExitCode {
    match compare::compare(&arguments.builds(), arguments.anyway) {
        Ok(comparison) => {
            print!("{comparison}");
            match comparison.is_worse() {
                Some(false) => ExitCode::SUCCESS,
                Some(true) => fail(
                    EXIT_FINDINGS,
                    "a build is slower than A, or fails more often",
                ),
                None => fail(
                    EXIT_USAGE,
                    "the runs are too short for a verdict, or both have only lower bounds",
                ),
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

fn show(arguments: &LoadArgs, outcome: &Outcome, review: &Review) -> ExitCode {
    let summary = &outcome.summary;
    let printed = match arguments.quiet {
        true => ExitCode::SUCCESS,
        false => print(
            &table::render_reviewed(summary, &outcome.latency, review),
            ExitCode::SUCCESS,
        ),
    };
    let code = match summary.failure.is_some() && summary.findings(false).is_empty() {
        true => EXIT_NETWORK,
        false => EXIT_FINDINGS,
    };
    let reasons = Verdict::of(summary).faults;
    match reasons.is_empty() {
        false => fail(code, &format!("the run failed: {}", reasons.join("; "))),
        true => printed,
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

/// Prints a result. Returns `code`, unless that fails.
fn print(text: &str, code: ExitCode) -> ExitCode {
    match console::print(text) {
        Ok(()) => code,
        Err(error) => fail(EXIT_USAGE, &format!("standard output: {error}")),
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
