//! The data folders of stopped nodes as the source of a backup.

use std::path::PathBuf;

use clap::Args;
use data::backup::each_block;
use data::export::{Export, ExportError, Gaps};
use data::keys;
use data::keys::Keys;
use files::exit::Exit;
use proto::peer::NodeName;
use proto::slot::SLOTS;

use super::{Sink, wall_ms};
use crate::failure::Failure;
use crate::recover::wal::meter;
use crate::start::serve;

#[derive(Args, Debug)]
pub(super) struct FolderArgs {
    /// Read this data folder of a stopped node instead of a running ring; repeat it for each host
    #[arg(long, value_name = "DATA_DIR", conflicts_with = "address")]
    from: Vec<PathBuf>,
    /// The configuration of any of these nodes, for its disk key, minority, eviction and tombstone_age
    #[arg(short = 'c', long, value_name = "FILE", requires = "from")]
    config: Option<PathBuf>,
    /// The key of an encrypted folder, instead of that in the configuration; may be repeated
    #[arg(long, value_name = "FILE", requires = "from")]
    encryption_key_file: Vec<PathBuf>,
    /// State that these are the folders of all hosts, which formats 1 and 2 do not record
    #[arg(long, requires = "from")]
    all_hosts: bool,
}

impl FolderArgs {
    /// `None` if no folder is named.
    pub(super) fn open(&self) -> Result<Option<Export>, Failure> {
        if self.from.is_empty() {
            return Ok(None);
        }
        let config = self.config.as_deref().map(serve::load).transpose()?;
        let read = self
            .encryption_key_file
            .iter()
            .map(|file| keys::read("--encryption-key-file", file));
        let mut keys = read.collect::<Result<Vec<_>, _>>()?;
        if let Some(config) = config.as_ref().filter(|_| keys.is_empty()) {
            let Keys { current, previous } = Keys::of(config)?;
            keys.extend(current.into_iter().chain(previous));
        }
        Ok(Some(meter::watch(|watch| {
            Export::open(&self.from, &keys, config.as_ref(), watch)
        })?))
    }

    /// The reason why a backup of these folders is partial. That is a failure unless it is allowed.
    pub(super) fn lack(
        &self,
        export: &Export,
        is_allowed: bool,
    ) -> Result<Option<String>, Failure> {
        let Some(gaps) = export
            .gaps()
            .filter(|it| !(it.is_old_format && self.all_hosts))
        else {
            return Ok(None);
        };
        let (lack, remedy) = describe(&gaps);
        if is_allowed {
            return Ok(Some(lack));
        }
        Err(Failure::new(
            Exit::Data,
            format!("{lack}: {remedy}, or save what is there with --partial"),
        ))
    }
}

pub(super) fn copy(export: &Export, sink: &mut Sink<'_>) -> Result<(), Failure> {
    let mut taken = Ok(());
    meter::watch(|watch| {
        each_block(export, wall_ms(), watch, &mut |block| {
            taken = sink(block);
            taken.is_ok()
        })
    })?;
    taken
}

/// The gaps in words, and their remedy.
fn describe(gaps: &Gaps) -> (String, &'static str) {
    if gaps.is_old_format {
        let lack =
            "folders of formats 1 and 2 do not tell whether other hosts have further records";
        return (
            lack.into(),
            "give the folders of all hosts and add --all-hosts",
        );
    }
    if gaps.lacks_whole_copies && gaps.hosts.is_empty() {
        let lack = format!(
            "{} of {SLOTS} slots may lack writes, because their folders were salvaged, restored, \
             in repair or in an upgrade",
            gaps.slots
        );
        return (lack, "start the ring and back it up while it runs");
    }
    let hosts: Vec<_> = gaps.hosts.iter().map(NodeName::as_str).collect();
    let hosts = if hosts.is_empty() {
        "other hosts".into()
    } else {
        hosts.join(", ")
    };
    let lack = format!(
        "{} of {SLOTS} slots may have newer records on {hosts}",
        gaps.slots
    );
    (
        lack,
        "add their folders with --from (with minority = refuse and -c, a majority is enough)",
    )
}

impl From<ExportError> for Failure {
    fn from(error: ExportError) -> Self {
        Self::new(error.exit(), error.to_string())
    }
}
