//! `COMMAND`, from which clients learn the commands and the places of their keys.

use redis_commands::glob;

use super::commands::{self, Access, COMMANDS, Command};
use super::server::unknown_part;
use super::{Done, Role, Turn, error, reply};

pub(super) fn command(turn: &mut Turn<'_>) -> Done {
    let (count, is_resp3) = (turn.words.len(), turn.session.lasting.is_resp3);
    match (turn.word(1).to_ascii_uppercase().as_slice(), count) {
        (_, 1) | (b"INFO", 2) => turn.answer(|out| {
            reply::array(out, COMMANDS.len());
            COMMANDS.iter().for_each(|it| describe(out, it, is_resp3));
        }),
        (b"INFO", _) => {
            let named: Vec<_> = (2..count).map(|at| commands::find(turn.word(at))).collect();
            turn.answer(|out| {
                reply::array(out, named.len());
                for command in named {
                    match command {
                        Some(command) => describe(out, command, is_resp3),
                        None => reply::nil(out, is_resp3),
                    }
                }
            })
        }
        (b"COUNT", 2) => turn.answer(|out| {
            reply::integer(out, i64::try_from(COMMANDS.len()).unwrap_or(i64::MAX));
        }),
        (b"LIST", _) => list(turn),
        (b"DOCS", _) => turn.answer(|out| reply::map(out, 0, is_resp3)),
        (b"GETKEYS", 3..) => keys(turn),
        (other, _) => Err(unknown_part("COMMAND", other)),
    }
}

fn list(turn: &mut Turn<'_>) -> Done {
    let is_filter = |name| turn.words.len() == 5 && turn.is(2, "FILTERBY") && turn.is(3, name);
    let mut listed: Vec<_> = COMMANDS.iter().collect();
    if is_filter("PATTERN") {
        let pattern = turn.pattern(4)?.to_ascii_lowercase();
        listed.retain(|it| glob::matches(&pattern, it.name.as_bytes()));
    } else if is_filter("ACLCAT") {
        listed.retain(|it| turn.is(4, labels(it).1.trim_start_matches('@')));
    } else if is_filter("MODULE") {
        listed.clear();
    } else if turn.words.len() > 2 {
        return error("ERR syntax error");
    }
    turn.answer(|out| {
        reply::array(out, listed.len());
        listed
            .iter()
            .for_each(|it| reply::bulk(out, it.name.as_bytes()));
    })
}

fn keys(turn: &mut Turn<'_>) -> Done {
    let count = turn.words.len() - 2;
    let Some(command) = commands::find(turn.word(2)) else {
        return error("ERR Invalid command specified");
    };
    let (is_script, words) = (command.name.starts_with("eval"), turn.all_words());
    if !command.has_keys() && !is_script {
        return error("ERR The command has no key arguments");
    }
    if !redis_commands::table::takes(command.arity, count) {
        return error("ERR Invalid number of arguments specified for command");
    }
    let keys: Vec<_> = if is_script {
        turn.args(&words[2..]).of_script()?[0].to_vec()
    } else {
        command.keys(count).map(|at| turn.word(at + 2)).collect()
    };
    turn.answer(|out| {
        reply::array(out, keys.len());
        keys.iter().for_each(|key| reply::bulk(out, key));
    })
}

/// Writes the ten fields of Redis 7: name, arity, flags, first key, last key, step, categories,
/// tips, key specifications and subcommands.
fn describe(out: &mut Vec<u8>, command: &Command, is_resp3: bool) {
    let ((flag, category), (first, last, step)) = (labels(command), command.key_words);
    reply::array(out, 10);
    reply::bulk(out, command.name.as_bytes());
    reply::integer(out, command.arity.into());
    label(out, flag, is_resp3);
    for number in [first, last, step] {
        reply::integer(out, number.into());
    }
    label(out, category, is_resp3);
    reply::set(out, 0, is_resp3);
    reply::set(out, command.has_keys().into(), is_resp3);
    if command.has_keys() {
        specify_keys(out, command, is_resp3);
    }
    reply::set(out, 0, is_resp3);
}

fn specify_keys(out: &mut Vec<u8>, command: &Command, is_resp3: bool) {
    let (first, last, step) = command.key_words;
    let last = if last < 0 { last } else { last - first };
    let is_read = command.access == Access::Role(Role::Read);
    reply::map(out, 3, is_resp3);
    reply::bulk(out, b"flags");
    label(out, if is_read { "RO" } else { "RW" }, is_resp3);
    let range = [("lastkey", last), ("keystep", step), ("limit", 0)];
    for (name, kind, numbers) in [
        ("begin_search", "index", &[("index", first)][..]),
        ("find_keys", "range", &range[..]),
    ] {
        reply::bulk(out, name.as_bytes());
        reply::map(out, 2, is_resp3);
        for word in ["type", kind, "spec"] {
            reply::bulk(out, word.as_bytes());
        }
        reply::map(out, numbers.len(), is_resp3);
        for (name, number) in numbers {
            reply::bulk(out, name.as_bytes());
            reply::integer(out, (*number).into());
        }
    }
}

/// Writes a set with one word.
fn label(out: &mut Vec<u8>, word: &str, is_resp3: bool) {
    reply::set(out, 1, is_resp3);
    reply::simple(out, word);
}

const fn labels(command: &Command) -> (&'static str, &'static str) {
    match command.access {
        _ if matches!(command.name.as_bytes(), [b'e', b'v', b'a', b'l', ..]) => {
            ("movablekeys", "@scripting")
        }
        _ if matches!(
            command.name.as_bytes(),
            b"publish"
                | b"pubsub"
                | b"subscribe"
                | b"psubscribe"
                | b"unsubscribe"
                | b"punsubscribe"
        ) =>
        {
            ("pubsub", "@pubsub")
        }
        Access::Anyone => ("fast", "@connection"),
        Access::Role(Role::Read) => ("readonly", "@read"),
        Access::Role(Role::Write) => ("write", "@write"),
        Access::Role(Role::Admin) => ("admin", "@admin"),
    }
}
