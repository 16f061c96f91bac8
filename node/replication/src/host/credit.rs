//! Keeps the background work of a shard from flooding a peer. A peer's *credit* is the number of slots that may wait for
//! its answers. An answer returns credit, and the next slots in that peer's queue go on. So a slow peer holds up only
//! its own slots.
//!
//! Each peer has an *account* with its open requests and its queue. Nothing counts single answers: after each step, a
//! slot names all hosts that it still waits for (`Credit::set_awaited`). So a request that is given up returns its
//! credit like one that is answered.

use std::collections::VecDeque;

use proto::peer::NodeName;
use proto::slot::Slot;
use smallvec::SmallVec;

use super::budget::Part;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Credit {
    pub(super) part: Part,
    /// Each `Awaited` has indices into this list, so an account is never removed, only reused.
    accounts: Vec<Account>,
    /// The founder of a new ring, and its credit, which is at most that of the others.
    founder: Option<(NodeName, usize)>,
}

/// The indices of the accounts of the hosts whose answers one slot waits for. The table of slots has one for each slot.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Awaited(SmallVec<[u32; 4]>);

#[derive(Clone, PartialEq, Eq, Debug)]
struct Account {
    host: NodeName,
    /// The requests that wait for the host's answers. It may exceed the limit, because a slot for which a client waits
    /// needs no credit.
    open: usize,
    /// Whether the credit has run out, and less than half of it has returned since. The queue waits for that half, so
    /// that its slots go on together and share frames.
    is_spent: bool,
    queue: Queue,
}

/// The slots that wait for one peer's credit, or for `repair_rate`. After that wait the `urgent` ones go on at once,
/// while the `paced` ones also need room in a portion of background work.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Queue {
    pub(crate) urgent: VecDeque<Slot>,
    pub(crate) paced: VecDeque<Slot>,
}

impl Credit {
    /// Lowers the credit of the founder, from which so many `claimants` claim all their slots at the same time. With
    /// full credit each, their requests would keep it from answering pings.
    pub(crate) fn share(&mut self, founder: &NodeName, claimants: usize) {
        let limit = self.part.of(CREDIT) * CLAIMANTS_WITH_FULL_CREDIT
            / claimants.max(CLAIMANTS_WITH_FULL_CREDIT);
        self.founder = Some((founder.clone(), limit.max(1)));
    }

    pub(crate) fn founder(&self) -> Option<&NodeName> {
        self.founder.as_ref().map(|(host, _)| host)
    }

    /// This host serves all its slots by now, or has lost the founder.
    pub(crate) fn forget_founder(&mut self) {
        self.founder = None;
    }

    /// The queue of the first of these hosts that has no credit left.
    pub(crate) fn queue_of_spent<'a>(
        &mut self,
        mut hosts: impl Iterator<Item = &'a NodeName>,
    ) -> Option<&mut Queue> {
        let spent = |host: &NodeName| {
            self.accounts
                .iter()
                .position(|it| it.is_spent && it.host == *host)
        };
        let place = hosts.find_map(spent)?;
        Some(&mut self.accounts[place].queue)
    }

    /// Whether a paced slot waits in the queue of a host that has credit again.
    pub(crate) fn has_returned(&self) -> bool {
        self.accounts
            .iter()
            .any(|it| !it.is_spent && !it.queue.paced.is_empty())
    }

    /// The next slot in one `part` of the queue of a host that has credit again.
    pub(crate) fn next(
        &mut self,
        part: impl Fn(&mut Queue) -> &mut VecDeque<Slot>,
    ) -> Option<Slot> {
        let mut accounts = self.accounts.iter_mut().filter(|it| !it.is_spent);
        accounts.find_map(|it| part(&mut it.queue).pop_front())
    }

    /// Notes the hosts whose answers a slot waits for after its step.
    pub(crate) fn set_awaited<'a>(
        &mut self,
        awaited: &mut Awaited,
        hosts: impl Iterator<Item = &'a NodeName>,
    ) {
        let before = std::mem::take(&mut awaited.0);
        // The new requests count first, or a request that stays open would look answered, and could return credit.
        hosts.for_each(|host| {
            let place = self.place(host);
            self.accounts[place].open += 1;
            awaited.0.push(place as u32);
        });
        for place in before {
            let account = &mut self.accounts[place as usize];
            account.open = account
                .open
                .checked_sub(1)
                .expect("the request was counted");
            account.is_spent &= account.open > account.limit(self.part, self.founder.as_ref()) / 2;
        }
        // The limit is checked last, because a request that stays open has counted twice until here.
        for place in &awaited.0 {
            let account = &mut self.accounts[*place as usize];
            account.is_spent |= account.open >= account.limit(self.part, self.founder.as_ref());
        }
    }

    pub(crate) fn awaited_hosts(&self) -> impl Iterator<Item = &NodeName> {
        self.accounts
            .iter()
            .filter(|it| it.open > 0)
            .map(|it| &it.host)
    }

    /// Finds or opens the account of a host. It may reuse an idle account, because no `Awaited` refers to one.
    fn place(&mut self, host: &NodeName) -> usize {
        if let Some(place) = self.accounts.iter().position(|it| it.host == *host) {
            return place;
        }
        if let Some(unused) = self
            .accounts
            .iter()
            .position(|it| it.open == 0 && it.queue == Queue::default())
        {
            self.accounts[unused].host = host.clone();
            return unused;
        }
        self.accounts.push(Account {
            host: host.clone(),
            open: 0,
            is_spent: false,
            queue: Queue::default(),
        });
        self.accounts.len() - 1
    }
}

impl Account {
    fn limit(&self, part: Part, founder: Option<&(NodeName, usize)>) -> usize {
        founder
            .filter(|(host, _)| *host == self.host)
            .map_or(part.of(CREDIT), |(_, limit)| *limit)
    }
}

impl Awaited {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The most slots that wait for one peer, of which a shard gets its [`Part`]. Distant peers and slow disks need so many.
pub(super) const CREDIT: usize = 128;
/// All claimants together get so many times the usual credit from the founder.
const CLAIMANTS_WITH_FULL_CREDIT: usize = 4;
