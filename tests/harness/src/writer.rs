//! A client that works while its node is killed: it writes, deletes and reads its own keys over one
//! native link, with many requests in flight. Afterwards it reads the keys back and checks them
//! with a [`acknowledged`](crate::acknowledged).
//!
//! At most two writes of a key are in flight. No write of a key is sent while a read of it is in
//! flight.

use std::collections::BTreeMap;
use std::mem;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use proto::id::{Id, IdArc};
use proto::key::Key;
use proto::message::{self, FailureCode, Message, Request, RequestId};
use proto::version::Version;

use crate::acknowledged::{Entry, Seen, Write};
use crate::deadline;
use crate::native::Native;
use crate::payload;
use crate::random::Dice;

/// The mix of requests of a writer.
#[derive(Clone, Copy, Debug)]
pub struct Mix {
    /// Number of keys.
    pub keys: usize,
    /// Reads, in per cent.
    pub gets: u64,
    /// Deletes, in per cent; the rest are puts.
    pub deletes: u64,
    /// Largest value in bytes.
    pub value_bytes_max: usize,
    /// Requests in flight.
    pub depth: usize,
}

/// Keys whose answers prove nothing for a while: their owner is dead, and the node that stands in
/// for it answers from a log of its own.
#[derive(Debug, Default)]
pub struct Doubt {
    arcs: Mutex<Vec<IdArc>>,
}

impl Doubt {
    /// Doubts the answers for keys in `arcs`, and no others, from now on.
    pub fn set(&self, arcs: Vec<IdArc>) {
        *self.arcs.lock().unwrap_or_else(PoisonError::into_inner) = arcs;
    }

    fn covers(&self, position: &Id) -> bool {
        let arcs = self.arcs.lock().unwrap_or_else(PoisonError::into_inner);
        arcs.iter().any(|arc| arc.contains(position))
    }
}

/// Sets the flag that stops all writers when it is dropped, also by a panic.
#[derive(Debug)]
pub struct OverOnDrop<'a>(pub &'a AtomicBool);

impl Drop for OverOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Lets every writer work over its own link until `acknowledged` more writes are acknowledged. Then
/// calls `blow`, waits until all writers have stopped, and returns the result of `blow`. Panics
/// when there were too few writes within two minutes.
pub fn under_load<T>(
    writers: &mut [Writer],
    clients: Vec<Native>,
    acknowledged: u64,
    blow: impl FnOnce() -> T,
) -> T {
    under_paced_load(writers, clients, acknowledged, |_| blow())
}

/// Like [`under_load`], but `blow` can set a pause that each writer makes after each answer.
pub fn under_paced_load<T>(
    writers: &mut [Writer],
    clients: Vec<Native>,
    acknowledged: u64,
    blow: impl FnOnce(&OnceLock<Duration>) -> T,
) -> T {
    let (progress, is_over) = (&AtomicU64::new(0), &AtomicBool::new(false));
    let pause = &OnceLock::new();
    let goes_on = move |_: &Tally| {
        if let Some(&pause) = pause.get() {
            deadline::pass(pause);
        }
        !is_over.load(Ordering::Relaxed)
    };
    thread::scope(|scope| {
        let _over = OverOnDrop(is_over);
        for (writer, mut client) in writers.iter_mut().zip(clients) {
            scope.spawn(move || writer.work(&mut client, progress, goes_on));
        }
        let reached = || (progress.load(Ordering::Relaxed) >= acknowledged).then_some(());
        let found = deadline::within(LOAD_LIMIT, reached);
        let blown = blow(pause);
        let done = progress.load(Ordering::Relaxed);
        assert!(
            found.is_some(),
            "{done} of {acknowledged} writes in {LOAD_LIMIT:?}"
        );
        blown
    })
}

/// A writer for each of `nodes` nodes of a ring.
#[must_use]
pub fn of_ring(nodes: usize, seed: u64, doubt: &Arc<Doubt>) -> Vec<Writer> {
    let mix = Mix {
        keys: 300,
        gets: 10,
        deletes: 10,
        value_bytes_max: 2000,
        depth: 16,
    };
    (0..nodes)
        .map(|at| Writer::in_ring(&format!("r{at}"), mix, seed + at as u64, doubt))
        .collect()
}

/// Counts of the answers.
#[derive(Clone, Default, Debug)]
pub struct Tally {
    /// Writes that succeeded, without deletes that found no value.
    pub acknowledged: u64,
    pub reads: u64,
    /// Writes that succeeded, and that fewer hosts have than the ring asks for.
    pub thin: u64,
    /// Writes with an unknown outcome.
    pub unknown: u64,
    /// Refused requests, by failure code and reason.
    pub refused: BTreeMap<(String, String), u64>,
}

#[derive(Debug)]
pub struct Writer {
    name: String,
    mix: Mix,
    dice: Dice,
    entries: Vec<State>,
    /// The indices of the entries in use.
    active: Vec<usize>,
    doubt: Option<Arc<Doubt>>,
    has_excuses: bool,
    waiting: BTreeMap<u64, Asked>,
    pub tally: Tally,
    /// The errors that were found, each with its key.
    pub complaints: Vec<String>,
}

#[derive(Debug)]
struct State {
    key: Key,
    position: Id,
    entry: Entry,
    writes: u8,
    is_read: bool,
    /// A write of this key may still reach some owner. The key is only read from now on.
    is_retired: bool,
    /// Too few hosts have the last write. While one of them is away, the others may answer with
    /// what was there before.
    is_thin: bool,
}

impl State {
    fn new(writer: &str, number: usize, is_in_ring: bool) -> Self {
        let key = payload::key(writer, number as u64);
        Self {
            key,
            position: key.position(),
            entry: if is_in_ring {
                Entry::in_ring()
            } else {
                Entry::new()
            },
            writes: 0,
            is_read: false,
            is_retired: false,
            is_thin: false,
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Asked {
    Write {
        at: usize,
        write: Write,
    },
    /// `is_sure` tells whether enough hosts had the last write when the read was sent.
    Read {
        at: usize,
        floor: Write,
        is_sure: bool,
    },
}

/// An answer, copied out of the receive buffer.
enum Answer {
    /// With the number of hosts that have the write.
    Stored(Version, u8),
    Value(Seen, Version),
    Absent,
    Failed(FailureCode, String),
}

impl Writer {
    /// A writer. `name` decides its keys and `seed` its choices.
    #[must_use]
    pub fn new(name: &str, mix: Mix, seed: u64) -> Self {
        Self {
            name: name.to_owned(),
            mix,
            dice: Dice::new(seed),
            entries: entries(name, mix, false),
            active: (0..mix.keys).collect(),
            doubt: None,
            has_excuses: true,
            waiting: BTreeMap::new(),
            tally: Tally::default(),
            complaints: Vec::new(),
        }
    }

    /// A writer in a ring. There, a write with an unknown outcome may still reach an owner later,
    /// so the writer replaces its key by a new one. `doubt` tells which answers prove nothing.
    #[must_use]
    pub(crate) fn in_ring(name: &str, mix: Mix, seed: u64, doubt: &Arc<Doubt>) -> Self {
        Self {
            entries: entries(name, mix, true),
            doubt: Some(Arc::clone(doubt)),
            ..Self::new(name, mix, seed)
        }
    }

    /// For a linearizable ring: neither a doubt nor a write on few hosts excuses a wrong answer.
    pub const fn judge_all_answers(&mut self) {
        self.has_excuses = false;
    }

    /// All keys, each with the last write that must be visible.
    pub fn keys(&self) -> impl Iterator<Item = (Key, Write)> {
        self.entries
            .iter()
            .map(|state| (state.key, state.entry.settled()))
    }

    /// Sends requests until the link ends or `goes_on` returns false, and then waits for the open
    /// answers. Also adds the acknowledged writes to `progress`. The error tells why the link
    /// ended.
    pub fn work(
        &mut self,
        client: &mut Native,
        progress: &AtomicU64,
        mut goes_on: impl FnMut(&Tally) -> bool,
    ) -> Result<(), String> {
        loop {
            let is_on = goes_on(&self.tally);
            if is_on {
                self.fill(client);
            }
            if self.waiting.is_empty() {
                if is_on {
                    continue;
                }
                return Ok(());
            }
            let before = self.tally.acknowledged;
            let received = self.receive(client);
            progress.fetch_add(self.tally.acknowledged - before, Ordering::Relaxed);
            if let Err(reason) = received {
                self.forget_waiting();
                return Err(reason);
            }
        }
    }

    /// Reads every key back and checks it. No write may be in progress any more, so that a value
    /// read now has to stay.
    pub fn verify(&mut self, client: &mut Native) {
        self.read_back(client, true);
    }

    /// Reads every key back and checks it. Writes with an unknown outcome may still show later,
    /// such as one that a broken disk has taken.
    pub fn look(&mut self, client: &mut Native) {
        self.read_back(client, false);
    }

    fn read_back(&mut self, client: &mut Native, is_rest: bool) {
        let mut asked = BTreeMap::new();
        for start in (0..self.entries.len()).step_by(VERIFY_DEPTH) {
            let end = (start + VERIFY_DEPTH).min(self.entries.len());
            for at in start..end {
                let key = self.entries[at].key;
                let get = Message::Request(Request::get(key));
                asked.insert(client.send(&get).0, at);
            }
            while !asked.is_empty() {
                let keys = &self.entries;
                let answer = client.receive(|request, message| {
                    let at = asked.get(&request.0)?;
                    Some((request.0, read(&keys[*at].key, message)))
                });
                let (request, answer) = answer
                    .unwrap_or_else(|error| panic!("{} cannot read back: {error}", self.name));
                if let Some(at) = asked.remove(&request) {
                    self.conclude(at, answer, is_rest);
                }
            }
        }
    }

    /// Panics if there are complaints, and shows the first 20.
    pub fn judge(&self) {
        let complaints = &self.complaints;
        let shown: Vec<&str> = complaints.iter().take(20).map(String::as_str).collect();
        assert!(
            complaints.is_empty(),
            "{}: {} complaints\n{}",
            self.name,
            complaints.len(),
            shown.join("\n")
        );
    }

    fn conclude(&mut self, at: usize, answer: Answer, is_rest: bool) {
        let state = &mut self.entries[at];
        let read = match answer {
            Answer::Value(seen, version) => Ok((seen, Some(version))),
            Answer::Absent => Ok((Seen::Absent, None)),
            Answer::Failed(code, reason) => Err(format!("a read failed: {code:?}: {reason}")),
            Answer::Stored(..) => Err("a read is answered with Stored".into()),
        };
        let judged = read.and_then(|(seen, version)| {
            let floor = state.entry.settled();
            match (state.is_retired, is_rest) {
                (true, _) => state.entry.clone().observe(seen, floor),
                (false, true) => state.entry.conclude(seen, version),
                (false, false) => state.entry.observe(seen, floor),
            }
        });
        self.note(at, judged);
    }

    fn note(&mut self, at: usize, judged: Result<(), String>) {
        if let Err(complaint) = judged {
            let key = self.entries[at].key;
            self.complaints
                .push(format!("{} {at} ({key}): {complaint}", self.name));
        }
    }

    /// Sends requests until `depth` of them are in flight.
    fn fill(&mut self, client: &mut Native) {
        let mut tries = 4 * self.mix.depth;
        while self.waiting.len() < self.mix.depth && tries > 0 {
            tries -= 1;
            let slot = self.dice.index(self.active.len());
            let mut at = self.active[slot];
            if self.entries[at].is_retired {
                at = self.replace(slot);
            }
            let state = &self.entries[at];
            if state.is_read {
                continue;
            }
            let kind = self.dice.below(100);
            if kind < self.mix.gets {
                self.send_read(client, at);
            } else if state.writes < WRITES_PER_KEY {
                self.send_write(client, at, kind < self.mix.gets + self.mix.deletes);
            }
        }
    }

    /// Replaces a retired key by a new one.
    fn replace(&mut self, slot: usize) -> usize {
        let at = self.entries.len();
        self.entries
            .push(State::new(&self.name, at, self.doubt.is_some()));
        self.active[slot] = at;
        at
    }

    fn send_read(&mut self, client: &mut Native, at: usize) {
        let state = &mut self.entries[at];
        state.is_read = true;
        let (floor, is_sure) = (state.entry.settled(), !state.is_thin);
        let get = Message::Request(Request::get(state.key));
        let RequestId(request) = client.send(&get);
        self.waiting
            .insert(request, Asked::Read { at, floor, is_sure });
    }

    fn send_write(&mut self, client: &mut Native, at: usize, is_delete: bool) {
        let state = &mut self.entries[at];
        state.writes += 1;
        let write = state.entry.begin(is_delete);
        let key = state.key;
        let value = payload::value(&key, write.seq, self.mix.value_bytes_max);
        let RequestId(request) = client.send(&Message::Request(if is_delete {
            Request::delete(key)
        } else {
            Request::put(key, 0, &value)
        }));
        self.waiting.insert(request, Asked::Write { at, write });
    }

    fn receive(&mut self, client: &mut Native) -> Result<(), String> {
        let (waiting, entries) = (&self.waiting, &self.entries);
        let (asked, answer, request) = client.receive(|request, message| {
            let asked = *waiting.get(&request.0)?;
            let (Asked::Write { at, .. } | Asked::Read { at, .. }) = asked;
            Some((asked, read(&entries[at].key, message), request.0))
        })?;
        self.waiting.remove(&request);
        match asked {
            Asked::Write { at, write } => self.end_write(at, write, answer),
            Asked::Read { at, floor, is_sure } => self.end_read(at, floor, is_sure, answer),
        }
        Ok(())
    }

    fn end_write(&mut self, at: usize, write: Write, answer: Answer) {
        let is_doubted = self.is_doubted(at);
        let is_ring = self.doubt.is_some();
        let state = &mut self.entries[at];
        state.writes -= 1;
        let judged = match answer {
            Answer::Stored(..) | Answer::Absent if is_doubted => {
                self.tally.unknown += 1;
                state.is_retired = true;
                Ok(())
            }
            Answer::Stored(version, hosts) => {
                self.tally.acknowledged += 1;
                let is_thin = is_ring && hosts < WRITE_QUORUM;
                state.is_thin = is_thin && self.has_excuses;
                self.tally.thin += u64::from(is_thin);
                state.entry.acknowledge(write, Some(version))
            }
            Answer::Absent if state.is_thin => {
                state.entry.refuse(write);
                Ok(())
            }
            Answer::Absent => state.entry.nothing_to_delete(write),
            Answer::Failed(FailureCode::Unknown, _) => {
                self.tally.unknown += 1;
                state.is_retired = is_ring;
                Ok(())
            }
            Answer::Failed(code, reason) => {
                self.tally.refuse(code, reason);
                state.entry.refuse(write);
                Ok(())
            }
            Answer::Value(..) => Err("a write is answered with a value".into()),
        };
        self.note(at, judged);
    }

    fn end_read(&mut self, at: usize, floor: Write, is_sure: bool, answer: Answer) {
        let is_doubted = self.is_doubted(at);
        let state = &mut self.entries[at];
        state.is_read = false;
        let proves_nothing = is_doubted || state.is_retired || state.is_thin || !is_sure;
        let judged = match answer {
            Answer::Value(..) | Answer::Absent if proves_nothing => Ok(()),
            Answer::Value(seen, _) => state.entry.observe(seen, floor),
            Answer::Absent => state.entry.observe(Seen::Absent, floor),
            Answer::Failed(code, reason) => {
                self.tally.refuse(code, format!("read: {reason}"));
                Ok(())
            }
            Answer::Stored(..) => Err("a read is answered with Stored".into()),
        };
        self.tally.reads += 1;
        self.note(at, judged);
    }

    fn is_doubted(&self, at: usize) -> bool {
        let position = &self.entries[at].position;
        self.doubt
            .as_ref()
            .is_some_and(|doubt| self.has_excuses && doubt.covers(position))
    }

    fn forget_waiting(&mut self) {
        for asked in mem::take(&mut self.waiting).into_values() {
            match asked {
                Asked::Write { at, .. } => {
                    self.tally.unknown += 1;
                    self.entries[at].writes -= 1;
                    self.entries[at].is_retired = self.doubt.is_some();
                }
                Asked::Read { at, .. } => self.entries[at].is_read = false,
            }
        }
    }
}

impl Tally {
    fn refuse(&mut self, code: FailureCode, reason: String) {
        *self
            .refused
            .entry((format!("{code:?}"), reason))
            .or_default() += 1;
    }

    /// The number of refusals with this failure code.
    #[must_use]
    pub fn refusals(&self, code: &str) -> u64 {
        let of_kind = self.refused.iter().filter(|((kind, _), _)| kind == code);
        of_kind.map(|(_, count)| count).sum()
    }
}

fn entries(writer: &str, mix: Mix, is_in_ring: bool) -> Vec<State> {
    let state = |number| State::new(writer, number, is_in_ring);
    (0..mix.keys).map(state).collect()
}

fn read(key: &Key, message: &Message<'_>) -> Answer {
    let Message::Answer(answer) = message else {
        panic!("a client is answered with {message:?}");
    };
    match answer {
        message::Answer::Stored(stored) => Answer::Stored(stored.version, stored.hosts),
        message::Answer::Value(value) => {
            Answer::Value(payload::read(key, value.value), value.version)
        }
        message::Answer::Absent(_) => Answer::Absent,
        message::Answer::Failed(failed) => Answer::Failed(failed.code, failed.reason.clone()),
        message::Answer::Owner(_) | message::Answer::Changed(_) => {
            panic!("the answer fits no read, put or delete: {answer:?}")
        }
    }
}

/// The default of `write_quorum`, which all rings with writers have.
const WRITE_QUORUM: u8 = 2;

/// Two, so that one batch of the log can contain two writes of the same key.
const WRITES_PER_KEY: u8 = 2;
const VERIFY_DEPTH: usize = 64;

const LOAD_LIMIT: Duration = Duration::from_secs(120);
