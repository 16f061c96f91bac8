//! Lists or counts the keys of the ring, one step of a scan at a time.
//!
//! A step covers a range of ranks. It asks the owner of the first slot that no page has covered yet.
//! The page covers all slots of that owner's shard, and may shorten the range. A slot that no host
//! serves is never skipped: the step waits for it, and then fails.
//!
//! After any call that takes `&mut self`, call `poll_output` until it returns `None`.

mod cursor;
pub(crate) mod pager;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use proto::chord::LookupResult;
use proto::id::Id;
use proto::key::Key;
use proto::message::scan::{Listed, Page, Rank, Scan, ScanFilter};
use proto::message::{LookupMode, RequestId, RequestIds};
use proto::peer::NodeName;
use proto::slot::{Slot, SlotSet};
use proto::time::Now;
use thiserror::Error;

use crate::request::Ticket;

/// A client's request for one step of a scan.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ScanRequest {
    /// 0, or the cursor of the step before.
    pub cursor: u64,
    /// The pattern that names have to match.
    pub pattern: Vec<u8>,
    /// About how many names are wanted. With 0, all keys are counted in one step.
    pub count: u32,
    /// The slots that count, if not all do.
    pub slots: Option<SlotSet>,
    /// The database.
    pub database: u8,
    /// Only values of this type are listed.
    pub kind: Option<proto::label::Kind>,
    /// Slots below this number are left out.
    pub first_slot: u16,
}

impl ScanRequest {
    pub(crate) fn filter(&self) -> ScanFilter {
        ScanFilter::decode(self.database, self.kind)
    }
}

/// The result of a step.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Listing {
    /// The cursor of the next step; 0 after the last one.
    pub cursor: u64,
    /// The names that match.
    pub names: Vec<Vec<u8>>,
    /// The keys that have only a hash of their name.
    pub unnamed: Vec<Key>,
    /// The number of keys, if they were only counted.
    pub keys: u64,
}

/// Why a step has no result.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ScanError {
    /// The client has changed the cursor, or the node's slots have changed.
    #[error("invalid cursor: no scan of these slots has returned it; start again at 0")]
    Cursor,
    /// The same step may succeed later.
    #[error("no host serves slot {} now, so its keys are not known; it may be in doubt", .0.number())]
    Unserved(Slot),
    /// The same step may succeed later.
    #[error("this node is not a member of the ring now")]
    NotMember,
}

/// The steps in progress, each under the id of its present attempt.
pub(crate) struct Scans {
    ids: RequestIds,
    steps: BTreeMap<RequestId, Step>,
    outputs: VecDeque<ScanOutput>,
}

#[derive(Debug)]
pub(crate) enum ScanOutput {
    /// Look up the owner of a position until the deadline, for [`Scans::handle_found`].
    Lookup(RequestId, Id, LookupMode, Duration),
    /// Ask a node, which may be this one, for [`Scans::handle_page`].
    Ask(RequestId, NodeName, Scan),
    Done(Ticket, Result<Listing, ScanError>),
}

struct Step {
    ticket: Ticket,
    /// The range that is left.
    scan: Scan,
    /// The slots that no page has covered.
    missing: SlotSet,
    scope: u64,
    names: Vec<(Rank, Listed)>,
    keys: u64,
    /// The node whose page is awaited.
    asked: Option<NodeName>,
    /// The members that were asked about the first slot, in the order of the ring.
    tried: Vec<Id>,
    /// The mode of all lookups of this attempt. Arcs that were cached before a host joined lead past all its members.
    mode: LookupMode,
    retry_at: Duration,
    /// The step fails if it gets no page for so long after `progress_at`.
    timeout: Duration,
    progress_at: Duration,
}

impl Scans {
    pub(crate) const fn new(ids: RequestIds) -> Self {
        Self {
            ids,
            steps: BTreeMap::new(),
            outputs: VecDeque::new(),
        }
    }

    pub(crate) fn handle_request(
        &mut self,
        ticket: Ticket,
        request: ScanRequest,
        slots: SlotSet,
        timeout: Duration,
        now: Now,
    ) {
        let scope = slots.fingerprint();
        let Some(from) = cursor::decode(request.cursor, scope) else {
            return self
                .outputs
                .push_back(ScanOutput::Done(ticket, Err(ScanError::Cursor)));
        };
        let step = Step {
            ticket,
            scan: Scan {
                from: from.max(Rank::first(proto::slot::Slot::new(request.first_slot))),
                database: request.database,
                kind: request.kind,
                until: Rank::END,
                count: request.count,
                pattern: request.pattern,
            },
            missing: slots,
            scope,
            names: Vec::new(),
            keys: 0,
            asked: None,
            tried: Vec::new(),
            mode: LookupMode::Cached,
            retry_at: now.mono,
            timeout,
            progress_at: now.mono,
        };
        self.advance(step, LookupMode::Cached, now);
    }

    pub(crate) fn handle_found(&mut self, id: RequestId, result: LookupResult, now: Now) {
        let Some(step) = self.steps.get_mut(&id) else {
            return;
        };
        let Ok(found) = result else {
            return step.pause(now);
        };
        let owner = found.owner.name();
        step.asked = Some(owner.clone());
        step.tried.push(found.owner.id());
        self.outputs
            .push_back(ScanOutput::Ask(id, owner.clone(), step.scan.clone()));
    }

    pub(crate) fn handle_page(&mut self, id: RequestId, from: &NodeName, page: Page, now: Now) {
        let step = self.steps.get_mut(&id);
        let Some(step) = step.filter(|step| step.asked.as_ref() == Some(from)) else {
            return;
        };
        let first = page.slots.first().map(|(slot, _)| *slot);
        if first != Some(step.scan.from.slot()) || page.until < step.scan.from {
            // While the owner catches up or has no room, one of the next members serves.
            let Some(last) = step.tried.last().filter(|_| step.tried.len() < MEMBERS_MAX) else {
                return step.pause(now);
            };
            let next = last.just_after();
            step.asked = None;
            return self
                .outputs
                .push_back(ScanOutput::Lookup(id, next, step.mode, step.retry_at));
        }
        if page.until == step.scan.from {
            (step.asked, step.progress_at, step.retry_at) = (None, now.mono, now.mono + SORT_PAUSE);
            return;
        }
        step.add(page, now);
        if let Some(step) = self.steps.remove(&id) {
            self.advance(step, LookupMode::Cached, now);
        }
    }

    pub(crate) fn handle_unreachable(&mut self, host: &NodeName, now: Now) {
        let steps = self.steps.values_mut();
        steps
            .filter(|step| step.asked.as_ref() == Some(host))
            .for_each(|step| step.pause(now));
    }

    pub(crate) fn fail(&mut self, id: RequestId, error: ScanError) {
        let step = self.steps.remove(&id);
        self.outputs
            .extend(step.map(|step| ScanOutput::Done(step.ticket, Err(error))));
    }

    pub(crate) fn handle_timeout(&mut self, now: Now) {
        while let Some((&id, step)) = self
            .steps
            .iter()
            .find(|(_, step)| step.retry_at <= now.mono)
        {
            if step.progress_at + step.timeout <= now.mono {
                self.fail(id, ScanError::Unserved(step.scan.from.slot()));
            } else if let Some(step) = self.steps.remove(&id) {
                let is_sorting = step.retry_at == step.progress_at + SORT_PAUSE;
                let mode = if is_sorting {
                    LookupMode::Cached
                } else {
                    LookupMode::Recursive
                };
                self.advance(step, mode, now);
            }
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<Duration> {
        if self.steps.is_empty() {
            return None;
        }
        self.steps.values().map(|step| step.retry_at).min()
    }

    pub(crate) fn has_output(&self) -> bool {
        !self.outputs.is_empty()
    }

    pub(crate) fn poll_output(&mut self) -> Option<ScanOutput> {
        self.outputs.pop_front()
    }

    /// Goes on with the first missing slot, or ends the step.
    fn advance(&mut self, mut step: Step, mode: LookupMode, now: Now) {
        let next = step.missing.first_from(step.scan.from.slot());
        let Some(slot) = next.filter(|slot| Rank::first(*slot) < step.scan.until) else {
            return self
                .outputs
                .push_back(ScanOutput::Done(step.ticket, Ok(step.into_listing())));
        };
        step.scan.from = step.scan.from.max(Rank::first(slot));
        step.tried.clear();
        step.mode = mode;
        step.asked = None;
        step.retry_at = (now.mono + step.timeout / 2).min(step.progress_at + step.timeout);
        let id = self.ids.issue();
        let id = RequestId::of(id.shard(), id.tag(), slot.number(), id.sequence());
        self.outputs
            .push_back(ScanOutput::Lookup(id, slot.position(), mode, step.retry_at));
        self.steps.insert(id, step);
    }
}

impl Step {
    fn add(&mut self, page: Page, now: Now) {
        // A slot that has just moved may be in the pages of two hosts.
        let names = page.names.into_iter();
        self.names
            .extend(names.filter(|(rank, _)| self.missing.contains(rank.slot())));
        for (slot, tally) in page.slots {
            if self.missing.contains(slot) {
                self.missing.set(slot, false);
                self.keys += u64::from(tally.values);
            }
        }
        self.scan.until = self.scan.until.min(page.until);
        self.names.retain(|(rank, _)| *rank < self.scan.until);
        self.progress_at = now.mono;
    }

    fn pause(&mut self, now: Now) {
        self.asked = None;
        self.retry_at = self.retry_at.min(now.mono + RETRY_PAUSE);
    }

    fn into_listing(self) -> Listing {
        let (mut names, mut unnamed) = (Vec::new(), Vec::new());
        for (_, listed) in self.names {
            match listed {
                Listed::Name(name) => names.push(name),
                Listed::Unnamed(key) => unnamed.push(key),
            }
        }
        Listing {
            cursor: cursor::encode(self.scan.until, self.scope),
            unnamed,
            names,
            keys: if self.scan.count == 0 { self.keys } else { 0 },
        }
    }
}

/// Other requests have their turn between the steps in which a large slot is sorted.
const SORT_PAUSE: Duration = Duration::from_micros(200);
const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// The most members that one attempt asks about a slot.
const MEMBERS_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use proto::chord::LookupFound;
    use proto::message::Route;
    use proto::message::scan::Tally;
    use proto::peer::Peer;

    use super::*;
    use crate::testnet::{name, params};

    /// Regression: the scans of a host on probation failed, because only the first lookup of a retry avoided the cache.
    #[test]
    fn a_scan_finds_a_deputy_that_the_cached_arcs_lack() {
        let ([owner, founder, deputy], slot) = ([0, 1, 2].map(name), Slot::new(7));
        let (mut scans, mut now) = (Scans::new(RequestIds::new(0, 0, 0)), Now::default());
        let (slots, timeout) = (SlotSet::from_iter([slot]), Duration::from_secs(5));
        scans.handle_request(Ticket(1), ScanRequest::default(), slots, timeout, now);
        let result = loop {
            match scans.poll_output() {
                Some(ScanOutput::Lookup(id, target, mode, _)) => {
                    let host = match mode {
                        _ if target == slot.position() => &owner,
                        LookupMode::Cached => &founder,
                        _ => &deputy,
                    };
                    let found = LookupFound {
                        owner: Peer::derive(&params(), host, 0).unwrap(),
                        predecessor: None,
                        route: Route::default(),
                        path: Vec::new(),
                    };
                    scans.handle_found(id, Ok(found), now);
                }
                Some(ScanOutput::Ask(id, host, scan)) => {
                    let mut page = Page::default();
                    if host == deputy {
                        page.until = scan.until;
                        page.slots.push((
                            slot,
                            Tally {
                                values: 3,
                                ..Tally::default()
                            },
                        ));
                    }
                    scans.handle_page(id, &host, page, now);
                }
                Some(ScanOutput::Done(_, result)) => break result,
                None => {
                    now.mono = scans.poll_timeout().unwrap();
                    scans.handle_timeout(now);
                }
            }
        };
        assert_eq!(result.map(|it| it.keys), Ok(3));
    }
}
