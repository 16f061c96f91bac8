//! Gives the service access to the files and folders that a configuration names outside its bundle.
//! A drop-in of the unit passes unreadable files as credentials, and opens folders for writing.

use std::fs;
use std::path::{Path, PathBuf};

use files::ca::KEY_FILE;
use files::config::{Config, credential_name};
use files::exit::Exit;

use super::service;
use crate::failure::Failure;
use crate::inspect::doctor::SERVICE_STATE;
use crate::listener::Process;
use crate::print;
use crate::start::bundle;
use crate::start::bundle::{CONFIG_FILE, FILES, INSTALLED, unwritable};

pub(super) struct Outside {
    read: Vec<PathBuf>,
    has_hostkey: bool,
    data_dir: Option<PathBuf>,
    log_file: Option<PathBuf>,
}

impl Outside {
    /// Fails for a path that would mean another file to the service.
    pub(super) fn of(config: &Config, bundle: &Path) -> Result<Self, Failure> {
        let optional = [
            &config.client_key,
            &config.client_cert,
            &config.client_ca,
            &config.encryption_key_file,
            &config.encryption_previous_key_file,
        ];
        let mut read: Vec<_> = optional.into_iter().flatten().cloned().collect();
        read.extend([&config.hostkey, &config.hostcert].map(PathBuf::clone));
        read.extend_from_slice(&config.ca_cert);
        let text = bundle::read(&bundle.join(CONFIG_FILE))?;
        for name in FILES.into_iter().chain(bundle::disk_keys(&text)) {
            read.retain(|path| *path != bundle.join(name));
        }
        read.sort();
        read.dedup();
        let written = |path: &Option<PathBuf>| {
            let is_open = |it: &PathBuf| {
                ["/dev", "/proc", SERVICE_STATE]
                    .iter()
                    .any(|open| it.starts_with(open))
            };
            path.clone()
                .filter(|it| !it.starts_with(bundle) && !is_open(it))
        };
        let (data_dir, log_file) = (written(&config.data_dir), written(&config.log_file));
        for path in read.iter().chain(&data_dir).chain(&log_file) {
            check(path, bundle, &text)?;
        }
        // Only root can read the installed disk keys.
        read.extend(bundle::disk_keys(&text).map(|name| Path::new(INSTALLED).join(name)));
        Ok(Self {
            read,
            has_hostkey: config.hostkey != bundle.join(KEY_FILE),
            data_dir,
            log_file,
        })
    }

    /// Creates a missing data folder or log file for the service's user. Existing ones keep their owners.
    pub(super) fn create(&self) -> Result<(), Failure> {
        for path in self.data_dir.iter().chain(&self.log_file) {
            let name = path.to_string_lossy();
            if !path.try_exists().map_err(unwritable(path))? {
                if self.data_dir.as_ref() == Some(path) {
                    service::run("install", &["-d", "-m", "700", &name])?;
                } else {
                    service::run("install", &["-D", "-m", "600", "/dev/null", &name])?;
                }
                service::run("chown", &["chordite:", &name])?;
            }
            if !service::user_passes("-w", path)? {
                return Err(Failure::new(
                    Exit::Data,
                    format!(
                        "the user chordite cannot write {name}: run `chown -R chordite: '{name}'`, let that user enter the folders above, and install again"
                    ),
                ));
            }
        }
        Ok(())
    }

    /// Writes the drop-in, and returns the files that have become credentials.
    pub(super) fn grant(&self) -> Result<Vec<&Path>, Failure> {
        let (mut lines, mut credentials) = (Vec::new(), Vec::new());
        for path in &self.read {
            if is_below(path, &HOMES)
                || is_below(path, &REPLACED)
                || !service::user_passes("-r", path)?
            {
                let name = credential_name(path);
                lines.push(format!("LoadCredential={name}:{}", escaped(path)));
                // With this default, the service still starts when a retired key has been deleted.
                lines.push(format!("SetCredential={name}:\\n"));
                print::text(&format!(
                    "the service cannot read {}, and gets a copy at each start\n",
                    path.display()
                ))?;
                credentials.push(path.as_path());
            }
        }
        if self.has_hostkey {
            lines.push("UnsetEnvironment=CHORDITE_HOSTKEY".into());
        }
        let log_dir = self.log_file.as_deref().and_then(Path::parent);
        for dir in self.data_dir.as_deref().into_iter().chain(log_dir) {
            lines.push(format!("BindPaths=\"-{}\"", escaped(dir)));
            if is_below(dir, &HOMES) {
                lines.push("ProtectHome=tmpfs".into());
            }
        }
        service::amend(&lines)?;
        Ok(credentials)
    }
}

/// Whether the running service has a credential with the present contents of a file.
pub(super) fn is_loaded(path: &Path, service: &Process) -> bool {
    let folder = service.root().join("run/credentials").join(service::UNIT);
    let copy = input::bytes(&folder.join(credential_name(path)))
        .or_else(|_| input::bytes(&folder.join(path.file_name().unwrap_or_default())));
    matches!((copy, input::bytes(path)), (Ok(copy), Ok(file)) if copy == file)
}

fn check(path: &Path, bundle: &Path, config_text: &str) -> Result<(), Failure> {
    let name = path.to_string_lossy();
    let why = if path.starts_with(bundle) {
        "is no part of a bundle: put it into another folder, such as /etc/chordite, and write its whole path"
    } else if path.is_relative() || !config_text.contains(&*name) {
        "depends on the user or the working folder: write its whole path"
    } else if name.contains(|it: char| it.is_control() || matches!(it, '"' | '\\')) {
        "has a quote, a backslash or a control character: rename it, and write the new path"
    } else {
        return Ok(());
    };
    Err(Failure::usage(format!("{name} {why} in {CONFIG_FILE}")))
}

fn is_below(path: &Path, folders: &[&str]) -> bool {
    let target = fs::canonicalize(path).unwrap_or_default();
    folders
        .iter()
        .any(|it| path.starts_with(it) || target.starts_with(it))
}

fn escaped(path: &Path) -> String {
    path.to_string_lossy().replace('%', "%%")
}

/// The folders that `ProtectHome` hides from the service.
const HOMES: [&str; 3] = ["/home", "/root", "/run/user"];
/// The folders that `PrivateTmp` replaces.
const REPLACED: [&str; 2] = ["/tmp", "/var/tmp"];
