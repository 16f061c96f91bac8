//! Runs the load generator as a program. Only this file knows its command line and its files.
//!
//! Every run writes its summary and histograms into its own folder. Wrong values, lost keys and
//! unanswered requests are errors for the caller and not figures.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use reporting::{SUMMARY_FILE, Summary};

use crate::process::{ProcessError, Program};
use crate::scenario::{Confirm, Distribution};

/// The options of one run.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Run {
    pub targets: Vec<String>,
    /// Whether each request goes to the host that serves its key.
    pub(crate) is_direct: bool,
    /// Protocol spoken to the targets.
    pub(crate) language: Language,
    /// The generator logs in to the targets with it.
    pub password: Option<String>,
    /// Total over all targets.
    pub connections: u32,
    /// Requests in flight on each connection.
    pub depth: u32,
    pub threads: u32,
    pub keys: u64,
    pub distribution: Distribution,
    /// Seed of arrivals, key choice and request mix.
    pub seed: u64,
    /// Seed of keys and values: runs with the same seed share their data.
    pub(crate) data_seed: u64,
    /// Bytes of a value or of an echoed frame.
    pub value_bytes: u32,
    /// Share of writes.
    pub puts: f64,
    /// Whether every request is an INCR. Then `puts` and `value_bytes` do not apply.
    pub(crate) is_incr: bool,
    /// How writes over the DHT API are confirmed.
    pub confirm: Confirm,
    /// Share of owner lookups, and their modes.
    pub lookups: Option<(f64, String)>,
    /// Requests a second of an open loop; `None`: closed loop.
    pub rate: Option<f64>,
    /// Whether every key is written first.
    pub(crate) preload: bool,
    /// Length of the measured part. Zero: one request, however long it takes.
    pub length: Duration,
    /// Load before the measured part, excluded from its figures.
    pub warmup: Duration,
    /// Core of the generator; `None` lets the kernel choose.
    pub core: Option<usize>,
}

/// Protocol spoken to the targets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Language {
    /// Frames that the server returns unchanged.
    Echo,
    Dht,
    /// The native API, with the client identity in this folder.
    Native(PathBuf),
    /// GET and SET, as in redis.
    Resp,
    /// The same inside TLS. The file has the authority of the servers' certificates.
    RespTls(PathBuf),
    /// `get` and `set`, as in memcached.
    Memcached,
}

impl Run {
    /// Runs the generator, whose files go to `folder`.
    pub(crate) fn carry_out(
        &self,
        loadgen: &Path,
        folder: &Path,
    ) -> Result<Outcome, GeneratorError> {
        std::fs::create_dir_all(folder)?;
        let program = self
            .program(loadgen, folder)
            .variable("CHORDITE_PASSWORD", self.password.as_deref());
        let mut process = program.spawn(folder, "loadgen")?;
        process.finish(self.length + self.warmup + SLACK)?;
        let summary = Summary::read(&folder.join(SUMMARY_FILE))?;
        let table = process.stdout();
        // The printed table has been read, and the summary file holds the same figures.
        process.discard_output();
        Ok(Outcome {
            summary,
            table,
            command: program.line(),
        })
    }

    fn program(&self, loadgen: &Path, folder: &Path) -> Program {
        let mut program = Program::new(loadgen)
            // Later turns read the keys of earlier ones.
            .args(["run", "--keep"])
            .args(self.language_flags())
            .on_core(self.core);
        let mut flags = self.flags();
        if self.is_incr {
            flags.retain(|(flag, _)| !matches!(*flag, "--puts" | "--value-size"));
            program = program.arg("--incr");
        }
        for (flag, value) in flags {
            program = program.args([flag.to_owned(), value]);
        }
        if self.is_direct {
            program = program.arg("--direct");
        }
        if self.preload {
            program = program.arg("--preload");
        }
        program.arg("--out").arg(folder)
    }

    fn language_flags(&self) -> Vec<OsString> {
        let mut flags = Vec::new();
        for target in &self.targets {
            let flag = match self.language {
                Language::Native(_) => "--native",
                _ => "--target",
            };
            flags.extend([flag.into(), target.into()]);
        }
        match &self.language {
            Language::Echo => {
                let frame_bytes = self.value_bytes.to_string();
                flags.extend(["--protocol".into(), "echo".into()]);
                flags.extend(["--frame-bytes".into(), frame_bytes.into()]);
            }
            Language::Dht => {
                let confirm = match self.confirm {
                    Confirm::Turn => "turn",
                    Confirm::Each => "each",
                };
                flags.extend(["--confirm".into(), confirm.into()]);
            }
            Language::Resp | Language::RespTls(_) => {
                flags.extend(["--protocol".into(), "resp".into()]);
            }
            Language::Memcached => flags.extend(["--protocol".into(), "memcached".into()]),
            Language::Native(identity) => {
                flags.extend(["--identity".into(), identity.into()]);
            }
        }
        if let Language::RespTls(authority) = &self.language {
            flags.extend(["--tls-ca".into(), authority.into()]);
        }
        flags
    }

    fn flags(&self) -> Vec<(&'static str, String)> {
        let mut flags = vec![
            ("--connections", self.connections.to_string()),
            ("--depth", self.depth.to_string()),
            ("--threads", self.threads.to_string()),
            ("--keys", self.keys.to_string()),
            ("--distribution", self.distribution.name().to_owned()),
            ("--seed", self.seed.to_string()),
            ("--data-seed", self.data_seed.to_string()),
            ("--value-size", self.value_bytes.to_string()),
            ("--puts", self.puts.to_string()),
            match self.length {
                Duration::ZERO => ("--requests", "1".to_owned()),
                length => ("--duration", format!("{}ms", length.as_millis())),
            },
            ("--warmup", format!("{}ms", self.warmup.as_millis())),
        ];
        if let Some((share, modes)) = &self.lookups {
            flags.push(("--lookups", share.to_string()));
            flags.push(("--lookup-modes", modes.clone()));
        }
        if let Some(rate) = self.rate {
            flags.push(("--rate", rate.to_string()));
        }
        flags
    }
}

/// The result of a run.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    pub(crate) summary: Summary,
    /// The table that the generator printed.
    pub table: String,
    /// The command line of the generator.
    pub command: String,
}

impl Outcome {
    /// Fails if anything was wrong, lost or unanswered, or if there was no answer at all.
    pub(crate) fn faultless(&self) -> Result<(), GeneratorError> {
        faults(&self.summary).map_or(Ok(()), |faults| Err(GeneratorError::Faults(faults)))
    }
}

/// Why a run has no result, or a bad one.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GeneratorError {
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error("cannot write or read the load generator's report: {0}")]
    Report(#[from] io::Error),
    #[error("the load generator found {0}")]
    Faults(String),
}

fn faults(summary: &Summary) -> Option<String> {
    let counts = &summary.counts;
    let mut faults = summary.findings(false);
    // Beyond the verdict, a turn measures nothing if its requests are refused or find no value.
    if counts.absent > 0 {
        faults.push(format!("{} absent keys", counts.absent));
    }
    if counts.repeated > 0 {
        faults.push(format!("{} refusals", counts.repeated));
    }
    for error in &summary.errors {
        let example = error.example.as_ref();
        let example = example.map_or(String::new(), |example| format!(" ({example})"));
        faults.push(format!("{} × {}{example}", error.count, error.kind));
    }
    if counts.completed == 0 {
        faults.push("no answer".to_owned());
    }
    (!faults.is_empty()).then(|| faults.join(", "))
}

/// Time for the start, the preload and the drain of the generator.
const SLACK: Duration = Duration::from_secs(120);

#[cfg(test)]
mod tests {
    use reporting::ErrorCount;

    use super::*;

    #[test]
    fn every_fault_is_told() {
        let mut summary = Summary::default();
        assert_eq!(faults(&summary).unwrap(), "no answer");
        summary.counts.completed = 5;
        assert_eq!(faults(&summary), None);
        summary.counts.wrong = 2;
        summary.errors.push(ErrorCount {
            kind: "timeout".to_owned(),
            count: 3,
            example: Some("no answer within 5 s".to_owned()),
        });
        assert_eq!(
            faults(&summary).unwrap(),
            "answers with a value that was never written: 2, 3 × timeout (no answer within 5 s)"
        );
    }
}
