//! Keeps a request for another node behind the requests that were mailed to the shard of its slot.
//!
//! That shard may hold such requests in its own gateway, for example until it has claimed the slot. So
//! if the ring names another node for the slot later, this shard first mails a *fence*. The other shard
//! returns the fence if it holds no request of this shard on the slot. A fence that does not return
//! is mailed again. Mail between two shards keeps its order, so the fence arrives after those requests.
//!
//! A read that waits in the owner counts as held, because it may return to the gateway.

use std::collections::BTreeMap;

use proto::slot::{Slot, SlotSet};

use super::operation::Operation;
use super::{Context, Gateway};
use crate::outbox::mail::{Fence, Mail};
use crate::owner::Owner;

pub(crate) struct Fences {
    /// The slots on which clients' requests were mailed since the last fence that has returned.
    mailed: SlotSet,
    /// The number of the fence behind all mailed requests of a slot.
    open: BTreeMap<Slot, u32>,
    count: u32,
}

impl Fences {
    pub(super) fn new() -> Self {
        Self {
            mailed: SlotSet::from_iter([]),
            open: BTreeMap::new(),
            count: 0,
        }
    }

    #[inline]
    pub(crate) fn note_mailed(&mut self, slot: Slot) {
        self.mailed.set(slot, true);
        // A fence that is already on its way is ahead of this request, so its return must not free the slot.
        if !self.open.is_empty() {
            self.open.remove(&slot);
        }
    }

    /// Whether the requests on a slot have to wait for a fence before they leave the node.
    #[inline]
    pub(super) fn is_needed(&self, slot: Slot) -> bool {
        self.mailed.contains(slot)
    }
}

impl Gateway {
    /// Whether an operation must not leave the node yet. Mails a fence if it waits for another shard.
    pub(super) fn hold_for_fence(&mut self, index: u16, cx: &mut Context<'_>) -> bool {
        // These reads wait on this shard itself, so the operation waits for them without a fence.
        if self.operations.at(index).is_behind_reads(cx.owner) {
            return true;
        }
        let slot = self.operations.at(index).slot_of_client();
        let fences = &mut self.fences;
        let Some(slot) = slot.filter(|it| fences.is_needed(*it)) else {
            return false;
        };
        fences.count = fences.count.wrapping_add(1);
        let number = *fences.open.entry(slot).or_insert(fences.count);
        let mail = Mail::Fence(self.thread, Fence { slot, number });
        cx.outbox.mail(slot.shard(self.shards), mail);
        true
    }

    /// Whether the fence of another shard may return, because this shard holds no request of that one on the slot.
    pub(crate) fn may_return_fence(&self, from: u8, fence: Fence, owner: &Owner) -> bool {
        let is_before = |it: &Operation| {
            it.terms.asker.thread() == from && it.slot_of_client() == Some(fence.slot)
        };
        // A straggler has no operation any more, but its write may still arrive after the next one.
        !self.operations.iter().any(is_before)
            && !self.stragglers.has_slot(from, fence.slot)
            && !owner.is_reading_for(from, fence.slot)
    }

    pub(crate) fn handle_fence(&mut self, Fence { slot, number }: Fence) {
        let fences = &mut self.fences;
        if fences.open.get(&slot) == Some(&number) {
            fences.open.remove(&slot);
            fences.mailed.set(slot, false);
            self.wake(|it| it.slot_of_client() == Some(slot));
        }
    }
}
