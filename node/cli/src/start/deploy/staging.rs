//! Gives each host its package and its bundle before the first change, and lets it check both.

use files::ca::KEY_FILE;
use files::config::edit;
use files::exit::Exit;

use super::data_folder::Place;
use super::facts::Facts;
use super::package::{Deployed, Kind};
use super::record::PROGRAM;
use super::site::{Remote, Site};
use super::ssh;
use super::wanted::Bundle;
use crate::certificates::keygen;
use crate::failure::Failure;
use crate::start::bundle::{CONFIG_FILE, DISK_KEY, INSTALLED};
use crate::start::install;

impl Site<'_> {
    /// All hosts are locked and have accepted the folder before the slow copies begin.
    pub(super) fn stage(&mut self) -> Result<(), Failure> {
        let mut admitted = Vec::new();
        for bundle in &self.wanted.bundles {
            admitted.extend(self.admit(bundle)?.map(|facts| (bundle, facts)));
        }
        for (bundle, facts) in admitted {
            self.send_package(bundle.name.host(), &facts)?;
            self.send_bundle(bundle, &facts)?;
        }
        Ok(())
    }

    /// Returns the facts of a host that has yet to get its files.
    fn admit(&mut self, bundle: &Bundle) -> Result<Option<Facts>, Failure> {
        let (host, wanted) = (bundle.name.host(), self.wanted);
        let remote = self.connect(host).map_err(|it| match it.exit {
            Exit::Network => it.and(&format!("`--without {host}` changes only the other hosts")),
            _ => it,
        })?;
        if remote.has_bundle {
            return Ok(None);
        }
        let facts = remote.facts()?;
        if !facts.has("has_systemd") {
            let why = format!("{host}: systemd does not run there");
            return Err(Failure::usage(why).and("see docs/INSTALLING.md#without-systemd"));
        }
        install::check_systemd(facts.text("systemd").unwrap_or_default())
            .map_err(|it| Failure::new(it.exit, format!("{host}: {}", it.message)))?;
        if bundle.has_rival(&facts) {
            return Err(Failure::usage(format!(
                "{host}: {INSTALLED}/{KEY_FILE} is another key than that in {}; name the folder of its \
                 ring with --dir. If that folder is lost, `chordite init --from-hosts HOST… --dir NEW` \
                 rebuilds it. If the host has left its ring, see docs/INSTALLING.md#change-an-address",
                wanted.dir.join(host).display()
            )));
        }
        remote.read_record(&facts, wanted)?;
        Ok(Some(facts))
    }

    fn send_package(&mut self, host: &str, facts: &Facts) -> Result<(), Failure> {
        let (given, last) = (self.package, self.last_package());
        let remote = self.remote(host);
        let missed = last.filter(|it| given.kind == Kind::Program && has_missed(remote, facts, it));
        let missed = missed.map(|it| it.read(host)).transpose()?;
        let package = missed.as_ref().unwrap_or(given);
        remote.staged = package.stage(host, &mut remote.session, facts)?;
        Ok(())
    }

    fn send_bundle(&mut self, bundle: &Bundle, facts: &Facts) -> Result<(), Failure> {
        let host = bundle.name.host();
        let own = self.wanted.dir.join(host).display().to_string();
        let remote = self.remote(host);
        for (file, text) in bundle.files() {
            remote.session.send("bundle", file, text.as_bytes())?;
        }
        for (file, key) in &bundle.disk_keys {
            remote.session.send("bundle", file, key)?;
        }
        send_new_disk_key(remote, bundle, facts)?;
        let checked = remote.session.ask(&["check"])?;
        checked
            .or_fail(host, "it refuses its bundle")
            .map_err(|it| {
                let remedy = "correct the bundle, or update an older program with --package";
                Failure::new(it.exit, it.message.replace(RECEIVED_BUNDLE, &own)).and(remedy)
            })?;
        if remote.staged.is_some() && facts.has("runs") {
            let checked = remote.session.ask(&["check_installed"])?;
            let checked = checked.or_fail(host, "the new program refuses the installed bundle");
            checked.map_err(|it| it.and("deploy without --package first"))?;
        }
        if let Some(text) = bundle.amended(facts).filter(|_| remote.staged.is_some()) {
            remote
                .session
                .send("bundle", "amended.ini", text.as_bytes())?;
            remote.is_amended = true;
        }
        remote.has_bundle = true;
        Ok(())
    }
}

/// Whether a host with a node was left out when the others got their `last` package.
fn has_missed(remote: &Remote, facts: &Facts, last: &Deployed) -> bool {
    let own = remote.record.as_ref().and_then(|it| it.package.as_ref());
    facts.has(KEY_FILE)
        && own.is_none_or(|it| it.number < last.number)
        && facts.text(PROGRAM) != Some(&last.program)
}

/// Makes the disk key that a bundle names by an absolute path, if the host lacks that file. A key that
/// the host's data may need is never made up: the check of the bundle reports that it is missing.
fn send_new_disk_key(remote: &mut Remote, bundle: &Bundle, facts: &Facts) -> Result<(), Failure> {
    let host = bundle.name.host();
    let named = edit::value(bundle.text(CONFIG_FILE), DISK_KEY);
    let Some(path) = named.filter(|it| it.starts_with('/')) else {
        return Ok(());
    };
    if remote.session.ask(&["exists", &ssh::word(path)])?.exit == Exit::Ok {
        return Ok(());
    }
    let installed = facts.text(CONFIG_FILE);
    let is_new = installed.is_some_and(|it| edit::value(it, DISK_KEY) != named);
    if !is_new && Place::look(host, &mut remote.session, &bundle.data_dir())?.has_data {
        return Ok(());
    }
    let session = &mut remote.session;
    session.send("bundle", ".new-key", keygen::disk_key()?.as_bytes())?;
    session.send("bundle", ".new-key-path", path.as_bytes())
}

/// The folder in which `host.sh` keeps the received bundle.
const RECEIVED_BUNDLE: &str = "/run/chordite-deploy/bundle";
