//! Reads the keys of one database of a source. It asks for their types and sizes first, so that only
//! a few megabytes are on their way at a time, and no value that is too long.

use std::collections::BTreeSet;

use redis::{Cmd, Connection, FromRedisValue, RedisResult, Value, cmd};
use redis_commands::packed::{Pair, Type};

use super::source::{Database, Server};
use crate::failure::Failure;
use crate::recover::backup::wall_ms;

/// The type, the bytes and the expiry of a value, or the reason why it is skipped.
pub(super) type Found = Result<(Type, Vec<u8>, u64), String>;

type Sink<'a> = dyn FnMut(&[u8], Found) -> Result<(), Failure> + 'a;

struct Reader<'a> {
    server: &'a Server,
    database: &'a Database,
    connection: Connection,
    value_max: usize,
    /// Whether the source tells times of expiry, by a clock that agrees with ours.
    tells_times: bool,
}

/// A key with its length in bytes or members.
struct Listed {
    name: Vec<u8>,
    of: Type,
    len: usize,
}

pub(super) fn read(
    server: &Server,
    database: &Database,
    value_max: usize,
    sink: &mut Sink<'_>,
) -> Result<(), Failure> {
    let mut reader = Reader {
        server,
        database,
        connection: server.connect()?,
        value_max,
        tells_times: false,
    };
    if database.number != 0 {
        reader.query::<()>(cmd("SELECT").arg(database.number))?;
    }
    let time = cmd("TIME").query::<(u64, u64)>(&mut reader.connection);
    reader.tells_times = time.is_ok_and(|(seconds, _)| seconds.abs_diff(wall_ms() / 1000) <= 1)
        && cmd("PEXPIRETIME")
            .arg("")
            .query::<i64>(&mut reader.connection)
            .is_ok();
    let mut cursor = 0_u64;
    loop {
        let names;
        (cursor, names) = reader.query(cmd("SCAN").arg(cursor).arg("COUNT").arg(NAMES_AT_ONCE))?;
        let listed = reader.measure(names, sink)?;
        let mut rest = &listed[..];
        while !rest.is_empty() {
            let mut bytes = 0;
            let fits = |it: &&Listed| {
                bytes += it.weight();
                bytes <= BYTES_AT_ONCE
            };
            let (some, later) = rest.split_at(rest.iter().take_while(fits).count().max(1));
            reader.fetch(some, sink)?;
            rest = later;
        }
        if cursor == 0 {
            return Ok(());
        }
    }
}

impl Reader<'_> {
    /// The keys that may fit. The sink gets the reasons for the others.
    fn measure(
        &mut self,
        names: Vec<Vec<u8>>,
        sink: &mut Sink<'_>,
    ) -> Result<Vec<Listed>, Failure> {
        self.send(names.iter().map(|name| on("TYPE", name)))?;
        let mut listed = Vec::new();
        for name in names {
            let kind = self.receive::<String>()?;
            match kind.as_deref().map(|it| (it, Type::named(it.as_bytes()))) {
                Ok(("none", _)) => {}
                Ok((_, Some(of))) if of != Type::List => listed.push(Listed { name, of, len: 0 }),
                Ok((kind, _)) => sink(
                    &name,
                    Err(format!("a ring has no type {}", kind.escape_debug())),
                )?,
                Err(why) => sink(&name, Err(why.clone()))?,
            }
        }
        self.send(listed.iter().map(|it| on(it.commands()[0], &it.name)))?;
        let mut fitting = Vec::new();
        for key in listed {
            match self
                .receive::<usize>()?
                .and_then(|len| self.check(len).map(|()| len))
            {
                Ok(len) => fitting.push(Listed { len, ..key }),
                Err(why) => sink(&key.name, Err(why))?,
            }
        }
        Ok(fitting)
    }

    fn fetch(&mut self, keys: &[Listed], sink: &mut Sink<'_>) -> Result<(), Failure> {
        let lifetime = if self.tells_times {
            "PEXPIRETIME"
        } else {
            "PTTL"
        };
        let asked_ms = if self.tells_times { 0 } else { wall_ms() };
        let wholes = keys
            .iter()
            .map(|it| (!it.is_large()).then(|| it.read_whole()));
        self.send(
            wholes
                .zip(keys)
                .flat_map(|(read, key)| read.into_iter().chain([on(lifetime, &key.name)])),
        )?;
        let mut later = Vec::new();
        for key in keys {
            let value = if key.is_large() {
                Ok(None)
            } else {
                self.receive_whole(key)?
            };
            // A key that is gone has −2, and one without a lifetime −1.
            let expiry_ms = match self.receive::<i64>()? {
                Ok(-2) => continue,
                ms => ms.map(|ms| u64::try_from(ms).map_or(0, |ms| asked_ms + ms)),
            };
            match value.and_then(|value| Ok((value, expiry_ms?))) {
                Ok((None, expiry_ms)) if key.is_large() => later.push((key, expiry_ms)),
                Ok((None, _)) => {}
                Ok((Some(_), expiry_ms)) if self.may_have_field_expiries(key) => {
                    later.push((key, expiry_ms));
                }
                Ok((Some(value), expiry_ms)) => sink(&key.name, Ok((key.of, value, expiry_ms)))?,
                Err(why) => sink(&key.name, Err(why))?,
            }
        }
        for (key, expiry_ms) in later {
            if let Some(found) = self.scan(key)?.transpose() {
                sink(&key.name, found.map(|value| (key.of, value, expiry_ms)))?;
            }
        }
        Ok(())
    }

    /// The value; `None` if it is gone.
    fn receive_whole(&mut self, key: &Listed) -> Result<Result<Option<Vec<u8>>, String>, Failure> {
        let value = match key.of {
            Type::String => self.receive::<Option<Vec<u8>>>()?,
            of => self.receive::<Vec<Vec<u8>>>()?.and_then(|words| {
                let mut value = of.sign().to_vec();
                pairs(of, &words).try_for_each(|pair| append(of, &mut value, pair))?;
                Ok((!words.is_empty()).then_some(value))
            }),
        };
        Ok(value.and_then(|it| self.check(it.as_ref().map_or(0, Vec::len)).map(|()| it)))
    }

    /// Reads a collection in steps, which do not stall the source.
    fn scan(&mut self, key: &Listed) -> Result<Result<Option<Vec<u8>>, String>, Failure> {
        let (mut value, mut seen, mut cursor) = (key.of.sign().to_vec(), BTreeSet::new(), 0_u64);
        loop {
            self.send([on(key.commands()[2], &key.name)
                .arg(cursor)
                .arg("COUNT")
                .arg(MEMBERS_AT_ONCE)
                .clone()])?;
            let words: Vec<Vec<u8>>;
            (cursor, words) = match self.receive()? {
                Ok(step) => step,
                Err(why) => return Ok(Err(why)),
            };
            if self.may_have_field_expiries(key) && !words.is_empty() {
                let fields = Vec::from_iter(words.iter().step_by(2));
                let lifetimes: Vec<i64> = self.query(
                    on("HPTTL", &key.name)
                        .arg("FIELDS")
                        .arg(fields.len())
                        .arg(fields),
                )?;
                if lifetimes.iter().any(|it| *it >= 0) {
                    return Ok(Err("its fields have lifetimes of their own".into()));
                }
            }
            // A scan may return a member twice. Digests take less memory than the members.
            let mut new = pairs(key.of, &words).filter(|it| seen.insert(digest(it[0])));
            let added = new.try_for_each(|pair| append(key.of, &mut value, pair));
            if let Err(why) = added.and_then(|()| self.check(value.len())) {
                return Ok(Err(why));
            }
            if cursor == 0 {
                return Ok(Ok((!seen.is_empty()).then_some(value)));
            }
        }
    }

    fn may_have_field_expiries(&self, key: &Listed) -> bool {
        key.of == Type::Hash && self.database.has_field_expiries
    }

    fn check(&self, bytes: usize) -> Result<(), String> {
        if bytes <= self.value_max {
            return Ok(());
        }
        Err(format!(
            "it has more than the ring's value_max of {} bytes",
            self.value_max
        ))
    }

    fn query<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T, Failure> {
        command
            .query(&mut self.connection)
            .map_err(|error| self.server.failed(&error))
    }

    fn send(&mut self, commands: impl IntoIterator<Item = Cmd>) -> Result<(), Failure> {
        let mut bytes = Vec::new();
        for command in commands {
            command.write_packed_command(&mut bytes);
        }
        self.connection
            .send_packed_command(&bytes)
            .map_err(|error| self.server.failed(&error))
    }

    /// The inner error concerns one key, as when it has changed its type or moved to another node.
    fn receive<T: FromRedisValue>(&mut self) -> Result<Result<T, String>, Failure> {
        let reply = self
            .connection
            .recv_response()
            .map_err(|error| self.server.failed(&error))?;
        let found: RedisResult<T> =
            Value::extract_error(reply).and_then(redis::from_owned_redis_value);
        Ok(found.map_err(|error| match error.code() {
            Some(code) => format!("the source answers {code}; import again"),
            None => "the source's answer has an unknown form".into(),
        }))
    }
}

impl Listed {
    /// The commands for its length, for all of it, and for a part.
    const fn commands(&self) -> [&'static str; 3] {
        match self.of {
            Type::Hash => ["HLEN", "HGETALL", "HSCAN"],
            Type::Set => ["SCARD", "SMEMBERS", "SSCAN"],
            Type::SortedSet => ["ZCARD", "ZRANGE", "ZSCAN"],
            _ => ["STRLEN", "GET", ""],
        }
    }

    fn read_whole(&self) -> Cmd {
        let mut read = on(self.commands()[1], &self.name);
        if self.of == Type::SortedSet {
            read.arg(&["0", "-1", "WITHSCORES"]);
        }
        read
    }

    fn is_large(&self) -> bool {
        self.of != Type::String && self.len > MEMBERS_AT_ONCE
    }

    /// About the bytes of its reply.
    fn weight(&self) -> usize {
        if self.of == Type::String {
            self.len
        } else {
            self.len.min(MEMBERS_AT_ONCE) * MEMBER_BYTES
        }
    }
}

fn on(command: &str, name: &[u8]) -> Cmd {
    let mut command = cmd(command);
    command.arg(name);
    command
}

fn pairs(of: Type, words: &[Vec<u8>]) -> impl Iterator<Item = Pair<'_>> {
    let chunks = words.chunks(if of == Type::Set { 1 } else { 2 });
    chunks.map(|it| [&it[0][..], it.get(1).map_or(&[][..], Vec::as_slice)])
}

fn append(of: Type, out: &mut Vec<u8>, [member, value]: Pair<'_>) -> Result<(), String> {
    if of == Type::SortedSet {
        let score = str::from_utf8(value)
            .ok()
            .and_then(|it| it.parse::<f64>().ok());
        of.append(
            out,
            [member, &score.ok_or("a score is no number")?.to_le_bytes()],
        );
    } else {
        of.append(out, [member, value]);
    }
    Ok(())
}

fn digest(member: &[u8]) -> [u8; 12] {
    *proto::id::Id::digest(&[member])
        .as_bytes()
        .first_chunk()
        .expect("a digest has 32 bytes")
}

const NAMES_AT_ONCE: usize = 1_000;
const BYTES_AT_ONCE: usize = 4 << 20;
const MEMBERS_AT_ONCE: usize = 128;
/// A guess: the source does not tell the length of members.
const MEMBER_BYTES: usize = 1_024;
