//! The node as a service of systemd.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use files::exit::Exit;
use files::whole_file;
use files::whole_file::PUBLIC;

use crate::failure::Failure;
use crate::listener::Process;
use crate::start::bundle;
use crate::start::bundle::unwritable;

pub(super) fn has_systemd() -> bool {
    Path::new("/run/systemd/system").exists()
}

pub(super) fn process() -> Option<Process> {
    has_systemd().then_some(())?;
    let pid = run(
        "systemctl",
        &["show", "--value", "--property=MainPID", UNIT],
    )
    .ok()?;
    pid.trim()
        .parse()
        .ok()
        .filter(|it| *it != 0)
        .map(Process::with_id)
}

/// Whether a path passes a check of `test`, such as `-r`, for the service's user.
pub(super) fn user_passes(check: &str, path: &Path) -> Result<bool, Failure> {
    let user = ["--reuid=chordite", "--regid=chordite", "--init-groups"];
    let test = [
        "sh",
        "-c",
        r#"test "$0" "$1" || echo no"#,
        check,
        &path.to_string_lossy(),
    ];
    Ok(run("setpriv", &[&user[..], &test].concat())?.is_empty())
}

/// Replaces the lines that `install` adds to the unit. Those of `systemctl edit` sort later, and win.
pub(super) fn amend(lines: &[String]) -> Result<(), Failure> {
    let folder = Path::new("/etc/systemd/system/chordite.service.d");
    let file = folder.join("10-install.conf");
    if !lines.is_empty() {
        fs::create_dir_all(folder).map_err(unwritable(folder))?;
        let text = format!(
            "# `chordite install` rewrites this file.\n[Service]\n{}\n",
            lines.join("\n")
        );
        bundle::write(&file, &text, PUBLIC)?;
    } else if file.exists() {
        fs::remove_file(&file).map_err(unwritable(&file))?;
    } else {
        return Ok(());
    }
    if has_systemd() {
        run("systemctl", &["daemon-reload"])?;
    }
    Ok(())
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

pub(super) const UNIT: &str = "chordite.service";
