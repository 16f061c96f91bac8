//! `chordite reload` and `chordite log-level`, which change a running node. From other hosts, a
//! node accepts them only with the password of an admin.

use std::path::PathBuf;

use clap::Args;
use files::config::LogLevel;
use files::exit::Exit;

use crate::admin::AdminArgs;
use crate::failure::Failure;
use crate::start::serve;
use crate::{address, print};

/// Make a node read its configuration, key and certificates again
///
/// If one of them is not valid, nothing changes. The node reports which settings have changed and
/// which need a restart. SIGHUP does the same.
#[derive(Args, Debug)]
pub(crate) struct Reload {
    #[command(flatten)]
    change: ChangeArgs,
}

/// Change which messages a node logs, until its next reload
#[derive(Args, Debug)]
pub(crate) struct LogLevelArgs {
    /// The least important messages to log
    #[arg(value_parser = clap::builder::PossibleValuesParser::new(LogLevel::WORDS))]
    level: String,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Args, Debug)]
struct ChangeArgs {
    #[command(flatten)]
    admin: AdminArgs,
    /// The node's configuration file, instead of its address
    #[arg(
        short = 'c',
        long = "config",
        value_name = "FILE",
        conflicts_with = "address"
    )]
    config: Option<PathBuf>,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

impl Reload {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        self.change.ask("/reload")
    }
}

impl LogLevelArgs {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        self.change.ask(&format!("/log-level/{}", self.level))
    }
}

impl ChangeArgs {
    fn ask(&self, path: &str) -> Result<Exit, Failure> {
        let mut admin = self.admin.clone();
        if let Some(file) = &self.config {
            let config = serve::load(file)?;
            admin.address = address::of_own(config.admin_address);
            // The node has taken another port if a second one has the default address.
            if config.may_move("admin_address")
                && let Ok(status) = admin.get("/status")
                && let Ok(status) = serde_json::from_str::<serde_json::Value>(&status)
                && status["name"] != config.advertise.as_str()
            {
                return Err(Failure::usage(format!(
                    "another node has the address {}: give -a with the admin address in this node's log",
                    admin.address
                )));
            }
        }
        let said = admin.post(path)?;
        print::done(said.trim_end(), self.json, serde_json::json!({}))
    }
}
