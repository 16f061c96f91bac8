//! The table of all commands.

use super::{Done, Turn, describe, keys, server};
use crate::runtime::front::users::Role;

/// A command of the Redis protocol.
pub(super) struct Command {
    /// Its name in small letters.
    pub(super) name: &'static str,
    /// The number of its words, or the least number if it is negative.
    pub(super) arity: i32,
    /// The first and the last word that is a key, and the step from one to the next. A last word of
    /// −1 is the end of the command. All are 0 if there are no keys.
    pub(super) key_words: (i32, i32, i32),
    pub(super) access: Access,
    pub(super) run: fn(&mut Turn<'_>) -> Done,
}

/// The clients that may run a command.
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
    let (mut code, mut at) = (1, 0);
    while at < name.len() {
        code = code << 8 | name[at].to_ascii_lowercase() as u128;
        at += 1;
    }
    code
}

const fn bucket(code: u128) -> usize {
    ((code as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as usize
}

/// A hash table of all commands, with linear probing.
static INDEX: [Option<(u128, &Command)>; 256] = {
    let (mut index, mut rest) = ([None; 256], COMMANDS);
    assert!(rest.len() < index.len());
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

    /// Whether the command may have so many words.
    #[inline(always)]
    pub(super) fn takes(&self, words: usize) -> bool {
        let count = i32::try_from(words).unwrap_or(i32::MAX);
        count == self.arity || self.arity < 0 && count >= -self.arity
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
        run,
    }
}

/// All commands, in alphabetical order.
pub(super) const COMMANDS: &[Command] = &[
    command("append", 3, ONE_KEY, WRITE, keys::append),
    command("asking", 1, NO_KEY, READ, server::okay),
    command("auth", -2, NO_KEY, ANYONE, server::auth),
    command("client", -2, NO_KEY, READ, server::client),
    command("cluster", -2, NO_KEY, READ, server::cluster),
    command("command", -1, NO_KEY, READ, describe::command),
    command("config", -2, NO_KEY, READ, server::config),
    command("dbsize", 1, NO_KEY, READ, server::dbsize),
    command("decr", 2, ONE_KEY, WRITE, keys::decr),
    command("decrby", 3, ONE_KEY, WRITE, keys::decrby),
    command("del", -2, ALL_KEYS, WRITE, keys::del),
    command("discard", 1, NO_KEY, READ, server::end_transaction),
    command("echo", 2, NO_KEY, READ, server::echo),
    command("exec", 1, NO_KEY, READ, server::end_transaction),
    command("exists", -2, ALL_KEYS, READ, keys::exists),
    command("expire", -3, ONE_KEY, WRITE, keys::expire),
    command("expireat", -3, ONE_KEY, WRITE, keys::expireat),
    command("expiretime", 2, ONE_KEY, READ, keys::expiretime),
    command("flushall", -1, NO_KEY, ADMIN, server::flush),
    command("flushdb", -1, NO_KEY, ADMIN, server::flush),
    command("get", 2, ONE_KEY, READ, keys::get),
    command("getdel", 2, ONE_KEY, WRITE, keys::getdel),
    command("getex", -2, ONE_KEY, WRITE, keys::getex),
    command("getset", 3, ONE_KEY, WRITE, keys::getset),
    command("hello", -1, NO_KEY, ANYONE, server::hello),
    command("host:", -1, NO_KEY, ANYONE, server::not_redis),
    command("incr", 2, ONE_KEY, WRITE, keys::incr),
    command("incrby", 3, ONE_KEY, WRITE, keys::incrby),
    command("incrbyfloat", 3, ONE_KEY, WRITE, keys::incrbyfloat),
    command("info", -1, NO_KEY, READ, server::info),
    command("keys", 2, NO_KEY, READ, server::keys),
    command("mget", -2, ALL_KEYS, READ, keys::mget),
    command("mset", -3, (1, -1, 2), WRITE, keys::mset),
    command("multi", 1, NO_KEY, READ, server::multi),
    command("persist", 2, ONE_KEY, WRITE, keys::persist),
    command("pexpire", -3, ONE_KEY, WRITE, keys::pexpire),
    command("pexpireat", -3, ONE_KEY, WRITE, keys::pexpireat),
    command("pexpiretime", 2, ONE_KEY, READ, keys::pexpiretime),
    command("ping", -1, NO_KEY, READ, server::ping),
    command("post", -1, NO_KEY, ANYONE, server::not_redis),
    command("psetex", 4, ONE_KEY, WRITE, keys::psetex),
    command("pttl", 2, ONE_KEY, READ, keys::pttl),
    command("quit", -1, NO_KEY, ANYONE, server::quit),
    command("readonly", 1, NO_KEY, READ, server::okay),
    command("readwrite", 1, NO_KEY, READ, server::okay),
    command("reset", 1, NO_KEY, ANYONE, server::reset),
    command("scan", -2, NO_KEY, READ, server::scan),
    command("select", 2, NO_KEY, READ, server::select),
    command("set", -3, ONE_KEY, WRITE, keys::set),
    command("setex", 4, ONE_KEY, WRITE, keys::setex),
    command("setnx", 3, ONE_KEY, WRITE, keys::setnx),
    command("strlen", 2, ONE_KEY, READ, keys::strlen),
    command("time", 1, NO_KEY, READ, server::time),
    command("touch", -2, ALL_KEYS, READ, keys::exists),
    command("ttl", 2, ONE_KEY, READ, keys::ttl),
    command("type", 2, ONE_KEY, READ, keys::kind),
    command("unlink", -2, ALL_KEYS, WRITE, keys::del),
];

/// At least as long as the longest name.
const NAME_BYTES_MAX: usize = 15;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_found() {
        assert!(COMMANDS.is_sorted_by(|a, b| a.name < b.name));
        for command in COMMANDS {
            let capitals = command.name.to_ascii_uppercase();
            let found = find(capitals.as_bytes()).map(|found| found.name);
            assert_eq!(found, Some(command.name));
        }
        assert!(find(b"hset").is_none() && find(&[b'a'; 100]).is_none());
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
