//! `chordite doctor`: checks whether this host and a configuration can run a node. It prints a line
//! for each check, with advice where something is wrong, and changes nothing.

mod data;
mod founding;
mod host;
mod probe;
mod running;
mod setup;
mod speed;

use std::path::{Path, PathBuf};

use ::data::mode;
use clap::Args;
use files::config::Config;
use files::config::sizing::{Host, SHORTAGE_ADVICE};
use files::exit::Exit;

use crate::failure::Failure;
use crate::listener::Process;
use crate::print;
use crate::start::serve;

/// Check whether this host, and with -c a configuration, can run a node well
#[derive(Args, Debug)]
pub(crate) struct Doctor {
    /// Check this configuration too: its keys, certificates, ports and folders, and the speed of its disk. Its node may be running
    #[arg(short = 'c', long = "config", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
    /// Only measure synced writes in this folder (`chordite doctor` passes this to its child)
    #[arg(long, value_name = "DIR", hide = true)]
    probe: Option<PathBuf>,
    /// The shards for which --probe measures
    #[arg(long, value_name = "N", default_value_t = 1, hide = true)]
    probe_shards: u8,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Finding {
    subject: &'static str,
    verdict: Verdict,
    detail: String,
    /// The remedy; empty when there is nothing to do.
    advice: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    Fine,
    /// A node runs, but not as well as it could.
    Warn,
    /// A node would end with this exit code.
    Fail(Exit),
}

impl Doctor {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        if let Some(dir) = &self.probe {
            print::text(&probe::answer(dir, self.probe_shards))?;
            return Ok(Exit::Ok);
        }
        let mut findings = host::examine();
        if let Some(file) = &self.config {
            match serve::load(file) {
                Ok(config) => {
                    findings.push(Finding::fine("configuration", file.display().to_string()));
                    // The memory has a line of its own.
                    let notes = config
                        .notes
                        .iter()
                        .filter(|it| !it.ends_with(SHORTAGE_ADVICE));
                    findings.extend(notes.map(|note| Finding::warn("configuration", note, "")));
                    findings.extend(setup::examine(&config, running::find(&config).as_ref()));
                    // After a failed check, the folder may be read-only or belong to another node.
                    if exit(&findings) == Exit::Ok {
                        findings.extend(speed::examine(&config));
                    }
                }
                Err(failure) => {
                    findings.push(Finding::fail("configuration", failure, "correct it"));
                }
            }
        }
        print::text(&if self.json {
            let findings: Vec<_> = findings.iter().map(Finding::object).collect();
            print::json(&serde_json::json!({ "schema": print::SCHEMA, "findings": findings }))?
        } else {
            findings.iter().map(Finding::line).collect()
        })?;
        Ok(exit(&findings))
    }
}

/// Prints the checks for a service. A running one has to get new files even if a bootstrapper is refused.
pub(crate) fn before_install(
    config: &Config,
    bundle: &Path,
    running: Option<&Process>,
) -> Result<(), Failure> {
    let mut findings = host::examine();
    findings.extend(setup::examine(&of_service(config, bundle), running));
    // The unit sets its own limits, but has no more RAM than the host.
    findings.retain(|it| !matches!(it.subject, "open files" | "locked memory"));
    findings.retain(|it| it.subject != "memory" || Host::of_process().is_limit_ram);
    if running.is_some() {
        findings.retain(|it| it.subject != "bootstrapper");
    }
    print::text(&findings.iter().map(Finding::line).collect::<String>())?;
    match exit(&findings) {
        Exit::Ok => Ok(()),
        exit => Err(Failure::new(exit, "a check has failed")),
    }
}

/// The configuration from `bundle`, with the data folder that the service has, and with its mode.
fn of_service(config: &Config, bundle: &Path) -> Config {
    let data_dir = (config.data_dir.as_deref()).map(|dir| serve::of_service(dir, bundle));
    let minority = data_dir.as_deref().map(|dir| mode::of(dir, config));
    Config {
        minority: minority.and_then(Result::ok).unwrap_or(config.minority),
        data_dir,
        ..config.clone()
    }
}

/// The exit code of the first check that failed.
fn exit(findings: &[Finding]) -> Exit {
    let failed = findings.iter().find_map(|finding| match finding.verdict {
        Verdict::Fail(exit) => Some(exit),
        Verdict::Fine | Verdict::Warn => None,
    });
    failed.unwrap_or(Exit::Ok)
}

impl Finding {
    fn fine(subject: &'static str, detail: impl Into<String>) -> Self {
        Self {
            verdict: Verdict::Fine,
            ..Self::warn(subject, detail, "")
        }
    }

    fn warn(subject: &'static str, detail: impl Into<String>, advice: &'static str) -> Self {
        Self {
            subject,
            verdict: Verdict::Warn,
            detail: detail.into(),
            advice,
        }
    }

    fn fail(subject: &'static str, failure: Failure, advice: &'static str) -> Self {
        Self {
            subject,
            verdict: Verdict::Fail(failure.exit),
            detail: failure.message,
            advice,
        }
    }

    const fn verdict(&self) -> &'static str {
        match self.verdict {
            Verdict::Fine => "ok",
            Verdict::Warn => "warn",
            Verdict::Fail(_) => "fail",
        }
    }

    fn object(&self) -> serde_json::Value {
        serde_json::json!({
            "subject": self.subject,
            "verdict": self.verdict(),
            "detail": self.detail,
            "advice": self.advice,
        })
    }

    fn line(&self) -> String {
        let verdict = self.verdict();
        let advice = if self.advice.is_empty() { "" } else { "; " };
        format!(
            "{verdict:<4}  {:<13}  {}{advice}{}\n",
            self.subject, self.detail, self.advice
        )
    }
}

/// The `StateDirectory` of the unit.
pub(crate) const SERVICE_STATE: &str = "/var/lib/chordite";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_failure_gives_the_exit_code() {
        let fine = Finding::fine("kernel", "Linux 6.1");
        assert_eq!(fine.line(), "ok    kernel         Linux 6.1\n");
        let warn = Finding::warn("open files", "1024", "raise it");
        assert_eq!(warn.line(), "warn  open files     1024; raise it\n");
        assert_eq!(exit(&[fine, warn.clone()]), Exit::Ok);
        let fail = Finding::fail("port", Failure::new(Exit::Network, "in use"), "");
        assert_eq!(
            exit(&[warn, fail, Finding::fail("x", Failure::usage("y"), "")]),
            Exit::Network
        );
    }
}
