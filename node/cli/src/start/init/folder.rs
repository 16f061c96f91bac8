//! The folder of `chordite init`: the places of its files, and the hosts that it knows.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use files::ca;
use files::whole_file::PUBLIC;
use proto::identity;
use proto::peer::NodeName;

use super::plan::Plan;
use super::report::quoted;
use crate::failure::Failure;
use crate::print;
use crate::start::bundle;
use crate::start::bundle::{CONFIG_FILE, PASSWORD_FILE, unwritable};

#[derive(Clone, Copy, Debug)]
pub(in crate::start) struct Folder<'a>(pub(in crate::start) &'a Path);

impl Folder<'_> {
    /// Waits for other runs, each of which would drop the other one's hosts.
    pub(in crate::start) fn lock(self) -> Result<Option<File>, Failure> {
        let lock = || File::open(self.0).and_then(|dir| dir.lock().map(|()| dir));
        self.0
            .exists()
            .then(lock)
            .transpose()
            .map_err(unwritable(self.0))
    }

    /// A command with these flags for this folder.
    pub(super) fn init(self, flags: &str) -> String {
        let dir = quoted(&self.0.display().to_string());
        format!("chordite init --dir {dir} {flags}")
    }

    pub(in crate::start) fn authority(self) -> PathBuf {
        self.0.join(CA_FOLDER)
    }

    pub(in crate::start) fn bundle(self, name: &NodeName) -> PathBuf {
        self.0.join(name.host())
    }

    pub(in crate::start) fn has_bundle(self, name: &NodeName) -> bool {
        self.bundle(name).join(CONFIG_FILE).exists()
    }

    /// The place of a bundle after `--remove`. Its certificate may still have to be revoked.
    pub(super) fn removed(self, name: &NodeName) -> PathBuf {
        self.0.join(format!("{}{REMOVED}", name.host()))
    }

    /// The hosts that `--remove` has recorded, each with its former bundle.
    pub(in crate::start) fn removed_hosts(self) -> Result<BTreeMap<String, PathBuf>, Failure> {
        let mut hosts = BTreeMap::new();
        for entry in fs::read_dir(self.0).map_err(wrong(self.0))? {
            let dir = entry.map_err(wrong(self.0))?.path();
            let host = dir
                .file_name()
                .and_then(|it| it.to_str()?.strip_suffix(REMOVED));
            if let Some(host) = host.filter(|_| dir.is_dir()) {
                hosts.insert(host.to_owned(), dir.clone());
            }
        }
        Ok(hosts)
    }

    pub(in crate::start) fn plan(self) -> Result<Option<Plan>, Failure> {
        let file = self.0.join(PLAN_FILE);
        if !file.exists() {
            return Ok(None);
        }
        let mut plan: Plan = serde_json::from_str(&bundle::read(&file)?).map_err(wrong(&file))?;
        crate::certificates::ca::parse_ring(&plan.ring).map_err(wrong(&file))?;
        let file = self.0.join(CHOSEN_FILE);
        if file.exists() {
            plan.chosen = serde_json::from_str(&bundle::read(&file)?).map_err(wrong(&file))?;
        }
        Ok(Some(plan))
    }

    pub(super) fn write_plan(self, plan: &Plan) -> Result<(), Failure> {
        bundle::write(&self.0.join(PLAN_FILE), &print::json(plan)?, PUBLIC)?;
        // This file comes second, so that an interrupted run never passes a guess off as a choice.
        if !plan.chosen.is_empty() {
            let chosen = print::json(&plan.chosen)?;
            bundle::write(&self.0.join(CHOSEN_FILE), &chosen, PUBLIC)?;
        }
        Ok(())
    }

    /// The hosts of the plan, and then those of further bundles: older plans list at most three.
    pub(in crate::start) fn hosts(self, plan: &Plan) -> Result<Vec<NodeName>, Failure> {
        let listed = plan.bootstrappers.iter().map(|it| NodeName::parse(it));
        let mut hosts: Vec<_> = listed
            .collect::<Result<_, _>>()
            .map_err(wrong(&self.0.join(PLAN_FILE)))?;
        if !self.0.exists() {
            return Ok(hosts);
        }
        let count = hosts.len();
        for entry in fs::read_dir(self.0).map_err(wrong(self.0))? {
            let dir = entry.map_err(wrong(self.0))?.path();
            let cert = dir.join(ca::CERT_FILE);
            let is_listed = hosts.iter().any(|it| self.bundle(it) == dir);
            if !is_listed && dir.join(CONFIG_FILE).exists() && cert.exists() {
                let own =
                    identity::read_pem(bundle::read(&cert)?.as_bytes()).map_err(wrong(&cert))?;
                // Under another name, it is a copy or a removed bundle.
                hosts.extend((self.bundle(&own.name) == dir).then_some(own.name));
            }
        }
        hosts[count..].sort();
        Ok(hosts)
    }

    pub(in crate::start) fn is_revoked(self, name: &NodeName) -> Result<bool, Failure> {
        let cert = self.bundle(name).join(ca::CERT_FILE);
        Ok(cert.exists() && ca::is_revoked(&self.authority(), &cert)?)
    }

    /// Renames a bundle. One that was removed earlier under the same name gets a number.
    pub(super) fn remove(self, name: &NodeName) -> Result<(), Failure> {
        let (from, to) = (self.bundle(name), self.removed(name));
        if !from.exists() {
            // `chordite deploy` needs the record even if the bundle is lost.
            return create(&to);
        }
        if to.exists() {
            let mut numbered = (1..).map(|number| to.with_extension(format!("removed.~{number}~")));
            let free = numbered
                .find(|it| !it.exists())
                .expect("some number is free");
            fs::rename(&to, &free).map_err(unwritable(&free))?;
        }
        fs::rename(from, &to).map_err(unwritable(&to))
    }
}

/// Whether a bundle of this host would take the place of another file.
pub(super) fn is_reserved(host: &str) -> bool {
    [
        CA_FOLDER,
        PLAN_FILE,
        CHOSEN_FILE,
        HISTORY_FILE,
        PASSWORD_FILE,
        OLD_PASSWORD_FILE,
    ]
    .contains(&host)
        || host.ends_with(REMOVED)
}

pub(super) fn create(dir: &Path) -> Result<(), Failure> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .map_err(unwritable(dir))
}

pub(super) fn wrong<E: std::fmt::Display>(path: &Path) -> impl Fn(E) -> Failure {
    move |error| Failure::usage(format!("{}: {error}", path.display()))
}

pub(super) const OLD_PASSWORD_FILE: &str = "password.old";
pub(super) const HISTORY_FILE: &str = "history.json";
const REMOVED: &str = ".removed";
const CA_FOLDER: &str = "ca";
const PLAN_FILE: &str = "ring.json";
const CHOSEN_FILE: &str = "chosen.json";
