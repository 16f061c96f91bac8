//! The ring that the folder of `chordite init` describes. It is read at once, so that a later `init`
//! changes nothing in a run that has begun.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use files::ca::{self, CA_CERT_FILE, CERT_FILE, KEY_FILE, Keep};
use files::config::{Config, edit, keys};
use files::whole_file::PRIVATE;
use proto::chord::FoundingRule;
use proto::peer::NodeName;
use proto::tls;
use tempfile::TempDir;

use super::Deploy;
use super::data_folder;
use super::facts::Facts;
use super::plan::Difference;
use crate::failure::Failure;
use crate::start::bundle::{self, CONFIG_FILE, EXPECT, FILES, PASSWORD_FILE, unwritable};
use crate::start::init::{Folder, History, Urls, choices};

#[derive(Clone)]
pub(super) struct Wanted {
    pub(super) dir: PathBuf,
    pub(super) history: History,
    /// At least one.
    pub(super) bundles: Vec<Bundle>,
    /// The hosts of `--without`, which are neither in `bundles` nor in `removed`.
    pub(super) left_out: BTreeSet<String>,
    /// The hosts that `init --remove` has recorded, and that have not been added again.
    pub(super) removed: Vec<Removed>,
    pub(super) urls: Urls,
    /// The same ring once it runs, if some of these bundles could found a second one.
    pub(super) closed: Option<Box<Self>>,
}

#[derive(Clone)]
pub(super) struct Bundle {
    pub(super) name: NodeName,
    pub(super) config: Config,
    /// The contents of [`FILES`].
    texts: Vec<String>,
    /// The names and contents of its disk keys.
    pub(super) disk_keys: Vec<(String, Vec<u8>)>,
    /// The configuration in the folder, if this one differs from it by a closed founding.
    open_text: Option<String>,
}

#[derive(Clone)]
pub(super) struct Removed {
    /// The record has no port.
    pub(super) host: String,
    pub(super) is_revoked: bool,
    /// `None` if the bundle was lost before the removal.
    key: Option<String>,
}

impl Wanted {
    pub(super) fn read(flags: &Deploy) -> Result<Self, Failure> {
        let dir = &flags.dir;
        let folder = Folder(dir);
        let _lock = folder.lock()?;
        let refusal = |why: String| Failure::usage(format!("{} {why}", dir.display()));
        let plan = folder.plan()?;
        let names = plan.as_ref().map(|it| folder.hosts(it)).transpose()?;
        let names = names.unwrap_or_default();
        let Some(plan) = plan.filter(|_| !names.is_empty()) else {
            return Err(refusal(
                "has no ring: run `chordite init HOST…` first, or name its folder with --dir. \
                 If that is lost, `chordite init --from-hosts HOST…` rebuilds it"
                    .into(),
            ));
        };
        let password = bundle::password(dir)?;
        let mut removed = folder.removed_hosts()?;
        let left_out = BTreeSet::from_iter(flags.without.iter().map(|it| it.host().to_owned()));
        let is_listed = |host: &String| names.iter().any(|it| it.host() == host);
        let mut unknown = left_out.iter().filter(|it| !is_listed(it));
        if let Some(host) = unknown.find(|it| !removed.contains_key(*it)) {
            return Err(refusal(format!("has no host {host}: correct --without")));
        }
        removed.retain(|host, _| !is_listed(host) && !left_out.contains(host));
        let mut bundles = Vec::<Bundle>::new();
        for name in names.iter().filter(|it| !left_out.contains(it.host())) {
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
        if bundles.is_empty() {
            return Err(refusal("has no other hosts than those of --without".into()));
        }
        let configs = Vec::from_iter(bundles.iter().map(|it| &it.config));
        if let Some(open) = choices::open(folder, &plan, &configs) {
            return Err(Failure::usage(open));
        }
        // A bundle may have been edited, or have got a new certificate, since the last `init`.
        let history = History::read(folder)?;
        if !flags.dry_run {
            history.write(folder)?;
        }
        let removed = removed.into_iter().map(|(host, dir)| {
            let cert = dir.join(CERT_FILE);
            Ok::<_, Failure>(Removed {
                host,
                is_revoked: cert.exists() && ca::is_revoked(&folder.authority(), &cert)?,
                key: bundle::read(&dir.join(KEY_FILE)).ok(),
            })
        });
        let mut wanted = Self {
            dir: dir.clone(),
            history,
            left_out,
            urls: Urls::of(
                folder,
                &bundles[0].config,
                flags.show_password.then_some(&password),
            ),
            bundles,
            removed: removed.collect::<Result<_, _>>()?,
            closed: None,
        };
        wanted.closed = wanted.close(|value| plan.names_founding(value));
        Ok(wanted)
    }

    /// `is_chosen` tells whether the operator has asked for this value of `bootstrap_expect`.
    fn close(&self, is_chosen: impl Fn(Option<&str>) -> bool) -> Option<Box<Self>> {
        // Nodes without a folder are blank after each restart, and have to found their ring again.
        let is_due = |it: &Bundle| {
            it.config.data_dir.is_some()
                && !it.only_joins()
                && !is_chosen(edit::value(it.text(CONFIG_FILE), EXPECT))
        };
        let closed = |it: &Bundle| if is_due(it) { it.closed() } else { it.clone() };
        self.bundles.iter().any(is_due).then(|| {
            Box::new(Self {
                bundles: self.bundles.iter().map(closed).collect(),
                ..self.clone()
            })
        })
    }

    /// Notes in the folder that its ring has run. A folder that is read-only stays as it is.
    pub(super) fn store_run(&self) {
        let folder = Folder(&self.dir);
        if let Err(failure) = folder.lock().and_then(|_lock| History::note_run(folder)) {
            eprintln!("chordite: {}", failure.message);
        }
    }

    /// Writes the closed founding into the folder, for those who install a bundle by hand. A failure
    /// stops nothing, because each run closes the founding again.
    pub(super) fn store_closing(&self) {
        let store = |bundle: &Bundle| -> Result<(), Failure> {
            let folder = Folder(&self.dir);
            let _lock = folder.lock()?;
            let file = folder.bundle(&bundle.name).join(CONFIG_FILE);
            // A later `init` may have changed the bundle, and has then closed it too.
            if bundle::read(&file).ok() != bundle.open_text {
                return Ok(());
            }
            let mode = fs::metadata(&file).map_or(PRIVATE, |it| it.permissions().mode());
            bundle::write(&file, bundle.text(CONFIG_FILE), mode)
        };
        let mut closed = self.bundles.iter().filter(|it| it.open_text.is_some());
        if let Err(failure) = closed.try_for_each(store) {
            eprintln!(
                "chordite: {}; set {EXPECT} = never in the bundles before you install one by hand",
                failure.message
            );
        }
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
        let disk_key = |name: &str| {
            let file = dir.join(name);
            let key = input::bytes(&file).map_err(|error| {
                Failure::usage(format!(
                    "cannot read {0}: {error}; put the host's disk key back. `chordite keygen --disk \
                     {0}` makes one for a host that has not used this name yet",
                    file.display()
                ))
            })?;
            Ok::<_, Failure>((name.to_owned(), key))
        };
        let text = bundle::read(&dir.join(CONFIG_FILE))?;
        Ok(Self {
            name: name.clone(),
            config,
            texts: texts.collect::<Result<_, _>>()?,
            disk_keys: bundle::disk_keys(&text)
                .map(disk_key)
                .collect::<Result<_, _>>()?,
            open_text: None,
        })
    }

    fn closed(&self) -> Self {
        let key = keys::find(EXPECT).expect("a key of the table");
        let text = |(file, text): (&str, &str)| match file {
            CONFIG_FILE => edit::with(text, key, "never"),
            _ => text.to_owned(),
        };
        Self {
            texts: self.files().map(text).collect(),
            open_text: Some(self.text(CONFIG_FILE).to_owned()),
            ..self.clone()
        }
    }

    /// The host's configuration with this bundle's `split`, if it names no choice. An update starts the
    /// new program before the host has its new bundle, and that program would refuse meanwhile.
    pub(super) fn amended(&self, installed: &Facts) -> Option<String> {
        let key = keys::find("cross_slot_multi").expect("a key of the table");
        let old = installed.text(CONFIG_FILE)?;
        (self.config.splits_multi && edit::value(old, key.name).is_none())
            .then(|| edit::with(old, key, "split"))
    }

    pub(super) fn data_dir(&self) -> String {
        data_folder::path_in(self.text(CONFIG_FILE), &self.name)
    }

    /// Whether its node neither founds a ring nor votes for one.
    pub(super) fn only_joins(&self) -> bool {
        self.open_text.is_some() || self.config.founding_rule() == FoundingRule::Never
    }

    pub(super) fn files(&self) -> impl Iterator<Item = (&'static str, &str)> {
        FILES.into_iter().zip(self.texts.iter().map(String::as_str))
    }

    pub(super) fn text(&self, file: &str) -> &str {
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
        let trusted = installed.text(CA_CERT_FILE).unwrap_or_default();
        let drops_authority = !bundle::trusts_all(self.text(CA_CERT_FILE), trusted);
        let (Some(old), new) = (installed.text(CONFIG_FILE), self.text(CONFIG_FILE)) else {
            return Ok(Difference {
                changed,
                needs_restart: true,
                drops_authority,
            });
        };
        let keys = keys::KEYS.iter().map(|it| it.name);
        let keys = Vec::from_iter(keys.filter(|it| edit::value(old, it) != edit::value(new, it)));
        if !keys.is_empty() && bundle::other_lines(old) == bundle::other_lines(new) {
            changed.retain(|it| *it != CONFIG_FILE);
        }
        changed.splice(..0, keys);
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
            drops_authority,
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
