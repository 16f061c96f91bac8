//! Carries out an event, and the outputs of the machines that follow from it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use proto::chord::{OwnMember, RoutingView};
use proto::codec::split_append;
use proto::copy_rules::Zone;
use proto::frame::Frame;
use proto::key::Key;
use proto::message::copies::{NO_EXCHANGE, Request, Response, exchange_of};
use proto::message::{ReplyTo, RequestId};
use proto::peer::{NodeName, Peer, RingParams};
use proto::planted::{self, Shortcut};
use proto::slot::Slot;
use proto::time::Now;
use proto::version::{VersionClock, WriteId};
use replication::{Copies as _, Output, Replica, ReplicaConfig, SlotState};
use storage::store::copied::record_of;
use storage::store::record::Record;
use storage::wal::names::Lsn;

use super::log::Log;
use super::plan::{Change, Plan, Reads, Start, Step};
use super::shared::{Shared, hash_of};
use super::world::{Content, Host, Number, World, Written};
use super::{history, promises, ranked, rounds, rules};

/// The names of the hosts, and the slot. They never change.
#[derive(Clone, Debug)]
pub struct Cast {
    pub plan: Plan,
    pub(super) reads: Reads,
    params: RingParams,
    pub(super) peers: Vec<Peer>,
    pub slot: Slot,
    pub key: Key,
    /// That key and a second one of its slot, for plans with ranks.
    pub(super) keys: [Key; 2],
}

impl Cast {
    #[must_use]
    pub fn new(plan: Plan) -> Self {
        Self::with_reads(plan, Reads::Confirmed)
    }

    pub(super) fn with_reads(plan: Plan, reads: Reads) -> Self {
        let params = RingParams {
            ring: "copies".into(),
            successors: 4,
            virtual_nodes_max: 1,
            value_max: 100,
        };
        let key = Key::from_name("key");
        let slot = key.slot();
        let name = |port| NodeName::parse(&format!("127.0.0.1:{port}")).expect("a valid name");
        let peer = |port| Peer::derive(&params, &name(port), 0).expect("a valid index");
        let mut peers: Vec<_> = (1..=plan.hosts).map(peer).collect();
        peers.sort_by_key(|peer| slot.position().distance_to(&peer.id()));
        Self {
            plan,
            reads,
            params,
            peers,
            slot,
            key,
            keys: [key, Key::from_name("{key}2")],
        }
    }

    /// The state in which the exploration begins.
    #[must_use]
    pub fn start(&self) -> World {
        let mut world = self.fresh();
        if self.plan.start == Start::Fresh {
            return world;
        }
        self.settle(&mut world);
        let mut serving = 0..world.hosts.len();
        let serving = serving.find(|number| world.hosts[*number].machine.is_serving(self.slot));
        let serving = serving.expect("a host serves in a ring at rest");
        let write = |world: &mut World| match self.plan.ranks {
            Some(_) => ranked::change(self, world, serving, Change::SetBoth),
            None => self.write(world, serving, None),
        };
        write(&mut world);
        self.settle(&mut world);
        world.backups = world.hosts.iter().map(|host| host.log.clone()).collect();
        if self.plan.start == Start::Writing {
            write(&mut world);
        }
        world
    }

    fn fresh(&self) -> World {
        let plan = self.plan;
        let hosts = (0..plan.hosts).map(|number| Shared::new(self.host(number)));
        let mut world = World {
            hosts: hosts.collect(),
            crashes: vec![0; plan.hosts],
            links: Shared::default(),
            cuts: Vec::new(),
            writes: Vec::new(),
            history: Shared::default(),
            backups: vec![Log::default(); plan.hosts].into(),
            left: plan.left,
            offence: None,
        };
        let members = self.members();
        for &number in &members {
            let host = &mut world.hosts[number];
            (host.is_up, host.is_member) = (true, true);
            members.iter().for_each(|other| host.view[*other] = true);
        }
        for &number in &members {
            self.begin_memberships(&mut world, number, members.last() == Some(&number));
        }
        if self.has_leases() {
            // No promise of an earlier process delays the first claim.
            rounds::pass(&mut world, Duration::from_secs(1));
        }
        for number in members {
            self.show_view(&mut world, number);
        }
        world
    }

    /// The tie of the shard that has the slot, in the present process of a host.
    pub(super) fn tie(&self, world: &World, number: Number) -> u64 {
        (self.plan.hosts - number) as u64 * 256 + u64::from(world.crashes[number])
    }

    pub(super) fn has_leases(&self) -> bool {
        self.reads == Reads::Leased
    }

    fn begin_memberships(&self, world: &mut World, number: Number, founds: bool) {
        let Some(rules) = self.plan.memberships else {
            return;
        };
        let tie = self.tie(world, number);
        let host = &mut *world.hosts[number];
        host.log.generation = match planted::takes(Shortcut::GenerationSurvivesRestart) {
            true => 0,
            false => tie << 32,
        };
        let (knows_ranks, is_salvaged) = (host.knows_ranks, std::mem::take(&mut host.is_salvaged));
        self.on(world, number, |machine, log, now| {
            if self.has_leases() {
                machine.trust_clock(true);
            }
            machine.set_doubt_rules(rules);
            machine.set_ranks(knows_ranks, log, now);
            machine.begin_memberships(tie, founds, log, now);
            if is_salvaged {
                machine.distrust(log, now);
            }
            log.sync();
        });
    }

    /// The hosts that are in the ring at the start.
    #[must_use]
    pub fn members(&self) -> Vec<Number> {
        let hosts = 0..self.plan.hosts;
        let members = hosts.filter(|number| !self.plan.joiners.contains(number));
        members.collect()
    }

    /// Delivers all messages, and ends all disk writes.
    fn settle(&self, world: &mut World) {
        let is_due = |step: &Step| !matches!(step, Step::Upgrade(_));
        while let Some(step) = self.healing(world).into_iter().find(is_due) {
            self.apply(world, step);
        }
    }

    /// A hash that is equal for states with the same future. The hosts number their requests, and
    /// these numbers depend on all that has happened before. It only matters whether a host has
    /// crashed since the request, and whether it still waits for the answer.
    pub(super) fn hash(&self, world: &World) -> u64 {
        let is_awaited = |asker: Number, other: Number, request: RequestId| {
            let share = world.hosts[asker].machine.share(self.slot);
            let share = share.filter(|_| request.shard() == world.crashes[asker]);
            share.map(|it| it.is_awaited(self.peers[other].name(), request.sequence()))
        };
        let mut awaited = Vec::new();
        for (&(from, to), packets) in world.links.iter() {
            awaited.extend(packets.iter().map(|packet| match packet.content {
                Content::Request(_)
                | Content::Append(_)
                | Content::Probes(_)
                | Content::Round(..) => is_awaited(from, to, packet.request),
                Content::Response(_)
                | Content::Ack(_)
                | Content::Confirmed(_)
                | Content::RoundAnswer(_) => is_awaited(to, from, packet.request),
                Content::Leaving | Content::Read(_) => None,
            }));
        }
        for (number, host) in world.hosts.iter().enumerate() {
            let owed = host
                .machine
                .share(self.slot)
                .into_iter()
                .flat_map(SlotState::owed);
            awaited.extend(owed.map(|to| is_awaited(host_of(to), number, to.request)));
        }
        let World {
            hosts,
            crashes: _,
            links,
            cuts,
            writes,
            history,
            backups: _,
            left,
            offence,
        } = world;
        hash_of(&(awaited, hosts, links, cuts, writes, history, left, offence))
    }

    pub(super) fn host(&self, number: Number) -> Host {
        let config = ReplicaConfig {
            copies: self.plan.copies,
            write_quorum: self.plan.write_quorum,
            compare_interval: COMPARE_INTERVAL,
            reach_timeout: Duration::from_millis(500),
            write_quorum_min: 1,
            zone: Zone::default(),
            repair_delay: Duration::ZERO,
            repair_rate: u64::MAX,
        };
        let name = self.peers[number].name();
        let mut view = vec![false; self.plan.hosts];
        view[number] = true;
        Host {
            is_up: false,
            is_member: false,
            is_leaving: false,
            is_asleep: false,
            is_new: false,
            knows_ranks: self.plan.ranks.is_some_and(|it| !it.is_upgrade),
            is_salvaged: false,
            view,
            broken: vec![false; self.plan.hosts],
            partners: vec![false; self.plan.hosts],
            linked: vec![false; self.plan.hosts],
            batched: Vec::new(),
            machine: Replica::new(config, &self.params, name, vec![self.slot]),
            log: Log::default(),
            clock: Duration::ZERO,
        }
    }

    pub(super) fn number(&self, name: &NodeName) -> Number {
        let found = self.peers.iter().position(|peer| peer.name() == name);
        found.expect("machines name only hosts of this ring")
    }

    /// Lets an event happen.
    pub fn apply(&self, world: &mut World, step: Step) {
        self.carry_out(world, step);
        if world.links.values().any(VecDeque::is_empty) {
            world.links.retain(|_, packets| !packets.is_empty());
        }
    }

    fn carry_out(&self, world: &mut World, step: Step) {
        match step {
            Step::Deliver(from, to) => self.deliver(world, from, to),
            Step::Sync(number) => self.step_log(world, number, Log::sync),
            Step::SyncFirst(number) => self.step_log(world, number, Log::sync_first),
            Step::EndTurn(number) => world.hosts[number].log.end_turn(),
            Step::Notice(number, other) => self.notice(world, number, other),
            Step::Learn(number, other) => {
                world.hosts[number].is_new &= number != other;
                self.see(world, number, other, true);
            }
            Step::Forget(number, other) => self.see(world, number, other, false),
            Step::Tick(number) => {
                world.left.ticks -= 1;
                self.tick(world, number);
            }
            Step::Write(number) => {
                world.left.writes -= 1;
                self.write(world, number, None);
            }
            Step::Retry(number, write) => {
                world.left.retries -= 1;
                self.repeat(world, number, write);
            }
            Step::Crash(number) => {
                world.left.crashes -= 1;
                self.crash(world, number);
            }
            Step::Fill(number) => {
                world.left.fills -= 1;
                world.hosts[number].log.is_full = true;
            }
            Step::Free(number) if world.hosts[number].log.is_stuck() => {
                self.step_log(world, number, Log::free);
            }
            Step::Free(number) => world.hosts[number].log.free(),
            Step::Wipe(number) => self.wipe(world, number),
            Step::Start(number) => {
                if !world.hosts[number].is_member {
                    world.left.joins -= 1;
                }
                self.begin(world, number);
            }
            Step::Leave(number) => {
                world.left.leaves -= 1;
                world.hosts[number].is_leaving = true;
                self.on(world, number, |machine, log, now| {
                    machine.retire(true, log, now);
                });
            }
            Step::Sleep(number) => {
                world.left.sleeps -= 1;
                promises::note_outage(self, world, number);
                for other in (0..world.hosts.len()).filter(|other| *other != number) {
                    world.break_link(number, other);
                }
                world.hosts[number].is_asleep = true;
            }
            Step::Wake(number) => {
                world.hosts[number].is_asleep = false;
                world.links.retain(|(_, to), _| *to != number);
                self.on(world, number, |machine, log, now| {
                    machine.handle_pause(log, now);
                });
            }
            Step::Cut(one, other) => {
                world.left.cuts -= 1;
                world.cuts.push((one, other));
                world.break_link(one, other);
            }
            Step::Heal(one, other) => world.cuts.retain(|cut| *cut != (one, other)),
            Step::Change(number, change) => {
                world.left.writes -= 1;
                ranked::change(self, world, number, change);
            }
            Step::Read(number) => {
                world.left.reads -= 1;
                rounds::read(self, world, number);
            }
            Step::Skip(from, to) => {
                world.left.skips -= 1;
                world
                    .links
                    .get_mut(&(from, to))
                    .and_then(VecDeque::pop_front);
            }
            Step::Stall(number) => {
                world.left.stalls -= 1;
                ranked::stall(self, world, number);
            }
            Step::Tear(number) => {
                world.hosts[number].log.keep_dropped();
                self.carry_out(world, Step::Crash(number));
            }
            Step::Shed(number) => {
                world.left.sheds -= 1;
                world.hosts[number].log.shed();
            }
            Step::Salvage(number) => {
                self.wipe(world, number);
                let host = &mut *world.hosts[number];
                (host.log, host.is_salvaged) = (world.backups[number].clone(), true);
            }
            Step::Upgrade(number) => {
                world.hosts[number].knows_ranks = true;
                self.on(world, number, |machine, log, now| {
                    machine.set_ranks(true, log, now);
                });
            }
        }
    }

    /// Lets the log of a host take a step, and tells its machine.
    fn step_log(&self, world: &mut World, number: Number, step: fn(&mut Log)) {
        step(&mut world.hosts[number].log);
        self.on(world, number, Replica::handle_committed);
    }

    /// A host notices that its link to another one is broken.
    fn notice(&self, world: &mut World, number: Number, other: Number) {
        world.hosts[number].broken[other] = false;
        if let Some(packets) = world.links.get_mut(&(other, number)) {
            packets.retain(|packet| !packet.is_late);
        }
        let name = self.peers[other].name();
        self.on(world, number, |machine, log, now| {
            machine.handle_unreachable(name, log, now);
        });
        world.hosts[number].linked[other] = false;
        if !world.reaches(number, other) {
            self.see(world, number, other, false);
        }
    }

    /// A host crashes, and its disk is lost.
    fn wipe(&self, world: &mut World, number: Number) {
        world.left.crashes -= 1;
        world.left.wipes -= 1;
        for write in &mut world.writes {
            let had_it = world.hosts[number].log.durable(&self.key) >= Some(write.version);
            write.lost += usize::from(had_it);
        }
        self.crash(world, number);
        world.hosts[number].log = Log::default();
    }

    /// Lets the timers of a host run out.
    pub(crate) fn tick(&self, world: &mut World, number: Number) {
        let due = world.hosts[number].machine.poll_timeout();
        // A host that seems to be silent counts as out of reach.
        world.hosts[number].partners.fill(false);
        if self.has_leases() {
            rounds::pass_until(world, number, due.unwrap_or_default());
        }
        let clock = &mut world.hosts[number].clock;
        *clock = (*clock).max(due.unwrap_or_default());
        self.on(world, number, |machine, log, now| {
            for host in machine.run_timers(log, now) {
                machine.handle_stalled(&host, log, now);
            }
        });
    }

    fn begin(&self, world: &mut World, number: Number) {
        world.hosts[number].is_up = true;
        world.hosts[number].is_member = true;
        let is_known = |other: Number| {
            let host = &world.hosts[other];
            let is_known = !host.is_leaving || world.is_listed(other);
            other == number || world.reaches(other, number) && host.is_member && is_known
        };
        world.hosts[number].view = (0..world.hosts.len()).map(is_known).collect();
        world.hosts[number].is_new = true;
        self.begin_memberships(world, number, false);
    }

    /// Ends the process of a host.
    pub fn crash(&self, world: &mut World, number: Number) {
        promises::note_outage(self, world, number);
        for other in (0..world.hosts.len()).filter(|other| *other != number) {
            world.break_link(number, other);
        }
        world.hosts[number].is_up = false;
        world.crashes[number] += 1;
        world.history.note_crash(number);
        world.links.retain(|(_, to), _| *to != number);
        let (mut host, old) = (self.host(number), &mut *world.hosts[number]);
        old.log.crash();
        (host.is_member, host.knows_ranks) = (true, old.knows_ranks);
        (host.log, host.clock) = (std::mem::take(&mut old.log), old.clock);
        *old = host;
    }

    /// A write that a gateway sends again, as `engine::owner` handles it.
    fn repeat(&self, world: &mut World, number: Number, write: WriteId) {
        let host = &world.hosts[number];
        let newest = host.log.newest(&self.key);
        if !newest.is_some_and(|copied| write.has_version(&copied.entry.version)) {
            return self.write(world, number, Some(write));
        }
        let in_flight = host.log.in_flight(&self.key);
        let upto = in_flight.unwrap_or_else(|| host.log.committed());
        let unconfirmed = host.machine.unconfirmed(self.slot, &self.key, upto);
        let is_in_progress = match in_flight {
            Some(_) => unconfirmed == in_flight,
            None => unconfirmed.is_some(),
        };
        // The answer to the first attempt serves both. Without one, perhaps only this host has the
        // write.
        if !is_in_progress {
            self.write(world, number, Some(write));
        }
    }

    /// Lets a host apply a write, which is a new one if it has no id yet.
    fn write(&self, world: &mut World, number: Number, write: Option<WriteId>) {
        let count = world.writes.len();
        let write = write.unwrap_or(WriteId(count as u64 + 1));
        let wall_ms = self.wall_ms(world, number);
        let host = &mut *world.hosts[number];
        let (log, mono) = (&mut host.log, host.clock);
        let now = Now { mono, wall_ms };
        let mut clock = VersionClock::new(self.peers[number].id().high());
        clock.observe(log.stamp());
        let mut version = clock.next(wall_ms, write);
        let bounded = host.machine.next_stamp(self.slot, log, now);
        version.stamp = bounded.unwrap_or(version.stamp);
        let base = log.newest(&self.key).map(|copied| copied.entry.version);
        log.observe(version.stamp);
        let value = [u8::try_from(count).unwrap_or(u8::MAX)];
        let life_ms = self.plan.lives_ms[count % self.plan.lives_ms.len()];
        let expiry_ms = if life_ms == 0 { 0 } else { wall_ms + life_ms };
        let record = Record::new(self.key, version, expiry_ms, &value);
        log.append_newer(&[record], false, now)
            .expect("a log takes all");
        // The record may be needed for longer, because of the one that it has replaced.
        let copied = log.newest(&self.key).cloned().expect("it was appended");
        let lsn = log.appended();
        world.writes.push(Written {
            version,
            host: number,
            lsn,
            expiry_ms,
            is_ahead: version.wall_ms() > wall_ms,
            hosts: None,
            needed: 0,
            lost: 0,
            base,
            sent: Vec::new(),
            is_stranded: false,
        });
        self.on(world, number, |machine, log, now| {
            machine.write(self.slot, &record_of(&copied), lsn, log, now);
        });
    }

    fn deliver(&self, world: &mut World, from: Number, to: Number) {
        let packets = world.links.get_mut(&(from, to));
        let Some(packet) = packets.and_then(VecDeque::pop_front) else {
            return;
        };
        let (slot, name) = (self.slot, self.peers[from].name());
        let is_leaving = packet.content == Content::Leaving;
        if matches!(packet.content, Content::Response(Response::Held { .. })) {
            world.hosts[to].partners[from] = !packet.is_late;
        }
        if packet.content == Content::Response(Response::Failed) {
            world.hosts[to].partners[from] = false;
        }
        let is_store = match &packet.content {
            Content::Request(request) => matches!(**request, Request::Store { .. }),
            content => matches!(content, Content::Append(_)),
        };
        let is_fenced = is_store && !rules::may_store(self, world, to, from);
        let appended = world.hosts[to].log.appended();
        let hard_state = world.hosts[to].log.hard_state(slot);
        let outsider_term = (!hard_state.is_member()).then_some(hard_state.term);
        let (request, mut confirmed) = (packet.request, None);
        let asker = ReplyTo {
            shard: 0,
            link: from as u64,
            request,
        };
        if let Content::Round(shard, probe) = &packet.content {
            let answer = rounds::answer(self, world, (to, *shard), probe);
            return reply(world, to, asker, Content::RoundAnswer(answer));
        }
        if let Content::Read(read) = packet.content {
            return rounds::take_forwarded(self, world, (from, to), read);
        }
        self.on(world, to, |machine, log, now| match packet.content {
            Content::Round(..) | Content::Read(_) => unreachable!("it is answered"),
            Content::RoundAnswer(answer) => machine.handle_round_answer(name, answer, log, now),
            Content::Request(request) => {
                machine.handle_request(name, asker, slot, *request, log, now);
            }
            Content::Response(response) => {
                machine.handle_response(name, slot, exchange_of(request), response, log, now);
            }
            Content::Append(frame) => {
                let bytes = frame.finish(request);
                let frame = Frame::split(&bytes).ok().flatten().expect("a whole frame");
                let (span, records) =
                    split_append(frame.header.kind, frame.body).expect("a valid frame");
                let read = |at: usize, _: &Log| {
                    let (record, rank) = records[at].read();
                    (record, rank, None)
                };
                machine.handle_stream((name, asker), span, read, log, now);
            }
            Content::Ack(ack) => machine.handle_ack(name, &ack, log, now),
            Content::Probes(probes) => confirmed = Some(machine.handle_probes(asker, &probes, log)),
            Content::Confirmed(_) => machine.handle_confirmed(name, log, now),
            Content::Leaving => machine.handle_leaving(name, log, now),
        });
        if let Some(confirmed) = confirmed {
            reply(world, to, asker, Content::Confirmed(confirmed));
        }
        let has_stored = world.hosts[to].log.appended() > appended;
        // A claim need not reach a host outside the group, which follows a later term at once.
        let term = world.hosts[to].log.hard_state(slot).term;
        let is_fenced = is_fenced && outsider_term.is_none_or(|it| it == term);
        let action = "a host has stored a record for one that it does not follow";
        world.check(!is_fenced || !has_stored, action);
        if is_leaving {
            self.see(world, to, from, false);
        }
    }

    /// The ring tells a host whether another one is in it.
    fn see(&self, world: &mut World, number: Number, other: Number, is_member: bool) {
        world.hosts[number].view[other] = is_member;
        self.show_view(world, number);
    }

    /// The wall clock of a host. It differs from the others by less than what the versions of a new
    /// owner are ahead. Time passes when timers run out, and a little with each write.
    #[must_use]
    pub fn wall_ms(&self, world: &World, number: Number) -> u64 {
        let ahead_ms = [450, 0, 300, 150][number];
        let ticks = u64::from(self.plan.left.ticks - world.left.ticks);
        let writes = world.writes.len() as u64 + world.history.begun;
        1_000_000 + 600 * ticks + 10 * writes + ahead_ms
    }

    /// Passes the routing view of a host to its machine.
    fn show_view(&self, world: &mut World, number: Number) {
        if world.hosts[number].is_new {
            return;
        }
        let known: Vec<_> = (0..self.peers.len())
            .filter(|other| world.hosts[number].view[*other])
            .collect();
        let place = known.iter().position(|other| *other == number);
        let place = place.expect("a host knows itself");
        let peer = |at: usize| self.peers[known[at % known.len()]].clone();
        let successors: Vec<_> = (1..known.len()).map(|step| peer(place + step)).collect();
        let own = OwnMember {
            me: self.peers[number].clone(),
            predecessor: successors.last().cloned(),
            successors: successors.clone(),
            serving: !world.hosts[number].is_leaving,
        };
        let view = Arc::new(RoutingView::new(0, vec![own], successors));
        self.on(world, number, |machine, log, now| {
            machine.handle_view(&view, log, now);
        });
    }

    fn answer(&self, world: &mut World, number: Number, lsn: Lsn, hosts: usize) {
        let partners = world.count_partners(number, self.plan.copies);
        let mut writes = world.writes.iter();
        let at = writes.rposition(|write| write.host == number && write.lsn == lsn);
        let at = at.expect("only writes are answered");
        let may_count = rules::may_count(self, world, &world.writes[at], hosts);
        world.check(
            may_count,
            "a write has counted a host that is not a replica",
        );
        let write = &mut world.writes[at];
        write.hosts = Some(hosts);
        write.needed = self.plan.write_quorum.min(1 + partners);
    }

    /// Calls the machine of a host, and carries out its outputs.
    pub(super) fn on(
        &self,
        world: &mut World,
        number: Number,
        call: impl FnOnce(&mut Replica, &mut Log, Now),
    ) {
        let wall_ms = self.wall_ms(world, number);
        if let Some(end_ms) = world.hosts[number].log.sweep(wall_ms) {
            let may_forget = rules::may_forget(self, world, end_ms);
            world.check(may_forget, "a host has forgotten a record that others show");
        }
        if self.plan.ranks.is_some_and(|it| it.has_streams) {
            ranked::open_streams(self, world, number);
        }
        let host = &mut *world.hosts[number];
        let now = Now {
            mono: host.clock,
            wall_ms,
        };
        call(&mut host.machine, &mut host.log, now);
        while let Some(output) = world.hosts[number].machine.poll_output() {
            self.put_out(world, number, output, now);
        }
        while let Some((lsn, hosts)) = world.hosts[number].machine.poll_stored() {
            match self.plan.ranks {
                Some(_) => world.history.acknowledge(number, lsn),
                None => self.answer(world, number, lsn, hosts),
            }
        }
        while let Some((to, content)) =
            rounds::poll_question(self, &mut world.hosts[number].machine)
        {
            ask(world, (number, to), 0, content);
        }
        while let Some((ticket, is_confirmed)) = world.hosts[number].machine.poll_verdict() {
            if is_confirmed {
                world.history.confirm(ticket);
            }
        }
        history::watch(self, world, number);
        rounds::serve_batches(self, world, number);
    }

    fn put_out(&self, world: &mut World, number: Number, output: Output, now: Now) {
        match output {
            Output::Request {
                to,
                exchange,
                request,
                ..
            } => {
                let (to, exchange) = (self.number(&to), exchange.unwrap_or(NO_EXCHANGE));
                promises::note_sent(world, to, &request);
                ask(world, (number, to), exchange, Content::Request(request));
            }
            Output::Response { to, response } => {
                let may_reply = rules::may_reply(self, world, number, &response);
                world.check(may_reply, "a host has answered a claim before its disk");
                reply(world, number, to, Content::Response(response));
            }
            Output::Append { to, frame, .. } => {
                ask(world, (number, self.number(&to)), 0, Content::Append(frame));
            }
            Output::Ack { to, ack } => reply(world, number, to, Content::Ack(ack)),
            Output::Leaving { to } => {
                let to = self.number(&to);
                world.send(number, to, RequestId::default(), Content::Leaving);
            }
            Output::Drop { .. } if self.plan.ranks.is_some() => {
                world.hosts[number].log.begin_drop();
            }
            Output::Drop { .. } => {
                let may_drop = rules::may_drop(self, world, number);
                world.check(
                    may_drop,
                    "a host has dropped a copy that too few others have",
                );
                world.hosts[number].log.drop_all();
                let host = &mut *world.hosts[number];
                host.machine.handle_committed(&mut host.log, now);
            }
            Output::Unknown { .. } | Output::SetAside { .. } => {}
        }
    }
}

fn ask(world: &mut World, (from, to): (Number, Number), exchange: u32, content: Content) {
    let request = RequestId::of(world.crashes[from], 0, 0, exchange);
    world.send(from, to, request, content);
}

/// Answers a request, unless its host has crashed since.
fn reply(world: &mut World, from: Number, to: ReplyTo, content: Content) {
    if to.request.shard() == world.crashes[host_of(to)] {
        world.send(from, host_of(to), to.request, content);
    }
}

/// The host that has sent a request.
fn host_of(to: ReplyTo) -> Number {
    usize::try_from(to.link).expect("a link is a host here")
}

/// The time between two comparisons of the same copies.
const COMPARE_INTERVAL: Duration = Duration::from_secs(60);
