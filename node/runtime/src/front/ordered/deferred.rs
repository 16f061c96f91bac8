//! Holds the messages that a subscriber must get only after a certain answer.

use std::collections::VecDeque;
use std::rc::Rc;

use crate::front::backlog::Chunk;

#[derive(Default)]
pub(super) struct DeferredMessages {
    /// The number of the request behind whose answer new messages go. Without one they go at once.
    pub(super) behind: Option<u32>,
    /// Each message with that number at its arrival.
    messages: VecDeque<(u32, Rc<Chunk>)>,
    bytes: usize,
}

impl DeferredMessages {
    /// Takes the message if it has to wait, and returns whether it has.
    pub(super) fn defer(&mut self, message: &Rc<Chunk>) -> bool {
        let Some(number) = self.behind else {
            return false;
        };
        self.bytes += message.bytes().len();
        self.messages.push_back((number, Rc::clone(message)));
        true
    }

    /// The next message that has waited for the answer with this number. Call it until it returns `None`.
    pub(super) fn pop(&mut self, number: u32) -> Option<Rc<Chunk>> {
        if self.messages.front().is_none_or(|it| it.0 != number) {
            if self.behind == Some(number) {
                *self = Self::default();
            }
            return None;
        }
        let (_, message) = self.messages.pop_front()?;
        self.bytes -= message.bytes().len();
        Some(message)
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }
}
