//! `chordite ready`: `/readyz` for scripts and containers.

use std::time::Duration;

use clap::Args;
use files::exit::Exit;
use runtime::{NOT_STOPPING, SHARDS_ANSWER};

use crate::admin::AdminArgs;
use crate::failure::Failure;
use crate::http::Response;
use crate::wait::repeat;
use crate::{duration, print};

/// Tell whether a node serves. Exit 1 when it does not, or does not answer
#[derive(Args, Debug)]
pub(crate) struct Ready {
    /// Also demand that all copies in its ring are complete
    #[arg(long, visible_alias = "level")]
    in_sync: bool,
    /// Tell instead whether the ring serves all keys if this host stops now
    #[arg(long)]
    to_stop: bool,
    /// With --to-stop: also succeed if the node is outside the ring, where it serves no key
    #[arg(long, requires = "to_stop")]
    or_outside: bool,
    /// Tell instead whether it can serve or relay any key, as a load balancer asks
    #[arg(long, conflicts_with_all = ["in_sync", "to_stop"])]
    serving: bool,
    /// Wait so long for it
    #[arg(long, value_name = "TIME", default_value = "0", value_parser = duration::parse_or_zero)]
    wait: Duration,
    #[command(flatten)]
    admin: AdminArgs,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

impl Ready {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let (is_ready, said) = repeat(self.wait, || self.ask(), |(is_ready, _)| *is_ready);
        print::done(&said, self.json, serde_json::json!({ "ready": is_ready }))?;
        Ok(if is_ready { Exit::Ok } else { Exit::Absent })
    }

    fn query(&self) -> String {
        let in_sync = self.in_sync;
        match self.to_stop {
            true => format!("to-stop&in-sync={in_sync}"),
            false if self.serving => "serving".into(),
            false => format!("in-sync={in_sync}"),
        }
    }

    /// Whether the node is ready now, and the words for that.
    fn ask(&self) -> (bool, String) {
        if self.or_outside && readyz(&self.admin, "serving").is_ok_and(|it| is_outside(&it)) {
            return (true, "ready to stop: this node is outside the ring".into());
        }
        match readyz(&self.admin, &self.query()) {
            Ok(answer) => (answer.status == 200, answer.text().trim_end().to_owned()),
            Err(failure) => (false, failure.message),
        }
    }
}

/// The first answer that says "ready", or else the last one.
pub(crate) fn wait(
    admin: &AdminArgs,
    is_in_sync: bool,
    limit: Duration,
) -> Result<Response, Failure> {
    let ask = || readyz(admin, &format!("in-sync={is_in_sync}"));
    repeat(limit, ask, |answer| {
        answer.as_ref().is_ok_and(|it| it.status == 200)
    })
}

fn readyz(admin: &AdminArgs, query: &str) -> Result<Response, Failure> {
    Ok(admin.ask("GET", &format!("/readyz?{query}"), &[])?.1)
}

/// Reads the answer of `/readyz?serving`. A node that stops may still hand over its values, and one
/// whose shards are late cannot tell.
fn is_outside(answer: &Response) -> bool {
    let lacks = |check| answer.text().contains(&format!("[-] {check}"));
    answer.status == 503 && !lacks(NOT_STOPPING) && !lacks(SHARDS_ANSWER)
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    fn query(line: &str) -> Option<String> {
        let command = Ready::augment_args(Command::new("ready"));
        let matches = command.try_get_matches_from(line.split(' ')).ok()?;
        Some(Ready::from_arg_matches(&matches).unwrap().query())
    }

    #[test]
    fn both_names_of_in_sync_ask_the_same() {
        assert_eq!(query("ready").unwrap(), "in-sync=false");
        for flag in ["--in-sync", "--level"] {
            let with = |more| query(&format!("ready {flag}{more}"));
            assert_eq!(with("").unwrap(), "in-sync=true");
            assert_eq!(with(" --to-stop").unwrap(), "to-stop&in-sync=true");
            assert_eq!(with(" --serving"), None);
        }
    }
}
