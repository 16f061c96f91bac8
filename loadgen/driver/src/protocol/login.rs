//! The exchange that presents the user and password on a new connection.

use crate::protocol::dialect::{Body, Fault};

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
