//! `chordite serve`: reads the configuration and runs the node. Nothing is opened before the
//! configuration is known to be valid.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::Args;
use data::folder::DataFolderError;
use data::keys::Keys;
use data::manifest::Manifest;
use data::mode::ModeError;
use data::{folder, mode};
use files::ca::Work;
use files::config::sizing::Host;
use files::config::{Config, ConfigError, ENVIRONMENT_PREFIX, Flag, Stored, keys};
use files::exit::Exit;
use files::trust::Identity;
use rustix::process::{Pid, Signal};

use super::bundle::INSTALLED;
use super::preset::Preset;
use crate::failure::Failure;
use crate::inspect::doctor::SERVICE_STATE;
use crate::{allocator, print};

/// Run a node
#[derive(Args, Debug)]
pub(crate) struct Serve {
    /// The configuration file (INI)
    #[arg(short = 'c', long = "config", value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    settings: SettingArgs,
    /// Print every configuration key with its meaning, range and default, and exit
    #[arg(long)]
    help_config: bool,
    /// Check configuration, key and certificates, and exit
    #[arg(long)]
    check: bool,
    /// Found a new, empty ring if this node has no data and finds no ring, whatever
    /// `bootstrap_expect` says. Use it once, and on one host
    #[arg(long)]
    found: bool,
    /// End when this process ends; it must be the parent (`chordite dev` passes its own process id)
    #[arg(long, value_name = "PID", hide = true)]
    parent_pid: Option<i32>,
}

/// Settings on the command line, which override those of the file and the environment.
#[derive(Args, Debug, Default)]
struct SettingArgs {
    /// Set any configuration key; may be given several times
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Start from a named set of settings; --set overrides them
    #[arg(long, value_enum, value_name = "NAME")]
    preset: Option<Preset>,
    /// Address of the DHT API
    #[arg(long, value_name = "ADDRESS")]
    api_address: Option<String>,
    /// Address for peers and native clients
    #[arg(long, value_name = "ADDRESS")]
    p2p_address: Option<String>,
    /// Address of the admin HTTP server
    #[arg(long, value_name = "ADDRESS")]
    admin_address: Option<String>,
    /// The node's name, HOST:PORT
    #[arg(long, value_name = "NAME")]
    advertise: Option<String>,
    /// Members through which the node joins the ring, separated by commas
    #[arg(long, value_name = "NAMES")]
    bootstrapper: Option<String>,
    /// Parts of the store, each with its own thread and log
    #[arg(long, value_name = "N")]
    shards: Option<String>,
    /// The least important messages to log
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
}

impl Serve {
    pub(crate) fn run(self) -> Result<Exit, Failure> {
        if self.help_config {
            print::text(&keys::reference())?;
            return Ok(Exit::Ok);
        }
        if let Some(parent) = self.parent_pid {
            end_with_parent(parent)?;
        }
        let environment = environment(std::env::vars_os())?;
        let (file, mut flags) = (self.config, self.settings.flags()?);
        if self.found {
            flags.retain(|it| it.key() != "bootstrap_expect");
            flags.extend(Flag::set("bootstrap_expect=now"));
        }
        if self.check {
            let file = file.as_deref();
            let config = load_here(file, environment, &flags, installed_folder(file))?;
            return check(&config);
        }
        let is_dev = self.parent_pid.is_some();
        let read = move || {
            let config = load_here(file.as_deref(), environment.clone(), &flags, None)?;
            Ok(Config { is_dev, ..config })
        };
        let config = read()?;
        refuse_volatile(&config)?;
        // The identity of an open ring lies in the data folder, which may be that of another node.
        if let Some(dir) = config
            .data_dir
            .as_ref()
            .filter(|dir| config.work().is_some() && dir.exists())
        {
            folder::examine(dir, &config).map_err(|error| unusable(dir, &error))?;
        }
        crate::certificates::ca::work_for_node(&config)?;
        allocator::fit(&config);
        runtime::serve(&config, Box::new(read))
            .map_err(|error| Failure::new(error.exit(), error.to_string()))?;
        Ok(Exit::Ok)
    }
}

fn check(config: &Config) -> Result<Exit, Failure> {
    for note in &config.notes {
        eprintln!("chordite: {note}");
    }
    refuse_volatile(config)?;
    Keys::of(config)?;
    if Work::due(config)?.is_none() {
        Identity::of_node(config)?;
    }
    // The service may be able to read a folder that this user cannot.
    if let Some(dir) = &config.data_dir
        && let Err(error) = mode::check(dir, config)
        && !matches!(&error, ModeError::Unreadable(it) if it.kind() == ErrorKind::PermissionDenied)
    {
        return Err(unusable(dir, &error.into()));
    }
    Ok(Exit::Ok)
}

fn refuse_volatile(config: &Config) -> Result<(), Failure> {
    (config.volatile_default()).map_or(Ok(()), |why| Err(Failure::usage(why)))
}

fn unusable(dir: &Path, error: &DataFolderError) -> Failure {
    let message = format!("data folder {}: {error}", dir.display());
    Failure::new(error.exit(), message)
}

/// The configuration from the defaults, the file and the environment, as its node has it.
pub(crate) fn load(file: &Path) -> Result<Config, Failure> {
    let (environment, file) = (environment(std::env::vars_os())?, Some(file));
    Ok(load_here(file, environment, &[], installed_folder(file))?)
}

/// The folder of `file`, if that is the configuration of the service.
fn installed_folder(file: Option<&Path>) -> Option<&Path> {
    let is_installed = file?.canonicalize().ok()?.parent() == Some(INSTALLED.as_ref());
    file?.parent().filter(|_| is_installed)
}

/// Loads a configuration whose defaults fit this host and its data folder. With a `bundle`, that
/// is the folder which the service has with the files in there.
fn load_here(
    file: Option<&Path>,
    environment: Vec<(String, String)>,
    flags: &[Flag],
    bundle: Option<&Path>,
) -> Result<Config, ConfigError> {
    let place = |dir: &Path| bundle.map_or_else(|| dir.to_owned(), |it| of_service(dir, it));
    // A damaged folder is reported when it is opened.
    let stored = Stored {
        shards: &|dir| Some(Manifest::read(&place(dir)).ok()??.shards),
        minority: &|dir| mode::presumed(&place(dir)),
    };
    let config = Config::load_on(&Host::of_process(), stored, file, environment, flags)?;
    Ok(Config {
        data_dir: config.data_dir.as_deref().map(place),
        ..config
    })
}

/// The place at which the service has the data folder `dir`, which may lie in its `bundle`.
pub(crate) fn of_service(dir: &Path, bundle: &Path) -> PathBuf {
    // An absolute path has the empty prefix too, and `join` leaves it as it is.
    let Ok(rest) = dir.strip_prefix(bundle) else {
        return dir.to_owned();
    };
    let beside = Path::new(INSTALLED).join(rest);
    match beside.exists() {
        true => beside,
        false => Path::new(SERVICE_STATE).join(rest),
    }
}

/// The environment variables with our prefix. One that is not Unicode is an error, because an
/// operator would believe that an ignored setting works.
fn environment(
    variables: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Vec<(String, String)>, Failure> {
    let ours = variables.filter(|(name, _)| {
        let bytes = name.as_encoded_bytes();
        bytes.starts_with(ENVIRONMENT_PREFIX.as_bytes())
    });
    let unicode = |(name, value): (OsString, OsString)| {
        let shown = name.display().to_string();
        match (name.into_string(), value.into_string()) {
            (Ok(name), Ok(value)) => Ok((name, value)),
            _ => Err(Failure::usage(format!(
                "environment variable {shown}: its name or value is not Unicode"
            ))),
        }
    };
    ours.map(unicode).collect()
}

impl SettingArgs {
    fn flags(&self) -> Result<Vec<Flag>, Failure> {
        let named = [
            ("api_address", &self.api_address),
            ("p2p_address", &self.p2p_address),
            ("admin_address", &self.admin_address),
            ("advertise", &self.advertise),
            ("bootstrapper", &self.bootstrapper),
            ("shards", &self.shards),
            ("log_level", &self.log_level),
        ];
        let mut flags = parse_set(&self.set)?;
        if let Some(preset) = self.preset {
            preset.complete(&mut flags);
        }
        let given = named
            .into_iter()
            .filter_map(|(key, value)| Some((key, value.as_deref()?)));
        flags.extend(given.map(|(key, value)| Flag::named(key, value)));
        Ok(flags)
    }
}

pub(crate) fn parse_set(assignments: &[String]) -> Result<Vec<Flag>, Failure> {
    let parse = |text: &String| {
        let key = keys::first_word(text);
        Flag::set(text).ok_or_else(|| {
            Failure::usage(format!(
                "flag --set: no `=` follows `{key}`; write KEY=VALUE"
            ))
        })
    };
    assignments.iter().map(parse).collect()
}

/// Asks the kernel to kill this process when its parent ends. The parent may have ended just
/// before, so its process id is checked afterwards.
pub(crate) fn end_with_parent(parent: i32) -> Result<(), Failure> {
    let asked = rustix::process::set_parent_process_death_signal(Some(Signal::KILL));
    asked.map_err(|error| Failure::new(Exit::Bug, format!("cannot watch the parent: {error}")))?;
    if rustix::process::getppid() == Pid::from_raw(parent) {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "--parent-pid {parent} is not the parent of this process"
    )))
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt as _;

    use super::*;

    #[test]
    fn only_variables_of_ours_have_to_be_unicode() {
        let broken = || OsString::from_vec(vec![0xff]);
        let read = |name: &str| environment([(OsString::from(name), broken())].into_iter());
        assert_eq!(read("UNRELATED").ok(), Some(vec![]));
        let refused = read("CHORDITE_SHARDS").unwrap_err().message;
        assert!(refused.contains("CHORDITE_SHARDS"), "{refused}");
    }
}
