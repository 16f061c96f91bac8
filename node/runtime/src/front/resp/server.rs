//! Commands about the connection and the server.

use proto::slot::{SLOTS, Slot};
use redis_commands::glob;
use redis_commands::outcome::whole_number;
use redis_commands::packed::Type;
use redis_commands::reply;

use super::question::{About, Part, Slowlog};
use super::{Done, Served, Stop, Turn, error, transaction};
use crate::front::users::{DEFAULT_USER, Role};

pub(super) fn ping(turn: &mut Turn<'_>) -> Done {
    match turn.words.len() {
        1 | 2 if turn.is_listening() => {
            let text = turn.word(1);
            turn.answer(|out| {
                reply::array(out, 2);
                reply::bulk(out, b"pong");
                reply::bulk(out, text);
            })
        }
        1 => turn.answer(|out| reply::simple(out, "PONG")),
        2 => echo(turn),
        _ => error("ERR wrong number of arguments for 'ping' command"),
    }
}

pub(super) fn echo(turn: &mut Turn<'_>) -> Done {
    let text = turn.word(1);
    turn.answer(|out| reply::bulk(out, text))
}

pub(super) fn quit(turn: &mut Turn<'_>) -> Done {
    turn.queue.answer_now(reply::ok);
    Err(Stop::Wait(Served::Finished))
}

pub(super) fn reset(turn: &mut Turn<'_>) -> Done {
    let task = turn.task();
    transaction::end(turn);
    turn.select(0);
    super::clients::set_name(turn, Vec::new());
    turn.session.subscriptions.clear(&task);
    transaction::end_watches(turn);
    turn.session.lasting.is_resp3 = false;
    turn.session.lasting.login = None;
    turn.session.lasting.role = turn.users.initial_role(turn.session.lasting.is_local);
    turn.answer(|out| reply::simple(out, "RESET"))
}

pub(super) fn select(turn: &mut Turn<'_>) -> Done {
    let database = turn.args(&[turn.word(1)]).database(0)?;
    if database != 0 && turn.session.lasting.redirects.is_some() {
        return error("ERR SELECT is not allowed in cluster mode");
    }
    if database >= proto::key::DATABASES && !turn.core.has_format_5() {
        return Err(turn.lacks_format_5().into());
    }
    turn.select(database);
    turn.answer(reply::ok)
}

pub(super) fn time(turn: &mut Turn<'_>) -> Done {
    let ms = turn.now.wall_ms;
    turn.answer(|out| reply::time(out, ms))
}

pub(super) fn randomkey(turn: &mut Turn<'_>) -> Done {
    turn.question(About::RandomKey)
}

pub(super) fn slowlog(turn: &mut Turn<'_>) -> Done {
    let part = match (&turn.word(1).to_ascii_uppercase()[..], turn.words.len()) {
        (b"GET", 2) => Slowlog::Get(10),
        (b"GET", 3) if turn.number(2)? < -1 => {
            return error("ERR count should be greater than or equal to -1");
        }
        (b"GET", 3) => Slowlog::Get(turn.number(2)?.try_into().unwrap_or(usize::MAX)),
        (b"LEN", 2) => Slowlog::Len,
        (b"RESET", 2) if turn.session.lasting.role < Some(Role::Admin) => {
            return error("NOPERM only the role admin may reset the SLOWLOG");
        }
        (b"RESET", 2) => Slowlog::Reset,
        (other, _) => return Err(unknown_part("SLOWLOG", other)),
    };
    turn.question(About::Slowlog(part))
}

pub(super) fn auth(turn: &mut Turn<'_>) -> Done {
    match turn.words.len() {
        2 if turn.users.is_empty() => {
            return error(
                "ERR AUTH <password> called without any password configured for the default user. \
                 Are you sure your configuration is correct?",
            );
        }
        2 => log_in(turn, DEFAULT_USER.as_bytes(), turn.word(1))?,
        3 => log_in(turn, turn.word(1), turn.word(2))?,
        _ => return error("ERR syntax error"),
    }
    turn.answer(reply::ok)
}

fn log_in(turn: &mut Turn<'_>, name: &[u8], password: &[u8]) -> Done {
    // While no password is set, the default user takes any.
    let open = turn.users.initial_role(turn.session.lasting.is_local);
    let open = open.filter(|_| name == DEFAULT_USER.as_bytes());
    let login = turn.users.log_in(name, password);
    let Some(role) = login.as_ref().map(|user| user.role).or(open) else {
        return error("WRONGPASS invalid username-password pair or user is disabled.");
    };
    turn.session.lasting.role = Some(role);
    turn.session.lasting.login = login;
    Ok(())
}

pub(super) fn hello(turn: &mut Turn<'_>) -> Done {
    let mut is_resp3 = turn.session.lasting.is_resp3;
    if turn.words.len() > 1 {
        is_resp3 = match whole_number(turn.word(1)) {
            Some(2) => false,
            Some(3) => true,
            Some(_) => return error("NOPROTO unsupported protocol version"),
            None => return error("ERR Protocol version is not an integer or out of range"),
        };
    }
    let (mut index, mut name) = (2, None);
    while index < turn.words.len() {
        if turn.is(index, "AUTH") && index + 2 < turn.words.len() {
            if !turn.users.is_empty() {
                log_in(turn, turn.word(index + 1), turn.word(index + 2))?;
            }
            index += 3;
        } else if turn.is(index, "SETNAME") && index + 1 < turn.words.len() {
            name = Some(checked_name(turn.word(index + 1))?);
            index += 2;
        } else {
            let option = turn.word(index).escape_ascii();
            let text = format!("ERR Syntax error in HELLO option '{option}'");
            return Err(Stop::Error(text));
        }
    }
    if turn.session.lasting.role.is_none() {
        return error(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
             HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and \
             select the RESP protocol version at the same time",
        );
    }
    turn.session.lasting.is_resp3 = is_resp3;
    if let Some(name) = name {
        super::clients::set_name(turn, name);
    }
    let id = i64::try_from(turn.session.lasting.id).unwrap_or(i64::MAX);
    let is_cluster = turn.session.lasting.redirects.is_some();
    let mode = if is_cluster { "cluster" } else { "standalone" };
    let is_aside = turn.connections.cluster.aside.is_on();
    let role = if is_aside { "replica" } else { "master" };
    turn.answer(|out| {
        reply::map(out, 7, is_resp3);
        for (name, value) in [("server", "redis"), ("version", REDIS_VERSION)] {
            reply::bulk(out, name.as_bytes());
            reply::bulk(out, value.as_bytes());
        }
        for (name, number) in [("proto", if is_resp3 { 3 } else { 2 }), ("id", id)] {
            reply::bulk(out, name.as_bytes());
            reply::integer(out, number);
        }
        for (name, value) in [("mode", mode), ("role", role)] {
            reply::bulk(out, name.as_bytes());
            reply::bulk(out, value.as_bytes());
        }
        reply::bulk(out, b"modules");
        reply::array(out, 0);
    })
}

/// Checks the name of a connection, which `CLIENT LIST` shows between spaces.
pub(super) fn checked_name(name: &[u8]) -> Result<Vec<u8>, Stop> {
    if name.len() > NAME_BYTES_MAX {
        let text = format!("ERR the name of a client has at most {NAME_BYTES_MAX} bytes");
        return Err(Stop::Error(text));
    }
    let is_good = name.iter().all(u8::is_ascii_graphic);
    let why = "ERR Client names cannot contain spaces, newlines or special characters.";
    is_good
        .then(|| name.to_vec())
        .ok_or_else(|| Stop::Error(why.into()))
}

pub(super) fn unknown_part(command: &str, part: &[u8]) -> Stop {
    let part = part.escape_ascii();
    Stop::Error(format!(
        "ERR unknown subcommand or wrong number of arguments for '{part}'. Try {command} HELP."
    ))
}

pub(super) fn config(turn: &mut Turn<'_>) -> Done {
    if !turn.is(1, "GET") || turn.words.len() < 3 {
        let part = turn.word(1);
        if turn.is(1, "SET") {
            return error(
                "ERR settings are in the node's configuration file: change it and reload",
            );
        }
        return Err(unknown_part("CONFIG", part));
    }
    let patterns: Vec<&[u8]> = (2..turn.words.len())
        .map(|index| turn.word(index))
        .collect();
    let is_wanted = |name: &str| {
        let name = name.as_bytes();
        patterns
            .iter()
            .any(|pattern| glob::matches(&pattern.to_ascii_lowercase(), name))
    };
    let memory_max = turn.connections.memory_max.get();
    let has_log = if turn.connections.has_log {
        "yes"
    } else {
        "no"
    };
    let settings = [
        ("appendonly", has_log.to_owned()),
        (
            "databases",
            if turn.session.lasting.redirects.is_some() {
                1
            } else {
                proto::key::ALL_DATABASES
            }
            .to_string(),
        ),
        ("maxmemory", memory_max.to_string()),
        (
            "maxmemory-policy",
            turn.connections.eviction.redis_name().into(),
        ),
        ("save", String::new()),
    ];
    let shown: Vec<_> = settings
        .iter()
        .filter(|(name, _)| is_wanted(name))
        .collect();
    let is_resp3 = turn.session.lasting.is_resp3;
    turn.answer(|out| {
        reply::map(out, shown.len(), is_resp3);
        for (name, value) in shown {
            reply::bulk(out, name.as_bytes());
            reply::bulk(out, value.as_bytes());
        }
    })
}

/// `READONLY`, `READWRITE` and `ASKING` change nothing: each node takes any command on any key.
pub(super) fn okay(turn: &mut Turn<'_>) -> Done {
    check_cluster(turn)?;
    turn.answer(reply::ok)
}

/// Refuses a command of Redis Cluster to other clients, as Redis does.
fn check_cluster(turn: &Turn<'_>) -> Done {
    match turn.session.lasting.redirects {
        Some(_) => Ok(()),
        None => error("ERR This instance has cluster support disabled"),
    }
}

pub(super) fn cluster(turn: &mut Turn<'_>) -> Done {
    check_cluster(turn)?;
    let part = match (
        turn.word(1).to_ascii_uppercase().as_slice(),
        turn.words.len(),
    ) {
        (b"SLOTS", 2) if is_ioredis(turn) => Part::SlotsOrError,
        (b"SLOTS", 2) => Part::Slots,
        (b"SHARDS", 2) => Part::Shards,
        (b"NODES", 2) => Part::Nodes,
        (b"INFO", 2) => Part::Info,
        (b"MYID", 2) => Part::MyId,
        (b"KEYSLOT", 3) => {
            let slot = turn.key(2).slot().number();
            return turn.answer(|out| reply::integer(out, slot.into()));
        }
        // A `{tag}` may put very many keys into one slot, and counting them stops their shard.
        (b"COUNTKEYSINSLOT", 3) if turn.session.lasting.role < Some(Role::Admin) => {
            return error("NOPERM only the role admin may count the keys of a slot");
        }
        (b"COUNTKEYSINSLOT", 3) => {
            let number = u16::try_from(turn.number(2)?).ok();
            let number = number.filter(|number| *number < SLOTS);
            let slot = number.ok_or_else(|| Stop::Error("ERR Invalid slot".into()))?;
            return turn.question(About::SlotSize(Slot::new(slot)));
        }
        (other, _) => return Err(unknown_part("CLUSTER", other)),
    };
    turn.question(About::Cluster(part))
}

/// ioredis takes an empty map for the end of the cluster, and drops all its connections. After an
/// error it asks the next node. redis-py 4.3 gives up at an error, and goes on after an empty map.
fn is_ioredis(turn: &Turn<'_>) -> bool {
    let meter = turn.queue.meter.as_ref();
    meter.is_some_and(|it| it.name.starts_with(b"ioredis-cluster("))
}

pub(super) fn dbsize(turn: &mut Turn<'_>) -> Done {
    turn.question(About::Size)
}

pub(super) fn info(turn: &mut Turn<'_>) -> Done {
    let name = |index| String::from_utf8_lossy(turn.word(index)).to_ascii_lowercase();
    let sections = (1..turn.words.len()).map(name).collect();
    turn.question(About::Info(sections))
}

pub(super) fn keys(turn: &mut Turn<'_>) -> Done {
    let pattern = turn.pattern(1)?;
    turn.question(About::Keys(pattern))
}

pub(super) fn scan(turn: &mut Turn<'_>) -> Done {
    let cursor = std::str::from_utf8(turn.word(1))
        .ok()
        .and_then(|text| text.parse().ok());
    let cursor = cursor.ok_or_else(|| Stop::Error("ERR invalid cursor".into()))?;
    let (mut pattern, mut count, mut kind) = (b"*".to_vec(), 10, None);
    for index in (2..turn.words.len()).step_by(2) {
        if index + 1 >= turn.words.len() {
            return error("ERR syntax error");
        }
        match turn.word(index).to_ascii_uppercase().as_slice() {
            b"MATCH" => pattern = turn.pattern(index + 1)?,
            b"COUNT" => match usize::try_from(turn.number(index + 1)?) {
                Ok(wanted @ 1..) => count = wanted,
                _ => return error("ERR syntax error"),
            },
            b"TYPE" => kind = Some(Type::named(turn.word(index + 1))),
            _ => return error("ERR syntax error"),
        }
    }
    if kind == Some(None) {
        return turn.answer(|out| {
            reply::array(out, 2);
            reply::bulk(out, b"0");
            reply::array(out, 0);
        });
    }
    turn.question(About::Scan {
        of: kind.flatten(),
        cursor,
        pattern,
        count,
    })
}

/// Other programs speak HTTP to this port by mistake, or because a web page makes a browser do so.
pub(super) fn not_redis(turn: &mut Turn<'_>) -> Done {
    let text = "ERR this is the port of the Redis protocol, not of HTTP";
    turn.queue.answer_now(|out| reply::error(out, text));
    Err(Stop::Wait(Served::Finished))
}

/// The version of Redis whose commands are served. Clients read it to choose their commands.
pub(crate) const REDIS_VERSION: &str = "7.2.0";

const NAME_BYTES_MAX: usize = 256;
