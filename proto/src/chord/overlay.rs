//! The two ways in which a lookup gets near its target: Chord's fingers, or Kademlia's buckets.
//! From there both follow the successor lists, so only the owner itself confirms a position.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::view::{RoutingView, Step, StepRule};
use super::{RouterConfig, RouterOutput};
use crate::id::Id;
use crate::kademlia::{Converged, Goal, Kademlia, KademliaOutput};
use crate::message::RequestId;
use crate::peer::Peer;

/// Chord has no buckets: its fingers are part of the view.
#[derive(Clone, Debug, Default)]
pub(super) struct Overlay(Option<Box<Buckets>>);

#[derive(Clone, Debug)]
struct Buckets {
    machine: Kademlia,
    waiting: BTreeMap<RequestId, Waiter>,
    /// Results for operators, by their tickets.
    reports: VecDeque<(u64, Converged)>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Waiter {
    /// The search for an owner.
    Search(RequestId),
    /// The ticket of a caller that wants the k closest nodes.
    Ticket(u64),
}

impl Overlay {
    pub(super) fn of(machine: Kademlia) -> Self {
        Self(Some(Box::new(Buckets {
            machine,
            waiting: BTreeMap::new(),
            reports: VecDeque::new(),
        })))
    }

    pub(super) fn kademlia(&self) -> Option<&Kademlia> {
        self.0.as_ref().map(|it| &it.machine)
    }

    pub(super) fn kademlia_mut(&mut self) -> Option<&mut Kademlia> {
        self.0.as_mut().map(|it| &mut it.machine)
    }

    /// Follows a new view, and returns the most hops of a lookup.
    pub(super) fn set_view(&mut self, view: &RoutingView, config: &RouterConfig) -> u16 {
        let listed = usize::from(config.params.successors);
        let Some(machine) = self.kademlia_mut() else {
            return view.hop_limit(listed);
        };
        let hosts = BTreeSet::from_iter(
            view.hops
                .iter()
                .map(Peer::name)
                .filter(|_| view.is_serving()),
        );
        machine.set_seeds(
            hosts
                .into_iter()
                .filter_map(|host| Peer::derive(&config.params, host, 0))
                .collect(),
        );
        // Only the lists lead over the virtual nodes between two contacts.
        let walk = u16::try_from(16 * view.own.len() / listed).unwrap_or(u16::MAX);
        (2 * view.hop_limit(listed))
            .saturating_add(walk)
            .min(HOPS_MAX)
    }

    /// Begins to converge by XOR, and returns the number of that lookup; `None` with Chord.
    pub(super) fn converge(
        &mut self,
        waiter: Waiter,
        target: Id,
        now: Duration,
    ) -> Option<RequestId> {
        let it = self.0.as_mut()?;
        let goal = match waiter {
            Waiter::Search(_) => Goal::Nearest,
            Waiter::Ticket(_) => Goal::Closest,
        };
        let number = it.machine.find(target, goal, now);
        it.waiting.insert(number, waiter);
        Some(number)
    }

    pub(super) fn cancel(&mut self, number: Option<RequestId>) {
        if let Some((it, number)) = self.0.as_mut().zip(number) {
            it.waiting.remove(&number);
            it.machine.cancel(number);
        }
    }

    /// Passes requests to `outputs`, up to the next search that has converged.
    pub(super) fn poll(
        &mut self,
        outputs: &mut VecDeque<RouterOutput>,
    ) -> Option<(RequestId, Converged)> {
        let it = self.0.as_mut()?;
        loop {
            match it.machine.poll_output()? {
                KademliaOutput::Ask(to, request, message) => outputs.push_back(RouterOutput::Ask {
                    to,
                    request,
                    message,
                }),
                KademliaOutput::Done(number, converged) => match it.waiting.remove(&number) {
                    Some(Waiter::Search(search)) => return Some((search, converged)),
                    Some(Waiter::Ticket(ticket)) => it.reports.push_back((ticket, converged)),
                    None => {}
                },
            }
        }
    }

    pub(super) fn reports(&mut self) -> Option<&mut VecDeque<(u64, Converged)>> {
        self.0.as_mut().map(|it| &mut it.reports)
    }

    /// The next hop of a lookup that this node forwards. Without fingers, one that is far from its
    /// target, such as that of a joiner, skips ahead to a contact. Near the target only the lists
    /// count: contacts may be in another ring, and two rings would then not find each other.
    pub(super) fn next_step<'a>(
        &'a self,
        view: &'a RoutingView,
        target: &Id,
        rule: StepRule,
        usable: impl Fn(&Peer) -> bool,
    ) -> Step<'a> {
        let step = view.next_step(target, rule, &usable);
        let (Some(machine), Step::Hop(hop)) = (self.kademlia(), step) else {
            return step;
        };
        if !view.is_far(target, rule.len_max)
            || view.closest_preceding(target, &usable) != Some(hop)
        {
            return step;
        }
        let contacts = machine
            .table()
            .fresh()
            .filter(|it| it.id() != *target && usable(it));
        contacts
            .chain([hop])
            .min_by_key(|it| it.id().distance_to(target))
            .map_or(step, Step::Hop)
    }
}

/// The node among the `closest` that gets the last step; `None` if the view knows a better one.
pub(super) fn last_step<'a>(
    view: &RoutingView,
    target: &Id,
    closest: impl Iterator<Item = &'a Peer> + Clone,
) -> Option<&'a Peer> {
    let known = || view.hops.iter().chain(view.own.iter().map(|it| &it.me));
    let after = |peer: &&Peer| target.distance_to(&peer.id());
    let before = |peer: &&Peer| peer.id().distance_to(target);
    // With one virtual node on each host, the next node is the owner. Otherwise the lists lead there
    // from the node before.
    let next = closest.clone().min_by_key(after).filter(|next| {
        view.own.len() == 1
            && after(next) < before(next)
            && known().all(|it| after(&it) >= after(next))
    });
    next.or_else(|| {
        closest
            .min_by_key(before)
            .filter(|last| known().all(|it| before(&it) > before(last)))
    })
}

/// A traced path has to fit into a message.
const HOPS_MAX: u16 = 180;
