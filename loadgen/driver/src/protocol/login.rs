//! The exchange that presents the user and password on a new connection.

use http_client::password::InClear;

use crate::plan::credentials::{self, Credentials};
use crate::plan::{Plan, Target};
use crate::protocol::dialect::{Body, Fault};

/// The source of the logins of a run.
#[derive(Clone)]
pub(crate) struct Logins {
    request: Option<Vec<u8>>,
    in_clear: InClear,
}

impl Logins {
    pub(crate) fn new(plan: &Plan, encode: fn(&Credentials) -> Vec<u8>) -> Self {
        Self {
            request: plan.credentials.as_ref().map(encode),
            in_clear: credentials::in_clear(plan),
        }
    }

    /// Checks each target, because a run also dials the hosts that its targets name.
    pub(crate) fn at(&self, target: &Target) -> Result<Login, Fault> {
        credentials::check(self.in_clear, target).map_err(Fault::Link)?;
        Ok(Login {
            is_done: self.request.is_none(),
            unsent: self.request.clone().unwrap_or_default(),
        })
    }
}

/// The login of one connection: a single request before all others.
pub(crate) struct Login {
    unsent: Vec<u8>,
    is_done: bool,
}

impl Login {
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
