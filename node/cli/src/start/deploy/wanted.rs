//! The ring that the folder of `chordite init` describes. It is read at once, so that a later `init`
//! changes nothing in a run that has begun.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use files::ca::{self, CA_CERT_FILE, CERT_FILE, KEY_FILE, Keep};
use files::config::{Config, edit, keys};
use files::whole_file::PRIVATE;
use proto::peer::NodeName;
use proto::tls;
use tempfile::TempDir;

use super::facts::Facts;
use super::plan::Difference;
use crate::failure::Failure;
use crate::start::bundle::{self, CONFIG_FILE, FILES, PASSWORD_FILE, unwritable};
use crate::start::init::{Folder, Urls};

pub(super) struct Wanted {
    pub(super) dir: PathBuf,
    /// At least one.
    pub(super) bundles: Vec<Bundle>,
    /// The hosts that `init --remove` has recorded, and that have not been added again.
    pub(super) removed: Vec<Removed>,
    pub(super) urls: Urls,
}

pub(super) struct Bundle {
    pub(super) name: NodeName,
    pub(super) config: Config,
    /// The contents of [`FILES`].
    texts: Vec<String>,
}

pub(super) struct Removed {
    /// The record has no port.
    pub(super) host: String,
    pub(super) is_revoked: bool,
    /// `None` if the bundle was lost before the removal.
    key: Option<String>,
}

impl Wanted {
    pub(super) fn read(dir: &Path) -> Result<Self, Failure> {
        let folder = Folder(dir);
        let _lock = folder.lock()?;
        let refusal = |why: String| Failure::usage(format!("{} {why}", dir.display()));
        let names = match folder.plan()? {
            Some(plan) => folder.hosts(&plan)?,
            None => Vec::new(),
        };
        if names.is_empty() {
            return Err(refusal(
                "has no ring: run `chordite init HOST…` first, or name its folder with --dir"
                    .into(),
            ));
        }
        let password = bundle::password(dir)?;
        let mut bundles = Vec::<Bundle>::new();
        for name in &names {
            let remove = format!("`chordite init --remove {}`", name.host());
            if !folder.has_bundle(name) {
                return Err(refusal(format!(
                    "has no bundle of {name}: put it back, or take the host out with {remove}"
                )));
            }
            if folder.is_revoked(name)? {
                return Err(refusal(format!("has revoked {name}: run {remove}")));
            }
            let bundle = Bundle::read(name, &folder.bundle(name))?;
            let keep = Keep::AuthoritiesAndRevocations;
            let trusted = bundle::read(&folder.authority().join(CA_CERT_FILE))?;
            if bundle.text(PASSWORD_FILE).trim() != password
                || would_change_trust(&trusted, bundle.text(CA_CERT_FILE), keep)?
            {
                return Err(refusal(format!(
                    "has another password or ca.pem than the bundle of {name}: run `chordite init --update`"
                )));
            }
            if let Some(first) = bundles
                .first()
                .filter(|it| !bundle::can_link(&it.config, &bundle.config))
            {
                return Err(refusal(format!(
                    "has settings with which {} and {name} refuse each other: `chordite init --update \
                     --set KEY=VALUE` changes all bundles",
                    first.name
                )));
            }
            bundles.push(bundle);
        }
        let removed = folder.removed_hosts()?.into_iter();
        let removed = removed.filter(|(host, _)| names.iter().all(|it| it.host() != host));
        let removed = removed.map(|(host, dir)| {
            let cert = dir.join(CERT_FILE);
            Ok::<_, Failure>(Removed {
                host,
                is_revoked: cert.exists() && ca::is_revoked(&folder.authority(), &cert)?,
                key: bundle::read(&dir.join(KEY_FILE)).ok(),
            })
        });
        Ok(Self {
            dir: dir.to_owned(),
            urls: Urls::of(folder, &bundles[0].config, &password),
            bundles,
            removed: removed.collect::<Result<_, _>>()?,
        })
    }
}

impl Bundle {
    fn read(name: &NodeName, dir: &Path) -> Result<Self, Failure> {
        let config = bundle::config(dir)?;
        if config.advertise != *name {
            return Err(Failure::usage(format!(
                "{}: advertise is {}: set it back to {name}",
                dir.join(CONFIG_FILE).display(),
                config.advertise
            )));
        }
        let texts = FILES.iter().map(|file| bundle::read(&dir.join(file)));
        Ok(Self {
            name: name.clone(),
            config,
            texts: texts.collect::<Result<_, _>>()?,
        })
    }

    pub(super) fn files(&self) -> impl Iterator<Item = (&'static str, &str)> {
        FILES.into_iter().zip(self.texts.iter().map(String::as_str))
    }

    fn text(&self, file: &str) -> &str {
        let found = self.files().find(|(name, _)| *name == file);
        found.expect("a bundle has this file").1
    }

    /// Whether the host has the key of another node, which `chordite install` never replaces.
    pub(super) fn has_rival(&self, installed: &Facts) -> bool {
        is_other_key(self.text(KEY_FILE), installed)
    }

    /// The changes that `chordite install` would make to a host's files.
    pub(super) fn difference(&self, installed: &Facts) -> Result<Difference, Failure> {
        let mut changed = Vec::new();
        for (file, new) in self.files() {
            let is_changed = match (file, installed.text(file)) {
                (_, None) => true,
                (KEY_FILE, Some(_)) => false,
                (_, Some(old)) if old == new.trim_end() => false,
                (CERT_FILE, Some(old)) => !bundle::is_newer(old, new),
                (CA_CERT_FILE, Some(old)) => would_change_trust(new, old, Keep::Revocations)?,
                (_, Some(_)) => true,
            };
            changed.extend(is_changed.then_some(file));
        }
        let (Some(old), new) = (installed.text(CONFIG_FILE), self.text(CONFIG_FILE)) else {
            return Ok(Difference {
                changed,
                needs_restart: true,
            });
        };
        let keys = keys::KEYS.iter().map(|it| it.name);
        let keys = Vec::from_iter(keys.filter(|it| edit::value(old, it) != edit::value(new, it)));
        if !keys.is_empty() {
            changed.retain(|it| *it != CONFIG_FILE);
            changed.splice(..0, keys);
        }
        // The node refuses a reload whose values do not fit to those that it keeps until a restart.
        let scratch = scratch()?;
        let needs_restart = match (load(&scratch, old)?, load(&scratch, new)?) {
            (Some(old), Some(new)) => !old.renewed(&new).is_ok_and(|it| it.waiting.is_empty()),
            // The host's file is broken, so only the running node knows its settings.
            _ => false,
        };
        Ok(Difference {
            changed,
            needs_restart,
        })
    }
}

impl Removed {
    /// Whether another node has taken over this host's name.
    pub(super) fn has_rival(&self, installed: &Facts) -> bool {
        self.key
            .as_ref()
            .is_some_and(|it| is_other_key(it, installed))
    }
}

/// The configuration on a host, unless it is missing or broken.
pub(super) fn installed_config(installed: &Facts) -> Result<Option<Config>, Failure> {
    match installed.text(CONFIG_FILE) {
        Some(text) => load(&scratch()?, text),
        None => Ok(None),
    }
}

/// Configurations from the same folder have the same paths.
fn load(scratch: &TempDir, text: &str) -> Result<Option<Config>, Failure> {
    bundle::write(&scratch.path().join(CONFIG_FILE), text, PRIVATE)?;
    Ok(bundle::config(scratch.path()).ok())
}

/// Whether [`ca::copy_trust`] would change the file `old`. A broken file needs a change too.
fn would_change_trust(new: &str, old: &str, keep: Keep) -> Result<bool, Failure> {
    let (from, to) = (scratch()?, scratch()?);
    for (dir, text) in [(&from, new), (&to, old)] {
        bundle::write(&dir.path().join(CA_CERT_FILE), text, PRIVATE)?;
    }
    if ca::copy_trust(from.path(), to.path(), keep).is_err() {
        return Ok(true);
    }
    let merged = bundle::read(&to.path().join(CA_CERT_FILE))?;
    Ok(pem::parse_many(merged).ok() != pem::parse_many(old).ok())
}

fn is_other_key(own: &str, installed: &Facts) -> bool {
    let public = |pem: &str| tls::public_key(pem.as_bytes()).ok();
    installed
        .text(KEY_FILE)
        .is_some_and(|it| public(own).is_some() && public(it) != public(own))
}

fn scratch() -> Result<TempDir, Failure> {
    let made = tempfile::tempdir().and_then(|dir| {
        fs::set_permissions(dir.path(), Permissions::from_mode(0o700))?;
        Ok(dir)
    });
    made.map_err(unwritable(&std::env::temp_dir()))
}
