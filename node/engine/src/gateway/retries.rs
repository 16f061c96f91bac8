//! Attempts that have failed, and the pauses before the next ones.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::chord::Router;
use proto::message::{Answer, FailureCode, Message, Request, RequestId};
use proto::peer::NodeName;
use proto::time::Now;

use super::Gateway;
use super::operation::{Operation, Stage, Task};
use crate::request::{Terms, failure};

/// When a link to a peer broke or could not be made.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lost {
    at: Duration,
    /// Whether there was a link. The peer may still apply writes that it has received over it.
    pub(super) was_up: bool,
}

impl Gateway {
    /// The link to a peer broke, or could not be made. The next sweep moves on the operations that
    /// wait for the peer, because looking through all operations for each lost peer would cost too
    /// much.
    pub(crate) fn handle_unreachable(&mut self, name: &NodeName, was_up: bool, now: Now) {
        if self.operations.len() > 0 {
            let at = now.mono;
            self.lost.insert(name.clone(), Lost { at, was_up });
            self.sweep.expect(at);
        }
    }

    /// Takes back a request that this node does not serve, and asks the host that has served the
    /// key so far, if that is known. If the node owns the key, it serves it soon: tries again after
    /// a pause, which grows with the time that the request has waited.
    pub(crate) fn take_back(
        &mut self,
        mut terms: Terms,
        mut request: Request<&[u8]>,
        former_host: Option<NodeName>,
        router: &mut Router,
        now: Now,
    ) {
        let position = request.slot().position();
        if !terms.asker.is_client() {
            let (own, _) = self.terms(terms.asker, request.write_id(), now);
            terms.deadline = terms.deadline.min(own.deadline);
        }
        self.own_until = self.own_until.max(terms.deadline);
        let Some(number) = self.admit_request(&terms, &mut request, Duration::MAX) else {
            return;
        };
        if let Some(host) = former_host {
            self.pass_on(number, &host, router, now);
        } else if router.owns(&position) {
            let waited = now.mono.saturating_sub(terms.since);
            let pause = (waited / 2).clamp(PAUSE_MIN, PAUSE_MIN * (1 << PAUSE_DOUBLINGS));
            self.pause_until(number, now.mono + pause);
        } else {
            self.begin(number, router, now);
        }
    }

    /// Asks the host that still serves a key of this node.
    fn pass_on(&mut self, number: RequestId, host: &NodeName, router: &Router, now: Now) {
        if let Some(operation) = self.operations.get_mut(number) {
            operation.route.rpcs = 1;
            operation.is_diverted = true;
        }
        self.ask_owner(number, host, router, now);
    }

    /// Returns a request that this node can serve by now; the caller removes it. If the node cannot, asks
    /// the host that still serves the key, which `can_serve` names, or tries again after a pause.
    pub(crate) fn hand_over(
        &mut self,
        number: RequestId,
        can_serve: impl FnOnce(&mut Request<Vec<u8>>) -> Result<(), Option<NodeName>>,
        router: &mut Router,
        now: Now,
    ) -> Option<(Terms, Request<Vec<u8>>)> {
        let operation = self.operations.get_mut(number)?;
        if !operation.terms.asker.is_client() && operation.is_write() {
            // The gateway of another node repeats its writes itself. This one may be old: applied
            // now, it could replace the client's next write.
            let failed = failure(FailureCode::NotMember);
            self.end(number, Answer::Failed(failed), now);
            return None;
        }
        if let Task::Request(request) = &mut operation.task
            && let Err(former_host) = can_serve(request)
        {
            match former_host {
                Some(host) => self.pass_on(number, &host, router, now),
                None => self.pause(number, router, now),
            }
            return None;
        }
        match &operation.task {
            Task::Request(request) => Some((operation.terms, request.clone())),
            Task::Lookup(_) => None,
        }
    }

    /// The peer does not own the key: looks again, from the second time on after a pause.
    pub(super) fn disowned(&mut self, number: RequestId, router: &mut Router, now: Now) {
        let Some(operation) = self.operations.get_mut(number) else {
            return;
        };
        self.counters.disowned += 1;
        router.forget(&operation.position);
        if operation.failures == 0 {
            operation.failures = 1;
            let is_own = router.owns(&operation.position);
            self.seek(number, is_own, router, now);
        } else {
            self.back_off(number, now);
        }
    }

    /// Forgets the cached owner, and waits a little before the next attempt.
    pub(super) fn pause(&mut self, number: RequestId, router: &mut Router, now: Now) {
        if let Some(operation) = self.operations.get_mut(number) {
            router.forget(&operation.position);
        }
        self.back_off(number, now);
    }

    /// Waits before the next attempt, longer after each failure.
    pub(crate) fn back_off(&mut self, number: RequestId, now: Now) {
        let Some(operation) = self.operations.get_mut(number) else {
            return;
        };
        let pause = PAUSE_MIN * (1 << operation.failures.min(PAUSE_DOUBLINGS));
        operation.failures = operation.failures.saturating_add(1);
        self.pause_until(number, now.mono + pause);
    }

    fn pause_until(&mut self, number: RequestId, until: Duration) {
        if let Some(operation) = self.operations.get_mut(number) {
            operation.stage = Stage::Pause { until };
            self.sweep.expect(until);
        }
    }

    /// A peer has not answered in time. Tries again, unless the request must not be applied twice,
    /// or is a write that the gateway of another node repeats by itself.
    pub(super) fn missed(&mut self, number: RequestId, router: &mut Router, now: Now) {
        let patience = self.relay_patience();
        if let Some(operation) = self.operations.get_mut(number) {
            if matches!(operation.stage, Stage::Relay { .. }) {
                // Another node may reach the owner. If the owner has the write, it answers at once.
                operation.relay_at = now.mono + patience;
            }
            self.outputs.extend(operation.note_silence(now));
            let is_passed_on = operation.is_passed_on(router) && operation.is_write();
            if operation.is_repeatable() && !is_passed_on {
                self.pause(number, router, now);
            } else {
                router.forget(&operation.position);
                self.fail(number, FailureCode::NoRoute, now);
            }
        }
    }
}

/// Whether the peer of an operation was lost, so that another attempt may begin. After a link has
/// broken, a write waits until no new link can be made, or until the peer must not apply it any
/// more. Otherwise the peer could apply it after the client's next write.
pub(super) fn is_lost(operation: &Operation, lost: &BTreeMap<NodeName, Lost>) -> bool {
    let Stage::Owner { name, since, .. } = &operation.stage else {
        return false;
    };
    let lost = lost.get(name).filter(|lost| lost.at >= *since);
    lost.is_some_and(|lost| !lost.was_up || !operation.is_write())
}

/// Whether a peer has refused a request for a reason that may pass soon, and has changed nothing.
pub(super) fn is_refusal(message: &Message<'_>) -> bool {
    match message {
        Message::NotOwner | Message::Late { .. } => true,
        Message::Answer(Answer::Failed(failed)) => matches!(
            failed.code,
            FailureCode::NotMember | FailureCode::NoRoute | FailureCode::Overloaded
        ),
        _ => false,
    }
}

/// The first pause before the next attempt. It doubles up to [`PAUSE_DOUBLINGS`] times.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_DOUBLINGS: u16 = 5;

#[cfg(test)]
mod tests {
    use proto::id::Id;
    use proto::key::Key;

    use super::*;
    use crate::request::{Asker, Ticket};

    #[test]
    fn a_write_is_not_repeated_at_once_when_a_link_breaks() {
        let name = NodeName::parse("a:1").unwrap();
        let second = Duration::from_secs(1);
        let may_repeat = |request: Request<Vec<u8>>, at: Duration, was_up: bool| {
            let terms = Terms {
                asker: Asker::Front {
                    core: 0,
                    ticket: Ticket(1),
                },
                since: Duration::ZERO,
                deadline: second * 5,
                is_doubtful: false,
            };
            let mut operation =
                Operation::new(terms, Task::Request(request), Id::ZERO, Duration::MAX);
            operation.stage = Stage::Owner {
                name: name.clone(),
                since: second,
                until: second * 2,
            };
            is_lost(
                &operation,
                &BTreeMap::from([(name.clone(), Lost { at, was_up })]),
            )
        };
        let key = Key::from_name("key");
        let put = || Request::put(key, 0, vec![1]);
        assert!(
            !may_repeat(put(), second, true),
            "the peer may still apply it"
        );
        assert!(may_repeat(put(), second, false), "the peer is dead");
        assert!(may_repeat(Request::get(key), second, true));
        assert!(
            !may_repeat(put(), second / 2, false),
            "lost before it was asked"
        );
    }
}
