//! Operators' lookups with Kademlia, which show their rounds.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::chord::{LookupResult, Router};
use proto::id::Id;
use proto::kademlia::{Converged, Goal};
use proto::message::{LookupFailure, LookupMode};
use proto::time::Now;

use crate::ids::Seeker;
use crate::request::Ticket;

/// The way of a lookup.
#[derive(Clone, PartialEq, Debug)]
pub struct Trace {
    /// The rounds. There are none if this node owns the position and the closest were not wanted.
    pub converged: Converged,
    /// The owner.
    pub result: LookupResult,
}

/// Lookups in progress, by the router's tickets.
#[derive(Default)]
pub(crate) struct Traces(BTreeMap<u64, Open>);

struct Open {
    goal: Goal,
    ticket: Ticket,
    converged: Option<Converged>,
    result: Option<LookupResult>,
}

impl Traces {
    pub(super) fn begin(
        &mut self,
        ticket: Ticket,
        target: Id,
        goal: Goal,
        router: &mut Router,
        now: Now,
    ) {
        let first = Seeker::Trace(0).ticket();
        let number = self.0.last_key_value().map_or(first, |(last, _)| last + 1);
        let mut open = Open {
            goal,
            ticket,
            converged: Some(Converged::default()),
            result: None,
        };
        if goal == Goal::Nearest || router.find_closest(number | CLOSEST, target, now) {
            let deadline = now.mono + TIMEOUT;
            router.lookup(number, target, LookupMode::Traced, None, deadline, now);
            open.converged.take_if(|_| goal != Goal::Nearest);
        } else {
            open.result = Some(Err(LookupFailure::NotMember));
        }
        self.0.insert(number, open);
    }

    pub(crate) fn handle_converged(&mut self, number: u64, converged: Converged) {
        if let Some(open) = self.0.get_mut(&(number & !CLOSEST))
            && (open.goal == Goal::Closest) == (number & CLOSEST != 0)
        {
            open.converged = Some(converged);
        }
    }

    pub(crate) fn handle_found(&mut self, number: u64, result: LookupResult) {
        self.0
            .entry(number)
            .and_modify(|it| it.result = Some(result));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn poll_ended(&mut self) -> Option<(Ticket, Trace)> {
        let (&number, _) = self
            .0
            .iter()
            .find(|(_, it)| it.converged.is_some() && it.result.is_some())?;
        let open = self.0.remove(&number)?;
        Some((
            open.ticket,
            Trace {
                converged: open.converged?,
                result: open.result?,
            },
        ))
    }
}

const TIMEOUT: Duration = Duration::from_secs(5);
/// Marks the lookup of the closest nodes, which runs beside that of the owner.
const CLOSEST: u64 = 1 << 61;
