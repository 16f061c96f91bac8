//! A host that the ring names copies a slot before it claims it, so that the slot stays served during the transfer.
//!
//! The named host is the *learner*, and asks a *source*, the host that may serve the slot now. The source answers
//! `Wait`, keeps serving, sends the records, and gets the learner's requests. When the learner has all records, the
//! source finishes its writes, so that none ends as unknown. It then *releases* the learner with `Ready`, the call to
//! claim (`hand_over` in `node/replication/src/slot.rs`).
//!
//! A learner *stays away* while it has no room, its disk hangs, or it is on probation. Its request then has no
//! digest, which *declines* the slot, and the source serves as its *deputy*. When a request has a digest again, the
//! deputy sends the records and releases the learner like any other source.

use std::time::Duration;

use proto::membership::Term;
use proto::message::ReplyTo;
use proto::message::copies::{ExchangeId, Request, Response};
use proto::message::group::Progress;
use proto::peer::NodeName;

use crate::host::Host;
use crate::host::context::Context;
use crate::unhashed::Unhashed;

/// The side of the named host.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct CatchUp {
    /// The host that may serve the slot.
    pub(crate) source: NodeName,
    /// The hosts that were asked before.
    tried: Vec<NodeName>,
    /// Whether the source owes an answer by `due`. Otherwise it is asked again then.
    is_asked: bool,
    pub(crate) due: Duration,
    /// Whether the source has said that it serves.
    pub(crate) is_served: bool,
    /// Whether this host could not store the records, and so asks the source to serve even if that does not yet. Room
    /// alone does not clear this, because the deputy has to go on until this host has the records: see `move_on`.
    pub(crate) needs_deputy: bool,
    /// Whether a hanging disk or a probation was the reason, which the report must not show as a lack of room.
    is_unreliable: bool,
    /// Whether the last request has declined the slot.
    has_declined: bool,
}

impl CatchUp {
    /// Asks the first host that may serve the slot, if there is any.
    pub(crate) fn begin(
        hint: Option<&NodeName>,
        needs_deputy: bool,
        cx: &mut Context<'_>,
    ) -> Option<Self> {
        let source = next_source(hint, &[], cx)?;
        let mut catch_up = Self {
            source,
            tried: Vec::new(),
            is_asked: false,
            due: cx.now.mono,
            is_served: false,
            needs_deputy,
            is_unreliable: false,
            has_declined: false,
        };
        catch_up.advance(cx);
        Some(catch_up)
    }

    /// Whether the source serves because this host could not store the records.
    pub(crate) const fn is_delegated(&self) -> bool {
        self.is_served && self.needs_deputy
    }

    pub(crate) const fn lacks_room(&self) -> bool {
        self.is_delegated() && !self.is_unreliable
    }

    /// This host cannot store the records.
    pub(crate) fn note_full(&mut self, host: &Host) {
        self.needs_deputy = true;
        self.is_unreliable = host.is_unreliable();
    }

    /// The source, if it owes an answer.
    pub(crate) fn asked(&self) -> Option<&NodeName> {
        self.is_asked.then_some(&self.source)
    }

    /// The source, if its answer was due by `now`.
    pub(crate) fn silent(&self, now: Duration) -> Option<&NodeName> {
        (self.is_asked && self.due <= now).then_some(&self.source)
    }

    /// Takes the answer `Wait`: the source serves the slot. The request is repeated, or the source would forget it.
    pub(crate) fn wait(&mut self, cx: &Context<'_>) {
        self.is_asked = false;
        self.is_served = true;
        self.due = cx.now.mono + REPEAT_PAUSE;
    }

    /// Whether a call to claim answers an earlier request, and has crossed one that declines the slot. The source
    /// serves again when it reads that request, so this host has to ignore the call.
    pub(crate) fn is_overtaken(&self, exchange: ExchangeId) -> bool {
        self.has_declined && exchange != Some(DECLINE_EXCHANGE)
    }

    /// The source has told this host to claim. Returns whether it declines, because it has begun to stay away
    /// since it asked: a host hears of its probation only some time after its stall.
    pub(crate) fn decline(&mut self, cx: &mut Context<'_>) -> bool {
        // A source that was asked to be the deputy, and answers `Ready` without having served since, cannot be one.
        // If this host declined too, the slot would have no owner.
        let may_serve = self.is_served || !self.needs_deputy;
        // Unlike in `advance`, a log that has only just become full is no reason: the records are here already.
        let declines = may_serve && cx.host.stays_away();
        if declines {
            self.is_asked = false;
            self.is_served = false;
            self.due = cx.now.mono;
            self.advance(cx);
        }
        declines
    }

    /// Asks another host. Returns false if none is left.
    pub(crate) fn move_on(&mut self, hint: Option<&NodeName>, cx: &mut Context<'_>) -> bool {
        self.tried.push(self.source.clone());
        let Some(source) = next_source(hint, &self.tried, cx) else {
            return false;
        };
        self.source = source;
        self.due = cx.now.mono;
        self.is_asked = false;
        self.is_served = false;
        // A hint names a host that is said to serve the slot, and it stays the deputy. No other host has to begin
        // serving for a lack of room that is over. If it lasts, `advance` or the next refused record sets the flag
        // again.
        self.needs_deputy &= hint == Some(&self.source);
        self.advance(cx);
        true
    }

    /// Sends the request to the source, if it is due. An overdue answer is left to the deadlines of progress.
    pub(crate) fn advance(&mut self, cx: &mut Context<'_>) {
        if self.is_asked || self.due > cx.now.mono {
            return;
        }
        // While the source serves, no client waits for its answer. A host that has just joined waits as long as for its
        // claims, because its own copy may be old.
        let has_long_timeout = cx.host.is_new || self.is_served;
        let timeout = if has_long_timeout {
            cx.host.timeout()
        } else {
            cx.host.urgent_timeout()
        };
        self.is_asked = true;
        self.due = cx.now.mono + timeout;
        let has_room = !cx.host.stays_away() && !cx.copies.is_full();
        if !has_room {
            self.note_full(cx.host);
        }
        let (at_ms, needs_deputy) = (cx.now.wall_ms, self.needs_deputy);
        let request = Request::CatchUp {
            vnode: cx.vnode(),
            digest: has_room.then(|| cx.digest(at_ms)),
            at_ms,
            is_full: needs_deputy,
        };
        self.has_declined = !has_room;
        let exchange = self.has_declined.then_some(DECLINE_EXCHANGE);
        cx.ask(&self.source, exchange, request);
    }
}

/// The host to ask next, apart from those that were `tried`. The `hint` comes first, then the founder of a new ring,
/// which has all slots, and then the hosts after this one.
pub(crate) fn next_source(
    hint: Option<&NodeName>,
    tried: &[NodeName],
    cx: &Context<'_>,
) -> Option<NodeName> {
    let host = &*cx.host;
    let mut hosts = hint
        .into_iter()
        .chain(host.founder())
        .chain(host.placement.hosts_after(cx.slot));
    hosts
        .find(|it| *it != host.name() && !tried.contains(it) && !host.reach.is_lost(it))
        .cloned()
}

/// The side of the owner: the hosts that catch up. They get all writes.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Learners(Vec<Learner>);

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Learner {
    host: NodeName,
    /// The address for the answer to the learner's request. It is `None` once the learner is released.
    to: Option<Unhashed<ReplyTo>>,
    /// Whether the learner has asked this host to be its deputy.
    needs_deputy: bool,
    lacks: Lack,
    /// The learner is forgotten then, unless it asks again.
    until: Duration,
}

/// A learner's need before it claims.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Lack {
    Nothing,
    Records,
    /// Room for the records: it has declined the slot. A later request says when that has changed.
    Room,
}

impl Learners {
    /// Adds a learner, or replaces its earlier request. It is kept for two pauses, so that the next request is in time.
    pub(crate) fn add(
        &mut self,
        (host, to): (&NodeName, ReplyTo),
        lacks: Lack,
        needs_deputy: bool,
        now: Duration,
    ) {
        self.remove(host);
        self.0.push(Learner {
            host: host.clone(),
            to: Some(Unhashed(to)),
            needs_deputy,
            lacks,
            until: now + REPEAT_PAUSE * 2,
        });
    }

    pub(crate) fn remove(&mut self, host: &NodeName) {
        self.0.retain(|it| it.host != *host);
    }

    pub(crate) fn hosts(&self) -> impl Iterator<Item = &NodeName> {
        self.0.iter().map(|it| &it.host)
    }

    /// The hosts that were told to claim.
    pub(crate) fn released(&self) -> impl Iterator<Item = &NodeName> {
        let released = self.0.iter().filter(|it| it.to.is_none());
        released.map(|it| &it.host)
    }

    pub(crate) fn contains(&self, host: &NodeName) -> bool {
        self.hosts().any(|it| it == host)
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn lack_of(&self, host: &NodeName) -> Option<Lack> {
        self.0.iter().find(|it| it.host == *host).map(|it| it.lacks)
    }

    pub(crate) fn lack_records(&self) -> bool {
        self.0.iter().any(|it| it.lacks == Lack::Records)
    }

    /// Whether [`Learners::release`] would tell any learner to claim.
    pub(crate) fn has_ready(&self, has_records: impl Fn(&NodeName, bool) -> bool) -> bool {
        self.0.iter().any(|it| it.is_ready(&has_records))
    }

    /// Whether a learner has asked this host to be its deputy.
    pub(crate) fn need_deputy(&self) -> bool {
        self.0.iter().any(|it| it.needs_deputy)
    }

    pub(crate) fn next_due(&self) -> Option<Duration> {
        self.0.iter().map(|it| it.until).min()
    }

    pub(crate) fn expire(&mut self, now: Duration) {
        self.0.retain(|it| it.until > now);
    }

    /// Sends all learners to another host.
    pub(crate) fn refer(&mut self, other: &NodeName, host: &mut Host) {
        for Unhashed(to) in self.0.drain(..).filter_map(|it| it.to) {
            host.outbox.reply(
                to,
                Response::Elsewhere {
                    host: other.clone(),
                },
            );
        }
    }

    /// Tells those learners to claim that lack nothing, or lack only records for which `has_records` returns true. They
    /// stay learners while their claims are expected. The second argument of `has_records` says whether the learner
    /// needs a deputy: such a one waits even for a source that has no complete copy yet, because it is to get one.
    pub(crate) fn release(
        &mut self,
        has_records: impl Fn(&NodeName, bool) -> bool,
        term: Term,
        host: &mut Host,
        now: Duration,
    ) {
        for learner in self.0.iter_mut().filter(|it| it.is_ready(&has_records)) {
            if let Some(Unhashed(to)) = learner.to.take() {
                learner.until = now + CLAIM_WAIT_MAX;
                // This host is the deputy no longer, so it must not claim the slot for the learner again.
                learner.needs_deputy = false;
                host.outbox
                    .reply(to, Response::Progress(term, Progress::Ready));
            }
        }
    }
}

impl Learner {
    fn is_ready(&self, has_records: impl Fn(&NodeName, bool) -> bool) -> bool {
        self.to.is_some()
            && match self.lacks {
                Lack::Nothing => true,
                Lack::Records => has_records(&self.host, self.needs_deputy),
                Lack::Room => false,
            }
    }
}

/// The exchange id of a request without room. No offer and no session has it.
const DECLINE_EXCHANGE: u32 = 1 << 31;
/// The time after a `Wait` at which a learner repeats its request.
const REPEAT_PAUSE: Duration = Duration::from_secs(2);
/// How long an owner expects the claim of a learner that it has released. Requests may wait for so long.
const CLAIM_WAIT_MAX: Duration = Duration::from_secs(2);
