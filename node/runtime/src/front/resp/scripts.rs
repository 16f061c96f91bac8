//! EVAL and SCRIPT. A node keeps the scripts of its own clients, and sends the source along with each call.

use proto::message::{Answer, Request};
use redis_commands::lua::sha1;
use redis_commands::program::{Outcome, Program};
use redis_commands::reply;

use super::keys::common_key;
use super::script_cache::{self as cache, Origin, Script};
use super::server::unknown_part;
use super::task::Task;
use super::{Done, Turn, error, programs, transaction};
use crate::front::ordered::Replies;
use crate::front::users::Role;

pub(super) fn eval(turn: &mut Turn<'_>) -> Done {
    let (name, words) = (turn.word(0).to_ascii_lowercase(), turn.all_words());
    let keys = turn.args(&words).of_script()?[0].len();
    let key = match common_key(turn, 3..3 + keys) {
        Ok(key) => key,
        Err(why) => return transaction::refuse(turn, &why),
    };
    let has_slot = keys > 0 || turn.session.lasting.database >= proto::key::DATABASES;
    let script = match name.starts_with(b"evalsha") {
        true => turn
            .connections
            .scripts
            .borrow_mut()
            .find(words[1])
            .ok_or_else(|| "NOSCRIPT No matching script. Please use EVAL.".to_owned())?,
        false => add(turn, words[1], Origin::Eval)?,
    };
    let mode = turn.mode(!name.ends_with(b"_ro") && turn.session.lasting.role >= Some(Role::Write));
    let (hash, source) = script.clone();

    let push = |program: &mut Program| {
        program.push(
            mode,
            &[&[b"evalsha", hash.as_bytes()], &words[2..]].concat(),
        );
        program.scripts.insert(hash, source);
    };
    if turn.session.transaction.is_some() {
        return transaction::queue_script(turn, has_slot.then_some(key), &script, push);
    }
    let mut program = Program::default();
    push(&mut program);
    let request = program.request_within(key, turn.connections.value_max)?;
    if !has_slot {
        return turn.alone_with_values(async move |task, out| {
            let answer = ask_keyless(task, request).await;
            task.conclude(task.outcome(&answer)).await.write(out);
        });
    }
    turn.admit(&request.borrowed())?;
    programs::start(turn, &request, Replies::One);
    Ok(())
}

/// Runs scripts without keys in the slot of the first key that they use.
pub(super) async fn ask_keyless(task: &Task, request: Request<Vec<u8>>) -> Answer<Vec<u8>> {
    let answer = task.ask(request.clone()).await;
    match Outcome::elsewhere(&answer.borrowed()) {
        Some(key) => task.ask(Request { key, ..request }).await,
        None => answer,
    }
}

pub(super) fn script(turn: &mut Turn<'_>) -> Done {
    let words = turn.all_words();
    match (&words[1].to_ascii_uppercase()[..], words.len()) {
        (b"LOAD", 3) => {
            let (hash, _) = add(turn, words[2], Origin::Load)?;
            turn.answer(|out| reply::bulk(out, hash.as_bytes()))
        }
        (b"EXISTS", 3..) => {
            let mut scripts = turn.connections.scripts.borrow_mut();
            turn.answer(|out| {
                reply::array(out, words.len() - 2);
                words[2..]
                    .iter()
                    .for_each(|hash| reply::integer(out, scripts.find(hash).is_some().into()));
            })
        }
        (b"FLUSH", _) if turn.session.lasting.role < Some(Role::Write) => {
            error("NOPERM this user may not flush the scripts")
        }
        (b"FLUSH", count)
            if count == 2 || count == 3 && (turn.is(2, "SYNC") || turn.is(2, "ASYNC")) =>
        {
            cache::flush();
            turn.answer(reply::ok)
        }
        (b"KILL", 2) => error("NOTBUSY No scripts in execution right now."),
        (other, _) => Err(unknown_part("SCRIPT", other)),
    }
}

/// Adds a script, unless it has an error.
fn add(turn: &mut Turn<'_>, source: &[u8], origin: Origin) -> Result<Script, String> {
    let (hash, mut scripts) = (sha1(source), turn.connections.scripts.borrow_mut());
    if let Some(script) = scripts.find(hash.as_bytes())
        && (origin == Origin::Eval || cache::is_loaded(&hash))
    {
        return Ok(script);
    }
    *turn.work += source.len() / 16;
    turn.connections.interpreter.borrow_mut().check(source)?;
    Ok(cache::add(hash, source, origin, turn.session.lasting.id))
}
