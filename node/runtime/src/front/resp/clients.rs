//! CLIENT.

use std::time::Duration;

use engine::broker::Topic;
use redis_commands::reply;

use super::question::About;
use super::server::{checked_name, unknown_part};
use super::{Done, Session, Turn, commands};
use crate::front::connection::ApiConnection;
use crate::front::connections::ApiConnections;
use crate::front::ordered::ApiQueue;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Filter {
    All,
    IsSubscriber(bool),
    Ids(Vec<i64>),
}

pub(super) fn client(turn: &mut Turn<'_>) -> Done {
    let (id, is_resp3) = (
        turn.session.lasting.id.cast_signed(),
        turn.session.lasting.is_resp3,
    );
    match (&turn.word(1).to_ascii_uppercase()[..], turn.words.len()) {
        (b"ID", 2) => turn.answer(|out| reply::integer(out, id)),
        (b"GETNAME", 2) => {
            let name = turn
                .queue
                .meter
                .as_ref()
                .map(|it| it.name.clone())
                .filter(|it| !it.is_empty());
            turn.answer(|out| reply::maybe(out, name.as_deref(), is_resp3))
        }
        (b"SETNAME", 3) => {
            set_name(turn, checked_name(turn.word(2))?);
            turn.answer(reply::ok)
        }
        (b"SETINFO", 4) => {
            let (is_name, text) = (turn.is(2, "LIB-NAME"), turn.word(3));
            if let (true, Some(redirects)) = (is_name, &mut turn.session.lasting.redirects) {
                redirects.note_library(text, turn.now.mono);
            }
            turn.session.lasting.library[usize::from(!is_name)] =
                checked_name(text).unwrap_or_default();
            turn.answer(reply::ok)
        }
        (b"NO-EVICT" | b"NO-TOUCH", 3) => turn.answer(reply::ok),
        (b"INFO", 2) => {
            let line =
                line(turn.connection, turn.session, turn.queue, turn.now.mono).unwrap_or_default();
            turn.answer(|out| reply::bulk(out, line.as_bytes()))
        }
        (b"LIST", 2) => turn.question(About::Clients(Filter::All)),
        (b"LIST", count @ 4..) if turn.is(2, "ID") => turn.question(About::Clients(Filter::Ids(
            (3..count)
                .map(|index| turn.number(index))
                .collect::<Result<_, _>>()?,
        ))),
        (b"LIST", 4) if turn.is(2, "TYPE") => turn.question(About::Clients(
            match &turn.word(3).to_ascii_lowercase()[..] {
                b"normal" => Filter::IsSubscriber(false),
                b"pubsub" => Filter::IsSubscriber(true),
                b"master" | b"replica" | b"slave" => Filter::Ids(Vec::new()),
                _ => return super::error("ERR Unknown client type"),
            },
        )),
        (other, _) => Err(unknown_part("CLIENT", other)),
    }
}

pub(super) fn set_name(turn: &mut Turn<'_>, name: Vec<u8>) {
    if let Some(meter) = &mut turn.queue.meter {
        meter.name = name;
    }
}

pub(crate) fn list(api: &ApiConnections, filter: &Filter) -> String {
    let is_meant = |it: &ApiConnection| {
        it.speaks_resp()
            && !it.is_closed.get()
            && match filter {
                Filter::All => true,
                Filter::IsSubscriber(is) => it.is_subscriber() == *is,
                Filter::Ids(ids) => ids.contains(&it.session().lasting.id.cast_signed()),
            }
    };
    let now = api.shell.now().mono;
    api.places
        .borrow()
        .iter()
        .map(|(_, it)| it)
        .filter(|it| is_meant(it))
        .filter_map(|it| line(it, &it.session(), &it.queue.borrow(), now))
        .collect()
}

fn line(
    connection: &ApiConnection,
    session: &Session,
    queue: &ApiQueue,
    now: Duration,
) -> Option<String> {
    let (
        meter,
        Session {
            lasting:
                super::MovedSession {
                    id,
                    database,
                    library,
                    ..
                },
            transaction,
            subscriptions,
            ..
        },
    ) = (queue.meter.as_ref()?, session);
    let [name, library, version] =
        [&meter.name, &library[0], &library[1]].map(|it| String::from_utf8_lossy(it));
    let [age, idle] =
        [session.lasting.since, connection.moved.get()].map(|at| now.saturating_sub(at).as_secs());
    let [sub, psub, ssub] = [Topic::CHANNEL, Topic::PATTERN, Topic::SHARD]
        .map(|sign| subscriptions.with_sign(sign).count());
    let (flags, multi) = match transaction {
        Some(it) => ('x', it.len() as i64),
        None if subscriptions.is_empty() => ('N', -1),
        None => ('P', -1),
    };
    Some(format!(
        "id={id} addr={} name={name} age={age} idle={idle} flags={flags} db={database} sub={sub} psub={psub} \
         ssub={ssub} multi={multi} omem={} tot-mem={} cmd={} resp={} lib-name={library} lib-ver={version}\n",
        meter.from,
        queue.memory(),
        connection.account.memory.held(),
        commands::name_of(meter.command).0,
        2 + u8::from(session.lasting.is_resp3)
    ))
}
