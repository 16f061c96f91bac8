//! Starts and ends the processes of nodes: recovery from the disks, graceful shutdown as in
//! `node/runtime/src/node/stop.rs`, kills and power cuts.

use std::mem;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use engine::cluster::roster::Roster;
use engine::core::{Builder, Core, Leases, StoredLevels};
use engine::operators::{AdminAnswer, AdminRequest};
use engine::request::Ticket;
use harness::random::Dice;
use proto::founding_id::HostFounding;
use replication::{Booker, Ledger};
use storage::pool::{Lender, Pool};
use storage::shard::GenerationCounter;
use storage::wal::sharing::BackgroundPlace;

use super::clock::Rate;
use super::drive::Drive;
use super::host::{Folder, Input, Place, Process, Seat, Stage};
use super::link::{Cargo, LinkId};
use super::net::{Side, nanos};
use super::node_events::NodeEvent;
use super::swarm::Variant;
use super::tally::FaultKind;
use super::world::{Deadline, Event, World};

impl World {
    /// Starts the node of a host, and gives the host its power back if necessary. The node joins
    /// through `bootstrap`, or founds a ring if that is empty. Does nothing when the node already
    /// runs.
    pub fn start(&mut self, node: usize, bootstrap: &[usize]) {
        self.power_on(node);
        if self.hosts[node].process.is_some() {
            return;
        }
        let host = &mut self.hosts[node];
        host.boots += 1;
        let boot = host.boots;
        if boot > 1 {
            self.tally.count(FaultKind::Restart);
        }
        let names = bootstrap.iter().map(|&node| self.names[node].clone());
        self.hosts[node].bootstrap = names.collect();
        let shards = self.setup.shards_of(node);
        let is_open = self.variant == Variant::Open;
        let mut dice = Dice::new(
            self.setup.seed ^ (node as u64) << 32 ^ u64::from(self.hosts[node].boots) << 48,
        );
        let (leases, rate) = match self.variant {
            Variant::LeasedReads => (Leases::Used, Rate::choose(&mut dice)),
            Variant::ConfirmedReads | Variant::LocalReads | Variant::Open => {
                (Leases::Granted, Rate::TRUE)
            }
            Variant::Usual
            | Variant::Restored
            | Variant::Filling
            | Variant::Mounting
            | Variant::Isolating => match dice.one_in(4) {
                true => (Leases::Granted, Rate::TRUE),
                false => (Leases::Used, Rate::TRUE),
            },
        };
        self.hosts[node].rate = rate;
        let pool = Mutex::new(Pool::new(shards));
        let lender: Lender =
            Arc::new(move |usage| pool.lock().expect("no shard has panicked").settle(usage));
        let ledger = Mutex::new(Ledger::new(shards));
        let booker = Booker::new(move |it| ledger.lock().expect("no shard has panicked").book(it));
        let generations =
            crate::generations((node as u64) << 48 | u64::from(self.hosts[node].boots) << 32);
        let mut seats = Vec::new();
        for shard in 0..shards {
            let seed = self.dice.roll();
            let host = &self.hosts[node];
            let builder = Builder {
                stored: StoredLevels {
                    names: host.level,
                    ranks: host.rank_level,
                    deltas: host.delta_level,
                    is_founder: host.is_founder,
                },
                seconding: host.seconding,
                is_distrusted: host.is_distrusted,
                ..self.builder(node, shard, seed, (leases, generations.clone()))
            };
            let mut core = builder.build();
            core.share_rate(booker.clone());
            if shards > 1 {
                core.join_pool(Arc::clone(&lender));
            }
            let roster = self
                .last_core(node, 0)
                .and_then(Core::roster)
                .filter(|_| self.setup.log.is_some());
            seats.push(Seat {
                stored_peers: roster
                    .map(Roster::remembered)
                    .or(host.restored_peers.as_ref())
                    .cloned(),
                ..Seat::new(core, self.setup.nodes)
            });
        }
        let host = &mut self.hosts[node];
        host.process = Some(Process {
            boot,
            since: self.now,
            founding: HostFounding::new(host.founding, self.setup.doubt.needs_majority && !is_open),
            seats,
            leases,
            generations,
            background: BackgroundPlace::default(),
            stage: Stage::Recovering,
            stage_until: 0,
            is_graceful: true,
            leave: None,
            is_for_good: false,
            is_paused: false,
            paused_at: 0,
            is_frozen: false,
            frozen_for: 0,
        });
        let now = host.now(self.now);
        self.note(node, None, || {
            if bootstrap.is_empty() {
                "starts a ring"
            } else {
                "starts"
            }
        });
        for shard in 0..shards {
            let place = Place::new(node, shard, boot);
            let host = &mut self.hosts[node];
            let files = host.drives[usize::from(shard)].files();
            if let Some(seat) = host.seat(place) {
                if self.setup.compares_clocks {
                    seat.core.handle_clock(now, now.mono);
                }
                seat.core.recover(&files, None, now);
            }
            self.wake(place);
        }
    }

    /// The settings of a thread that has stored nothing.
    pub(super) fn builder(
        &self,
        node: usize,
        thread: u8,
        seed: u64,
        (leases, generations): (Leases, GenerationCounter),
    ) -> Builder {
        let (host, is_open) = (&self.hosts[node], self.variant == Variant::Open);
        let mut config =
            (self.setup).shard(&self.names[node], thread, host.bootstrap.clone(), seed);
        config.copies.compare_interval = self.compare_interval;
        config.store.memory_max = host.memory_max.unwrap_or(self.setup.memory_max);
        let mut builder = Builder {
            kademlia: self.setup.kademlia,
            has_proximity: !is_open && !self.setup.seed.is_multiple_of(4),
            is_open,
            has_local_reads: self.variant == Variant::LocalReads,
            leases,
            generations: Some(generations),
            eviction: self.setup.eviction,
            doubt_rules: self.setup.doubt,
            hosts_wanted: self.work.is_charged.then_some(self.setup.copies + 1),
            founding_rule: self.founding_rule,
            staggers_frames: true,
            ..Builder::new(config)
        };
        if self.room.is_scarce {
            builder.short_answer_bytes = super::room::SHORT_BYTES;
        }
        builder
    }

    /// Kills the process of a node (SIGKILL). Returns whether one ran.
    pub fn kill(&mut self, node: usize) -> bool {
        if self.hosts[node].process.is_none() {
            return false;
        }
        self.tally.count(FaultKind::Kill);
        self.note(node, None, || "is killed");
        self.end_process(node);
        true
    }

    /// Cuts the power of a host. Returns whether it had power.
    pub fn cut_power(&mut self, node: usize) -> bool {
        if !self.hosts[node].has_power {
            return false;
        }
        self.tally.count(FaultKind::PowerCut);
        self.note(node, None, || "loses its power");
        let links = self.net.links_of(node);
        let host = &mut self.hosts[node];
        host.end_process();
        host.has_power = false;
        for drive in &mut host.drives {
            drive.crash(&mut self.dice, &mut self.tally);
        }
        for link in links {
            for side in [Side::Dialler, Side::Acceptor] {
                if self.net.link(link).node(side) == node {
                    self.net.link_mut(link).drop_end(side);
                } else {
                    self.expect_stall(link, side);
                }
            }
        }
        true
    }

    /// Gives a host its power back, without starting its node.
    pub(crate) fn power_on(&mut self, node: usize) {
        if mem::replace(&mut self.hosts[node].has_power, true) {
            return;
        }
        self.note(node, None, || "has power again");
        for peer in 0..self.setup.nodes {
            self.resume_links(peer, node);
        }
        // Peers may still have links to the old process. The host's kernel resets them.
        let is_stale = |side: Side| {
            move |link: &super::link::Link| link.has_open(side) && link.node(side.other()) == node
        };
        for side in [Side::Dialler, Side::Acceptor] {
            for link in self.net.select(is_stale(side)) {
                self.transmit(link, side, Cargo::End);
            }
        }
    }

    /// Replaces the disks of a host by empty ones. Returns `false`, and does nothing, while a
    /// process runs.
    pub(crate) fn wipe(&mut self, node: usize) -> bool {
        if self.hosts[node].process.is_some() {
            return false;
        }
        self.unmount(node);
        true
    }

    /// Gives a host that runs no process an empty data folder, and returns the one that it had.
    pub(super) fn unmount(&mut self, node: usize) -> Folder {
        self.tally.count(FaultKind::Wipe);
        self.note(node, None, || "loses its disks");
        let drives = (0..self.setup.shards_of(node)).map(|_| Drive::new(self.dice.roll()));
        let mut folder = Folder::empty(drives.collect());
        self.hosts[node].swap_folder(&mut folder);
        folder
    }

    /// Gives a host that runs no process a data folder back.
    pub(super) fn mount(&mut self, node: usize, mut folder: Folder) {
        self.note(node, None, || "gets its disks back");
        self.hosts[node].swap_folder(&mut folder);
    }

    /// Shuts a node down gracefully (SIGTERM): it finishes its requests, leaves the ring and closes
    /// its logs. [`NodeEvent::Stopped`] reports the end. Returns `false` when the node does not
    /// serve.
    pub fn leave(&mut self, node: usize) -> bool {
        let ticket = self.ticket();
        let until = self.now + nanos(DRAIN_DEADLINE);
        let Some(process) = &mut self.hosts[node].process else {
            return false;
        };
        if process.stage != Stage::Serving {
            return false;
        }
        process.stage = Stage::Draining;
        process.stage_until = until;
        process.leave = Some(ticket);
        let boot = process.boot;
        self.tally.count(FaultKind::Leave);
        self.note(node, None, || "is asked to leave");
        for thread in 0..self.threads_of(node) {
            self.deliver(Place::new(node, thread, boot), Input::RefuseClients);
        }
        self.look_again(Place::new(node, 0, boot));
        true
    }

    /// The same for a node that is not to come back.
    pub(crate) fn leave_for_good(&mut self, node: usize) -> bool {
        let leaves = self.leave(node);
        if let Some(process) = &mut self.hosts[node].process {
            process.is_for_good |= leaves;
        }
        leaves
    }

    /// Pauses a process (SIGSTOP). Returns `false` when no process runs or it is paused already.
    pub fn pause(&mut self, node: usize) -> bool {
        let Some(process) = &mut self.hosts[node].process else {
            return false;
        };
        if mem::replace(&mut process.is_paused, true) {
            return false;
        }
        process.paused_at = self.now;
        self.tally.count(FaultKind::Pause);
        self.note(node, None, || "is paused");
        true
    }

    /// Pauses a process together with the clocks of its host, as the snapshot of a virtual machine does. Its shards cannot
    /// notice that. Returns `false` when no process runs or it is paused already.
    pub(crate) fn freeze(&mut self, node: usize) -> bool {
        let is_frozen = self.pause(node);
        if let Some(process) = self.hosts[node].process.as_mut().filter(|_| is_frozen) {
            process.is_frozen = true;
            self.tally.count(FaultKind::Freeze);
        }
        is_frozen
    }

    /// Resumes a paused process (SIGCONT). The clocks of a frozen one go on where they have stopped.
    pub fn resume(&mut self, node: usize) {
        let Some(process) = &mut self.hosts[node].process else {
            return;
        };
        if !mem::replace(&mut process.is_paused, false) {
            return;
        }
        let (boot, pause) = (process.boot, self.now - process.paused_at);
        if mem::take(&mut process.is_frozen) {
            process.frozen_for += pause;
            self.hosts[node].clock.stand_still(self.now, pause);
        } else {
            process.seats.iter_mut().for_each(|it| it.slept += pause);
        }
        self.note(node, None, || "resumes");
        for thread in 0..self.threads_of(node) {
            self.wake(Place::new(node, thread, boot));
        }
    }

    /// Notes that a shard has read its log. When all shards have, they open their sockets.
    pub(super) fn recovered(&mut self, place: Place) {
        let node = usize::from(place.node);
        let Some(seat) = self.seat(place) else { return };
        if !mem::replace(&mut seat.is_recovered, true) {
            let report = seat.core.shard().recovered().cloned().unwrap_or_default();
            let shard = place.shard;
            self.node_events.push_back(NodeEvent::Recovered {
                node,
                shard,
                report,
            });
        }
        let Some(process) = &mut self.hosts[node].process else {
            return;
        };
        if !process.seats.iter().all(|seat| seat.is_recovered) {
            return;
        }
        process.stage = Stage::Opening;
        let mut at = self.now;
        for shard in (0..self.setup.shards_of(node)).rev() {
            at += 1 + self.dice.below(OPEN_TIME);
            let to = Place { shard, ..place };
            self.agenda.plan(at, Event::Open { to });
        }
    }

    pub(super) fn open_core(&mut self, to: Place) {
        self.deliver(to, Input::Open);
    }

    /// Notes that a shard has opened its sockets. Shard 0 is the last one, and with it the node
    /// serves.
    pub(super) fn opened(&mut self, place: Place) {
        let node = usize::from(place.node);
        let is_memory_full = self.hosts[node].is_memory_full;
        if let (0, Some(process)) = (place.shard, &mut self.hosts[node].process) {
            process.stage = Stage::Serving;
            self.node_events.push_back(NodeEvent::Serving { node });
            // The low limit drops tombstones, so it comes after the check of the recovered records.
            for shard in (0..self.setup.shards_of(node)).filter(|_| is_memory_full) {
                self.deliver_later(Place { shard, ..place }, Input::Renew);
            }
        }
    }

    /// Ends the process of a node that cannot use its log.
    pub(super) fn refuse_start(&mut self, place: Place, error: String) {
        let (node, shard) = (usize::from(place.node), place.shard);
        self.note(node, Some(shard), || format!("cannot start: {error}"));
        self.node_events
            .push_back(NodeEvent::Refused { node, shard, error });
        self.end_process(node);
    }

    /// Takes the answer to an operator's request. The answer to a request to leave is not reported:
    /// it only ends that stage of stopping.
    pub(super) fn operated(&mut self, from: Place, ticket: Ticket, answer: AdminAnswer) {
        let node = usize::from(from.node);
        let Some(process) = &mut self.hosts[node].process else {
            return;
        };
        if process.leave == Some(ticket) {
            process.leave = None;
            return;
        }
        let event = NodeEvent::Admin {
            node,
            ticket,
            answer,
        };
        self.node_events.push_back(event);
    }

    /// Moves a stopping process to its next stage when the current one is done or has reached its
    /// deadline.
    pub(super) fn go_down(&mut self, place: Place) {
        let node = usize::from(place.node);
        let now = self.now;
        let Some(process) = &mut self.hosts[node].process else {
            return;
        };
        if process.boot != place.boot {
            return;
        }
        if process.is_paused {
            return self.look_again(place);
        }
        let is_done = process.is_stage_done();
        if !is_done && now < process.stage_until {
            return self.look_again(place);
        }
        process.is_graceful &= is_done;
        let ticket = process.leave;
        let (next, time) = match process.stage {
            Stage::Draining => (Stage::Retiring, FINISH_DEADLINE),
            Stage::Retiring => (Stage::Leaving, LEAVE_DEADLINE),
            Stage::Leaving => (Stage::HandingOver, HAND_OVER_DEADLINE),
            Stage::HandingOver => (Stage::Emptying, FINISH_DEADLINE),
            Stage::Emptying => (Stage::Closing, FINISH_DEADLINE),
            _ => return self.finish(node),
        };
        process.stage = next;
        process.stage_until = now + nanos(time);
        self.begin_stage(place, next, ticket);
        self.look_again(place);
    }

    fn begin_stage(&mut self, place: Place, stage: Stage, ticket: Option<Ticket>) {
        match (stage, ticket) {
            (Stage::Leaving, Some(ticket)) => {
                self.deliver(place, Input::Admin(ticket, AdminRequest::Leave));
            }
            (Stage::Retiring, _) => {
                let process = self.hosts[usize::from(place.node)].process.as_ref();
                let is_for_good = process.is_some_and(|process| process.is_for_good);
                for shard in 0..self.setup.shards_of(place.node.into()) {
                    self.deliver(Place { shard, ..place }, Input::Retire { is_for_good });
                }
            }
            (Stage::Closing, _) => {
                for shard in 0..self.setup.shards_of(place.node.into()) {
                    self.deliver(Place { shard, ..place }, Input::CloseLog);
                }
            }
            _ => {}
        }
    }

    fn look_again(&mut self, to: Place) {
        let at = self.now + nanos(DRAIN_PAUSE);
        self.agenda.plan(at, Event::Stopping { to });
    }

    /// Ends a process after the last stage of stopping.
    fn finish(&mut self, node: usize) {
        let process = self.hosts[node].process.as_ref();
        let gracefully = process.is_some_and(|process| process.is_graceful);
        self.note(node, None, || "has stopped");
        self.end_process(node);
        self.node_events
            .push_back(NodeEvent::Stopped { node, gracefully });
    }

    /// Removes a process whose host keeps running: the kernel closes the connections of the
    /// process.
    fn end_process(&mut self, node: usize) {
        let links = self.net.links_of(node);
        let host = &mut self.hosts[node];
        host.end_process();
        for drive in &mut host.drives {
            drive.kill(&mut self.dice);
        }
        for link in links {
            for side in [Side::Dialler, Side::Acceptor] {
                if self.net.link(link).node(side) == node && self.net.link(link).has_open(side) {
                    self.net.link_mut(link).drop_end(side);
                    self.lose_some(link, side.other());
                    self.transmit(link, side.other(), Cargo::End);
                }
            }
        }
    }

    /// In half of the cases, drops the last messages in transit, as a broken connection may.
    pub(super) fn lose_some(&mut self, link: LinkId, toward: Side) {
        let is_all_kept = self.dice.one_in(2);
        let way = self.net.link_mut(link).way_mut(toward);
        if !is_all_kept {
            let under_way = u64::from(way.under_way());
            let kept = u32::try_from(self.dice.below(under_way + 1))
                .expect("at most the messages in transit");
            self.net.link_mut(link).way_mut(toward).lose_after(kept);
        }
    }

    /// The kernel at this end gets no acknowledgements from now on. Plans the timeout after which
    /// it ends the connection.
    pub(super) fn expect_stall(&mut self, link: LinkId, side: Side) {
        if self.net.link(link).has_open(side) {
            let more = Duration::from_nanos(self.dice.below(nanos(STALL_SPREAD)));
            self.watch_for(link, side, Deadline::Stall(self.now), USER_TIMEOUT + more);
        }
    }

    /// Plans the delivery of the messages that were held back between two hosts.
    pub(super) fn resume_links(&mut self, from: usize, to: usize) {
        for toward in [Side::Dialler, Side::Acceptor] {
            let is_held = |link: &super::link::Link| {
                let way = link.way(toward);
                !way.held.is_empty()
                    && !way.is_resuming
                    && link.node(toward) == to
                    && link.node(toward.other()) == from
            };
            for link in self.net.select(is_held) {
                self.net.link_mut(link).way_mut(toward).is_resuming = true;
                let at = self.now + 1 + self.dice.below(nanos(RESEND_MAX));
                self.agenda.plan(at, Event::Resume { link, toward });
            }
        }
    }
}

impl Process {
    /// Whether the current stage of stopping is done.
    fn is_stage_done(&self) -> bool {
        let all = |is_done: fn(&Seat) -> bool| self.seats.iter().all(is_done);
        let shards = |is_done: fn(&Seat) -> bool| {
            (self.seats.iter()).all(|it| it.core.is_spare() || is_done(it))
        };
        match self.stage {
            Stage::Draining => all(|seat| seat.core.client_operations_len() == 0),
            Stage::Retiring => shards(|seat| seat.core.replica().has_told()),
            Stage::Leaving => self.leave.is_none(),
            Stage::HandingOver => shards(|seat| seat.core.replica().has_handed_over()),
            Stage::Emptying => all(|seat| seat.core.operations_len() == 0),
            Stage::Closing => all(|seat| seat.core.is_log_at_rest()),
            Stage::Recovering | Stage::Opening | Stage::Serving => true,
        }
    }
}

/// The longest time between the moments at which two shards open their sockets, in nanoseconds.
const OPEN_TIME: u64 = 200_000;
/// The longest time until a kernel retransmits after a partition has healed.
const RESEND_MAX: Duration = Duration::from_millis(800);
/// Keep-alive probes detect a silent host at most this long after the timeout.
const STALL_SPREAD: Duration = Duration::from_secs(2);
/// The time between two checks of a stopping process.
const DRAIN_PAUSE: Duration = Duration::from_millis(5);

// The same values as in `node/runtime/src/limits.rs`.
const DRAIN_DEADLINE: Duration = Duration::from_secs(5);
const LEAVE_DEADLINE: Duration = Duration::from_secs(10);
const FINISH_DEADLINE: Duration = Duration::from_secs(3);
const HAND_OVER_DEADLINE: Duration = Duration::from_secs(10);
const USER_TIMEOUT: Duration = Duration::from_secs(8);
