//! A host of the simulated network: its production state machines, and the network's notes about
//! it. Hosts are numbered in the order in which they appear; a number is never used again.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::chord::{Ring, Router};
use proto::id::Id;
use proto::message::RequestId;
use proto::peer::NodeName;

use super::life::Notice;
use super::links::SpareLinks;

/// A running host, or the remains of one that has ended.
#[derive(Debug)]
pub(super) enum Slot {
    Up(Box<Host>),
    Gone(Gone),
}

impl Slot {
    pub(super) fn up(&self) -> Option<&Host> {
        match self {
            Self::Up(host) => Some(host),
            Self::Gone(_) => None,
        }
    }

    /// Hosts with a link to this one.
    pub(super) fn linked_by(&mut self) -> &mut BTreeMap<u32, Duration> {
        match self {
            Self::Up(host) => &mut host.linked_by,
            Self::Gone(gone) => &mut gone.linked_by,
        }
    }
}

#[derive(Debug)]
pub(super) struct Host {
    pub(super) ring: Ring,
    /// One for each shard.
    pub(super) routers: Vec<Router>,
    /// Hosts with a link to this one, and the time at which the link is up.
    pub(super) linked_by: BTreeMap<u32, Duration>,
    pub(super) spare_links: SpareLinks,
    /// Its index in `RingNet::members`, if it is a member.
    pub(super) place: Option<usize>,
    /// The earliest timer event in the queue.
    pub(super) armed: Duration,
    /// How other hosts learn of its end, once it has left the ring.
    pub(super) leaving: Option<Notice>,
    /// Unfinished lookups that a test has started, by ticket.
    pub(super) waiting: BTreeMap<u64, Waiting>,
    /// Tickets of these lookups, by the ids that the routers gave to them.
    pub(super) asked: BTreeMap<RequestId, u64>,
    /// Whether the answer that is being handled was correct when it was sent.
    pub(super) given: Option<bool>,
}

impl Host {
    pub(super) fn new(ring: Ring, routers: Vec<Router>) -> Self {
        Self {
            ring,
            routers,
            linked_by: BTreeMap::new(),
            spare_links: SpareLinks::default(),
            place: None,
            armed: Duration::MAX,
            leaving: None,
            waiting: BTreeMap::new(),
            asked: BTreeMap::new(),
            given: None,
        }
    }

    /// The earliest timeout of its state machines.
    pub(super) fn due(&self) -> Option<Duration> {
        let routers = self.routers.iter().filter_map(Router::poll_timeout);
        routers.chain(self.ring.poll_timeout()).min()
    }
}

/// The remains of a host that has ended.
#[derive(Debug)]
pub(super) struct Gone {
    pub(super) notice: Notice,
    /// Hosts with a link to it that have not learnt of its end.
    pub(super) linked_by: BTreeMap<u32, Duration>,
}

/// An unfinished lookup that a test has started.
#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) target: Id,
    pub(super) began: Duration,
    pub(super) shard: u8,
    /// While a cached owner is asked: the deadline of the full lookup that follows a failure.
    pub(super) fallback: Option<Duration>,
    /// The router's id for it, known once the host has sent its first message.
    pub(super) lookup: Option<RequestId>,
}

/// The names of the hosts.
#[derive(Debug, Default)]
pub(super) struct Names {
    /// The first hosts, if they are to have the names of real ones.
    pub(super) given: Vec<NodeName>,
}

impl Names {
    pub(super) fn of(&self, host: u32) -> NodeName {
        let given = self.given.get(host as usize).cloned();
        given.unwrap_or_else(|| name(host))
    }

    /// The number of the host called `name`.
    pub(super) fn find(&self, name: &NodeName) -> u32 {
        let given = (0..).zip(&self.given).find(|(_, given)| *given == name);
        given.map_or_else(|| index(name), |(host, _)| host)
    }
}

/// The generated name of host `index`. It is as long as real names, so that frames have realistic
/// sizes.
pub(super) fn name(index: u32) -> NodeName {
    let [_, a, b, c] = index.to_be_bytes();
    NodeName::parse(&format!("10.{a}.{b}.{c}:7501")).expect("an address with a port is a name")
}

/// The number of the host with this generated name.
pub(super) fn index(name: &NodeName) -> u32 {
    let mut index = 0;
    for byte in name.as_str().bytes().skip_while(|byte| *byte != b'.') {
        match byte {
            b'.' => index <<= 8,
            b':' => break,
            digit => {
                let part = (index & 0xff) * 10 + u32::from(digit - b'0');
                index = index & !0xff | part;
            }
        }
    }
    index
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_lead_back_to_their_hosts() {
        for number in [0, 1, 255, 256, 65_535, 65_536, 1_000_003] {
            assert_eq!(index(&name(number)), number);
        }
    }
}
