//! The entry points of earlier releases, as wrappers of the present ones. No other module imports this
//! one.

use proto::codec::AppendFrame;
use proto::message::ReplyTo;
use proto::message::copies::{Ask, Copied, Reply};
use proto::message::probe::Probes;
use proto::message::stream::{Ack, Span, Streamed};
use proto::peer::NodeName;
use proto::rank::Rank;
use proto::slot::Slot;
use proto::time::Now;
use storage::wal::names::Lsn;

use crate::copies::Copies;
use crate::message::{Request, Response};
use crate::output::Output;
use crate::replica::Replica;
use crate::rounds::Question;

impl Replica {
    /// Handles a request of another host about a slot.
    pub fn handle_ask(
        &mut self,
        from: &NodeName,
        to: ReplyTo,
        slot: Slot,
        ask: Ask,
        copies: &mut impl Copies,
        now: Now,
    ) {
        self.handle_ranked_ask(from, to, slot, (ask, None), copies, now);
    }

    /// Handles such a message with the rank of its [`Effect`].
    pub fn handle_ranked_ask(
        &mut self,
        from: &NodeName,
        to: ReplyTo,
        slot: Slot,
        (ask, rank): (Ask, Option<Rank>),
        copies: &mut impl Copies,
        now: Now,
    ) {
        let request = Request::from_wire(to.request.sequence(), ask, rank);
        self.handle_request(from, to, slot, request, copies, now);
    }

    /// Handles the answer of a host. `round` is that of the request.
    pub fn handle_reply(
        &mut self,
        from: &NodeName,
        slot: Slot,
        round: u32,
        reply: Reply,
        copies: &mut impl Copies,
        now: Now,
    ) {
        self.handle_ranked_reply(from, slot, round, (reply, None), copies, now);
    }

    /// Handles such a message with the rank of its [`Effect`].
    pub fn handle_ranked_reply(
        &mut self,
        from: &NodeName,
        slot: Slot,
        round: u32,
        (reply, rank): (Reply, Option<Rank>),
        copies: &mut impl Copies,
        now: Now,
    ) {
        let (exchange, response) = Response::from_wire(round, reply, rank);
        self.handle_response(from, slot, exchange, response, copies, now);
    }

    /// Stores records of a stream. `span` has the position of the first one.
    pub fn handle_append(
        &mut self,
        asker: (&NodeName, ReplyTo),
        span: Span,
        records: &[Streamed<'_>],
        copies: &mut impl Copies,
        now: Now,
    ) {
        self.handle_ranked_append(asker, span, (records, &[]), copies, now);
    }

    /// Stores records of a stream. `span` has the position of the first one. `ranks` has the rank
    /// that the sender expects before each record, if the ring keeps ranks.
    pub fn handle_ranked_append(
        &mut self,
        asker: (&NodeName, ReplyTo),
        span: Span,
        (records, ranks): (&[Streamed<'_>], &[Option<Rank>]),
        copies: &mut impl Copies,
        now: Now,
    ) {
        let span = Span {
            count: records.len() as u32,
            ..span
        };
        self.handle_stream(
            asker,
            span,
            |at, _| (records[at], ranks.get(at).copied().flatten(), None),
            copies,
            now,
        );
    }

    /// Whether the next write of a slot has to wait until a majority has confirmed earlier ones.
    #[must_use]
    pub fn lacks_stamps(&self, slot: Slot) -> bool {
        self.holds_up_writes(slot)
    }

    /// The next effect in a ring without ranks.
    pub fn poll_output(&mut self) -> Option<ReplicaOutput> {
        self.poll_effect().map(|it| it.output)
    }

    /// The next effect. A ring with ranks also has [`Replica::poll_probes`] and
    /// [`Replica::poll_verdict`].
    #[inline]
    pub fn poll_effect(&mut self) -> Option<Effect> {
        // An answer must not overtake the outputs that came before it.
        self.pop_output().map(Effect::of).or_else(|| {
            let (lsn, hosts) = self.pop_stored()?;
            Some(ReplicaOutput::Stored { lsn, hosts }.into())
        })
    }

    /// This core's link to a host is up, and the host takes a stream for each of so many cores.
    pub fn handle_streams(&mut self, host: &NodeName, cores: u8) {
        self.handle_link(host, cores, false);
    }

    /// Makes a request on a slot that this host serves wait for a majority. It ends with the same
    /// `ticket` in [`Replica::poll_verdict`].
    #[inline]
    pub fn confirm_read(&mut self, slot: Slot, ticket: u32, _copies: &impl Copies, now: Now) {
        self.join_round(slot, ticket, false, now);
    }

    /// The next probes, for the core of a host that has their first slot. That core passes them to
    /// [`Replica::handle_probes`]. Call this until it returns `None`.
    pub fn poll_probes(&mut self) -> Option<(&NodeName, Probes)> {
        if self.wants_round() {
            self.begin_round(|_| false);
        }
        match self.pop_question()? {
            (host, Question::Slots(probes)) => Some((host, probes)),
            (_, Question::Round(..)) => {
                unreachable!("no released call says that a peer knows rounds")
            }
        }
    }

    /// Keeps memberships from now on. `tie` is a random number of this core and process.
    pub fn begin_marks(&mut self, tie: u64, founds: bool, copies: &mut impl Copies, now: Now) {
        self.begin_memberships(tie, founds, copies, now);
    }

    /// Ends the memberships, because the ring has given way to one with old nodes.
    pub fn end_marks(&mut self, copies: &mut impl Copies, now: Now) {
        self.end_memberships(copies, now);
    }

    /// Whether this host answers for all slots that the ring names it for.
    #[must_use]
    pub const fn is_whole(&self) -> bool {
        self.serves_all_slots()
    }

    /// Whether the ring keeps memberships.
    #[must_use]
    pub const fn keeps_marks(&self) -> bool {
        self.protocol().logs_memberships()
    }

    /// Call this at the time given by [`Replica::poll_timeout`].
    pub fn handle_timeout(&mut self, copies: &mut impl Copies, now: Now) {
        for host in self.run_timers(copies, now) {
            self.handle_stalled(&host, copies, now);
        }
    }

    /// Whether a write needs a majority of its slot's group.
    #[inline]
    #[must_use]
    pub const fn needs_majority(&self) -> bool {
        self.protocol().writes_need_majority()
    }

    /// Whether the answers of a slot that this host serves have to be confirmed.
    #[inline]
    #[must_use]
    pub const fn confirms(&self) -> bool {
        self.protocol().confirms_reads()
    }

    /// Whether the next host on the ring may serve a slot of this core: this one has not begun to
    /// claim it, and follows no other.
    #[must_use]
    pub fn may_serve(&self, slot: Slot, next: &NodeName) -> bool {
        let own = self.places().own_distance(slot);
        let follows_nearer = |it: &crate::SlotState| it.follower.nearer_than(own).is_some();
        self.server(slot, Some(next)) == Some(next) && !self.share(slot).is_some_and(follows_nearer)
    }
}

/// An effect of the machine.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ReplicaOutput {
    /// Send a request to a host. Pass its answer, with the same slot and round, to
    /// [`crate::Replica::handle_reply`].
    Ask {
        /// The host.
        to: NodeName,
        /// The slot.
        slot: Slot,
        /// The number of the exchange that the request belongs to.
        round: u32,
        /// The request.
        ask: Ask,
    },
    /// Answer a request.
    Reply {
        /// The request.
        to: ReplyTo,
        /// The answer.
        reply: Reply,
    },
    /// Send writes to a core of a host, which passes them to [`crate::Replica::handle_append`]. Only a
    /// host named in [`crate::Replica::handle_streams`] gets them in this form.
    Append {
        /// The host.
        to: NodeName,
        /// Its core.
        core: u8,
        /// The writes.
        frame: AppendFrame,
    },
    /// Answer such writes. Their sender passes it to [`crate::Replica::handle_ack`].
    Ack {
        /// The request.
        to: ReplyTo,
        /// The answer.
        ack: Ack,
    },
    /// Tell a host that this one leaves the ring. That host passes it to
    /// [`crate::Replica::handle_leaving`].
    Leaving {
        /// The host.
        to: NodeName,
    },
    /// A write may be answered: this many hosts have it on their disks.
    Stored {
        /// The write.
        lsn: Lsn,
        /// The number of hosts, this one included.
        hosts: usize,
    },
    /// These records were removed, because this host was off for longer than `tombstone_age`, or because
    /// the slot has gone on without them. Save them for the operator.
    SetAside {
        /// The records.
        records: Vec<Copied>,
    },
    /// Remove records of a slot: enough other hosts have them. It comes again while any are left.
    Drop {
        /// The slot.
        slot: Slot,
    },
    /// This host stopped to serve before enough hosts had the write: its outcome is unknown.
    Unknown {
        /// The write.
        lsn: Lsn,
    },
}

/// An output with the rank that its message carries, if the ring keeps ranks.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub struct Effect {
    /// The output.
    pub output: ReplicaOutput,
    /// The receiver passes it to [`crate::Replica::handle_ranked_ask`] or
    /// [`crate::Replica::handle_ranked_reply`].
    pub rank: Option<Rank>,
}

impl From<ReplicaOutput> for Effect {
    #[inline]
    fn from(output: ReplicaOutput) -> Self {
        Self { output, rank: None }
    }
}

impl Effect {
    /// The released form of an output.
    #[doc(hidden)]
    pub fn of(output: Output) -> Self {
        let (output, rank) = match output {
            Output::Request {
                to,
                slot,
                exchange: round,
                request,
            } => {
                let (round, ask, rank) = request.into_wire(round);
                (
                    ReplicaOutput::Ask {
                        to,
                        slot,
                        round,
                        ask,
                    },
                    rank,
                )
            }
            Output::Response { to, response } => {
                let (reply, rank) = response.into_wire();
                (ReplicaOutput::Reply { to, reply }, rank)
            }
            Output::Append { to, core, frame } => (ReplicaOutput::Append { to, core, frame }, None),
            Output::Ack { to, ack } => (ReplicaOutput::Ack { to, ack }, None),
            Output::Leaving { to } => (ReplicaOutput::Leaving { to }, None),
            Output::Unknown { lsn } => (ReplicaOutput::Unknown { lsn }, None),
            Output::SetAside { records } => (ReplicaOutput::SetAside { records }, None),
            Output::Drop { slot } => (ReplicaOutput::Drop { slot }, None),
        };
        Self { output, rank }
    }
}
