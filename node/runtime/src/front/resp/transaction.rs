//! MULTI, EXEC, DISCARD and WATCH. The queued commands become one program for each slot.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Once;

use futures_util::{StreamExt as _, future, stream};
use proto::cause::is_outcome_unknown;
use proto::key::Key;
use proto::limits::PROGRAM_BYTES_MAX;
use proto::message::Request;
use proto::slot::Slot;
use redis_commands::bulks::Bulks;
use redis_commands::program::{Outcome, Program};
use redis_commands::reply::{self, Shape};
use redis_commands::view::CROSS_SLOT;

use super::commands::Command;
use super::keys::{NOT_ATOMIC, common_key};
use super::script_cache::Script;
use super::task::Task;
use super::{Done, Session, Stop, Turn, error, programs, scripts};
use crate::count::bump;
use crate::front::ordered::{Replies, load};
use crate::limits::{API_IN_FLIGHT_BYTES_MAX, API_IN_FLIGHT_MAX};

pub(super) struct Transaction {
    /// A question about the ring, such as KEYS, ends a phase. There are none after a refused command.
    phases: Vec<Phase>,
    /// The database before MULTI.
    pub(super) database: u8,
}

#[derive(Default)]
pub(super) struct Phase {
    programs: BTreeMap<Slot, (Key, Program)>,
    steps: Vec<Step>,
    /// The only program has nothing but scripts without keys, so any slot will do for it.
    is_keyless: bool,
    /// The question that ends it reads or deletes keys, apart from its programs.
    asks_about_keys: bool,
}

pub(super) enum Step {
    Ready(Vec<u8>),
    /// The next reply of this slot's program.
    Slot(Slot),
    /// The next reply of each of these slots: MGET, MSET, DEL or EXISTS, key by key.
    Parts(Vec<Slot>),
    Publish([Vec<u8>; 3]),
    Job(BoxedJob),
}

type BoxedJob =
    Box<dyn for<'a> FnOnce(&'a Task, &'a mut Vec<u8>) -> Pin<Box<dyn Future<Output = ()> + 'a>>>;

#[derive(Default)]
pub(super) enum Watches {
    #[default]
    None,
    /// One of the keys, and the tokens of all.
    Tokens(Key, Vec<u8>),
    /// EXEC gets this error. After an error of WATCH itself, a pipeline would run unguarded.
    Failed(String),
}

impl Transaction {
    pub(super) fn spoil(&mut self) {
        self.phases.clear();
    }

    pub(super) fn len(&self) -> usize {
        self.phases.iter().map(|it| it.steps.len()).sum()
    }

    /// The slots of its programs, if these can all start at EXEC and later commands need not wait for them.
    fn pipelined_slots(&self, session: &Session) -> Option<impl Iterator<Item = Slot> + use<'_>> {
        let [phase] = &self.phases[..] else {
            return None;
        };
        let watched = match session.watches {
            Watches::Tokens(key, _) => Some(key.slot()),
            _ => None,
        };
        let has_job = phase.steps.iter().any(|it| matches!(it, Step::Job(_)));
        // A transaction that fails takes back its SELECT.
        let is_plain = !has_job && !phase.is_keyless && self.database == session.lasting.database;
        (is_plain && phase.programs.len() <= PIPELINED_SLOTS_MAX)
            .then(|| phase.programs.keys().copied().chain(watched))
    }
}

impl Phase {
    fn program(&mut self, key: Key) -> &mut Program {
        if std::mem::take(&mut self.is_keyless)
            && let Some((_, (_, program))) = self.programs.pop_first()
        {
            self.programs.insert(key.slot(), (key, program));
            for step in &mut self.steps {
                if let Step::Slot(slot) = step {
                    *slot = key.slot();
                }
            }
        }
        &mut self
            .programs
            .entry(key.slot())
            .or_insert_with(|| (key, Program::default()))
            .1
    }
}

pub(super) fn multi(turn: &mut Turn<'_>) -> Done {
    if turn.session.transaction.is_some() {
        return refuse(turn, "ERR MULTI calls can not be nested");
    }
    turn.answer(reply::ok)?;
    count_as_exec(turn);
    turn.session.transaction = Some(Box::new(Transaction {
        phases: vec![Phase::default()],
        database: turn.session.lasting.database,
    }));
    Ok(())
}

pub(super) fn discard(turn: &mut Turn<'_>) -> Done {
    let (transaction, _) = end(turn).ok_or_else(|| "ERR DISCARD without MULTI".to_owned())?;
    turn.select(transaction.database);
    turn.answer(reply::ok)
}

pub(super) fn unwatch(turn: &mut Turn<'_>) -> Done {
    if turn.session.transaction.is_none() {
        end_watches(turn);
    }
    turn.answer(reply::ok)
}

/// Call this outside a transaction.
pub(super) fn end_watches(turn: &mut Turn<'_>) {
    turn.session.watches = Watches::None;
    turn.connection.kept_bytes.set(0);
}

pub(super) fn watch(turn: &mut Turn<'_>) -> Done {
    if turn.session.transaction.is_some() {
        return refuse(turn, "ERR WATCH inside MULTI is not allowed");
    }
    turn.await_earlier()?;
    let (key, mut program) = (common_key(turn, 1..turn.words.len()), Program::default());
    if key.is_err() && turn.session.lasting.redirects.is_some() {
        return error(CROSS_SLOT);
    }
    (1..turn.words.len()).for_each(|index| program.watch(&turn.key(index)));
    let before = std::mem::take(&mut turn.session.watches);
    turn.alone(async move |task, out| {
        let watches = async {
            let key = key?;
            let mut tokens = match before {
                Watches::None => Vec::new(),
                Watches::Tokens(_, tokens) if tokens.len() > PROGRAM_BYTES_MAX => {
                    return Err("ERR too many keys are watched".into());
                }
                Watches::Tokens(other, tokens) if other.slot() == key.slot() => tokens,
                Watches::Tokens(..) => return Err(CROSS_SLOT.into()),
                Watches::Failed(why) => return Err(why),
            };
            let request = program.request_within(key, task.connections.value_max)?;
            tokens.extend(replies(task.run(request).await)?);
            Ok(Watches::Tokens(key, tokens))
        }
        .await;
        if let Ok(Watches::Tokens(_, tokens)) = &watches {
            task.connection.kept_bytes.set(tokens.len());
        }
        task.connection.session().watches = watches.unwrap_or_else(Watches::Failed);
        reply::ok(out);
    })
}

/// Queues a script, which `push` adds to its program. One without keys joins the transaction's others.
pub(super) fn queue_script(
    turn: &mut Turn<'_>,
    key: Option<Key>,
    (hash, source): &Script,
    push: impl FnOnce(&mut Program),
) -> Done {
    let transaction = turn.session.transaction.as_ref();
    let phase = transaction.and_then(|it| it.phases.last());
    let key = key.or_else(|| match turn.session.watches {
        Watches::Tokens(key, _) => Some(key),
        _ => Some(
            phase
                .filter(|it| !it.is_keyless)?
                .programs
                .values()
                .next()?
                .0,
        ),
    });
    let (is_keyless, key) = (key.is_none(), key.unwrap_or_else(|| Key::from_name("eval")));
    // The request of each slot has its own copy of the source.
    let has_source = phase
        .and_then(|it| it.programs.get(&key.slot()))
        .is_some_and(|(_, it)| it.scripts.contains_key(hash));
    let bytes = if has_source {
        0
    } else {
        source.len() + MAP_BYTES
    };
    queue(turn, bytes, |phase| {
        // Only a key moves the earlier steps, which takes a pass over them.
        phase.is_keyless &= !is_keyless;
        push(phase.program(key));
        phase.is_keyless = is_keyless;
        Step::Slot(key.slot())
    })
}

/// Lets the later commands of an open transaction wait for the earlier ones.
pub(super) fn end_phase(turn: &mut Turn<'_>, asks_about_keys: bool) {
    if let Some(transaction) = &mut turn.session.transaction
        && let Some(phase) = transaction.phases.last_mut()
    {
        phase.asks_about_keys = asks_about_keys;
        transaction.phases.push(Phase::default());
        turn.connection.kept_bytes.update(|it| it + MAP_BYTES);
    }
}

pub(super) fn queue_command(turn: &mut Turn<'_>, command: &Command) -> Done {
    let (words, mode) = (
        turn.all_words(),
        turn.mode(command.on_keys.is_some_and(|it| it.is_write)),
    );
    if command.key_words.2 == 2 {
        turn.args(&words).has_pairs(1)?;
    }
    match common_key(turn, command.keys(words.len())) {
        Ok(key) => queue(turn, 0, |phase| {
            phase.program(key).push(mode, &words);
            Step::Slot(key.slot())
        }),
        Err(why) if command.run.is_none() => refuse(turn, &why),
        Err(_) => queue(turn, words.len() * STEP_BYTES, |phase| {
            Step::Parts(
                words[1..]
                    .chunks(command.key_words.2 as usize)
                    .map(|part| {
                        let key = Key::in_database(mode.database, part[0]);
                        phase.program(key).push(mode, &[&words[..1], part].concat());
                        key.slot()
                    })
                    .collect(),
            )
        }),
    }
}

/// Adds a step that takes `more_bytes` besides the words of its command.
pub(super) fn queue(
    turn: &mut Turn<'_>,
    more_bytes: usize,
    step: impl FnOnce(&mut Phase) -> Step,
) -> Done {
    let bytes = turn.connection.kept_bytes.get()
        + STEP_BYTES
        + more_bytes
        + turn
            .all_words()
            .iter()
            .map(|it| it.len() + 8)
            .sum::<usize>();
    if let Some(phase) = turn
        .session
        .transaction
        .as_mut()
        .and_then(|it| it.phases.last_mut())
    {
        if !has_room(turn.connections, bytes) {
            turn.connection.kept_bytes.set(0);
            return refuse(
                turn,
                "ERR the transaction exceeds 128 MiB or the room in buffers_max: split it",
            );
        }
        let step = step(phase);
        phase.steps.push(step);
        turn.connection.kept_bytes.set(bytes);
        if phase.steps.len() <= SHORT_STEPS_MAX {
            count_as_exec(turn);
        }
    }
    turn.queue.answer_now(|out| reply::simple(out, "QUEUED"));
    Ok(())
}

/// The command is part of the work of its EXEC. So a slice of a turn has as many short transactions as
/// single writes, and they share as many syncs.
const fn count_as_exec(turn: &mut Turn<'_>) {
    *turn.work = turn.work.saturating_sub(1);
}

/// Refuses a command now, and with it its transaction.
pub(super) fn refuse(turn: &mut Turn<'_>, why: &str) -> Done {
    turn.connections.counts.refusals.note(why);
    turn.session.spoil();
    turn.queue.answer_now(|out| reply::error(out, why));
    Ok(())
}

pub(super) fn end(turn: &mut Turn<'_>) -> Option<(Transaction, Watches)> {
    let transaction = turn.session.transaction.take()?;
    turn.connection.kept_bytes.set(0);
    Some((*transaction, std::mem::take(&mut turn.session.watches)))
}

pub(super) fn exec(turn: &mut Turn<'_>) -> Done {
    let queued_bytes = turn.connection.kept_bytes.get();
    let is_pipelined = admit(turn, queued_bytes)?;
    let (transaction, watches) = end(turn).ok_or_else(|| "ERR EXEC without MULTI".to_owned())?;
    let (database, commands) = (transaction.database, transaction.len());
    let mut phases =
        plan(turn, transaction.phases, watches).inspect_err(|_| turn.select(database))?;
    let form = Form {
        is_atomic: phases.iter().map(|it| it.requests.len()).sum::<usize>() <= 1,
        commands,
        replies: Replies::All {
            is_resp3: turn.session.lasting.is_resp3,
        },
    };
    if !form.is_atomic {
        static TOLD: Once = Once::new();
        TOLD.call_once(|| tracing::warn!("a MULTI has keys of several slots, so it is atomic only within each slot; `cross_slot_multi = refuse` forbids that"));
        bump(&turn.connections.counts.split_transactions, 1);
    }
    if let Some(Planned {
        requests, steps, ..
    }) = phases.pop_if(|_| is_pipelined)
    {
        if let ([request], true) = (
            &requests[..],
            steps.iter().all(|it| matches!(it, Step::Slot(_))),
        ) {
            programs::start(turn, request, form.replies);
            return Ok(());
        }
        let written = requests
            .iter()
            .find(|it| it.is_write())
            .map(|it| it.key.slot());
        let answers = Vec::from_iter(requests.iter().map(|it| (it.key.slot(), turn.start(it))));
        turn.spawn_as(
            Shape::Raw,
            written,
            held_bytes(queued_bytes, answers.len()),
            async move |task, out| {
                let collected = &task.connection.account.collected;
                let outcomes = future::join_all(answers.into_iter().map(async |(slot, answer)| {
                    let outcome = task.outcome(&answer.await);
                    collected.set(collected.held() + bytes_of(&outcome));
                    (slot, outcome)
                }))
                .await;
                let bytes: usize = outcomes.iter().map(|(_, it)| bytes_of(it)).sum();
                if form.begin(&outcomes, out) {
                    answer(task, steps, outcomes, out).await;
                }
                collected.set(collected.held() - bytes);
            },
        );
        return Ok(());
    }
    turn.connection.kept_bytes.set(queued_bytes);
    turn.alone_with_values(async move |task, out| {
        for Planned {
            requests,
            steps,
            is_keyless,
        } in phases
        {
            let outcomes = run_all(task, requests, is_keyless, [queued_bytes, out.len()]).await;
            if out.is_empty() && !form.begin(&outcomes, out) {
                task.connection.session().lasting.database = database;
                break;
            }
            answer(task, steps, outcomes, out).await;
        }
        task.connection.kept_bytes.set(0);
    })
}

/// Checks whether EXEC may start now. Returns whether it runs beside the other commands.
fn admit(turn: &mut Turn<'_>, queued_bytes: usize) -> Result<bool, Stop> {
    let transaction = turn
        .session
        .transaction
        .as_ref()
        .filter(|_| queued_bytes <= PROGRAM_BYTES_MAX);
    let Some(slots) = transaction.and_then(|it| it.pipelined_slots(turn.session)) else {
        return turn.await_earlier().map(|()| false);
    };
    let mut programs = 0;
    for slot in slots {
        turn.await_reads(|| slot)?;
        programs += 1;
    }
    let load = load(held_bytes(queued_bytes, programs));
    turn.take_room(programs, queued_bytes, load).map(|()| true)
}

/// The bytes that a pipelined transaction counts for. Each program may get a long answer, so a
/// connection must not have more of them in progress than single requests.
const fn held_bytes(queued_bytes: usize, programs: usize) -> usize {
    queued_bytes + programs.saturating_sub(1) * (API_IN_FLIGHT_BYTES_MAX / API_IN_FLIGHT_MAX)
}

#[derive(Clone, Copy)]
struct Form {
    commands: usize,
    replies: Replies,
    /// Whether the transaction has at most one program, so that it fails as a whole.
    is_atomic: bool,
}

impl Form {
    /// Begins the reply with the outcomes of the first phase. Returns false if it is complete, because the
    /// transaction has not run.
    fn begin(self, outcomes: &[(Slot, Outcome)], out: &mut Vec<u8>) -> bool {
        if let (true, [(_, outcome @ (Outcome::Conflict | Outcome::Failed(_)))]) =
            (self.is_atomic, outcomes)
        {
            programs::write(outcome, self.replies, out);
            return false;
        }
        reply::array(out, self.commands);
        true
    }
}

struct Planned {
    requests: Vec<Request<Vec<u8>>>,
    steps: Vec<Step>,
    is_keyless: bool,
}

/// The requests and steps of each phase, unless the transaction is refused as a whole.
fn plan(turn: &Turn<'_>, mut phases: Vec<Phase>, watches: Watches) -> Result<Vec<Planned>, String> {
    let first = phases
        .first_mut()
        .ok_or("EXECABORT Transaction discarded because of previous errors.")?;
    let is_splittable = match watches {
        Watches::None => turn.session.lasting.redirects.is_none(),
        Watches::Tokens(key, tokens) => {
            first.program(key).watches = tokens;
            false
        }
        Watches::Failed(why) => return Err(why),
    };
    check_steps(&phases, is_splittable, turn.connections.splits_multi.get())?;
    phases
        .into_iter()
        .map(|phase| {
            let programs = phase.programs.into_values();
            Ok(Planned {
                requests: programs
                    .map(|(key, program)| program.request_within(key, turn.connections.value_max))
                    .collect::<Result<_, String>>()?,
                steps: phase.steps,
                is_keyless: phase.is_keyless,
            })
        })
        .collect()
}

/// Refuses a transaction that would touch keys in several steps, unless the setting `splits` it. One with
/// WATCH or from a client of Redis Cluster is not splittable, and never gets several programs.
fn check_steps(phases: &[Phase], is_splittable: bool, splits: bool) -> Result<(), &'static str> {
    let programs: usize = phases.iter().map(|it| it.programs.len()).sum();
    let questions = phases.iter().filter(|it| it.asks_about_keys).count();
    let is_allowed = match splits {
        true => is_splittable || programs <= 1,
        false => programs + questions <= 1,
    };
    match (phases.len(), is_splittable) {
        _ if is_allowed => Ok(()),
        (1, true) => Err(NOT_ATOMIC),
        (1, false) => Err(CROSS_SLOT),
        (_, true) => Err(SPLIT_BY_QUESTION_OR_SET),
        (_, false) => Err(SPLIT_BY_QUESTION),
    }
}

async fn run_all(
    task: &Task,
    requests: Vec<Request<Vec<u8>>>,
    is_keyless: bool,
    [queued_bytes, mut bytes]: [usize; 2],
) -> Vec<(Slot, Outcome)> {
    let outcomes = stream::iter(requests)
        .map(async |request| {
            let slot = request.key.slot();
            let answer = match is_keyless {
                true => scripts::ask_keyless(task, request).await,
                false => task.ask(request).await,
            };
            (slot, task.outcome(&answer))
        })
        .buffer_unordered(SLOTS_AT_ONCE);
    outcomes
        .map(|(slot, outcome)| {
            if let Outcome::Done { replies, messages } = &outcome {
                if !has_room(&task.connections, bytes + replies.len()) {
                    return (slot, Outcome::Failed(NO_ROOM.into()));
                }
                bytes += replies.len() + messages.len();
                task.connection.kept_bytes.set(queued_bytes + bytes);
                task.connection.account();
            }
            (slot, outcome)
        })
        .collect()
        .await
}

async fn answer(task: &Task, steps: Vec<Step>, outcomes: Vec<(Slot, Outcome)>, out: &mut Vec<u8>) {
    let mut lists = BTreeMap::from_iter(outcomes.iter().map(|(slot, it)| {
        (
            *slot,
            match it {
                Outcome::Done { replies, messages } => Ok(Bulks(replies).zip(Bulks(messages))),
                Outcome::Failed(why) => Err(why.as_str()),
                Outcome::Conflict => Err(LOST),
            },
        )
    }));
    let mut next = |slot| {
        lists
            .get_mut(&slot)
            .ok_or(LOST)?
            .as_mut()
            .map_err(|why| *why)?
            .next()
            .ok_or(LOST)
    };
    for step in steps {
        let written = match step {
            Step::Ready(reply) => {
                out.extend(reply);
                Ok(())
            }
            Step::Slot(slot) => {
                let done = next(slot);
                if let Err(why) = task.publish_all(done.unwrap_or_default().1, false).await {
                    reply::error(out, &why);
                    continue;
                }
                done.map(|(reply, _)| out.extend(reply))
            }
            Step::Parts(slots) => merge(
                &Vec::from_iter(slots.into_iter().map(|slot| Ok(next(slot)?.0))),
                out,
            ),
            Step::Publish(words) => {
                task.answer_publish(&words, false, out).await;
                Ok(())
            }
            Step::Job(_) if out.len() > BYTES_MAX => {
                Err("ERR the replies of the transaction exceed 128 MiB")
            }
            Step::Job(job) => {
                job(task, out).await;
                Ok(())
            }
        };
        written.unwrap_or_else(|why| reply::error(out, why));
    }
}

/// Writes the reply of a command from those for each of its keys.
fn merge<'a>(parts: &[Result<&[u8], &'a str>], out: &mut Vec<u8>) -> Result<(), &'a str> {
    parts
        .iter()
        .filter_map(|it| it.err())
        .max_by_key(|why| is_outcome_unknown(why))
        .map_or(Ok(()), Err)?;
    match parts.iter().flatten().next().copied().unwrap_or_default() {
        [b':', ..] => reply::integer(
            out,
            parts.iter().filter(|it| **it == Ok(b":1\r\n")).count() as i64,
        ),
        [b'*', ..] => {
            reply::array(out, parts.len());
            parts
                .iter()
                .flatten()
                .for_each(|it| out.extend(it.strip_prefix(b"*1\r\n").unwrap_or(it)));
        }
        other => out.extend(other),
    }
    Ok(())
}

fn replies(outcome: Outcome) -> Result<Vec<u8>, String> {
    match outcome {
        Outcome::Done { replies, .. } => Ok(replies),
        Outcome::Failed(why) => Err(why),
        Outcome::Conflict => Err(LOST.into()),
    }
}

const fn bytes_of(outcome: &Outcome) -> usize {
    match outcome {
        Outcome::Done { replies, messages } => replies.len() + messages.len(),
        Outcome::Failed(_) | Outcome::Conflict => 0,
    }
}

fn has_room(connections: &crate::front::connections::ApiConnections, bytes: usize) -> bool {
    bytes <= BYTES_MAX && connections.may_hold(bytes)
}

/// The most bytes of a transaction's commands, and of its replies.
const BYTES_MAX: usize = 128 << 20;
/// About the memory of a queued command besides its words.
const STEP_BYTES: usize = 64;
/// About the memory of a map of programs or of scripts with one entry.
const MAP_BYTES: usize = 1024;
const SLOTS_AT_ONCE: usize = 128;

/// The most commands of a transaction that count as one piece of work.
const SHORT_STEPS_MAX: usize = 4;

/// A transaction with more slots runs alone, because its replies may need much memory.
const PIPELINED_SLOTS_MAX: usize = 16;
const SPLIT_BY_QUESTION: &str = "CROSSSLOT a command on the whole ring or node, such as KEYS, would split this transaction: send it outside the MULTI; nothing was changed";
const SPLIT_BY_QUESTION_OR_SET: &str = "CROSSSLOT a command on the whole ring or node, such as KEYS, would split this transaction: send it outside the MULTI, or set `cross_slot_multi = split` on the nodes if it need not be atomic; nothing was changed";
const NO_ROOM: &str = "TIMEOUT the command has run, but the replies of the transaction exceed 128 MiB or the room in buffers_max";
const LOST: &str = "TIMEOUT the answer of the owner lacks this reply";
