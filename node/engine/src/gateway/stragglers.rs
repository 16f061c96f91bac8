//! Holds a sequence back while an attempt of an earlier write, a *straggler*, may still be applied.
//!
//! Each attempt of a write carries a time limit in its `WriteId`, after which the owner refuses it. The gateway gives
//! the attempt up at that limit, and the client hears that at once. But an owner judges the limit by its own clock,
//! which may be behind, so the straggler could replace the client's next write. The next request of the sequence
//! therefore waits until the limit has passed on the slowest clock that the guarantees allow. A measured difference
//! cannot shorten that, because a clock may step.
//!
//! Reads wait too. Otherwise a write could appear after a read of its own connection has missed it.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::peer::NodeName;
use proto::planted::{self, Shortcut};
use proto::slot::Slot;
use proto::time::Now;
use proto::version::WriteId;

use super::order::OrderingKey;
use super::{Context, Gateway};
use crate::outbox::mail::Mail;

#[derive(Default)]
pub(super) struct Stragglers(BTreeMap<OrderingKey, Vec<Straggler>>);

struct Straggler {
    /// The id of the write, with the time limit of the attempt.
    id: WriteId,
    /// The thread of its client, by which a fence finds it together with `slot`.
    thread: u8,
    slot: Slot,
    /// The only host that can apply it, whose death ends the wait. `None` if that host may pass it on.
    host: Option<NodeName>,
    /// The latest end of the wait, whatever the wall clock does.
    until: Duration,
}

/// The host that has given an attempt up.
#[derive(Clone, Copy)]
pub(super) enum GivenUp {
    Here,
    /// The peer that has passed it on. Its own limit may be far shorter than this node's.
    ByPeer,
}

impl Gateway {
    /// The peer of an operation has not told its outcome. Call this before a pause or a new attempt forgets that peer.
    pub(super) fn note_silence(&mut self, index: u16, given_up: GivenUp, cx: &mut Context<'_>) {
        self.note_straggler(index, given_up, cx);
        self.unanswered
            .extend(self.operations.at(index).note_silence(cx.now));
    }

    /// Remembers the present attempt of an operation, if it is a client's write that may still be on its way.
    pub(super) fn note_straggler(&mut self, index: u16, given_up: GivenUp, cx: &mut Context<'_>) {
        let (operation, now) = (self.operations.at(index), cx.now);
        let is_under_way = operation.is_write()
            && operation.ordering_key.is_some()
            && !operation.attempt.has_landed;
        let Some(peer) = operation.peer().filter(|_| is_under_way) else {
            return;
        };
        // A direct write cannot get beyond this peer. That is only certain while its path is up.
        let is_direct = !operation.history.may_be_passed_on && self.slot_map.has(peer);
        let wait = Duration::from_millis(SKEW_MS_MAX + SLEW_MS);
        let until = match given_up {
            _ if planted::takes(Shortcut::NoWaitForSlowClock) => return,
            // The owner itself has answered, so the attempt is no longer on its way.
            GivenUp::ByPeer if is_direct => return,
            // The limit has passed on the peer's clock, but the owner's clock may be behind that one.
            GivenUp::ByPeer => now.mono + wait,
            // One wait covers a slow clock. The other one covers a limit that was extended for a clock that was ahead.
            GivenUp::Here => now.mono.max(operation.until) + 2 * wait,
        };
        let (ordering_key, request) = operation.in_sequence();
        let straggler = Straggler {
            id: request.write_id().expect("a write has an id"),
            thread: operation.terms.asker.thread(),
            slot: request.key.slot(),
            host: is_direct.then(|| peer.clone()),
            until,
        };
        if let Some(end) = straggler.end(now) {
            // The thread of the client has to know of it before the answer, after which the client could move. The
            // wall clock may step back, so only `until` is certain.
            match straggler.thread {
                _ if planted::takes(Shortcut::ClientMovesPastStraggler) => {}
                own if own == self.thread => self.expect_straggler(until),
                other => cx.outbox.mail(other, Mail::Straggler(until)),
            }
            self.sweep.expect(end);
            self.stragglers
                .0
                .entry(ordering_key)
                .or_default()
                .push(straggler);
        }
    }

    /// A write of this thread's clients may take effect until this time.
    pub(crate) fn expect_straggler(&mut self, until: Duration) {
        self.stragglers_until = self.stragglers_until.max(until);
    }

    /// Pauses the first operation of a sequence if a straggler could take effect after it. Returns whether it does.
    pub(super) fn waits_for_stragglers(&mut self, index: u16, now: Now) -> bool {
        let operation = self.operations.at(index);
        // The read for the outcome of a lost write need not wait. If it misses that write, it only answers "unknown".
        let ordering_key = operation
            .ordering_key
            .filter(|_| operation.lost_write.is_none());
        let Some(stragglers) = ordering_key.and_then(|it| self.stragglers.0.get(&it)) else {
            return false;
        };
        // A write that is repeated cannot overtake itself.
        let own = operation.in_sequence().1.write_id();
        let others = stragglers
            .iter()
            .filter(|it| !own.is_some_and(|own| it.is_of(own)));
        let Some(end) = others.filter_map(|it| it.end(now)).max() else {
            return false;
        };
        // A relay does not check for stragglers, so it must not become due during the pause.
        let relay_at = end + self.relay_delay();
        let operation = self.operations.at(index);
        operation.relay_at = operation.relay_at.max(relay_at);
        self.pause_until(index, end);
        true
    }
}

impl Stragglers {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub(super) fn has(&self, ordering_key: OrderingKey) -> bool {
        !self.is_empty() && self.0.contains_key(&ordering_key)
    }

    /// Whether any client of a thread has a straggler on a slot.
    pub(super) fn has_slot(&self, thread: u8, slot: Slot) -> bool {
        self.0
            .values()
            .flatten()
            .any(|it| it.thread == thread && it.slot == slot)
    }

    /// A read has found the record of a write. The write was sent only once, so no attempt of it is still on its way.
    pub(super) fn forget_write(&mut self, ordering_key: OrderingKey, write: WriteId) {
        if let Some(stragglers) = self.0.get_mut(&ordering_key) {
            stragglers.retain(|it| !it.is_of(write));
            if stragglers.is_empty() {
                self.0.remove(&ordering_key);
            }
        }
    }

    /// A dead host applies nothing.
    pub(super) fn forget_host(&mut self, host: &NodeName) {
        self.retain(|it| it.host.as_ref() != Some(host));
    }

    /// Forgets the stragglers that no host applies any more. Returns when to call this again.
    pub(super) fn sweep(&mut self, now: Now) -> Option<Duration> {
        self.retain(|it| it.end(now).is_some());
        self.0.values().flatten().filter_map(|it| it.end(now)).min()
    }

    fn retain(&mut self, keeps: impl Fn(&Straggler) -> bool) {
        self.0.retain(|_, stragglers| {
            stragglers.retain(&keeps);
            !stragglers.is_empty()
        });
    }
}

impl Straggler {
    /// Whether it is an attempt of this write. `WriteId::new` drops the time limit, which differs between attempts.
    fn is_of(&self, write: WriteId) -> bool {
        WriteId::new(self.id.0) == WriteId::new(write.0)
    }

    /// The end of the wait, at which an owner with the slowest clock refuses it. `None` if the wait is over.
    fn end(&self, now: Now) -> Option<Duration> {
        let left_ms = self.id.left_ms(now.wall_ms.saturating_sub(SKEW_MS_MAX))?;
        let end = self.until.min(now.mono + Duration::from_millis(left_ms));
        (end > now.mono).then_some(end)
    }
}

/// The difference between two hosts' clocks that docs/GUARANTEES.md allows.
pub(super) const SKEW_MS_MAX: u64 = 500;
/// Timers end early while a time service speeds their clocks up. This margin is a twelfth of a limit of one second plus
/// `SKEW_MS_MAX`.
const SLEW_MS: u64 = 125;
