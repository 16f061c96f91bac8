//! A host's record of what was deployed there. It is the third side beside the folder and the host's
//! files, and tells which of those two has changed since.

use std::collections::BTreeMap;

use files::ca::{CA_CERT_FILE, CERT_FILE, KEY_FILE};
use files::utc;
use serde::{Deserialize, Serialize};

use super::facts::Facts;
use super::package::Deployed;
use super::ssh::{self, Session};
use super::wanted::Wanted;
use crate::failure::Failure;
use crate::print;
use crate::start::bundle::{self, CONFIG_FILE, INSTALLED, PASSWORD_FILE, USERS};
use crate::start::init::Version;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) folder: Version,
    /// The operator and the time of the run that has brought this version.
    pub(super) origin: String,
    /// The `--package` of the last run that has ended with one.
    pub(super) package: Option<Deployed>,
    pub(super) data_dir: String,
    /// Whether that version has removed the host from its ring.
    pub(super) is_removed: bool,
    /// The state in which the last run has left the host. While a run is under way, the host may have
    /// each part from the state before it or from the one after it.
    pub(super) states: Vec<State>,
}

/// Digests of the settings, the other files and the program of a host, by their names.
pub(super) type State = BTreeMap<String, String>;

impl Record {
    /// `None` for a host of 0.4.0, one that was installed by hand, and one without an identity.
    pub(super) fn of(host: &str, facts: &Facts) -> Result<Option<Self>, Failure> {
        let text = facts.text(FILE).filter(|_| facts.has(KEY_FILE));
        text.map(serde_json::from_str).transpose().map_err(|error| {
            Failure::usage(format!(
                "{host}: {INSTALLED}/{FILE} is damaged: {error}; remove it if this folder is the present one"
            ))
        })
    }

    /// The record with which a run begins, after the `last` one.
    pub(super) fn next(last: Option<&Self>, folder: &Version, data_dir: String) -> Self {
        let now = utc::show(utc::wall_clock().as_secs());
        Self {
            folder: folder.clone(),
            origin: match last.filter(|it| it.folder == *folder) {
                Some(last) => last.origin.clone(),
                None => format!("{} at {now}", ssh::operator()),
            },
            package: last.and_then(|it| it.package.clone()),
            data_dir,
            is_removed: false,
            states: Vec::new(),
        }
    }

    /// Refuses a folder that lacks a change which this host has got.
    pub(super) fn check_folder(&self, host: &str, wanted: &Wanted) -> Result<(), Failure> {
        if wanted.history.has(&self.folder) {
            return Ok(());
        }
        let (dir, own) = (wanted.dir.display(), wanted.history.present().serial);
        let (serial, origin) = (self.folder.serial, &self.origin);
        let kind = match own < serial {
            true => "is an older copy",
            false => "has diverged from the folder that was deployed",
        };
        Err(Failure::usage(format!(
            "{dir} {kind}: it has serial number {own}, and {host} has got number {serial} of another \
             copy from {origin}. Make your change in that copy. If it is lost, see \
             docs/OPERATING.md#the-folder-is-lost"
        )))
    }

    /// Whether no run has given the host this part of its `present` state.
    pub(super) fn is_edited(&self, name: &str, present: &State) -> bool {
        let mut states = self.states.iter();
        states.all(|it| it.get(name) != present.get(name))
    }

    /// Whether the host has the users of this version, and not still those from before an interrupted run.
    pub(super) fn has_users(&self, facts: &Facts) -> bool {
        let present = state(|it| facts.text(it), None);
        let has = |it: &State| [USERS, PASSWORD_FILE].map(|name| it.get(name).cloned());
        self.states
            .last()
            .is_some_and(|it| has(it) == has(&present))
    }

    pub(super) fn write(&self, host: &str, session: &mut Session) -> Result<(), Failure> {
        session.send("bundle", FILE, print::json(self)?.as_bytes())?;
        let reply = session.ask(&["record"])?;
        let written = reply.or_fail(host, &format!("cannot write {INSTALLED}/{FILE}"));
        written.map(drop)
    }
}

/// The state of a host or a bundle with these files, and with the digest of a program.
pub(super) fn state<'a>(text: impl Fn(&str) -> Option<&'a str>, program: Option<&str>) -> State {
    let config = text(CONFIG_FILE).unwrap_or_default();
    let other_lines = bundle::other_lines(config);
    let files = [CERT_FILE, CA_CERT_FILE, PASSWORD_FILE].into_iter();
    let parts = bundle::settings(config)
        .chain([(CONFIG_FILE, other_lines.as_str())])
        .chain(files.filter_map(|it| Some((it, text(it)?))))
        .chain(program.map(|it| (PROGRAM, it)));
    parts
        .map(|(name, value)| (name.to_owned(), bundle::digest(value.trim_end())))
        .collect()
}

pub(super) const PROGRAM: &str = "program";
const FILE: &str = "deployed.json";
