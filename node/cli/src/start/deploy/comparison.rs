//! Compares one host three ways: its bundle, its files, and its record of the last run.

use files::ca::KEY_FILE;

use super::changes::{Change, Installed, Source};
use super::data_folder::{self, Move, Place, Places};
use super::facts::Facts;
use super::package::{Deployed, Kind};
use super::plan::{Host, Program};
use super::record::{self, PROGRAM, Record};
use super::site::{Remote, Site};
use super::wanted::Bundle;
use crate::failure::Failure;
use crate::start::bundle::CONFIG_FILE;

pub(super) struct Comparison {
    pub(super) host: Host,
    pub(super) changes: Vec<Change>,
    /// The question before the host gets a program that the operator may not mean.
    pub(super) question: Option<String>,
}

impl Site<'_> {
    pub(super) fn compare(
        &mut self,
        bundle: &Bundle,
        facts: &Facts,
    ) -> Result<Comparison, Failure> {
        let (history, last) = (&self.wanted.history, self.last_package());
        let has_package = self.package.kind != Kind::Program;
        let remote = self.remote(bundle.name.host());
        let (record, staged) = (remote.record.clone(), remote.staged.clone());
        let config = facts.text(CONFIG_FILE);
        let installed = Installed {
            facts,
            record: record.as_ref(),
            is_known: config.is_some_and(|it| history.has_settings(it)),
        };
        let moves = change_of_data_folder(remote, bundle, &installed)?;
        let mut difference = bundle.difference(facts)?;
        let mut changes = Vec::new();
        // The files on a host without an identity are left over from another node.
        if facts.has(KEY_FILE) {
            changes = installed.changes(bundle, &difference.changed);
            changes
                .extend((staged.iter()).filter_map(|it| installed.change_of_program(&it.version)));
        }
        if moves.is_some() && !difference.changed.contains(&DATA_DIR) {
            difference.changed.push(DATA_DIR);
            difference.needs_restart = true;
        }

        let data_dir = moves
            .as_ref()
            .map_or(bundle.data_dir(), |it| it.from.clone());
        let mut next = Record::next(record.as_ref(), history.present(), data_dir);
        // A program that was installed by hand does not become a deployed one by staying.
        let is_deployed = has_package || installed.source(PROGRAM) == Source::Folder;
        let program = facts.text(PROGRAM).filter(|_| is_deployed);
        let new_program = staged.as_ref().map_or(program, |it| Some(&it.program));
        next.states = vec![
            record::state(|it| facts.text(it), program),
            record::state(|it| Some(bundle.text(it)), new_program),
        ];
        next.states.dedup();
        if !facts.has(KEY_FILE) {
            // A new host has missed no package.
            next.package.clone_from(&last);
        }
        remote.next_record = Some(next);

        Ok(Comparison {
            question: doubt_about_program(remote, bundle, last.as_ref()),
            changes,
            host: Host {
                name: bundle.name.clone(),
                runs: facts.has("runs"),
                is_new: facts.is_new(),
                difference,
                moves,
                // Without the deb, a new program brings its unit through `chordite install`.
                is_unapplied: facts.has("is_unapplied")
                    || !facts.has("is_enabled")
                    || staged.as_ref().is_some_and(|it| it.kind != Kind::Deb),
                program: match staged {
                    Some(new) => Program::Replaced {
                        old: facts.version(),
                        new: new.version,
                    },
                    None if facts.has("is_outdated") => Program::NotStarted,
                    None => Program::Current,
                },
            },
        })
    }
}

fn change_of_data_folder(
    remote: &mut Remote,
    bundle: &Bundle,
    installed: &Installed<'_>,
) -> Result<Option<Move>, Failure> {
    let (host, facts, wanted) = (bundle.name.host(), installed.facts, bundle.data_dir());
    let configured = facts.text(CONFIG_FILE);
    let configured = configured.map(|it| data_folder::path_in(it, &bundle.name));
    let recorded = installed.record.map(|it| it.data_dir.clone());
    let configured = configured.or(recorded.clone()).unwrap_or(wanted.clone());
    let in_use = facts.text("folder_in_use").map(Into::into);
    let used = in_use.or(recorded).unwrap_or(configured.clone());
    if configured == wanted && used == wanted {
        return Ok(None);
    }
    let mut look = |path| Place::look(host, &mut remote.session, path);
    let places = Places {
        wanted: look(&wanted)?,
        configured: look(&configured)?,
        used: look(&used)?,
        is_edited: facts.has(CONFIG_FILE) && installed.source(DATA_DIR) != Source::Folder,
        runs: facts.has("runs"),
    };
    if !facts.has(KEY_FILE) && !places.configured.has_data {
        return Ok(None);
    }
    let change = places.change();
    change.map_err(|why| Failure::usage(format!("{host}: {why}")))
}

fn doubt_about_program(
    remote: &Remote,
    bundle: &Bundle,
    last: Option<&Deployed>,
) -> Option<String> {
    let staged = remote.staged.as_ref()?;
    let (host, new) = (bundle.name.host(), &staged.version);
    if staged.is_older {
        return Some(format!(
            "The package with chordite {new} is older than the program on the hosts. Go back to it?"
        ));
    }
    let ring = &last
        .filter(|it| staged.kind == Kind::Program && it.version != *new)?
        .version;
    Some(format!(
        "The ring has chordite {ring}, and without --package, {host} gets {new}. Install that?"
    ))
}

const DATA_DIR: &str = "data_dir";
