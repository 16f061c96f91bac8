//! The serial numbers of the folder of `chordite init`. Each host keeps the number that it has got
//! last, so `chordite deploy` can tell the present folder from an older copy or one that has diverged.

use std::collections::BTreeSet;

use files::config::{edit, keys};
use files::whole_file::PUBLIC;
use serde::{Deserialize, Serialize};

use super::folder::{Folder, HISTORY_FILE, wrong};
use crate::failure::Failure;
use crate::print;
use crate::start::bundle::{self, CONFIG_FILE, FILES};

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(in crate::start) struct History {
    /// In the order of their numbers.
    versions: Vec<Version>,
    /// The digests of all settings that the bundles have had.
    settings: BTreeSet<String>,
    /// Whether `deploy` has seen the ring run, so that blank hosts mean a loss and not a beginning.
    pub(in crate::start) has_run: bool,
}

/// One state of a folder. Two copies that change in different ways get equal numbers, but other digests.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(in crate::start) struct Version {
    pub(in crate::start) serial: u64,
    digest: String,
}

impl History {
    /// The history of a folder that was rebuilt from hosts with these versions.
    pub(super) fn of_hosts(versions: BTreeSet<Version>) -> Self {
        Self {
            versions: Vec::from_iter(versions),
            settings: BTreeSet::new(),
            has_run: true,
        }
    }

    /// The history up to the folder's present state, which gets the next number if it is new.
    pub(in crate::start) fn read(folder: Folder<'_>) -> Result<Self, Failure> {
        let mut history = Self::stored(folder)?;
        let Some(plan) = folder.plan()? else {
            return Ok(history);
        };
        let mut parts = Vec::from_iter(folder.removed_hosts()?.into_keys());
        for name in folder.hosts(&plan)? {
            for file in FILES {
                // The command that needs a missing file reports it.
                let text = bundle::read(&folder.bundle(&name).join(file)).unwrap_or_default();
                if file == CONFIG_FILE {
                    let digest = digest_of_settings(&text);
                    history.settings.insert(digest.clone());
                    parts.push(digest);
                } else {
                    parts.push(bundle::digest(&text));
                }
            }
        }
        history.add(bundle::digest(&parts.join("\n")));
        Ok(history)
    }

    fn stored(folder: Folder<'_>) -> Result<Self, Failure> {
        let file = folder.0.join(HISTORY_FILE);
        if !file.exists() {
            return Ok(Self::default());
        }
        let history = serde_json::from_str(&bundle::read(&file)?).map_err(wrong(&file));
        history.map_err(|it| it.and("put it back, or see docs/OPERATING.md#the-folder-is-lost"))
    }

    fn add(&mut self, digest: String) {
        let last = self.versions.last();
        if last.is_none_or(|it| it.digest != digest) {
            let serial = last.map_or(1, |it| it.serial.saturating_add(1));
            self.versions.push(Version { serial, digest });
        }
    }

    /// The caller holds the folder's lock. A folder that has not changed may be read-only.
    pub(in crate::start) fn write(&self, folder: Folder<'_>) -> Result<(), Failure> {
        if Self::stored(folder)? == *self {
            return Ok(());
        }
        bundle::write(&folder.0.join(HISTORY_FILE), &print::json(self)?, PUBLIC)
    }

    pub(in crate::start) fn note_run(folder: Folder<'_>) -> Result<(), Failure> {
        let noted = Self {
            has_run: true,
            ..Self::stored(folder)?
        };
        noted.write(folder)
    }

    pub(in crate::start) fn present(&self) -> &Version {
        self.versions.last().expect("a ring has a version")
    }

    pub(in crate::start) fn has(&self, version: &Version) -> bool {
        self.versions.contains(version)
    }

    /// Whether a bundle has ever had the settings of this configuration.
    pub(in crate::start) fn has_settings(&self, text: &str) -> bool {
        self.settings.contains(&digest_of_settings(text))
    }
}

/// `deploy` closes the founding in every copy of a folder alike, so that makes no new version.
fn digest_of_settings(text: &str) -> String {
    let key = keys::find(bundle::EXPECT).expect("a key of the table");
    let closed = edit::with(text.trim_end(), key, "never");
    bundle::digest(&Vec::from_iter(closed.lines()).join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(states: &str) -> History {
        let mut history = History::default();
        states.chars().for_each(|it| history.add(it.into()));
        history
    }

    #[test]
    fn a_folder_knows_the_versions_of_its_past_and_no_others() {
        let present = history("aabc");
        assert_eq!(present.present().serial, 3);
        assert!(present.has(history("ab").present()));
        // An older copy, one that has diverged, and one that has come to the same state another way.
        for copy in ["ab", "abd", "abde", "ac"] {
            assert!(!history(copy).has(present.present()), "{copy}");
        }
        // A change that was taken back is still newer than the copy that has it.
        assert!(!history("ab").has(history("aba").present()));
    }
}
