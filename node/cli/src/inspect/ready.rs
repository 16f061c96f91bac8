//! `chordite ready`: `/readyz` for scripts and containers.

use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use files::exit::Exit;

use crate::admin::AdminArgs;
use crate::failure::Failure;
use crate::http::Response;
use crate::{duration, print};

/// Tell whether a node serves. Exit 1 when it does not, or does not answer
#[derive(Args, Debug)]
pub(crate) struct Ready {
    /// Also demand that all copies of its values are complete
    #[arg(long)]
    level: bool,
    /// Tell instead whether the ring serves all keys if this host stops now
    #[arg(long)]
    to_stop: bool,
    /// Tell instead whether it can serve or relay any key, as a load balancer asks
    #[arg(long, conflicts_with_all = ["level", "to_stop"])]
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
        let answer = match self.to_stop {
            true => wait_for(
                &self.admin,
                &format!("/readyz?to-stop&level={}", self.level),
                self.wait,
            ),
            false if self.serving => wait_for(&self.admin, "/readyz?serving", self.wait),
            false => wait(&self.admin, self.level, self.wait),
        };
        let (is_ready, said) = match answer {
            // An older node ignores the question.
            Ok(answer)
                if self.to_stop
                    && answer.status == 200
                    && !answer.text().contains("ready to stop") =>
            {
                (false, TOO_OLD.into())
            }
            Ok(answer) => (answer.status == 200, answer.text().trim_end().to_owned()),
            Err(failure) => (false, failure.message),
        };
        print::done(&said, self.json, serde_json::json!({ "ready": is_ready }))?;
        Ok(if is_ready { Exit::Ok } else { Exit::Absent })
    }
}

/// The first answer that says "ready", or else the last one.
pub(crate) fn wait(
    admin: &AdminArgs,
    is_level: bool,
    limit: Duration,
) -> Result<Response, Failure> {
    wait_for(admin, &format!("/readyz?level={is_level}"), limit)
}

fn wait_for(admin: &AdminArgs, path: &str, limit: Duration) -> Result<Response, Failure> {
    let start = Instant::now();
    loop {
        let answer = admin.ask("GET", path, &[]).map(|(_, answer)| answer);
        if answer.as_ref().is_ok_and(|it| it.status == 200) || start.elapsed() >= limit {
            return answer;
        }
        thread::sleep(Duration::from_millis(200));
    }
}

const TOO_OLD: &str = "the node runs an older version, and cannot tell: use `chordite ready \
                       --level` on all hosts";
