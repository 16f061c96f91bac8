//! `chordite keys`, which reads `/keys` page by page.

use clap::Args;
use files::exit::Exit;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use proto::limits::{NAME_BYTES_MAX, PATTERN_BYTES_MAX};
use serde::{Deserialize, Serialize};

use crate::admin::AdminArgs;
use crate::failure::Failure;
use crate::{admin, print};

/// List the keys of the whole ring, one a line and in no order
///
/// A name that is empty, begins with a quote or is not plain text is shown in quotes, with escapes.
#[derive(Args, Debug)]
pub(crate) struct Keys {
    /// `*` stands for any bytes, `?` for one, `[a-c]` for one of these; `\` escapes
    #[arg(default_value = "*")]
    pattern: String,
    #[command(flatten)]
    admin: AdminArgs,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Deserialize)]
struct Page {
    cursor: u64,
    keys: Vec<Name>,
    unnamed: u64,
}

#[derive(Deserialize, Serialize)]
#[serde(untagged)]
enum Name {
    Text(String),
    Bytes { hex: String },
}

impl Keys {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        if self.pattern.len() > PATTERN_BYTES_MAX {
            return Err(Failure::usage(format!(
                "a pattern has at most {PATTERN_BYTES_MAX} bytes"
            )));
        }
        let pattern = utf8_percent_encode(&self.pattern, NON_ALPHANUMERIC);
        let (mut cursor, mut unnamed, mut keys) = (0, 0, Vec::new());
        loop {
            let page: Page = admin::parse(
                &self
                    .admin
                    .get(&format!("/keys?match={pattern}&cursor={cursor}"))?,
            )?;
            (cursor, unnamed) = (page.cursor, unnamed + page.unnamed);
            if self.json {
                keys.extend(page.keys);
            } else {
                print::text(&page.keys.iter().map(Name::line).collect::<String>())?;
            }
            if cursor == 0 {
                break;
            }
        }
        if self.json {
            print::node_json(
                serde_json::json!({ "keys": keys, "unnamed": unnamed }),
                "keys",
            )?;
        } else if unnamed > 0 {
            eprintln!(
                "chordite: not listed: {} without a stored name. A name of 33 to {NAME_BYTES_MAX} \
                 bytes is stored at its next write after `chordite upgrade`",
                print::count(unnamed, "key")
            );
        }
        Ok(Exit::Ok)
    }
}

impl Name {
    fn line(&self) -> String {
        let is_plain = |text: &str| {
            !text.is_empty() && !text.starts_with('"') && !text.contains(char::is_control)
        };
        let bytes = match self {
            Self::Text(text) if is_plain(text) => return format!("{text}\n"),
            Self::Text(text) => text.clone().into_bytes(),
            Self::Bytes { hex } => hex::decode(hex).unwrap_or_default(),
        };
        print::quoted(&bytes) + "\n"
    }
}
