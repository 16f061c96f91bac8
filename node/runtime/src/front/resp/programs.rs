//! Scripts and transactions that are one program. They run beside the other commands of their
//! connection like single requests, and get a task only if they have messages to publish.

use std::rc::Rc;

use proto::message::{Answer, Request};
use redis_commands::bulks::Bulks;
use redis_commands::program::Outcome;
use redis_commands::reply;

use super::Turn;
use super::task::Task;
use crate::front::connection::ApiConnection;
use crate::front::connections::ApiConnections;
use crate::front::ordered::{Access, Form, Number, Replies};

/// Starts a program that was admitted.
pub(super) fn start(turn: &mut Turn<'_>, request: &Request<Vec<u8>>, replies: Replies) {
    let mut request = request.borrowed();
    let access = if request.is_write() {
        Access::Write
    } else {
        Access::Other
    };
    let place = (request.key, Some(request.slot()));
    let number = turn
        .queue
        .start(place, Form::Program(replies), access, request.held_bytes());
    turn.pass(Number::Asked(number), &mut request);
}

/// Handles the answer to a program. The caller lets the connection go on.
#[inline(never)]
pub(crate) fn answer(
    (connections, connection): (&Rc<ApiConnections>, &Rc<ApiConnection>),
    number: u32,
    replies: Replies,
    answer: &Answer<&[u8]>,
) {
    let outcome = Outcome::of(answer);
    if messages(&outcome).all(<[u8]>::is_empty) {
        let mut queue = connection.queue.borrow_mut();
        return queue.end(number, |_, _, out| write(&outcome, replies, out));
    }
    Task::new(connections, connection, number).spawn(async move |task, out| {
        let mut lists = messages(&outcome).filter(|it| !it.is_empty()).peekable();
        while let Some(list) = lists.next() {
            task.publish_all(list, lists.peek().is_none()).await;
        }
        write(&outcome, replies, out);
    });
}

pub(crate) fn write(outcome: &Outcome, form: Replies, out: &mut Vec<u8>) {
    match (form, outcome) {
        (Replies::All { .. }, Outcome::Done { replies, .. }) => {
            reply::array(out, Bulks(replies).count());
            Bulks(replies).for_each(|it| out.extend_from_slice(it));
        }
        (Replies::All { is_resp3 }, Outcome::Conflict) => {
            reply::nil_array(out, is_resp3);
        }
        _ => outcome.write(out),
    }
}

fn messages(outcome: &Outcome) -> Bulks<'_> {
    match outcome {
        Outcome::Done { messages, .. } => Bulks(messages),
        Outcome::Conflict | Outcome::Failed(_) => Bulks(&[]),
    }
}
