//! The hosts of the net: their processes, disks and clocks.

use std::hint::black_box;
use std::mem;

use proto::chord::Seconding;
use proto::key::Key;
use proto::message::Hello;
use proto::message::level::{Format, FormatLevel};
use proto::time::Now;
use storage::wal::memory_disk::MemoryDisk;

use super::{Event, KEYS, Place, Plan, TestNet, key};
use crate::core::effect::Effect;
use crate::core::mail::Parcel;
use crate::core::visits::{Visit, VisitTime};
use crate::core::{Core, StoredLevels};

pub(super) struct Host {
    pub(super) hello: Hello,
    /// The shards, while the host runs.
    pub(super) seats: Vec<Seat>,
    disks: Vec<MemoryDisk>,
    stored: StoredLevels,
    seconding: Seconding,
    starts: u64,
    clock_offset_ms: i64,
}

/// A shard, and the state of its shell.
pub(super) struct Seat {
    core: Core,
    /// The number of the link that the shard has dialled to each host.
    pub(super) dialled: Vec<Option<usize>>,
    is_woken: bool,
    has_read_clock: bool,
    reading: Now,
}

impl TestNet {
    /// Starts a host with the contents of its disks.
    pub fn start(&mut self, host: usize) {
        self.hosts[host].launch(&self.plan, host);
        for shard in 0..self.plan.shards {
            self.recover((host, shard));
        }
        for shard in 0..self.plan.shards {
            self.on((host, shard), |core, now| {
                core.restore_roster(None, now);
                core.start(now);
            });
        }
    }

    /// Ends the process of a host. Its links break, but the requests that it has sent still arrive.
    pub fn kill(&mut self, host: usize) {
        self.hosts[host].seats.clear();
        let survives = |event: &Event| match event {
            Event::Dial { .. } => true,
            Event::Frames(sent) => sent.to.0 != host,
            Event::Mail { from: place, .. } | Event::Disk { of: place, .. } => place.0 != host,
        };
        self.events.retain(survives);
        self.held.retain(survives);
        self.delayed_requests.retain(|sent| sent.to.0 != host);
        for other in 0..self.plan.hosts {
            self.break_links(host, other);
            self.break_links(other, host);
        }
    }

    /// Sets the wall clock of a host so far ahead of the true time, or behind it.
    #[cfg(test)]
    pub(crate) fn offset_clock(&mut self, host: usize, offset_ms: i64) {
        self.hosts[host].clock_offset_ms = offset_ms;
        self.hosts[host].note_new_time();
    }

    pub fn disk(&mut self, (host, shard): Place) -> &mut MemoryDisk {
        &mut self.hosts[host].disks[usize::from(shard)]
    }

    /// A shard, if its host runs.
    #[must_use]
    pub fn core(&self, (host, shard): Place) -> Option<&Core> {
        Some(&self.hosts[host].seats.get(usize::from(shard))?.core)
    }

    /// All shards that run.
    pub fn shards(&self) -> impl Iterator<Item = &Core> {
        self.places().filter_map(|place| self.core(place))
    }

    /// Those of the first [`KEYS`] keys that a host serves.
    #[must_use]
    pub fn keys_of(&self, host: usize) -> Vec<Key> {
        let is_served = |key: &Key| {
            let shard = self.core((host, key.slot().shard(self.plan.shards)));
            shard.is_some_and(|core| core.serves(key))
        };
        (0..KEYS).map(key).filter(is_served).collect()
    }

    /// Whether the running hosts are members, and serve all slots with all copies.
    #[must_use]
    pub fn is_in_sync(&self) -> bool {
        let served = |core: &Core| {
            let copies = core.copies_report();
            (core.is_member() && copies.incomplete() + copies.unserved == 0)
                .then_some(copies.served)
        };
        self.shards().map(served).sum::<Option<u64>>()
            == Some(self.plan.slots.iter().count() as u64)
    }

    pub(super) fn places(&self) -> impl Iterator<Item = Place> + use<> {
        let shards = self.plan.shards;
        (0..self.plan.hosts).flat_map(move |host| (0..shards).map(move |shard| (host, shard)))
    }

    /// A running shard and its time, for an input. Its turn lasts until [`TestNet::end_turns`].
    #[inline]
    pub(super) fn wake(&mut self, place: Place) -> Option<(&mut Core, Now)> {
        let host = &mut self.hosts[place.0];
        let seat = host.seats.get_mut(usize::from(place.1))?;
        if !mem::replace(&mut seat.is_woken, true) {
            self.woken.push_back(place);
        }
        let reading = self.now.shifted(host.clock_offset_ms);
        if !mem::replace(&mut seat.has_read_clock, true) {
            seat.reading = reading;
            seat.core.handle_clock(reading, reading.mono);
        }
        let now = seat.core.clock().corrected(reading);
        Some((&mut seat.core, now))
    }

    /// Tries to serve the reads of a parcel in a visit. Returns whether that has worked.
    pub(super) fn visit(&mut self, from: Place, to: u8, parcel: &mut Parcel) -> bool {
        let seats = self.hosts[from.0]
            .seats
            .get_disjoint_mut([from.1, to].map(usize::from));
        let [visitor, owner] = seats.expect("a shard mails to another one");
        let time = VisitTime {
            reading: owner.reading,
            mono: self.now.mono,
        };
        let visit = Visit::of(&visitor.core, parcel).filter(|_| !owner.is_woken);
        visit.is_some_and(|it| visitor.core.visit(&mut owner.core, it, parcel, time))
    }

    /// Lets a shard read its log. Nothing else arrives meanwhile, because a node listens only afterwards.
    fn recover(&mut self, place: Place) {
        let files = self.disk(place).files();
        self.on(place, |core, now| core.recover(&files, None, now));
        let is_own_job = |event: &Event| matches!(event, Event::Disk { of, .. } if *of == place);
        while let Some(index) = self.events.iter().position(is_own_job) {
            let job = self.events.remove(index).expect("the job was just found");
            self.carry_out(job);
            self.end_turns();
        }
    }
}

impl Host {
    pub(super) fn new(plan: &Plan, host: usize) -> Self {
        Self {
            hello: plan.hello(host),
            seats: Vec::new(),
            disks: vec![plan.disk.clone(); plan.shards.into()],
            stored: StoredLevels::default(),
            seconding: Seconding::default(),
            starts: 0,
            clock_offset_ms: 0,
        }
    }

    fn launch(&mut self, plan: &Plan, host: usize) {
        assert!(self.seats.is_empty(), "host {host} runs already");
        let generations = plan
            .generations
            .map(|it| it((host as u64) << 48 | self.starts << 32));
        for shard in 0..plan.shards {
            let mut builder = plan.builder((host, shard));
            builder.generations.clone_from(&generations);
            // Each process has a seed of its own, or it would repeat the ids of its predecessor's writes.
            builder.config.seed ^= self.starts << 48;
            if let Some(log) = &mut builder.config.log {
                log.seed = builder.config.seed;
                (builder.stored, builder.seconding) = (self.stored, self.seconding);
            }
            self.seats.push(Seat {
                core: builder.build(),
                dialled: vec![None; plan.hosts],
                is_woken: false,
                has_read_clock: false,
                reading: Now::default(),
            });
        }
        self.starts += 1;
    }

    pub(super) fn note_new_time(&mut self) {
        for seat in &mut self.seats {
            seat.has_read_clock = false;
        }
    }

    /// The next effect of a woken shard. `None` ends its turn.
    #[inline]
    pub(super) fn poll_effect(&mut self, shard: u8) -> Option<Effect> {
        let seat = &mut self.seats[usize::from(shard)];
        let effect = seat.core.poll_effect();
        if effect.is_none() {
            // A shell asks for the timeout after each turn, so the benches have to count that.
            black_box(seat.core.poll_timeout());
            seat.is_woken = false;
        }
        effect
    }

    /// Takes the records that a node would save in a file.
    pub(super) fn drop_set_aside(&mut self, shard: u8) {
        let core = &mut self.seats[usize::from(shard)].core;
        while core.poll_set_aside().is_some() {}
    }

    pub(super) fn store_levels(&mut self, shard: u8, names: FormatLevel) {
        let (core, stored) = (&self.seats[usize::from(shard)].core, &mut self.stored);
        let deltas = core.level(Format::Deltas);
        stored.names = stored.names.max(names);
        stored.ranks = stored
            .ranks
            .max(core.level(Format::Ranks).unwrap_or_default());
        stored.deltas = stored.deltas.max(deltas.unwrap_or_default());
        self.seconding = self.seconding.max(core.seconding());
        stored.is_founder |= names == FormatLevel::Founding;
    }
}
