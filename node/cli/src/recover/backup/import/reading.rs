//! Reads the keys of one database of a source. It asks for their types and sizes first, so that only
//! a few megabytes are on their way at a time. The size of a collection is an estimate, so the
//! connection drops a reply that is too long after all.

use std::collections::BTreeSet;

use redis::{Cmd, FromRedisValue, cmd};
use redis_commands::packed::{Pair, Type};

use super::connection::{Connection, Refusal};
use super::info::Database;
use super::source::Server;
use crate::failure::Failure;
use crate::recover::backup::wall_ms;

/// The type, the bytes and the expiry of a value, or the reason why it is skipped.
pub(super) type Found = Result<(Type, Vec<u8>, u64), String>;

type Sink<'a> = dyn FnMut(&[u8], Found) -> Result<(), Failure> + 'a;

struct Reader<'a> {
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
    /// About the bytes of its value.
    bytes: usize,
}

/// Returns the number of names that the source has listed.
pub(super) fn read(
    server: &Server,
    database: &Database,
    value_max: usize,
    sink: &mut Sink<'_>,
) -> Result<u64, Failure> {
    let mut reader = Reader {
        database,
        connection: server.connect()?,
        value_max,
        tells_times: false,
    };
    if database.number != 0 {
        reader
            .connection
            .query::<()>(cmd("SELECT").arg(database.number))?;
    }
    let time = reader.connection.ask::<(u64, u64)>(&cmd("TIME"))?;
    reader.tells_times = time.is_ok_and(|(seconds, _)| seconds.abs_diff(wall_ms() / 1000) <= 1)
        && reader
            .connection
            .ask::<i64>(&on("PEXPIRETIME", b""))?
            .is_ok();
    let (mut cursor, mut count) = (0, 0);
    loop {
        let names;
        (cursor, names) = reader.list(cursor)?;
        count += names.len() as u64;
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
            return Ok(count);
        }
    }
}

impl Reader<'_> {
    /// The next cursor, and some names. It asks for fewer if they are long.
    fn list(&mut self, cursor: u64) -> Result<(u64, Vec<Vec<u8>>), Failure> {
        let mut count = NAMES_AT_ONCE;
        loop {
            match self
                .connection
                .ask(cmd("SCAN").arg(cursor).arg("COUNT").arg(count))?
            {
                Err(Refusal::TooLong) if count > 1 => count /= 10,
                page => return page.map_err(|refusal| self.connection.refused(&refusal)),
            }
        }
    }

    /// The keys that may fit. The sink gets the reasons for the others.
    fn measure(
        &mut self,
        names: Vec<Vec<u8>>,
        sink: &mut Sink<'_>,
    ) -> Result<Vec<Listed>, Failure> {
        self.connection
            .send(names.iter().map(|name| on("TYPE", name)))?;
        let mut listed = Vec::new();
        for name in names {
            let kind = self.receive::<String>()?;
            match kind.as_deref().map(|it| (it, Type::named(it.as_bytes()))) {
                Ok(("none", _)) => {}
                Ok((_, Some(of))) if of != Type::List => listed.push(Listed {
                    name,
                    of,
                    len: 0,
                    bytes: 0,
                }),
                Ok((kind, _)) => sink(
                    &name,
                    Err(format!("a ring has no type {}", kind.escape_debug())),
                )?,
                Err(why) => sink(&name, Err(why.clone()))?,
            }
        }
        self.connection
            .send(listed.iter().flat_map(Listed::measures))?;
        let mut fitting = Vec::new();
        for key in listed {
            let len = self.receive::<usize>()?;
            let bytes = match key.of {
                Type::String => len.clone(),
                _ => self.receive()?,
            };
            match len.and_then(|len| self.check(len).map(|()| len)) {
                Ok(len) => {
                    let bytes = bytes.unwrap_or(len * MEMBER_BYTES);
                    fitting.push(Listed { len, bytes, ..key });
                }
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
        self.connection.send(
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
            self.connection.send([on(key.commands()[2], &key.name)
                .arg(cursor)
                .arg("COUNT")
                .arg(key.page_len())
                .clone()])?;
            let words: Vec<Vec<u8>>;
            (cursor, words) = match self.receive()? {
                Ok(step) => step,
                Err(why) => return Ok(Err(why)),
            };
            if self.may_have_field_expiries(key) && !words.is_empty() {
                let fields = Vec::from_iter(words.iter().step_by(2));
                let lifetimes: Vec<i64> = self.connection.query(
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
            Ok(())
        } else {
            Err(self.explain(&Refusal::TooLong))
        }
    }

    /// The inner error concerns one key, as when it has changed its type or moved to another node.
    fn receive<T: FromRedisValue>(&mut self) -> Result<Result<T, String>, Failure> {
        // A score takes more bytes as a text than in a ring.
        let reply = self.connection.receive(2 * self.value_max + MEMBER_BYTES)?;
        Ok(reply.map_err(|refusal| self.explain(&refusal)))
    }

    fn explain(&self, refusal: &Refusal) -> String {
        match refusal {
            Refusal::TooLong => format!(
                "it has more than the ring's value_max of {} bytes",
                self.value_max
            ),
            Refusal::Error(why) => format!(
                "the source answers \"{:.120}\"; mend that, and import again",
                why.escape_debug().to_string()
            ),
            Refusal::Form => "the source's answer has an unknown form".into(),
        }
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

    /// The commands for its length and, for a collection, its bytes.
    fn measures(&self) -> impl Iterator<Item = Cmd> {
        let usage =
            (self.of != Type::String).then(|| on("MEMORY", b"USAGE").arg(&self.name[..]).clone());
        [on(self.commands()[0], &self.name)]
            .into_iter()
            .chain(usage)
    }

    fn read_whole(&self) -> Cmd {
        let mut read = on(self.commands()[1], &self.name);
        if self.of == Type::SortedSet {
            read.arg(&["0", "-1", "WITHSCORES"]);
        }
        read
    }

    fn is_large(&self) -> bool {
        self.of != Type::String && self.len > self.page_len()
    }

    /// The number of its members to ask for at a time.
    fn page_len(&self) -> usize {
        (BYTES_AT_ONCE * self.len / self.bytes.max(1)).clamp(1, MEMBERS_AT_ONCE)
    }

    /// About the bytes of its reply in a pipeline.
    fn weight(&self) -> usize {
        if self.is_large() { 0 } else { self.bytes }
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
/// The guess for a source that refuses `MEMORY USAGE`.
const MEMBER_BYTES: usize = 1_024;
