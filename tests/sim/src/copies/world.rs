//! A state of the ring: the hosts, the links between them, and the writes so far.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::rc::Rc;
use std::time::Duration;

use proto::codec::AppendFrame;
use proto::message::RequestId;
use proto::message::copies::{Request, Response};
use proto::message::round::{Confirmed, Probes, RoundAnswer, RoundProbe};
use proto::message::stream::Ack;
use proto::version::{Version, WriteId};
use replication::Replica;
use storage::wal::names::Lsn;

use super::history::History;
use super::log::Log;
use super::plan::{Budget, Step};
use super::rounds::Forwarded;
use super::shared::{Pool, Shared};

/// The number of a host. The hosts are numbered by their distances from the slot, so that the
/// lowest one that lives should serve.
pub type Number = usize;

/// A state of the ring.
#[derive(Clone, Debug)]
pub struct World {
    pub hosts: Vec<Shared<Host>>,
    /// How often each host has crashed. No answer reaches a host that has crashed since it asked.
    pub(super) crashes: Vec<u8>,
    /// The messages on their way. A link without any is left out.
    pub(super) links: Shared<Links>,
    /// Pairs of hosts that cannot reach each other, the lower number first.
    pub(super) cuts: Vec<(Number, Number)>,
    pub writes: Vec<Written>,
    /// It takes the place of `writes` in a ring with ranks.
    pub(super) history: Shared<History>,
    /// The logs at the start, to which a salvage falls back.
    pub(super) backups: Rc<[Log]>,
    pub left: Budget,
    /// The first action that has broken one of [`super::rules`].
    pub(super) offence: Option<&'static str>,
}

pub(super) type Links = BTreeMap<(Number, Number), VecDeque<Packet>>;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Host {
    pub(crate) is_up: bool,
    pub(crate) is_member: bool,
    pub(crate) is_leaving: bool,
    pub(crate) is_asleep: bool,
    /// Whether the host has started, and its machine does not know the ring yet.
    pub(super) is_new: bool,
    pub(super) knows_ranks: bool,
    /// Whether its next start reads a salvaged log.
    pub(super) is_salvaged: bool,
    /// The hosts that this one believes to be in the ring.
    pub(super) view: Vec<bool>,
    /// The hosts to which the link has broken without this one having noticed.
    pub(super) broken: Vec<bool>,
    /// The hosts that have answered a claim of this one, and have been in reach since then.
    pub(super) partners: Vec<bool>,
    /// The hosts to which it has streams.
    pub(super) linked: Vec<bool>,
    /// The reads that wait for votes: the ticket of each one's read batch, and the latest state that a client had seen
    /// when it arrived.
    pub(super) batched: Vec<(u32, usize)>,
    pub machine: Replica,
    pub log: Log,
    /// Its monotonic clock, which only timers advance, unless the plan has leases.
    pub clock: Duration,
}

/// A write, and the answer that its client got.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Written {
    pub version: Version,
    pub(super) host: Number,
    pub(super) lsn: Lsn,
    /// When its value expires, in milliseconds; 0 means never.
    pub expiry_ms: u64,
    /// Whether its version is ahead of the host's clock, because the host has only begun to serve.
    pub(crate) is_ahead: bool,
    /// The number of hosts in the answer. `None` if the client has no answer, or the outcome is
    /// unknown.
    pub hosts: Option<usize>,
    /// The number of hosts that the answer had to name, because they were in reach.
    pub needed: usize,
    /// Disks that had the write and were lost.
    pub lost: usize,
    /// The version that it has replaced.
    pub(super) base: Option<Version>,
    /// The hosts that it was sent to, in a ring with memberships.
    pub(super) sent: Vec<Number>,
    /// Whether it was on its way to a live host when a host that had it went down.
    pub(super) is_stranded: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Packet {
    /// Whether the link has broken since it was sent.
    pub(super) is_late: bool,
    /// The id of the request. Its `shard` is the number of crashes of the asking host before it.
    pub(super) request: RequestId,
    pub(super) content: Content,
}

/// The id of the request is left out: see [`super::cast::Cast::hash`].
impl Hash for Packet {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.is_late, &self.content).hash(state);
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Content {
    Request(Box<Request>),
    Response(Response),
    Append(AppendFrame),
    Ack(Ack),
    /// A probe for the shard with this number.
    Round(u8, RoundProbe),
    RoundAnswer(RoundAnswer),
    Probes(Probes),
    Confirmed(Confirmed),
    Read(Forwarded),
    Leaving,
}

impl World {
    /// Whether two hosts run and no cut parts them.
    #[must_use]
    pub(crate) fn reaches(&self, one: Number, other: Number) -> bool {
        one != other && self.runs(one) && self.runs(other) && !self.is_cut(one, other)
    }

    fn runs(&self, number: Number) -> bool {
        self.hosts[number].is_up && !self.hosts[number].is_asleep
    }

    fn is_cut(&self, one: Number, other: Number) -> bool {
        self.cuts.contains(&(one.min(other), one.max(other)))
    }

    /// Whether no message from or to a host is on its way, no disk is busy and the host has noticed
    /// all broken links. Otherwise a timer that runs out makes hosts look silent, which counts as a
    /// cut.
    pub(super) fn is_at_rest(&self, number: Number) -> bool {
        let mut links = self.links.iter();
        let is_busy = links
            .any(|((from, to), packets)| (*from == number || *to == number) && !packets.is_empty());
        let is_unaware = self.hosts[number].broken.contains(&true);
        !is_busy && !is_unaware && !self.hosts.iter().any(|host| host.log.is_busy())
    }

    /// The event in words, with the message that it delivers.
    #[must_use]
    pub fn tell(&self, step: Step) -> String {
        let packets = match step {
            Step::Deliver(from, to) => self.links.get(&(from, to)),
            _ => None,
        };
        match packets.and_then(VecDeque::front) {
            Some(Packet {
                content: Content::Append(_),
                ..
            }) => format!("{step:?}: Append"),
            Some(packet) => format!("{step:?}: {:?}", packet.content),
            None => format!("{step:?}"),
        }
    }

    /// Whether a host can reach a member of the ring, through which it joins.
    pub(super) fn may_join(&self, number: Number) -> bool {
        let may_help = |other: Number| {
            let host = &self.hosts[other];
            self.runs(other) && host.is_member && !host.is_leaving && !self.is_cut(number, other)
        };
        (0..self.hosts.len()).any(may_help)
    }

    /// A host learns of a successor from its first successor, as one of that host's successors or
    /// as its predecessor. It learns of a predecessor from that one itself.
    pub(super) fn may_learn(&self, number: Number, other: Number) -> bool {
        let known = |of: Number, it: Number| self.hosts[of].view[it];
        let between = (number + 1..other).find(|it| known(number, *it));
        let behind = other + 1..if other > number { self.hosts.len() } else { 0 };
        let mut behind = behind.filter(|it| known(number, *it) && self.reaches(number, *it));
        let first = between.or_else(|| behind.next());
        self.reaches(number, other)
            && self.hosts[other].is_member
            && !self.hosts[other].is_leaving
            && !known(number, other)
            && first.is_none_or(|first| known(first, other))
    }

    /// Whether another member still believes that a host is in the ring.
    pub(super) fn is_listed(&self, number: Number) -> bool {
        let mut others = self.hosts.iter().enumerate();
        others.any(|(other, host)| {
            other != number && host.is_up && !host.is_leaving && host.view[number]
        })
    }

    /// Whether the ring may tell `number` that another host has left. A host first tells all
    /// its successors in reach, and then leaves the ring.
    pub(super) fn has_left(&self, other: Number, number: Number) -> bool {
        let mut links = self.links.iter().filter(|((from, _), _)| *from == other);
        let is_telling = links.any(|((_, to), packets)| {
            let mut awaited = packets.iter().filter(|it| !it.is_late || *to == number);
            awaited.any(|packet| packet.content == Content::Leaving)
        });
        self.hosts[other].is_leaving && !is_telling
    }

    pub(super) fn send(&mut self, from: Number, to: Number, request: RequestId, content: Content) {
        if !self.reaches(from, to) {
            self.hosts[from].broken[to] = true;
            return;
        }
        let is_late = self.hosts[from].broken[to];
        if !is_late {
            let packet = Packet {
                is_late,
                request,
                content,
            };
            self.links.entry((from, to)).or_default().push_back(packet);
        }
    }

    pub(super) fn break_link(&mut self, one: Number, other: Number) {
        for link in [(one, other), (other, one)] {
            let packets = self.links.get_mut(&link).into_iter().flatten();
            packets.for_each(|packet| packet.is_late = true);
        }
        for (one, other) in [(one, other), (other, one)] {
            if self.hosts[one].partners[other] {
                self.hosts[one].partners[other] = false;
            }
        }
        self.hosts[one].broken[other] = self.hosts[one].is_up;
        self.hosts[other].broken[one] = self.hosts[other].is_up;
    }

    /// The number of hosts that certainly store what a serving host writes.
    pub(super) fn count_partners(&self, number: Number, copies: usize) -> usize {
        let host = &self.hosts[number];
        let is_partner = |other: &Number| host.partners[*other] && !self.hosts[*other].is_leaving;
        self.replicas(number, copies).filter(is_partner).count()
    }

    /// The other hosts that should have a copy, in the view of a serving host. A host that is
    /// nearer to the slot has to claim it first.
    pub(super) fn replicas(&self, number: Number, copies: usize) -> impl Iterator<Item = Number> {
        let view = &self.hosts[number].view;
        let after = number + 1..self.hosts.len();
        after.filter(|other| view[*other]).take(copies - 1)
    }

    /// Notes an action that a host has taken, unless it `is_allowed`.
    pub(super) fn check(&mut self, is_allowed: bool, action: &'static str) {
        if !is_allowed {
            self.offence.get_or_insert(action);
        }
    }

    /// When a timer of a host runs out that runs.
    pub(super) fn timer(&self, number: Number) -> Option<Duration> {
        let host = self.hosts.get(number).filter(|host| host.is_up);
        host.and_then(|host| host.machine.poll_timeout())
    }

    /// When the next timer runs out.
    pub(super) fn next_timer(&self) -> Option<Duration> {
        let timers = (0..self.hosts.len()).filter_map(|number| self.timer(number));
        timers.min()
    }

    /// The writes without an answer.
    pub(super) fn unanswered(&self) -> Vec<WriteId> {
        let mut writes = Vec::new();
        for write in &self.writes {
            let id = write.version.write();
            let mut attempts = self.writes.iter().filter(|it| it.version.write() == id);
            if attempts.all(|attempt| attempt.hosts.is_none()) && !writes.contains(&id) {
                writes.push(id);
            }
        }
        writes
    }

    /// Lets equal parts of states use the same memory.
    pub(super) fn share(&mut self, pools: &mut Pools) {
        for host in &mut self.hosts {
            pools.hosts.share(host);
        }
        pools.links.share(&mut self.links);
        pools.histories.share(&mut self.history);
    }
}

/// The parts of all states in memory.
#[derive(Debug, Default)]
pub(super) struct Pools {
    hosts: Pool<Host>,
    links: Pool<Links>,
    histories: Pool<History>,
}

impl Pools {
    /// Forgets the parts that no state has any more.
    pub(super) fn sweep(&mut self) {
        self.hosts.sweep();
        self.links.sweep();
        self.histories.sweep();
    }
}
