//! Sends a client's requests in runs, without waiting for the answers to earlier ones.
//!
//! Requests of one line that travel in one run form a *chain*. The owner carries them out in their
//! order, and refuses all behind one that it does not carry out. If an attempt fails, its request waits
//! until the whole chain has settled, and the rest is sent again in order. A request is not sent again
//! once a later one may have taken effect: it is *overtaken*, and fails. Only plain writes with
//! `minority = serve` are all repeated.

use proto::chord::Router;
use proto::codec::batch;
use proto::message::{Answer, Failed, FailureCode, RequestId, Route};
use proto::peer::NodeName;
use proto::planted::{self, Shortcut};
use proto::time::Now;

use super::Gateway;
use super::operation::{Length, Operation, READ_TIMEOUT_MIN, Stage, Task};
use super::order::{Access, Line};
use super::output::GatewayOutput;
use super::runs::Run;
use crate::ids::{self, TAG_BATCHED};

impl Gateway {
    /// The number of the operation that an answer with this id concerns.
    pub(crate) fn operation_of(&mut self, id: RequestId, router: &Router) -> Option<RequestId> {
        self.promote(id, router);
        self.operations.sent_as(id)
    }

    /// Turns the members of some runs into operations.
    pub(super) fn promote_all(&mut self, router: &Router, is_meant: impl Fn(&Run) -> bool) {
        let meant = self.runs.awaited().filter(|it| is_meant(it));
        for id in Vec::from_iter(meant.flat_map(Run::ids)) {
            self.promote(id, router);
        }
    }

    /// Turns the members into operations whose answers are not prompt, and plans the next look.
    pub(super) fn promote_late(&mut self, router: &Router, now: Now) {
        let timeout = READ_TIMEOUT_MIN.min(self.relay_delay());
        self.promote_all(router, |it| it.since.mono + timeout <= now.mono);
        if let Some(oldest) = self.runs.awaited().next() {
            self.sweep.expect(oldest.since.mono + timeout);
        }
    }

    /// Turns a member into the operation that it would be if it had been one from the start.
    pub(super) fn promote(&mut self, id: RequestId, router: &Router) {
        let Some((run, &member)) = self.runs.member(id) else {
            return;
        };
        let (mut request, since) = (run.request_of(&member), run.since);
        let (position, access) = (request.slot().position(), Access::of(&request));
        let (terms, relay_at) = self.terms(member.asker, None, since);
        let mut operation = Operation {
            line: Some(member.line),
            former_id: Some(ids::released(id)),
            asked: 1,
            is_sent_once: self.sends_once && request.is_write(),
            route: FIRST_ROUTE,
            ..Operation::new(
                terms,
                Task::Request(request.into_owned()),
                position,
                relay_at,
            )
        };
        operation.expect_owner(&run.host, router.rtt().timeout(&run.host), 0, since);

        self.sweep.expect(operation.due());
        let number = self.operations.insert(operation);
        self.runs.remove(id);
        self.order.join(member.line, number.instance(), access);
        self.order
            .note_run(member.line, number.instance(), id.sequence());
    }

    /// Puts the present attempt of an operation into a run. Returns `None` if it has to travel alone.
    pub(super) fn add_operation(
        &mut self,
        number: RequestId,
        host: &NodeName,
        now: Now,
    ) -> Option<()> {
        let run = self.run_of(number.instance(), self.slot_map.place(host)?, Some(now))?;
        self.join_run(number, run, 0)
    }

    /// The run that an operation may join: see [`Gateway::run_for`].
    fn run_of(&mut self, index: u16, place: usize, opens_at: Option<Now>) -> Option<u64> {
        let it = Some(self.operations.at(index)).filter(|it| it.length == Length::Unknown)?;
        let (slot, bytes) = (it.slot_of_client()?, it.held_bytes());
        self.run_for(place, slot, bytes, opens_at)
    }

    fn join_run(&mut self, number: RequestId, run: u64, flags: u16) -> Option<()> {
        let it = self.operations.get_mut(number)?;
        let (line, request) = (it.line?, it.task.request()?.borrowed());
        let sender = (ids::with_tag(number, it.tag(TAG_BATCHED)), &it.terms.asker);
        self.runs.add_operation(run, sender, flags, &request);
        self.order.note_run(line, number.instance(), run as u32);
        Some(())
    }

    /// Sends the operations that wait in a line, as far as they can join the run of the earlier ones.
    pub(super) fn add_followers(&mut self, line: Line, router: &Router, now: Now) {
        while let Some((index, last)) = self.order.follower(line)
            && !self.operations.at(index).is_overtaken
            && let Some(host) = self.runs.get(last).map(|it| it.host.clone())
            && let Some(place) = self.slot_map.place(&host)
            && let Some(run) = self.run_of(index, place, None)
            && run as u32 == last
        {
            let number = self.operations.number_of(index);
            let (number, operation) = self.operations.next_attempt(number).expect("it waits");
            operation.end_queue(now);
            let (rto, ahead_ms) = (
                router.rtt().timeout(&host),
                self.clocks.ahead_ms(&host, now),
            );
            (operation.route.cached, operation.route.rpcs) = (true, 1);
            operation.expect_owner(&host, rto, ahead_ms, now);
            operation.chain();
            self.sweep.expect(operation.due());
            self.join_run(number, run, batch::FOLLOWS);
            for earlier in self.order.earlier(line, index) {
                if !self.operations.at(earlier).chain() {
                    break;
                }
            }
        }
    }

    /// An attempt has failed. The operation waits for the others of its line that are under way.
    pub(super) fn requeue(&mut self, number: RequestId) {
        let index = number.instance();
        let operation = self.operations.at(index);
        let (Some(line), Some(request)) = (operation.line, operation.task.request()) else {
            unreachable!("a line has requests of a client");
        };
        let access = match operation.length {
            Length::Unknown => Access::of(request),
            Length::Long(_) | Length::Granted => Access::Write,
        };
        let may_be_applied = operation.terms.is_doubtful;
        (operation.stage, operation.is_chained) = (Stage::Queue, false);
        // The first of the line tries alone next, so that a refusal is not repeated for all of them.
        operation.failures = self.order.earlier(line, index).next().is_none().into();
        if may_be_applied {
            self.overtake(index, true);
        }
        let (operations, outputs) = (&self.operations, &mut self.outputs);
        let begin = |next| outputs.push_back(GatewayOutput::Begin(operations.number_of(next)));
        self.order.requeue(line, (index, access), begin);
    }

    /// An operation of a chain ends with this answer.
    pub(super) fn end_chained(&mut self, number: RequestId, answer: &Answer<&[u8]>) {
        let is_refused = matches!(answer, Answer::Failed(it)
        if !matches!(it.code, FailureCode::Unknown | FailureCode::Invalid));
        if !is_refused {
            self.overtake(number.instance(), false);
        }
    }

    /// An operation may have taken effect, so the earlier ones of its line must not do so from now on.
    /// `will_wait` says that it does not end yet.
    fn overtake(&mut self, index: u16, will_wait: bool) {
        let later = self.operations.at(index);
        let Some(line) = later
            .line
            .filter(|_| !planted::takes(Shortcut::FollowerRuns))
        else {
            return;
        };
        let is_plain_write = |it: &Operation| it.is_write() && it.is_repeatable();
        let (is_write, is_repeated) = (later.began_as_write(), will_wait && is_plain_write(later));
        for earlier in self.order.earlier(line, index) {
            let earlier = self.operations.at(earlier);
            // Plain writes that are all repeated in their order end with the right values.
            let is_restored = is_repeated && is_plain_write(earlier);
            earlier.is_overtaken |= (is_write || earlier.is_write()) && !is_restored;
        }
    }
}

/// The failure of an overtaken request that no owner has carried out.
pub(super) fn overtaken() -> Failed {
    Failed {
        code: FailureCode::Overloaded,
        reason:
            "the owner has changed or failed, and a later request of this connection on the slot \
                 may have run: nothing was changed, try again"
                .into(),
    }
}

/// The route of a request that has gone straight to the owner in the slot map.
const FIRST_ROUTE: Route = Route {
    rpcs: 1,
    timeouts: 0,
    cached: true,
};
