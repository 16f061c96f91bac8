//! The room for long answers at the owner. An answer is copied out of the store only if the node of
//! its client has memory for it: see [`crate::core::room`].

use std::collections::BTreeMap;
use std::time::Duration;

use proto::label::Kind;
use proto::message::{Action, Edit, Request, Returned};
use proto::time::Now;
use storage::store::record::RecordRef;
use xxhash_rust::xxh3::xxh3_64;

use super::Owner;
use crate::request::{Asker, StringReaders, Terms};

/// In a real node, an answer up to this length needs no room.
pub const SHORT_ANSWER_BYTES: usize = 16 * 1024;

#[derive(Debug, Default)]
pub(crate) struct Room {
    /// An answer up to this length needs no room.
    pub(crate) short_bytes: usize,
    /// The bytes that long answers may still take in this turn. `None` is no limit.
    of_turn: Option<usize>,
    /// The bytes that the answers to the last batch of a gateway may still take.
    pub(crate) of_batch: Option<usize>,
    /// The requests of this node's clients that have room of their own.
    granted: Vec<Terms>,
    /// No request that came after this time has reached the owner with a grant.
    pub(crate) granted_since: Option<Duration>,
    /// The length of the answer that has just found no room. The caller takes it.
    pub(crate) lacked: Option<usize>,
    /// The lengths of such answers by the hashes of their programs, so that a program which many
    /// clients send is not run for each refusal.
    programs: BTreeMap<u64, usize>,
    programs_until: Duration,
    pub(crate) string_readers: StringReaders,
    /// The request of the present batch whose client needs only the type of a collection.
    pub(crate) type_suffices: Option<Asker>,
}

impl Room {
    pub(super) fn new() -> Self {
        Self {
            short_bytes: SHORT_ANSWER_BYTES,
            ..Self::default()
        }
    }

    /// Takes the room for an answer, or notes that it is lacking.
    #[inline]
    pub(super) fn take(&mut self, asker: &Asker, bytes: usize) -> bool {
        bytes <= self.short_bytes || self.take_long(asker, bytes)
    }

    /// Takes the room for the value that a GET has found, which it may shorten first.
    #[inline(always)]
    pub(super) fn take_found(&mut self, asker: &Asker, found: &mut Option<RecordRef<'_>>) -> bool {
        let Some(long) = found
            .as_mut()
            .filter(|it| it.value.len() > self.short_bytes)
        else {
            return true;
        };
        long.value = &long.value[..self.shown_bytes(asker, long.kind, long.value.len())];
        self.take(asker, long.value.len())
    }

    /// The part of a value that a GET shows. A long collection ends after its type, if the client needs no more.
    pub(super) fn shown_bytes(&self, asker: &Asker, kind: Kind, bytes: usize) -> usize {
        let is_cut = kind != Kind::String
            && bytes > self.short_bytes
            && (self.string_readers.contains(asker) || self.type_suffices == Some(*asker));
        if is_cut { 1 } else { bytes }
    }

    /// Takes the room for an answer that goes straight into a connection of this shard.
    #[inline]
    pub(super) fn take_local(&mut self, bytes: usize) -> bool {
        bytes <= self.short_bytes || subtract(&mut self.of_turn, bytes)
    }

    pub(crate) fn grant(&mut self, terms: &Terms, now: Now) {
        self.granted
            .retain(|it| it.deadline > now.mono && it.asker != terms.asker);
        self.granted.push(*terms);
        self.granted_since = self.granted_since.max(Some(terms.since));
    }

    /// Remembers for a moment that the answer to a program has this length.
    pub(crate) fn note_program(&mut self, request: &Request<&[u8]>, bytes: usize, now: Now) {
        if self.programs_until <= now.mono {
            self.programs.clear();
            self.programs_until = now.mono + PROGRAMS_TIME;
        }
        if let Action::Change(change) = &request.action {
            self.programs.insert(xxh3_64(change.operand), bytes);
        }
    }

    #[cold]
    fn take_long(&mut self, asker: &Asker, bytes: usize) -> bool {
        if !self.has(asker, bytes) {
            self.lacked = Some(bytes);
            return false;
        }
        self.granted.retain(|it| it.asker != *asker);
        subtract(&mut self.of_turn, bytes);
        if asker.is_batched() {
            subtract(&mut self.of_batch, bytes);
        }
        true
    }

    fn has(&self, asker: &Asker, bytes: usize) -> bool {
        let fits_turn = self.of_turn.is_none_or(|it| bytes <= it);
        if asker.is_client() {
            return fits_turn || self.granted.iter().any(|it| it.asker == *asker);
        }
        // A gateway sends a request alone once it has room for the answer.
        !asker.is_batched() || self.of_batch.is_none_or(|it| fits_turn && bytes <= it)
    }
}

impl Owner {
    /// Sets the room of the next turn. The answers that wait here use a part of it.
    pub(crate) const fn offer_room(&mut self, bytes: usize) {
        self.room.of_turn = Some(bytes.saturating_sub(self.replies.held_bytes));
    }

    /// The length of the answer to a request, if it is known in advance and has no room.
    #[inline]
    pub(crate) fn lacked_room(
        &self,
        asker: &Asker,
        request: &Request<&[u8]>,
        now: Now,
    ) -> Option<usize> {
        let bytes = self.answer_bytes(asker, request, now)?;
        (bytes > self.room.short_bytes && !self.room.has(asker, bytes)).then_some(bytes)
    }

    /// Takes the room for the value that a request returns, before the request runs.
    #[inline]
    pub(super) fn take_room(&mut self, asker: &Asker, request: &Request<&[u8]>, now: Now) -> bool {
        self.answer_bytes(asker, request, now)
            .is_none_or(|bytes| self.room.take(asker, bytes))
    }

    #[inline]
    fn answer_bytes(&self, asker: &Asker, request: &Request<&[u8]>, now: Now) -> Option<usize> {
        let (key, shard) = (&request.key, &self.shard);
        match &request.action {
            Action::Get => {
                let found = shard
                    .pending()
                    .read_newest(shard.prepare(key), key, now)??;
                Some(self.room.shown_bytes(asker, found.kind, found.value.len()))
            }
            Action::Change(it) if it.edit.is_call() => {
                let programs = (now.mono < self.room.programs_until).then_some(&self.room.programs);
                programs?.get(&xxh3_64(it.operand)).copied()
            }
            Action::Change(it)
                if it.returned != Returned::Nothing
                    && !matches!(it.edit, Edit::Add | Edit::AddFraction) =>
            {
                let newest = shard.pending().read_newest(shard.prepare(key), key, now);
                Some(newest?.filter(|it| it.kind == Kind::String)?.value.len())
            }
            Action::Put { .. } | Action::Delete { .. } | Action::Change(_) => None,
        }
    }
}

/// Takes `bytes` from a room, if it has so many.
fn subtract(room: &mut Option<usize>, bytes: usize) -> bool {
    let fits = room.is_none_or(|it| bytes <= it);
    if fits {
        *room = room.map(|it| it - bytes);
    }
    fits
}

const PROGRAMS_TIME: Duration = Duration::from_secs(5);
