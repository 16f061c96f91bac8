//! The table of the commands on keys.

use proto::message::{Condition, Edit, Expiry};

use super::args::Args;
use super::call::{Call, Done};
use super::packed::Type::{Hash, List, Set, SortedSet};
use super::ranges::{self, By};
use super::reply::Shape;
use super::set_algebra::Operation::{Difference, Intersection, Union};
use super::simple::{self, Parsed, Simple};
use super::{
    bits, hashes, keys, listing, lists, members, set_algebra as algebra, sets, sorted_sets, strings,
};

/// A command on keys.
#[derive(Debug)]
pub struct KeyCommand {
    /// Its name in small letters.
    pub name: &'static str,
    /// The number of its words, or the least number if it is negative.
    pub arity: i32,
    /// The first and the last word that is a key, and the step. A last word of −1 is the end.
    pub key_words: (i32, i32, i32),
    /// Whether it may write.
    pub is_write: bool,
    pub(super) handler: Handler,
    needs_format_5: bool,
}

#[derive(Debug)]
pub(super) enum Handler {
    Simple(fn(Args<'_>) -> Parsed<'_>),
    AtOwner(fn(&mut Call<'_, '_>) -> Done),
}

/// The reason why a ring of an older format refuses a request.
pub const NEEDS_FORMAT_5: &str =
    "this needs format 5: run `chordite upgrade`, which a ring without an authority cannot";

impl KeyCommand {
    /// Whether a ring of an older format refuses it.
    #[must_use]
    pub const fn needs_format_5(&self) -> bool {
        self.needs_format_5
    }

    /// Whether it is one read or one change of its key.
    #[must_use]
    pub const fn is_simple(&self) -> bool {
        matches!(self.handler, Handler::Simple(_))
    }

    /// Parses the command, if it is simple.
    #[must_use]
    #[inline]
    pub fn parse<'a>(&self, args: Args<'a>) -> Option<Parsed<'a>> {
        match self.handler {
            Handler::Simple(parse) => Some(parse(args)),
            Handler::AtOwner(_) => None,
        }
    }
}

/// Whether a command of this arity may have so many words.
#[must_use]
#[inline]
pub const fn takes(arity: i32, words: usize) -> bool {
    let least = arity.unsigned_abs() as usize;
    words == least || arity < 0 && words > least
}

/// The command with this name, in letters of any case.
#[inline]
pub(super) fn find(name: &[u8]) -> Option<&'static KeyCommand> {
    let mut place = first_place(name);
    loop {
        let is_named = |it: &&KeyCommand| name.eq_ignore_ascii_case(it.name.as_bytes());
        let Some(command) = KEY_COMMANDS.get(usize::from(PLACES[usize::from(place)])) else {
            return SCRIPT_COMMANDS.iter().find(is_named);
        };
        if is_named(&command) {
            return Some(command);
        }
        place = place.wrapping_add(1);
    }
}

/// All commands on keys.
#[rustfmt::skip]
pub const KEY_COMMANDS: &[KeyCommand] = &[
    simple("get", 2, READS, |_| Ok(Simple::Read(Shape::Value))),
    simple("strlen", 2, READS, |_| Ok(Simple::Read(Shape::Length))),
    simple("type", 2, READS, |_| Ok(Simple::Read(Shape::Type))),
    simple("ttl", 2, READS, |_| Ok(Simple::Read(Shape::TimeLeft(1000)))),
    simple("pttl", 2, READS, |_| Ok(Simple::Read(Shape::TimeLeft(1)))),
    simple("expiretime", 2, READS, |_| Ok(Simple::Read(Shape::Expiry(1000)))),
    simple("pexpiretime", 2, READS, |_| Ok(Simple::Read(Shape::Expiry(1)))),
    simple("set", -3, WRITES, simple::set),
    simple("setnx", 3, WRITES, simple::setnx),
    simple("setex", 4, WRITES, |it| simple::setex(it, 1000, "setex")),
    simple("psetex", 4, WRITES, |it| simple::setex(it, 1, "psetex")),
    simple("getex", -2, WRITES, simple::getex),
    simple("getset", 3, WRITES, |it| simple::get_and(Edit::Put, Expiry::Never, it.word(2))),
    simple("getdel", 2, WRITES, |_| simple::get_and(Edit::Delete, Expiry::Keep, &[])),
    simple("delifeq", 3, WRITES, simple::delifeq),
    simple("append", 3, WRITES, simple::append),
    simple("incr", 2, WRITES, |_| simple::add(b"1")),
    simple("decr", 2, WRITES, |_| simple::add(b"-1")),
    simple("incrby", 3, WRITES, |it| it.number(2).and(simple::add(it.word(2)))),
    simple("decrby", 3, WRITES, simple::decrby),
    simple("incrbyfloat", 3, WRITES, simple::incrbyfloat),
    simple("persist", 2, WRITES, |_| simple::expire_if(Condition::HasExpiry, Expiry::Never)),
    simple("expire", -3, WRITES, |it| simple::expire(it, 1000, true, "expire")),
    simple("pexpire", -3, WRITES, |it| simple::expire(it, 1, true, "pexpire")),
    simple("expireat", -3, WRITES, |it| simple::expire(it, 1000, false, "expireat")),
    simple("pexpireat", -3, WRITES, |it| simple::expire(it, 1, false, "pexpireat")),
    at_owner("mget", -2, ALL, READS, strings::mget),
    at_owner("mset", -3, PAIRS, WRITES, strings::mset),
    at_owner("msetnx", -3, PAIRS, WRITES, strings::msetnx),
    at_owner("getrange", 4, ONE, READS, strings::getrange),
    at_owner("substr", 4, ONE, READS, strings::getrange),
    at_owner("setrange", 4, ONE, WRITES, strings::setrange),
    at_owner("del", -2, ALL, WRITES, keys::del),
    at_owner("unlink", -2, ALL, WRITES, keys::del),
    at_owner("exists", -2, ALL, READS, keys::exists),
    at_owner("touch", -2, ALL, READS, keys::exists),
    at_owner("rename", 3, TWO, WRITES, keys::rename),
    at_owner("renamenx", 3, TWO, WRITES, keys::renamenx),
    at_owner("copy", -3, TWO, WRITES, keys::copy),
    at_owner("move", 3, ONE, WRITES, keys::move_to),
    at_owner("getbit", 3, ONE, READS, bits::getbit),
    at_owner("setbit", 4, ONE, WRITES, bits::setbit),
    at_owner("bitcount", -2, ONE, READS, bits::bitcount),
    at_owner("bitpos", -3, ONE, READS, bits::bitpos),
    at_owner("bitop", -4, (2, -1, 1), WRITES, bits::bitop),
    at_owner("bitfield", -2, ONE, WRITES, bits::bitfield),
    at_owner("bitfield_ro", -2, ONE, READS, bits::bitfield),
    at_owner("hset", -4, ONE, WRITES, hashes::hset),
    at_owner("hmset", -4, ONE, WRITES, hashes::hset),
    at_owner("hsetnx", 4, ONE, WRITES, hashes::hsetnx),
    at_owner("hdel", -3, ONE, WRITES, |it| members::remove(it, Hash)),
    at_owner("hincrby", 4, ONE, WRITES, hashes::hincrby),
    at_owner("hincrbyfloat", 4, ONE, WRITES, hashes::hincrbyfloat),
    at_owner("hget", 3, ONE, READS, |it| members::get(it, Hash)),
    at_owner("hmget", -3, ONE, READS, |it| members::get_many(it, Hash)),
    at_owner("hgetall", 2, ONE, READS, hashes::hgetall),
    at_owner("hkeys", 2, ONE, READS, hashes::column::<0>),
    at_owner("hvals", 2, ONE, READS, hashes::column::<1>),
    at_owner("hlen", 2, ONE, READS, |it| members::count(it, Hash)),
    at_owner("hexists", 3, ONE, READS, hashes::hexists),
    at_owner("hstrlen", 3, ONE, READS, hashes::hstrlen),
    at_owner("hrandfield", -2, ONE, READS, |it| members::random(it, Hash)),
    at_owner("hscan", -3, ONE, READS, |it| members::scan(it, Hash)),
    at_owner("memory", -2, SECOND, READS, keys::memory),
    format_5("sadd", -3, ONE, WRITES, sets::sadd),
    format_5("srem", -3, ONE, WRITES, |it| members::remove(it, Set)),
    format_5("spop", -2, ONE, WRITES, sets::spop),
    format_5("smove", 4, TWO, WRITES, sets::smove),
    format_5("scard", 2, ONE, READS, |it| members::count(it, Set)),
    format_5("sismember", 3, ONE, READS, |it| members::get(it, Set)),
    format_5("smismember", -3, ONE, READS, |it| members::get_many(it, Set)),
    format_5("smembers", 2, ONE, READS, sets::smembers),
    format_5("srandmember", -2, ONE, READS, |it| members::random(it, Set)),
    format_5("sscan", -3, ONE, READS, |it| members::scan(it, Set)),
    format_5("sintercard", -3, SECOND, READS, algebra::sintercard),
    format_5("sunion", -2, ALL, READS, |it| algebra::of_sets(it, Union)),
    format_5("sunionstore", -3, ALL, WRITES, |it| algebra::store_sets(it, Union)),
    format_5("zunion", -3, SECOND, READS, |it| algebra::of_sorted(it, Union)),
    format_5("zunionstore", -4, ONE, WRITES, |it| algebra::store_sorted(it, Union)),
    format_5("sinter", -2, ALL, READS, |it| algebra::of_sets(it, Intersection)),
    format_5("sinterstore", -3, ALL, WRITES, |it| algebra::store_sets(it, Intersection)),
    format_5("zinter", -3, SECOND, READS, |it| algebra::of_sorted(it, Intersection)),
    format_5("zinterstore", -4, ONE, WRITES, |it| algebra::store_sorted(it, Intersection)),
    format_5("sdiff", -2, ALL, READS, |it| algebra::of_sets(it, Difference)),
    format_5("sdiffstore", -3, ALL, WRITES, |it| algebra::store_sets(it, Difference)),
    format_5("zdiff", -3, SECOND, READS, |it| algebra::of_sorted(it, Difference)),
    format_5("zdiffstore", -4, ONE, WRITES, |it| algebra::store_sorted(it, Difference)),
    format_5("zintercard", -3, SECOND, READS, algebra::zintercard),
    format_5("zadd", -4, ONE, WRITES, sorted_sets::zadd),
    format_5("zincrby", 4, ONE, WRITES, sorted_sets::zadd),
    format_5("zrem", -3, ONE, WRITES, |it| members::remove(it, SortedSet)),
    format_5("zpopmin", -2, ONE, WRITES, sorted_sets::zpop::<false>),
    format_5("zpopmax", -2, ONE, WRITES, sorted_sets::zpop::<true>),
    format_5("zmpop", -4, SECOND, WRITES, sorted_sets::zmpop),
    format_5("zcard", 2, ONE, READS, |it| members::count(it, SortedSet)),
    format_5("zscore", 3, ONE, READS, |it| members::get(it, SortedSet)),
    format_5("zmscore", -3, ONE, READS, |it| members::get_many(it, SortedSet)),
    format_5("zrank", -3, ONE, READS, sorted_sets::zrank::<false>),
    format_5("zrevrank", -3, ONE, READS, sorted_sets::zrank::<true>),
    format_5("zrandmember", -2, ONE, READS, |it| members::random(it, SortedSet)),
    format_5("zscan", -3, ONE, READS, |it| members::scan(it, SortedSet)),
    format_5("zcount", 4, ONE, READS, |it| ranges::count(it, By::Score)),
    format_5("zlexcount", 4, ONE, READS, |it| ranges::count(it, By::Member)),
    format_5("zrange", -4, ONE, READS, |it| ranges::list(it, None)),
    format_5("zrangestore", -5, TWO, WRITES, ranges::store),
    format_5("zrevrange", -4, ONE, READS, |it| ranges::list(it, Some((By::Rank, true)))),
    format_5("zrangebyscore", -4, ONE, READS, |it| ranges::list(it, Some((By::Score, false)))),
    format_5("zrevrangebyscore", -4, ONE, READS, |it| ranges::list(it, Some((By::Score, true)))),
    format_5("zrangebylex", -4, ONE, READS, |it| ranges::list(it, Some((By::Member, false)))),
    format_5("zrevrangebylex", -4, ONE, READS, |it| ranges::list(it, Some((By::Member, true)))),
    format_5("zremrangebyrank", 4, ONE, WRITES, |it| ranges::remove(it, By::Rank)),
    format_5("zremrangebyscore", 4, ONE, WRITES, |it| ranges::remove(it, By::Score)),
    format_5("zremrangebylex", 4, ONE, WRITES, |it| ranges::remove(it, By::Member)),
];

/// The commands that only scripts have.
#[rustfmt::skip]
const SCRIPT_COMMANDS: &[KeyCommand] = &[
    format_5("lpush", -3, ONE, WRITES, lists::push::<true>),
    format_5("rpush", -3, ONE, WRITES, lists::push::<false>),
    format_5("ltrim", 4, ONE, WRITES, lists::ltrim),
    format_5("llen", 2, ONE, READS, |it| members::count(it, List)),
    format_5("lindex", 3, ONE, READS, lists::lindex),
    format_5("lrange", 4, ONE, READS, lists::lrange),
    format_5("keys", 2, NONE, READS, listing::keys),
    format_5("scan", -2, NONE, READS, listing::scan),
    format_5("dbsize", 1, NONE, READS, listing::dbsize),
];

const fn simple(
    name: &'static str,
    arity: i32,
    is_write: bool,
    parse: fn(Args<'_>) -> Parsed<'_>,
) -> KeyCommand {
    KeyCommand {
        name,
        arity,
        key_words: ONE,
        is_write,
        handler: Handler::Simple(parse),
        needs_format_5: false,
    }
}

const fn at_owner(
    name: &'static str,
    arity: i32,
    key_words: (i32, i32, i32),
    is_write: bool,
    handler: fn(&mut Call<'_, '_>) -> Done,
) -> KeyCommand {
    KeyCommand {
        name,
        arity,
        key_words,
        is_write,
        handler: Handler::AtOwner(handler),
        needs_format_5: false,
    }
}

const fn format_5(
    name: &'static str,
    arity: i32,
    key_words: (i32, i32, i32),
    is_write: bool,
    handler: fn(&mut Call<'_, '_>) -> Done,
) -> KeyCommand {
    KeyCommand {
        needs_format_5: true,
        ..at_owner(name, arity, key_words, is_write, handler)
    }
}

const fn first_place(name: &[u8]) -> u8 {
    let [first, second, .., last] = *name else {
        return 0;
    };
    let letters = u32::from_le_bytes([first, second, last, 0]) | 0x20_20_20;
    ((letters ^ (name.len() as u32) << 24).wrapping_mul(0x9e37_79b1) >> 24) as u8
}

/// A hash table with the index of each command. `u8::MAX` marks a free place.
static PLACES: [u8; 256] = {
    assert!(KEY_COMMANDS.len() < 192, "a search ends at a free place");
    let (mut places, mut index) = ([u8::MAX; 256], 0);
    while index < KEY_COMMANDS.len() {
        let mut place = first_place(KEY_COMMANDS[index].name.as_bytes());
        while places[place as usize] != u8::MAX {
            place = place.wrapping_add(1);
        }
        places[place as usize] = index as u8;
        index += 1;
    }
    places
};

const READS: bool = false;
const WRITES: bool = true;
const ONE: (i32, i32, i32) = (1, 1, 1);
const NONE: (i32, i32, i32) = (0, 0, 0);
const SECOND: (i32, i32, i32) = (2, 2, 1);
const TWO: (i32, i32, i32) = (1, 2, 1);
const ALL: (i32, i32, i32) = (1, -1, 1);
const PAIRS: (i32, i32, i32) = (1, -1, 2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_is_found_by_its_name_alone() {
        let found = |name: &str| find(name.as_bytes()).map(|it| it.name);
        for command in KEY_COMMANDS.iter().chain(SCRIPT_COMMANDS) {
            assert_eq!(found(command.name), Some(command.name));
            assert_eq!(found(&command.name.to_uppercase()), Some(command.name));
        }
        for name in ["", "g", "ge", "gett", "hxxget", "bitfield\x7fro"] {
            assert_eq!(found(name), None, "{name}");
        }
    }
}
