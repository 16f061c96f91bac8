//! `chordite accept-loss`. From other hosts, a node accepts it only with the password of an admin.

use std::io::{self, IsTerminal as _};

use clap::Args;
use files::exit::Exit;
use serde_json::json;

use crate::admin::AdminArgs;
use crate::failure::Failure;
use crate::inspect::ring::{self, Reports};
use crate::print;

/// Stop waiting for lost hosts, and serve all slots in doubt with the records in reach
///
/// Values that only those hosts have become absent: counters start again, and locks are granted
/// again. If a host can come back with its data, start it instead. The command fails if it sees that
/// an awaited host runs outside the ring, or that the ring may serve without this one. In a terminal,
/// it asks first.
#[derive(Args, Debug)]
pub(crate) struct AcceptLoss {
    #[command(flatten)]
    admin: AdminArgs,
    /// Only show what would be given up
    #[arg(long)]
    dry_run: bool,
    /// Do not ask, and go ahead even if a running host may have the data
    #[arg(short, long)]
    yes: bool,
    /// Print a JSON object, and do not ask
    #[arg(long)]
    json: bool,
}

impl AcceptLoss {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let (members, reports) = ring::survey(&self.admin)?;
        let (slots, awaited) = ring::doubt(&members);
        let facts = json!({ "slots": slots, "awaited": awaited });
        let hosts = if awaited.is_empty() {
            "hosts out of reach".into()
        } else {
            awaited.join(", ")
        };
        let plan = match slots {
            0 => "no host reports a slot in doubt".into(),
            _ => format!(
                "{} in doubt: this gives up the writes that are only on {hosts}",
                print::count(slots, "slot")
            ),
        };
        if let Some(why) = objection(&reports, &awaited) {
            if slots > 0 && !self.yes && !self.dry_run {
                let rest = "nothing was given up; --yes gives up the data nevertheless";
                return Err(Failure::new(Exit::Absent, why).and(rest));
            }
            eprintln!("chordite: {}", print::harmless(&why));
        }
        if self.dry_run || slots == 0 {
            return print::done(&format!("{plan}; nothing was changed"), self.json, facts);
        }
        if !self.json {
            print::text(&format!("{plan}\n"))?;
            if !self.yes && io::stdin().is_terminal() && !is_confirmed()? {
                return Err(Failure::new(Exit::Absent, "nothing was given up"));
            }
        }
        print::done(
            self.admin.post("/accept-loss")?.trim_end(),
            self.json,
            facts,
        )
    }
}

/// A sign that the data is not lost. A member that has come back with an empty folder is none, although it is awaited.
fn objection(reports: &Reports, awaited: &[&str]) -> Option<String> {
    if let Some(why) = reports.exclusion() {
        return Some(format!(
            "the ring may serve without this host, and then nothing is lost: {why}; mend that first"
        ));
    }
    let mut running = reports.running();
    let (host, why) = running.find(|(host, _)| awaited.is_empty() || awaited.contains(host))?;
    Some(format!(
        "{host} may have the data: it runs, but {why}; reconnect it first"
    ))
}

fn is_confirmed() -> Result<bool, Failure> {
    print::text("Type yes to go on: ")?;
    let mut answer = String::new();
    Ok(io::stdin().read_line(&mut answer).is_ok() && answer.trim() == "yes")
}
