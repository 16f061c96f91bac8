//! The program behind `loadgen check`: reads a history, and judges each of its objects.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use checker::{Limit, NEVER, Verdict, describe, judge};
use clap::Parser;
use history::{Entry, Outcome};
use reporting::quantity::duration;

/// Check whether a history is linearizable. `loadgen check` runs this program
#[derive(Parser)]
#[command(name = "loadgen-check", version)]
struct Cli {
    /// The file that `loadgen churn --history` has written
    file: PathBuf,
    /// An object is undecided if the search for an order of its calls takes longer
    #[arg(long, value_parser = duration, default_value = "10s", value_name = "TIME")]
    timeout: Duration,
}

fn main() -> ExitCode {
    let Cli { file, timeout } = Cli::parse();
    let objects = match read(&file) {
        Ok(objects) => objects,
        Err(why) => {
            eprintln!("loadgen: {}: {why}", file.display());
            return ExitCode::from(EXIT_USAGE);
        }
    };
    let (mut illegal, mut undecided) = (0, 0);
    for (name, entries) in &objects {
        let name = name.escape_debug();
        match judge(entries, Limit::Time(timeout)) {
            Verdict::Linearizable => {}
            Verdict::Undecided => {
                undecided += 1;
                println!("{name} is undecided: give it a longer --timeout");
            }
            Verdict::Illegal(conflict) => {
                illegal += 1;
                print!("{}", describe(&conflict));
            }
        }
    }
    let all = || objects.values().flatten();
    let count = |is: fn(&Outcome) -> bool| all().filter(|it| is(&it.outcome)).count();
    println!(
        "{} calls, {} refused, {} unknown; {} objects, {illegal} not linearizable, {undecided} undecided",
        all().count(),
        count(|it| matches!(it, Outcome::Refused(_))),
        count(|it| matches!(it, Outcome::Unknown(_))),
        objects.len(),
    );
    ExitCode::from(match (illegal, undecided) {
        (0, 0) => 0,
        (0, _) => EXIT_UNDECIDED,
        _ => EXIT_ILLEGAL,
    })
}

/// The calls of each object.
fn read(path: &Path) -> Result<BTreeMap<String, Vec<Entry>>, String> {
    let text = input::decode(&input::stored(path).map_err(|error| error.to_string())?);
    let mut objects = BTreeMap::<_, Vec<_>>::new();
    for (line, number) in text
        .lines()
        .zip(1..)
        .filter(|(it, _)| !it.trim().is_empty())
    {
        let entry: Entry = serde_json::from_str(line).map_err(|error| {
            format!("line {number} is no call as `loadgen churn --history` writes it ({error})")
        })?;
        if entry.ended_us < entry.sent_us || entry.ended_us >= NEVER {
            return Err(format!(
                "line {number}: ended_us is before sent_us, or too large"
            ));
        }
        objects.entry(entry.object.clone()).or_default().push(entry);
    }
    let is_answered = |it: &Entry| matches!(it.outcome, Outcome::Answer(_));
    if !objects.values().flatten().any(is_answered) {
        return Err("no call has an answer, so there is nothing to check".to_owned());
    }
    Ok(objects)
}

const EXIT_ILLEGAL: u8 = 1;
const EXIT_USAGE: u8 = 2;
const EXIT_UNDECIDED: u8 = 3;
