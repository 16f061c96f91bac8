//! A ring of shards in memory, on virtual time, for the engine's tests, the fuzzer of peers and the
//! benches. A [`Plan`] describes the ring, which is that of `chordite init` by default.
//!
//! The net has no randomness. Frames, mail and disk jobs take no time, and arrive in the order in which
//! they were sent, unless a test holds them back.

mod clients;
mod hosts;
mod links;
mod plan;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use proto::time::Now;
use storage::wal::disk::DiskJob;

use self::clients::Clients;
pub use self::clients::Successes;
use self::hosts::Host;
use self::links::Link;
pub use self::links::Sent;
pub use self::plan::{KEYS, Plan, Reads, key, name, params};
#[cfg(test)]
pub(crate) use self::tests::{config, no_copies, plans, program, rings, shard, words};
use crate::core::Core;
use crate::core::effect::Effect;
use crate::core::mail::Parcel;

/// Hosts, and everything that travels between their shards and disks.
pub struct TestNet {
    plan: Plan,
    hosts: Vec<Host>,
    /// All links that were ever dialled, by their numbers.
    links: Vec<Link>,
    clients: Clients,
    now: Now,
    events: VecDeque<Event>,
    /// The shards that have had an input since their last turn.
    woken: VecDeque<Place>,
    holds: Vec<Hold>,
    held: Vec<Event>,
    closed: Vec<String>,
    /// A test has taken frames off the wire, so a broken rule need not be a shard's fault.
    is_tampered: bool,
    /// No mail finds room in any mailbox.
    pub(crate) are_mailboxes_full: bool,
    /// Whether reads visit the shards that have no turn. Otherwise all of them are mailed.
    pub has_visits: bool,
    /// Whether a request of this host and kind does not arrive. One on keys may arrive later.
    pub delays: Option<fn(usize, u8) -> bool>,
    pub(crate) delayed_requests: Vec<Sent>,
}

/// A host, and one of its shards.
pub type Place = (usize, u8);

/// Events that wait from [`TestNet::hold`] until [`TestNet::release`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Hold {
    /// The jobs of a host's disk.
    Disk(usize),
    /// The mail between a host's shards.
    Mail(usize),
    /// The dials, requests and answers from the first host to the second.
    Link(usize, usize),
}

enum Event {
    Dial { link: usize },
    Frames(Sent),
    Mail { from: Place, to: u8, parcel: Parcel },
    Disk { of: Place, job: DiskJob },
}

impl TestNet {
    /// The founded ring of `chordite init`.
    #[must_use]
    pub fn new(hosts: usize, shards: u8) -> Self {
        Plan::new(hosts, shards).found()
    }

    fn with_plan(plan: Plan) -> Self {
        Self {
            hosts: (0..plan.hosts).map(|host| Host::new(&plan, host)).collect(),
            plan,
            links: Vec::new(),
            clients: Clients::default(),
            now: START,
            events: VecDeque::new(),
            woken: VecDeque::new(),
            holds: Vec::new(),
            held: Vec::new(),
            closed: Vec::new(),
            is_tampered: false,
            are_mailboxes_full: false,
            has_visits: false,
            delays: None,
            delayed_requests: Vec::new(),
        }
    }

    #[must_use]
    pub const fn plan(&self) -> &Plan {
        &self.plan
    }

    /// The true time. The wall clock of a host may differ from it.
    #[must_use]
    pub const fn now(&self) -> Now {
        self.now
    }

    /// Gives a running shard a turn with this input. Its effects are on their way afterwards.
    pub fn on(&mut self, place: Place, input: impl FnOnce(&mut Core, Now)) {
        if let Some((shard, now)) = self.wake(place) {
            input(shard, now);
        }
        self.end_turns();
    }

    /// Lets everything arrive, and `ms` milliseconds pass.
    pub fn run(&mut self, ms: u64) {
        let end = self.now.mono + Duration::from_millis(ms);
        self.deliver();
        while self.now.mono < end {
            let due = self.shards().filter_map(Core::poll_timeout).min();
            // The timers of a node fire at whole milliseconds too.
            let next = due.map_or(end, |due| Duration::from_millis(due.as_millis() as u64));
            let next = next.max(self.now.mono) + Duration::from_millis(1);
            self.skip(next.min(end) - self.now.mono);
            self.run_timers();
            self.deliver();
        }
    }

    /// Lets time pass in which nothing arrives and no timer fires.
    pub fn skip(&mut self, time: Duration) {
        self.now.mono += time;
        self.now.wall_ms = START.wall_ms + (self.now.mono - START.mono).as_millis() as u64;
        self.hosts.iter_mut().for_each(Host::note_new_time);
    }

    /// Gives a turn to each shard whose timeout is due.
    pub fn run_timers(&mut self) {
        for place in self.places() {
            let due = self.core(place).and_then(Core::poll_timeout);
            if due.is_some_and(|due| due <= self.now.mono) {
                self.on(place, Core::handle_timeout);
            }
        }
    }

    /// Lets everything arrive. As in a node, a shard handles all inputs that are ready in one turn.
    pub fn deliver(&mut self) {
        while !self.events.is_empty() {
            while let Some(event) = self.next_event() {
                self.carry_out(event);
            }
            self.end_turns();
        }
    }

    pub fn hold(&mut self, hold: Hold) {
        self.holds.push(hold);
    }

    /// Puts the held events on their way again, before all later ones.
    pub fn release(&mut self, hold: Hold) {
        self.holds.retain(|it| *it != hold);
        for event in mem::take(&mut self.held).into_iter().rev() {
            self.events.push_front(event);
        }
    }

    #[inline]
    fn next_event(&mut self) -> Option<Event> {
        while !self.holds.is_empty() && self.is_held(self.events.front()?) {
            self.held.extend(self.events.pop_front());
        }
        self.events.pop_front()
    }

    fn is_held(&self, event: &Event) -> bool {
        self.holds.contains(&match event {
            Event::Dial { link } => Hold::Link(self.links[*link].from.0, self.links[*link].to),
            Event::Frames(sent) => Hold::Link(sent.from, sent.to.0),
            Event::Mail { from, .. } => Hold::Mail(from.0),
            Event::Disk { of, .. } => Hold::Disk(of.0),
        })
    }

    fn carry_out(&mut self, event: Event) {
        match event {
            Event::Dial { link } => self.connect(link),
            Event::Frames(sent) => self.receive(sent),
            Event::Mail { from, to, parcel } => self.post(from, to, parcel),
            Event::Disk { of, job } => {
                let done = self.disk(of).carry_out(job);
                let (core, now) = self.wake(of).expect("jobs end with their process");
                core.handle_disk(done, now);
            }
        }
    }

    fn post(&mut self, from: Place, to: u8, mut parcel: Parcel) {
        if self.are_mailboxes_full {
            let (core, now) = self.wake(from).expect("mail ends with its process");
            match core.handle_returned_parcel(parcel, now) {
                Some(kept) => parcel = kept,
                None => return,
            }
        }
        let (core, now) = self.wake((from.0, to)).expect("mail ends with its process");
        core.handle_parcel(parcel, now);
    }

    fn end_turns(&mut self) {
        while let Some(place) = self.woken.pop_front() {
            while let Some(effect) = self.hosts[place.0].poll_effect(place.1) {
                self.take_effect(place, effect);
            }
        }
    }

    fn take_effect(&mut self, from: Place, effect: Effect) {
        match effect {
            Effect::Send { to, frames } => self.send(from, &to, frames),
            Effect::Reply { link, frames } => self.reply(from.0, link, frames),
            Effect::Close { link, reason } => self.close(link, reason),
            Effect::Mail { to, mut parcel } => {
                if !self.has_visits || !self.visit(from, to, &mut parcel) || !parcel.is_empty() {
                    self.events.push_back(Event::Mail { from, to, parcel });
                }
            }
            Effect::Disk(job) => {
                self.hosts[from.0].drop_set_aside(from.1);
                self.events.push_back(Event::Disk { of: from, job });
            }
            Effect::Level(level) => self.hosts[from.0].store_levels(from.1, level),
            Effect::Answers(answers) => self.clients.take_answers(&answers),
            Effect::Later(ticket) => drop(self.clients.later.insert(ticket)),
            Effect::Admin { ticket, answer } => drop(self.clients.admin.insert(ticket, answer)),
            // Held frames have left their host, so it cannot take them back. No client subscribes.
            Effect::EndIfStuck { .. } | Effect::Push(_) => {}
        }
    }
}

const START: Now = Now {
    mono: Duration::from_secs(1_000),
    wall_ms: 1_800_000_000_000,
};
