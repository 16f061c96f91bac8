//! The node as a service of systemd.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use node::exit::Exit;
use node::whole_file::{self, PUBLIC};

use crate::cli::bundle::{self, unwritable};
use crate::cli::failure::Failure;

pub(super) fn has_systemd() -> bool {
    Path::new("/run/systemd/system").exists()
}

pub(super) fn is_running() -> bool {
    has_systemd()
        && run(
            "systemctl",
            &["show", "--value", "--property=MainPID", UNIT],
        )
        .is_ok_and(|pid| pid.trim() != "0")
}

/// Installs this program, the user and the unit, unless the package has done so.
pub(super) fn prepare() -> Result<(), Failure> {
    if Path::new("/lib/systemd/system").join(UNIT).exists() {
        return Ok(());
    }
    let program = Path::new("/usr/local/bin/chordite");
    let copied = env::current_exe()
        .and_then(fs::read)
        .and_then(|bytes| whole_file::replace(program, &bytes, 0o755));
    copied.map_err(unwritable(program))?;
    for (folder, name, text) in [
        (
            "/etc/sysusers.d",
            "chordite.conf",
            include_str!("chordite.sysusers"),
        ),
        (
            "/etc/systemd/system",
            UNIT,
            include_str!("chordite.service"),
        ),
    ] {
        let file = Path::new(folder).join(name);
        if !file.exists() {
            fs::create_dir_all(folder).map_err(unwritable(&file))?;
            bundle::write(&file, text, PUBLIC)?;
        }
    }
    run("systemd-sysusers", &["chordite.conf"]).map(drop)
}

/// Starts the service now, unless it runs, and at every boot.
pub(super) fn start() -> Result<(), Failure> {
    run("systemctl", &["enable", UNIT])?;
    run("systemctl", &["start", UNIT])
        .map(drop)
        .map_err(|failure| {
            let log = run("journalctl", &["--unit", UNIT, "--lines=8", "--output=cat"]);
            failure.and(&format!("its log ends:\n{}", log.unwrap_or_default()))
        })
}

/// Returns the standard output.
pub(super) fn run(program: &str, args: &[&str]) -> Result<String, Failure> {
    let why = match Command::new(program).args(args).output() {
        Ok(ended) if ended.status.success() => {
            return Ok(String::from_utf8_lossy(&ended.stdout).into());
        }
        Ok(ended) => String::from_utf8_lossy(&ended.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    Err(Failure::new(
        Exit::Bug,
        format!("`{program} {}` failed: {why}", args.join(" ")),
    ))
}

const UNIT: &str = "chordite.service";
