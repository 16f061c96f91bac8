"""Sends the same random commands to Valkey and Chordite, and compares.

Usage: compare.py VALKEY_PORT CHORDITE_PORT SEEDS. It empties both servers.
Errors are compared by their first word. What docs/REFERENCE.md lists as
different is not generated.
"""
import collections
import hashlib
import itertools
import random
import re
import socket
import sys

# They describe the server, need a cluster, or close the connection.
INCOMPARABLE = """asking cluster command config host: info post quit readonly
    readwrite role sentinel slowlog memory wait""".split()

# In a template, `a|b` is a choice, a comma separates its words, `?` and `+`
# repeat it, and a lowercase word names an entry of WORDS or of Run.words.
WORDS = {
    "value": ["", "a", "0", "7", "-12", "007", " 1", "1.5", "\0\xff\r\n",
              "hello world", "\xff\xff", "v" * 300, "w" * 2500, 2**63 - 1,
              -2**63],
    # So few that a comparison often finds its value.
    "token": ["a", "7"],
    "int": [0, 1, -1, 5, 100, -200, 2**31, 2**63 - 1, -2**63, 2**63],
    "index": [0, 0, 1, 2, 7, 8, 21, 400, -1, -1, -2, -9, -400],
    # Their sums are exact in binary too; only `sum` and SUM hold them.
    "float": [0, 3, "0.5", "-1.25", "2e2", ".5", "+1", "inf", "nan", "1 "],
    "field": ["f", "g", "fg", "", "\0\xff", "f" * 70],
    "name": ["", "me", "a b", "\xff", "n" * 256],
    "db": [0, 0, 0, 1, 1, 15, 32],
    "member": ["a", "b", "ab", "", "\0\xff", 1, 2, 10, -3, "m" * 600,
               "n" * 900],
    "score": [0, 1, 1, 2, -3, "2.5", "0.1", "1e20", "-1.5e-7", "+inf", "-inf"],
    "bound": [0, 1, "(1", "2.5", "(2.5", -3, "-inf", "+inf", "(-inf", "1e20"],
    "lex": ["-", "+", "[a", "(a", "[b", "(ab", "[", "[m"],
    "count": [0, 1, 2, 3, 100, -1],
    "skip": [0, 0, 1, 2, 100],
    "weight": [0, 1, 2, -1],
    "type": ["u1", "u8", "i5", "i16", "u63", "i64", "i64", "u64"],
    "offset": [0, 3, 8, 61, "#0", "#2"],
    # Not -2^63, which Valkey saturates to the maximum of a signed field.
    "bits": [0, 1, -1, 100, -200, 2**31, 2**63 - 1],
    "glob": ["*", "?", "f*", "*[ab]", "[^a]*", "{t}*", "*\\g", "[a-g]?"],
    "channel": ["a", "fg", "{t}b", "", "\0\xff", "f" * 100],
    "junk": ["x", "", "-1", "0", "1.5", "9" * 20 + "x"],
}
GROUPS = [["{t}a", "{t}b", "t", "{t}" + "long" * 20],
          ["{u}\0", "\xff{u}\r\n", "x" * 300 + "{u}"],
          ["a"], ["a\0"], [""], ["b" * 32], ["b" * 33], ["{}a"]]
EXPIRY = "EX,secs|PX,ms|EXAT,at|PXAT,atms"
# All `key` of a command share a slot. `any` may be of another one.
ON_KEYS = f"""SET key value; SET key value; HSET key field,value+
    SET key value NX|XX? GET? {EXPIRY}|KEEPTTL?; GETEX key {EXPIRY}|PERSIST?
    SET key value NX|XX|IFEQ,value|GET|KEEPTTL|{EXPIRY}+; SETEX key secs value
    SET key token; SET key token|value IFEQ token GET? {EXPIRY}|KEEPTTL?
    DELIFEQ key token|token|value
    PSETEX key ms value; GET|STRLEN|TYPE|GETDEL|PERSIST|INCR|DECR key
    SETNX|GETSET|APPEND key value; INCRBY|DECRBY key int; GET key
    INCRBYFLOAT sum float; SET,sum,float|HSET,sum,F,1|DEL,sum
    EXPIRE,key,secs|PEXPIRE,key,ms NX|XX|GT|LT? XX|GT?
    EXPIREAT,key,at|PEXPIREAT,key,atms NX|XX|GT|LT?
    TTL|PTTL|EXPIRETIME|PEXPIRETIME key; MGET|DEL|UNLINK|EXISTS|TOUCH any+
    MSET any,value+; MSETNX key,value+; GETRANGE|SUBSTR key index index
    SETRANGE key index value; RENAME|RENAMENX key key; MOVE key db
    COPY key key DB,db? REPLACE?; GETBIT key index; SETBIT key index 0|1
    BITCOUNT,key|BITPOS,key,0|BITPOS,key,1 index|index,index?
    BITCOUNT,key|BITPOS,key,0|BITPOS,key,1 index index BIT|BYTE
    BITOP AND|OR|XOR|NOT key key+; BITFIELD_RO key GET,type,offset+
    BITFIELD key OVERFLOW,SAT|OVERFLOW,FAIL|OVERFLOW,WRAP? \
        GET,type,offset|SET,type,offset,bits|INCRBY,type,offset,int+
    HSET|HMSET key field,value+; HSETNX key field value; HDEL|HMGET key field+
    HINCRBY key field int; HINCRBYFLOAT key SUM float; DEL key+
    HGET|HEXISTS|HSTRLEN key field; HGETALL|HKEYS|HVALS|HLEN key
    HRANDFIELD key index|index,WITHVALUES?
    HSCAN key 0 MATCH,glob? COUNT 1000 NOVALUES?; PING|ECHO value; TIME"""
# Ranges of members are defined only if all scores are equal, as in `same`.
# SPOP is random unless it takes none or all.
ON_SETS = """SADD key member+; SADD key member+; SREM|SMISMEMBER key member+
    SISMEMBER key member; SCARD|SMEMBERS key; SMOVE key key member
    SPOP,key,0|SPOP,key,100; SRANDMEMBER key index?; DEL key
    SUNION|SINTER|SDIFF key+; SUNIONSTORE|SINTERSTORE|SDIFFSTORE key key+
    SINTERCARD 2 key key LIMIT,count?; SSCAN key 0 MATCH,glob? COUNT 1000"""
ON_SORTED = """ZADD key score,member+; ZADD key score,member+; DEL key
    ZADD key NX|XX? GT|LT? CH? INCR? score,member+; ZINCRBY key score member
    ZREM|ZMSCORE key member+; ZSCORE key member; ZCARD key
    ZRANK|ZREVRANK key member WITHSCORE?; ZPOPMIN|ZPOPMAX key count?
    ZMPOP 2 key key MIN|MAX COUNT,count?; ZCOUNT key bound bound
    ZRANGE|ZREVRANGE key index index WITHSCORES?
    ZRANGE key index index REV WITHSCORES?; ZREMRANGEBYRANK key index index
    ZRANGE key bound bound BYSCORE REV? LIMIT,skip,count? WITHSCORES?
    ZRANGEBYSCORE|ZREVRANGEBYSCORE key bound bound WITHSCORES? \
        LIMIT,skip,count?
    ZREMRANGEBYSCORE key bound bound; ZRANGESTORE key key index index REV?
    ZRANGESTORE key key bound bound BYSCORE LIMIT,skip,count?
    ZADD same 0,member+; ZLEXCOUNT|ZREMRANGEBYLEX same lex lex
    ZRANGEBYLEX|ZREVRANGEBYLEX same lex lex LIMIT,skip,count?
    ZRANGE same lex lex BYLEX REV?; ZINTERCARD 2 key key LIMIT,count?
    ZUNION|ZINTER 2 key key WEIGHTS,weight,weight? \
        AGGREGATE,MIN|AGGREGATE,MAX? WITHSCORES?
    ZUNIONSTORE|ZINTERSTORE key 2 key key WEIGHTS,weight,weight?
    ZDIFF 2 key key WITHSCORES?; ZDIFFSTORE key 2 key key
    ZRANDMEMBER key index?; ZSCAN key 0 MATCH,glob? COUNT 1000 NOSCORES?"""
# Only scripts have these.
ON_LISTS = """LPUSH|RPUSH key value+; LPUSH|RPUSH key value+; DEL key
    LTRIM|LRANGE key index index; LINDEX key index; LLEN|TYPE key"""
RANDOM = "HRANDFIELD SRANDMEMBER ZRANDMEMBER RANDOMKEY TIME".split()
UNORDERED = "KEYS HKEYS HVALS SMEMBERS SPOP SUNION SINTER SDIFF".split()
IN_MULTI = "SELECT db; UNWATCH; PUBLISH channel value; NONESUCH; PING"
ON_RING = "KEYS glob; DBSIZE; RANDOMKEY; FLUSHDB|FLUSHALL SYNC|ASYNC?"
ON_SESSION = """HELLO 2|3|3|4; RESET; AUTH value; EXEC|DISCARD; SELECT db
    CLIENT GETNAME|SETNAME,name; SCRIPT FLUSH|KILL|EXISTS,value"""
SUBSCRIPTIONS = """SUBSCRIBE|SSUBSCRIBE channel+; PSUBSCRIBE glob+
    UNSUBSCRIBE|SUNSUBSCRIBE channel; PUNSUBSCRIBE glob; PING value?; GET A"""
MESSAGES = """PUBLISH channel value; PUBLISH|SPUBLISH channel value
    PUBSUB NUMSUB|SHARDNUMSUB channel+
    PUBSUB NUMPAT|CHANNELS|CHANNELS,glob|SHARDCHANNELS"""

# In a script, `$x` stands for one of LUA[x].
LUA = {
    "n": "0; 1; -1; 3; 8; 33; 255; 2.5; -3.7; 0.1; 2^31; 5e9; 1e15; '12'",
    "s": r"""''; 'a'; 'hello world'; 'k=1, j=22'; '(a(b))'; 'a\0/"\n\255'""",
    "p": """'%a+'; '(%w)=(%d+)'; '^h.-o'; '%b()'; '%f[%w]%w'; '()a'; ''; '.'
        '(l)%1'; '[^%s,]*$'; '[a-'; '%'; '(a'; '%z'; 'o?'""",
    "v": "$n; $s; nil; true; false; {}; {$v, $v}; {a = $v}; cjson.null",
    "j": r"""'[1,2.5,null,"a"]'; '{"a":{"b":[]}}'; '"\\u00e9\\n"'; '1e3'; '{'
        '[1,]'; ' true '; '12345678901234567890'; '-0'; cjson.encode($v)""",
    "e": """$v; {$v, $v, $v}; {ok = 'a b'}; {err = 'MY fault'}; {err = 'MY'}
        {double = $n}; {map = {a = $v}}; {set = {a = true}}; {KEYS, ARGV}
        {big_number = '12'}; {verbatim_string = {format = 'txt', string = $s}}
        redis.status_reply('fine'); redis.error_reply('MY fault')
        redis.error_reply('MY'); redis.sha1hex($s); tostring($n / 3)
        error('a b'); error({err = 'MY fault'}); unknown; (; redis.call()
        redis.call('nonesuch'); redis.pcall('echo', $v); redis.call('echo', $n)
        (pcall(function() return $e end)); redis.setresp($n)
        type(select(2, pcall(redis.call, 'incr', KEYS[1])))
        type(select(2, pcall(error, $v))); {xpcall(error, type)}
        cjson.encode($v); cjson.decode($j); cjson.encode(cjson.decode($j))
        {bit.band($n, $n), bit.bor($n, $n, $n), bit.bxor($n, $n)}
        {bit.lshift($n, $n), bit.rshift($n, $n), bit.arshift($n, $n)}
        {bit.rol($n, $n), bit.ror($n, $n), bit.bswap($n)}
        {bit.tobit($n), bit.bnot($n), bit.tohex($n)}; bit.tohex($n, $n % 9 - 4)
        {string.find($s, $p)}; {($s):find($p, -3, true)}; {($s):match($p)}
        {($s):gsub($p, '<%0>')}; {($s):gsub($p, string.upper, 2)}
        {($s):gmatch($p)()}; ($s):rep($n % 4); {unpack({$v, $v}, 1, 2)}
        ('%d %5.2f %q'):format($n, $n, $s); table.concat({$n, $s}, $s)
        {math.floor($n), math.max($n, $n), tonumber($s)}""",
}

Reply = collections.namedtuple("Reply", "kind value")


class Near:
    """A time, which equals those that a slow machine may show instead."""

    def __init__(self, value, slack):
        self.value, self.slack = int(value), slack

    def __eq__(self, other):
        return (isinstance(other, Near)
                and abs(self.value - other.value) <= self.slack)


class Connection:
    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), 60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.file = self.socket.makefile("rb")

    def send(self, commands):
        self.socket.sendall("".join(
            f"*{len(words)}\r\n"
            + "".join(f"${len(it)}\r\n{it}\r\n" for it in words)
            for words in commands).encode("latin1"))

    def read(self):
        line = self.file.readline().decode("latin1")
        if not line:
            raise ConnectionError("the server has closed the connection")
        kind, value = line[0], line[1:-2]
        if kind in "$*" and value == "-1":
            return Reply(kind + value, "")
        if kind in "$=":
            value = self.file.read(int(value) + 2)[:-2].decode("latin1")
        elif kind in "*~>%":
            count = int(value) * (2 if kind == "%" else 1)
            value = [self.read() for _ in range(count)]
        return Reply(kind, value)

    def call(self, *words):
        self.send([words])
        return self.read()

    def scan(self, options, cursor="0"):
        names = set()
        while True:
            (_, cursor), found = self.call("SCAN", cursor, *options).value
            names.update(found.value)
            if cursor == "0":
                return Reply("*", sorted(names))

    def messages(self):
        """Reads up to the message END. Patterns match in any order."""
        found = [self.read()]
        while found[-1].value[-1].value != "END":
            found.append(self.read())
        runs = itertools.groupby(found, lambda it: it.value[-2:])
        return Reply("*", [it for _, run in runs for it in sorted(run)])


def wrapped(reply):
    """Valkey's cast of a Lua number from 2^63 on depends on the processor."""
    if isinstance(reply.value, list):
        return Reply(reply.kind, list(map(wrapped, reply.value)))
    return Reply(":", str(-2**63)) if reply == (":", str(2**63 - 1)) else reply


def normal(words, reply, queued=()):
    """The part of a reply that is not unordered, random or up to the clock."""
    name, (kind, value) = "".join(words[:1]).upper(), reply
    if kind == "-":
        return kind, value.split(" ")[0]
    if name.startswith("EVAL"):
        return normal(words[3 + (words[2:3] == ["1"]):], wrapped(reply))
    if name.endswith(("TTL", "EXPIRETIME")) and kind == ":" and int(value) > 0:
        return Near(value, 600_000 if name[0] == "P" else 600)
    if not isinstance(value, list):
        return kind if name in RANDOM and kind == "$" else reply
    if name == "EXEC" and len(queued) == len(value):
        return kind, list(map(normal, queued, value))
    if name in RANDOM:
        return kind, [normal(words, it) for it in value]
    if name == "HELLO":
        return kind, value[::2], value[5]
    if name in ("HSCAN", "SSCAN", "ZSCAN"):
        is_single = {"NOVALUES", "NOSCORES"} & set(words) or name == "SSCAN"
        like = "HKEYS" if is_single else "HGETALL"
        if name == "ZSCAN" and not is_single:
            # Valkey prints the scores of a large set with 17 digits here.
            members, scores = value[1].value[::2], value[1].value[1::2]
            numbers = [float(it.value) for it in scores]
            return kind, value[0], sorted(zip(members, numbers))
        return kind, value[0], normal([like], value[1])
    if name == "HGETALL":
        return kind, sorted(itertools.zip_longest(value[::2], value[1::2]))
    if name in UNORDERED or (
            name == "PUBSUB" and words[1].endswith("CHANNELS")):
        return kind, sorted(value)
    return kind, [normal([], it) for it in value]


def entries(text):
    return [it.strip() for it in re.split("[;\n]", text)]


class Run:
    """One seed, with three clients of each server."""

    def __init__(self, ports, seed):
        self.seed, self.random = seed, random.Random(seed)
        self.pick = self.random.choice
        self.clients = [[Connection(it) for it in ports] for _ in range(3)]
        self.log, self.queued = [], [[], [], []]
        self.group = self.reach = GROUPS[0]
        self.on_keys = ON_KEYS
        # Every fourth seed stays in a database that lies in one slot.
        self.is_one_slot = seed % 4 == 3
        # Far off and far apart, so GT and LT do not depend on the clock.
        self.lifetimes = self.random.sample(range(10**5, 10**9, 10**4), 5000)

    def words(self, name):
        if name in ("secs", "ms"):
            return [self.lifetimes.pop() * (1000 if name == "ms" else 1)]
        if name in ("at", "atms"):
            unit = 1000 if name == "atms" else 1
            return [1] + [it * 10**10 * unit for it in (1, 2, 3)]
        tag = "{t}" if self.group is GROUPS[0] else "{u}"
        keys = {"key": self.group, "any": self.reach,
                "sum": [tag + "sum"], "same": [tag + "same"]}
        if self.is_one_slot:
            keys.update(key=self.reach, db=[16, 16, 32])
        return keys.get(name) or WORDS.get(name, [name])

    def command(self, templates, mistakes=0.1):
        names = []
        for part in self.pick(entries(templates)).split():
            counts = {"?": [0, 1], "+": [1, 2, 3]}.get(part[-1], [1])
            for _ in range(self.pick(counts)):
                names += self.pick(part.rstrip("?+").split("|")).split(",")
        if {"sum", "same"} & set(names) and self.group not in GROUPS[:2]:
            return self.command(templates, mistakes)
        if self.random.random() < mistakes and names[0] != "SPOP":
            at = self.random.randint(1, len(names))
            if names[1:3].count("2"):
                names.append("junk")
            elif at == len(names):
                names.append("key")
            elif (names[at] in ("key", "any", "sum", "SUM", "same")
                  or names[at] in ("skip", self.is_one_slot and "db")
                  or self.pick([False, False, True])):
                del names[at:]
            else:
                names[at] = "junk"
        return [self.pick([names[0], names[0].lower()])] + [
            str(self.pick(self.words(it))) for it in names[1:]]

    def lua(self, text):
        return re.sub(r"\$([a-z])", lambda it: self.lua(
            self.pick(entries(LUA[it[1]]))), text)

    def script(self):
        """The source and the arguments of a script on one slot."""
        reach, self.reach = self.reach, self.group
        body, words = self.pick([
            ("redis.call(unpack(ARGV))", self.command(self.on_keys)),
            ("redis.pcall(unpack(ARGV))", self.command(self.on_keys)),
            ("redis.pcall(unpack(ARGV))", self.command(ON_LISTS)),
            ("$e", []), ("$e", ["word", "\0\xff"])])
        self.reach = reach
        start = self.pick(["", "", "", "redis.setresp(3) ",
                           "" if self.is_one_slot else
                           "redis.call('select', 1) ",
                           "redis.pcall('append', KEYS[1], 1) "])
        return [self.lua(f"{start}return {body}"), "1",
                self.pick(self.group), *words]

    def some(self, most, others):
        """Commands on keys, scripts, and a few of the templates `others`."""
        return [self.command(others) if dice < 1
                else [self.pick(["EVAL"] * 4 + ["EVAL_RO"]), *self.script()]
                if dice < 6 else self.command(self.on_keys)
                for dice in self.random.choices(
                    range(20), k=self.random.randint(0, most))]

    def fail(self, why):
        sys.exit("\n".join([f"seed {self.seed}, after:", *(
            f"  client {who}: {it!a}" for who, it in self.log[-40:]), why]))

    def check(self, who, words, read):
        self.log.append((who, words))
        valkey, chordite = map(read, self.clients[who])
        queued = self.queued[who]
        if normal(words, valkey, queued) != normal(words, chordite, queued):
            self.fail(f"Valkey:   {valkey!a}\nChordite: {chordite!a}")
        if valkey == ("+", "QUEUED"):
            queued.append(words)
        elif words[0] == "MULTI":
            queued.clear()

    def send(self, who, *commands):
        if self.is_one_slot:
            # RESET returns to database 0.
            commands = [it for words in commands for it in (
                [words, ["SELECT", "16"]] if words[0].upper() == "RESET"
                else [words])]
        while commands:
            size = self.pick([1, 3, 10, 50])
            batch, commands = commands[:size], commands[size:]
            for connection in self.clients[who]:
                connection.send(batch)
            for words in batch:
                is_many = words[0].upper().endswith("SUBSCRIBE")
                for _ in range(max(1, is_many * (len(words) - 1))):
                    self.check(who, words, Connection.read)

    def plain(self, who):
        self.send(who, *self.some(60, f"{IN_MULTI};{ON_RING};{ON_SESSION}"))

    def transaction(self, who, others=f"{IN_MULTI};{ON_RING}"):
        self.send(who, ["MULTI"], *self.some(8, others),
                  [self.pick(["EXEC"] * 8 + ["DISCARD", "RESET"])])

    def watch(self, who):
        self.reach = self.group
        self.send(who, self.command("WATCH key+"))
        self.send(self.pick([0, 1]), *self.some(3, f"{IN_MULTI};FLUSHDB"))
        self.transaction(who, f"{IN_MULTI};MULTI;WATCH key")

    def load(self, who):
        source, *rest = self.script()
        name = hashlib.sha1(source.encode()).hexdigest()
        self.send(who, ["SCRIPT", "FLUSH"], *self.random.sample([
            ["SCRIPT", "LOAD", source], ["SCRIPT", "EXISTS", name],
            ["EVALSHA", name, *rest], ["EVALSHA_RO", name.upper(), *rest],
            ["EVAL", source, self.pick(["-1", "x", "9"])]], 5))

    def publish(self, who):
        self.send(2, self.command("HELLO 2|3", 0), ["SSUBSCRIBE", "END"],
                  *(self.command(SUBSCRIPTIONS, 0) for _ in range(6)))
        self.send(who, *(self.command(MESSAGES) for _ in range(8)),
                  ["SPUBLISH", "END", "END"])
        self.check(2, ["(messages)"], Connection.messages)
        self.send(2, ["RESET"],
                  self.command("UNSUBSCRIBE|PUNSUBSCRIBE|SUNSUBSCRIBE", 0))

    def contents(self, who):
        words = self.command(
            "SCAN MATCH,glob? COUNT,1000? "
            "TYPE,STRING|TYPE,HASH|TYPE,SET|TYPE,ZSET|TYPE,LIST?", 0)
        self.check(who, words, lambda it: it.scan(words[1:]))
        self.send(who, *([name, key] for key in self.reach
                         for name in ("GET", "HGETALL", "SMEMBERS",
                                      "PEXPIRETIME")))
        self.send(who, *(["ZRANGE", key, "0", "-1", "WITHSCORES"]
                         for key in self.reach))
        if self.is_one_slot:
            self.send(who, ["EVAL", "return redis.call(unpack(ARGV))", "0",
                            *self.command("KEYS,glob|DBSIZE", 0)])

    def play(self):
        self.send(0, ["FLUSHALL"], ["SCRIPT", "FLUSH"], ["HELLO", "3"])
        for who in range(3 * self.is_one_slot):
            self.send(who, ["SELECT", "16"])
        scenes = [self.plain, self.transaction, self.watch] * 4 + [
            self.load, self.publish, self.contents]
        for scene in self.random.choices(scenes, k=120):
            self.group = self.pick(GROUPS + GROUPS[:2] * 4)
            self.reach = sum(GROUPS, [])
            self.on_keys = self.pick([ON_KEYS, ON_KEYS, ON_SETS, ON_SORTED])
            scene(self.pick([0, 1]))


def main(valkey, chordite, seeds):
    listed = Connection(chordite).call("COMMAND", "LIST").value
    unsent = {it.value for it in listed}.difference(INCOMPARABLE)
    for seed in range(seeds):
        run = Run([valkey, chordite], seed)
        try:
            run.play()
        except (OSError, ValueError) as error:
            run.fail(repr(error))
        unsent -= {words[0].lower() for _, words in run.log}
    if unsent:
        sys.exit(f"no seed has generated {sorted(unsent)}")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
