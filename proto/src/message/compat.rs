//! Released items that the product no longer uses.
//!
//! Most are the names that requests and answers had in protocol 1. They build today's messages, but cannot
//! be used in patterns: match [`Message::Request`] and [`Message::Answer`] instead.

use super::{Action, Answer, Failed, LookupAnswer, Message, Request, Route, Stored, Value};
use crate::key::Key;

/// The arguments of [`Request::put`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Put<'a> {
    /// The key.
    pub key: Key,
    /// Lifetime in seconds; 0 keeps the value until it is deleted.
    pub ttl_s: u32,
    /// Has no effect: the ring's `replication` applies.
    pub replication: u8,
    /// The value.
    pub value: &'a [u8],
}

/// The argument of [`Request::get`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Get {
    /// The key.
    pub key: Key,
}

/// The argument of [`Request::delete`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Delete {
    /// The key.
    pub key: Key,
}

#[expect(non_snake_case, reason = "these functions stand for former variants")]
impl<'a> Message<'a> {
    /// Builds a [`Request::put`].
    #[must_use]
    pub fn Put(put: Put<'a>) -> Self {
        Self::Request(Request::put(put.key, put.ttl_s, put.value))
    }

    /// Builds a [`Request::get`].
    #[must_use]
    pub fn Get(get: Get) -> Self {
        Self::Request(Request::get(get.key))
    }

    /// Builds a [`Request::delete`].
    #[must_use]
    pub fn Delete(delete: Delete) -> Self {
        Self::Request(Request::delete(delete.key))
    }

    /// Builds an [`Answer::Stored`].
    #[must_use]
    pub fn Stored(stored: Stored) -> Self {
        Self::Answer(Answer::Stored(stored))
    }

    /// Builds an [`Answer::Value`].
    #[must_use]
    pub fn Value(value: Value<&'a [u8]>) -> Self {
        Self::Answer(Answer::Value(value))
    }

    /// Builds an [`Answer::Absent`].
    #[must_use]
    pub fn Absent(route: Route) -> Self {
        Self::Answer(Answer::Absent(route))
    }

    /// Builds an [`Answer::Failed`].
    #[must_use]
    pub fn Failed(failed: Failed) -> Self {
        Self::Answer(Answer::Failed(failed))
    }

    /// Builds an [`Answer::Owner`].
    #[must_use]
    pub fn LookupAnswer(answer: LookupAnswer) -> Self {
        Self::Answer(Answer::Owner(Box::new(answer)))
    }
}

impl<V> Request<V> {
    /// The same request with its value and its name in another form.
    pub fn map_all<W>(mut self, mut form: impl FnMut(V) -> W) -> Request<W> {
        let name = self.name.take().map(&mut form);
        Request {
            name,
            ..self.map(form)
        }
    }

    /// The same request with its value in another form, and without a name.
    pub fn map<W>(self, form: impl FnOnce(V) -> W) -> Request<W> {
        let action = match self.action {
            Action::Get => Action::Get,
            Action::Change(change) => Action::Change(change.with(()).with(form(change.operand))),
            Action::Delete { write } => Action::Delete { write },
            Action::Put {
                ttl_s,
                write,
                value,
            } => Action::Put {
                ttl_s,
                write,
                value: form(value),
            },
        };
        Request {
            key: self.key,
            slot: self.slot,
            name: None,
            action,
        }
    }
}
