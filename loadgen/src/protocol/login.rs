//! The user and password of a run, and the exchange that presents them on a new connection.

use std::fmt;

use crate::plan::Protocol;
use crate::protocol::dialect::{Body, Fault};

#[derive(Clone)]
pub(crate) struct Credentials {
    pub(crate) user: Option<String>,
    pub(crate) password: Vec<u8>,
}

impl Credentials {
    /// A protocol without a login ignores the password: the variable may be set for other programs.
    pub(crate) fn new(
        protocol: &Protocol,
        user: Option<String>,
        password: Option<Vec<u8>>,
    ) -> Result<Option<Self>, String> {
        let password = password.filter(|password| !password.is_empty());
        match (protocol, &user, password) {
            (Protocol::Resp, _, Some(password))
            | (Protocol::Memcached, Some(_), Some(password)) => Ok(Some(Self { user, password })),
            (_, None, _) => Ok(None),
            (Protocol::Resp | Protocol::Memcached, Some(_), None) => {
                Err(format!("--user needs a password in {PASSWORD_VARIABLE}"))
            }
            (_, Some(_), _) => Err("--user is only for --protocol resp and memcached".to_owned()),
        }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

/// The login of one connection: a single request before all others.
#[derive(Clone)]
pub(crate) struct Login {
    unsent: Vec<u8>,
    is_done: bool,
}

impl Login {
    pub(crate) fn new(request: Option<Vec<u8>>) -> Self {
        Self {
            is_done: request.is_none(),
            unsent: request.unwrap_or_default(),
        }
    }

    pub(crate) const fn is_done(&self) -> bool {
        self.is_done
    }

    pub(crate) fn flush(&mut self, out: &mut Vec<u8>) {
        out.append(&mut self.unsent);
    }

    pub(crate) fn handle_answer(&mut self, answer: &Body<'_>) -> Result<(), Fault> {
        match answer {
            Body::Stored(_) => {}
            // A server without passwords rejects AUTH, but serves the connection.
            Body::Failed(_, why) if why.contains("without any password configured") => {}
            Body::Failed(_, why) => return Err(Fault::Link(format!("login refused: {why}"))),
            _ => return Err(Fault::violation("an answer that does not fit a login")),
        }
        self.is_done = true;
        Ok(())
    }
}

/// The password is not a flag, because the command line is copied into the report.
pub(crate) const PASSWORD_VARIABLE: &str = "CHORDITE_PASSWORD";
