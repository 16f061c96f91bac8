//! `chordite init --from-hosts`: a lost folder from the bundles that its hosts have installed.
//!
//! No host has the key of the authority. So the folder gets a new one, and trusts the old one too
//! until the operator has renewed the certificates.

use std::fs;
use std::path::Path;
use std::time::Duration;

use files::ca::{self, CA_CERT_FILE, CERT_FILE, Keep};
use files::config::edit;
use files::whole_file::{self, PRIVATE};
use proto::identity;
use proto::peer::NodeName;

use super::folder::{self, Folder};
use super::history::{History, Version};
use super::passwords;
use super::plan::Plan;
use crate::failure::Failure;
use crate::start::bundle::{self, CONFIG_FILE, PASSWORD_FILE, USERS, unwritable};
use crate::start::deploy::{self, Fetched, Login};

/// Writes the files from which `--update` makes a whole folder.
pub(super) fn run(
    folder: Folder<'_>,
    hosts: &[NodeName],
    user: Option<&str>,
) -> Result<(), Failure> {
    check_empty(folder)?;
    let login = Login {
        user,
        patience: PATIENCE,
    };
    let mut fetched = Vec::new();
    for host in hosts {
        let bundle = deploy::fetch(host.host(), login).and_then(|it| Ok((name(host, &it)?, it)));
        fetched.push(bundle.map_err(|it| it.and("nothing was written"))?);
    }
    let latest = fetched.iter().map(|(_, it)| recency(it)).max();
    let (current, behind): (Vec<_>, Vec<_>) = fetched
        .iter()
        .partition(|(_, it)| Some(recency(it)) == latest);
    let (first, newest) = current[0];
    if let Some((other, _)) = fetched.iter().find(|(_, it)| ring(it) != ring(newest)) {
        let why = format!("{first} and {other} belong to different rings");
        return Err(Failure::usage(why).and("name only the hosts of one ring"));
    }
    let password = |bundle| text(bundle, PASSWORD_FILE).trim().to_owned();
    if let Some((other, _)) = current
        .iter()
        .find(|(_, it)| password(it) != password(newest))
    {
        return Err(Failure::usage(format!(
            "{first} and {other} have different passwords, and neither is known to be the later one: \
             copy the right /etc/chordite/password and requirepass to the other host"
        )));
    }
    let authority = folder.authority();
    if authority.join(CA_CERT_FILE).exists() {
        check_trusted(&authority.join(CA_CERT_FILE), first, newest)?;
    } else {
        folder::create(folder.0)?;
        ca::init(&authority)?;
    }

    for (name, bundle) in &fetched {
        write_bundle(folder, name, bundle)?;
    }
    for (name, _) in behind {
        catch_up(folder, name, newest)?;
    }
    for (name, _) in &current {
        trust(folder, name)?;
    }
    passwords::write(&folder.0.join(PASSWORD_FILE), &password(newest))?;
    let versions = fetched.iter().filter_map(|(_, it)| it.version.clone());
    History::of_hosts(versions.collect()).write(folder)?;
    folder.write_plan(&plan(folder, &fetched, &current)?)
}

/// An interrupted run has given its version to all hosts, but its files only to some.
fn recency(bundle: &Fetched) -> (Option<&Version>, bool) {
    (bundle.version.as_ref(), bundle.has_users)
}

/// An authority that the ring has replaced may have been stolen, and must not come back.
fn check_trusted(file: &Path, host: &NodeName, bundle: &Fetched) -> Result<(), Failure> {
    if bundle::trusts_all(&text(bundle, CA_CERT_FILE), &bundle::read(file)?) {
        return Ok(());
    }
    let why = format!(
        "{} has an authority that {host} does not trust",
        file.display()
    );
    Err(Failure::usage(why).and("remove that folder to get a new authority"))
}

/// The folder may have the authority of an older copy, which it then keeps.
fn check_empty(folder: Folder<'_>) -> Result<(), Failure> {
    let mut entries = fs::read_dir(folder.0).into_iter().flatten().flatten();
    if entries.all(|it| it.path() == folder.authority()) {
        return Ok(());
    }
    let why = format!("{} is not empty", folder.0.display());
    Err(Failure::usage(why).and("rename it, or name a new folder with --dir"))
}

fn text(bundle: &Fetched, file: &str) -> String {
    input::decode(&bundle.files[file])
}

fn ring(bundle: &Fetched) -> Option<String> {
    let own = identity::read_pem(&bundle.files[CERT_FILE]);
    own.ok().map(|it| it.ring)
}

/// The name in the host's certificate, which has the port too.
fn name(asked: &NodeName, bundle: &Fetched) -> Result<NodeName, Failure> {
    let host = asked.host();
    let own = identity::read_pem(&bundle.files[CERT_FILE]);
    let own = own.map_err(|error| Failure::usage(format!("{host}: its {CERT_FILE}: {error}")))?;
    if own.name.host() != host {
        let why = format!("{host} has the name {} in its ring", own.name.host());
        return Err(Failure::usage(why).and("give that name instead"));
    }
    Ok(own.name)
}

fn write_bundle(folder: Folder<'_>, name: &NodeName, bundle: &Fetched) -> Result<(), Failure> {
    let dir = folder.bundle(name);
    folder::create(&dir)?;
    for (file, bytes) in &bundle.files {
        let file = dir.join(file);
        whole_file::create(&file, bytes, PRIVATE).map_err(unwritable(&file))?;
    }
    Ok(())
}

/// Keeps a host that has missed a run from bringing back a dropped user or password.
fn catch_up(folder: Folder<'_>, name: &NodeName, newest: &Fetched) -> Result<(), Failure> {
    let file = folder.bundle(name).join(CONFIG_FILE);
    let key = files::config::keys::find(USERS).expect("a key of the table");
    let newest = text(newest, CONFIG_FILE);
    let users = edit::value(&newest, key.name).unwrap_or_default();
    eprintln!(
        "chordite: {name} lacks the last deployed bundle, and gets the users of the other hosts: compare the \
         rest of {} with their settings",
        file.display()
    );
    bundle::write(
        &file,
        &edit::with(&bundle::read(&file)?, key, users),
        PRIVATE,
    )
}

/// Adds the authorities and revocations of a bundle to those of the folder. Its own authority stays
/// the first, which is the one that the manual keeps in the end.
fn trust(folder: Folder<'_>, name: &NodeName) -> Result<(), Failure> {
    let (authority, keep) = (folder.authority(), Keep::AuthoritiesAndRevocations);
    ca::copy_trust(&authority, &folder.bundle(name), keep)?;
    Ok(ca::copy_trust(&folder.bundle(name), &authority, keep)?)
}

fn plan(
    folder: Folder<'_>,
    fetched: &[(NodeName, Fetched)],
    current: &[&(NodeName, Fetched)],
) -> Result<Plan, Failure> {
    let configs = Vec::from_iter(
        current
            .iter()
            .map(|(name, it)| (name, text(it, CONFIG_FILE))),
    );
    let dir = folder.bundle(configs[0].0);
    let config = bundle::config(&dir)?;
    // A host that was not named stays in the ring, unless the list names a service instead of hosts.
    let mut hosts = Vec::from_iter(fetched.iter().map(|(name, _)| name.clone()));
    if config.bootstrapper.contains(&config.advertise) {
        let others = config.bootstrapper.into_iter();
        hosts.extend(Vec::from_iter(others.filter(|it| !hosts.contains(it))));
    }
    let file = dir.join(CERT_FILE);
    let chain = identity::inspect_pem(bundle::read(&file)?.as_bytes());
    let mut san = chain.map_err(folder::wrong(&file))?.remove(0).hosts;
    san.retain(|it| it != config.advertise.host());
    // Only the `init` of 0.4.0 has guessed settings, and its hosts have no record.
    let is_chosen = current[0].1.version.is_some();
    Ok(Plan::of_hosts(
        &config.ring,
        &hosts,
        &configs,
        &san,
        is_chosen,
    ))
}

/// The longest wait for the last step of an interrupted deploy.
const PATIENCE: Duration = Duration::from_secs(600);
