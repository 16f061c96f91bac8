//! The one question that a shard asks about each request: which way does it take from here?

use proto::message::{Action, Edit, FailureCode, ReplyTo, Request};
use proto::peer::{NodeName, Peer};
use proto::slot::Slot;
use proto::time::Now;
use storage::store::Probe;

use super::room::SHORT_ANSWER_BYTES;
use super::{Owner, Serving};
use crate::request::Asker;

/// The place from which a request comes to a shard.
#[derive(Clone, Copy)]
pub(crate) enum Source<'a> {
    /// A client of this shard, or a node that cannot reach the owner.
    Client,
    /// The gateway of another node.
    Peer(&'a NodeName),
    /// Another shard of this node, or a read batch of this shard's clients.
    Mail,
    /// The gateway of this shard, where it has waited.
    Retry,
}

pub(crate) enum Way {
    /// This shard carries it out now.
    Serve(Probe),
    /// This other shard of the node has its slot.
    Mail(u8),
    /// The gateway sends it to the owner, behind the earlier requests of its connection.
    Forward,
    /// The gateway keeps it until this node can serve it. It first asks this host, if there is one.
    Hold(Option<NodeName>),
    /// It goes back to its sender. The gateway of another node tries again by itself.
    Refuse(Refusal),
}

#[derive(Clone, Copy)]
pub(crate) enum Refusal {
    NotOwner(ReplyTo),
    /// Its gateway has given it up.
    Late(ReplyTo),
    Failed(FailureCode),
}

impl Owner {
    /// The way of a request. `probe` is that of its key, if known. `is_behind` tells whether the gateway
    /// holds an earlier request of its connection and slot.
    #[inline(always)]
    pub(crate) fn way(
        &mut self,
        (source, asker): (Source<'_>, &Asker),
        request: &mut Request<&[u8]>,
        probe: Option<Probe>,
        mut is_behind: impl FnMut(&Request<&[u8]>) -> bool,
        now: Now,
    ) -> Way {
        match (source, *asker) {
            (_, Asker::Gateway(reply)) if is_late(request, now) => {
                return Way::Refuse(match source {
                    Source::Client | Source::Peer(_) => Refusal::Late(reply),
                    // It has arrived in time, and has waited on this node.
                    Source::Mail | Source::Retry => Refusal::Failed(FailureCode::Overloaded),
                });
            }
            (Source::Client, _) if self.serving(request) != Serving::Here || is_behind(request) => {
                return Way::Forward;
            }
            // A key with a probe is known to be this shard's.
            (Source::Peer(from), Asker::Gateway(reply)) if probe.is_none() => {
                match self.serving(request) {
                    Serving::NotYet => return Way::Refuse(Refusal::Failed(FailureCode::NotMember)),
                    Serving::Elsewhere if !self.may_forward(from, request.slot()) => {
                        return Way::Refuse(Refusal::NotOwner(reply));
                    }
                    Serving::Here | Serving::Elsewhere => {}
                }
            }
            (Source::Mail, _)
                if is_behind(request) && self.shard_of(request) == self.config.shard =>
            {
                return self.way_around(asker, request, now);
            }
            (Source::Retry, _) if self.serving(request) != Serving::Here => {
                return Way::Hold(self.former_host(request.slot(), now));
            }
            _ => {}
        }
        let shard = self.shard_of(request);
        if shard != self.config.shard {
            return Way::Mail(shard);
        }
        let probe = probe.unwrap_or_else(|| self.shard.prepare(&request.key));
        let may_wait = asker.is_client() || matches!(source, Source::Retry);
        if !self.takes(request) || may_wait && !self.is_ready(request, probe, now) {
            self.way_around(asker, request, now)
        } else if !asker.is_client() && !self.can_run(request, probe, now) {
            Way::Refuse(Refusal::Failed(FailureCode::Overloaded))
        } else if matches!(asker, Asker::Client(_))
            && request.is_write()
            && self.waits_for_reads(asker, &request.key)
        {
            // The servers of the other protocols hold such a write back themselves.
            Way::Hold(None)
        } else {
            Way::Serve(probe)
        }
    }

    /// The way of a request that this shard cannot serve now, mostly because another host does.
    #[cold]
    pub(crate) fn way_around(&self, asker: &Asker, request: &mut Request<&[u8]>, now: Now) -> Way {
        match self.former_host(request.slot(), now) {
            None if !asker.is_client() && self.serving(request) != Serving::Here => {
                Way::Refuse(Refusal::Failed(FailureCode::NotMember))
            }
            former_host => Way::Hold(former_host),
        }
    }

    /// Whether the owner can carry out a request now. Otherwise it probably can in a moment, so the
    /// gateway keeps the request and the client sees no error.
    #[inline(always)]
    fn is_ready(&mut self, request: &Request<&[u8]>, probe: Probe, now: Now) -> bool {
        let waits_for_log = request.is_write() && self.shard().is_backed_up(request.held_bytes());
        // The front of another shard cannot see that the owner is full. A confirmed read waits there too.
        let waits_for_room = match request.is_write() {
            true => {
                request.held_bytes() > SHORT_ANSWER_BYTES && !self.has_room(request.held_bytes())
            }
            false => self.replica().protocol().reserves_room_for_reads() && !self.has_room(0),
        };
        !waits_for_log && !waits_for_room && self.can_run(request, probe, now)
    }

    /// Whether a host may forward its requests for a slot here: the ring names it, and it has yet
    /// to claim.
    pub(crate) fn may_forward(&self, host: &NodeName, slot: Slot) -> bool {
        let named = self.view.closest_following(&slot.position(), |_| true);
        named.is_some_and(|named| named.name() == host) || self.forwarders.contains(host)
    }

    /// The host that gets the requests of a slot which this one does not serve: the next one on a
    /// detour, or before a claim the deputy, the followed host or the next one on the ring.
    pub(crate) fn former_host(&self, slot: Slot, now: Now) -> Option<NodeName> {
        if let Some(host) = self.replica.detour(slot, now.mono) {
            return Some(host.clone());
        }
        let own = self.view.owner_of(&slot.position())?;
        if let Some(deputy) = self.replica.deputy(slot) {
            return Some(deputy.clone());
        }
        // After a partition, the successor list may still lack the member that took over.
        let members = own.successors.iter().chain(self.replica.returning(slot));
        let others = members.filter(|it| it.name() != own.me.name());
        let next = others
            .min_by_key(|it| own.me.id().distance_to(&it.id()))
            .map(Peer::name);
        self.replica.server(slot, next).cloned()
    }

    /// Whether this shard has the newest record of the key in memory. If not, the disk has it at
    /// this moment, and a change has to be tried again.
    #[inline(always)]
    pub(crate) fn can_run(&mut self, request: &Request<&[u8]>, probe: Probe, now: Now) -> bool {
        let key = &request.key;
        if self.replica.protocol().bounds_stamps()
            && request.is_write()
            && self
                .replica
                .holds_up_writes(request.slot.unwrap_or_else(|| key.slot()))
        {
            return false;
        }
        let may_delete = !matches!(request.action, Action::Put { .. });
        if request.is_write() && self.shard.holds_up(may_delete) {
            return false;
        }
        if self.waits_for_backlog(request, now) {
            return false;
        }
        if (self.evictor.is_on() || request.is_call()) && self.is_busy(request, probe, now) {
            return false;
        }
        if !matches!(request.action, Action::Change(_))
            || self.shard.pending().last_write(probe, key).is_none()
        {
            return true;
        }
        self.watch(probe, now);
        self.shard.pending().read_newest(probe, key, now).is_some()
    }

    /// Whether a request has to wait for evictions, or because programs have had their share of time.
    #[inline(never)]
    fn is_busy(&mut self, request: &Request<&[u8]>, probe: Probe, now: Now) -> bool {
        let edit = match request.action {
            Action::Get | Action::Delete { .. } => return false,
            Action::Put { .. } => Edit::Put,
            Action::Change(change) => change.edit,
        };
        if matches!(edit, Edit::Run | Edit::Query) && !self.programs.may_run(now.mono) {
            return true;
        }
        let kept = || {
            self.shard
                .read(probe, &request.key, now)
                .filter(|_| edit != Edit::Put)
                .map_or(0, |it| it.value.len())
        };
        self.evictor.is_on()
            && !matches!(edit, Edit::Delete | Edit::Query | Edit::Broker)
            && self
                .evictor
                .must_wait(request.held_bytes() + kept(), self.shard.store(), now.mono)
    }
}

/// Whether the gateway of another node has given up this write by now. It may have repeated it.
fn is_late(request: &Request<&[u8]>, now: Now) -> bool {
    let id = request.write_id();
    id.and_then(|id| id.left_ms(now.wall_ms)) == Some(0)
}
