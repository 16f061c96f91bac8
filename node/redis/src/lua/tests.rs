//! Tests of scripts on an empty shard. Without a stopwatch, their time is that of their steps.

use std::cell::Cell;
use std::time::Duration;

use proto::key::Key;
use proto::time::Now;
use storage::shard::{Shard, ShardConfig};

use super::*;
use crate::abort::Abort;
use crate::budget::{Budget, Stopwatch};
use crate::call;

#[derive(Default)]
struct Rig {
    interpreter: Interpreter,
    stopwatch: Option<Stopwatch>,
    is_resp3: bool,
    /// The time of the last script.
    used: Duration,
}

impl Rig {
    /// Runs a script on the key `a`. Returns its reply with spaces for line ends, or its abort.
    fn eval(&mut self, source: &str, arguments: &[&str]) -> String {
        let (shard, slot) = (
            Shard::new(ShardConfig {
                memory_max: 1 << 24,
                tombstone_age_ms: 86_400_000,
                seed: 1,
            }),
            Key::from_name(b"a").slot(),
        );
        let budget = Budget::new(self.stopwatch, Duration::from_millis(20));
        let indexes = &mut Default::default();
        let view = &mut View::new((&shard, indexes), slot, 1 << 20, budget, Now::at_ms(1_000));
        let words = ["evalsha", "", "1", "a"].iter().chain(arguments);
        let words = Vec::from_iter(words.map(|it| it.as_bytes()));
        let mode = Mode {
            database: 0,
            is_resp3: self.is_resp3,
            may_write: true,
        };
        let (reply, messages) = (&mut Vec::new(), &mut Vec::new());
        let outputs = (&mut *reply, messages);
        let done = self
            .interpreter
            .run(source.as_bytes(), &words, mode, view, outputs);
        let ended = call::finish(done, &words, view, reply);
        self.used = view.budget.used();
        match ended {
            Ok(()) => String::from_utf8_lossy(reply)
                .replace("\r\n", " ")
                .trim_end()
                .into(),
            Err(Abort::Refused(text)) => text,
            Err(other) => format!("{other:?}"),
        }
    }

    #[track_caller]
    fn returns(&mut self, cases: &[(&str, &str)]) {
        for (expression, want) in cases {
            let reply = self.eval(&format!("return {expression}"), &[]);
            assert_eq!(reply, *want, "{expression}");
        }
    }

    #[track_caller]
    fn fails(&mut self, source: &str, why: &str) {
        let reply = self.eval(source, &[]);
        assert!(reply.contains(why), "{source}: {reply:.200}");
    }
}

#[test]
fn commands_take_and_return_the_values_of_lua() {
    Rig::default().returns(&[
        ("{redis.call('INCRBY', KEYS[1], 5), redis.call('pexpire', 'a', 70), redis.call('pttl', 'a')}", "*3 :5 :1 :70"),
        ("{redis.call('hset', 'a', 1, 2.5, -0.0 * 1, 2^62), redis.call('hmget', 'a', 1, 'x', '-0')}", "*2 :2 *3 $3 2.5 $-1 $19 4611686018427387904"),
        ("{redis.call('set', 'a', ''), redis.call('get', 'a'), redis.call('ping')}", "*3 +OK $0  +PONG"),
        ("redis.call('set', 'a', 1), redis.call('get', 'a')", "+OK"),
        ("redis.pcall('echo', {}).err", "$63 ERR Lua redis lib command arguments must be strings or integers"),
        ("{redis.call('hset', 'a', 1, 2), redis.pcall('get', 'a').err:sub(1, 9)}", "*2 :1 $9 WRONGTYPE"),
        ("{pcall(redis.call, 'time', 1)}", "*2 $-1 $48 ERR wrong number of arguments for 'time' command"),
        ("{redis.setresp(3) or redis.call('hset', 'a', 'f', 'v'), redis.call('hgetall', 'a').map.f}", "*2 :1 $1 v"),
        ("", "$-1"),
    ]);
}

#[test]
fn tables_become_replies_of_both_versions() {
    let mut rig = Rig::default();
    for (expression, wants) in [
        ("{1, {}, 'b', nil, 4}", ["*3 :1 *0 $1 b"; 2]),
        ("{7, other = 1}", ["*1 :7"; 2]),
        ("{7, err = 'MY fault'}", ["-MY fault"; 2]),
        ("{double = 1.5}", ["$3 1.5", ",1.5"]),
        ("{big_number = '12'}", ["$2 12", "(12"]),
        (
            "{map = {a = {set = {b = 1}}}}",
            ["*2 $1 a *1 $1 b", "%1 $1 a ~1 $1 b"],
        ),
        (
            "{verbatim_string = {format = 'md', string = 'x'}}",
            ["$1 x", "=5 md :x"],
        ),
        (
            "{verbatim_string = {}, true, cjson.null}",
            ["*2 :1 $-1", "*2 :1 _"],
        ),
    ] {
        for (is_resp3, want) in [false, true].into_iter().zip(wants) {
            rig.is_resp3 = is_resp3;
            rig.returns(&[(expression, want)]);
        }
    }
}

#[test]
fn errors_are_caught_and_reported() {
    let mut rig = Rig::default();
    rig.returns(&[
        ("{pcall(function(...) return ... end, 5, 6)}", "*3 :1 :5 :6"),
        ("{pcall(error, {err = 'a'})}", "*2 $-1 $1 a"),
        ("{pcall(error, {7})}", "*2 $-1 *1 :7"),
        ("{xpcall(function() return 5, 6 end, error)}", "*3 :1 :5 :6"),
        ("{xpcall(error, type)}", "*2 $-1 $3 nil"),
        (
            "{pcall(xpcall, error, function() error('b', 0) end)}",
            "*2 $-1 $1 b",
        ),
        ("select('#', pcall(unpack, {}, 1, 7990))", ":7991"),
    ]);
    for (source, why) in [
        ("error('a b')", "-ERR user_script:1: a b script: "),
        ("error({err = 'MY fault'})", "-MY fault script: "),
        ("error(7, 0)", "-ERR unknown error"),
        ("redis.call('nonesuch')", "-ERR Unknown Redis command"),
        ("redis.call()", "at least one argument"),
        ("return load", "nonexistent global variable 'load'"),
        ("return (", "Error compiling script"),
        ("\x1bLuaQ", "Error compiling script"),
        ("pcall()", "value expected"),
        ("bit.band(1, {})", "bad argument #2"),
        ("return unpack({}, -2^31, 2^31 - 1)", "too many results"),
        (
            "local function f() ('a'):gsub('a', f) end f()",
            "stack overflow",
        ),
        ("pcall(redis.call, 'get', 'b') return 1", "Elsewhere"),
    ] {
        rig.fails(source, why);
    }
}

#[test]
fn a_script_leaves_nothing_behind() {
    let mut rig = Rig::default();
    let replaces = "ARGV = {1, 2} unpack = unpack or 0 string = 3 rawset(_G, 'x', 4) return {#ARGV, string, x}";
    assert_eq!(rig.eval(replaces, &[]), "*3 :2 :3 :4");
    for source in [
        "x = 1",
        "redis = nil",
        "string.len = nil",
        "rawset(string, 'len', 0)",
        "table.insert(math, 1)",
        "setmetatable({}, {__newindex = cjson}).x = 1",
    ] {
        rig.fails(source, "readonly table");
    }
    rig.fails("setmetatable(bit, {})", "protected metatable");
    rig.fails("setmetatable(_G, nil)", "protected metatable");
    rig.returns(&[
        (
            "{getmetatable(''), getmetatable(redis), getmetatable(_G)}",
            "*3 $-1 $-1 $-1",
        ),
        ("table.insert(KEYS, 'b') or #KEYS", ":2"),
        ("{#KEYS, #ARGV, string.len('ab')}", "*3 :1 :0 :2"),
    ]);
}

#[test]
fn the_libraries_give_the_values_of_valkey() {
    Rig::default().returns(&[
        ("{bit.band(0xff, 0x3c, '6'), bit.bor(1, 2, 4, 8), bit.bxor(5, 2^32 + 1)}", "*3 :4 :15 :4"),
        ("{bit.tobit(2^31), bit.tobit(2.5), bit.bnot(0), bit.bswap(0x01020304)}", "*4 :-2147483648 :2 :-1 :67305985"),
        ("{bit.lshift(1, 33), bit.rshift(-1, 28), bit.arshift(-256, 4)}", "*3 :2 :15 :-16"),
        ("{bit.rol(2^31, 1), bit.ror(1, -1)}", "*2 :1 :2"),
        ("bit.tohex(255) .. bit.tohex(-1, -3) .. bit.tohex(1, 0) .. bit.tohex(1, -2^31)", "$19 000000ffFFF00000001"),
        ("table.concat({0, 7, -7, 0.5, 99999999999999, 1e14}, ',')", "$31 0,7,-7,0.5,99999999999999,1e+14"),
        ("{tonumber('007'), tonumber('1234567890123456'), tonumber('0x1f'), tonumber('1e2'), tonumber(' 5 '), tonumber('')}", "*5 :7 :1234567890123456 :31 :100 :5"),
        ("{('ab'):rep(2.9), (''):rep(2^31), ('a'):rep(-1), string.rep(1, '2')}", "*4 $4 abab $0  $0  $2 11"),
        ("{string.find(1234, 3), ('k=1'):match('(%w)=(%d)', -1e99)}", "*3 :3 $1 k $1 1"),
        ("{('a.b'):gsub('%.', string.len)}", "*2 $3 a1b :1"),
        ("(function(next) return {next(), next(), next() or 0, next() or 0} end)(('a b '):gmatch('%a'))", "*4 $1 a $1 b :0 :0"),
        ("redis.sha1hex(''):sub(1, 8)", "$8 da39a3ee"),
        ("math.randomseed(0) or {math.random() * 2^31, math.random(1), math.random(5, 5)}", "*3 :48271 :1 :5"),
        (r#"cjson.encode(cjson.decode('[{"a\\n": [null, true, -0, 0x1f]}, {}, 2.5]'))"#, r#"$34 [{"a\n":[null,true,-0,31]},{},2.5]"#),
        ("cjson.encode({[1.5] = {1, nil, 3}})", r#"$18 {"1.5":[1,null,3]}"#),
        ("{pcall(cjson.encode, {[true] = 1})}", "*2 $-1 $56 Cannot serialise table: a key must be a number or string"),
        ("{pcall(cjson.decode, '[1,]')}", "*2 $-1 $29 Expected value at character 4"),
    ]);
}

#[test]
fn all_work_ends_at_the_time_limit() {
    let mut rig = Rig::default();
    for work in [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "local function f() return f() end xpcall(f, f)",
        "for i = 1, 1023 do t['k' .. i] = i end table.insert(t, -200000, 1)",
        "math.max(unpack(copies('0')))",
        "bit.bor(unpack(copies('0')))",
        "string.char(unpack(copies('0')))",
        "table.sort(copies('a'))",
        "for i = 1, 99 do t = setmetatable({}, {__index = t}) end string.gsub(long, '.', t)",
        "for i = 1, 200 do tonumber(long, 16) end",
        "for i = 1, 200 do redis.sha1hex(long) end",
        "for i = 1, 200 do cjson.encode(long) end",
        "for i = 1, 200 do long:find('.x') end",
        "for i = 1, 9000 do long:byte(1, 7000) end",
        "local function f(...) for i = 1, 9000 do select('#', ...) end end f(long:byte(1, 7000))",
        "for i = 1, 9000 do pcall(t) end",
        "redis.call('set', 'a', long) for i = 1, 900 do redis.call('bitcount', 'a') end",
    ] {
        let source = format!(
            "local t, long = {{}}, ('0'):rep(2^9):rep(2^9)
             local function copies(byte)
               local list, text = {{}}, byte:rep(2^9):rep(2^9)
               for i = 1, 7000 do list[i] = text end
               return list
             end
             pcall(function() {work} end)"
        );
        rig.fails(&source, "has reached that time limit");
        assert!(
            rig.used < Duration::from_millis(24),
            "{work}: {:?}",
            rig.used
        );
    }
    rig.returns(&[("7", ":7")]);
}

#[test]
fn other_limits_end_a_script_too() {
    let mut rig = Rig {
        stopwatch: Some(|| Duration::ZERO),
        ..Rig::default()
    };
    for (work, why) in [
        ("local s = 'x' while true do s = s .. s end", "memory limit"),
        ("string.rep('x', 2^30)", "memory limit"),
        (
            "local t, text = {}, '[' .. ('[1],'):rep(2e5) .. '1]' for i = 1, 9 do t[i] = cjson.decode(text) end",
            "memory limit",
        ),
        (
            "string.find(('a'):rep(99), ('a*'):rep(20) .. 'b')",
            "a pattern",
        ),
        ("cjson.encode(('a'):rep(2e6))", "JSON has at most"),
    ] {
        rig.fails(&format!("pcall(function() {work} end) return 1"), why);
        rig.returns(&[("7", ":7")]);
    }
    rig.fails("local t = {} t[1] = t return t", "128 levels");
    rig.fails("local t = {} t.map = {t} return t", "128 levels");
    rig.fails(
        "local t = {} t.a = t return cjson.encode(t)",
        "excessive nesting",
    );
    rig.fails(
        "local t = {} for i = 1, 60 do t = {t, t} end return t",
        "ask for less",
    );
    rig.fails(
        &format!("local a return {}7", "a or ".repeat(13_000)),
        "too complex",
    );
}

#[test]
fn the_steps_of_a_script_do_not_depend_on_earlier_ones() {
    let source = "local t = {} for i = 1, 5000 do t['k' .. i] = bit.bxor(i, 7) end";
    let times = [0, 999].map(|count| {
        Rig::default().eval(&format!("for i = 1, {count} do end"), &[]);
        let mut rig = Rig::default();
        rig.eval(source, &[]);
        rig.used
    });
    assert_eq!(times[0], times[1]);
}

#[test]
fn calls_do_not_read_the_clock() {
    thread_local!(static READS: Cell<u32> = const { Cell::new(0) });
    let mut rig = Rig {
        stopwatch: Some(|| {
            READS.set(READS.get() + 1);
            Duration::ZERO
        }),
        ..Rig::default()
    };
    let source = "for i = 1, ARGV[1] do pcall(bit.bxor, redis.call('incr', 'a'), 1) end return 1";
    rig.eval(source, &["0"]);
    READS.set(0);
    assert_eq!(rig.eval(source, &["100"]), ":1");
    assert_eq!(READS.get(), 2, "at the start and at the end");
}
