//! `chordite forget`. From other hosts, a node accepts it only with the password of an admin.

use clap::Args;
use files::exit::Exit;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::admin::AdminArgs;
use crate::failure::Failure;
use crate::print;

/// Stop showing a host as down, because it will not come back
///
/// This ends the warnings and the alarm on all hosts. Other hosts get its copies at once, without
/// waiting for `repair_delay`. It lowers no majority: a ring of three still needs both other hosts
/// until you add a third. The host may join again.
#[derive(Args, Debug)]
pub(crate) struct Forget {
    /// The host, as `chordite ring` shows it
    #[arg(value_name = "HOST[:PORT]")]
    host: String,
    #[command(flatten)]
    admin: AdminArgs,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

impl Forget {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let host = utf8_percent_encode(&self.host, NON_ALPHANUMERIC);
        let said = self.admin.post(&format!("/forget?host={host}"))?;
        print::done(said.trim_end(), self.json, serde_json::json!({}))
    }
}
