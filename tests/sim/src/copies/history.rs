//! The history of a slot with ranks, as clients can see it.
//!
//! Each write makes a new state out of the one that its host had, so the states form a tree. The
//! beginning of a term is a state too. All states that a client can have seen must lie on one
//! branch. A copy is recognised by its values, never by its rank.

use proto::membership::Term;
use proto::message::copies::Copied;
use proto::rank::Rank;
use proto::version::Version;
use replication::Copies as _;
use storage::store::record::is_expired;
use storage::wal::names::Lsn;

use super::cast::Cast;
use super::judge::latest_ms;
use super::log::Log;
use super::world::{Number, World};

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct History {
    /// The first one is the copy with which a host has first served by ranks.
    states: Vec<State>,
    /// The latest state that a client can have seen.
    seen: usize,
    /// The last term that each host has served since its start.
    reigns: [Option<Reign>; 4],
    writes: Vec<Write>,
    /// By ticket.
    reads: Vec<Read>,
    /// The newest acknowledged version of each key that was written without ranks.
    unranked: [Option<Version>; 2],
    /// The number of writes so far, and of those that were acknowledged and the confirmed reads.
    pub(super) begun: u64,
    pub(super) answered: u64,
    fault: Option<&'static str>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct State {
    before: Option<usize>,
    term: Term,
    records: Records,
}

/// The version of each key, and when its value ends. A tombstone has ended at the time 1.
type Records = [Option<(Version, u64)>; 2];

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Reign {
    term: Term,
    /// The states after the last write, and after the last acknowledged one.
    tip: usize,
    acknowledged: usize,
}

/// A record without an answer.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Write {
    host: Number,
    lsn: Lsn,
    key: usize,
    version: Version,
    /// `None` if its host serves without ranks.
    state: Option<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Read {
    shows: usize,
    /// Whether its host had all that clients had seen when the read arrived.
    is_fresh: bool,
}

impl History {
    /// A host has appended records of these keys, which end at the lsn of its log.
    pub(super) fn note_write(&mut self, cast: &Cast, host: Number, log: &Log, keys: &[usize]) {
        let records = records_of(cast, |key| log.newest(key));
        let term = log.hard_state(cast.slot).term;
        let reign = self.reigns[host].as_mut().filter(|it| it.term == term);
        let state = reign.map(|reign| {
            let before = Some(std::mem::replace(&mut reign.tip, self.states.len()));
            self.states.push(State {
                before,
                term,
                records,
            });
            reign.tip
        });
        self.begun += 1;
        for &key in keys {
            let lsn = log.in_flight(&cast.keys[key]).expect("it was appended");
            let (version, _) = records[key].expect("it was appended");
            self.writes.push(Write {
                host,
                lsn,
                key,
                version,
                state,
            });
        }
    }

    pub(super) fn acknowledge(&mut self, host: Number, lsn: Lsn) {
        let write = self
            .writes
            .extract_if(.., |it| (it.host, it.lsn) == (host, lsn))
            .next();
        let write = write.expect("only writes are answered");
        self.answered += 1;
        let Some(state) = write.state else {
            self.unranked[write.key] = self.unranked[write.key].max(Some(write.version));
            return;
        };
        self.reigns[host]
            .iter_mut()
            .for_each(|it| it.acknowledged = state);
        self.see(
            state,
            "an acknowledged write is not on the history that clients have seen",
        );
    }

    /// A host's log has lost the records after `kept`.
    pub(super) fn note_dropped(&mut self, host: Number, kept: Lsn) {
        let dropped = self
            .writes
            .extract_if(.., |it| it.host == host && it.lsn > kept);
        let states = Vec::from_iter(dropped.filter_map(|it| it.state));
        while let Some(reign) = self.reigns[host]
            .as_mut()
            .filter(|it| states.contains(&it.tip))
        {
            reign.tip = self.states[reign.tip]
                .before
                .expect("a write follows a state");
        }
    }

    pub(super) fn note_crash(&mut self, host: Number) {
        self.writes.retain(|it| it.host != host);
        self.reigns[host] = None;
    }

    /// Whether a host serves its present term by ranks.
    pub(super) fn reigns(&self, host: Number, term: Term) -> bool {
        self.reigns[host].is_some_and(|it| it.term == term)
    }

    /// The latest state that a client can have seen.
    pub(super) const fn seen(&self) -> usize {
        self.seen
    }

    /// A read reaches a host that reigns. It has arrived in the ring when clients had `seen` this state. Returns its
    /// ticket.
    pub(super) fn note_read(&mut self, host: Number, seen: usize) -> u32 {
        let reign = self.reigns[host].expect("the host serves");
        self.reads.push(Read {
            shows: reign.acknowledged,
            is_fresh: self.leads_to(seen, reign.tip),
        });
        u32::try_from(self.reads.len() - 1).expect("a plan has few reads")
    }

    pub(super) fn confirm(&mut self, ticket: u32) {
        let read = self.reads[ticket as usize];
        self.answered += 1;
        if !read.is_fresh {
            self.fault
                .get_or_insert("a confirmed read has missed what a client had seen before");
        }
        self.see(
            read.shows,
            "a confirmed read is not on the history that clients have seen",
        );
    }

    /// A host begins to serve a term with these records. A read without confirmation shows them.
    fn open(&mut self, host: Number, term: Term, records: Records, at_ms: u64) {
        let equal = (0..self.states.len()).filter(|it| {
            self.states[*it].term < term && are_equal(&self.states[*it].records, &records, at_ms)
        });
        // Deletes and expiry make states look alike, and then the host gets the benefit of the doubt.
        let before =
            equal.max_by_key(|it| (self.leads_to(self.seen, *it), self.states[*it].term, *it));
        let (state, is_first) = (self.states.len(), self.states.is_empty());
        self.states.push(State {
            before,
            term,
            records,
        });
        self.reigns[host] = Some(Reign {
            term,
            tip: state,
            acknowledged: state,
        });
        // The answers that let a host serve may arrive after a later term has begun.
        if is_first || term < self.states[self.seen].term {
            return;
        }
        match before {
            Some(_) => self.see(
                state,
                "a host serves a copy that lacks what clients have seen",
            ),
            None => drop(
                self.fault
                    .get_or_insert("a host serves a copy that no write has left"),
            ),
        }
    }

    fn see(&mut self, state: usize, fault: &'static str) {
        if self.leads_to(self.seen, state) {
            self.seen = state;
        } else if !self.leads_to(state, self.seen) {
            self.fault.get_or_insert(fault);
        }
    }

    /// Whether `later` is `earlier`, or follows from it.
    fn leads_to(&self, earlier: usize, later: usize) -> bool {
        std::iter::successors(Some(later), |it| self.states[*it].before).any(|it| it == earlier)
    }
}

/// Notes that a host has begun to serve by ranks, if it has.
pub(super) fn watch(cast: &Cast, world: &mut World, number: Number) {
    let host = &world.hosts[number];
    let term = host.log.hard_state(cast.slot).term;
    let rank = host.log.rank(cast.slot);
    let is_ranked = rank.is_some_and(|it| it.is_whole() && it.term == term);
    if is_ranked && host.machine.is_serving(cast.slot) && !world.history.reigns(number, term) {
        let (records, at_ms) = (
            records_of(cast, |key| host.log.newest(key)),
            latest_ms(cast, world),
        );
        world.history.open(number, term, records, at_ms);
    }
}

/// Checks all that clients can notice.
pub(super) fn holds(cast: &Cast, world: &World) -> Result<(), String> {
    let history = &world.history;
    if let Some(fault) = history.fault {
        return Err(fault.into());
    }
    let Some(first) = history.states.first() else {
        return Ok(());
    };
    let mut keys = first.records.iter().zip(history.unranked);
    if keys.any(|(kept, acknowledged)| kept.map(|it| it.0) < acknowledged) {
        return Err("the upgrade has lost an acknowledged write".into());
    }
    for (number, host) in world.hosts.iter().enumerate() {
        let term = host.log.hard_state(cast.slot).term;
        let Some(reign) = history.reigns[number].filter(|it| it.term == term) else {
            continue;
        };
        let records = records_of(cast, |key| host.log.newest(key));
        let is_right = are_equal(
            &history.states[reign.tip].records,
            &records,
            latest_ms(cast, world),
        );
        if host.machine.is_serving(cast.slot) && !is_right {
            return Err(format!(
                "{number} serves other values than its writes have left"
            ));
        }
    }
    Ok(())
}

/// Checks that each whole copy is a state of the history. Otherwise a few more faults let it be served.
pub(super) fn are_whole(cast: &Cast, world: &World) -> Result<(), String> {
    let (states, at_ms) = (&world.history.states, latest_ms(cast, world));
    for (number, host) in world.hosts.iter().enumerate() {
        let rank = host.log.rank(cast.slot).filter(Rank::is_whole);
        let is_judged = rank
            .zip(states.first())
            .is_some_and(|(it, first)| it.term >= first.term);
        let records = records_of(cast, |key| host.log.held(key));
        if is_judged
            && !states
                .iter()
                .any(|it| are_equal(&it.records, &records, at_ms))
        {
            return Err(format!(
                "the copy of {number} is whole, and no write has left it"
            ));
        }
    }
    Ok(())
}

/// Checks that the first of the `replicas` serves all that clients have seen, and that all of them
/// have its values and its rank.
pub(super) fn are_in_sync(cast: &Cast, world: &World, replicas: &[Number]) -> Result<(), String> {
    let (history, owner) = (&world.history, replicas[0]);
    let reign = history.reigns[owner].filter(|it| history.leads_to(history.seen, it.tip));
    let reign = reign.ok_or_else(|| format!("{owner} does not serve the history by ranks"))?;
    let wanted = world.hosts[owner].log.rank(cast.slot);
    for &number in replicas {
        let log = &world.hosts[number].log;
        let (records, rank) = (records_of(cast, |key| log.held(key)), log.rank(cast.slot));
        if !are_equal(
            &history.states[reign.tip].records,
            &records,
            latest_ms(cast, world),
        ) {
            return Err(format!("the copies of {owner} and {number} differ"));
        }
        if rank != wanted {
            return Err(format!("{owner} has {wanted:?}, and {number} has {rank:?}"));
        }
    }
    Ok(())
}

fn records_of<'a>(cast: &Cast, find: impl Fn(&proto::key::Key) -> Option<&'a Copied>) -> Records {
    let end_ms = |it: &Copied| if it.value.is_some() { it.expiry_ms } else { 1 };
    cast.keys
        .map(|key| find(&key).map(|it| (it.entry.version, end_ms(it))))
}

/// Whether two copies show the same values at this time.
fn are_equal(one: &Records, other: &Records, at_ms: u64) -> bool {
    let shown = |records: &Records| records.map(|it| it.filter(|it| !is_expired(it.1, at_ms)));
    shown(one) == shown(other)
}
