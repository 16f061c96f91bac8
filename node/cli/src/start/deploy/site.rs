//! The connections of a run, and what it has sent to each host.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use files::config::Config;
use files::exit::Exit;

use super::facts::{Facts, View};
use super::package::{Deployed, Package, Staged};
use super::record::{self, PROGRAM, Record};
use super::ssh::{Login, Session};
use super::wanted::Wanted;
use crate::address;
use crate::failure::Failure;
use crate::start::bundle::CONFIG_FILE;

pub(super) struct Site<'a> {
    pub(super) wanted: &'a Wanted,
    pub(super) package: &'a Package,
    pub(super) login: Login<'a>,
    /// Only a removed host stays here as a failure, so that it is not dialled twice.
    remotes: BTreeMap<String, Result<Remote, Failure>>,
}

pub(super) struct Remote {
    host: String,
    pub(super) session: Session,
    /// The admin address of the node that runs there.
    pub(super) admin: String,
    /// The record that the host has.
    pub(super) record: Option<Record>,
    /// The record that it gets before the first change on any host.
    pub(super) next_record: Option<Record>,
    pub(super) staged: Option<Staged>,
    /// Whether it has received a configuration that replaces its own before the staged program starts.
    pub(super) is_amended: bool,
    pub(super) has_bundle: bool,
    /// The number of members that its node has shown to the survey.
    pub(super) members_seen: usize,
}

impl<'a> Site<'a> {
    pub(super) const fn new(wanted: &'a Wanted, package: &'a Package, login: Login<'a>) -> Self {
        Self {
            wanted,
            package,
            login,
            remotes: BTreeMap::new(),
        }
    }

    pub(super) fn connect(&mut self, host: &str) -> Result<&mut Remote, Failure> {
        let remote = match self.remotes.entry(host.to_owned()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(Remote::open(host, self.login)),
        };
        remote.as_mut().map_err(|it| it.clone())
    }

    /// A host that the survey has reached.
    pub(super) fn remote(&mut self, host: &str) -> &mut Remote {
        let found = self.remotes.get_mut(host).and_then(|it| it.as_mut().ok());
        found.expect("the survey has reached every host of a step")
    }

    /// The latest package that any host remembers.
    pub(super) fn last_package(&self) -> Option<Deployed> {
        let records = self.remotes.values().flatten().flat_map(|it| &it.record);
        records.flat_map(|it| &it.package).max().cloned()
    }

    /// Tells all hosts of this version of the folder, so that an older copy is refused from now on,
    /// also if this run stops.
    pub(super) fn record_start(&mut self) -> Result<(), Failure> {
        for remote in self.remotes.values_mut().flatten() {
            if let Some(record) = remote.next_record.take() {
                remote.write_record(record)?;
            }
        }
        Ok(())
    }

    /// Records that the hosts have their bundles and the package.
    pub(super) fn record_end(&mut self) -> Result<(), Failure> {
        let (wanted, last) = (self.wanted, self.last_package());
        let mut package = None;
        for bundle in &wanted.bundles {
            let facts = self.remote(bundle.name.host()).facts()?;
            let package =
                package.get_or_insert_with(|| self.package.deployed(last.as_ref(), &facts));
            let remote = self.remote(bundle.name.host());
            // A host keeps a newer certificate, and its revocations. An edit of its settings during
            // this run must not pass for one that was deployed.
            let text = |file: &str| match file {
                CONFIG_FILE => Some(bundle.text(file)),
                _ => facts.text(file),
            };
            let version = wanted.history.present();
            let mut record = Record::next(remote.record.as_ref(), version, bundle.data_dir());
            record.package.clone_from(package);
            let planned = remote.record.as_ref().and_then(|it| it.states.last());
            let has_program = planned.is_some_and(|it| it.contains_key(PROGRAM));
            record.states = vec![record::state(
                text,
                facts.text(PROGRAM).filter(|_| has_program),
            )];
            remote.write_record(record)?;
        }
        Ok(())
    }
}

impl Remote {
    fn open(host: &str, login: Login<'_>) -> Result<Self, Failure> {
        Ok(Self {
            host: host.to_owned(),
            session: Session::open(host, login)?,
            admin: admin_of(&Config::defaults()),
            record: None,
            next_record: None,
            staged: None,
            is_amended: false,
            has_bundle: false,
            members_seen: 0,
        })
    }

    pub(super) fn facts(&mut self) -> Result<Facts, Failure> {
        Facts::ask(&self.host, &mut self.session)
    }

    /// Reads the record of a host that has the folder's key, and refuses an outdated folder.
    pub(super) fn read_record(&mut self, facts: &Facts, wanted: &Wanted) -> Result<(), Failure> {
        self.record = Record::of(&self.host, facts)?;
        let mut records = self.record.iter();
        records.try_for_each(|it| it.check_folder(&self.host, wanted))
    }

    fn write_record(&mut self, record: Record) -> Result<(), Failure> {
        if self.record.as_ref() != Some(&record) {
            record.write(&self.host, &mut self.session)?;
            self.record = Some(record);
        }
        Ok(())
    }

    /// Whether its node has joined a ring since the survey, and so may serve clients now.
    pub(super) fn has_joined(&mut self) -> Result<bool, Failure> {
        let view = View::ask(&mut self.session, &self.admin)?;
        Ok(view.is_ok_and(|it| it.members.len() > self.members_seen))
    }

    /// Whether the node says that it serves no key, as it does while it starts.
    pub(super) fn is_outside(&mut self) -> Result<bool, Failure> {
        let words = ["chordite", "ready", "--serving", "--node", &self.admin];
        let reply = self.session.ask(&words)?;
        Ok(reply.exit == Exit::Absent && reply.text.contains("[-] "))
    }
}

pub(super) fn admin_of(config: &Config) -> String {
    address::of_own(config.admin_address).to_string()
}
