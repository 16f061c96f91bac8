//! The writes of a slot that this host has sent to the holders, and the holders that have confirmed
//! each of them.

use std::time::Duration;

use proto::key::Key;
use proto::peer::NodeName;

use crate::engine::wal::names::Lsn;

/// The writes of a slot.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Writes {
    /// The writes without an answer, in ascending order.
    pub(super) unanswered: Vec<Write>,
    lag: Option<Lag>,
}

/// A write that is not answered yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Write {
    /// Its number in messages. Lsns may be given again.
    pub(super) number: u64,
    pub(super) lsn: Lsn,
    pub(super) key: Key,
    /// When the holders were asked, or when one of them was last given up.
    pub(super) since: Duration,
    /// The holders that were asked to store it.
    pub(super) asked: Vec<NodeName>,
    /// The holders that have it on their disks, in ascending order.
    pub(super) confirmed: Vec<NodeName>,
}

/// The last answered write, as long as some holders have not confirmed it. A holder confirms writes
/// in their order, so the earlier ones need not be kept.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Lag {
    number: u64,
    lsn: Lsn,
    hosts: Vec<NodeName>,
}

impl Writes {
    /// Whether all writes are answered.
    pub(super) const fn is_empty(&self) -> bool {
        self.unanswered.is_empty()
    }

    /// Notes that a holder has the write with this number on its disk.
    pub(super) fn confirm(&mut self, host: &NodeName, number: u64) {
        if let Some(write) = self.unanswered.iter_mut().find(|it| it.number == number) {
            write.confirm(host);
        }
        self.catch_up(host, |lag| lag.number <= number);
    }

    /// Notes that a holder has all records up to `covers` on its disk.
    pub(super) fn confirm_all(&mut self, host: &NodeName, covers: Lsn) {
        for write in self.unanswered.iter_mut().filter(|it| it.lsn <= covers) {
            write.confirm(host);
        }
        self.catch_up(host, |lag| lag.lsn <= covers);
    }

    /// Does not count on a host any more. The others get their full time to answer again.
    pub(super) fn give_up(&mut self, host: &NodeName, now: Duration) {
        for write in &mut self.unanswered {
            write.confirmed.retain(|it| it != host);
            write.since = now;
        }
    }

    /// Removes the writes for which `answer` returns true.
    pub(super) fn answer(&mut self, mut answer: impl FnMut(&Write) -> bool) {
        for write in self.unanswered.extract_if(.., |write| answer(write)) {
            let (number, lsn, mut hosts) = (write.number, write.lsn, write.asked);
            if self.lag.as_ref().is_none_or(|lag| lag.number < number) {
                hosts.retain(|host| !write.confirmed.contains(host));
                self.lag = (!hosts.is_empty()).then_some(Lag { number, lsn, hosts });
            }
        }
    }

    /// Whether a holder has not confirmed a write that was answered without it.
    pub(super) fn is_lagging(&self, host: &NodeName) -> bool {
        self.lag.iter().any(|lag| lag.hosts.contains(host))
    }

    fn catch_up(&mut self, host: &NodeName, is_covered: impl Fn(&Lag) -> bool) {
        if let Some(lag) = self.lag.as_mut().filter(|lag| is_covered(lag)) {
            lag.hosts.retain(|it| it != host);
        }
        self.lag.take_if(|lag| lag.hosts.is_empty());
    }
}

impl Write {
    fn confirm(&mut self, host: &NodeName) {
        if let Err(place) = self.confirmed.binary_search(host) {
            self.confirmed.insert(place, host.clone());
        }
    }
}
