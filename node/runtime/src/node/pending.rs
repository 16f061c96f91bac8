//! Requests of the admin server that wait for an answer of this shard.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;

use engine::operators::AdminAnswer;
use engine::request::Ticket;
use proto::message::Answer;
use tokio::sync::oneshot;

use crate::front::ticket::Front;

/// The channel on which each request waits for its answer.
#[derive(Default)]
pub(crate) struct Pending {
    next: Cell<u32>,
    waiting: RefCell<HashMap<u32, Waiting>>,
}

pub(crate) enum Waiting {
    Client(oneshot::Sender<Answer<Vec<u8>>>),
    Admin(oneshot::Sender<AdminAnswer>),
}

impl Pending {
    /// Registers a request and returns its ticket. Now and then it removes the requests whose callers have
    /// stopped waiting.
    pub(crate) fn start(&self, waiting: Waiting) -> Ticket {
        let number = self.next.get();
        self.next.set(number.wrapping_add(1));
        let mut all = self.waiting.borrow_mut();
        if number.is_multiple_of(256) {
            all.retain(|_, waiting| !waiting.is_closed());
        }
        all.insert(number, waiting);
        Front::Operator(number).ticket()
    }

    pub(crate) fn answer(&self, number: u32, answer: Answer<Vec<u8>>) {
        if let Some(Waiting::Client(sender)) = self.waiting.borrow_mut().remove(&number) {
            let _ = sender.send(answer);
        }
    }

    pub(crate) fn answer_admin(&self, ticket: Ticket, answer: AdminAnswer) {
        let Front::Operator(number) = Front::of(ticket) else {
            return;
        };
        if let Some(Waiting::Admin(sender)) = self.waiting.borrow_mut().remove(&number) {
            let _ = sender.send(answer);
        }
    }
}

impl Waiting {
    fn is_closed(&self) -> bool {
        match self {
            Self::Client(sender) => sender.is_closed(),
            Self::Admin(sender) => sender.is_closed(),
        }
    }
}
