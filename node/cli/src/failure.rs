//! The failure of a command: an exit code and one line for the operator. The error types of the
//! library convert into it.

use std::io;
use std::process::ExitCode;

use data::keys::KeyError;
use files::ca::CaError;
use files::config::ConfigError;
use files::exit::Exit;
use files::trust::TrustError;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Failure {
    pub(crate) exit: Exit,
    /// One line; empty if there is nothing to report, because the reader of standard output has
    /// gone.
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self {
            exit,
            message: message.into(),
        }
    }

    /// The same failure, with its effect or a remedy.
    pub(crate) fn and(self, more: &str) -> Self {
        Self::new(self.exit, format!("{}; {more}", self.message))
    }

    /// An error in the command line that clap cannot detect.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }

    /// The failure to write to standard output. A reader that has seen enough (`| head`) is no
    /// error.
    pub(crate) fn output(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::new(Exit::Ok, ""),
            _ => Self::new(
                Exit::Storage,
                format!("cannot write to standard output: {error}"),
            ),
        }
    }

    pub(crate) fn report(&self) -> ExitCode {
        if !self.message.is_empty() {
            eprintln!("chordite: {}", super::print::harmless(&self.message));
        }
        self.exit.into()
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::usage(error.to_string())
    }
}

impl From<CaError> for Failure {
    fn from(error: CaError) -> Self {
        let exit = match error {
            CaError::Exists(_) => Exit::Usage,
            _ => Exit::Certificates,
        };
        Self::new(exit, error.to_string())
    }
}

impl From<TrustError> for Failure {
    fn from(error: TrustError) -> Self {
        Self::new(Exit::Certificates, error.to_string())
    }
}

impl From<KeyError> for Failure {
    fn from(error: KeyError) -> Self {
        Self::new(Exit::Certificates, error.to_string())
    }
}
