//! Scripts, transactions and MGETs that are one program. They run beside the other commands of their
//! connection like single requests. They get a task only if they have messages to publish, or if the values of
//! an MGET are too long for one step.

use std::future::ready;
use std::rc::Rc;

use engine::core::room::SHORT_ANSWER_BYTES;
use futures_util::{StreamExt as _, stream};
use proto::cause::Cause;
use proto::key::Key;
use proto::message::{Action, Answer, Request};
use redis_commands::bulks::{self, Bulks};
use redis_commands::program::{Mode, Outcome, only_command};
use redis_commands::reply::{self, Reply, Shape};

use super::keys::may_split;
use super::task::Task;
use super::{Done, Turn};
use crate::front::connection::ApiConnection;
use crate::front::connections::ApiConnections;
use crate::front::ordered::{Access, Form, Number, Replies};
use crate::limits::REQUESTS_PER_SLICE;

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

/// Starts an MGET of one slot. It may have to read again key by key, so later writes of the slot wait for it as
/// for a plain read.
pub(super) fn start_mget(turn: &mut Turn<'_>, request: Request<Vec<u8>>) -> Done {
    let mut borrowed = request.borrowed();
    turn.admit(&borrowed)?;
    turn.start_read(&mut borrowed, Form::Program(Replies::One), Access::Read);
    if let Action::Change(call) = request.action {
        turn.queue.keep_program(call.operand);
    }
    Ok(())
}

/// Runs an MGET key by key, as one request.
pub(super) fn mget_alone(turn: &mut Turn<'_>) -> Done {
    turn.await_earlier()?;
    let (mode, words) = (turn.mode(false), bulks::pack(turn.all_words()));
    turn.alone_with_values(async move |task, out| read_each(task, mode, Bulks(&words), out).await)
}

/// Handles the answer to a program. The caller lets the connection go on.
#[inline(never)]
pub(crate) fn answer(
    (connections, connection): (&Rc<ApiConnections>, &Rc<ApiConnection>),
    number: u32,
    replies: Replies,
    answer: &Answer<&[u8]>,
) {
    let refusals = &connections.counts.refusals;
    if let Answer::Changed(changed) = answer
        && let Some(all) = changed.value.and_then(Outcome::plain_replies)
        && !all.0.is_empty()
    {
        refusals.note_answer(answer);
        let mut queue = connection.queue.borrow_mut();
        return queue.end(number, |_, _, out| write_replies(all, replies, out));
    }
    let outcome = Outcome::of(answer);
    let mget = connection.queue.borrow_mut().take_program(number);
    if let Outcome::Failed(text) = &outcome
        && !mget.is_empty()
        && may_split(Cause::of_reply(text), true, 1)
    {
        // The writer must not wait for the end of this reply, which may be longer than all buffers.
        connection.queue.borrow_mut().wait(number);
        let task = Task::new(connections, connection, number);
        return task.spawn(async move |task, out| {
            let (mode, words) = only_command(&mget).expect("this node has encoded it");
            read_each(task, mode, words, out).await;
        });
    }
    refusals.note_answer(answer);
    if messages(&outcome).all(<[u8]>::is_empty) {
        let mut queue = connection.queue.borrow_mut();
        return queue.end(number, |_, _, out| write(&outcome, replies, out));
    }
    Task::new(connections, connection, number).spawn(async move |task, out| {
        write(&task.conclude(outcome).await, replies, out);
    });
}

pub(crate) fn write(outcome: &Outcome, form: Replies, out: &mut Vec<u8>) {
    match (form, outcome) {
        (Replies::All { .. }, Outcome::Done { replies, .. }) => {
            write_replies(Bulks(replies), form, out);
        }
        (Replies::All { is_resp3 }, Outcome::Conflict) => {
            reply::nil_array(out, is_resp3);
        }
        _ => outcome.write(out),
    }
}

fn write_replies(mut replies: Bulks<'_>, form: Replies, out: &mut Vec<u8>) {
    match form {
        Replies::One => out.extend_from_slice(replies.array::<1>()[0]),
        Replies::All { .. } => {
            reply::array(out, replies.clone().count());
            replies.for_each(|it| out.extend_from_slice(it));
        }
    }
}

/// Reads the keys of an MGET one by one, and sends their values as they arrive. A short reply stays in one piece,
/// because no message can pass one that has begun.
async fn read_each(task: &Task, mode: Mode, words: Bulks<'_>, out: &mut Vec<u8>) {
    let listed = Reply {
        shape: Shape::Listed,
        is_resp3: mode.is_resp3,
    };
    let names = words.skip(1);
    reply::array(out, names.clone().count());
    let keys = names.map(|name| Key::in_database(mode.database, name));
    let reads = stream::iter(keys).map(|key| task.ask(Request::get(key)));
    let reads = reads.take_while(|_| ready(!task.connection.has_ended()));
    let mut answers = reads.buffered(REQUESTS_PER_SLICE);
    while let Some(answer) = answers.next().await {
        let wall_ms = task.connections.shell.now().wall_ms;
        listed.write(&answer.borrowed(), wall_ms, out);
        drop(answer);
        if out.len() >= SHORT_ANSWER_BYTES {
            let part = std::mem::take(out);
            task.send_part(move |output| output.extend(part)).await;
        }
    }
}

fn messages(outcome: &Outcome) -> Bulks<'_> {
    match outcome {
        Outcome::Done { messages, .. } => Bulks(messages),
        Outcome::Conflict | Outcome::Failed(_) => Bulks(&[]),
    }
}
