//! The stream of writes of one slot: sends each write to the other hosts, and answers it when enough
//! of them have it on their disks.

use std::time::Duration;

use proto::key::Key;
use proto::message::copies::Ask;
use proto::message::group::Mandate;
use proto::peer::NodeName;
use proto::planted::{self, Bug};
use proto::slot::Slot;
use proto::time::Now;
use proto::version::stamp_at;

use super::ReplicaOutput;
use super::context::{Host, NO_ROUND, in_term};
use super::group::Group;
use super::message::copy_of;
use crate::store::record::Record;
use crate::wal::names::Lsn;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Stream {
    /// The writes without an answer, in the order of their numbers and lsns.
    unanswered: Vec<Write>,
    lags: Vec<Lag>,
    stamps: Stamps,
}

/// The version stamps of a slot with `minority = refuse`.
///
/// A host that is cut off goes on to append writes that are never answered. By its clock they could
/// beat the answered writes of its successor. So it stamps only up to a bound that a majority has
/// logged, and every later claimant begins above that bound.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Stamps {
    last: u64,
    confirmed: u64,
    /// The bound that goes with the next requests.
    proposed: u64,
}

/// A write that is not answered yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Write {
    /// Its number in messages. Lsns may be given again.
    number: u64,
    lsn: Lsn,
    key: Key,
    /// The bound of stamps that went with it.
    bound: u64,
    /// When the holders were asked, or when one of them was last given up.
    since: Duration,
    /// The holders that were asked to store it.
    asked: Vec<NodeName>,
    /// The holders that have it on their disks, in ascending order.
    confirmed: Vec<NodeName>,
}

/// The answered writes that a holder has not confirmed. A holder confirms writes in their order, so
/// the range of their numbers is enough.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Lag {
    host: NodeName,
    first: u64,
    last: u64,
    /// The lsn of the last one.
    lsn: Lsn,
}

impl Stream {
    /// Begins to stamp above `floor`. The first mark confirms the bound.
    pub(super) const fn open(&mut self, floor: u64) {
        let bound = floor.saturating_add(STAMPS_AHEAD);
        self.stamps = Stamps {
            last: floor,
            confirmed: bound,
            proposed: bound,
        };
    }

    /// The bound of stamps that other hosts have to log.
    pub(super) const fn bound(&self) -> u64 {
        self.stamps.proposed
    }

    pub(super) const fn has_stamps(&self) -> bool {
        self.stamps.last < self.stamps.confirmed
    }

    /// The stamp of the next write. Its time is about that of the last answered one.
    pub(super) fn next_stamp(&mut self, now: Now) -> u64 {
        let Stamps {
            last,
            confirmed,
            proposed,
        } = &mut self.stamps;
        let stamp = last
            .saturating_add(1)
            .max(confirmed.saturating_sub(STAMPS_AHEAD));
        *proposed = stamp
            .max(stamp_at(now.wall_ms))
            .saturating_add(STAMPS_AHEAD)
            .max(*proposed);
        stamp
    }

    /// Sends a record that this host has appended.
    pub(super) fn send(
        &mut self,
        (slot, record, lsn): (Slot, &Record<'_>, Lsn),
        asked: Vec<NodeName>,
        mandate: Option<Mandate>,
        host: &mut Host,
        now: Now,
    ) {
        assert!(
            self.last_lsn() < Some(lsn),
            "writes are sent in the order of the log"
        );
        host.number += 1;
        let (member, number) = (host.placement.member_number(slot), host.number);
        for to in &asked {
            let ask = Ask::Store {
                member,
                number,
                records: vec![copy_of(record)],
            };
            host.ask(to, slot, NO_ROUND, in_term(mandate, ask));
        }
        if record.version.stamp <= self.stamps.confirmed {
            self.stamps.last = self.stamps.last.max(record.version.stamp);
        }
        self.unanswered.push(Write {
            number,
            lsn,
            key: record.key,
            bound: self.bound(),
            since: now.mono,
            asked,
            confirmed: Vec::new(),
        });
    }

    /// Answers the writes that enough holders have, and a majority of `group` if there is one.
    pub(super) fn answer(
        &mut self,
        slot: Slot,
        committed: Lsn,
        group: Option<&Group>,
        host: &mut Host,
    ) {
        if self
            .unanswered
            .first()
            .is_none_or(|write| write.lsn > committed)
        {
            return;
        }
        let Host {
            config,
            placement,
            reach,
            outputs,
            ..
        } = host;
        let holders = placement.holders(slot);
        let holders = holders.iter().filter(|host| !reach.is_away(slot, host));
        let needed = config.write_quorum.min(1 + holders.clone().count());
        self.remove(|write| {
            let has_it = |host: &NodeName| write.confirmed.contains(host);
            let hosts = 1 + match planted::is(Bug::SurplusCounted) {
                true => write.confirmed.len(),
                false => holders.clone().filter(|it| has_it(it)).count(),
            };
            let is_majority = |group: &Group| {
                group.is_majority(&placement.name, |it| has_it(it) && group.counts(it))
            };
            let lsn = write.lsn;
            let is_stored = lsn <= committed && hosts >= needed && group.is_none_or(is_majority);
            if is_stored {
                outputs.push_back(match hosts < config.write_quorum_min {
                    true => ReplicaOutput::Unknown { lsn },
                    false => ReplicaOutput::Stored { lsn, hosts },
                });
            }
            is_stored
        });
    }

    /// This host stops to serve. The outcomes of the writes in progress are unknown.
    pub(super) fn close(&mut self, host: &mut Host) {
        let writes = std::mem::take(self).unanswered.into_iter();
        host.outputs
            .extend(writes.map(|write| ReplicaOutput::Unknown { lsn: write.lsn }));
    }

    /// Forgets the writes that the log has dropped. Returns whether there were any.
    pub(super) fn handle_dropped(&mut self, kept: Lsn) -> bool {
        self.unanswered
            .extract_if(.., |write| write.lsn > kept)
            .count()
            > 0
    }

    pub(super) fn last_lsn(&self) -> Option<Lsn> {
        self.unanswered.last().map(|write| write.lsn)
    }

    /// The last write of a key, up to `upto`, that is not answered.
    pub(super) fn last_of(&self, key: &Key, upto: Lsn) -> Option<Lsn> {
        let found = self
            .unanswered
            .iter()
            .rfind(|write| write.key == *key && write.lsn <= upto);
        found.map(|write| write.lsn)
    }

    /// Whether a write waits that was not sent to this host.
    pub(super) fn has_missed(&self, host: &NodeName) -> bool {
        self.unanswered
            .iter()
            .any(|write| !write.asked.contains(host))
    }

    /// Since when the oldest write has waited.
    pub(super) fn waiting_since(&self) -> Option<Duration> {
        self.unanswered.iter().map(|write| write.since).min()
    }

    /// Those of the `hosts` that have not confirmed a write within `timeout`.
    pub(super) fn silent(
        &mut self,
        hosts: &[NodeName],
        timeout: Duration,
        now: Duration,
    ) -> Vec<NodeName> {
        let is_late = |write: &Write| write.since + timeout <= now;
        let is_silent = |host: &&NodeName| {
            self.unanswered
                .iter()
                .any(|it| is_late(it) && !it.confirmed.contains(host))
        };
        let silent: Vec<_> = hosts.iter().filter(is_silent).cloned().collect();
        if silent.is_empty() {
            self.unanswered
                .iter_mut()
                .filter(|it| is_late(it))
                .for_each(|it| it.since = now);
        }
        silent
    }

    /// Whether all writes are answered.
    pub(super) const fn is_empty(&self) -> bool {
        self.unanswered.is_empty()
    }

    /// Notes that a holder has the write with this number on its disk.
    pub(super) fn confirm(&mut self, host: &NodeName, number: u64) {
        if let Some(write) = self.unanswered.iter_mut().find(|it| it.number == number) {
            write.confirm(host);
        }
        self.lags.retain_mut(|lag| {
            if lag.host == *host {
                lag.first = lag.first.max(number.saturating_add(1));
            }
            lag.first <= lag.last
        });
    }

    /// Notes that a holder has all records up to `covers` on its disk.
    pub(super) fn confirm_all(&mut self, host: &NodeName, covers: Lsn) {
        for write in self.unanswered.iter_mut().filter(|it| it.lsn <= covers) {
            write.confirm(host);
        }
        self.lags
            .retain(|lag| lag.host != *host || lag.lsn > covers);
    }

    /// Does not count on a host any more. The others get their full time to answer again.
    pub(super) fn give_up(&mut self, host: &NodeName, now: Duration) {
        for write in &mut self.unanswered {
            write.confirmed.retain(|it| it != host);
            write.since = now;
        }
        self.lags.retain(|lag| lag.host != *host);
    }

    /// Removes the writes for which `answer` returns true.
    fn remove(&mut self, mut answer: impl FnMut(&Write) -> bool) {
        for write in self.unanswered.extract_if(.., |write| answer(write)) {
            let (number, lsn) = (write.number, write.lsn);
            self.stamps.confirmed = self.stamps.confirmed.max(write.bound);
            let asked = write.asked.into_iter();
            for host in asked.filter(|host| !write.confirmed.contains(host)) {
                match self.lags.iter_mut().find(|lag| lag.host == host) {
                    Some(lag) if lag.last < number => (lag.last, lag.lsn) = (number, lsn),
                    Some(lag) => lag.first = lag.first.min(number),
                    None => self.lags.push(Lag {
                        host,
                        first: number,
                        last: number,
                        lsn,
                    }),
                }
            }
        }
    }

    /// Whether a holder may lack an answered write whose number is at most `upto`.
    pub(super) fn is_lagging(&self, host: &NodeName, upto: u64) -> bool {
        let mut lags = self.lags.iter();
        lags.any(|lag| lag.host == *host && lag.first <= upto)
    }
}

impl Write {
    fn confirm(&mut self, host: &NodeName) {
        if let Err(place) = self.confirmed.binary_search(host) {
            self.confirmed.insert(place, host.clone());
        }
    }
}

/// The most writes of a slot that may wait for a majority. Further ones wait to be applied.
const STAMPS_AHEAD: u64 = 4_096;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testnet::name;

    /// A slot that is written all the time must not keep a host from leaving.
    #[test]
    fn a_holder_that_is_always_behind_catches_up_with_each_write() {
        let (fast, slow) = (name(1), name(2));
        let mut writes = Stream::default();
        for number in 1..10 {
            writes.unanswered.push(Write {
                number,
                lsn: Lsn(number),
                key: Key::from_name("key"),
                bound: 0,
                since: Duration::ZERO,
                asked: vec![fast.clone(), slow.clone()],
                confirmed: vec![fast.clone()],
            });
            writes.remove(|_| true);
            writes.confirm(&slow, number - 1);
            assert!(writes.is_lagging(&slow, number) && !writes.is_lagging(&fast, number));
            assert!(!writes.is_lagging(&slow, number - 1));
        }
        writes.confirm_all(&slow, Lsn(9));
        assert_eq!(writes, Stream::default());
    }
}
