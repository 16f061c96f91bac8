//! The clients of a world: they send requests, pass the answers to `history` to be judged, and
//! check that every answer comes in time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use engine::request::Ticket;
use harness::random::Dice;
use proto::id::Id;
use proto::message::{Answer, FailureCode, LookupAnswer, LookupMode, Request, Route};
use proto::slot::Slot;

use super::coverage::{Coverage, RarePath};
use super::founding::check_two_disks;
use super::history::{History, Sight, WriteId};
use super::host::Asked;
use super::node_events::NodeState;
use super::room::RENEWED_DEADLINES_MAX;
use super::swarm::Load;
use super::world::{Connection, World};
use crate::log_oracle::Found;
use crate::log_script::{key_of, name_of, number_of};

/// The clients with their open requests.
pub(super) struct Clients {
    asked: BTreeMap<Ticket, Pending>,
    /// The request whose answer is kept for [`Clients::take_awaited`].
    awaited: Option<Ticket>,
    /// The kept answer, once it has come.
    answer: Option<Answer<Vec<u8>>>,
    /// Requests to nodes that have ended since. An answer that was already in transit is ignored.
    forgotten: BTreeSet<Ticket>,
    /// For each node that was paused, the time at which the pause ends.
    excused: BTreeMap<usize, Duration>,
    heard: VecDeque<Heard>,
    /// Whether the ring promises that each acknowledged write is on two disks.
    pub(super) needs_two_disks: bool,
    /// Whether [`Clients::ask_any`] sends nothing.
    pub(super) are_resting: bool,
    dice: Dice,
}

/// The end of a request of [`Clients::call`].
pub(super) struct Heard {
    pub(super) ticket: Ticket,
    /// `None` if the node has ended.
    pub(super) answer: Option<Answer<Vec<u8>>>,
    /// Whether a repeatable write may have reached an owner more than once.
    pub(super) may_repeat: bool,
}

/// An open request.
struct Pending {
    what: What,
    node: usize,
    /// The latest time for the answer.
    by: Duration,
    sent: Sight,
    /// The slot of the key, unless it is a lookup.
    slot: Option<Slot>,
    /// Whether the node that was asked owned the key.
    is_own: bool,
    /// The shard of a lookup that had to fail when it was sent.
    doomed_at: Option<u8>,
}

#[derive(Clone, Copy, Debug)]
enum What {
    Put(WriteId),
    Delete(WriteId),
    Get,
    Lookup(Id),
    /// A request of the ledger, the workload or a pipeline.
    Call {
        is_program: bool,
    },
}

impl Clients {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            asked: BTreeMap::new(),
            awaited: None,
            answer: None,
            forgotten: BTreeSet::new(),
            excused: BTreeMap::new(),
            heard: VecDeque::new(),
            needs_two_disks: false,
            are_resting: false,
            dice: Dice::new(seed ^ 0xc11e_0475),
        }
    }

    /// Sends a random request to a random node.
    pub(super) fn ask_any(&mut self, world: &mut World, history: &mut History, load: &Load) {
        let node = self.dice.index(world.setup().nodes);
        if self.are_resting || world.state(node) != NodeState::Serving {
            return;
        }
        let key = self.dice.index(load.keys);
        let roll = self.dice.below(load.of);
        if roll < load.puts {
            let bytes = 8 + self.dice.below(load.bytes_max - 7);
            let bytes = usize::try_from(bytes).expect("short values");
            let ttl_s = if self.dice.one_in(load.short_one_in) {
                u32::try_from(1 + self.dice.below(4)).expect("seconds")
            } else {
                [0, 600][bytes % 2]
            };
            self.put(world, history, node, key, bytes, ttl_s);
        } else if roll < load.puts + load.deletes {
            self.delete(world, history, node, key);
        } else if roll < load.puts + load.deletes + load.lookups {
            let anywhere = Id::from_high(self.dice.roll());
            // Only the slots of the keys exist, so only these can be in doubt.
            let target = [anywhere, name(key).position()][key % 2];
            let mode = [
                LookupMode::Cached,
                LookupMode::Recursive,
                LookupMode::Iterative,
                LookupMode::Traced,
            ][self.dice.index(4)];
            self.look_up(world, history, node, target, mode);
        } else {
            self.get(world, history, node, key);
        }
    }

    /// Puts a value through a node.
    pub(super) fn put(
        &mut self,
        world: &mut World,
        history: &mut History,
        node: usize,
        key: usize,
        bytes: usize,
        ttl_s: u32,
    ) -> Option<Ticket> {
        let sent = sight(world, history, key);
        let id = history.put(sent.clone(), bytes, ttl_s);
        let value = history.value(id);
        let mut request = Request::put(name(key), ttl_s, value);
        request.name = name_of(key as u16).map(<[u8]>::to_vec);
        let ticket = self.ask(world, node, Asked::Key(request), What::Put(id), sent);
        if ticket.is_none() {
            history.refused(id);
        }
        ticket
    }

    /// Deletes a key through a node.
    pub(super) fn delete(
        &mut self,
        world: &mut World,
        history: &mut History,
        node: usize,
        key: usize,
    ) -> Option<Ticket> {
        let sent = sight(world, history, key);
        let id = history.delete(sent.clone());
        let request = Asked::Key(Request::delete(name(key)));
        let ticket = self.ask(world, node, request, What::Delete(id), sent);
        if ticket.is_none() {
            history.refused(id);
        }
        ticket
    }

    /// Reads a key through a node.
    pub(super) fn get(
        &mut self,
        world: &mut World,
        history: &History,
        node: usize,
        key: usize,
    ) -> Option<Ticket> {
        let sent = sight(world, history, key);
        let request = Asked::Key(Request::get(name(key)));
        self.ask(world, node, request, What::Get, sent)
    }

    /// Looks up the owner of a position through a node.
    pub(super) fn look_up(
        &mut self,
        world: &mut World,
        history: &History,
        node: usize,
        target: Id,
        mode: LookupMode,
    ) -> Option<Ticket> {
        let sent = sight(world, history, 0);
        let request = Asked::Lookup(target, mode);
        self.ask(world, node, request, What::Lookup(target), sent)
    }

    /// Sends a request of the ledger or the workload. [`Clients::poll_heard`] returns its end.
    pub(super) fn call(
        &mut self,
        world: &mut World,
        history: &History,
        node: usize,
        request: Request<Vec<u8>>,
    ) -> Option<Ticket> {
        let sent = sight(world, history, number_of(&request.key).unwrap_or(0));
        let is_program = request.is_call();
        let what = What::Call { is_program };
        self.ask(world, node, Asked::Key(request), what, sent)
    }

    /// The same over a connection.
    pub(super) fn call_on(
        &mut self,
        world: &mut World,
        history: &History,
        connection: Connection,
        request: Request<Vec<u8>>,
    ) -> Option<Ticket> {
        let (node, sent) = (connection.node, sight(world, history, 0));
        let (slot, is_own) = (Some(request.key.slot()), owns(world, node, &request));
        let is_program = request.is_call();
        let ticket = world.ask_on(connection, request)?;
        let what = What::Call { is_program };
        self.note_asked(world, ticket, (node, slot, is_own), what, sent);
        Some(ticket)
    }

    pub(super) fn poll_heard(&mut self) -> Option<Heard> {
        self.heard.pop_front()
    }

    fn ask(
        &mut self,
        world: &mut World,
        node: usize,
        request: Asked,
        what: What,
        sent: Sight,
    ) -> Option<Ticket> {
        let shard = self.dice.index(usize::from(world.setup().shards_of(node)));
        let mut shard = u8::try_from(shard).expect("few shards");
        if let Asked::Key(_) = request {
            shard = world.thread_for(node, shard);
        }
        let (slot, is_own) = match &request {
            Asked::Key(request) => (Some(request.key.slot()), owns(world, node, request)),
            Asked::Lookup(..) => (None, false),
        };
        let is_doomed =
            matches!(what, What::Lookup(target) if must_fail(world, (node, shard), target));
        let ticket = world.ask(node, shard, request)?;
        self.note_asked(world, ticket, (node, slot, is_own), what, sent);
        if let Some(asked) = self.asked.get_mut(&ticket) {
            asked.doomed_at = is_doomed.then_some(shard);
        }
        Some(ticket)
    }

    fn note_asked(
        &mut self,
        world: &World,
        ticket: Ticket,
        (node, slot, is_own): (usize, Option<Slot>, bool),
        what: What,
        sent: Sight,
    ) {
        let excused = self.excused.get(&node).copied().unwrap_or_default();
        let by = world.now().max(excused) + world.setup().request_deadline + ANSWER_SLACK;
        let asked = Pending {
            what,
            node,
            by,
            sent,
            slot,
            is_own,
            doomed_at: None,
        };
        self.asked.insert(ticket, asked);
    }

    /// Takes all new answers and has them judged.
    pub(super) fn hear(
        &mut self,
        world: &mut World,
        history: &mut History,
        coverage: &mut Coverage,
    ) -> Result<(), String> {
        while let Some((node, ticket, answer)) = world.poll_answer() {
            self.take(node, ticket, answer, world, history, coverage)?;
        }
        Ok(())
    }

    fn take(
        &mut self,
        node: usize,
        ticket: Ticket,
        answer: Answer<Vec<u8>>,
        world: &World,
        history: &mut History,
        coverage: &mut Coverage,
    ) -> Result<(), String> {
        if self.forgotten.remove(&ticket) {
            return Ok(());
        }
        let Some(asked) = self.asked.remove(&ticket) else {
            return Err(format!(
                "node {node} answers {ticket:?} a second time: {answer:?}"
            ));
        };
        note_coverage(&answer, coverage);
        if asked.may_be_progress(&answer) {
            self.renew_sequence(world, ticket, &asked);
        }
        // The route adds up all attempts, whereas the path is that of the last one.
        if let Answer::Owner(found) = &answer
            && let steps = found.path.len()
            && steps > world.setup.hops_max().into()
        {
            return Err(format!(
                "node {node} answers {ticket:?} after {steps} steps"
            ));
        }
        let written = match &answer {
            Answer::Stored(it) => Some(it.version),
            Answer::Changed(it) if it.is_applied => Some(it.version),
            _ => None,
        };
        // The answer may have been on its way while a disk was lost.
        let is_promised = self.needs_two_disks && history.disks_lost == 0;
        if let Some((slot, version)) = asked.slot.zip(written).filter(|_| is_promised) {
            check_two_disks(world, slot, version)?;
        }
        // A doubt that has ended shows again only after a longer time, so this one has lasted throughout.
        if let (What::Lookup(target), Some(shard), Answer::Owner(_)) =
            (asked.what, asked.doomed_at, &answer)
            && world.now() < asked.sent.at + world.setup().reach_timeout
            && must_fail(world, (node, shard), target)
        {
            return Err(format!(
                "node {node} has no majority, and names an owner of {target:?}"
            ));
        }
        let key = asked.sent.key;
        let now = sight(world, history, key);
        asked
            .judge(&answer, history, &now)
            .map_err(|why| format!("node {node} answers {ticket:?}: {why}"))?;
        if matches!(asked.what, What::Call { .. }) {
            let mut answer = answer.clone();
            let may_repeat = answer.route_mut().is_some_and(|it| asked.may_repeat(*it));
            self.heard.push_back(Heard {
                ticket,
                answer: Some(answer),
                may_repeat,
            });
        }
        if self.awaited == Some(ticket) {
            self.awaited = None;
            self.answer = Some(answer);
        }
        Ok(())
    }

    /// Keeps the answer to this request for [`Clients::take_awaited`].
    pub(super) fn await_answer(&mut self, ticket: Ticket) {
        self.awaited = Some(ticket);
        self.answer = None;
    }

    /// The kept answer, if it has come.
    pub(super) fn take_awaited(&mut self) -> Option<Answer<Vec<u8>>> {
        self.answer.take()
    }

    /// Gives up the open requests to a node whose process has ended.
    pub(super) fn forget(&mut self, node: usize, history: &mut History) {
        let forgotten = &mut self.forgotten;
        self.asked.retain(|ticket, asked| {
            if asked.node == node {
                forgotten.insert(*ticket);
                asked.give_up(history);
                if matches!(asked.what, What::Call { .. }) {
                    self.heard.push_back(Heard {
                        ticket: *ticket,
                        answer: None,
                        may_repeat: true,
                    });
                }
            }
            asked.node != node
        });
    }

    /// Extends the deadlines of a node that is paused for `time`, also those of requests that it
    /// gets meanwhile.
    pub(super) fn excuse(&mut self, node: usize, time: Duration, now: Duration) {
        self.excused.insert(node, now + time);
        let asked = self.asked.values_mut();
        asked
            .filter(|asked| asked.node == node)
            .for_each(|asked| asked.by += time);
    }

    /// A request has made progress, so the others of its connection and slot may get their whole time again, up to a limit.
    fn renew_sequence(&mut self, world: &World, ticket: Ticket, ended: &Pending) {
        let deadline = world.setup().request_deadline;
        let excused = self.excused.get(&ended.node).copied().unwrap_or_default();
        // A program counts when it runs, which may be a deadline before its answer.
        let renews_until = ended.sent.at.max(excused) + deadline * (RENEWED_DEADLINES_MAX + 1);
        if world.now() > renews_until {
            return;
        }
        let by = world.now() + deadline + ANSWER_SLACK;
        let sequence = |ticket, it: &Pending| (it.node, Connection::number_of(ticket), it.slot);
        for (&other, asked) in &mut self.asked {
            if ended.slot.is_some() && sequence(other, asked) == sequence(ticket, ended) {
                asked.by = asked.by.max(by);
            }
        }
    }

    /// Fails when an answer is overdue.
    pub(super) fn check_deadlines(&self, world: &World) -> Result<(), String> {
        let is_late = |ticket: Ticket, asked: &Pending| {
            let excused = self.excused.get(&asked.node).copied().unwrap_or_default();
            let renewed_at = world.renewed_at(asked.node, ticket);
            let time = world.setup().request_deadline + ANSWER_SLACK;
            asked.by < world.now()
                && renewed_at.is_none_or(|at| at.max(excused) + time < world.now())
                && world.state(asked.node) == NodeState::Serving
        };
        let mut late = self.asked.iter().filter(|it| is_late(*it.0, it.1));
        late.next().map_or(Ok(()), |(ticket, asked)| {
            let Pending {
                what, node, sent, ..
            } = asked;
            let (key, at) = (sent.key, sent.at);
            Err(format!(
                "{ticket:?}, sent to node {node} at {at:?}, has no answer: {what:?} of key {key}"
            ))
        })
    }
}

impl Pending {
    /// Whether the gateway may count this answer as progress. It counts a program as soon as its own node has taken
    /// it, although that can still end in a failure.
    fn may_be_progress(&self, answer: &Answer<Vec<u8>>) -> bool {
        let has_failed = matches!(answer, Answer::Failed(it) if it.code != FailureCode::Invalid);
        !has_failed || matches!(self.what, What::Call { is_program: true })
    }

    fn judge(
        &self,
        answer: &Answer<Vec<u8>>,
        history: &mut History,
        now: &Sight,
    ) -> Result<(), String> {
        match (self.what, answer) {
            (What::Put(id) | What::Delete(id), Answer::Stored(stored)) => {
                let what = (stored.version, stored.hosts);
                history.stored(id, what, self.may_repeat(stored.route), now)
            }
            (What::Delete(id), Answer::Absent(route)) => {
                history.found_absent(id, self.may_repeat(*route), now)
            }
            (What::Put(id) | What::Delete(id), Answer::Failed(failed)) => {
                if failed.code == FailureCode::Unknown {
                    history.unknown(id);
                } else {
                    history.refused(id);
                }
                Ok(())
            }
            (What::Get, Answer::Value(value)) => {
                let found = Found {
                    version: value.version,
                    expiry_ms: value.expiry_ms,
                    value: value.value.clone(),
                };
                history.read(self.host(value.route), &self.sent, &found, now)
            }
            (What::Get, Answer::Absent(_)) => history.absent(&self.sent, now),
            (What::Lookup(target), Answer::Owner(found)) => check_owner(target, found),
            (What::Get | What::Lookup(_), Answer::Failed(_)) | (What::Call { .. }, _) => Ok(()),
            (what, answer) => Err(format!("{what:?} is answered by {answer:?}")),
        }
    }

    /// Whether the write may have reached an owner more than once, because a gateway retries when
    /// the owner is silent. If the gateway answers as the owner, the route does not show its
    /// earlier attempts.
    fn may_repeat(&self, route: Route) -> bool {
        route.timeouts > 0 || (route.rpcs == 0 && !self.is_own)
    }

    /// The host that answered, if the route tells.
    fn host(&self, route: Route) -> Option<usize> {
        (route.rpcs == 0).then_some(self.node)
    }

    fn give_up(&self, history: &mut History) {
        match self.what {
            What::Put(id) | What::Delete(id) => history.unknown(id),
            What::Get | What::Lookup(_) | What::Call { .. } => {}
        }
    }
}

/// Whether a node considers itself the owner of a request's key.
fn owns(world: &World, node: usize, request: &Request<Vec<u8>>) -> bool {
    let ring = world.core(node, 0).and_then(|core| core.ring());
    ring.is_some_and(|ring| ring.view().owner_of(&request.key.position()).is_some())
}

/// Whether a shard has to refuse a lookup: its host is alone in its ring, needs a majority, and refuses reads there.
fn must_fail(world: &World, (node, shard): (usize, u8), target: Id) -> bool {
    let Some(core) = world.core(node, shard) else {
        return false;
    };
    let mut slots = world.setup().slots.iter();
    core.replica().protocol().confirms_reads()
        && !core.replica().has_neighbours()
        && world
            .core(node, 0)
            .is_some_and(|it| it.members_known() == 0)
        && slots.any(|it| it.position() == target && core.is_in_doubt(*it))
}

/// Checks that the position lies in the arc of the owner that was found.
fn check_owner(target: Id, found: &LookupAnswer) -> Result<(), String> {
    let owner = found.owner.id();
    let Some(predecessor) = &found.predecessor else {
        return Ok(());
    };
    if owner == target || target.is_between(&predecessor.id(), &owner) {
        return Ok(());
    }
    Err(format!("{target:?} is not in the arc of {owner:?}"))
}

/// A snapshot of what is promised for a key now.
pub(super) fn sight(world: &World, history: &History, key: usize) -> Sight {
    history.sight(key, world.now(), &walls(world))
}

/// The readings of the wall clocks of all hosts.
pub(super) fn walls(world: &World) -> Vec<u64> {
    let nodes = 0..world.setup().nodes;
    nodes.map(|node| world.clocks(node).wall_ms).collect()
}

/// The key with this number.
pub(super) fn name(key: usize) -> proto::key::Key {
    key_of(u16::try_from(key).expect("few keys"))
}

/// Notes the rare paths that an answer shows.
fn note_coverage(answer: &Answer<Vec<u8>>, coverage: &mut Coverage) {
    let route = match answer {
        Answer::Stored(stored) => stored.route,
        Answer::Changed(changed) => changed.route,
        Answer::Value(value) => value.route,
        Answer::Absent(route) => *route,
        Answer::Owner(found) => found.route,
        Answer::Failed(failed) => {
            coverage.hit_if(RarePath::RefusedInDoubt, failed.reason.contains("in doubt"));
            match failed.code {
                FailureCode::Unknown => coverage.hit(RarePath::UnknownAnswer),
                FailureCode::NoRoute => coverage.hit(RarePath::NoRouteAnswer),
                FailureCode::NotMember => coverage.hit(RarePath::NotMemberAnswer),
                FailureCode::Overloaded => coverage.hit(RarePath::OverloadedAnswer),
                FailureCode::MemoryFull => coverage.hit(RarePath::MemoryFull),
                FailureCode::Invalid
                | FailureCode::Forbidden
                | FailureCode::StorageFull
                | FailureCode::StorageFailed
                | FailureCode::TooFewHosts => {}
            }
            return;
        }
    };
    coverage.hit_if(RarePath::ArcCacheHit, route.cached);
    coverage.hit_if(RarePath::DeadHopPassed, route.timeouts > 0);
    coverage.hit_if(RarePath::LongWay, route.rpcs >= 3);
}

/// How long after its deadline an answer may still come: requests are checked for their deadlines
/// only from time to time, and turns can be long.
const ANSWER_SLACK: Duration = Duration::from_millis(1_000);
