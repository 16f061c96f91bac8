//! The second half of a seed. Some of the nodes are healed, and the others stay dead. Within a time
//! limit the ring must be ideal, all nodes must find the same owner of every position, and writes
//! and reads through every node must succeed and agree with the records of the owner.

use std::time::Duration;

use engine::request::Ticket;
use proto::id::Id;
use proto::message::level::FormatLevel;
use proto::message::{Answer, FailureCode, LookupMode};
use storage::store::record::is_expired;

use super::checks::shown;
use super::clients::{Clients, name, sight};
use super::coverage::RarePath;
use super::history::History;
use super::node_events::NodeState;
use super::run::{Run, Todo};
use super::swarm::{Profile, Variant};
use super::world::World;
use super::{pipelines, scans};
use crate::log_oracle::Found;

impl Run {
    /// Heals some of the nodes and runs all checks.
    pub(super) fn live(&mut self) -> Result<(), String> {
        self.is_liveness = true;
        self.undo_all();
        // The other hosts end now. An owner that waits for them answers that it is busy, within a deadline.
        self.world.room.healed_at = Some(self.world.now() + self.swarm.setup.request_deadline);
        let survivors = self.choose_survivors();
        let before = self.copies(&survivors);
        self.call_all();
        let needs_liveness = self.promises.has_memberships() && !self.may_need_operator();
        self.coverage.hit_if(RarePath::P4Applied, needs_liveness);
        if !self.settle(&survivors)? {
            return Ok(());
        }
        self.stale_until = self.stale_until.min(self.world.now());
        self.note_repair(&survivors, &before);
        if !self.is_tight() {
            self.check_copies(&survivors)?;
        }
        self.check_survivors(&survivors)?;
        self.audit()?;
        self.read_objects()?;
        pipelines::read_again(self)?;
        self.check_lookups(&survivors)?;
        self.check_records(&survivors)?;
        // With little memory, records come and go during a scan.
        if !self.is_tight() {
            scans::check(self, &survivors)?;
        }
        self.check_detour(&survivors)?;
        if !self.is_tight() {
            self.check_rest(&survivors)?;
        }
        if self.swarm.profile == Profile::Log || self.dice.one_in(4) {
            self.check_after_power_cut(&survivors)?;
        }
        Ok(())
    }

    /// Chooses the nodes that are healed, and ends the others for good.
    fn choose_survivors(&mut self) -> Vec<usize> {
        let nodes = self.nodes.len();
        // A crashed node may be the only other one with a value. Calm seeds then end no node.
        let has_crashed = |node| self.world.state(node) != NodeState::Serving;
        let ends_none = self.swarm.is_calm && (0..nodes).any(has_crashed);
        // Most promises end with a lost disk.
        let ends_none = ends_none || self.dice.one_in(2);
        let mut survivors: Vec<usize> = (0..nodes)
            .filter(|_| !self.dice.one_in(4) || ends_none)
            .collect();
        if survivors.is_empty() {
            survivors.push(self.dice.index(nodes));
        }
        for node in (0..nodes).filter(|node| !survivors.contains(node)) {
            self.nodes[node].is_dead = true;
            self.history.disks_lost += 1;
            if self.dice.one_in(2) {
                self.world.kill(node);
            } else {
                self.world.cut_power(node);
            }
            self.ended(node);
        }
        survivors
    }

    /// Waits until the ring is ideal. Meanwhile it does the work of an operator: it starts nodes
    /// that are down, and restarts nodes whose log has failed or that have no ring to join. Where
    /// the ring does not promise to end all doubt, it accepts the loss. Returns false if a node of a
    /// ring without memberships has no room for the records of a slot, and so must not serve it.
    fn settle(&mut self, survivors: &[usize]) -> Result<bool, String> {
        let begun = self.world.now();
        let refusals = |run: &Self| {
            survivors
                .iter()
                .map(|it| run.memory_refusals(*it))
                .sum::<u64>()
        };
        let bound = begun + SETTLE_MIN + self.swarm.setup.stabilize_interval * SETTLE_INTERVALS;
        // Requests and slow disk jobs from the time of the faults may still fail. Wait until they
        // have ended.
        let quiet = begun + self.swarm.setup.request_deadline + RIPPLES;
        let mut refused_at = begun;
        let mut accepts_at = quiet;
        while self.world.now() < bound {
            for node in survivors {
                self.see_to(*node);
            }
            self.found(survivors);
            let next = self.world.now() + LOOK_PAUSE;
            let refused = refusals(self);
            self.run_to(next)?;
            let takes_writes = |node: usize| !self.is_full(node) && !self.is_poisoned(node);
            let is_well = |node: &usize| self.is_whole(*node) && takes_writes(*node);
            if !survivors.iter().all(is_well) || !self.is_ideal() {
                accepts_at = accepts_at.max(next + OPERATOR_PAUSE);
            } else if next >= quiet && self.are_in_sync() && !self.awaits_room() {
                return Ok(true);
            } else if next >= accepts_at && self.may_need_operator() && self.has_doubt() {
                self.accept_loss();
                accepts_at = next + OPERATOR_PAUSE;
            }
            if refusals(self) > refused {
                refused_at = next;
            }
        }
        let has_format_2 = |node: &usize| self.world.hosts[*node].level == FormatLevel::Compatible;
        if survivors.iter().any(has_format_2)
            && self.is_tight()
            && refused_at + REFUSALS_PAUSE > bound
        {
            return Ok(false);
        }
        let states = survivors.iter().map(|node| self.world.state(*node));
        let states: Vec<_> = states.collect();
        let fault = match (self.has_doubt(), self.may_need_operator()) {
            _ if !self.is_ideal() => "the ring is not ideal",
            (true, false) => "liveness is broken: slots stay in doubt",
            (true, true) => "slots stay in doubt although an operator accepts their loss",
            (false, _) => "not all nodes are ready with level slots",
        };
        Err(format!(
            "{fault}; healed at {begun:?}, nodes {survivors:?} are {states:?}\n{}{}",
            self.shown_copies(),
            shown(&self.members())
        ))
    }

    /// Whether an owner still refuses values, because a replica reports room only when its disk has had it for some
    /// seconds. A lack of memory may last for good.
    fn awaits_room(&self) -> bool {
        let slots = (0..self.swarm.load.keys).map(|key| name(key).slot());
        !self.is_tight()
            && self.world.shards().any(|core| {
                let mut slots = slots.clone();
                let replica = core.replica();
                slots.any(|it| {
                    replica.lacks_room(|| it) || replica.overfull_replica(|| it).is_some()
                })
            })
    }

    fn see_to(&mut self, node: usize) {
        match self.world.state(node) {
            NodeState::Down | NodeState::Off if !self.nodes[node].is_awaited => {
                self.nodes[node].is_awaited = true;
                self.plan(Duration::from_millis(100), Todo::Start(node));
            }
            NodeState::Serving if self.is_poisoned(node) => {
                self.world.kill(node);
                self.ended(node);
            }
            _ => {}
        }
    }

    /// When all nodes are up and none of them has a ring, restarts one of them to found it.
    fn found(&mut self, survivors: &[usize]) {
        let is_up = |node: &usize| self.world.state(*node) == NodeState::Serving;
        let has_ring = |node: &usize| self.is_member(*node) || self.nodes[*node].founds;
        if survivors.iter().all(is_up) && !survivors.iter().any(has_ring) {
            let node = survivors[self.dice.index(survivors.len())];
            self.world.kill(node);
            self.ended(node);
            self.start(node);
        }
    }

    /// Checks that each key has its newest answered write or a newer one, unless that write is lost
    /// with the disks that had it.
    fn check_survivors(&mut self, survivors: &[usize]) -> Result<(), String> {
        if !self.swarm.is_strict() || self.is_tight() || self.swarm.profile == Profile::Log {
            return Ok(());
        }
        for key in 0..self.swarm.load.keys {
            let name = name(key);
            let owner = survivors.iter().find(|node| self.owns(**node, key));
            let held = owner.and_then(|owner| self.held(*owner).remove(&name));
            let now = sight(&self.world, &self.history, key);
            // A host that was away for longer than a short-lived value shows what it has.
            let newest = now
                .newest
                .filter(|(_, id)| !self.history.may_have_expired(*id, &now));
            // A full host drops tombstones, and an older value may take the place.
            let newest = newest.filter(|(version, id)| {
                let is_put = self.history.writes[id.0].bytes.is_some();
                self.keeps_tombstones() || is_put && !self.history.may_be_hidden(*version, &now)
            });
            match (held, newest) {
                (Some(held), Some((newest, id))) if held.entry.version < newest => {
                    let (version, lost) = (held.entry.version, self.history.shown(id));
                    return Err(format!("{lost} is lost, and {version:?} is there"));
                }
                (None, _) => self.history.check_absent(&now, &now)?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks that every node finds the right owner of some positions.
    fn check_lookups(&mut self, survivors: &[usize]) -> Result<(), String> {
        for round in 0..LOOKUPS {
            let members = self.members();
            let target = match round {
                0 => members[self.dice.index(members.len())].id,
                _ => Id::from_high(self.dice.roll()),
            };
            let owner = members.iter().map(|member| member.id);
            let owner = owner.min_by_key(|id| target.distance_to(id));
            for &node in survivors {
                let mode = [LookupMode::Cached, LookupMode::Recursive][self.dice.index(2)];
                let asked =
                    self.clients
                        .look_up(&mut self.world, &self.history, node, target, mode);
                let answer = self.await_answer(node, asked)?;
                match &answer {
                    Answer::Owner(found) if Some(found.owner.id()) == owner => {}
                    other => {
                        return Err(format!(
                            "node {node} looks up the owner of {target:?}, which is {owner:?}, \
                             and finds {other:?}"
                        ));
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks that a write through every node succeeds, and that all nodes then read what the owner
    /// holds.
    fn check_records(&mut self, survivors: &[usize]) -> Result<(), String> {
        for &node in survivors {
            let key = self.dice.index(self.swarm.load.keys);
            let is_put = self.dice.below(4) > 0;
            let answer = self.insist(node, |clients, world, history| {
                if is_put {
                    clients.put(world, history, node, key, 40, 0)
                } else {
                    clients.delete(world, history, node, key)
                }
            })?;
            let is_well = match &answer {
                Answer::Stored(_) => true,
                Answer::Absent(_) => !is_put,
                _ => self.is_memory_full(&answer),
            };
            if !is_well {
                return Err(format!(
                    "a write of key {key} through node {node} ends in {answer:?}"
                ));
            }
            self.check_key(survivors, key)?;
        }
        Ok(())
    }

    /// Cuts a node off from an owner while all other nodes reach both. Checks that the node can
    /// still write or read a key of that owner.
    fn check_detour(&mut self, survivors: &[usize]) -> Result<(), String> {
        // An open ring has no witnesses, and does not promise a way around a broken link.
        if survivors.len() < 3 || self.swarm.variant() == Variant::Open {
            return Ok(());
        }
        let at = self.dice.index(survivors.len());
        let step = 1 + self.dice.index(survivors.len() - 1);
        let (node, owner) = (survivors[at], survivors[(at + step) % survivors.len()]);
        let keys = 0..self.swarm.load.keys;
        let is_meant = |key: &usize| {
            // With `minority = refuse`, the owner may need the node for its majority.
            let has_third =
                || self.world.placement()(name(*key).slot()).len() >= 3 && !self.is_tight();
            self.owns(owner, *key)
                && self.serves(owner, *key)
                && (!self.swarm.setup.doubt.needs_majority || has_third())
        };
        let Some(key) = keys.into_iter().find(is_meant) else {
            return Ok(());
        };
        self.world.partition(node, owner);
        // The node may be the one that should have a copy. A write then waits for `reach_timeout`,
        // and the node that relays it gives it up earlier than the client does.
        let setup = &self.swarm.setup;
        let has_time = setup.reach_timeout < setup.request_deadline * 2 / 5;
        if self.dice.one_in(2) && has_time {
            let refusals = self.memory_refusals(owner);
            let put = |run: &mut Self| {
                run.insist(node, |clients, world, history| {
                    clients.put(world, history, node, key, 40, 0)
                })
            };
            let mut answer = put(self)?;
            // With `minority = refuse`, a write that went into the cut is not sent again. Each thread
            // has a link of its own, and loses at most one write to it.
            let setup = &self.swarm.setup;
            for _ in 0..if setup.doubt.needs_majority {
                setup.shards_of(node) + self.world.spare_threads
            } else {
                0
            } {
                if matches!(&answer, Answer::Failed(it) if it.code == FailureCode::Unknown) {
                    answer = put(self)?;
                }
            }
            // The first attempt got no answer. If memory is full at the second one, the gateway can
            // only say that it does not know.
            let is_refused = self.memory_refusals(owner) > refusals
                && matches!(&answer, Answer::Failed(it) if it.code == FailureCode::Unknown);
            let is_well = matches!(answer, Answer::Stored(_)) || self.is_memory_full(&answer);
            if !is_well && !is_refused {
                return Err(format!(
                    "node {node} cannot reach owner {owner} of key {key}, and a put ends in \
                     {answer:?}"
                ));
            }
        } else {
            self.check_read(node, owner, key)?;
        }
        self.world.heal(node, owner);
        Ok(())
    }

    /// How many writes a node has refused because its memory was full.
    fn memory_refusals(&self, node: usize) -> u64 {
        let shards = 0..self.swarm.setup.shards_of(node);
        let shards = shards.filter_map(|shard| self.world.core(node, shard));
        shards
            .map(|core| core.shard().counters().refused_full)
            .sum()
    }

    /// Whether a node considers itself the owner of a key.
    pub(super) fn owns(&self, node: usize, key: usize) -> bool {
        let position = name(key).position();
        let ring = self.world.core(node, 0).and_then(|core| core.ring());
        ring.is_some_and(|ring| ring.view().owner_of(&position).is_some())
    }

    fn serves(&self, node: usize, key: usize) -> bool {
        let key = name(key);
        let core = self
            .world
            .core(node, key.slot().shard(self.swarm.setup.shards_of(node)));
        core.is_some_and(|core| core.serves(&key))
    }

    /// Checks that every node reads what the owner of a key holds.
    fn check_key(&mut self, survivors: &[usize], key: usize) -> Result<(), String> {
        let owners = survivors
            .iter()
            .copied()
            .filter(|node| self.owns(*node, key));
        let owners: Vec<usize> = owners.collect();
        let [owner] = owners[..] else {
            return Err(format!("key {key} is owned by {owners:?}"));
        };
        for &node in survivors {
            // With little memory, the owner may take or lose a record between the read and the
            // check.
            let mut attempts = if self.is_tight() { 5 } else { 1 };
            while let Err(why) = self.check_read(node, owner, key) {
                attempts -= 1;
                if attempts == 0 {
                    return Err(why);
                }
            }
        }
        Ok(())
    }

    /// Checks that a node reads what the owner of a key holds.
    fn check_read(&mut self, node: usize, owner: usize, key: usize) -> Result<(), String> {
        let name = name(key);
        let answer = self.insist(node, |clients, world, history| {
            clients.get(world, history, node, key)
        })?;
        // An owner without room leaves the slot to another host.
        let has_left = self.is_tight() && !self.serves(owner, key);
        let other = (0..self.nodes.len()).find(|other| has_left && self.serves(*other, key));
        let owner = other.unwrap_or(owner);
        let held = self.records(owner).remove(&name);
        let is_same = |held: &Option<Found>| match (&answer, held) {
            (Answer::Absent(_), None) => true,
            (Answer::Value(value), Some(held)) => {
                value.version == held.version && value.value == held.value
            }
            // The value may have expired since the read.
            (Answer::Value(value), None) => {
                is_expired(value.expiry_ms, self.world.clocks(owner).wall_ms)
            }
            _ => false,
        };
        if is_same(&held) {
            return Ok(());
        }
        let held = held.map(|held| held.version);
        Err(format!(
            "node {node} reads {answer:?} for key {key}, but owner {owner} holds {held:?}"
        ))
    }

    /// Cuts the power of all nodes and waits until all serve again. Each of them is checked for its
    /// promised records when it has read its logs.
    fn check_after_power_cut(&mut self, survivors: &[usize]) -> Result<(), String> {
        for &node in survivors {
            self.world.cut_power(node);
            let book = &mut self.nodes[node];
            book.lost_power = true;
            book.lost_weakly = true;
            self.ended(node);
        }
        for &node in survivors {
            self.start(node);
        }
        let bound = self.world.now() + RECOVERY_MAX;
        while self.world.now() < bound {
            let next = self.world.now() + LOOK_PAUSE;
            self.run_to(next)?;
            let serves = |node: &usize| self.world.state(*node) == NodeState::Serving;
            if survivors.iter().all(serves) {
                return Ok(());
            }
        }
        Err(format!(
            "some nodes do not serve {RECOVERY_MAX:?} after a power cut"
        ))
    }

    /// Sends a request, and retries it after some errors. While a host has no power, a request may
    /// fail: other nodes notice the dead host only by its silence, which can take the whole time of
    /// a request. A node that is overloaded is asked again later, and so is one that cannot tell
    /// whether a full owner has refused a write. Any other answer is final.
    fn insist(
        &mut self,
        node: usize,
        mut ask: impl FnMut(&mut Clients, &mut World, &mut History) -> Option<Ticket>,
    ) -> Result<Answer<Vec<u8>>, String> {
        let is_excused = (0..self.nodes.len()).any(|it| self.world.state(it) == NodeState::Off);
        let mut tries = TRIES_MAX;
        loop {
            tries -= 1;
            let asked = ask(&mut self.clients, &mut self.world, &mut self.history);
            let answer = self.await_answer(node, asked)?;
            let code = match &answer {
                Answer::Failed(failed) => Some(failed.code),
                _ => None,
            };
            let goes_on = match code {
                Some(FailureCode::NoRoute) => is_excused,
                // A node that has first tried a former owner reports a refusal as unknown.
                Some(FailureCode::Unknown) => is_excused || self.is_tight(),
                // Earlier clients may still have requests in progress.
                Some(FailureCode::Overloaded) => true,
                _ => false,
            };
            if !goes_on || tries == 0 {
                return Ok(answer);
            }
            let pause = self.swarm.setup.request_deadline / 2;
            self.run_to(self.world.now() + pause)?;
        }
    }

    pub(super) fn await_answer(
        &mut self,
        node: usize,
        asked: Option<Ticket>,
    ) -> Result<Answer<Vec<u8>>, String> {
        let ticket = asked.ok_or_else(|| format!("node {node} takes no requests"))?;
        self.clients.await_answer(ticket);
        loop {
            if let Some(answer) = self.clients.take_awaited() {
                return Ok(answer);
            }
            let next = self.world.now() + ANSWER_PAUSE;
            self.run_to(next)?;
        }
    }

    /// Whether the nodes have little memory.
    pub(super) const fn is_tight(&self) -> bool {
        self.swarm.setup.memory_max < 1 << 24
    }

    fn is_memory_full(&self, answer: &Answer<Vec<u8>>) -> bool {
        let Answer::Failed(failed) = answer else {
            return false;
        };
        // With `minority = refuse`, writes also stop when most holders are full.
        let lacks_majority = self.swarm.setup.doubt.needs_majority
            && matches!(failed.code, FailureCode::TooFewHosts | FailureCode::Unknown)
            && (0..self.nodes.len()).any(|node| self.memory_refusals(node) > 0);
        self.is_tight() && (failed.code == FailureCode::MemoryFull || lacks_majority)
    }
}

/// A node that has no room for the records of a slot asks for them again after less than this time.
const REFUSALS_PAUSE: Duration = Duration::from_secs(2);

/// The time for which an operator watches an ideal ring before accepting a loss.
const OPERATOR_PAUSE: Duration = Duration::from_secs(2);

/// Most attempts of one request.
const TRIES_MAX: usize = 4;

/// Longer than any job of a slow disk.
const RIPPLES: Duration = Duration::from_millis(1_200);

/// Number of positions that every node looks up.
const LOOKUPS: usize = 3;

/// The ring must become ideal within this time plus [`SETTLE_INTERVALS`] stabilise intervals.
const SETTLE_MIN: Duration = Duration::from_secs(20);
const SETTLE_INTERVALS: u32 = 60;

/// Time in which every node must have read its log.
const RECOVERY_MAX: Duration = Duration::from_secs(5);

const LOOK_PAUSE: Duration = Duration::from_millis(100);
const ANSWER_PAUSE: Duration = Duration::from_millis(2);
