//! A session that makes two copies of a slot equal, one page at a time.
//!
//! The owner or claimant runs the session, and the other host only answers. A *digest* is the checksum of the records
//! in a range of keys. A *page* lists the keys and versions of some consecutive records, without their values. The
//! session has one request in flight at a time, which bounds its memory and the work of a step.
//!
//! 1. The hosts compare the digests of the whole slot. If these are equal, the session ends.
//! 2. In a large slot, the session skips the ranges of keys whose digests are equal.
//! 3. It lists the other host's page at the first difference, and compares it with the own records.
//! 4. It fetches the records that this host needs, and then sends those that the other host needs. With ranks, the
//!    records go only one `Way`. Then it returns to step 2 for the keys after the page.
//!
//! The session of a claim begins with the claim itself, whose answer has the digest and so replaces step 1. A session
//! stores no records: `node/replication/src/repair.rs` does that before and after each answer that it passes in.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::key::Key;
use proto::message::copies::{Authority, Request, Response};
use proto::message::copies::{Copied, Entry};
use proto::message::group::OwnerTerm;
use proto::peer::NodeName;
use proto::planted::{self, Shortcut};
use proto::rank::Rank;
use storage::store::record::is_expired;
use storage::wal::names::Lsn;

use super::{floors, mirror, records};
use crate::host::Host;
use crate::host::context::Context;
use crate::rules::ranked;
use crate::unhashed::Unhashed;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct SyncSession {
    pub(crate) host: NodeName,
    /// The number of the session, which all its requests and answers have.
    pub(crate) exchange: Unhashed<u32>,
    pub(crate) stage: Stage,
    /// When the last request was sent.
    pub(crate) since: Duration,
    /// The wall clock of this host at the first digest. Both hosts leave out the records that have ended by then, so
    /// their clocks need not agree.
    pub(crate) at_ms: u64,
    /// Whether the claim was sent a second time.
    pub(crate) is_repeated: bool,
    /// The last lsn when the session began. If it `pushes`, the other host has all records up to there at its end.
    pub(crate) covers: Lsn,
    /// The slot's position at that time. The other host has to get all later writes from the stream, and checks that
    /// before its copy becomes whole.
    pub(crate) position: Option<u64>,
    /// Whether the other host gets the records that it lacks. Otherwise this host only takes records from it.
    pub(crate) pushes: bool,
    pub(crate) way: Way,
    /// Whether the other host was told that its copy is in sync. It then refuses records that would change a value.
    pub(crate) is_relied_on: bool,
    /// The digest of the other host's copy, if that host has told it.
    pub(crate) peer_digest: Option<u64>,
    /// Whether this host has learnt records from a third one since the session began. Then the
    /// copies have to be compared again.
    pub(crate) is_outdated: bool,
    /// The keys of the present page or range: after the first bound, up to the second.
    range: (Option<Key>, Option<Key>),
    /// The length of the next range, in strides of the store's walk. It grows after an equal range, so that a long
    /// equal stretch takes few round trips. After a difference it shrinks down to one stride, which is then listed.
    span: usize,
    /// The keys of the present page whose records this host lacks, and those that the other one lacks.
    wanted: Vec<Key>,
    owed: Vec<Key>,
    /// The floor of the other host's copy, or 0: see the module `floors`.
    pub(crate) floor: u64,
    /// Tombstones for the other host, which still has values whose tombstones this host has dropped.
    pub(crate) to_send: Vec<Copied>,
    /// Records that remove own ones: tombstones that follow from the other host's floor, or a `mirror::forget` for
    /// each key that the mirrored copy lacks. The caller stores them after each answer.
    pub(crate) to_store: Vec<Copied>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Stage {
    /// A claim was sent at this time. A claimant that has just joined the ring waits longer, because its
    /// own copy may be old or gone.
    Claimed {
        at: Duration,
        has_long_timeout: bool,
    },
    /// The session waits until this host's log has committed `covers`, because a digest has only committed records.
    /// In a claim, the other host has answered, and the session waits until the claimant turns to its copy.
    Waiting,
    /// The session goes on when the other host has credit.
    Queued,
    /// The digest of the slot was sent.
    Comparing,
    /// The digest of a range was sent.
    Skipping,
    Listing,
    Fetching,
    Pushing,
    /// Records wait until `repair_rate` allows more.
    AwaitingRate,
    /// Records wait for room in the other host's window. The session keeps its credit.
    AwaitingWindow,
    Done,
}

/// The way in which two copies become equal.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Way {
    /// The higher version of each key wins.
    Merge,
    /// The other copy mirrors this one.
    Push,
    /// This copy mirrors the other one, as long as that has this rank.
    Pull(Rank),
}

/// The conditions under which a session sends records.
#[derive(Clone, Copy)]
pub(crate) struct Sending {
    pub(crate) owner_term: Option<OwnerTerm>,
    /// The position of the slot's last write, which the stream has sent ahead of the session's next request.
    pub(crate) position: u64,
    /// Whether clients may wait for the session, so that the rate limit does not apply.
    pub(crate) is_urgent: bool,
}

impl SyncSession {
    pub(crate) fn new(host: &NodeName, exchange: u32, covers: Lsn, pushes: bool, way: Way) -> Self {
        Self {
            host: host.clone(),
            exchange: Unhashed(exchange),
            stage: Stage::Waiting,
            since: Duration::ZERO,
            at_ms: 0,
            is_repeated: false,
            covers,
            position: None,
            pushes,
            way,
            is_relied_on: false,
            peer_digest: None,
            is_outdated: false,
            range: (None, None),
            span: 1,
            wanted: Vec::new(),
            owed: Vec::new(),
            floor: 0,
            to_send: Vec::new(),
            to_store: Vec::new(),
        }
    }

    /// Whether digests or records are on their way.
    const fn is_moving(&self) -> bool {
        matches!(
            self.stage,
            Stage::Comparing | Stage::Skipping | Stage::Listing | Stage::Fetching | Stage::Pushing
        )
    }

    /// When the other host counts as stalled, if it does not answer.
    pub(crate) fn until(&self, host: &Host) -> Option<Duration> {
        match self.stage {
            Stage::Claimed {
                at,
                has_long_timeout,
            } if !has_long_timeout => Some(at + host.urgent_timeout()),
            Stage::Claimed { at, .. } => Some(at + host.timeout()),
            _ => self.is_moving().then(|| self.since + host.timeout()),
        }
    }

    /// Whether the other host owes an answer, to this session or to one that blocks it.
    pub(crate) const fn is_asking(&self) -> bool {
        self.is_moving() || matches!(self.stage, Stage::Claimed { .. } | Stage::AwaitingWindow)
    }

    /// Sends the first request after the wait for credit. A claim compares no digest of the whole slot, because the
    /// answer to the claim has already shown a difference.
    pub(crate) fn start(&mut self, is_claim: bool, sending: Sending, cx: &mut Context<'_>) {
        assert_eq!(self.stage, Stage::Queued);
        if is_claim {
            return self.skip(cx);
        }
        self.at_ms = cx.now.wall_ms;
        // The digest is sure to cover only the writes up to the session's start. The replica notes that position, and
        // later checks that the stream has brought every write after it.
        let position = self.position.unwrap_or(sending.position);
        let request = Request::Compare {
            authority: self.authority(sending.owner_term, position, cx),
            digest: cx.digest(self.at_ms),
            at_ms: self.at_ms,
        };
        self.ask(Stage::Comparing, request, cx);
    }

    /// Goes on after an answer. The caller has applied the records in it.
    pub(crate) fn handle_response(
        &mut self,
        response: &Response,
        sending: Sending,
        cx: &mut Context<'_>,
    ) {
        match (self.stage, response) {
            // The other host gets no records, and an owner with ranks takes none from it. So no work is left.
            _ if self.way == Way::Push && !self.pushes => self.stage = Stage::Done,
            (Stage::Comparing, Response::Compared { is_same: true, .. }) => {
                self.stage = Stage::Done;
            }
            (Stage::Comparing, Response::Compared { .. }) => self.skip(cx),
            (Stage::Skipping, Response::Compared { is_same: true, .. }) => {
                self.span = self.span.saturating_mul(2);
                self.turn_page(cx);
            }
            (Stage::Skipping, Response::Compared { .. }) if self.span > 1 => {
                self.span = self.span.div_ceil(4);
                self.skip(cx);
            }
            (Stage::Skipping, Response::Compared { .. }) => self.list(cx),
            (Stage::Listing, Response::Listed { entries, is_last }) => {
                self.take_page(entries, *is_last, cx);
                self.transfer(sending, cx);
            }
            (Stage::Fetching, Response::Fetched { records }) => {
                self.note_fetched(records);
                self.transfer(sending, cx);
            }
            (Stage::Pushing, Response::Stored { write: None }) => self.transfer(sending, cx),
            _ => {}
        }
    }

    /// Fetches or sends the next records of the page, or goes to the next page.
    pub(crate) fn transfer(&mut self, sending: Sending, cx: &mut Context<'_>) {
        // This is checked at each call, because the other host may stop being a replica in the middle of a page.
        if !self.pushes {
            self.owed.clear();
            self.to_send.clear();
        }
        // The tombstones in `to_send` are no reason to wait for the window or the rate. They are short, and the page
        // bounds their number.
        let has_records = !self.wanted.is_empty() || !self.owed.is_empty();
        if has_records && !cx.host.scheduler.admit_records(cx.slot, &self.host) {
            self.stage = Stage::AwaitingWindow;
            return;
        }
        // Fetching comes first, because a fetched value may add a tombstone to `to_send`, which leaves with this page.
        if !self.wanted.is_empty() {
            cx.host.scheduler.windows.0.begin_fetch(&self.host, cx.slot);
            let keys = self.wanted.iter().take(FETCH_KEYS_MAX).copied().collect();
            let source = self.source();
            return self.ask(Stage::Fetching, Request::Fetch { keys, source }, cx);
        }
        // Only a push waits for the rate. Fetched records count when they arrive, and so delay the later work.
        if !self.owed.is_empty()
            && !sending.is_urgent
            && cx.host.scheduler.rests_until(cx.now.mono).is_some()
        {
            self.stage = Stage::AwaitingRate;
            return;
        }
        let (records, used) = if self.way == Way::Push {
            // A key with a write in progress is left to the stream. The committed record here is older than that write,
            // and would replace it on the replica, because a mirror ignores versions.
            self.owed.retain(|key| {
                !cx.copies.is_writing(key) || planted::takes(Shortcut::ForgetsNewWrites)
            });
            records::fetch(&self.owed, |key| Some(mirror::forget(key)), cx.copies)
        } else if self.to_send.is_empty() {
            records::fetch(&self.owed, |_| None, cx.copies)
        } else {
            (std::mem::take(&mut self.to_send), 0)
        };
        // One message may not hold all owed records. The answer to it calls this function again for the rest.
        self.owed.drain(..used);
        if records.is_empty() {
            return self.turn_page(cx);
        }
        let bytes = records::bytes(&records);
        cx.host
            .scheduler
            .windows
            .0
            .begin_push(&self.host, cx.slot, bytes);
        if !sending.is_urgent {
            cx.throttle(bytes);
        }
        // These records name the present position, unlike the comparison. By it the replica tells whether it has
        // every write so far, and so stays whole if the records change no value (`follower::take_repair`).
        let request = Request::Store {
            authority: self.authority(sending.owner_term, sending.position, cx),
            write: None,
            records,
        };
        self.ask(Stage::Pushing, request, cx);
    }

    /// This host has taken these tombstones from a third one. The other host may still have the deleted values of the
    /// keys that this session is fetching, so it gets the tombstones of those keys.
    pub(crate) fn pass_on(&mut self, tombstones: &[&Copied]) {
        let wanted = tombstones
            .iter()
            .filter(|it| self.wanted.binary_search(&it.entry.key).is_ok());
        self.to_send.extend(wanted.copied().cloned());
    }

    fn turn_page(&mut self, cx: &mut Context<'_>) {
        assert!(
            self.wanted.is_empty() && self.owed.is_empty(),
            "a page ends after its records have moved"
        );
        self.range = (self.range.1, None);
        match self.range.0 {
            Some(_) => self.skip(cx),
            None => self.stage = Stage::Done,
        }
    }

    /// Compares the digests of the next range. It lists a page at once if the protocol has no such comparison, or if
    /// the rest of this host's copy fits into one stride.
    fn skip(&mut self, cx: &mut Context<'_>) {
        self.range.1 = cx.copies.bound(cx.slot, self.range.0, self.span);
        // A host without memberships refuses to compare a range.
        if !cx.protocol().logs_memberships() || self.range.1.is_none() && self.span == 1 {
            return self.list(cx);
        }
        let request = Request::CompareRange {
            range: self.range,
            digest: cx.copies.digest(cx.slot, self.range, self.at_ms),
            at_ms: self.at_ms,
            source: self.source(),
        };
        self.ask(Stage::Skipping, request, cx);
    }

    fn list(&mut self, cx: &mut Context<'_>) {
        let request = Request::List {
            after: self.range.0,
            at_ms: self.at_ms,
            source: self.source(),
        };
        self.ask(Stage::Listing, request, cx);
    }

    /// Compares the other host's page with the own records, and plans which records move.
    fn take_page(&mut self, listed: &[Entry], is_last: bool, cx: &Context<'_>) {
        let last = listed.last().map(|entry| entry.key).filter(|_| !is_last);
        // A last entry that has ended is no record. It only marks the end of the page (`records::list`).
        let listed = match listed {
            [rest @ .., bound] if is_expired(bound.end_ms, self.at_ms) => rest,
            all => all,
        };
        // The keys that only this host has matter if it sends them or may have to remove them. Otherwise a lookup of
        // the listed keys is enough.
        let (own, last) = match self.pushes || self.floor > 0 || self.way != Way::Merge {
            true => records::page(cx.slot, (self.range.0, last), self.at_ms, cx.copies),
            false => (records::counterparts(listed, self.at_ms, cx.copies), last),
        };
        // The own page may end first. Both lists have to cover the same keys, so the rest is left to the next page.
        let listed = &listed[..listed.partition_point(|it| last.is_none_or(|last| it.key <= last))];
        self.range.1 = last;
        match self.way {
            Way::Merge => self.plan_merge(listed, &own, cx),
            Way::Push => self.owed = ranked::differing(listed, &own),
            Way::Pull(_) => {
                let is_listed = |key: &Key| listed.binary_search_by_key(key, |it| it.key).is_ok();
                let (wanted, surplus) = ranked::differing(listed, &own)
                    .into_iter()
                    .partition::<Vec<_>, _>(is_listed);
                self.wanted = wanted;
                self.to_store = surplus.into_iter().map(mirror::forget).collect();
            }
        }
    }

    fn plan_merge(&mut self, listed: &[Entry], own: &[Entry], cx: &Context<'_>) {
        self.wanted = records::newer(listed, own);
        self.owed = records::newer(own, listed);
        self.to_store = floors::forgotten_by(self.floor, listed, own, cx);
        // The other host's floor shows that it has deleted these values, so they must not be sent back to it.
        self.owed.retain(|key| {
            self.to_store
                .binary_search_by_key(key, |it| it.entry.key)
                .is_err()
        });
    }

    fn note_fetched(&mut self, records: &[Copied]) {
        if records.is_empty() {
            // An answer may be cut at its size limit, so only an empty one shows that the requested keys have no
            // records any more. A mirror then has to forget its own records of these keys.
            let gone = self.wanted.drain(..self.wanted.len().min(FETCH_KEYS_MAX));
            self.to_store
                .extend(gone.filter(|_| self.way != Way::Merge).map(mirror::forget));
        }
        let got: BTreeSet<_> = records.iter().map(|copied| copied.entry.key).collect();
        self.wanted.retain(|key| !got.contains(key));
    }

    fn ask(&mut self, stage: Stage, request: Request, cx: &mut Context<'_>) {
        self.stage = stage;
        self.since = cx.now.mono;
        cx.ask(&self.host, Some(self.exchange.0), request);
    }

    /// The rank of the other copy, if this one mirrors it.
    const fn source(&self) -> Option<Rank> {
        match self.way {
            Way::Pull(rank) => Some(rank),
            Way::Merge | Way::Push => None,
        }
    }

    fn authority(
        &self,
        owner_term: Option<OwnerTerm>,
        position: u64,
        cx: &Context<'_>,
    ) -> Authority {
        let pushing = owner_term.filter(|_| self.way == Way::Push);
        Authority {
            vnode: cx.vnode(),
            owner_term,
            expected: pushing.map(|it| Rank::expected(it.term, position, self.is_relied_on)),
        }
    }
}

/// The most keys in one `Fetch`.
const FETCH_KEYS_MAX: usize = 1_024;
