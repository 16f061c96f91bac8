//! One turn of a shard, as `runtime` runs it: the shard handles its timer and its inputs, its
//! outputs are carried out, and the next timer is set. A shard that is busy or paused takes its turn
//! later.

use std::mem;
use std::time::Duration;

use engine::core::effect::Effect;
use engine::core::mail::Parcel;
use engine::core::{Core, ShardRenewal};
use proto::codec::frames;
use proto::copy_rules::CopyRules;
use proto::features;
use proto::founding_id::FoundingId;
use proto::message::level::{Format, FormatLevel};
use proto::message::{Hello, Role};
use proto::time::Now;
use storage::shard::Phase;
use storage::wal::disk::DiskJob;

use super::clock::NANOS_PER_MS;
use super::drive::DiskMood;
use super::entries::CLIENT_LINKS;
use super::host::{Input, Place, Stage};
use super::link::LinkId;
use super::net::{Side, nanos};
use super::node_events::NodeEvent;
use super::setup::Setup;
use super::tally::FaultKind;
use super::world::{Event, World};

impl World {
    /// Puts an input into a shard's inbox. If the shard is free, it handles the input at once.
    pub(super) fn deliver(&mut self, to: Place, input: Input) {
        let Some(seat) = self.seat(to) else { return };
        seat.inbox.push(input);
        self.wake(to);
    }

    /// Puts an input into a shard's inbox for a later turn.
    pub(super) fn deliver_later(&mut self, to: Place, input: Input) {
        let Some(seat) = self.seat(to) else { return };
        seat.inbox.push(input);
        self.plan_turn(to);
    }

    /// Runs a shard's turn now, or plans it for the time when the shard is free.
    pub(super) fn wake(&mut self, to: Place) {
        let now = self.now;
        let Some(seat) = self.seat(to) else { return };
        if !seat.is_planned && seat.busy_until <= now {
            self.turn(to);
        } else {
            self.plan_turn(to);
        }
    }

    pub(super) fn begin_turn(&mut self, to: Place) {
        if let Some(seat) = self.seat(to) {
            seat.is_planned = false;
            self.turn(to);
        }
    }

    pub(super) fn ring_timer(&mut self, to: Place) {
        let now = self.now;
        let mono = self.hosts[usize::from(to.node)].now(now).mono;
        let Some(seat) = self.seat(to) else { return };
        if seat.timer_at != Some(now) {
            return;
        }
        seat.timer_at = None;
        if seat.core.poll_timeout().is_some_and(|due| due <= mono) {
            seat.is_due = true;
            self.wake(to);
        } else {
            self.set_alarm(to);
        }
    }

    pub(super) fn bring_mail(&mut self, to: Place, sent_at: u64, parcel: Parcel) {
        let Some(seat) = self.seat(to) else { return };
        let is_overtaken = sent_at < seat.mail_latest;
        seat.mail_latest = sent_at.max(seat.mail_latest);
        if is_overtaken {
            self.tally.count(FaultKind::ReorderedMail);
        }
        self.deliver(to, Input::Mail(parcel));
    }

    pub(super) fn end_job(&mut self, to: Place, number: u64) {
        let host = &mut self.hosts[usize::from(to.node)];
        if host.seat(to).is_none() {
            return;
        }
        let drive = &mut host.drives[usize::from(to.shard)];
        if let Some(done) = drive.complete(number, host.mood.is_stuck, &mut self.tally) {
            self.deliver(to, Input::Disk(done));
        }
    }

    fn plan_turn(&mut self, to: Place) {
        let now = self.now;
        let Some(seat) = self.seat(to) else { return };
        if !seat.is_planned {
            seat.is_planned = true;
            let at = seat.busy_until.max(now);
            self.agenda.plan(at, Event::Turn { to });
        }
    }

    fn turn(&mut self, to: Place) {
        self.note_doubt(to);
        let host = &mut self.hosts[usize::from(to.node)];
        let now = host.now(self.now);
        // A slew changes the wall clock too, so it does not look like a jump.
        let uptime = Duration::from_nanos(host.rate.time_until(nanos(now.mono)));
        let is_paused = host.process.as_ref().is_some_and(|it| it.is_paused);
        let Some(seat) = host
            .seat(to)
            .filter(|it| !is_paused && !it.thread.is_blocked())
        else {
            return;
        };
        let mut inbox = mem::take(&mut seat.inbox);
        seat.lent_since = None;
        let given_up = seat.core.peers().given_up();
        let (epoch, before) = (epoch_of(&seat.core), seat.core.replica().work());
        if self.setup.compares_clocks {
            seat.core.handle_clock(now, uptime);
            assert_eq!(
                seat.core.clock().correction_ms(),
                0,
                "a right clock is taken for wrong"
            );
        }
        if mem::take(&mut seat.slept) > nanos(seat.core.copies_config().pause_max()) {
            seat.core.handle_pause(now);
        }
        if mem::take(&mut seat.is_due)
            && seat.core.poll_timeout().is_some_and(|due| due <= now.mono)
        {
            seat.core.handle_timeout(now);
            self.observe_timeout(to);
        }
        for input in inbox.drain(..) {
            self.observe_input(to, &input);
            self.hand(to, input, now);
        }
        self.share_disk(to);
        self.settle(to, Core::poll_effect);
        self.offer_room(to);
        self.note_doubt(to);
        let Some(seat) = self.seat(to) else { return };
        if seat.inbox.is_empty() {
            seat.inbox = inbox;
        }
        seat.lent_since = Some(now.mono);
        let after = seat.core.replica().work();
        self.ring_changed |= epoch != epoch_of(&seat.core);
        self.work.count_turn(before, after);
        self.count_given_up(to, given_up);
        self.set_alarm(to);
        self.keep_busy(to);
        self.look_after(to);
    }

    /// Carries out the outputs of a shard.
    fn settle(&mut self, to: Place, poll: fn(&mut Core) -> Option<Effect>) {
        while let Some(effect) = self.seat(to).and_then(|seat| poll(&mut seat.core)) {
            self.observe_effect(to, &effect);
            self.carry_out(to, effect);
        }
    }

    fn carry_out(&mut self, from: Place, effect: Effect) {
        match effect {
            Effect::Send { to, frames } => self.send(from, &to, frames),
            Effect::EndIfStuck { peer, .. } => self.end_if_stuck(from, &peer),
            Effect::Reply { link, frames } if link >= CLIENT_LINKS => {
                self.reply_to_client(from, &frames);
            }
            Effect::Reply { link, frames } => self.reply(from, LinkId::of_shard(link), frames),
            Effect::Close { link, reason } => {
                self.refuse(LinkId::of_shard(link), Side::Acceptor, reason);
            }
            Effect::Answers(answers) => answers.each(|ticket, answer| {
                self.answer_client(from, ticket, answer.into_owned());
            }),
            // Only the connections of a real front have an order to keep.
            Effect::Later(_) => {}
            Effect::Push(push) => self.pushes.push_back((from.node.into(), push)),
            Effect::Admin { ticket, answer } => self.operated(from, ticket, answer),
            Effect::Mail { to, parcel } => self.post(from, to, parcel),
            Effect::Disk(job) => {
                self.set_aside(from);
                self.begin_job(from, job);
            }
            // The shards learn the level by mail, and store it.
            Effect::Level(_) if from.shard >= self.setup.shards_of(from.node.into()) => {}
            Effect::Level(level) => {
                let [rank_level, delta_level] = [Format::Ranks, Format::Deltas]
                    .map(|format| self.seat(from)?.core.level(format));
                let seconding = self.seat(from).map(|it| it.core.seconding());
                let host = &mut self.hosts[usize::from(from.node)];
                // Each process of each host would draw another number.
                let drawn = FoundingId::draw(from.boot.into(), from.node);
                let process = host.process.as_mut();
                let founding = process.and_then(|it| it.founding.handle_level(level, drawn));
                host.founding = host.founding.or(founding);
                host.seconding = host.seconding.max(seconding.unwrap_or_default());
                host.rank_level = host.rank_level.max(rank_level.unwrap_or_default());
                host.delta_level = host.delta_level.max(delta_level.unwrap_or_default());
                host.level = host.level.max(level);
                host.is_founder |= level == FormatLevel::Founding;
            }
        }
    }

    fn hand(&mut self, to: Place, input: Input, now: Now) {
        match input {
            Input::Frames(link, frames) => self.hand_frames(to, link, Side::Dialler, &frames, now),
            Input::Answers(link, frames) => {
                self.hand_frames(to, link, Side::Acceptor, &frames, now);
            }
            Input::Ask(ticket, asked) => self.hand_request(to, ticket, asked, now),
            Input::Renew => self.renew(to),
            Input::Grant => self.grant(to, now),
            Input::SynAck(link) => self.shake(link),
            Input::Hello(link) => {
                self.welcome(link);
                self.meet(to, link, Side::Dialler, now);
            }
            Input::Welcome(link) => {
                self.come_up(link);
                self.meet(to, link, Side::Acceptor, now);
            }
            Input::Ended(link, side) => self.hand_end(to, link, side, now),
            other => self.hand_core(to, other, now),
        }
    }

    /// Tells a shard the features and the zone of its peer at one side of a link.
    fn meet(&mut self, to: Place, link: LinkId, peer: Side, now: Now) {
        let is_dialled = peer == Side::Acceptor;
        let peer = self.names[self.net.link(link).node(peer)].clone();
        let hello = Hello {
            role: Role::Node,
            copies: CopyRules {
                zone: self.setup.zone_of(&peer),
                ..CopyRules::default()
            },
            features: features::of_node(self.setup.shards_of(Setup::node_of(&peer))),
            name: peer,
            params: self.setup.params.clone(),
        };
        if let Some(seat) = self.seat(to) {
            seat.core.handle_hello(&hello, is_dialled, now);
        }
    }

    /// Handles the inputs that concern the shard itself and not its links.
    fn hand_core(&mut self, to: Place, input: Input, now: Now) {
        let is_disk_full = self.hosts[usize::from(to.node)].mood.is_full;
        let Some(seat) = self.seat(to) else { return };
        let core = &mut seat.core;
        match input {
            Input::Admin(ticket, request) => core.handle_admin(ticket, request, now),
            Input::Scan(ticket, request) => core.handle_scan(ticket, request, now),
            Input::Engine(input) => input(core, now),
            Input::AcceptLoss => {
                core.accept_loss(now);
            }
            Input::Mail(parcel) => core.handle_parcel(parcel, now),
            Input::Disk(done) => core.handle_disk(done, now),
            Input::RefuseClients => core.refuse_clients(),
            Input::Retire { is_for_good } => core.retire(is_for_good, now),
            Input::CloseLog => core.close_log(now),
            Input::Open => {
                if is_disk_full {
                    core.note_full_disk();
                }
                core.restore_roster(seat.stored_peers.take(), now);
                core.start(now);
                seat.is_open = true;
                self.opened(to);
            }
            other => unreachable!("{other:?} is handled elsewhere"),
        }
    }

    /// Gives a shard the frames that `sender` has sent: requests if the sender dialled the link,
    /// answers if it accepted the link.
    fn hand_frames(&mut self, to: Place, link: LinkId, sender: Side, bytes: &[u8], now: Now) {
        let peer = self.names[self.net.link(link).node(sender)].clone();
        let batch = self.setup.frames_per_batch;
        self.work.count_received(bytes);
        for (index, frame) in frames(bytes).enumerate() {
            let frame = frame.expect("shards send complete frames");
            if index > 0 && index % batch == 0 {
                self.settle(to, Core::poll_decided_effect);
            }
            let Some(seat) = self.seat(to) else { return };
            match sender {
                Side::Dialler => {
                    let number = link.number();
                    seat.core
                        .handle_frames(number, &peer, Role::Node, [frame], now);
                }
                Side::Acceptor => {
                    if let Err(broken) = seat.core.handle_answer(&peer, &frame, now) {
                        return self.refuse(link, Side::Dialler, broken.to_string());
                    }
                }
            }
        }
    }

    fn hand_end(&mut self, to: Place, link: LinkId, side: Side, now: Now) {
        if side == Side::Acceptor {
            return;
        }
        let node = self.net.link(link).node(Side::Acceptor);
        let name = self.names[node].clone();
        let was_up = self.net.link(link).was_up;
        let refusal = self.net.link(link).refusal.map(|it| it.to_string());
        let Some(seat) = self.seat(to) else { return };
        seat.dialled[node].take_if(|it| *it == link);
        if let Some(refusal) = &refusal {
            seat.core.handle_refusal(&name, refusal.clone(), now);
        }
        if !was_up && let Some(roster) = seat.core.roster_mut() {
            roster.handle_dial_failed(&name, refusal, now);
        }
        seat.core.handle_unreachable(&name, was_up, now);
    }

    fn set_alarm(&mut self, to: Place) {
        let (late, rate) = (
            self.dice.below(TIMER_SLACK),
            self.hosts[usize::from(to.node)].rate,
        );
        let now = self.now;
        let Some(process) = &mut self.hosts[usize::from(to.node)].process else {
            return;
        };
        let since = process.since + process.frozen_for;
        let seat = &mut process.seats[usize::from(to.shard)];
        let Some(due) = seat.core.poll_timeout() else {
            return;
        };
        // The runtime's timers fire at whole milliseconds.
        let at = (since + rate.time_until(nanos(due)))
            .max(now)
            .div_ceil(NANOS_PER_MS)
            * NANOS_PER_MS
            + late;
        if at > now && seat.timer_at.is_none_or(|planned| at < planned) {
            seat.timer_at = Some(at);
            self.agenda.plan(at, Event::Timer { to });
        }
    }

    fn keep_busy(&mut self, to: Place) {
        let (min, max) = self.setup.turn;
        let (stall_one_in, stall_max) = self.hosts[usize::from(to.node)].stalls;
        let mut busy = nanos(min) + self.dice.below(nanos(max.saturating_sub(min)) + 1);
        busy += self.work.end_turn();
        if stall_one_in > 0 && self.dice.one_in(stall_one_in) {
            self.tally.count(FaultKind::Stall);
            busy += self.dice.below(nanos(stall_max));
        }
        let (now, until) = (self.now, self.work.schedule(busy, self.now));
        if let Some(seat) = self.seat(to) {
            seat.busy_until = until;
            seat.slept = until - now;
        }
    }

    fn post(&mut self, from: Place, to: u8, mut parcel: Parcel) {
        if self.visit(from, to, &mut parcel) && parcel.is_empty() {
            return;
        }
        let (slow_one_in, slow_max) = self.hosts[usize::from(from.node)].slow_mail;
        let mut delay = self.dice.below(nanos(self.setup.mail) + 1);
        if slow_one_in > 0 && self.dice.one_in(slow_one_in) {
            self.tally.count(FaultKind::SlowMail);
            delay += self.dice.below(nanos(slow_max));
        }
        let sent_at = self.now;
        let Some(seat) = self.seat(from) else { return };
        let last = &mut seat.mail_at[usize::from(to)];
        *last = (sent_at + delay).max(*last);
        let at = *last;
        let place = Place { shard: to, ..from };
        let event = Event::Mail {
            to: place,
            sent_at,
            parcel,
        };
        self.agenda.plan(at, event);
    }

    /// Takes the records that a real node would save in a file.
    fn set_aside(&mut self, from: Place) {
        let node = usize::from(from.node);
        while let Some(records) = self.seat(from).and_then(|seat| seat.core.poll_set_aside()) {
            self.hosts[node]
                .set_aside
                .extend(records.iter().map(|it| (it.entry.key, it.entry.version)));
            let records = records.len() as u64;
            self.note(node, Some(from.shard), || {
                format!("sets {records} records aside")
            });
            self.node_events
                .push_back(NodeEvent::SetAside { node, records });
        }
    }

    /// Gives a shard the memory limit that its host has now.
    fn renew(&mut self, to: Place) {
        let host = &mut self.hosts[usize::from(to.node)];
        let renewal = ShardRenewal {
            memory_max: if host.is_memory_full {
                FULL_MEMORY_MAX
            } else {
                host.memory_max.unwrap_or(self.setup.memory_max)
            },
            request_deadline: self.setup.request_deadline,
            bootstrappers: host.bootstrap.clone(),
        };
        if let Some(seat) = host.seat(to) {
            seat.core.renew(&renewal);
        }
    }

    fn begin_job(&mut self, from: Place, job: DiskJob) {
        let host = &mut self.hosts[usize::from(from.node)];
        let drive = &mut host.drives[usize::from(from.shard)];
        let mood = DiskMood {
            is_full: host.mood.is_full || host.capacity.is_some_and(|it| drive.exceeds(it, &job)),
            ..host.mood
        };
        let begin = host.volume.enqueue(&job.op, self.now);
        let (number, time) = drive.submit(job, &mood, &mut self.dice, &mut self.tally);
        let event = Event::Disk { to: from, number };
        self.agenda.plan(begin + time, event);
    }

    /// Checks whether this turn has ended the recovery of a shard's log.
    fn look_after(&mut self, to: Place) {
        let Some(process) = &self.hosts[usize::from(to.node)].process else {
            return;
        };
        if process.stage != Stage::Recovering {
            return;
        }
        let shard = process.seats[usize::from(to.shard)].core.shard();
        match shard.phase() {
            Phase::Recovering(_) => {}
            Phase::Failed(error) => {
                let error = error.to_string();
                self.refuse_start(to, error);
            }
            Phase::Open(_) if !shard.can_commit() => {}
            Phase::Memory | Phase::Open(_) => self.recovered(to),
        }
    }
}

/// A number that grows whenever a node's own members change their pointers.
fn epoch_of(core: &Core) -> Option<u64> {
    core.ring().map(|ring| ring.view().epoch)
}

/// A memory limit that leaves no room for copies either.
const FULL_MEMORY_MAX: u64 = 1 << 6;

/// The longest delay of a timer, in nanoseconds.
const TIMER_SLACK: u64 = Duration::from_micros(200).as_nanos() as u64;
