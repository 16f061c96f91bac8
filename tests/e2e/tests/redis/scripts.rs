//! The time limit of scripts inside Lua's C code, JSON, and the first line of a script.

use harness::builder::RingBuilder;
use harness::deadline::millis;
use harness::usage::Cpu;
use redis::Connection;

use super::{connect, run, show};

/// A script ran for seconds inside `table.insert`. Its host was given up, and the next one ran it too.
#[test]
fn work_inside_lua_ends_at_the_time_limit_on_one_host() {
    let ring = RingBuilder::new(3)
        .set(&["shards=1", "reach_timeout=5s", "request_deadline=15s"])
        .dev();
    let mut clients = Vec::from_iter(ring.nodes.iter().map(|it| connect(it.resp)));
    // The watch of an absent key fails if its slot is claimed again.
    let watcher = &mut connect(ring.nodes[0].resp);
    assert_eq!(run(watcher, "WATCH a"), "OK");
    for (turn, work) in [
        "for i = 1, 1023 do t['k' .. i] = i end table.insert(t, -200000, 1)",
        "for i = 1, 1023 do t['k' .. i] = i end table.insert(t, -2^31, 1)",
        "t = {1, 2, 3, 4} for i = 1, 995 do t['k' .. i] = i end
         for i = 0, 27 do t[5 * 2^i] = i end table.remove(t, 1)",
        "math.max(unpack(copies('0')))",
        "string.char(unpack(copies('0')))",
        "string.format(('%d'):rep(7000), unpack(copies('0')))",
        "table.sort(copies('a'))",
        "table.sort(copies('\\0'))",
        "for i = 1, 99 do t = setmetatable({}, {__index = t}) end string.gsub(('a'):rep(2e6), '.', t)",
    ]
    .iter()
    .enumerate()
    {
        let script = format!(
            "local function copies(byte)
               local list, text = {{}}, byte:rep(2^10):rep(2^11)
               for i = 1, 7000 do list[i] = text end
               return list
             end
             redis.call('set', 'a', 1) local t = {{}} pcall(function() {work} end)"
        );
        let reply = eval(&mut clients[turn % 3], &script, &[]);
        assert!(reply.contains("has reached that time limit"), "{work}: {reply}");
    }
    let replies = ["MULTI", "EXISTS a", "EXEC"].map(|it| run(watcher, it));
    assert_eq!(replies[2], "[0]");
}

#[test]
fn scripts_take_large_and_unusual_input() {
    let node = RingBuilder::new(1)
        .set(&["reach_timeout = 5s", "script_time_max = 2s"])
        .single();
    let client = &mut connect(node.plan.resp());
    similar_keys_do_not_collide(client, node.process.pid());
    the_compiler_has_a_limit(client);
    json_is_read_as_in_valkey(client);
    the_first_line_is_checked(client);
    for (script, expected) in [
        ("return load", "nonexistent global"),
        ("return unpack({}, -2^31, 2^31 - 1)", "too many results"),
        ("return unpack({}, 0, 2^31 - 1)", "too many results"),
    ] {
        assert!(eval(client, script, &[]).contains(expected), "{script}");
    }
}

/// Similar keys fit into the default `script_time_max`. On a machine that is too slow for that, they
/// cost about as much as a control whose keys collide in no hash.
fn similar_keys_do_not_collide(client: &mut Connection, pid: u32) {
    let mut compare = |script: &str, arguments: [Vec<String>; 2], expected: &str| {
        let [control, similar] = arguments.map(|arguments| {
            let before = Cpu::of(pid).expect("it runs");
            assert_eq!(eval(client, script, &arguments), expected);
            Cpu::of(pid).expect("it runs").since(&before)
        });
        assert!(
            similar <= millis(200).max(3 * control),
            "{script}: {similar:?}, and {control:?} for the control"
        );
    };
    // Of 160 bytes, Lua's own hash reads every sixth, and none of these digits.
    let url = |number| format!("https://example.org/{}/{number:05}/", "x".repeat(133));
    let urls = Vec::from_iter((0..6_000).map(url));
    let digits = Vec::from_iter((0..6_000).map(|it| format!("{it:05}").repeat(32)));
    compare("return #ARGV", [digits, urls], "6000");
    // In Lua's own hash, all numbers that are 32,767 apart collide when the table grows to 32,768 slots.
    let numbers = "local t, step = {}, tonumber(ARGV[1])
                   for i = 1, 20000 do t[2^52 + i * step] = i end
                   return t[2^52 + 7 * step]";
    compare(numbers, ["1", "32767"].map(|it| vec![it.to_owned()]), "7");
}

fn the_compiler_has_a_limit(client: &mut Connection) {
    let condition = |terms| format!("local a return {}7", "a or ".repeat(terms));
    assert_eq!(eval(client, &condition(2_000), &[]), "7");
    let scope = format!("local {}a return function() ", "a,".repeat(190));
    let scopes = scope.repeat(50) + &"b=b ".repeat(9_000) + &"end ".repeat(50);
    for script in [condition(13_000), scopes] {
        let reply = eval(client, &script, &[]);
        assert!(reply.contains("script too complex"), "{reply}");
    }
}

fn json_is_read_as_in_valkey(client: &mut Connection) {
    let times = Vec::from_iter((0..1_000).map(|it| format!("1700000000.{:07}", it * 9_973)));
    let equal = "local count = 0
                 for i, time in ipairs(cjson.decode('[' .. table.concat(ARGV, ',') .. ']')) do
                   if time == tonumber(ARGV[i]) then count = count + 1 end
                 end
                 return count";
    assert_eq!(eval(client, equal, &times), "1000");
    let mut decode = |json: &str| {
        eval(
            client,
            "return tostring(cjson.decode(ARGV[1]))",
            &[json.into()],
        )
    };
    for (json, expected) in [
        ("NaN", "'nan'"),
        ("-Infinity", "'-inf'"),
        ("1e999", "'inf'"),
        (" +01. ", "'1'"),
        ("-0x1.8p1", "'-3'"),
        ("-0", "'-0'"),
        ("\"a\tb\\n\"", r"'a\tb\n'"),
        (r#""\u0000\ud83d\ude00""#, r"'\x00\xf0\x9f\x98\x80'"),
    ] {
        assert_eq!(decode(json), expected, "{json}");
    }
    let wrong = r#"|.5|1e|-|0x|infinit|True|1 2|[1,]|[,1]|[1 2]|[1}|{"a":1,}|{1:2}|{"a" 1}|"a|"\x"|"\u12"|"\ud800"|"\udc00""#;
    for json in wrong.split('|').chain([&*"[".repeat(100_000)]) {
        assert!(decode(json).contains("Expected "), "{json:.20}");
    }
    let again = "return cjson.encode(cjson.decode('[{\"\\255\" : [null, true, -0]}, {}]'))";
    assert_eq!(
        eval(client, again, &[]),
        r#"'[{\"\xff\":[null,true,-0]},{}]'"#
    );
}

fn the_first_line_is_checked(client: &mut Connection) {
    for (line, expected) in [
        ("#!lua flags=no-write", "shebang: no-write "),
        ("#!lua flags=no-writes,", "Unexpected flag"),
        ("#!lua flag=no-writes", "Unknown lua shebang option"),
        ("#!luajit", "Unexpected engine"),
        ("#!lua\tflags=allow-oom,no-writes\r", "Write commands"),
        ("#!lua flags=\"no-writes\"", "Write commands"),
        ("#!LUA flags= flags=no-cluster,allow-stale", "OK"),
    ] {
        assert_eq!(run(client, "EXISTS a"), "0");
        let reply = eval(
            client,
            &format!("{line}\nreturn redis.call('set', 'a', 1)"),
            &[],
        );
        assert!(reply.contains(expected), "{line}: {reply}");
    }
    assert!(run(client, "SCRIPT LOAD #!lua").contains("Invalid script shebang"));
}

/// Runs a script on the key `a`, and shows its reply or error.
fn eval(client: &mut Connection, script: &str, arguments: &[String]) -> String {
    redis::cmd("EVAL")
        .arg((script, 1, "a", arguments))
        .query(client)
        .map_or_else(|error| error.to_string(), |value| show(&value))
}
