//! Rebuilds a lost manifest from the log. Where the log allows several answers and a wrong one could
//! cost data, the operator has to choose.

use std::num::NonZeroU16;
use std::path::{Path, PathBuf};
use std::{fs, io};

use files::config::{Config, Minority};
use files::exit::Exit;
use proto::message::level::FormatLevel;
use proto::peer::Peer;
use proto::slot::{SLOTS, Slot};
use storage::wal::cipher::MasterKey;
use thiserror::Error;

use super::folder::{self, DataFolderError};
use super::keys::{self, Keys};
use super::manifest::{
    self, FILE, FORMAT, FORMAT_RANKED, FORMAT_UPGRADED, Manifest, ManifestError,
};
use super::rewrite::RewriteError;
use super::rewrite::generation::Generation;
use super::rewrite::watch::Watch;
use super::survey::{Sample, Survey};
use super::{distrust, mode, segments};

/// The operator's choices.
#[derive(Clone, Copy, Debug)]
pub struct Choices {
    /// The format of the ring: 2 or 3.
    pub format: Option<u32>,
    pub generation: Option<u64>,
    pub virtual_nodes: Option<NonZeroU16>,
    /// Replace a valid manifest, and take `format` even if the log has a higher one.
    pub is_forced: bool,
    pub is_dry_run: bool,
}

#[derive(Debug)]
pub struct Rebuilt {
    pub manifest: Manifest,
    /// Whether the number of virtual nodes is only the usual one for this format.
    pub assumes_virtual_nodes: bool,
    /// Whether the log has too few slots to show that the folders of further shards are lost.
    pub assumes_shards: bool,
    /// The new names of the old manifest and of other generations.
    pub kept: Vec<PathBuf>,
}

/// A problem that the operator has to solve.
#[derive(Debug, Error)]
pub enum RebuildError {
    #[error("its {FILE} is valid: to replace it all the same, add --force")]
    Valid,
    #[error("it has no readable log: check the path; a node starts with an empty folder as it is")]
    NoLog,
    #[error(
        "it has the generations {0:?}: choose one with --generation. After an interrupted rewrite, \
         the older one is complete unless it lacks files. The others are kept as quarantine-N"
    )]
    Generations(Vec<u64>),
    #[error(
        "its log is not that of node {node} in the ring {ring}: give the names that the node had \
         with --advertise and --ring"
    )]
    OtherNode { node: String, ring: String },
    #[error("it is encrypted, and its key was not given: name it with --encryption-key-file")]
    Key,
    #[error(
        "its log fits both formats: add --format 3 if this version founded the ring, or --format 2 \
         if an older one did and the ring was never upgraded"
    )]
    UnknownFormat,
    #[error(
        "its log has format 3: leave out --format 2, or add --force if `chordite status` shows \
         format 2 on the other hosts"
    )]
    LowerFormat,
    #[error(transparent)]
    Folder(#[from] DataFolderError),
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    #[error(transparent)]
    Log(#[from] RewriteError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl RebuildError {
    #[must_use]
    pub const fn exit(&self) -> Exit {
        match self {
            Self::Valid | Self::Generations(_) | Self::UnknownFormat | Self::LowerFormat => {
                Exit::Usage
            }
            Self::Key => Exit::Certificates,
            Self::Log(error) => error.exit(),
            _ => Exit::Data,
        }
    }
}

/// Writes the manifest of the folder `dir`, whose node has the settings `config`.
pub fn rebuild(
    dir: &Path,
    config: &Config,
    keys: Keys,
    choices: Choices,
    watch: &mut Watch<'_>,
) -> Result<Rebuilt, RebuildError> {
    // The lock comes second, so that a folder that is no data folder gets no lock file.
    let (generation, others) = choose_generation(dir, choices.generation)?;
    let _lock = folder::lock(dir)?;
    match Manifest::read(dir) {
        Ok(Some(_)) if manifest::has_level(dir) && !choices.is_forced => {
            return Err(RebuildError::Valid);
        }
        Err(error @ ManifestError::OtherFormat { found: 1.. }) => return Err(error.into()),
        _ => {}
    }
    // The settings may have been read for another folder, or for none.
    let minority = mode::presumed(dir).filter(|_| !config.is_named("minority"));
    let config = &Config {
        minority: minority.unwrap_or(config.minority),
        ..config.clone()
    };
    let sample = Sample::of(&generation)?.ok_or(RebuildError::NoLog)?;
    let blank = Manifest::first(
        config.advertise.as_str(),
        &config.ring,
        generation.shard_count(),
    );
    if blank.node_id()? != sample.header.node {
        let Manifest { node, ring, .. } = blank;
        return Err(RebuildError::OtherNode { node, ring });
    }
    let key = choose_key(&sample, keys)?;
    let survey = Survey::of(&generation, sample.header.node, key, watch)?;
    let (format, level) = if sample.is_format_1 {
        (1, FormatLevel::Compatible)
    } else {
        check_shards(dir, &generation, &survey)?;
        choose_format(&survey, config, choices)?
    };
    let known = choices
        .virtual_nodes
        .or_else(|| virtual_nodes(&survey, config));
    let usual = NonZeroU16::new(config.virtual_nodes).filter(|_| level != FormatLevel::Compatible);
    // A log without ranks may belong to either kind of ring, so the node has to ask its peers.
    let rank_level = if survey.has_ranks {
        Some(FormatLevel::New)
    } else {
        config.allows_ranks().then_some(FormatLevel::Joining)
    };
    let delta_level = match level {
        _ if survey.has_format_5 => level.min(FormatLevel::New),
        FormatLevel::Founding => FormatLevel::Founding,
        _ => FormatLevel::Joining,
    };
    let mut rebuilt = Rebuilt {
        manifest: Manifest {
            format: if survey.has_format_5 {
                manifest::FORMAT_DELTAS
            } else if survey.has_ranks {
                FORMAT_RANKED
            } else {
                format
            },
            level,
            generation: generation.number(),
            founder: level == FormatLevel::Founding,
            virtual_nodes: known.or(usual),
            key_check: keys::check(key),
            rank_level,
            delta_level: Some(delta_level),
            ..blank
        },
        assumes_virtual_nodes: known.is_none(),
        assumes_shards: sample.is_format_1 || survey.shards.len() < TELLING_SLOTS,
        kept: Vec::new(),
    };
    if !choices.is_dry_run {
        // The other generations may have writes that the chosen one lacks.
        if survey.has_ranks && !others.is_empty() {
            distrust::declare(dir)?;
        }
        rebuilt.kept = keep_aside(dir, &others)?;
        rebuilt.manifest.write(dir)?;
    }
    Ok(rebuilt)
}

/// The generation to use, and the numbers of the others that have segments.
fn choose_generation(
    dir: &Path,
    wanted: Option<u64>,
) -> Result<(Generation, Vec<u64>), RebuildError> {
    let mut found = Vec::new();
    for number in manifest::generations(dir)? {
        if segments::holds_segments(&manifest::generation_path(dir, number))? {
            found.push(number);
        }
    }
    let number = match (wanted, &found[..]) {
        (_, []) => return Err(RebuildError::NoLog),
        (None, [only]) => *only,
        (Some(wanted), _) if found.contains(&wanted) => wanted,
        _ => return Err(RebuildError::Generations(found)),
    };
    let last =
        (0..u8::MAX).rfind(|shard| manifest::shard_path(dir, number, (*shard).into()).is_dir());
    let generation = Generation::new(dir, number, last.ok_or(RebuildError::NoLog)? + 1);
    if let Some((_, path)) = generation.shards().find(|(_, path)| !path.is_dir()) {
        return Err(DataFolderError::ShardMissing { path }.into());
    }
    found.retain(|other| *other != number);
    Ok((generation, found))
}

fn choose_key(sample: &Sample, keys: Keys) -> Result<Option<MasterKey>, RebuildError> {
    let mut given = keys.current.into_iter().chain(keys.previous);
    let find = |info| {
        given
            .find(|key| key.opens(&sample.header, &info))
            .ok_or(RebuildError::Key)
    };
    sample.key_info.map(find).transpose()
}

/// Notices that the folders of the last shards are lost: the slots then fit a greater number of shards.
fn check_shards(
    dir: &Path,
    generation: &Generation,
    survey: &Survey,
) -> Result<(), DataFolderError> {
    let fits = |count| {
        survey
            .shards
            .iter()
            .all(|(slot, shard)| u16::from(slot.shard(count)) == *shard)
    };
    let count = generation.shard_count();
    let has_more = survey.shards.len() >= TELLING_SLOTS && (count..=u8::MAX).skip(1).any(fits);
    if has_more || !fits(count) {
        let path = manifest::shard_path(dir, generation.number(), count.into());
        return Err(DataFolderError::ShardMissing { path });
    }
    Ok(())
}

/// The format of the folder and the level of its ring. The level is never `Upgraded`, which would
/// upgrade the peers: a node learns that level from them.
fn choose_format(
    survey: &Survey,
    config: &Config,
    choices: Choices,
) -> Result<(u32, FormatLevel), RebuildError> {
    let is_shared = survey.has_peers || !survey.claims.is_empty();
    let needs_3 =
        survey.has_format_3 || config.minority == Minority::Refuse || config.work().is_some();
    let third = (
        FORMAT_UPGRADED,
        if is_shared {
            FormatLevel::New
        } else {
            FormatLevel::Founding
        },
    );
    match choices.format {
        Some(FORMAT) if !survey.has_format_3 => Ok((FORMAT, FormatLevel::Compatible)),
        Some(FORMAT) if choices.is_forced => Ok((FORMAT_UPGRADED, FormatLevel::Compatible)),
        Some(FORMAT) => Err(RebuildError::LowerFormat),
        // A node without records may never have been in a ring, and must not count as a founder.
        _ if survey.shards.is_empty() && !survey.has_format_3 => Ok((FORMAT, FormatLevel::Joining)),
        Some(_) => Ok(third),
        None if needs_3 => Ok(third),
        None if is_shared => Ok((FORMAT, FormatLevel::Compatible)),
        None => Err(RebuildError::UnknownFormat),
    }
}

/// The number of virtual nodes, if the settings or the log tell it. With `auto`, a folder has the
/// default, or one if an older version created it. Claimed ranges of slots end at virtual nodes: at
/// half or more of the positions in use, and at about one in a hundred of all others.
fn virtual_nodes(survey: &Survey, config: &Config) -> Option<NonZeroU16> {
    let configured = NonZeroU16::new(config.virtual_nodes);
    if !config.keeps_places {
        return configured;
    }
    let ends_range = |slot: &Slot| {
        let next = Slot::new((slot.number() + 1) % SLOTS);
        survey
            .claims
            .values()
            .any(|it| it.contains(*slot) != it.contains(next))
    };
    let hits: Vec<bool> = (0..config.virtual_nodes)
        .filter_map(|number| Peer::derive(&config.ring_params(), &config.advertise, number))
        .map(|peer| {
            ends_range(&Slot::new(
                (peer.id().high() >> (u64::BITS - SLOTS.ilog2())) as u16,
            ))
        })
        .collect();
    if hits.iter().skip(1).filter(|it| **it).count() * 6 >= hits.len() {
        return configured;
    }
    hits.first()?.then_some(NonZeroU16::MIN)
}

/// Renames the old manifest, and the generations that the next start would remove.
fn keep_aside(dir: &Path, generations: &[u64]) -> io::Result<Vec<PathBuf>> {
    let renamed = generations
        .iter()
        .map(|number| manifest::set_aside(dir, *number));
    let mut kept = renamed.collect::<io::Result<Vec<_>>>()?;
    let mut old = dir.join(format!("{FILE}.old"));
    while old.exists() {
        old.as_mut_os_string().push(".old");
    }
    if dir.join(FILE).exists() {
        fs::rename(dir.join(FILE), &old)?;
        kept.push(old);
    }
    Ok(kept)
}

/// So many slots do not fit a wrong number of shards by chance.
const TELLING_SLOTS: usize = 32;
