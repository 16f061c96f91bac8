//! `chordite install`: from a bundle to a running service. It copies nothing before all checks pass.

mod outside;
mod service;

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use files::ca;
use files::ca::{CA_CERT_FILE, CERT_FILE, KEY_FILE, Keep};
use files::config::Config;
use files::exit::Exit;
use files::trust::Identity;
use files::whole_file::{self, PRIVATE, PUBLIC};
use proto::tls;

use self::outside::Outside;
pub(super) use self::service::check_systemd;
use super::bundle::{self, CONFIG_FILE, FILES, INSTALLED, PASSWORD_FILE, unwritable};
use super::serve;
use crate::admin::AdminArgs;
use crate::failure::Failure;
use crate::inspect::{doctor, ready};
use crate::listener::Process;
use crate::{address, print};

/// Check this host, put a bundle into /etc/chordite and start the service
///
/// Without the package it also installs this program, its user and its unit. Another run applies a
/// changed bundle to the running node, or says that it needs a restart. It never replaces the host's
/// keys, and undoes no revocation. The service gets access to all files that the configuration names.
#[derive(Args, Debug)]
pub(crate) struct Install {
    /// This host's folder from `chordite init`
    bundle: PathBuf,
    /// Only put the files in place
    #[arg(long)]
    no_start: bool,
}

impl Install {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let running = service::process();
        let (config, outside) = self
            .check(running.as_ref())
            .map_err(|it| it.and("nothing was installed"))?;
        service::prepare()?;
        outside.create()?;
        let before = bundle::config(Path::new(INSTALLED)).ok();
        self.copy(&config)?;
        let mut credentials = outside.grant()?;
        print::text(&format!(
            "installed {} in {INSTALLED}; {} has secrets, and can be removed\n",
            config.advertise,
            self.bundle.display()
        ))?;
        if self.no_start {
            if running.is_some() {
                print::text(
                    "the running node keeps its old settings until a reload or a restart\n",
                )?;
            }
            return Ok(Exit::Ok);
        }
        service::start()?;
        let Some(node) = running else {
            return report(&admin_of(&config));
        };
        credentials.retain(|it| !outside::is_loaded(it, &node));
        // The node stays at its old admin address until a restart.
        let in_use = [Some(&config), before.as_ref()]
            .into_iter()
            .flatten()
            .find(|it| node.occupies(it.admin_address));
        let stale = format!("the node keeps its old settings: {RESTART}");
        let admin = in_use.map(admin_of).ok_or_else(|| {
            Failure::new(Exit::Network, "the node does not listen at admin_address").and(&stale)
        })?;
        let said = admin.post("/reload").map_err(|it| it.and(&stale))?;
        print::text(&said)?;
        report(&admin)?;
        let advice = restart_advice(&said, &credentials);
        if !advice.is_empty() {
            service::note_restart_due(&node)?;
        }
        print::text(&advice)?;
        Ok(Exit::Ok)
    }

    fn check(&self, running: Option<&Process>) -> Result<(Config, Outside), Failure> {
        let name = self.bundle.display();
        if let Some(file) = FILES.iter().find(|file| !self.bundle.join(file).is_file()) {
            return Err(Failure::usage(format!(
                "{name} has no {file}: name this host's folder from `chordite init`"
            )));
        }
        if fs::canonicalize(&self.bundle).is_ok_and(|it| it == Path::new(INSTALLED)) {
            return Err(Failure::usage(
                "these are the installed files: run `systemctl reload-or-restart chordite`",
            ));
        }
        let config = bundle::config(&self.bundle)?;
        bundle::password(&self.bundle)?;
        Identity::of_node(&config)?;
        let outside = Outside::of(&config, &self.bundle)?;
        if !rustix::process::geteuid().is_root() {
            return Err(Failure::usage("only root can install a service: use sudo"));
        }
        if !self.no_start && !service::has_systemd() {
            return Err(Failure::usage(format!(
                "systemd does not run here: start the node with `chordite serve -c {name}/{CONFIG_FILE}`"
            )));
        }
        check_systemd(&service::run("systemctl", &["--version"]).unwrap_or_default())?;
        self.missing_disk_keys()?;
        self.check_data_folder(&config)?;
        let key_of = |dir: &Path| {
            bundle::read(&dir.join(KEY_FILE)).map(|pem| tls::public_key(pem.as_bytes()))
        };
        if Path::new(INSTALLED).join(KEY_FILE).exists()
            && key_of(Path::new(INSTALLED))? != key_of(&self.bundle)?
        {
            return Err(Failure::usage(format!(
                "{INSTALLED}/{KEY_FILE} is another key: to replace it, stop the service and remove that file"
            )));
        }
        let trusted = Path::new(INSTALLED).join(CA_CERT_FILE);
        if trusted.exists() {
            // The revocations in this file stay.
            Identity::of_node(&Config {
                ca_cert: [&config.ca_cert[..], &[trusted]].concat(),
                ..config.clone()
            })?;
        }
        doctor::before_install(&config, &self.bundle, running)?;
        Ok((config, outside))
    }

    /// Of two folders with data, the bundle may name the outdated one.
    fn check_data_folder(&self, config: &Config) -> Result<(), Failure> {
        let with_data = |config: &Config, bundle: &Path| {
            let dir = serve::of_service(config.data_dir.as_deref()?, bundle);
            let id = fs::metadata(dir.join("manifest.json")).ok()?;
            Some(((id.dev(), id.ino()), dir))
        };
        let installed = bundle::config(Path::new(INSTALLED)).ok();
        let old = installed.and_then(|it| with_data(&it, Path::new(INSTALLED)));
        match (old, with_data(config, &self.bundle)) {
            (Some((old_id, old)), Some((new_id, new))) if old_id != new_id => {
                Err(Failure::usage(format!(
                    "the bundle changes data_dir from {} to {}, and both have data: correct the bundle, \
                     or stop the node and rename the outdated folder",
                    old.display(),
                    new.display()
                )))
            }
            _ => Ok(()),
        }
    }

    /// The disk keys of the bundle that the host lacks. Its own may be the only way to its data.
    fn missing_disk_keys(&self) -> Result<Vec<(PathBuf, Vec<u8>)>, Failure> {
        let mut missing = Vec::new();
        for name in bundle::disk_keys(&bundle::read(&self.bundle.join(CONFIG_FILE))?) {
            let (from, to) = (self.bundle.join(name), Path::new(INSTALLED).join(name));
            let key = |file| data::keys::read("the disk key", file);
            let new = key(&from)?;
            // A host without an identity may still have the key of a node that has left.
            if !to.exists() || !Path::new(INSTALLED).join(KEY_FILE).exists() {
                missing.push((to, input::bytes(&from).map_err(unwritable(&from))?));
            } else if key(&to)? != new {
                return Err(Failure::usage(format!(
                    "{} is another key than that of the bundle: copy it into the bundle, or give a new key a new name",
                    to.display()
                )));
            }
        }
        Ok(missing)
    }

    fn copy(&self, config: &Config) -> Result<(), Failure> {
        let to = Path::new(INSTALLED);
        // The folder keeps the hashes of passwords from other users.
        fs::create_dir_all(to)
            .and_then(|()| fs::set_permissions(to, Permissions::from_mode(0o750)))
            .map_err(unwritable(to))?;
        service::run("chown", &["root:chordite", INSTALLED])?;
        for (file, key) in self.missing_disk_keys()? {
            if file.exists() {
                fs::rename(&file, numbered(&file)).map_err(unwritable(&file))?;
            }
            whole_file::create(&file, &key, PRIVATE).map_err(unwritable(&file))?;
        }
        let may_stay = Identity::of_node(&Config {
            hostcert: to.join(CERT_FILE),
            ..config.clone()
        })
        .is_ok();
        for (name, mode) in [
            (CERT_FILE, PUBLIC),
            (KEY_FILE, PRIVATE),
            (PASSWORD_FILE, PRIVATE),
            (CONFIG_FILE, PUBLIC),
        ] {
            let (file, new) = (to.join(name), bundle::read(&self.bundle.join(name))?);
            match bundle::read(&file) {
                Ok(old) if old == new || name == KEY_FILE => continue,
                Ok(old) if name == CERT_FILE && may_stay && bundle::is_newer(&old, &new) => {
                    print::text(&format!(
                        "{} is newer than that of the bundle, and stays\n",
                        file.display()
                    ))?;
                    continue;
                }
                Ok(old) if name == CONFIG_FILE => {
                    let copy = numbered(&file);
                    bundle::write(&copy, &old, mode)?;
                    print::text(&format!(
                        "the configuration so far is in {}\n",
                        copy.display()
                    ))?;
                }
                _ => {}
            }
            bundle::write(&file, &new, mode)?;
        }
        Ok(ca::copy_trust(&self.bundle, to, Keep::Revocations)?)
    }
}

/// A free name for the earlier contents of a file.
fn numbered(file: &Path) -> PathBuf {
    let mut names = (1..).map(|number| PathBuf::from(format!("{}.~{number}~", file.display())));
    names.find(|it| !it.exists()).expect("some number is free")
}

fn admin_of(config: &Config) -> AdminArgs {
    AdminArgs {
        address: address::of_own(config.admin_address),
        timeout: Duration::from_secs(10),
    }
}

/// Prints whether the node is ready. It need not be, because a new ring waits for its other hosts.
fn report(admin: &AdminArgs) -> Result<Exit, Failure> {
    let answer = ready::wait(admin, false, Duration::from_secs(5))?;
    print::text(&format!("the service runs:\n{}", answer.text()))?;
    if answer.status != 200 {
        print::text(
            "install any other hosts of a new ring now; `chordite ready --wait 5m` waits for this one\n",
        )?;
    }
    Ok(Exit::Ok)
}

/// A line about the settings and files that a reload has not applied; empty if there are none.
fn restart_advice(reloaded: &str, files: &[&Path]) -> String {
    let mut parts = reloaded.trim().split("; ");
    let keys = parts.find_map(|it| it.strip_prefix("waiting for a restart: "));
    let mut waiting: Vec<_> = keys.into_iter().flat_map(|it| it.split(", ")).collect();
    waiting.extend(files.iter().filter_map(|it| it.to_str()));
    if waiting.is_empty() {
        return String::new();
    }
    let ring_wide = bundle::ring_wide(&Config::defaults()).map(|(key, _)| key);
    let how = match waiting.iter().find(|it| ring_wide.contains(it)) {
        Some(key) => format!(
            "nodes that differ in {key} refuse each other, so install all hosts, stop all, and then start them"
        ),
        None => RESTART.into(),
    };
    format!("a restart is needed for {}: {how}\n", waiting.join(", "))
}

const RESTART: &str = "check `chordite ready --to-stop`, then run `systemctl restart chordite`";
