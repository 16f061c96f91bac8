//! The clients that do not wait for answers. Each opens a connection to a random shard, and sends a
//! few requests on two new keys of one slot, which must take effect in their order. Half of them mostly
//! read, while a rival writes the same keys. The keys are strings or hashes. Connections move between threads at random.
//!
//! They run in every seed: at a steady rate, and just before each fault. `judge` has the promises.

mod judge;
mod pipeline;
pub mod stories;
mod tally;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::request::Ticket;
use harness::random::Dice;
use proto::key::Key;
use proto::message::Answer;

use self::judge::{End, Promise, Step, judge};
use self::pipeline::{Pipeline, any_step, mostly_read};
pub use self::tally::Tally;
use super::clients::Heard;
use super::coverage::RarePath;
use super::entries::{NATIVE, is_native};
use super::net::nanos;
use super::node_events::NodeState;
use super::run::{Run, Todo};
use super::world::Connection;

pub(super) struct Pipelines {
    clients: Vec<Client>,
    keys: BTreeSet<Key>,
    /// The client of each open request of a pipeline.
    requests: BTreeMap<Ticket, usize>,
    /// The client of each open final read.
    reads: BTreeMap<Ticket, usize>,
    dice: Dice,
}

struct Client {
    pipeline: Pipeline,
    connection: Connection,
    /// The connection ends with this process of its node.
    boot: u32,
    /// The number of requests that the client has sent.
    sent: usize,
    /// The client that has chosen the keys. Its final read and its verdict cover its rival too.
    first: usize,
    rival: Option<usize>,
    /// Whether a final read has succeeded, and no write can follow it.
    is_settled: bool,
    is_counted: bool,
}

impl Pipelines {
    pub(super) const fn new(seed: u64) -> Self {
        Self {
            clients: Vec::new(),
            keys: BTreeSet::new(),
            requests: BTreeMap::new(),
            reads: BTreeMap::new(),
            dice: Dice::new(seed ^ 0x919e_11e5),
        }
    }

    /// Whether a key belongs to a pipeline.
    pub(super) fn has(&self, key: &Key) -> bool {
        self.keys.contains(key)
    }

    /// Whether all requests of a client and of its rival have ended.
    fn have_ended(&self, client: usize) -> bool {
        let mut both = self.clients[client].rival.into_iter().chain([client]);
        both.all(|it| self.clients[it].pipeline.has_ended())
    }

    /// The clients that have chosen keys, and have no final verdict yet.
    fn unsettled(&self) -> Vec<usize> {
        let all = self.clients.iter().enumerate();
        let unsettled = all.filter(|(client, it)| it.first == *client && !it.is_settled);
        unsettled.map(|(client, _)| client).collect()
    }

    /// A random time below `end`.
    pub(super) fn time_below(&mut self, end: Duration) -> Duration {
        Duration::from_nanos(self.dice.below(nanos(end)))
    }
}

/// Opens a connection, and perhaps that of a rival, and sends their first requests.
pub(super) fn open(run: &mut Run) {
    let (first, has_rival) = (run.pipelines.clients.len(), run.pipelines.dice.one_in(2));
    let Some(node) = any_serving(run) else { return };
    connect(
        run,
        node,
        first,
        if has_rival { mostly_read } else { any_step },
    );
    if has_rival && let Some(node) = any_serving(run) {
        run.pipelines.clients[first].rival = Some(first + 1);
        connect(run, node, first, any_step);
    }
    for client in (first..run.pipelines.clients.len()).rev() {
        send_more(run, client);
    }
}

/// Adds the client `first`, or its rival if that client exists.
fn connect(run: &mut Run, node: usize, first: usize, any_step: fn(&mut Dice) -> Step) {
    let (pipelines, setup) = (&mut run.pipelines, &run.swarm.setup);
    let dice = &mut pipelines.dice;
    let number = u32::try_from(pipelines.clients.len() + 1).expect("few clients");
    // Native clients have no hashes.
    let has_hashes = pipelines
        .clients
        .get(first)
        .map_or(number % 3 == 0, |it| it.pipeline.has_hashes);
    let connection = Connection {
        node,
        shard: u8::try_from(dice.below(setup.shards_of(node).into())).expect("few shards"),
        number: if dice.one_in(5) && !has_hashes {
            number | NATIVE
        } else {
            number
        },
    };
    let count = 2 + dice.index(STEPS_MAX - 1);
    let steps = std::iter::repeat_with(|| any_step(dice));
    let steps = steps.filter(|it| !(it.is_program() && is_native(connection.number)));
    let steps = steps.take(count).map(|step| match step {
        // A plain read shows no fields.
        Step::Get(key) if has_hashes => Step::Peek(key),
        step => step,
    });
    let steps = steps.collect();
    let pipeline = match pipelines.clients.get(first) {
        Some(first) => first.pipeline.rival(steps),
        None => {
            let slot = setup.slots[dice.index(setup.slots.len())];
            Pipeline::new(number, slot, steps, has_hashes)
        }
    };
    pipelines.keys.extend(pipeline.keys());
    pipelines.clients.push(Client {
        pipeline,
        connection,
        boot: run.world.hosts[node].boots,
        sent: 0,
        first,
        rival: None,
        is_settled: false,
        is_counted: false,
    });
}

/// Sends the next requests of a client, and plans the rest.
pub(super) fn send_more(run: &mut Run, client: usize) {
    let pipelines = &mut run.pipelines;
    if !pipelines.clients[client].pipeline.has_more() {
        return;
    }
    pipelines.clients[client].sent += 1 + pipelines.dice.index(PORTION_MAX);
    let pause = PAUSES_MAX[pipelines.dice.index(PAUSES_MAX.len())];
    let pause = pipelines.time_below(pause);
    run.plan(pause, Todo::SendMore(client));
    advance(run, client);
}

/// Takes the end of a request, and judges a pipeline after its final read.
pub(super) fn hear(run: &mut Run, heard: &Heard) -> Result<(), String> {
    let answer = heard.answer.as_ref();
    if let Some(client) = run.pipelines.requests.remove(&heard.ticket) {
        let pipeline = &mut run.pipelines.clients[client].pipeline;
        pipeline.hear(heard.ticket, answer)?;
        advance(run, client);
    } else if let Some(client) = run.pipelines.reads.remove(&heard.ticket) {
        check(run, client, answer)?;
    }
    Ok(())
}

/// Reads the keys of unsettled pipelines in the healed ring, where all late writes have arrived.
pub(super) fn read_again(run: &mut Run) -> Result<(), String> {
    for client in run.pipelines.unsettled() {
        if run.pipelines.have_ended(client) {
            read(run, client);
        }
        // One at a time, because some nodes take only a few requests at once.
        while !run.pipelines.reads.is_empty() {
            run.run_to(run.world.now() + POLL)?;
        }
    }
    Ok(())
}

/// Judges the replies of all pipelines, also of those without a final read, and counts them.
pub(super) fn finish(run: &mut Run) -> Result<(), String> {
    for client in run.pipelines.unsettled() {
        check(run, client, None)?;
    }
    Ok(())
}

/// Gives the shard the requests that need not wait, or reads the keys if all requests have ended.
fn advance(run: &mut Run, client: usize) {
    let it = &mut run.pipelines.clients[client];
    let is_open = !run.is_liveness && run.world.hosts[it.connection.node].boots == it.boot;
    if is_open && it.pipeline.is_between_requests() && run.world.thread_dice.one_in(2) {
        run.world.move_client(&mut it.connection);
    }
    it.pipeline.give(it.connection, it.sent, |request| {
        let (world, history) = (&mut run.world, &run.history);
        let ask = || run.clients.call_on(world, history, it.connection, request);
        let ticket = is_open.then(ask)??;
        run.pipelines.requests.insert(ticket, client);
        Some(ticket)
    });
    let first = it.first;
    if run.pipelines.have_ended(first) {
        read(run, first);
    }
}

/// Reads the final values of a pipeline through a random node.
fn read(run: &mut Run, client: usize) {
    let Some(node) = any_serving(run) else { return };
    let request = run.pipelines.clients[client].pipeline.final_read();
    let (world, history) = (&mut run.world, &run.history);
    let ticket = run.clients.call(world, history, node, request);
    run.pipelines.reads.extend(ticket.map(|it| (it, client)));
}

/// Judges a pipeline, with this answer to its final read.
fn check(run: &mut Run, client: usize, answer: Option<&Answer<Vec<u8>>>) -> Result<(), String> {
    let clients = &run.pipelines.clients;
    let rival = clients[client].rival;
    let rival = rival.map_or(Vec::new(), |it| clients[it].pipeline.given.clone());
    let it = &mut run.pipelines.clients[client];
    let (history, given) = (it.pipeline.history(answer)?, &it.pipeline.given);
    let is_certain = !given
        .iter()
        .chain(&rival)
        .any(|it| it.0.is_write() && it.1 == End::Unknown);
    // A write that a full disk has dropped may be there after a restart, although reads have missed it.
    let may_return = !is_certain && run.coverage.of(RarePath::WritesDropped) > 0;
    let promise = if !is_certain && !run.promises.clocks_agree() {
        Promise::Acknowledged
    } else if run.swarm.setup.doubt.needs_majority && run.workload.is_active() && !may_return {
        Promise::Exact
    } else {
        Promise::Ordered
    };
    if !std::mem::replace(&mut it.is_counted, true) {
        run.coverage.count_pipelines(Tally::of(given, promise));
        run.coverage.count_pipelines(Tally::of(&rival, promise));
    }
    let is_healed = run.world.now() >= run.stale_until;
    it.is_settled = is_healed && is_certain && matches!(history.last(), Some((_, End::Done(_))));
    // A local read keeps the order of the writes, but may miss some unless the ring has healed.
    let (mut current, mut current_rival) = (history.clone(), rival.clone());
    if !run.stale_until.is_zero() {
        let early = current
            .iter_mut()
            .take(history.len() - usize::from(is_healed));
        early
            .chain(&mut current_rival)
            .filter(|it| !it.0.is_write())
            .for_each(|it| it.1 = End::Unknown);
    }
    let judged = judge([&history, &rival], promise.min(Promise::Ordered))
        .and_then(|()| judge([&current, &current_rival], promise));
    judged.map_err(|why| {
        let (connection, [first, second]) = (it.connection, it.pipeline.keys());
        format!(
            "the order of {connection:?} is broken ({promise:?}): {why}  Its keys are {first} and \
             {second}, in {:?}.",
            first.slot()
        )
    })
}

/// A random node that takes requests. It may be paused or cut off.
fn any_serving(run: &mut Run) -> Option<usize> {
    let nodes = 0..run.nodes.len();
    let nodes = Vec::from_iter(nodes.filter(|it| run.world.state(*it) == NodeState::Serving));
    nodes.get(run.pipelines.dice.index(nodes.len())).copied()
}

/// The most requests of a pipeline, and the most that its client sends at once.
const STEPS_MAX: usize = 16;
const PORTION_MAX: usize = 6;

/// The longest pauses of a client. Its next requests then meet earlier ones that are in flight,
/// that are being repeated, or that wait for a failover.
const PAUSES_MAX: [Duration; 3] = [
    Duration::from_millis(3),
    Duration::from_millis(60),
    Duration::from_millis(1_200),
];

const POLL: Duration = Duration::from_millis(2);
