//! The writes of a slot that this host has sent to the holders, and the holders that have confirmed
//! each of them.

use std::time::Duration;

use proto::key::Key;
use proto::peer::NodeName;

use crate::wal::names::Lsn;

/// The writes of a slot.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Writes {
    /// The writes without an answer, in ascending order.
    pub(super) unanswered: Vec<Write>,
    lags: Vec<Lag>,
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
    pub(super) fn answer(&mut self, mut answer: impl FnMut(&Write) -> bool) {
        for write in self.unanswered.extract_if(.., |write| answer(write)) {
            let (number, lsn) = (write.number, write.lsn);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testnet::name;

    /// A slot that is written all the time must not keep a host from leaving.
    #[test]
    fn a_holder_that_is_always_behind_catches_up_with_each_write() {
        let (fast, slow) = (name(1), name(2));
        let mut writes = Writes::default();
        for number in 1..10 {
            writes.unanswered.push(Write {
                number,
                lsn: Lsn(number),
                key: Key::from_name("key"),
                since: Duration::ZERO,
                asked: vec![fast.clone(), slow.clone()],
                confirmed: vec![fast.clone()],
            });
            writes.answer(|_| true);
            writes.confirm(&slow, number - 1);
            assert!(writes.is_lagging(&slow, number) && !writes.is_lagging(&fast, number));
            assert!(!writes.is_lagging(&slow, number - 1));
        }
        writes.confirm_all(&slow, Lsn(9));
        assert_eq!(writes, Writes::default());
    }
}
