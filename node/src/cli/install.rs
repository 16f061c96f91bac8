//! `chordite install`: from a bundle to a running service. It changes nothing before all checks pass.

mod service;

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use node::ca::{self, CA_CERT_FILE, CERT_FILE, KEY_FILE, Keep};
use node::config::Config;
use node::exit::Exit;
use node::trust::Identity;
use node::whole_file::{PRIVATE, PUBLIC};
use proto::{identity, tls};

use super::admin::AdminArgs;
use super::bundle::{self, CONFIG_FILE, INSTALLED, PASSWORD_FILE, unwritable};
use super::failure::Failure;
use super::{address, doctor, print, ready};

/// Check this host, put a bundle into /etc/chordite and start the service
///
/// Without the package it also installs this program, its user and its unit. Another run applies a
/// changed bundle to the running node. It never replaces the host's key, and undoes no revocation.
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
        let is_running = service::is_running();
        let config = self
            .check(is_running)
            .map_err(|it| it.and("nothing was installed"))?;
        service::prepare()?;
        self.copy(&config)?;
        print::text(&format!(
            "installed {} in {INSTALLED}; {} has secrets, and can be removed\n",
            config.advertise,
            self.bundle.display()
        ))?;
        if self.no_start {
            return Ok(Exit::Ok);
        }
        service::start()?;
        let admin = AdminArgs {
            address: address::of_own(config.admin_address),
            timeout: Duration::from_secs(10),
        };
        if is_running {
            print::text(
                &admin
                    .post("/reload")
                    .map_err(|it| it.and("run `systemctl restart chordite`"))?,
            )?;
        }
        // The first host of a ring is ready only when the second one has started.
        print::text(&format!(
            "the service runs:\n{}",
            ready::wait(&admin, false, Duration::from_secs(5))?.text()
        ))?;
        Ok(Exit::Ok)
    }

    fn check(&self, is_running: bool) -> Result<Config, Failure> {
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
        let named = [
            &config.client_key,
            &config.client_cert,
            &config.client_ca,
            &config.encryption_key_file,
            &config.encryption_previous_key_file,
        ]
        .into_iter()
        .flatten()
        .chain([&config.hostkey, &config.hostcert])
        .chain(&config.ca_cert);
        if let Some(file) = named
            .filter_map(|path| path.strip_prefix(&self.bundle).ok())
            .find(|it| !FILES.map(Path::new).contains(it))
        {
            return Err(Failure::usage(format!(
                "{} is no part of a bundle: put it where the user chordite can read it, and write its whole path in {CONFIG_FILE}",
                file.display()
            )));
        }
        if !rustix::process::geteuid().is_root() {
            return Err(Failure::usage("only root can install a service: use sudo"));
        }
        if !self.no_start && !service::has_systemd() {
            return Err(Failure::usage(format!(
                "systemd does not run here: start the node with `chordite serve -c {name}/{CONFIG_FILE}`"
            )));
        }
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
        doctor::before_install(&config, is_running)?;
        Ok(config)
    }

    fn copy(&self, config: &Config) -> Result<(), Failure> {
        let to = Path::new(INSTALLED);
        // The folder keeps the hashes of passwords from other users.
        fs::create_dir_all(to)
            .and_then(|()| fs::set_permissions(to, Permissions::from_mode(0o750)))
            .map_err(unwritable(to))?;
        service::run("chown", &["root:chordite", INSTALLED])?;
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
                Ok(old) if name == CERT_FILE && may_stay && start_of(&old) > start_of(&new) => {
                    print::text(&format!(
                        "{} is newer than that of the bundle, and stays\n",
                        file.display()
                    ))?;
                    continue;
                }
                Ok(old) if name == CONFIG_FILE => {
                    let copy = (1..)
                        .map(|number| to.join(format!("{name}.~{number}~")))
                        .find(|it| !it.exists())
                        .expect("some number is free");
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

fn start_of(certificate: &str) -> Option<i64> {
    Some(
        identity::inspect_pem(certificate.as_bytes())
            .ok()?
            .first()?
            .not_before_s,
    )
}

const FILES: [&str; 5] = [
    CONFIG_FILE,
    KEY_FILE,
    CERT_FILE,
    CA_CERT_FILE,
    PASSWORD_FILE,
];
