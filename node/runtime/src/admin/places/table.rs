//! Decides which connection of an HTTP server gets a place or a seat, and which one loses it.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use slab::Slab;
use tokio::sync::Notify;

use super::Queues;
use crate::limits::{ADMIN_PEER_DEADLINE, HTTP_PLACES_RESERVED, WATCHERS_MAX};

#[derive(Default)]
pub(super) struct Table {
    entries: Slab<Entry>,
    sources: HashMap<IpAddr, Source>,
    total: Counts,
    stalls: Stalls,
    /// Since when others wait for seats, and when an answer last gave one back.
    overfull_at: Option<Instant>,
    returned_at: Option<Instant>,
}

/// The means of a server beyond its reserve.
#[derive(Clone, Copy)]
pub(super) struct Supply {
    /// The further places, each with a seat.
    pub(super) extra: usize,
    /// The further places beyond which the ports for Redis have to wait.
    pub(super) extra_max: usize,
    /// While other clients fill `buffers_max`, the server keeps its connections but does not grow.
    pub(super) has_memory: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    /// The connection has no seat.
    Passing,
    Seated,
    Watching,
}

/// The side whose turn it is.
#[derive(Clone, Copy)]
pub(super) enum Wait {
    Node,
    /// The client's grace ends at this time.
    Until(Instant),
    /// The client has had the turn since this time: see [`Stalls::grace`].
    Step(Instant),
    Handshake(Instant),
}

/// The way in which a connection has to end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::admin) enum Verdict {
    /// It has lost its seat, and may finish its request.
    Unseated,
    Stalled,
    Cut,
}

struct Entry {
    source: IpAddr,
    role: Role,
    wait: Wait,
    moved_at: Instant,
    verdict: Option<Verdict>,
    wanted: Arc<Notify>,
}

/// The connections of one address.
#[derive(Default)]
struct Source {
    counts: Counts,
    stalls: Stalls,
    queues: Arc<Queues>,
}

/// Tells a flood from slow clients.
#[derive(Default)]
struct Stalls {
    /// The excess of recent connections that stalled and lost their places, over those that were served.
    excess: usize,
    /// When a newcomer last had to wait.
    crowded_at: Option<Instant>,
}

#[derive(Clone, Copy, Default)]
struct Counts {
    places: usize,
    seats: usize,
    watchers: usize,
}

impl Supply {
    pub(super) const RESERVE: Self = Self {
        extra: 0,
        extra_max: 0,
        has_memory: true,
    };

    fn places(self) -> usize {
        HTTP_PLACES_RESERVED + self.extra
    }

    fn seats(self) -> usize {
        SEATS_RESERVED + self.extra
    }
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.total.places
    }

    pub(super) fn is_within_reserve(&self) -> bool {
        self.len() <= SEATS_RESERVED
    }

    /// Whether a newcomer fits. If not, the connections that stall are asked for their places.
    pub(super) fn admit(&mut self, supply: Supply, now: Instant) -> bool {
        let fits = self.len() < HTTP_PLACES_RESERVED
            || self.len() - self.total.seats < PASSING_MIN
            || self.len() < supply.places() && supply.has_memory;
        if !fits {
            // The search sorts all connections, so a large server frees several places with one.
            self.displace(self.len() / HTTP_PLACES_RESERVED, now);
        }
        fits
    }

    pub(super) fn insert(
        &mut self,
        source: IpAddr,
        wanted: Arc<Notify>,
        now: Instant,
    ) -> (usize, Arc<Queues>) {
        let Source { counts, queues, .. } = self.sources.entry(source).or_default();
        counts.places += 1;
        self.total.places += 1;
        let key = self.entries.insert(Entry {
            source,
            role: Role::Passing,
            wait: Wait::Node,
            moved_at: now,
            verdict: None,
            wanted,
        });
        (key, Arc::clone(queues))
    }

    pub(super) fn remove(&mut self, key: usize) {
        self.set_role(key, Role::Passing);
        let source = self.entries.remove(key).source;
        self.total.places -= 1;
        let Source { counts, .. } = self.sources.get_mut(&source).expect("it has a place");
        counts.places -= 1;
        if counts.places == 0 {
            self.sources.remove(&source);
        }
    }

    pub(super) fn role(&self, key: usize) -> Role {
        self.entries[key].role
    }

    pub(super) fn set_wait(&mut self, key: usize, wait: Wait) {
        self.entries[key].wait = wait;
    }

    pub(super) fn note_progress(&mut self, key: usize, now: Instant) {
        self.entries[key].moved_at = now;
    }

    pub(super) fn moved_at(&self, key: usize) -> Instant {
        self.entries[key].moved_at
    }

    /// Returns whether the connection has got a seat that it did not have.
    pub(super) fn seat(&mut self, key: usize, supply: Supply) -> bool {
        if self.role(key) != Role::Passing {
            return false;
        }
        let seats = self.total.seats;
        let is_free = seats < SEATS_RESERVED || seats < supply.seats() && supply.has_memory;
        let is_seated = is_free
            || (supply.seats()..supply.seats() + SEATS_SPARE).contains(&seats)
                && self.counts(key).seats + 1 < self.most(|it| it.seats);
        if is_seated {
            self.set_role(key, Role::Seated);
            self.count_stalls(key, -1);
        }
        is_seated
    }

    /// Returns whether the connection has a seat after its answer. This is the moment at which a client can be told
    /// of the end, so the address with the most gives seats back here.
    pub(super) fn keep(&mut self, key: usize, supply: Supply, now: Instant) -> bool {
        let is_excess =
            self.total.seats > supply.seats() && self.counts(key).seats == self.most(|it| it.seats);
        let is_seated = self.role(key) != Role::Passing;
        if is_seated && is_excess {
            self.returned_at = Some(now);
        }
        let stays = is_seated && !is_excess;
        self.set_role(key, if stays { Role::Seated } else { Role::Passing });
        stays
    }

    pub(super) fn note_end(&mut self, key: usize) {
        if self.role(key) == Role::Passing {
            self.count_stalls(key, -1);
        }
        self.set_role(key, Role::Passing);
    }

    pub(super) fn note_stalled(&mut self, key: usize) {
        self.count_stalls(key, 1);
    }

    /// The connection waits for the handshakes of its own address, so the one that has stalled for longest ends.
    pub(super) fn displace_own(&mut self, key: usize, now: Instant) {
        let source = self.entries[key].source;
        let stalls = &mut self
            .sources
            .get_mut(&source)
            .expect("it has a place")
            .stalls;
        stalls.note_crowd(now);
        let own = self.entries.iter().filter_map(|(key, it)| match it.wait {
            Wait::Handshake(since) if it.source == source => Some((since, key)),
            _ => None,
        });
        if let Some((_, key)) = own.min().filter(|it| it.0 + stalls.grace() <= now) {
            self.set_wait(key, Wait::Until(now));
            self.entries[key].wanted.notify_one();
        }
    }

    /// Makes the connection a watcher, and returns the address that loses one for it. The error is the role that the
    /// connection keeps.
    pub(super) fn watch(&mut self, key: usize) -> Result<Option<IpAddr>, Role> {
        if self.role(key) == Role::Passing {
            return Err(Role::Passing);
        }
        let mut loser = None;
        if self.total.watchers >= WATCHERS_MAX {
            if self.counts(key).watchers + 1 >= self.most(|it| it.watchers) {
                return Err(Role::Seated);
            }
            for other in self.heaviest(1, |it| (it.role == Role::Watching).then_some(it.moved_at)) {
                self.cut(other);
                loser = Some(self.entries[other].source);
            }
        }
        self.set_role(key, Role::Watching);
        Ok(loser)
    }

    pub(super) fn cut(&mut self, key: usize) {
        self.end(key, Verdict::Cut);
    }

    /// Frees the places and seats for which others wait. Returns an address that has lost a seat without notice.
    pub(super) fn trim(&mut self, supply: Supply, now: Instant) -> Option<IpAddr> {
        let seats_max = SEATS_RESERVED + supply.extra_max + SEATS_SPARE / 2;
        let excess = self.total.seats.saturating_sub(seats_max);
        let places_max = HTTP_PLACES_RESERVED + supply.extra_max;
        let passing_excess = self.len().saturating_sub(places_max + excess);
        if passing_excess > 0 {
            self.displace(passing_excess, now);
        }
        self.overfull_at = (excess > 0).then(|| self.overfull_at.unwrap_or(now));
        let (since, [pause, time_max]) = (self.overfull_at?, NOTICE_TIMES);
        if now < (since.max(self.returned_at.unwrap_or(since)) + pause).min(since + time_max) {
            return None;
        }
        let losers = self.heaviest(excess, |it| {
            (it.role != Role::Passing).then_some(it.moved_at)
        });
        for &key in &losers {
            if matches!(self.entries[key].wait, Wait::Step(_)) {
                self.set_wait(key, Wait::Step(now));
            }
            match self.role(key) {
                Role::Watching => self.cut(key),
                Role::Seated | Role::Passing => self.end(key, Verdict::Unseated),
            }
        }
        losers.first().map(|&key| self.entries[key].source)
    }

    /// Whether a request that has waited for memory `since` that time has to give its place to a newcomer.
    pub(super) fn has_outstayed(&mut self, key: usize, since: Instant, now: Instant) -> bool {
        let is_crowded = self
            .stalls
            .crowded_at
            .is_some_and(|it| now < it + FLOOD_STEP_MIN);
        let has_outstayed =
            is_crowded && self.role(key) == Role::Passing && now >= since + self.stalls.grace();
        if has_outstayed {
            // The refusal will count as an answer.
            self.count_stalls(key, 2);
        }
        has_outstayed
    }

    pub(super) fn verdict(&mut self, key: usize, now: Instant) -> Option<Verdict> {
        let is_overdue = self.due(&self.entries[key]).is_some_and(|it| it <= now);
        (self.entries[key].verdict.take()).or(is_overdue.then_some(Verdict::Stalled))
    }

    /// Wakes up to `count` connections without a seat whose grace is over.
    fn displace(&mut self, count: usize, now: Instant) {
        self.stalls.note_crowd(now);
        for key in self.heaviest(count, |it| self.due(it)) {
            let entry = &self.entries[key];
            if self.due(entry).is_some_and(|it| it <= now) {
                entry.wanted.notify_one();
            }
        }
    }

    fn due(&self, entry: &Entry) -> Option<Instant> {
        match entry.wait {
            _ if entry.role != Role::Passing => None,
            Wait::Node => None,
            Wait::Until(due) => Some(due),
            Wait::Step(since) | Wait::Handshake(since) => Some(since + self.stalls.grace()),
        }
    }

    fn count_stalls(&mut self, key: usize, change: isize) {
        let own = self
            .sources
            .get_mut(&self.entries[key].source)
            .expect("it has a place");
        for stalls in [&mut own.stalls, &mut self.stalls] {
            stalls.excess = stalls
                .excess
                .saturating_add_signed(change)
                .min(FLOOD_STALLS_MIN * 3);
        }
    }

    /// Picks `count` of the connections that have a `time`: each from the address with the most of those left, and
    /// the earliest of that address.
    fn heaviest(&self, count: usize, time: impl Fn(&Entry) -> Option<Instant>) -> Vec<usize> {
        let timed =
            |(key, entry): (usize, &Entry)| Some((entry.source, Reverse(time(entry)?), key));
        let mut all = Vec::from_iter(self.entries.iter().filter_map(timed));
        all.sort_unstable();
        let of_sources = all.chunk_by(|a, b| a.0 == b.0);
        let ranked = of_sources.flat_map(|it| it.iter().enumerate());
        let mut ranked =
            Vec::from_iter(ranked.map(|(rank, (_, time, key))| (Reverse(rank), time.0, *key)));
        ranked.sort_unstable();
        ranked.iter().take(count).map(|it| it.2).collect()
    }

    fn end(&mut self, key: usize, verdict: Verdict) {
        self.set_role(key, Role::Passing);
        self.entries[key].verdict = Some(verdict);
        self.entries[key].wanted.notify_one();
    }

    fn set_role(&mut self, key: usize, role: Role) {
        let entry = &mut self.entries[key];
        let before = std::mem::replace(&mut entry.role, role);
        if before == role {
            return;
        }
        let own = self.sources.get_mut(&entry.source).expect("it has a place");
        for counts in [&mut own.counts, &mut self.total] {
            counts.seats += usize::from(role != Role::Passing);
            counts.seats -= usize::from(before != Role::Passing);
            counts.watchers += usize::from(role == Role::Watching);
            counts.watchers -= usize::from(before == Role::Watching);
        }
    }

    /// The counts of the connection's address.
    fn counts(&self, key: usize) -> Counts {
        self.sources[&self.entries[key].source].counts
    }

    fn most(&self, count: impl Fn(&Counts) -> usize) -> usize {
        let counts = self.sources.values().map(|it| count(&it.counts));
        counts.max().unwrap_or(0)
    }
}

impl Stalls {
    fn note_crowd(&mut self, now: Instant) {
        let before = self.crowded_at.replace(now);
        if before.is_none_or(|it| now > it + ADMIN_PEER_DEADLINE) {
            // Any flood is over.
            self.excess = 0;
        }
    }

    /// A pool with one thread begins all its handshakes before it continues any, so a step may take seconds. That time
    /// cannot pass in the kernel's queue, so it is short while most clients stall. Otherwise they would keep the others
    /// there for minutes.
    fn grace(&self) -> Duration {
        match self.excess >= FLOOD_STALLS_MIN {
            true => FLOOD_STEP_MIN,
            false => ADMIN_PEER_DEADLINE,
        }
    }
}

const SEATS_RESERVED: usize = HTTP_PLACES_RESERVED / 2;
const SEATS_SPARE: usize = HTTP_PLACES_RESERVED / 4;

/// The places without a seat that a server has in any case.
const PASSING_MIN: usize = HTTP_PLACES_RESERVED - SEATS_RESERVED - SEATS_SPARE;

/// Answers take seats back with notice. Idle connections are closed only after such a pause between two of these
/// answers, or after this time in all.
const NOTICE_TIMES: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(10)];

/// A flood has to show in one round of stalls. Two deadlines in a row would exceed the timeout of commands.
const FLOOD_STALLS_MIN: usize = PASSING_MIN;
const FLOOD_STEP_MIN: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const LARGE: Supply = Supply {
        extra: 1_000,
        extra_max: 1_000,
        has_memory: true,
    };

    fn connect(table: &mut Table, host: u8, now: Instant) -> usize {
        let (key, _) = table.insert([10, 0, 0, host].into(), Arc::default(), now);
        table.set_wait(key, Wait::Step(now));
        key
    }

    fn pool(table: &mut Table, host: u8, count: usize, supply: Supply, now: Instant) -> Vec<usize> {
        let seated = |_| {
            let key = connect(table, host, now);
            assert!(table.seat(key, supply));
            key
        };
        (0..count).map(seated).collect()
    }

    /// The connections that have been woken, with their verdicts.
    fn ended(table: &mut Table, now: Instant) -> Vec<(usize, Verdict)> {
        let woken = table.entries.iter();
        let woken = woken.filter(|it| it.1.wanted.notified().now_or_never().is_some());
        let keys = Vec::from_iter(woken.map(|it| it.0));
        let judged = keys
            .into_iter()
            .map(|key| Some((key, table.verdict(key, now)?)));
        judged.flatten().collect()
    }

    #[test]
    fn a_flood_pays_for_newcomers_and_shows_in_one_round() {
        let (mut table, start) = (Table::default(), Instant::now());
        let slow = connect(&mut table, 1, start);
        pool(&mut table, 2, SEATS_RESERVED, Supply::RESERVE, start);
        let mut now = start + FLOOD_STEP_MIN;
        while table.admit(Supply::RESERVE, now) {
            connect(&mut table, 3, now);
        }
        assert_eq!(ended(&mut table, now), []);
        now += ADMIN_PEER_DEADLINE;
        for _ in 0..1_000 {
            assert!(!table.admit(Supply::RESERVE, now));
            let [(key, Verdict::Stalled)] = ended(&mut table, now)[..] else {
                panic!("one connection makes room");
            };
            assert!(key != slow && table.role(key) == Role::Passing);
            table.note_stalled(key);
            table.remove(key);
            connect(&mut table, 3, now);
            now += FLOOD_STEP_MIN / 10;
        }
    }

    #[test]
    fn the_stalls_of_one_address_do_not_hurry_the_handshakes_of_another() {
        let (mut table, start) = (Table::default(), Instant::now());
        let [slow, stalled] = [1, 2].map(|host| connect(&mut table, host, start));
        for key in [slow, stalled] {
            table.set_wait(key, Wait::Handshake(start));
            table.displace_own(key, start);
        }
        (0..FLOOD_STALLS_MIN).for_each(|_| table.note_stalled(stalled));
        let now = start + FLOOD_STEP_MIN;
        for key in [slow, stalled] {
            table.displace_own(key, now);
        }
        assert_eq!(ended(&mut table, now), [(stalled, Verdict::Stalled)]);
    }

    #[test]
    fn the_largest_pool_gives_a_seat_back_with_an_answer_or_after_a_notice() {
        let (mut table, now, supply) = (Table::default(), Instant::now(), LARGE);
        let large = pool(&mut table, 1, supply.seats(), supply, now);
        let further = connect(&mut table, 1, now);
        assert!(!table.seat(further, supply) && !table.keep(further, supply, now));
        let small = pool(&mut table, 2, SEATS_SPARE / 2, supply, now);
        assert_eq!(table.trim(supply, now), None);
        let ([pause, time_max], now) = (NOTICE_TIMES, now + NOTICE_TIMES[1]);
        assert_eq!(table.trim(supply, now), None, "no address lacks a seat");
        pool(&mut table, 2, 3, supply, now);
        assert_eq!(table.trim(supply, now), None);
        assert!(table.keep(small[0], supply, now) && !table.keep(large[0], supply, now + pause));
        assert_eq!(table.trim(supply, now + pause), None);
        assert!(!table.keep(large[1], supply, now + time_max));
        let loser = table.trim(supply, now + time_max);
        assert_eq!(loser, Some([10, 0, 0, 1].into()));
        let [(key, Verdict::Unseated)] = ended(&mut table, now)[..] else {
            panic!("one connection loses its seat");
        };
        assert!(large.contains(&key));
    }

    #[test]
    fn full_buffers_close_no_connection_and_let_probes_in() {
        let (mut table, now) = (Table::default(), Instant::now());
        let kept = pool(&mut table, 1, 500, LARGE, now);
        let full = Supply {
            has_memory: false,
            ..LARGE
        };
        assert!(kept.iter().all(|it| table.keep(*it, full, now)));
        for _ in 0..PASSING_MIN {
            assert!(table.admit(full, now));
            let key = connect(&mut table, 2, now);
            assert!(!table.seat(key, full));
        }
        assert!(!table.admit(full, now));
    }

    #[test]
    fn only_the_address_with_the_most_watchers_is_refused() {
        let (mut table, now) = (Table::default(), Instant::now());
        let large = pool(&mut table, 1, WATCHERS_MAX + 1, LARGE, now);
        assert!(large[1..].iter().all(|it| table.watch(*it) == Ok(None)));
        assert_eq!(table.watch(large[0]), Err(Role::Seated));
        let other = pool(&mut table, 2, 1, LARGE, now)[0];
        assert_eq!(table.watch(other), Ok(Some([10, 0, 0, 1].into())));
        assert!(matches!(ended(&mut table, now)[..], [(_, Verdict::Cut)]));
        for key in large.into_iter().chain([other]) {
            table.remove(key);
        }
        assert!(table.sources.is_empty() && table.total.seats + table.total.watchers == 0);
    }
}
