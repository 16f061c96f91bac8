//! The password of the user `default`, and the old one that nodes accept while applications change over.

use std::fs;
use std::path::Path;

use files::config::edit;
use files::whole_file::PRIVATE;
use proto::id::Id;

use super::folder::OLD_PASSWORD_FILE;
use crate::certificates::keygen;
use crate::failure::Failure;
use crate::start::bundle;
use crate::start::bundle::{PASSWORD_FILE, unwritable};

pub(super) struct Passwords {
    pub(super) current: String,
    old: Option<String>,
    drops_old: bool,
}

impl Passwords {
    /// The passwords after this run. A missing one is replaced at once, since it may have been stolen.
    pub(super) fn choose(dir: &Path, is_new: bool, drops_old: bool) -> Result<Self, Failure> {
        let [current, old] = [PASSWORD_FILE, OLD_PASSWORD_FILE].map(|name| {
            let file = dir.join(name);
            file.exists()
                .then(|| bundle::password_in(&file))
                .transpose()
        });
        let current = current?;
        let old = old?.filter(|old| Some(old) != current.as_ref());
        let drops_old = drops_old || current.is_none();
        if is_new && old.is_some() && !drops_old {
            return Err(Failure::usage(format!(
                "{} has a new password already: end that change with --drop-old-password, or run --update --show-password to see its URL",
                dir.display()
            )));
        }
        let (current, old) = match current {
            Some(current) if !is_new => (current, old),
            replaced => (hex::encode::<[u8; 24]>(keygen::random()?), old.or(replaced)),
        };
        Ok(Self {
            current,
            old,
            drops_old,
        })
    }

    /// The old password, while nodes accept it.
    pub(super) fn accepted_old(&self) -> Option<&str> {
        self.old.as_deref().filter(|_| !self.drops_old)
    }

    /// The new value of `requirepass` for a bundle whose password was `own`. Other users stay.
    pub(super) fn users(&self, listed: &str, own: Option<&str>) -> String {
        let ours = [Some(self.current.as_str()), self.old.as_deref(), own];
        let ours: Vec<_> = ours.into_iter().flatten().map(hash).collect();
        let mut users = Vec::new();
        for user in edit::items(listed) {
            let lower = user.to_ascii_lowercase();
            let entries = match ours.iter().find_map(|it| lower.find(it)) {
                Some(at) => self
                    .hashes()
                    .iter()
                    .map(|it| [&user[..at], it].concat())
                    .collect(),
                None => vec![user.to_owned()],
            };
            users.retain(|it| !entries.contains(it));
            users.extend(entries);
        }
        users.join(", ")
    }

    pub(super) fn hashes(&self) -> Vec<String> {
        self.accepted_old()
            .into_iter()
            .chain([self.current.as_str()])
            .map(hash)
            .collect()
    }

    /// Comes before the bundles are written, so that another run can finish an interrupted one.
    pub(super) fn write(&self, dir: &Path) -> Result<(), Failure> {
        if let Some(old) = self.accepted_old() {
            write(&dir.join(OLD_PASSWORD_FILE), old)?;
        }
        write(&dir.join(PASSWORD_FILE), &self.current)
    }

    /// Comes after the bundles are written.
    pub(super) fn forget_dropped(&self, dir: &Path) -> Result<(), Failure> {
        let file = dir.join(OLD_PASSWORD_FILE);
        if self.drops_old && file.exists() {
            fs::remove_file(&file).map_err(unwritable(&file))?;
        }
        Ok(())
    }
}

pub(super) fn write(file: &Path, password: &str) -> Result<(), Failure> {
    if bundle::password_in(file).is_ok_and(|it| it == password) {
        return Ok(());
    }
    bundle::write(file, &format!("{password}\n"), PRIVATE)
}

pub(super) fn digest(password: &str) -> Id {
    Id::digest(&[password.as_bytes()])
}

fn hash(password: &str) -> String {
    hex::encode(digest(password).as_bytes())
}
