//! The node as a service of systemd.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use files::exit::Exit;
use files::whole_file;
use files::whole_file::PUBLIC;
use proto::id::Id;

use crate::failure::Failure;
use crate::listener::Process;
use crate::start::bundle;
use crate::start::bundle::unwritable;

pub(super) fn has_systemd() -> bool {
    Path::new("/run/systemd/system").exists()
}

/// Takes the output of `systemctl --version`. An older systemd does not pass the node its key.
pub(in crate::start) fn check_systemd(version: &str) -> Result<(), Failure> {
    let number = version.split_whitespace().nth(1);
    match number.and_then(|it| it.parse::<u32>().ok()) {
        Some(number @ ..SYSTEMD_MIN) => Err(Failure::usage(format!(
            "the service needs systemd {SYSTEMD_MIN} or newer, and this host has {number}: update \
             the system, or see docs/INSTALLING.md#without-systemd"
        ))),
        _ => Ok(()),
    }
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

/// Tells `chordite deploy` that this process does not use all of the installed files.
pub(super) fn note_restart_due(node: &Process) -> Result<(), Failure> {
    let file = format!("/run/chordite-restart-{}", node.id());
    bundle::write(Path::new(&file), "", PUBLIC)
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
    // A package from before 0.4.0 has left its unit below /lib, which is not everywhere a link to /usr/lib.
    let packaged = ["/usr/lib/systemd/system", "/lib/systemd/system"];
    if packaged.iter().any(|it| Path::new(it).join(UNIT).exists()) {
        return Ok(());
    }
    let program = Path::new("/usr/local/bin/chordite");
    if !env::current_exe().is_ok_and(|it| it == program) {
        let copied = env::current_exe()
            .and_then(fs::read)
            .and_then(|bytes| whole_file::replace(program, &bytes, 0o755));
        copied.map_err(unwritable(program))?;
    }
    for (folder, name, text) in [
        (
            "/etc/sysusers.d",
            "chordite.conf",
            include_str!("chordite.sysusers"),
        ),
        (
            "/etc/needrestart/conf.d",
            "chordite.conf",
            include_str!("needrestart.conf"),
        ),
        ("/etc/systemd/system", UNIT, UNIT_TEXT),
    ] {
        let file = Path::new(folder).join(name);
        let is_outdated = fs::read(&file).is_ok_and(|it| it != text.as_bytes() && is_own_unit(&it));
        if !file.exists() || is_outdated {
            fs::create_dir_all(folder).map_err(unwritable(&file))?;
            bundle::write(&file, text, PUBLIC)?;
        }
        if is_outdated && has_systemd() {
            run("systemctl", &["daemon-reload"])?;
        }
    }
    run("systemd-sysusers", &["chordite.conf"]).map(drop)
}

/// Whether some version has written this unit, and the operator has not changed it.
fn is_own_unit(text: &[u8]) -> bool {
    UNIT_DIGESTS.contains(&hex::encode(Id::digest(&[text]).as_bytes()).as_str())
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

/// The first version with the specifier `%d`.
const SYSTEMD_MIN: u32 = 251;
pub(super) const UNIT: &str = "chordite.service";
const UNIT_TEXT: &str = include_str!("chordite.service");

/// The SHA-256 of every unit that `install` has written: up to a7ab8ed8, in 2bee55f5, and now.
const UNIT_DIGESTS: [&str; 3] = [
    "0e5227aeea0b375084180416dfac69c34f50c55c46d6361e3a2e01e66c41ac92",
    "c50ca9a0dd90d400d9d4881adba7992ba2179b806f6877d54a7e46faa44ea8cd",
    "e581bc8d7b41a1533313f9d5ebd523962c7eb04b2fd6392dad4d95ffa317ee50",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_version_will_recognise_this_unit() {
        assert!(is_own_unit(UNIT_TEXT.as_bytes()), "add it to UNIT_DIGESTS");
        assert!(!is_own_unit([UNIT_TEXT, "Nice=1\n"].concat().as_bytes()));
    }
}
