//! Relays requests whose owner this node cannot reach, although other nodes may. A third node serves
//! such a request like one of a client, and does not relay it again.
//!
//! This is the fallback of tunnels. Open rings and old peers have none, and on a busy host the failure
//! detector may open one only after the request's deadline.

use std::time::Duration;

use proto::chord::Router;
use proto::message::{Answer, FailureCode, Message, RequestId, Route};
use proto::time::Now;
use proto::version::WriteId;

use super::operation::Stage;
use super::{End, Gateway, GatewayOutput, elapsed_us};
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
        let deadline = self.request_deadline;
        let (deadline, relay_at) = if asker.is_client() {
            (now.mono + deadline, now.mono + self.relay_delay())
        } else {
            let left_ms = write.and_then(|id| id.left_ms(now.wall_ms));
            let left = left_ms.map_or(Duration::MAX, Duration::from_millis);
            (now.mono + left.min(deadline * 2 / 5), Duration::MAX)
        };
        let terms = Terms {
            asker,
            since: now.mono,
            deadline,
            is_doubtful: false,
        };
        (terms, relay_at)
    }

    /// How long a request tries to reach the owner before it is relayed.
    pub(super) fn relay_delay(&self) -> Duration {
        (self.request_deadline / 5).min(DELAY_MAX)
    }

    /// Relays an operation to a third node, if the router knows one that may reach the owner.
    pub(super) fn relay(&mut self, number: RequestId, router: &mut Router, now: Now) {
        let (delay, is_held_back) = (self.relay_delay(), self.hold_for_fence(number));
        let Some(operation) = self.operations.get_mut(number) else {
            return;
        };
        if is_held_back {
            operation.relay_at = now.mono + delay / 10;
            return;
        }
        operation.relay_at = Duration::MAX;
        if matches!(operation.stage, Stage::Owner { .. }) && !operation.is_repeatable() {
            // The owner may still apply it.
            return;
        }
        let silent = match &operation.stage {
            Stage::Owner { name, .. } => Some(name),
            _ => operation.silent.as_ref(),
        };
        let name = router.detour(&operation.position, silent, now);
        let Some(name) = name.filter(|it| !self.avoided.contains(it)).cloned() else {
            // A suspicion may end before the request does.
            operation.relay_at = now.mono + delay;
            return;
        };
        let Some((number, operation)) = self.operations.next_attempt(number) else {
            return;
        };
        // The silent owner may be dead: the next request has to look it up again.
        router.forget(&operation.position);
        self.counters.relayed_requests += 1;
        self.outputs.extend(operation.note_silence(now));
        let until = now.mono + self.request_deadline / 2;
        operation.limit_write(until, self.clocks.ahead_ms(&name, now), now);
        operation.may_be_passed_on = true;
        operation.stage = Stage::Relay {
            name: name.clone(),
            since: now.mono,
            until,
        };
        self.outputs.push_back(GatewayOutput::Ask {
            to: name,
            number,
            is_relayed: true,
        });
        self.sweep.expect(until);
    }

    /// Handles the answer of the third node. If that node could not reach the owner either, the
    /// operation goes on as before.
    pub(super) fn relay_answered<'a>(
        &mut self,
        number: RequestId,
        message: Message<'a>,
        router: &mut Router,
        now: Now,
    ) -> Option<End<'a>> {
        let delay = self.relay_delay();
        let operation = self.operations.get_mut(number)?;
        // Only a node that does not know the flag `RELAYED` sends another message.
        let mut answer = match message {
            Message::Answer(answer) => answer,
            Message::Late { .. } => {
                // Its clock is ahead. Relay the request again, with a time that suits this clock.
                operation.relay_at = now.mono;
                self.back_off(number, now);
                return None;
            }
            _ => {
                self.pause(number, router, now);
                return None;
            }
        };
        if let Answer::Failed(failed) = &answer {
            match failed.code {
                FailureCode::Unknown if !operation.is_repeatable() => {
                    self.give_up(number, router, now);
                    return None;
                }
                FailureCode::Unknown
                | FailureCode::NoRoute
                | FailureCode::Overloaded
                | FailureCode::NotMember
                | FailureCode::Forbidden => {
                    operation.relay_at = now.mono + delay;
                    operation.terms.is_doubtful |= failed.code == FailureCode::Unknown;
                    self.pause(number, router, now);
                    return None;
                }
                FailureCode::Invalid
                | FailureCode::MemoryFull
                | FailureCode::StorageFull
                | FailureCode::StorageFailed
                | FailureCode::TooFewHosts => {}
            }
        }
        if let Answer::Owner(owner) = &mut answer {
            owner.elapsed_us = elapsed_us(operation.terms.since, now);
        }
        if let Some(route) = answer.route_mut() {
            *route = Route {
                rpcs: route.rpcs.saturating_add(1),
                timeouts: route.timeouts.saturating_add(operation.route.timeouts),
                cached: false,
            };
        }
        self.finish(number, answer, now)
    }
}

/// The longest time that a request tries to reach the owner before it is relayed.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// The most requests that one sweep relays. That is enough if a single owner cannot be reached. If
/// all nodes answer late because they are busy, it keeps relayed requests from making them busier.
pub(super) const PER_SWEEP: usize = 64;
