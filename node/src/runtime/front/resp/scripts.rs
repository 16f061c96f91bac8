//! EVAL and SCRIPT. A node keeps the scripts of its own clients, and sends the source along with each call.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use super::keys::common_key;
use super::server::unknown_part;
use super::task::Task;
use super::transaction;
use super::{Done, Turn, error};
use crate::engine::redis::lua::sha1;
use crate::engine::redis::program::{Outcome, Program};
use crate::engine::redis::reply;
use crate::runtime::front::users::Role;
use proto::message::{Answer, Request};

pub(super) fn eval(turn: &mut Turn<'_>) -> Done {
    let (name, words) = (turn.word(0).to_ascii_lowercase(), turn.all_words());
    let keys = turn.args(&words).of_script()?[0].len();
    let key = match common_key(turn, 3..3 + keys) {
        Ok(key) => key,
        Err(why) => return transaction::refuse(turn, &why),
    };
    let script = match name.starts_with(b"evalsha") {
        true => find(words[1])
            .ok_or_else(|| "NOSCRIPT No matching script. Please use EVAL.".to_owned())?,
        false => add(turn, words[1], &EVALUATED)?,
    };
    let mode = turn.mode(!name.ends_with(b"_ro") && turn.session.role >= Some(Role::Write));
    let (hash, source) = script.clone();
    let is_confined = keys == 1 && is_confined(&source, &words[3..]);
    let push = |program: &mut Program| {
        program.push(
            mode,
            &[&[b"evalsha", hash.as_bytes()], &words[2..]].concat(),
        );
        program.scripts.insert(hash, source);
    };
    if turn.session.transaction.is_some() {
        return transaction::queue_script(turn, (keys > 0).then_some(key), &script, push);
    }
    let mut program = Program::default();
    push(&mut program);
    let request = program.request(key)?;
    if keys == 0 {
        return turn.alone(async move |task, out| {
            let answer = ask_keyless(task, request).await;
            task.conclude(answer).await.write(out);
        });
    }
    if !is_confined {
        return turn.alone(async |task, out| task.run(request).await.write(out));
    }
    let request = request.borrowed();
    turn.admit(&request)?;
    let answer = turn
        .connections
        .asks
        .start(turn.core, turn.connection.place, request, turn.now);
    turn.spawn(request.held_bytes(), async |task, out| {
        task.conclude(answer.await).await.write(out);
    });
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

/// Whether a script seems to use only its one key, and so keeps its order without waiting for other
/// commands. It would need a tag or another database to reach a further key.
fn is_confined(source: &[u8], arguments: &[&[u8]]) -> bool {
    let literals = source
        .split(|it| *it == b'\n')
        .flat_map(|line| line.split(|it| b"'\"".contains(it)).skip(1).step_by(2));
    literals.chain(arguments.iter().copied()).all(|text| {
        !text.contains(&b'{')
            && !["select", "move", "copy"]
                .iter()
                .any(|it| text.eq_ignore_ascii_case(it.as_bytes()))
            && !text
                .last_chunk::<7>()
                .is_some_and(|it| it.eq_ignore_ascii_case(b"publish"))
    })
}

pub(super) fn script(turn: &mut Turn<'_>) -> Done {
    let words = turn.all_words();
    match (&words[1].to_ascii_uppercase()[..], words.len()) {
        (b"LOAD", 3) => {
            let (hash, _) = add(turn, words[2], &LOADED)?;
            turn.answer(|out| reply::bulk(out, hash.as_bytes()))
        }
        (b"EXISTS", 3..) => turn.answer(|out| {
            reply::array(out, words.len() - 2);
            words[2..]
                .iter()
                .for_each(|hash| reply::integer(out, find(hash).is_some().into()));
        }),
        (b"FLUSH", _) if turn.session.role < Some(Role::Write) => {
            error("NOPERM this user may not flush the scripts")
        }
        (b"FLUSH", count)
            if count == 2 || count == 3 && (turn.is(2, "SYNC") || turn.is(2, "ASYNC")) =>
        {
            for cache in [&LOADED, &EVALUATED] {
                *cache.write().unwrap_or_else(PoisonError::into_inner) = Cache::EMPTY;
            }
            turn.answer(reply::ok)
        }
        (b"KILL", 2) => error("NOTBUSY No scripts in execution right now."),
        (other, _) => Err(unknown_part("SCRIPT", other)),
    }
}

/// The hash and the source.
pub(super) type Script = (String, Arc<[u8]>);

/// It is emptied when it is full. Clients load a script again after NOSCRIPT.
struct Cache {
    sources: BTreeMap<String, Arc<[u8]>>,
    bytes: usize,
}

impl Cache {
    const EMPTY: Self = Self {
        sources: BTreeMap::new(),
        bytes: 0,
    };
}

fn get(cache: &RwLock<Cache>, hash: &str) -> Option<Arc<[u8]>> {
    cache
        .read()
        .unwrap_or_else(PoisonError::into_inner)
        .sources
        .get(hash)
        .cloned()
}

fn find(hash: &[u8]) -> Option<Script> {
    let hash = str::from_utf8(hash).ok()?.to_ascii_lowercase();
    get(&LOADED, &hash)
        .or_else(|| get(&EVALUATED, &hash))
        .map(|source| (hash, source))
}

fn add(turn: &mut Turn<'_>, source: &[u8], cache: &RwLock<Cache>) -> Result<Script, String> {
    let hash = sha1(source);
    if let Some(source) = get(cache, &hash) {
        return Ok((hash, source));
    }
    *turn.work += source.len() / 16;
    turn.connections.interpreter.borrow_mut().check(source)?;
    let (mut cache, source) = (
        cache.write().unwrap_or_else(PoisonError::into_inner),
        Arc::<[u8]>::from(source),
    );
    if cache.bytes > CACHE_BYTES_MAX {
        *cache = Cache::EMPTY;
    }
    cache.bytes += source.len() + 128;
    cache.sources.insert(hash.clone(), Arc::clone(&source));
    Ok((hash, source))
}

/// All cores share them. Generated scripts of EVAL do not displace those of SCRIPT LOAD.
static LOADED: RwLock<Cache> = RwLock::new(Cache::EMPTY);
static EVALUATED: RwLock<Cache> = RwLock::new(Cache::EMPTY);
const CACHE_BYTES_MAX: usize = 8 << 20;
