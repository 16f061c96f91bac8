//! Repair: the sessions of one slot, and the copies that they have found to be in sync. It runs on
//! the host that claims or serves the slot.
//!
//! A *session* makes this copy and that of one other host equal (`node/replication/src/repair/session.rs`). It *pushes*
//! if that host gets records, and does not only hand over its own. A claimant has a session with each host that it
//! asks, and takes their records from one host at a time. An owner has sessions with its *targets*, the hosts that get
//! its writes.
//!
//! The rest of the slot relies on two results, so each event that may make them untrue has to withdraw them. A copy is
//! *merged* if this host needs none of its records any more. It is *in sync* if it also has all records of this host.
//!
//! A *digest* is the checksum of a copy's committed records that have not ended by the time `at_ms`. A *keeper* is a
//! host of the group whose copy was complete once.

pub(crate) mod floors;
pub(crate) mod mirror;
pub(crate) mod records;
pub(crate) mod session;

use std::time::Duration;

use proto::message::copies::Copied;
use proto::message::copies::{ExchangeId, Request, Response};
use proto::message::group::OwnerTerm;
use proto::peer::NodeName;
use proto::planted::{self, Bug, Shortcut};
use proto::rank::Rank;
use storage::shard::{Intake, WriteError};
use storage::store::copied::record_of;
use storage::wal::names::Lsn;

use self::session::{Sending, Stage, SyncSession, Way};
use crate::host::Host;
use crate::host::context::Context;
use crate::host::scheduler::Work;
use crate::rules::Protocol;
use crate::unhashed::Unhashed;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Repair {
    /// At most one for each host, in the order of the names.
    pub(crate) sessions: Vec<SyncSession>,
    /// The counter from which the sessions get their exchange ids.
    begun: Unhashed<u32>,
    /// Whether the sessions belong to a claim.
    is_claim: bool,
    /// The protocol of the claim, and the host whose copy it mirrors.
    protocol: Protocol,
    source: Option<NodeName>,
    /// Hosts whose copies are equal to this one, apart from the writes in progress, in order.
    pub(crate) in_sync: Vec<NodeName>,
    /// Copies whose records this host does not need any more, in the order of the names.
    merged: Vec<Merged>,
    /// Hosts that have answered the claim with a lost copy, and are not mirrored yet.
    lost: Vec<NodeName>,
    /// Hosts that have answered the claim with a copy of another origin.
    foreign: Vec<NodeName>,
    /// Comparisons in a row that found a difference, and when another one may begin.
    mismatches: u32,
    pub(crate) rest_until: Option<Duration>,
    /// The last lsn of the records that this host has taken from others.
    taken: Option<Lsn>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Merged {
    host: NodeName,
    digest: Option<u64>,
    /// The time of the digest, while the copy is known not to have changed.
    at_ms: Option<u64>,
}

/// How far a claimant has mirrored the chosen copy.
pub(crate) enum Mirroring {
    Done,
    InProgress,
    /// The claim has gone too far with other copies, or has no session with the source, so it has to begin anew.
    MustRestart,
}

impl Repair {
    /// Forgets all other copies. `begun` stays, so that a late answer matches no new session. `taken` stays, because
    /// those records may still be on their way to the disk.
    pub(crate) fn reset(&mut self) {
        *self = Self {
            begun: self.begun,
            taken: self.taken,
            ..Self::default()
        };
    }

    /// Forgets all other copies, because a claim begins.
    pub(crate) fn begin_claim(&mut self, protocol: Protocol) {
        self.reset();
        self.is_claim = true;
        self.protocol = protocol;
    }

    pub(crate) fn session(&self, host: &NodeName) -> Option<&SyncSession> {
        self.sessions.iter().find(|it| it.host == *host)
    }

    pub(crate) fn is_in_sync(&self, host: &NodeName) -> bool {
        self.in_sync.contains(host)
    }

    /// Whether this host needs no more records of another one's copy: of that with this digest, or
    /// without a digest, of any copy since the claim.
    pub(crate) fn has_merged(&self, host: &NodeName, digest: Option<u64>) -> bool {
        self.merged
            .iter()
            .any(|it| it.host == *host && (digest.is_none() || it.digest == digest))
    }

    /// Whether this host's disk has all records that came from other hosts.
    pub(crate) fn has_committed(&self, committed: Lsn) -> bool {
        self.taken <= Some(committed)
    }

    /// Whether a session waits for this host's disk.
    pub(crate) fn is_waiting(&self, committed: Lsn) -> bool {
        let is_waiting = |it: &SyncSession| it.stage == Stage::Waiting && it.covers > committed;
        !self.has_committed(committed) || self.sessions.iter().any(is_waiting)
    }

    pub(crate) fn next_due(&self, host: &Host, now: Duration) -> Option<Duration> {
        let sessions = self.sessions.iter().filter_map(|it| match it.stage {
            Stage::AwaitingRate => host.scheduler.rests_until(now).or(Some(now)),
            _ => it.until(host),
        });
        sessions.chain(self.rest_until).min()
    }

    /// Asks a host for its copy, and to follow this one.
    pub(crate) fn claim(
        &mut self,
        host: &NodeName,
        is_repeated: bool,
        owner_term: Option<OwnerTerm>,
        cx: &mut Context<'_>,
    ) {
        assert!(self.is_claim, "only a claimant asks for copies");
        let (at, at_ms) = (cx.now.mono, cx.now.wall_ms);
        let session = self.begin(host, Lsn(0), false);
        session.stage = Stage::Claimed {
            at,
            has_long_timeout: cx.host.is_new,
        };
        session.at_ms = at_ms;
        session.is_repeated = is_repeated;
        let exchange = Some(session.exchange.0);
        let request = Request::Claim {
            vnode: cx.vnode(),
            owner_term,
            clock: cx.copies.stamp(),
            at_ms,
            wants_rank: self.protocol.ranks_copies(),
        };
        cx.ask(host, exchange, request);
    }

    /// Notes the floor of a host's copy, by which its session deletes the values that the host has forgotten.
    pub(crate) fn note_floor(&mut self, host: &NodeName, exchange: ExchangeId, floor: u64) {
        // An owner that mirrors takes nothing from other copies. And a merged copy has had only the deletes of this
        // host since, so its floor tells nothing new.
        if !self.is_claim && (self.protocol.mirrors() || self.has_merged(host, None)) {
            return;
        }
        for session in self
            .sessions
            .iter_mut()
            .filter(|it| it.host == *host && Some(it.exchange.0) == exchange)
        {
            session.floor = floor;
        }
    }

    /// Notes the digest of a host's copy, unless its session may have missed records of that copy.
    pub(crate) fn note_digest(&mut self, host: &NodeName, digest: u64) {
        for session in self.sessions.iter_mut().filter(|it| it.host == *host) {
            if matches!(session.stage, Stage::Claimed { .. }) {
                session.stage = Stage::Waiting;
            }
            if matches!(session.stage, Stage::Waiting | Stage::Queued) {
                session.peer_digest = Some(digest);
            }
        }
    }

    /// A host has answered the claim with a lost copy, so its answer did not count.
    pub(crate) fn note_lost(&mut self, host: &NodeName) {
        if !self.was_lost(host) {
            self.lost.push(host.clone());
        }
    }

    pub(crate) fn was_lost(&self, host: &NodeName) -> bool {
        self.lost.contains(host)
    }

    pub(crate) fn note_foreign<'a>(&mut self, hosts: impl Iterator<Item = &'a NodeName>) {
        self.foreign = hosts.cloned().collect();
    }

    /// Whether the claim has merged a host's copy of another origin. It is not enough that it has seen any copy of that
    /// host, because the host may have got another data folder since.
    pub(crate) fn has_merged_foreign(&self, host: &NodeName) -> bool {
        self.has_merged(host, None)
            && (self.foreign.contains(host) || planted::takes(Shortcut::MirrorsForeignCopy))
    }

    /// Whether all hosts have answered the claim, and no copy is being taken.
    pub(crate) fn is_between_sources(&self) -> bool {
        self.sessions.iter().all(|it| it.stage == Stage::Waiting)
    }

    /// Chooses the next host from which a claimant takes records. It takes them from one host after
    /// the other and leaves out those with an equal copy, because most hosts have the same records.
    /// Until some keeper has all of the claimant's records, a keeper also gets those that it lacks.
    pub(crate) fn choose_source(
        &mut self,
        is_keeper: impl Fn(&NodeName) -> bool,
        cx: &mut Context<'_>,
    ) {
        // The own digest covers the records of the last source only once they are committed.
        if !self.is_between_sources() || !self.has_committed(cx.copies.committed()) {
            return;
        }
        for session in &mut self.sessions {
            // An empty copy still needs its session if its floor may delete values here, or if it may have to get
            // records.
            let is_empty =
                session.peer_digest == Some(0) && session.floor == 0 && !is_keeper(&session.host);
            if is_empty || session.peer_digest == Some(cx.digest(session.at_ms)) {
                session.stage = Stage::Done;
            }
        }
        while self.poll_done(cx).is_some() {}
        let is_shared = self.merged.iter().any(|it| is_keeper(&it.host));
        if let Some(session) = self.sessions.first_mut() {
            session.stage = Stage::Queued;
            session.pushes = !is_shared && is_keeper(&session.host);
        }
    }

    /// Lets a claimant mirror the copy of `source`, which has this rank.
    pub(crate) fn mirror(
        &mut self,
        source: &NodeName,
        rank: Rank,
        cx: &mut Context<'_>,
    ) -> Mirroring {
        // The caller comes back only between sources, so the session with this one has ended.
        if self.source.as_ref() == Some(source) {
            return Mirroring::Done;
        }
        if !self.merged.is_empty() {
            return Mirroring::MustRestart;
        }
        self.source = Some(source.clone());
        let Some(session) = self.sessions.iter_mut().find(|it| it.host == *source) else {
            return match source == cx.host.name() {
                true => Mirroring::Done,
                false => Mirroring::MustRestart,
            };
        };
        let is_equal = session.peer_digest == Some(cx.digest(session.at_ms));
        session.way = Way::Pull(rank);
        session.stage = if is_equal { Stage::Done } else { Stage::Queued };
        while self.poll_done(cx).is_some() {}
        match is_equal {
            true => Mirroring::Done,
            false => Mirroring::InProgress,
        }
    }

    /// Ends the sessions of a claim whose copies are not `wanted`.
    pub(crate) fn pass_over(
        &mut self,
        is_wanted: impl Fn(&NodeName) -> bool,
        cx: &mut Context<'_>,
    ) {
        for session in self.sessions.iter_mut().filter(|it| !is_wanted(&it.host)) {
            // The floor of a copy that is not chosen may stand for deletes that never counted.
            session.stage = Stage::Done;
            session.floor = 0;
        }
        while self.poll_done(cx).is_some() {}
    }

    /// Tells the sessions which hosts were told that their copies are in sync.
    pub(crate) fn rely_on(&mut self, is_relied_on: impl Fn(&NodeName) -> bool) {
        for session in &mut self.sessions {
            session.is_relied_on = is_relied_on(&session.host);
            // The host checks the membership that declares it in sync against its last comparison. So that membership
            // has to wait until this session has ended.
            if session.way == Way::Push && !session.is_relied_on {
                self.in_sync.retain(|it| *it != session.host);
            }
        }
    }

    /// Ends the claim. Of the hosts for which `is_target` returns true, those that have answered
    /// with an equal copy need no comparison.
    pub(crate) fn end_claim(&mut self, is_target: impl Fn(&NodeName) -> bool, cx: &Context<'_>) {
        // The loop keeps `in_sync` in order only if that begins empty.
        assert!(
            self.is_claim && self.in_sync.is_empty(),
            "no copy is in sync before the claim ends"
        );
        self.is_claim = false;
        for merged in &mut self.merged {
            let at_ms = merged.at_ms.take().filter(|_| is_target(&merged.host));
            if at_ms.is_some_and(|at_ms| merged.digest == Some(cx.digest(at_ms))) {
                self.in_sync.push(merged.host.clone());
            }
        }
    }

    /// Compares copies with a host, and sends it the records that it lacks.
    pub(crate) fn bring_in_sync(&mut self, host: &NodeName, cx: &Context<'_>) {
        self.compare(host, true, cx);
    }

    /// Compares copies with a host that gets no records, and only hands over its own.
    pub(crate) fn take_newer(&mut self, host: &NodeName, cx: &Context<'_>) {
        self.compare(host, false, cx);
    }

    /// Begins a session, unless one with that host is in progress.
    fn compare(&mut self, host: &NodeName, pushes: bool, cx: &Context<'_>) {
        assert!(!self.is_claim, "a claimant compares no copies");
        if self.session(host).is_none() {
            self.begin(host, cx.copies.appended(), pushes);
        }
    }

    /// Only the `targets` get the next writes, so no other copy is or becomes in sync.
    pub(crate) fn keep_targets(&mut self, targets: &[NodeName]) {
        self.in_sync.retain(|host| targets.contains(host));
        for session in &mut self.sessions {
            // A host that should have no copy any more may still have newer records.
            session.pushes &= targets.contains(&session.host);
        }
    }

    /// Compares copies with the `targets` that are in reach and may lack records, except those
    /// that `may_wait`.
    pub(crate) fn advance(
        &mut self,
        targets: &[NodeName],
        may_wait: impl Fn(&NodeName, &Context<'_>) -> bool,
        sending: Sending,
        cx: &mut Context<'_>,
    ) {
        self.keep_targets(targets);
        self.rest_until.take_if(|at| *at <= cx.now.mono);
        for host in targets {
            let is_needed = !self.is_in_sync(host)
                && self.session(host).is_none()
                && !cx.host.reach.is_away(cx.slot, host);
            if is_needed && self.rest_until.is_none() && !may_wait(host, cx) {
                self.bring_in_sync(host, cx);
            }
        }
        for session in &mut self.sessions {
            match session.stage {
                // This host's disk must have all records that the digest covers.
                Stage::Waiting if session.covers <= cx.copies.committed() => {
                    session.stage = Stage::Queued;
                }
                Stage::AwaitingRate => session.transfer(sending, cx),
                _ => {}
            }
        }
    }

    /// Whether records are on their way to or from a host.
    pub(crate) fn is_transferring(&self, host: &NodeName) -> bool {
        self.session(host)
            .is_some_and(|it| matches!(it.stage, Stage::Fetching | Stage::Pushing))
    }

    /// Lets the sessions go on that have waited for room, if there is some now.
    pub(crate) fn unblock(&mut self, sending: Sending, cx: &mut Context<'_>) {
        for session in self
            .sessions
            .iter_mut()
            .filter(|it| it.stage == Stage::AwaitingWindow)
        {
            session.transfer(sending, cx);
        }
    }

    /// Starts the sessions that wait for credit, if the slot gets it.
    pub(crate) fn start_queued(&mut self, sending: Sending, cx: &mut Context<'_>) {
        for session in &mut self.sessions {
            // The position is that of the step in which the session began, however long it waits for credit.
            session.position.get_or_insert(sending.position);
        }
        let work = match sending.is_urgent {
            true => Work::Urgent,
            false => Work::Repair,
        };
        let queued = self
            .sessions
            .iter_mut()
            .filter(|it| it.stage == Stage::Queued);
        let mut queued = Vec::from_iter(queued);
        if !queued.is_empty() && cx.admit(work, queued.iter().map(|it| &it.host)) {
            for session in &mut queued {
                session.start(self.is_claim, sending, cx);
            }
        }
    }

    /// Continues the session with a host after its answer. The error says why this host cannot
    /// take the records in it. `is_beyond_cap` says that it takes them even above its memory cap.
    pub(crate) fn handle_response(
        &mut self,
        from: &NodeName,
        response: &Response,
        sending: Sending,
        is_beyond_cap: bool,
        cx: &mut Context<'_>,
    ) -> Result<(), WriteError> {
        let Some(place) = self.sessions.iter().position(|it| it.host == *from) else {
            return Ok(());
        };
        let way = self.sessions[place].way;
        match (self.sessions[place].stage, response) {
            (Stage::Comparing, Response::Compared { is_same: true, .. }) => self.mismatches = 0,
            (Stage::Comparing, Response::Compared { is_same: false, .. }) => {
                self.in_sync.retain(|host| host != from);
                // Copies that never become equal, for example in a full memory, must not be
                // compared all the time.
                self.rest_until = Some(cx.now.mono + MISMATCH_PAUSE * ((1 << self.mismatches) - 1));
                self.mismatches = MISMATCHES_MAX.min(self.mismatches + 1);
            }
            (Stage::Fetching, Response::Fetched { records }) if !records.is_empty() => {
                // A value whose tombstone this cache has dropped must not come back. Its sender gets a tombstone
                // instead.
                let (forgotten, new): (Vec<_>, _) = records
                    .iter()
                    .partition(|it| way == Way::Merge && floors::has_forgotten(&record_of(it), cx));
                self.sessions[place].to_send.extend(
                    forgotten
                        .iter()
                        .filter_map(|it| floors::tombstone_of(&record_of(it))),
                );
                self.take((from, way), &new, is_beyond_cap, cx)?;
                let bytes = records::bytes(records);
                cx.host.scheduler.windows.0.note_fetched(from, bytes);
                if !self.is_claim {
                    cx.throttle(bytes);
                }
            }
            _ => {}
        }
        // The session goes on only after the fetched records were accepted, so a refusal never lets it end as done. It
        // may then find own records that have to go.
        self.sessions[place].handle_response(response, sending, cx);
        let tombstones = std::mem::take(&mut self.sessions[place].to_store);
        self.take((from, way), &Vec::from_iter(&tombstones), is_beyond_cap, cx)
    }

    /// Stores the records that a session has brought.
    fn take(
        &mut self,
        (from, way): (&NodeName, Way),
        records: &[&Copied],
        is_beyond_cap: bool,
        cx: &mut Context<'_>,
    ) -> Result<(), WriteError> {
        if records.is_empty() {
            return Ok(());
        }
        let change = Vec::from_iter(records.iter().copied().map(record_of));
        // The copy is logged as partial before its first record changes, so that a crash leaves no false rank.
        if self.protocol.ranks_copies() {
            let intake = match way {
                _ if is_beyond_cap => Intake::Claim,
                Way::Merge => Intake::Stream,
                _ => Intake::Repair,
            };
            mirror::begin_change(0, (&change, intake), cx)?;
        }
        if way != Way::Merge {
            // `taken` advances even after an error, because some of the records may be stored.
            let replaced = mirror::replace(&change, is_beyond_cap, cx);
            self.taken = Some(cx.copies.appended());
            return replaced;
        }
        // This looks at the own values, so it precedes the records that may replace them.
        let were_dropped = self.were_dropped(from, records, cx);
        let mut stored = 0;
        let outcome = change.iter().try_for_each(|record| {
            cx.copies.observe(record.version.stamp);
            let applied = cx
                .copies
                .apply(&[*record], None, cx.slot, is_beyond_cap, cx.now);
            applied.inspect_err(|_| mirror::end_refused_change(cx))?;
            self.taken = Some(cx.copies.appended());
            stored += 1;
            Ok(())
        });
        // The records before a refused one stay, so these concern the other copies after an error too.
        if !self.is_claim && stored > 0 {
            let others = self.sessions.iter_mut().filter(|it| it.host != *from);
            if were_dropped {
                others.for_each(|it| it.pass_on(&records[..stored]));
            } else {
                // The other replicas may lack these records.
                self.in_sync.clear();
                others.for_each(|it| it.is_outdated = true);
            }
        }
        outcome
    }

    /// Whether these are tombstones that this host has had before and has dropped, and that hide none of its values.
    /// At the memory cap each comparison brings some, which would otherwise keep the copies out of sync.
    fn were_dropped(&self, from: &NodeName, records: &[&Copied], cx: &Context<'_>) -> bool {
        // While the session is outdated, a value of a third host may be on its way to the disk, where `find` misses it.
        self.has_merged(from, None)
            && self.session(from).is_some_and(|it| !it.is_outdated)
            && records.iter().map(|it| record_of(it)).all(|record| {
                let mut has_value = record.value.is_some();
                cx.copies.find(&record.key, &mut |own| {
                    has_value |= own.value.is_some();
                });
                !has_value && record.version.stamp <= cx.copies.dropped_stamp(cx.slot)
            })
    }

    /// Makes the claim wait until the disk has the records that this host stored as a replica.
    pub(crate) fn wait_for_disk(&mut self, cx: &Context<'_>) {
        self.taken = Some(cx.copies.appended());
    }

    /// Removes the next session that has ended, and notes its copy as merged. The copy is also in sync if an owner has
    /// pushed to it, and has got no records from a third host meanwhile.
    pub(crate) fn poll_done(&mut self, cx: &mut Context<'_>) -> Option<SyncSession> {
        let place = self
            .sessions
            .iter()
            .position(|it| it.stage == Stage::Done)?;
        let session = self.remove(place);
        floors::inherit(session.floor, cx);
        let host = &session.host;
        // `end_claim` compares the digest again. A push has changed that copy, so its digest is out of date then.
        let at_ms = (self.is_claim && !session.pushes).then_some(session.at_ms);
        self.merged.retain(|it| it.host != *host);
        let place = self.merged.partition_point(|it| it.host < *host);
        self.merged.insert(
            place,
            Merged {
                host: host.clone(),
                digest: session.peer_digest,
                at_ms,
            },
        );
        if let Err(place) = self.in_sync.binary_search(host)
            && !self.is_claim
            && session.pushes
            && !session.is_outdated
        {
            self.in_sync.insert(place, host.clone());
            self.lost.retain(|it| it != host);
        }
        Some(session)
    }

    /// The copy of a host may differ from this one.
    pub(crate) fn distrust(&mut self, host: &NodeName) {
        self.in_sync
            .retain(|it| it != host || planted::is(Bug::LevelForEver));
        let merged = self.merged.iter_mut().filter(|it| it.host == *host);
        merged.for_each(|it| it.at_ms = None);
    }

    pub(crate) fn abort(&mut self, host: &NodeName) -> Option<SyncSession> {
        self.source.take_if(|it| it == host);
        let place = self.sessions.iter().position(|it| it.host == *host)?;
        Some(self.remove(place))
    }

    /// The log has dropped the records after `kept`, and with them writes if `has_lost_writes`.
    /// Returns whether records of other hosts were among them.
    pub(crate) fn handle_dropped(&mut self, kept: Lsn, has_lost_writes: bool) -> bool {
        if has_lost_writes {
            // The replicas may have these writes, and the tombstones among them end some day.
            self.in_sync.clear();
            self.merged.clear();
        }
        for session in &mut self.sessions {
            session.covers = session.covers.min(kept);
        }
        self.taken.take_if(|taken| *taken > kept).is_some()
    }

    fn begin(&mut self, host: &NodeName, covers: Lsn, pushes: bool) -> &mut SyncSession {
        self.abort(host);
        // Sessions get odd exchange ids and offers even ones, so that no answer is taken for the other kind.
        self.begun.0 = self.begun.0.wrapping_add(2);
        let place = self.sessions.partition_point(|it| it.host < *host);
        let way = if self.protocol.mirrors() && !self.is_claim {
            Way::Push
        } else {
            Way::Merge
        };
        // After a fault, thousands of slots wait for credit with a session each. A vector would make room for four.
        // A claim begins several at once, and does not wait.
        if !self.is_claim {
            self.sessions.reserve_exact(1);
        }
        self.sessions.insert(
            place,
            SyncSession::new(host, self.begun.0 | 1, covers, pushes, way),
        );
        &mut self.sessions[place]
    }

    fn remove(&mut self, place: usize) -> SyncSession {
        let session = self.sessions.remove(place);
        // This frees the memory, because a shard has thousands of slots, and most have no session.
        if self.sessions.is_empty() {
            self.sessions = Vec::new();
        }
        session
    }
}

/// The pause after two comparisons in a row that found a difference. It about doubles with each further
/// one, up to 1.3 s at `MISMATCHES_MAX`.
const MISMATCH_PAUSE: Duration = Duration::from_millis(5);
const MISMATCHES_MAX: u32 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: each slot took room for four sessions, and kept it after the loss of their hosts.
    #[test]
    fn a_slot_has_memory_only_for_the_sessions_that_it_has_begun() {
        let hosts = ["a:1", "b:1"].map(|it| NodeName::parse(it).unwrap());
        let mut repair = Repair::default();
        for (host, sessions) in [(&hosts[0], 1), (&hosts[1], 2), (&hosts[0], 2)] {
            repair.begin(host, Lsn(0), true);
            assert_eq!(repair.sessions.capacity(), sessions);
        }
        for host in &hosts {
            assert_eq!(repair.abort(host).unwrap().host, *host);
        }
        assert_eq!(repair.sessions.capacity(), 0);
    }
}
