//! One register, counter, lock or set of accounts: its keys, its next call and its history.

use std::time::Duration;

use harness::random::Dice;
use history::{Call, Entry, KEYS, Outcome};
use proto::key::Key;
use proto::slot::Slot;

use crate::nodes::tags::tag_of;

pub(super) struct Object {
    pub(super) kind: Kind,
    pub(super) name: String,
    /// The names of its keys. In database 0, they are so short that they are not hashed.
    pub(super) key_names: [String; KEYS],
    pub(super) entries: Vec<Entry>,
    /// Its calls so far, and its writes with an unknown outcome.
    calls: i64,
    unknown: usize,
    /// The value with which a client has last taken it as a lock.
    token: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Register,
    Counter,
    Lock,
    Accounts,
    /// Accounts in long hashes and sorted sets, whose changes are deltas.
    Members,
    /// A register in a database of its own. A flush deletes it, which counts as a write of 0.
    Flushed(u8),
}

impl Object {
    pub(super) fn new(kind: Kind, number: usize, slot: Slot) -> Self {
        let (name, tag) = (
            format!("{kind:?}-{number}")
                .to_lowercase()
                .replace(['(', ')'], ""),
            tag_of(slot),
        );
        Self {
            kind,
            key_names: std::array::from_fn(|key| format!("{{{tag}}}{name}.{key}")),
            name,
            entries: Vec::new(),
            calls: 0,
            unknown: 0,
            token: 0,
        }
    }

    pub(super) fn keys(&self) -> [Key; KEYS] {
        self.key_names
            .each_ref()
            .map(|it| Key::in_database(self.database(), it.as_bytes()))
    }

    pub(super) const fn database(&self) -> u8 {
        match self.kind {
            Kind::Flushed(database) => database,
            _ => 0,
        }
    }

    /// The key that flushes its database in its slot.
    pub(super) fn flush_tombstone(&self) -> Key {
        Key::flush_tombstone(self.keys()[0].slot(), self.database())
    }

    /// Whether more calls would make the history hard to check.
    pub(super) const fn is_spent(&self) -> bool {
        self.calls >= CALLS_MAX || self.unknown >= UNKNOWN_MAX
    }

    /// Chooses the next call. The client has yet to read the state for a [`Call::TransferIf`].
    pub(super) fn choose(&mut self, dice: &mut Dice) -> Call {
        self.calls += 1;
        // No value is written twice, so a read shows which write it has seen.
        let (value, from) = (self.calls, dice.index(KEYS));
        let (amount, read) = (value, [None; KEYS]);
        match (self.kind, dice.below(6)) {
            (Kind::Accounts | Kind::Members, 0..=1) => Call::GetAll,
            (Kind::Accounts | Kind::Members, 2..=4) => Call::Transfer { from, amount },
            (Kind::Accounts | Kind::Members, _) => Call::TransferIf { from, amount, read },
            (_, 0..=1) => Call::Get,
            (Kind::Register | Kind::Lock, 2) => Call::Delete,
            (Kind::Flushed(_), 2 | 3) => Call::Set(0),
            (Kind::Register | Kind::Flushed(_), _) => Call::Set(value),
            (Kind::Lock, 3) => Call::DeleteIfEqual(self.token),
            (Kind::Lock, 4) if value % 2 == 0 => Call::SetIfEqual {
                old: self.token,
                new: value,
            },
            (Kind::Lock, _) => Call::SetIfAbsent(value),
            (Kind::Counter, _) => Call::Increment,
        }
    }

    /// The histories that must be linearizable if the reads before `until` may be old: the other
    /// calls alone, and with each such read. That read may show any state before its answer.
    pub(super) fn with_old_reads(&self, until: Duration) -> impl Iterator<Item = Vec<Entry>> {
        let may_be_old =
            |it: &Entry| !it.call.is_write() && Duration::from_micros(it.sent_us) < until;
        let (mut reads, mut rest): (Vec<_>, Vec<_>) =
            self.entries.iter().cloned().partition(may_be_old);
        reads.iter_mut().for_each(|it| it.sent_us = 0);
        for entry in &mut rest {
            // The client's read may be older than its WATCH.
            if let Call::TransferIf { from, amount, .. } = entry.call {
                entry.call = Call::Transfer { from, amount };
            }
        }
        let reads = std::iter::once(None).chain(reads.into_iter().map(Some));
        reads.map(move |read| rest.iter().cloned().chain(read).collect())
    }

    pub(super) fn record(&mut self, mut entry: Entry) {
        if let Kind::Flushed(_) = self.kind {
            if self.entries.is_empty() {
                self.entries.push(Entry::new(
                    &self.name,
                    "the start",
                    [0, 0],
                    Call::Set(0),
                    Outcome::Answer(Vec::new()),
                ));
            }
            if let Outcome::Answer(values) = &mut entry.outcome
                && let Some(first) = values.first_mut()
            {
                first.get_or_insert(0);
            }
        }
        match (entry.call, &entry.outcome) {
            (
                Call::SetIfAbsent(value) | Call::SetIfEqual { new: value, .. },
                Outcome::Answer(it),
            ) if *it == [Some(1)] => {
                self.token = value;
            }
            (call, Outcome::Unknown(_)) => self.unknown += usize::from(call.is_write()),
            _ => {}
        }
        self.entries.push(entry);
    }
}

/// The checker's work can double with each write that is open or unknown.
const UNKNOWN_MAX: usize = 3;
const CALLS_MAX: i64 = 200;
