//! `chordite leave` and `chordite repair`, which act on the copies of a node's values. From
//! other hosts, a node accepts them only with the password of an admin.

use std::time::Duration;
use std::{mem, thread};

use clap::Args;
use files::exit::Exit;
use serde::Deserialize;

use crate::admin::AdminArgs;
use crate::failure::Failure;
use crate::{admin, duration, print};

/// Retire a node: move all its values to other nodes, and stop it
///
/// The node serves nothing any more, and ends when as many other nodes as there should be have a
/// copy of each of its values. Its data folder is not needed afterwards.
#[derive(Args, Debug)]
pub(crate) struct Leave {
    #[command(flatten)]
    admin: AdminArgs,
    /// Report a failure if the node still has values to move after this time; it goes on
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = duration::parse)]
    limit: Duration,
    /// Begin although the other nodes seem to lack the room or a majority
    #[arg(long)]
    force: bool,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

/// Compare all copies of a node's values now, and send what is missing
///
/// Nodes compare them by themselves every `compare_interval`.
#[derive(Args, Debug)]
pub(crate) struct Repair {
    #[command(flatten)]
    admin: AdminArgs,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

/// The fields of `/status` that tell the progress.
#[derive(Deserialize, Debug)]
struct Status {
    copies: Copies,
    leave_warning: Option<String>,
}

#[derive(Deserialize, Debug)]
struct Copies {
    slots_leaving: u64,
}

impl Leave {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let node = self.admin.name()?;
        let patient = AdminArgs {
            timeout: self.limit,
            ..self.admin.clone()
        };
        let check_ms = u32::try_from(self.limit.as_millis() / 4).unwrap_or(u32::MAX);
        let path = format!("/leave?force={}&check_ms={check_ms}", self.force);
        // The answer comes when other nodes have all values.
        let leaving = thread::spawn(move || patient.post(&path));
        let mut has_warned = false;
        let mut warn_once = |warning: Option<&str>| {
            if let Some(warning) = warning
                && !mem::replace(&mut has_warned, true)
            {
                eprintln!("warning: {warning}");
            }
        };
        let mut left = 0;
        while !leaving.is_finished() {
            if let Ok(answer) = self.admin.get("/status") {
                let status = admin::parse::<Status>(&answer)?;
                warn_once(status.leave_warning.as_deref());
                let now = status.copies.slots_leaving;
                if mem::replace(&mut left, now) != now && now > 0 {
                    eprintln!("{} to move", print::count(now, "slot"));
                }
            }
            thread::sleep(PAUSE);
        }
        let said = match leaving.join().expect("the request does not panic") {
            Err(_) if left > 0 => {
                let left = print::count(left, "slot");
                let why =
                    format!("{node} has not moved its values of {left}: keep its data folder");
                return Err(Failure::new(Exit::Network, why));
            }
            said => said?,
        };
        // A node with few values ends between two questions for the progress.
        warn_once(said.lines().find_map(|it| it.strip_prefix("warning: ")));
        print::done(
            &format!("{node} has left the ring"),
            self.json,
            serde_json::json!({}),
        )
    }
}

impl Repair {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let said = self.admin.post("/repair")?;
        print::done(said.trim_end(), self.json, serde_json::json!({}))
    }
}

/// The time between two questions for the progress.
const PAUSE: Duration = Duration::from_millis(100);
