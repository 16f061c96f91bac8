//! Passes the answers of the shard to the connections.

use std::rc::Rc;

use proto::dht_api;
use proto::key::Key;
use proto::message::Answer;
use redis_commands::program::Outcome;
use redis_commands::reply;

use super::connection::ApiConnection;
use super::connections::ApiConnections;
use super::dht::{end_if_refused, write_value};
use super::ordered::{Form, Number};
use super::resp::programs;
use super::ticket::ApiTicket;
use crate::count::bump;
use crate::limits::BYTES_PER_WORK;

/// The connection whose requests are being answered. Answers to one connection come in a row, so
/// that most of the work after an answer is done once for all of them.
#[derive(Default)]
pub(crate) struct Answered(Option<Rc<ApiConnection>>);

impl ApiConnections {
    /// Passes an answer of the shard to its connection. After the last one, call
    /// [`ApiConnections::end_answers`].
    #[inline(always)]
    pub(crate) fn answer(
        self: &Rc<Self>,
        ticket: ApiTicket,
        answer: &Answer<&[u8]>,
        answered: &mut Answered,
    ) {
        if let Number::Task(number) = ticket.number {
            return self.asks.answer(number, answer);
        }
        if let Answer::Value(found) = answer {
            self.shell.spend(found.value.len() / BYTES_PER_WORK);
        }
        if answered
            .0
            .as_ref()
            .is_none_or(|it| it.place != ticket.place)
        {
            self.end_answers(answered);
            self.figures.set_time(self.shell.now());
            answered.0 = self.get(ticket.place);
        }
        if let Some(connection) = &answered.0 {
            let is_write = || connection.queue.borrow().may_write(ticket.number);
            connection.written.note_answer(answer, is_write);
        }
        if let (Some(connection), Number::Asked(number)) = (&answered.0, ticket.number)
            && let Answer::Changed(_) | Answer::Failed(_) = answer
            && let Some(Form::Program(replies)) = connection.form(number)
        {
            return programs::answer((self, connection), number, replies, answer);
        }
        self.counts.refusals.note_answer(answer);
        let Some(connection) = &answered.0 else {
            return;
        };
        end_if_refused(self, connection, answer);
        match ticket.number {
            Number::Asked(number) => {
                bump(
                    &self.counts.hits,
                    u64::from(matches!(answer, Answer::Value(_))),
                );
                let encode = |key: &Key, form, out: &mut Vec<u8>| match (form, answer) {
                    (Form::Resp(reply), _) => reply.write(answer, self.shell.now().wall_ms, out),
                    (Form::Program(replies), _) => {
                        programs::write(&Outcome::of(answer), replies, out);
                    }
                    (Form::Dht, Answer::Value(found)) => write_value(out, key, found.value),
                    (Form::Dht, _) => dht_api::encode_failure(out, key),
                };
                connection.queue.borrow_mut().end(number, encode);
            }
            Number::Write(number) => {
                self.counts.note_put(answer);
                connection.queue.borrow_mut().end_write(number);
            }
            Number::Task(_) => unreachable!("a task has got its answer"),
            Number::Part(number) => {
                let counted = reply::counted(answer);
                connection.queue.borrow_mut().end_part(number, counted);
            }
        }
    }

    pub(crate) fn end_answers(&self, answered: &mut Answered) {
        if let Some(connection) = answered.0.take() {
            self.go_on(&connection);
        }
    }

    /// Lets a connection go on after some of its requests were answered.
    pub(super) fn go_on(&self, connection: &ApiConnection) {
        connection.queue.borrow_mut().wake_publisher();
        connection.send_at_once(&self.shell);
        connection.wake_writer();
        connection.account();
        connection.resume();
        self.release(connection);
    }

    /// The answer to a GET that another shard serves has to wait for that shard's disk.
    pub(crate) fn wait(&self, ticket: ApiTicket) {
        let connection = self.get(ticket.place);
        if let (Some(connection), Number::Asked(number)) = (connection, ticket.number) {
            connection.queue.borrow_mut().wait(number);
            connection.writer.notify();
        }
    }
}

impl ApiConnection {
    fn form(&self, number: u32) -> Option<Form> {
        self.queue.borrow().form(number)
    }
}
