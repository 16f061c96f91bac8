//! Relays requests whose owner this node cannot reach, although other nodes may. A third node serves
//! such a request like one of a client, and does not relay it again.
//!
//! This is the fallback of tunnels. Open rings have none, and on a busy host the failure
//! detector may open one only after the request's deadline.
//!
//! A relayed write must not replace the client's next one, and with `minority = refuse` must not be applied twice. So
//! a relay follows the rules of [retries](super::retries): a request that may have reached the owner is relayed only if
//! it is *repeatable*. Reads are, and with `minority = serve` plain puts and deletes are too. Other writes are relayed
//! only while no attempt of theirs can still be applied.

use std::time::Duration;

use proto::frame::RELAYED;
use proto::message::{Answer, FailureCode, Message};
use proto::time::Now;
use proto::version::WriteId;

use super::operation::Stage;
use super::stragglers::GivenUp;
use super::{Context, Gateway, add_route, elapsed_us};
use crate::ids::TAG_OPERATION;
use crate::request::{Asker, Terms};

impl Gateway {
    /// The terms of a new operation, and when it is relayed. If another node relayed the request to this
    /// one, it is not relayed again, and it ends before the other node gives it up.
    pub(super) fn terms(
        &self,
        asker: Asker,
        write: Option<WriteId>,
        now: Now,
    ) -> (Terms, Duration) {
        let (deadline, relay_at) = if asker.is_client() {
            (
                now.mono + self.request_deadline,
                now.mono + self.relay_delay(),
            )
        } else {
            let left_ms = write.and_then(|id| id.left_ms(now.wall_ms));
            let left = left_ms.map_or(Duration::MAX, Duration::from_millis);
            (now.mono + left.min(self.relayed_deadline()), Duration::MAX)
        };
        (Terms::new(asker, now.mono, deadline), relay_at)
    }

    /// How long a request tries to reach the owner before it is relayed.
    pub(super) fn relay_delay(&self) -> Duration {
        (self.request_deadline / 5).min(DELAY_MAX)
    }

    /// How long this node waits for a third node. Together with [`Gateway::relay_delay`], this leaves part of the
    /// request's deadline for another attempt.
    fn relay_timeout(&self) -> Duration {
        self.request_deadline / 2
    }

    /// How long this node works on a relayed request. This is shorter than [`Gateway::relay_timeout`], so that the
    /// asking node gets a reason and not a bare timeout.
    fn relayed_deadline(&self) -> Duration {
        self.request_deadline * 2 / 5
    }

    /// Relays an operation to a third node, if the router knows one that may reach the owner.
    pub(super) fn relay(&mut self, index: u16, cx: &mut Context<'_>) {
        let (delay, is_held_back) = (self.relay_delay(), self.hold_for_fence(index, cx));
        let operation = self.operations.at(index);
        if is_held_back {
            // An earlier request of the connection may still be in progress. It usually ends soon.
            operation.relay_at = cx.now.mono + delay / 10;
            return;
        }
        operation.relay_at = Duration::MAX;
        if matches!(operation.stage, Stage::Owner(_)) && !operation.is_repeatable() {
            // The owner may still apply it.
            return;
        }
        let silent = match &operation.stage {
            Stage::Owner(name) => Some(name),
            _ => operation.history.silent.as_ref(),
        };
        let name = cx.router.detour(&operation.position, silent, cx.now);
        let Some(name) = name.filter(|it| !self.avoided.contains(it)).cloned() else {
            // A suspicion may end before the request does.
            operation.relay_at = cx.now.mono + delay;
            return;
        };
        // This records the peer and the attempt that are given up, so it precedes the new attempt and its stage.
        self.note_silence(index, GivenUp::Here, cx);
        let until = cx.now.mono + self.relay_timeout();
        let operation = self.operations.next_attempt(index);
        // The silent owner may be dead: the next request has to look it up again.
        cx.router.forget(&operation.position);
        self.counters.relayed_requests += 1;
        // The write expires when this node gives the third one up, or it could replace the client's next write.
        operation.limit_write(until, self.clocks.ahead_ms(&name, cx.now), cx.now);
        operation.history.may_be_passed_on = true;
        operation.stage = Stage::Relay(name);
        operation.attempt.sent_at = cx.now.mono;
        operation.until = until;
        self.send_alone(index, TAG_OPERATION, RELAYED, cx);
        self.sweep.expect(until);
    }

    /// Handles the answer of the third node. If that node could not reach the owner either, the
    /// operation goes on as before.
    pub(super) fn relay_answered(
        &mut self,
        index: u16,
        message: Message<'_>,
        cx: &mut Context<'_>,
    ) {
        let delay = self.relay_delay();
        let operation = self.operations.at(index);
        let mut answer = match message {
            Message::Answer(answer) => answer,
            Message::Late(_) => {
                // Its clock is ahead. Relay the request again, with a time that suits this clock.
                operation.relay_at = cx.now.mono;
                return self.back_off(index, cx.now);
            }
            // A host that has shut this one out answers `NotOwner`.
            _ => return self.pause(index, cx),
        };
        // The third node repeats a repeatable write after a timeout. Its first attempt may then still be on its way.
        let was_repeated =
            operation.is_repeatable() && answer.route_mut().is_some_and(|it| it.timeouts > 0);
        if was_repeated || matches!(&answer, Answer::Failed(it) if it.code == FailureCode::Unknown)
        {
            self.note_straggler(index, GivenUp::ByPeer, cx);
        }
        let operation = self.operations.at(index);
        if let Answer::Failed(failed) = &answer {
            match failed.code {
                FailureCode::Unknown if !operation.is_repeatable() => {
                    return self.give_up(index, cx);
                }
                // These may be due to the third node, or may pass. The others are the owner's verdict on the request.
                FailureCode::Unknown
                | FailureCode::NoRoute
                | FailureCode::Overloaded
                | FailureCode::NotMember
                | FailureCode::Forbidden => {
                    operation.relay_at = cx.now.mono + delay;
                    operation.terms.is_doubtful |= failed.code == FailureCode::Unknown;
                    return self.pause(index, cx);
                }
                FailureCode::Invalid
                | FailureCode::MemoryFull
                | FailureCode::StorageFull
                | FailureCode::StorageFailed
                | FailureCode::TooFewHosts => {}
            }
        }
        if let Answer::Owner(owner) = &mut answer {
            owner.elapsed_us = elapsed_us(operation.terms.since, cx.now);
        }
        // The third node is one more hop, and its answer has the nodes that it has contacted.
        operation.route.count(1_u8, 0_u8);
        operation.route.cached = false;
        add_route(&mut answer, operation.route);
        self.note_detour(index);
        self.end(index, answer, cx);
    }
}

/// The longest time that a request tries to reach the owner before it is relayed.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// The most requests that one sweep relays. That is enough if a single owner cannot be reached. If
/// all nodes answer late because they are busy, it keeps relayed requests from making them busier.
pub(super) const PER_SWEEP: usize = 64;
