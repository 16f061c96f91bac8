//! `chordite upgrade`. From other hosts, a node accepts it only with the password of an admin.

use std::time::{Duration, Instant};

use clap::Args;
use files::exit::Exit;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use proto::peer::NodeName;

use crate::admin::AdminArgs;
use crate::failure::Failure;
use crate::{address, print};

/// Switch the whole ring to the formats of this version; there is no way back
///
/// The command changes nothing while a host is away, or copies are missing. It ends when all copies
/// are marked as complete. New rings start upgraded.
#[derive(Args, Debug)]
pub(crate) struct Upgrade {
    #[command(flatten)]
    admin: AdminArgs,
    /// A host that is gone for good; may be given several times
    #[arg(long, value_name = "HOST:PORT", value_parser = address::parse)]
    without: Vec<NodeName>,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

impl Upgrade {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let without = self
            .without
            .iter()
            .map(NodeName::as_str)
            .collect::<Vec<_>>()
            .join(",");
        let path = format!(
            "/upgrade?without={}",
            utf8_percent_encode(&without, NON_ALPHANUMERIC)
        );
        let deadline = Instant::now() + LEVEL_PATIENCE;
        let (node, answer) = loop {
            // The node waits for a moment before it says that slots are not in sync again yet.
            let (node, answer) = self.admin.ask("POST", &path, &[])?;
            if answer.status != 202 || Instant::now() >= deadline {
                break (node, answer);
            }
        };
        let said = answer.text().trim_end().to_owned();
        match answer.status {
            200 => print::done(&said, self.json, serde_json::json!({})),
            202 | 409 => Err(Failure::new(Exit::Absent, said)),
            status => Err(Failure::new(
                Exit::Network,
                format!("{node} answers {status}: {said}"),
            )),
        }
    }
}

const LEVEL_PATIENCE: Duration = Duration::from_secs(120);
