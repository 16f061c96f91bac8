//! Decides which way a request takes through a node: straight to a shard, through the gateway, or
//! back to its sender. The core carries out the result.

use proto::key::DATABASES;
use proto::label::Kind;
use proto::message::{Action, Answer, Edit, Failed, FailureCode, Message, Request};
use proto::payload::Payload;
use proto::peer::NodeName;
use proto::time::Now;
use redis_commands::outcome::invalid;
use redis_commands::table::NEEDS_FORMAT_5;
use storage::store::Probe;

use super::owner::room::SHORT_ANSWER_BYTES;
use super::owner::{Owner, Serving};
use super::request::{Asker, failure};
use crate::cluster::formats::{Capabilities, Support};

/// The way of a request that the core with its slot cannot serve now.
pub(super) enum Detour {
    /// The gateway of this core tries again. It first asks this host, if there is one.
    Retry(Option<NodeName>),
    /// The request is refused. The gateway of the other node tries again by itself.
    Refuse(FailureCode),
}

impl Owner {
    /// The way of a request that has reached the core with its slot; `None` if the owner serves it.
    #[inline(always)]
    pub(super) fn detour(
        &mut self,
        asker: &Asker,
        request: &mut Request<&[u8]>,
        probe: Probe,
        now: Now,
    ) -> Option<Detour> {
        if !self.takes(request) {
            return Some(self.detour_unserved(*asker, request, now));
        }
        if asker.is_client() {
            return (!self.is_ready(request, probe, now))
                .then(|| self.detour_unserved(*asker, request, now));
        }
        let is_refused = is_late(request, now) || !self.can_run(request, probe, now);
        is_refused.then_some(Detour::Refuse(FailureCode::Overloaded))
    }

    /// Whether the owner can carry out a request now. Otherwise it probably can in a moment, so the
    /// gateway keeps the request and the client sees no error.
    #[inline(always)]
    fn is_ready(&mut self, request: &Request<&[u8]>, probe: Probe, now: Now) -> bool {
        let waits_for_log = request.is_write() && self.shard().is_backed_up(request.held_bytes());
        // The front of another core cannot see that the owner is full. A confirmed read waits there too.
        let waits_for_room = match request.is_write() {
            true => {
                request.held_bytes() > SHORT_ANSWER_BYTES && !self.has_room(request.held_bytes())
            }
            false => self.replica().protocol().reserves_room_for_reads() && !self.has_room(0),
        };
        !waits_for_log && !waits_for_room && self.can_run(request, probe, now)
    }

    /// The way of a request that this core cannot serve now, mostly because another host does.
    #[cold]
    pub(super) fn detour_unserved(
        &self,
        asker: Asker,
        request: &mut Request<&[u8]>,
        now: Now,
    ) -> Detour {
        match self.former_host(request.slot(), now) {
            None if !asker.is_client() && self.serving(request) != Serving::Here => {
                Detour::Refuse(FailureCode::NotMember)
            }
            former_host => Detour::Retry(former_host),
        }
    }

    /// Checks whether the gateway may hand a request to a shard of this node. The error names the host
    /// that probably still serves its slot.
    pub(super) fn check_hand_over(
        &mut self,
        core: u8,
        request: &mut Request<Vec<u8>>,
        now: Now,
    ) -> Result<(), Option<NodeName>> {
        // Another core checks by itself whether it is ready.
        let is_mailed = self.core_of(request) != core;
        if self.can_serve(request)
            && (is_mailed
                || self.is_ready(&request.borrowed(), self.shard().prepare(&request.key), now))
        {
            return Ok(());
        }
        self.hasten(request.slot(), now);
        Err(self.former_host(request.slot(), now))
    }

    /// The refusal of a request from the gateway of host `from`; `None` if this node takes it. It does
    /// so if it owns the key, or if the new owner has not taken over the key yet and passes it on.
    #[inline]
    pub(super) fn refusal_for_peer(
        &self,
        from: &NodeName,
        request: &mut Request<&[u8]>,
    ) -> Option<Message<'static>> {
        match self.serving(request) {
            Serving::NotYet => {
                let failed = failure(FailureCode::NotMember);
                Some(Message::Answer(Answer::Failed(failed)))
            }
            Serving::Elsewhere if !self.may_forward(from, request.slot()) => {
                Some(Message::NotOwner)
            }
            Serving::Here | Serving::Elsewhere => None,
        }
    }
}

impl Capabilities {
    /// Refuses the requests that need a format which the ring does not write.
    #[inline(always)]
    pub(crate) fn admit(self, request: &Request<&[u8]>) -> Result<(), Failed> {
        let needs_names = || {
            request.is_call()
                || request.key.database() != 0
                || matches!(request.action, Action::Change(it) if it.edit == Edit::PutHash)
        };
        match self.names {
            Support::Unknown if needs_names() => return Err(failure(FailureCode::NotMember)),
            Support::Off if needs_names() => {
                return Err(invalid(
                    "this needs format 3: run `chordite upgrade`".into(),
                ));
            }
            _ => {}
        }
        let is_mark = request.key.flushed_database().is_some();
        let needs_deltas = is_mark
            || request.key.database() >= DATABASES
            || matches!(request.action, Action::Change(it) if it.edit == Edit::PutHash && Payload::of(Kind::Hash, it.operand).needs_format_5());
        if !needs_deltas {
            return Ok(());
        }
        match (self.deltas, request.action) {
            (Support::Unknown, _) => Err(failure(FailureCode::NotMember)),
            (Support::Off, _) => Err(invalid(NEEDS_FORMAT_5.into())),
            // A flush mark can only be deleted.
            (_, Action::Put { .. } | Action::Change(_)) if is_mark && !request.is_call() => {
                Err(invalid("this key is reserved for FLUSHDB".into()))
            }
            _ => Ok(()),
        }
    }
}

/// Whether the gateway of another node has given up this write by now. It may have repeated it.
pub(super) fn is_late(request: &Request<&[u8]>, now: Now) -> bool {
    let id = request.write_id();
    id.and_then(|id| id.left_ms(now.wall_ms)) == Some(0)
}
