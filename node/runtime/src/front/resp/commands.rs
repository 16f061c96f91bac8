//! The table of all commands.

use redis_commands::table::{KEY_COMMANDS, KeyCommand};

use super::{
    Done, Turn, clients, describe, flush, keys, pubsub, scripts, sentinel, server, transaction,
    wait,
};
use crate::front::users::Role;

#[derive(Clone, Copy)]
pub(super) struct Command {
    /// Its name in small letters.
    pub(super) name: &'static str,
    /// The number of its words, or the least number if it is negative.
    pub(super) arity: i32,
    /// The first and the last word that is a key, and the step from one to the next. A last word of
    /// −1 is the end of the command. All are 0 if there are no keys.
    pub(super) key_words: (i32, i32, i32),
    pub(super) access: Access,
    /// Its place in [`COMMANDS`].
    pub(super) number: u8,
    pub(super) on_keys: Option<&'static KeyCommand>,
    /// A command on keys has one only for a way of its own outside transactions.
    pub(super) run: Option<fn(&mut Turn<'_>) -> Done>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Access {
    /// All, also before they have logged in.
    Anyone,
    /// Those of this role or a higher one.
    Role(Role),
}

/// Finds a command by its name, in small or capital letters.
#[inline(always)]
pub(super) fn find(name: &[u8]) -> Option<&'static Command> {
    let code = (name.len() <= NAME_BYTES_MAX).then(|| code(name))?;
    let mut at = bucket(code);
    loop {
        match INDEX[at]? {
            (found, command) if found == code => return Some(command),
            _ => at = (at + 1) % INDEX.len(),
        }
    }
}

/// A number for a name, the same in small and capital letters.
const fn code(name: &[u8]) -> u128 {
    // The length tells leading zeros apart, in the one name of 16 bytes too.
    let (mut code, mut at) = (0, 0);
    while at < name.len() {
        code = code << 8 | name[at].to_ascii_lowercase() as u128;
        at += 1;
    }
    code ^ (name.len() as u128) << 120
}

const fn bucket(code: u128) -> usize {
    ((code as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 55) as usize
}

/// A hash table of all commands, with linear probing.
static INDEX: [Option<(u128, &Command)>; 512] = {
    let (mut index, mut rest) = ([None; 512], COMMANDS);
    assert!(rest.len() <= u8::MAX as usize);
    while let [command, later @ ..] = rest {
        assert!(command.name.len() <= NAME_BYTES_MAX);
        let code = code(command.name.as_bytes());
        let mut at = bucket(code);
        while index[at].is_some() {
            at = (at + 1) % index.len();
        }
        (index[at], rest) = (Some((code, command)), later);
    }
    index
};

impl Command {
    /// The indices of the keys in a command of `words` words.
    pub(super) fn keys(&self, words: usize) -> impl Iterator<Item = usize> + use<> {
        let (first, last, step) = self.key_words;
        let index = |at: i32| usize::try_from(at).unwrap_or(words.saturating_sub(1));
        let last = if first == 0 { 0 } else { index(last) + 1 };
        (index(first)..last.min(words)).step_by(index(step).max(1))
    }

    pub(super) const fn has_keys(&self) -> bool {
        self.key_words.0 != 0
    }
}

const ANYONE: Access = Access::Anyone;
const READ: Access = Access::Role(Role::Read);
const WRITE: Access = Access::Role(Role::Write);
const ADMIN: Access = Access::Role(Role::Admin);
const NO_KEY: (i32, i32, i32) = (0, 0, 0);
const ONE_KEY: (i32, i32, i32) = (1, 1, 1);
const ALL_KEYS: (i32, i32, i32) = (1, -1, 1);

const fn command(
    name: &'static str,
    arity: i32,
    key_words: (i32, i32, i32),
    access: Access,
    run: fn(&mut Turn<'_>) -> Done,
) -> Command {
    Command {
        name,
        arity,
        key_words,
        access,
        number: 0,
        on_keys: None,
        run: Some(run),
    }
}

/// All commands: those of the engine, then the others.
pub(super) const COMMANDS: &[Command] = &{
    let (mut all, mut at) = ([OTHERS[0]; KEY_COMMANDS.len() + OTHERS.len()], 0);
    while at < all.len() {
        all[at] = if at < KEY_COMMANDS.len() {
            on_keys(&KEY_COMMANDS[at])
        } else {
            OTHERS[at - KEY_COMMANDS.len()]
        };
        all[at].number = at as u8;
        at += 1;
    }
    all
};

const fn on_keys(command: &'static KeyCommand) -> Command {
    let KeyCommand {
        name,
        arity,
        key_words,
        is_write,
        ..
    } = *command;
    Command {
        name,
        arity,
        key_words,
        access: if is_write { WRITE } else { READ },
        number: 0,
        on_keys: Some(command),
        run: match name.as_bytes() {
            b"get" => Some(keys::get),
            b"mget" => Some(keys::mget),
            b"mset" => Some(keys::mset),
            b"del" | b"unlink" => Some(keys::del),
            b"exists" | b"touch" => Some(keys::exists),
            _ => None,
        },
    }
}

/// The name of the command with this number, and whether its second word is a key.
pub(crate) fn name_of(number: u8) -> (&'static str, bool) {
    COMMANDS
        .get(usize::from(number))
        .map_or(("NULL", false), |it| (it.name, it.key_words.0 == 1))
}

/// Whether an unknown command is one of Redis for lists, streams or blocking reads.
pub(super) fn is_of_other_type(name: &[u8]) -> bool {
    const STARTS: &str = "lp lr li ll lm ls lt rp bl br bz sort xa xc xd xg xi xl xp xr xt";
    STARTS.split(' ').any(|start| {
        name.get(..start.len())
            .is_some_and(|it| it.eq_ignore_ascii_case(start.as_bytes()))
    })
}

const OTHERS: &[Command] = &[
    command("asking", 1, NO_KEY, READ, server::okay),
    command("auth", -2, NO_KEY, ANYONE, server::auth),
    command("client", -2, NO_KEY, READ, clients::client),
    command("cluster", -2, NO_KEY, READ, server::cluster),
    command("command", -1, NO_KEY, READ, describe::command),
    command("config", -2, NO_KEY, READ, server::config),
    command("dbsize", 1, NO_KEY, READ, server::dbsize),
    command("discard", 1, NO_KEY, READ, transaction::discard),
    command("echo", 2, NO_KEY, READ, server::echo),
    command("eval", -3, NO_KEY, READ, scripts::eval),
    command("eval_ro", -3, NO_KEY, READ, scripts::eval),
    command("evalsha", -3, NO_KEY, READ, scripts::eval),
    command("evalsha_ro", -3, NO_KEY, READ, scripts::eval),
    command("exec", 1, NO_KEY, READ, transaction::exec),
    command("flushall", -1, NO_KEY, ADMIN, flush::flush),
    command("flushdb", -1, NO_KEY, ADMIN, flush::flush),
    command("hello", -1, NO_KEY, ANYONE, server::hello),
    command("host:", -1, NO_KEY, ANYONE, server::not_redis),
    command("info", -1, NO_KEY, READ, server::info),
    command("keys", 2, NO_KEY, READ, server::keys),
    command("multi", 1, NO_KEY, READ, transaction::multi),
    command("ping", -1, NO_KEY, READ, server::ping),
    command("post", -1, NO_KEY, ANYONE, server::not_redis),
    command("psubscribe", -2, NO_KEY, READ, pubsub::subscribe),
    command("publish", 3, NO_KEY, WRITE, pubsub::publish),
    command("pubsub", -2, NO_KEY, READ, pubsub::pubsub),
    command("punsubscribe", -1, NO_KEY, READ, pubsub::subscribe),
    command("quit", -1, NO_KEY, ANYONE, server::quit),
    command("randomkey", 1, NO_KEY, READ, server::randomkey),
    command("readonly", 1, NO_KEY, READ, server::okay),
    command("readwrite", 1, NO_KEY, READ, server::okay),
    command("reset", 1, NO_KEY, ANYONE, server::reset),
    command("role", 1, NO_KEY, READ, sentinel::role),
    command("scan", -2, NO_KEY, READ, server::scan),
    command("script", -2, NO_KEY, READ, scripts::script),
    command("select", 2, NO_KEY, READ, server::select),
    command("sentinel", -2, NO_KEY, READ, sentinel::sentinel),
    command("slowlog", -2, NO_KEY, READ, server::slowlog),
    command("spublish", 3, ONE_KEY, WRITE, pubsub::publish),
    command("ssubscribe", -2, ALL_KEYS, READ, pubsub::subscribe),
    command("subscribe", -2, NO_KEY, READ, pubsub::subscribe),
    command("sunsubscribe", -1, ALL_KEYS, READ, pubsub::subscribe),
    command("time", 1, NO_KEY, READ, server::time),
    command("unsubscribe", -1, NO_KEY, READ, pubsub::subscribe),
    command("unwatch", 1, NO_KEY, READ, transaction::unwatch),
    command("wait", 3, NO_KEY, READ, wait::wait),
    command("watch", -2, ALL_KEYS, READ, transaction::watch),
];

/// At least as long as the longest name.
const NAME_BYTES_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_found() {
        for command in COMMANDS {
            let capitals = command.name.to_ascii_uppercase();
            let found = find(capitals.as_bytes()).map(|found| found.number);
            assert_eq!(found, Some(command.number));
        }
        assert!(find(b"lpush").is_none() && find(&[b'a'; 100]).is_none());
    }

    #[test]
    fn keys_lie_where_the_table_says() {
        let keys = |name: &str, words| -> Vec<usize> {
            find(name.as_bytes())
                .expect("a command")
                .keys(words)
                .collect()
        };
        assert_eq!(keys("get", 2), [1]);
        assert_eq!(keys("del", 4), [1, 2, 3]);
        assert_eq!(keys("mset", 5), [1, 3]);
        assert_eq!(keys("ping", 1), [0; 0]);
    }
}
