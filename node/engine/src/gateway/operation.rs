//! Operations: the requests for which the gateway keeps state, because they wait for another node or for their turn.
//! This file keeps a late attempt of a write from replacing the client's next write, in two ways:
//!
//! - Each attempt carries a *time limit* in its write id, after which the owner refuses it. The limit ends no later
//!   than the gateway's wait for the answer. The module `stragglers` covers an owner whose clock is behind.
//! - Each retry of a write gets a new number, so only the answer to the last attempt ends the operation.
//!
//! An operation lies in a *place* of the table `Operations`. Its request id names that place, so an answer finds it
//! without a map. Within one input the gateway names an operation by the *index* of its place. Answers, lookups and
//! planned steps may outlast the operation, so they have its *number*, which adds the place's generation and which
//! [`Operations::find`] checks.
//!
//! A *chain* consists of the requests of one sequence that travel in one request batch (`pipeline.rs`). A gateway
//! *relays* a request through a third node if it cannot reach the owner (`fallback.rs`). A node *passes on* a
//! request that was sent to it as the owner, if another host still serves the key. A *sweep* is the gateway's pass over
//! all operations when its timer is due.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::chord::Router;
use proto::id::Id;
use proto::message::{
    Action, Answer, Lookup, LookupMode, Message, ReplyTo, Request, RequestId, Route,
};
use proto::peer::NodeName;
use proto::planted::{self, Bug};
use proto::time::Now;
use proto::version::WriteId;

use super::order::OrderingKey;
use super::outcome::LostWrite;
use super::stragglers::SKEW_MS_MAX;
use crate::ids::{self, DIRECT, PASSED_TAGS, TAG_MEMBER, TAG_OPERATION};
use crate::owner::Owner;
use crate::request::{Asker, Terms};

/// The request of an operation, owned for as long as the operation lasts.
#[derive(Debug)]
pub(super) enum Task {
    Request(Request<Vec<u8>>),
    Lookup(LookupMode),
}

impl Task {
    pub(super) const fn request(&self) -> Option<&Request<Vec<u8>>> {
        match self {
            Self::Request(request) => Some(request),
            Self::Lookup(_) => None,
        }
    }
}

/// The event that an operation waits for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Stage {
    /// An earlier request of its sequence has to end first.
    Queue,
    /// The runtime has to reserve memory for a long answer: see the module `demands`.
    Room,
    /// The router looks for the owner.
    Lookup,
    /// The owner has to answer.
    Owner(NodeName),
    /// A third node has to reach the owner, and to answer.
    Relay(NodeName),
    /// An attempt has failed, and the next one has not begun.
    Pause,
    /// An event has ended the pause, and a planned step begins the next attempt. A sweep must not begin it as well.
    Woken,
}

/// The length of an operation's answer, as far as it is known.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Length {
    Unknown,
    /// The owner has found no room for so many bytes.
    Long(usize),
    /// The runtime has reserved them.
    Granted,
}

#[derive(Debug)]
pub(super) struct Operation {
    pub(super) terms: Terms,
    pub(super) task: Task,
    /// The point on the ring whose owner has to answer.
    pub(super) position: Id,
    /// The requests that this one has to stay in order with, if there may be any.
    pub(super) ordering_key: Option<OrderingKey>,
    /// The id with which another gateway has sent the write. It has that gateway's time limit.
    pub(super) given_id: Option<WriteId>,
    /// The id with which it was sent, if it began as the member of a request batch.
    pub(super) former_id: Option<RequestId>,
    /// Whether it came back from a shard of this node, which did not serve its slot.
    pub(super) is_taken_back: bool,
    /// Whether it is a write that is sent again only after a refusal, even if its command could be repeated.
    pub(super) is_sent_once: bool,
    /// The write whose answer was lost, if the operation now reads the key to learn that write's outcome.
    pub(super) lost_write: Option<LostWrite>,

    pub(super) stage: Stage,
    /// The end of the wait for a peer, or of a pause.
    pub(super) until: Duration,
    /// When the operation is relayed to a third node, if it has not ended by then.
    /// [`Duration::MAX`] if it is not relayed, or not again.
    pub(super) relay_at: Duration,
    pub(super) length: Length,
    /// When the owner was first too busy for its long value.
    pub(super) busy_since: Option<Duration>,
    /// The hops and timeouts that the answer reports.
    pub(super) route: Route,

    pub(super) attempt: Attempt,
    pub(super) history: History,
    pub(super) sequencing: Sequencing,
}

/// The last attempt of an operation. The next attempt starts without any of this.
#[derive(Debug, Default)]
pub(super) struct Attempt {
    pub(super) sent_at: Duration,
    /// Whether its path has ended, so that no answer comes. The peer may still apply it.
    pub(super) is_stranded: bool,
    /// Whether it cannot be on its way any more, because its peer is dead. The outcome may be unknown.
    pub(super) has_landed: bool,
}

/// The lessons of all attempts so far, which decide how the next one is sent.
#[derive(Debug, Default)]
pub(super) struct History {
    /// Whether a peer was asked.
    pub(super) was_sent: bool,
    /// The failed attempts. With any, the pauses grow, and no later request of its sequence joins its request batch.
    pub(super) failures: u16,
    /// The last peer that was asked and did not answer.
    pub(super) silent: Option<NodeName>,
    /// Whether a peer has read an attempt after its time limit. The next attempts may then get a longer limit.
    pub(super) was_late: bool,
    /// Whether it was sent to a host that the ring does not name for the key.
    pub(super) is_diverted: bool,
    /// Whether a peer may send it to another host, where it can arrive after the death of that peer.
    pub(super) may_be_passed_on: bool,
}

/// The relation of an operation to the others of its sequence: see [`super::pipeline`].
#[derive(Debug, Default)]
pub(super) struct Sequencing {
    /// Whether it was sent in one request batch with others. That lasts until it returns to the queue.
    pub(super) is_chained: bool,
    /// Whether an earlier request of its sequence has reached the owner only through a third node.
    pub(super) is_behind_detour: bool,
    /// Whether a later request of its sequence may have taken effect, so that it must not be sent again.
    pub(super) is_overtaken: bool,
}

impl History {
    /// Whether an attempt counts as failed. The next one then takes no followers, and does not guess at a deputy.
    pub(super) const fn has_failed(&self) -> bool {
        self.failures > 0
    }

    /// Treats the next attempt like one after a failure.
    pub(super) fn go_alone(&mut self) {
        self.failures = self.failures.max(1);
    }
}

impl Operation {
    pub(super) fn new(terms: Terms, task: Task, position: Id, relay_at: Duration) -> Self {
        let write = task.request().and_then(Request::write_id);
        Self {
            given_id: write.filter(|_| !terms.asker.is_client()),
            terms,
            task,
            position,
            ordering_key: None,
            former_id: None,
            is_taken_back: false,
            is_sent_once: false,
            lost_write: None,
            stage: Stage::Queue,
            until: Duration::MAX,
            relay_at,
            length: Length::Unknown,
            busy_since: None,
            route: Route::default(),
            attempt: Attempt::default(),
            history: History::default(),
            sequencing: Sequencing::default(),
        }
    }

    /// The slot of the request, if a client of this node has sent it.
    pub(super) fn slot_of_client(&self) -> Option<proto::slot::Slot> {
        self.ordering_key.and(self.task.request()?.slot)
    }

    /// Whether earlier reads of its sequence wait in the `Owner` of this shard. They may have to be repeated ahead of
    /// this operation, so it must neither leave the node nor take its client's only grant of room for a long answer.
    pub(super) fn is_behind_reads(&self, owner: &Owner) -> bool {
        let slot = self.slot_of_client();
        slot.is_some_and(|slot| owner.is_reading(&self.terms.asker, || slot))
    }

    /// The ordering key and the request of an operation that is in a sequence.
    pub(super) fn in_sequence(&self) -> (OrderingKey, &Request<Vec<u8>>) {
        let both = self.ordering_key.zip(self.task.request());
        both.expect("a sequence has requests of a client")
    }

    pub(super) fn message(&self) -> Message<'_> {
        match &self.task {
            Task::Request(request) => Message::Request(request.borrowed()),
            Task::Lookup(mode) => Message::Lookup(Lookup {
                target: self.position,
                mode: *mode,
            }),
        }
    }

    /// How the owner of a key is looked up. A gateway that has relayed a request to this node cannot reach the owner,
    /// so the lookup must not travel through that gateway. This node then asks each hop itself.
    pub(super) const fn lookup_mode(&self) -> LookupMode {
        if self.terms.asker.is_client() {
            LookupMode::Cached
        } else {
            LookupMode::Iterative
        }
    }

    /// Whether the gateway of another node sent the request to this one as the owner, and not as a relay. That gateway
    /// repeats it if this node fails.
    pub(super) fn is_passed_on(&self, router: &Router) -> bool {
        !self.terms.asker.is_client() && (self.history.is_diverted || router.owns(&self.position))
    }

    /// The tag with which this node passes on the request of another gateway. It counts the hosts
    /// that have done so, and is `None` after too many: their views may send the request in a circle.
    pub(super) fn passed_tag(&self) -> Option<u8> {
        let Asker::Gateway(ReplyTo { request, .. }) = self.terms.asker else {
            return None;
        };
        let tag = match PASSED_TAGS.contains(&request.tag()) {
            true => request.tag() + 1,
            false => *PASSED_TAGS.start(),
        };
        PASSED_TAGS.contains(&tag).then_some(tag)
    }

    /// Whether it is the request of another gateway, and waits until this node serves its slot.
    pub(super) const fn is_held(&self) -> bool {
        self.is_taken_back && !self.terms.asker.is_client() && self.peer().is_none()
    }

    /// Whether the request of another gateway may still be served. Without a time limit, a write
    /// could replace the client's next one.
    pub(super) fn is_within_limit(&self, now: Now) -> bool {
        let has_time = |id: WriteId| id.left_ms(now.wall_ms).is_some_and(|left| left > 0);
        self.task
            .request()
            .and_then(Request::write_id)
            .is_none_or(has_time)
    }

    /// The gateway that has sent this write in a request batch, if the time limit that it gave has passed on a clock
    /// that reads `at_ms`. The caller then refuses the write as late. That refusal promises that nothing was changed,
    /// so this is `None` for a write that may have been applied.
    pub(super) fn outlived_gateway(&self, at_ms: u64) -> Option<ReplyTo> {
        let Terms {
            asker: asker @ Asker::Gateway(reply),
            is_doubtful: false,
            ..
        } = self.terms
        else {
            return None;
        };
        (asker.is_batched() && self.given_id?.left_ms(at_ms)? == 0).then_some(reply)
    }

    /// Whether the request of another gateway may still wait until this node serves its slot. A short wait here is
    /// better than a refusal, because that gateway cannot tell when to try again.
    pub(super) fn may_wait_here(&self, router: &Router, now: Now) -> bool {
        now.mono < self.held_until() && self.is_within_limit(now) && router.owns(&self.position)
    }

    pub(super) fn held_until(&self) -> Duration {
        self.terms.since + HOLD_MAX
    }

    /// Whether the operation is a write. Its outcome is unknown if the answer is lost.
    pub(super) const fn is_write(&self) -> bool {
        matches!(&self.task, Task::Request(it) if it.is_write())
    }

    /// Whether the client has asked for a write, although the operation may only read by now.
    pub(super) const fn began_as_write(&self) -> bool {
        self.is_write() || self.lost_write.is_some()
    }

    /// Limits the time in which a peer may apply a write: until this node gives the peer up, at
    /// `until`. The clock of the peer is ahead by `ahead_ms`.
    pub(super) fn limit_write(&mut self, until: Duration, ahead_ms: u64, now: Now) {
        if let Task::Request(request) = &mut self.task
            && let Some(id) = request.write_id()
        {
            let left = until.min(self.terms.deadline).saturating_sub(now.mono);
            let limit_ms = match self.given_id.and_then(|it| it.left_ms(now.wall_ms)) {
                // The other gateway lets its client's next write go after its own limit, plus the allowed skew of
                // clocks. So this node extends that limit only for a peer whose clock is further ahead than allowed.
                Some(given_ms) if ahead_ms <= SKEW_MS_MAX => {
                    limit_ms(left.min(Duration::from_millis(given_ms)), 0, now)
                }
                _ => limit_ms(left, ahead_ms, now),
            };
            request.set_write_id(id.valid_until(limit_ms));
        }
    }

    /// The owner is asked now. Sets the end of the wait for its answer, and the time limit of a write. The owner has
    /// the retransmission timeout `rto`, and a clock that is `ahead_ms` ahead.
    #[inline]
    pub(super) fn expect_owner(&mut self, name: NodeName, rto: Duration, ahead_ms: u64, now: Now) {
        // The owner refuses a write that arrives after its time limit, so a long value gets time for its transfer. The
        // relay is put off first, because the limit below may end at it.
        let transfer = TRANSFER_TIME_PER_MIB * (self.held_bytes() >> 20).saturating_sub(1) as u32;
        self.relay_at = self.relay_at.saturating_add(transfer);
        let timeout_min = if self.is_write() {
            WRITE_TIMEOUT_MIN + transfer
        } else {
            READ_TIMEOUT_MIN
        };
        // A write that cannot be repeated makes its client wait out the limit if the owner is silent. So its limit
        // grows with the round trip only after a peer has found an attempt late.
        let until = match self.is_repeatable() || self.history.was_late {
            true => now.mono + timeout_min.max(rto * OWNER_TIMEOUT_RTOS),
            false => now.mono + timeout_min,
        };
        // A relay gives up a repeatable attempt early, so the limit must not outlast the time of the relay.
        let given_up = if self.relay_at > now.mono && self.is_repeatable() {
            until.min(self.relay_at)
        } else {
            until - self.answer_time()
        };
        self.limit_write(given_up, ahead_ms, now);
        self.stage = Stage::Owner(name);
        self.attempt.sent_at = now.mono;
        self.until = until;
    }

    /// The last part of the wait for the owner, after the write's time limit. The owner may no longer apply the write
    /// then, but an answer that is on its way still tells the outcome.
    pub(super) fn answer_time(&self) -> Duration {
        match self.is_repeatable() || self.history.was_late {
            true => Duration::ZERO,
            false => WRITE_TIMEOUT_MIN - WRITE_LIMIT,
        }
    }

    /// Makes the present attempt a part of a chain, in which a read waits as long as a write. Returns false if it
    /// already was one.
    pub(super) fn chain(&mut self) -> bool {
        if matches!(self.stage, Stage::Owner(_)) {
            self.until = self.until.max(self.attempt.sent_at + WRITE_TIMEOUT_MIN);
        }
        !std::mem::replace(&mut self.sequencing.is_chained, true)
    }

    /// The peer that has to answer.
    pub(super) const fn peer(&self) -> Option<&NodeName> {
        match &self.stage {
            Stage::Owner(name) | Stage::Relay(name) => Some(name),
            Stage::Queue | Stage::Room | Stage::Lookup | Stage::Pause | Stage::Woken => None,
        }
    }

    /// Whether a peer may be asked again if another one has not answered.
    pub(super) fn is_repeatable(&self) -> bool {
        match &self.task {
            Task::Request(request) => !self.is_sent_once && request.is_repeatable(),
            Task::Lookup(_) => true,
        }
    }

    /// Gives a live peer more time to answer where a retry would do harm, and returns whether it does:
    ///
    /// - A long answer would travel twice.
    /// - The rest of a chain could overtake the request.
    /// - Only the answer tells the outcome of a write that cannot be repeated.
    pub(super) fn wait_longer(&mut self, now: Now) -> bool {
        let is_long = self.length == Length::Granted;
        let may_wait = (is_long || self.sequencing.is_chained || !self.is_repeatable())
            && !self.attempt.is_stranded;
        if may_wait {
            self.until = now.mono + READ_TIMEOUT_MIN;
        }
        may_wait
    }

    /// Whether an owner may have applied a write, although no owner has confirmed it.
    pub(super) fn may_be_applied(&self) -> bool {
        let is_sent = self.peer().is_some() || self.terms.is_doubtful;
        is_sent && self.is_write() && !planted::is(Bug::TimeoutIsFailure)
    }

    pub(super) fn held_bytes(&self) -> usize {
        match &self.task {
            Task::Request(request) => request.borrowed().held_bytes(),
            Task::Lookup(_) => 0,
        }
    }

    /// When the operation needs its next step, if no answer comes before.
    pub(super) fn due(&self) -> Duration {
        let step = match &self.stage {
            Stage::Owner(_) | Stage::Relay(_) | Stage::Pause => self.until,
            Stage::Queue | Stage::Room => return self.terms.deadline,
            Stage::Lookup | Stage::Woken => Duration::MAX,
        };
        let relay_at = if self.sequencing.is_chained {
            Duration::MAX
        } else {
            self.relay_at
        };
        self.terms.deadline.min(relay_at).min(step)
    }

    /// Whether it is time to relay the operation. One in a chain waits for the others first.
    pub(super) fn is_relay_due(&self, now: Now) -> bool {
        self.stage != Stage::Queue && !self.sequencing.is_chained && now.mono >= self.relay_at
    }

    /// No earlier request is in the way any more. The time in the queue does not count as an
    /// attempt to reach the owner.
    pub(super) fn end_queue(&mut self, now: Now) {
        if self.stage == Stage::Queue {
            let waited = now.mono.saturating_sub(self.terms.since);
            self.relay_at = self.relay_at.saturating_add(waited);
            self.stage = Stage::Lookup;
        }
    }

    /// The peer did not answer in time. If the operation is a write, the peer may have applied it,
    /// and the result is the peer and the time since it was asked.
    pub(super) fn note_silence(&mut self, now: Now) -> Option<(NodeName, Duration)> {
        self.route.count(0_u8, 1_u8);
        let peer = self.peer()?.clone();
        self.history.silent = Some(peer.clone());
        self.terms.is_doubtful |= self.may_be_applied();
        let silence = now.mono.saturating_sub(self.attempt.sent_at);
        self.is_write().then_some((peer, silence))
    }
}

/// The end of the time that is `left`, on the clock of a peer that is ahead by `ahead_ms`.
pub(super) fn limit_ms(left: Duration, ahead_ms: u64, now: Now) -> u64 {
    let left_ms = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
    now.wall_ms.saturating_add(ahead_ms).saturating_add(left_ms)
}

#[derive(Debug, Default)]
pub(super) struct Operations {
    shard: u8,
    places: Vec<Place>,
    free: Vec<u16>,
    /// The generation of a new place.
    first_generation: u32,
    /// The bytes of the requests and early answers. A request in `Stage::Room` counts for its client instead.
    pub(super) held_bytes: usize,
    /// The number of operations whose answers are known to be long.
    pub(super) long: usize,
    /// The first number of each operation that began as the member of a request batch.
    by_former_id: BTreeMap<RequestId, RequestId>,
    /// The answers of reads that have come before an earlier read of their chain has ended, with the lengths of their
    /// values. They wait here, because they are too old if that read is repeated.
    early: BTreeMap<u16, (Answer<Vec<u8>>, usize)>,
}

#[derive(Debug)]
struct Place {
    generation: u32,
    operation: Option<Operation>,
}

impl Operations {
    /// No operations. Their numbers will contain `shard`.
    pub(super) fn new(shard: u8) -> Self {
        Self {
            shard,
            ..Self::default()
        }
    }

    pub(super) fn len(&self) -> usize {
        self.places.len() - self.free.len()
    }

    /// The number of places that a pass over all operations looks at.
    pub(super) const fn capacity(&self) -> usize {
        self.places.len()
    }

    /// Adds an operation and returns its index. The caller makes sure that there are never more
    /// than [`OPERATIONS_MAX`].
    pub(super) fn insert(&mut self, operation: Operation) -> u16 {
        let index = self.free.pop().unwrap_or_else(|| {
            self.places.push(Place {
                generation: self.first_generation,
                operation: None,
            });
            u16::try_from(self.places.len() - 1).expect("operations are bounded by 2^16")
        });
        let number = self.number_of(index);
        self.held_bytes += operation.held_bytes();
        self.by_former_id
            .extend(operation.former_id.map(|id| (id, number)));
        self.places[usize::from(index)].operation = Some(operation);
        index
    }

    /// The number of an operation: its instance is the place, and its sequence number is the
    /// place's generation. It repeats only after 2^32 operations in the same place, so a late
    /// answer finds no operation.
    pub(super) fn number_of(&self, index: u16) -> RequestId {
        let generation = self.places[usize::from(index)].generation;
        RequestId::of(self.shard, TAG_OPERATION, index, generation)
    }

    /// The request id of an attempt with this tag. The bit `DIRECT` forbids the peer to pass a write on.
    pub(super) fn id_of(&mut self, index: u16, tag: u8) -> RequestId {
        match self.at(index).history.may_be_passed_on {
            true => ids::with_tag(self.number_of(index), tag),
            false => ids::with_tag(self.number_of(index), tag | DIRECT),
        }
    }

    /// The operation with this index, which must be in progress.
    pub(super) fn at(&mut self, index: u16) -> &mut Operation {
        let operation = self.places[usize::from(index)].operation.as_mut();
        operation.expect("the operation is in progress")
    }

    /// The operation whose present attempt was sent with this id.
    pub(super) fn sent_as(&self, id: RequestId) -> Option<u16> {
        match ids::plain(id) {
            id if id.tag() == TAG_MEMBER => self.find(*self.by_former_id.get(&id)?),
            id => self.find(id),
        }
    }

    /// The operation with this number, unless it has ended.
    pub(super) fn find(&self, number: RequestId) -> Option<u16> {
        let it = self.places.get(usize::from(number.instance()))?;
        (it.operation.is_some() && it.generation == number.sequence()).then_some(number.instance())
    }

    /// Counts the next attempt of an operation, and returns the operation. A write
    /// gets a new number if a peer was asked before: only the answer to the last attempt may end
    /// it. Otherwise the client could send its next write of the key, and the last attempt would
    /// replace that one.
    pub(super) fn next_attempt(&mut self, index: u16) -> &mut Operation {
        let place = &mut self.places[usize::from(index)];
        let operation = place.operation.as_mut().expect("it is in progress");
        if operation.began_as_write() && operation.history.was_sent {
            place.generation = place.generation.wrapping_add(1);
        }
        operation.history.was_sent = true;
        // A retry forgets the fate of the last attempt's link and peer.
        operation.attempt = Attempt::default();
        operation
    }

    /// Gives an operation a new number, so that nothing with its old number finds it.
    pub(super) fn renumber(&mut self, index: u16) {
        let place = &mut self.places[usize::from(index)];
        place.generation = place.generation.wrapping_add(1);
    }

    pub(super) fn keep_early(&mut self, index: u16, answer: Answer<&[u8]>) {
        let mut bytes = 0;
        let answer = answer.map(|value| {
            bytes = value.len();
            value.to_vec()
        });
        self.held_bytes += bytes;
        let former = self.early.insert(index, (answer, bytes));
        assert!(former.is_none(), "a read with an answer is not sent");
    }

    #[inline]
    pub(super) fn take_early(&mut self, index: u16) -> Option<Answer<Vec<u8>>> {
        let (answer, bytes) = self.early.remove(&index)?;
        self.held_bytes -= bytes;
        Some(answer)
    }

    /// Replaces a write with a read of its key. The operation gets a new number, so that a
    /// late answer to the write finds none.
    pub(super) fn turn_into_read(&mut self, index: u16, write: LostWrite) {
        // The bytes are subtracted while the request still has its value.
        self.held_bytes -= self.at(index).held_bytes();
        let operation = self.next_attempt(index);
        if let Task::Request(request) = &mut operation.task {
            request.action = Action::Get;
            request.name = None;
        }
        operation.lost_write = Some(write);
        operation.is_sent_once = false;
    }

    /// Removes an operation. Returns its ordering key.
    pub(super) fn remove(&mut self, index: u16) -> Option<OrderingKey> {
        self.take_early(index);
        let place = &mut self.places[usize::from(index)];
        let operation = place.operation.as_ref().expect("it is in progress");
        self.held_bytes -= operation.held_bytes();
        self.long -= usize::from(operation.length != Length::Unknown);
        let ordering_key = operation.ordering_key;
        if let Some(id) = operation.former_id {
            self.by_former_id.remove(&id);
        }
        place.operation = None;
        if !planted::is(Bug::NumberReused) {
            place.generation = place.generation.wrapping_add(1);
        }

        self.free.push(index);
        if self.len() == 0 && self.places.len() > PLACES_KEPT {
            self.shrink();
        }
        ordering_key
    }

    /// Frees the places after a flood of operations, because every sweep looks at all places. New
    /// places begin with the highest generation so far, so that no number is used twice.
    fn shrink(&mut self) {
        let generations = self.places.iter().map(|place| place.generation);
        self.first_generation = generations.max().unwrap_or(0);
        self.places = Vec::new();
        self.free = Vec::new();
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Operation> {
        self.places
            .iter()
            .filter_map(|place| place.operation.as_ref())
    }

    pub(super) fn next_due(&self) -> Option<Duration> {
        self.iter().map(Operation::due).min()
    }

    /// The indices of all operations for which `wanted` returns true, in ascending order.
    pub(super) fn select(&self, wanted: impl Fn(&Operation) -> bool) -> Vec<u16> {
        let numbered = self.places.iter().zip(0u16..=u16::MAX);
        numbered
            .filter(|(place, _)| place.operation.as_ref().is_some_and(&wanted))
            .map(|(_, index)| index)
            .collect()
    }
}

/// Time for an owner to answer, in retransmission timeouts.
const OWNER_TIMEOUT_RTOS: u32 = 4;
/// The time that an attempt gets for each MiB of its value after the first.
const TRANSFER_TIME_PER_MIB: Duration = Duration::from_millis(250);
/// The shortest time that an owner has to answer a read.
pub(super) const READ_TIMEOUT_MIN: Duration = Duration::from_millis(250);
/// The shortest time that an owner has to answer a write. It is longer, because asking twice is worse than waiting.
const WRITE_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// The time in which an owner may apply a write that is not repeated. The client has to wait so long
/// for a silent owner, so it is no longer than the failure detector takes by default.
pub(super) const WRITE_LIMIT: Duration = Duration::from_millis(750);
/// The longest time for which a node holds the request of another gateway, well within its timeout.
const HOLD_MAX: Duration = Duration::from_millis(100);

/// The most places that are kept when no operation is in progress.
const PLACES_KEPT: usize = 4096;

/// The most operations in progress on a shard: a request id has 16 bits for the place.
pub const OPERATIONS_MAX: usize = 1 << 16;

#[cfg(test)]
mod tests {
    use proto::key::Key;

    use super::*;
    use crate::request::Ticket;

    fn operation() -> Operation {
        let terms = Terms {
            asker: Asker::Front {
                thread: 0,
                ticket: Ticket(1),
            },
            since: Duration::ZERO,
            deadline: Duration::ZERO,
            is_doubtful: false,
        };
        let put = Request::put(Key::from_name("key"), 0, vec![0; 10]);
        Operation::new(terms, Task::Request(put), Id::ZERO, Duration::MAX)
    }

    fn insert(operations: &mut Operations) -> RequestId {
        let index = operations.insert(operation());
        operations.number_of(index)
    }

    /// Regression: two hosts passed a request back and forth hundreds of times.
    #[test]
    fn a_request_is_passed_on_four_times_at_most() {
        let next = |tag: &u8| {
            let (mut passed, request) = (operation(), RequestId::of(0, *tag, 0, 0));
            let (shard, link) = (0, 0);
            passed.terms.asker = Asker::Gateway(ReplyTo {
                shard,
                link,
                request,
            });
            passed.passed_tag()
        };
        assert_eq!(
            std::iter::successors(Some(3), next).skip(1).take(9).count(),
            4
        );
    }

    /// Regression: with 16 bits of generation a late answer could reach another request.
    #[test]
    fn numbers_of_one_place_come_again_only_after_two_to_the_32() {
        let mut operations = Operations::new(0);
        let first = insert(&mut operations);
        operations.remove(first.instance());
        for _ in 0..70_000 {
            let next = insert(&mut operations);
            assert_ne!(first, next);
            operations.remove(next.instance());
        }
    }

    #[test]
    fn places_of_a_flood_go_and_no_number_comes_again() {
        let mut operations = Operations::new(0);
        let flood: Vec<_> = (0..=PLACES_KEPT).map(|_| insert(&mut operations)).collect();
        for number in &flood {
            operations.remove(number.instance());
        }
        assert!(operations.places.is_empty());
        let next = insert(&mut operations);
        assert!(!flood.contains(&next) && operations.find(flood[0]).is_none());
    }

    #[test]
    fn a_number_dies_with_its_operation() {
        let mut operations = Operations::new(3);
        let first = insert(&mut operations);
        assert_eq!((first.shard(), first.tag()), (3, TAG_OPERATION));
        operations.remove(first.instance());
        assert_eq!(operations.len(), 0);
        let second = insert(&mut operations);
        assert_eq!(first.instance(), second.instance());
        assert!(operations.find(first).is_none());
        assert!(operations.find(second).is_some());
        assert_eq!((operations.len(), operations.held_bytes), (1, 10));
    }

    /// Found in a ring under load: the answer to a write's first attempt came when the second one
    /// was under way. The client wrote the key again, and the second attempt replaced that value.
    #[test]
    fn a_repeated_write_has_a_new_number() {
        let mut operations = Operations::new(0);
        let first = insert(&mut operations);
        let mut next = |number: RequestId| {
            operations.next_attempt(number.instance());
            operations.number_of(number.instance())
        };
        assert_eq!(next(first), first);
        let second = next(first);
        assert!(operations.find(first).is_none() && operations.find(second).is_some());
    }
}
