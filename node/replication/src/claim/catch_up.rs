//! A host that the ring names copies a slot before it claims it. Meanwhile the old host keeps
//! serving, sends the records, and gets the requests. That also lasts while the named host has no
//! room, its disk hangs, or it is on probation.
//! The old host finishes its writes before it tells the named one to claim, so
//! none ends as unknown.

use std::time::Duration;

use proto::membership::Term;
use proto::message::ReplyTo;
use proto::message::group::Progress;
use proto::peer::NodeName;

use crate::host::Host;
use crate::host::context::Context;
use crate::message::{ExchangeId, Request, Response};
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
    /// Whether this host could not store the records, and whether a hanging disk or a probation was the reason.
    pub(crate) is_full: bool,
    has_hung: bool,
    /// Whether the last request has said that this host has no room.
    has_declined: bool,
}

impl CatchUp {
    /// Asks the first host that may serve the slot, if there is any.
    pub(crate) fn begin(
        hint: Option<&NodeName>,
        is_full: bool,
        cx: &mut Context<'_>,
    ) -> Option<Self> {
        let source = next_source(hint, &[], cx)?;
        let mut catch_up = Self {
            source,
            tried: Vec::new(),
            is_asked: false,
            due: cx.now.mono,
            is_served: false,
            is_full,
            has_hung: false,
            has_declined: false,
        };
        catch_up.advance(cx);
        Some(catch_up)
    }

    /// Whether the source serves because this host could not store the records.
    pub(crate) const fn is_delegated(&self) -> bool {
        self.is_served && self.is_full
    }

    pub(crate) const fn lacks_room(&self) -> bool {
        self.is_delegated() && !self.has_hung
    }

    /// This host cannot store the records.
    pub(crate) fn note_full(&mut self, host: &Host) {
        self.is_full = true;
        self.has_hung = host.is_unreliable();
    }

    /// The source, if it owes an answer.
    pub(crate) fn asked(&self) -> Option<&NodeName> {
        self.is_asked.then_some(&self.source)
    }

    pub(crate) fn silent(&self, now: Duration) -> Option<&NodeName> {
        (self.is_asked && self.due <= now).then_some(&self.source)
    }

    /// The source serves the slot.
    pub(crate) fn wait(&mut self, cx: &Context<'_>) {
        self.is_asked = false;
        self.is_served = true;
        self.due = cx.now.mono + REPEAT_PAUSE;
    }

    /// Whether a call to claim has crossed a request without room. The source takes that request for a
    /// decline, so it serves again.
    pub(crate) fn is_overtaken(&self, exchange: ExchangeId) -> bool {
        self.has_declined && exchange != Some(DECLINE_EXCHANGE)
    }

    /// The source has told this host to claim. Returns whether it declines, because it has begun to stay away
    /// since it asked: a host hears of its probation only some time after its stall.
    pub(crate) fn decline(&mut self, cx: &mut Context<'_>) -> bool {
        // A source that was asked to serve and has never done so is not able to.
        let may_serve = self.is_served || !self.is_full;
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
        self.is_full &= hint == Some(&self.source);
        self.advance(cx);
        true
    }

    pub(crate) fn advance(&mut self, cx: &mut Context<'_>) {
        if self.is_asked || self.due > cx.now.mono {
            return;
        }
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
        let (at_ms, is_full) = (cx.now.wall_ms, self.is_full);
        let request = Request::CatchUp {
            vnode: cx.vnode(),
            digest: has_room.then(|| cx.digest(at_ms)),
            at_ms,
            is_full,
        };
        self.has_declined = !has_room;
        let exchange = self.has_declined.then_some(DECLINE_EXCHANGE);
        cx.ask(&self.source, exchange, request);
    }
}

/// The host to ask next, apart from those that were `tried`.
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
    /// The learner's request, until it is told to claim.
    to: Option<Unhashed<ReplyTo>>,
    is_full: bool,
    lacks: Lack,
    /// The learner is forgotten then, unless it asks again.
    until: Duration,
}

/// A learner's need before it claims.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Lack {
    Nothing,
    Records,
    /// Room on its disk. It asks again when it has some.
    Room,
}

impl Learners {
    pub(crate) fn add(
        &mut self,
        (host, to): (&NodeName, ReplyTo),
        lacks: Lack,
        is_full: bool,
        now: Duration,
    ) {
        self.remove(host);
        self.0.push(Learner {
            host: host.clone(),
            to: Some(Unhashed(to)),
            is_full,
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

    /// Whether this host has to serve in place of one without room.
    pub(crate) fn has_full(&self) -> bool {
        self.0.iter().any(|it| it.is_full)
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

    /// Tells the learners to claim that lack nothing, or for which `has_records` returns true. Its
    /// second argument says whether the learner is full.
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
                learner.is_full = false;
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
                Lack::Records => has_records(&self.host, self.is_full),
                Lack::Room => false,
            }
    }
}

/// The exchange id of a request without room. No offer and no session has it.
const DECLINE_EXCHANGE: u32 = 1 << 31;
const REPEAT_PAUSE: Duration = Duration::from_secs(2);
/// How long an owner expects the claim of a learner that it has released. Requests may wait for so long.
const CLAIM_WAIT_MAX: Duration = Duration::from_secs(2);
