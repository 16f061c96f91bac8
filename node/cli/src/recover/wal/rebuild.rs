//! `chordite wal rebuild-manifest`; `data::rebuild` does the work.

use std::num::NonZeroU16;

use clap::{Args, value_parser};
use data::rebuild::{Choices, Rebuilt, rebuild};
use files::config::Config;
use files::exit::Exit;
use proto::peer::NodeName;
use serde_json::json;

use super::folder::{FolderArgs, FolderFacts, unusable};
use super::meter;
use crate::failure::Failure;
use crate::{address, print};

/// Write a lost or damaged manifest.json again, from the log; no file is removed
#[derive(Args, Debug)]
pub(crate) struct RebuildManifest {
    #[command(flatten)]
    folder: FolderArgs,
    /// The name that the node had, instead of that in the configuration
    #[arg(long, value_name = "HOST:PORT", value_parser = address::parse, required_unless_present = "config")]
    advertise: Option<NodeName>,
    /// The name of its ring, instead of that in the configuration
    #[arg(long, value_name = "NAME", required_unless_present = "config")]
    ring: Option<String>,
    /// The format of the ring, 2 or 3, if the log does not tell it
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(2..=3))]
    format: Option<u32>,
    /// The generation to use, if the folder has several
    #[arg(long, value_name = "N")]
    generation: Option<u64>,
    /// The number of virtual nodes that the node had
    #[arg(long, value_name = "N")]
    virtual_nodes: Option<NonZeroU16>,
    /// Replace a valid manifest, and take --format 2 even for a log of format 3
    #[arg(long)]
    force: bool,
    /// Only show the result
    #[arg(long)]
    dry_run: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl RebuildManifest {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let (dir, config, keys) = self.folder.locate()?;
        let mut config = config.unwrap_or_else(Config::defaults);
        config.advertise = self.advertise.clone().unwrap_or(config.advertise);
        config.ring = self.ring.clone().unwrap_or(config.ring);
        let choices = Choices {
            format: self.format,
            generation: self.generation,
            virtual_nodes: self.virtual_nodes,
            is_forced: self.force,
            is_dry_run: self.dry_run,
        };
        let Rebuilt {
            manifest,
            assumes_virtual_nodes,
            assumes_shards,
            kept,
        } = meter::watch(|watch| rebuild(&dir, &config, keys, choices, watch))
            .map_err(|error| unusable(&dir, &error, error.exit()))?;

        let kept: Vec<_> = kept.iter().map(|it| it.display().to_string()).collect();
        let places = manifest.virtual_nodes.map_or(1, NonZeroU16::get);
        let mut lines = vec![format!(
            "{} manifest.json for {} log and {}",
            if self.dry_run { "would write" } else { "wrote" },
            if manifest.key_check.is_some() {
                "an encrypted"
            } else {
                "an unencrypted"
            },
            print::count(places, "virtual node"),
        )];
        if assumes_virtual_nodes {
            lines.push("the log does not tell that number: if the node had another, set virtual_nodes, or keys move between hosts".into());
        }
        if assumes_shards && manifest.shards < config.shards {
            lines.push(format!(
                "the folder has {}, and the log cannot confirm that: if the node had {}, restore \
                 the others and repeat this with --force",
                print::count(manifest.shards, "shard"),
                config.shards
            ));
        }
        lines.extend(kept.iter().map(|path| format!("kept {path}")));
        let facts = FolderFacts {
            data_dir: dir.display().to_string(),
            manifest,
        };
        if !self.json {
            print::text(&(facts.render() + "\n"))?;
        }
        let report = json!({ "command": "wal rebuild-manifest", "data_dir": facts.data_dir, "manifest": facts.manifest, "kept": kept });
        print::done(&lines.join("\n"), self.json, report)
    }
}
