//! The overdraft of a shard, while one client has it. It covers one request or one answer, and the client
//! repays it before its next request, unless it has to send more first.

use super::buffer_pool::Overdraft;
use crate::limits::{KERNEL_BYTES, MEMORY_ALLOWANCE, SOCKET_BYTES_MAX};

pub(crate) struct Loan {
    _overdraft: Overdraft,
    pub(crate) state: State,
    pub(crate) sent_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum State {
    /// The request that is being received uses the overdraft.
    Receiving,
    /// The memory becomes free by itself, so the client's next request waits in the queue.
    Draining,
    /// The memory may stay until the client has sent more, so its next request may use the overdraft too.
    Stuck,
    Repaid,
}

/// The memory that a client holds for requests which it has sent completely.
#[derive(Clone, Copy, Default)]
pub(crate) struct Debt {
    /// Bytes of its open transaction.
    pub(crate) kept: usize,
    /// Bytes of the send in progress, with those in the kernel, if the client may not read them yet.
    pub(crate) sending: usize,
    /// Bytes of its requests in progress, and of their answers.
    pub(crate) held: usize,
    pub(crate) has_output: bool,
}

impl Loan {
    pub(crate) const fn new(overdraft: Overdraft, state: State) -> Self {
        Self {
            _overdraft: overdraft,
            state,
            sent_bytes: 0,
        }
    }

    pub(crate) fn set_debt(
        &mut self,
        Debt {
            kept,
            sending,
            held,
            has_output,
        }: Debt,
    ) {
        // Many clients read only when they have sent their whole pipeline.
        let has_read = self.sent_bytes > SOCKET_BYTES_MAX;
        let unread = if has_read {
            0
        } else {
            sending.saturating_sub(KERNEL_BYTES)
        };
        self.state = match self.state {
            State::Receiving => State::Receiving,
            _ if kept + unread > MEMORY_ALLOWANCE => State::Stuck,
            _ if kept + sending + held > MEMORY_ALLOWANCE || has_output => State::Draining,
            _ => State::Repaid,
        };
    }

    /// Lets the request that is being received use the overdraft. Returns false if the client has to
    /// repay first.
    pub(crate) fn extend(&mut self) -> bool {
        if self.state == State::Stuck {
            self.state = State::Receiving;
        }
        self.state == State::Receiving
    }

    /// A request has arrived completely. Returns whether it has used the overdraft.
    pub(crate) fn end_request(&mut self) -> bool {
        std::mem::replace(&mut self.state, State::Draining) == State::Receiving
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The requests of an endless pipeline that one overdraft covers, up to 100.
    fn covered(debt: Debt) -> usize {
        let mut loan = Loan::new(Overdraft::default(), State::Receiving);
        let further = (1..100).take_while(|_| {
            assert!(loan.end_request());
            loan.set_debt(debt);
            loan.sent_bytes += debt.sending;
            loan.extend()
        });
        1 + further.count()
    }

    /// Regression: a client that was never idle kept the overdraft, for which the others waited.
    #[test]
    fn only_a_client_that_has_to_send_more_keeps_the_overdraft() {
        let (long, none) = (SOCKET_BYTES_MAX / 2, Debt::default());
        assert_eq!(covered(Debt { held: long, ..none }), 1);
        assert_eq!(
            covered(Debt {
                sending: long,
                ..none
            }),
            4
        );
        assert_eq!(covered(Debt { kept: long, ..none }), 100);
    }

    #[test]
    fn an_overdraft_lasts_until_its_request_has_arrived() {
        let mut loan = Loan::new(Overdraft::default(), State::Receiving);
        for state in [State::Receiving, State::Repaid] {
            loan.set_debt(Debt::default());
            assert_eq!(loan.state, state);
            loan.end_request();
        }
    }
}
