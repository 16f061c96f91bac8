//! The tunnels of other hosts: those that this shard carries as their witness, and those that end here.
//!
//! A tunnel is like a link. It keeps the order of its frames, and its origin hears when it ends.

use std::collections::BTreeMap;

use proto::message::ReplyTo;
use proto::peer::NodeName;

#[derive(Debug, Default)]
pub(crate) struct Tunnels {
    carried: BTreeMap<u32, Carried>,
    ends: BTreeMap<u32, ReplyTo>,
    opened: u32,
}

#[derive(Debug)]
struct Carried {
    origin: NodeName,
    /// The way back to the origin.
    reply: ReplyTo,
    target: NodeName,
}

impl Tunnels {
    /// Begins to carry a tunnel. Returns the way to the origin of another one that ends to make room.
    pub(crate) fn open(
        &mut self,
        origin: &NodeName,
        reply: ReplyTo,
        target: NodeName,
    ) -> Option<ReplyTo> {
        let shard = reply.request.shard();
        self.carried.retain(|_, it| {
            (&it.origin, it.reply.request.shard(), &it.target) != (origin, shard, &target)
        });
        self.opened = self.opened.wrapping_add(1);
        let carried = Carried {
            origin: origin.clone(),
            reply,
            target,
        };
        self.carried.insert(self.opened, carried);
        let oldest = (self.carried.len() > TUNNELS_MAX).then(|| self.carried.pop_first())??;
        Some(oldest.1.reply)
    }

    /// The number and the target of the tunnel whose requests come with this address.
    pub(crate) fn onward(&self, reply: ReplyTo) -> Option<(u32, &NodeName)> {
        let (number, carried) = self.carried.iter().find(|(_, it)| it.reply == reply)?;
        Some((*number, &carried.target))
    }

    /// The way back for the answers of a target.
    pub(crate) fn back(&self, number: u32, target: &NodeName) -> Option<ReplyTo> {
        let carried = self.carried.get(&number)?;
        (carried.target == *target).then_some(carried.reply)
    }

    /// Ends the tunnels to a target. Returns the ways to their origins.
    pub(crate) fn close(&mut self, target: &NodeName) -> Vec<ReplyTo> {
        let closed = self.carried.values().filter(|it| it.target == *target);
        let origins = closed.map(|it| it.reply).collect();
        self.carried.retain(|_, it| it.target != *target);
        origins
    }

    /// The number of a tunnel that ends here, and whether the tunnel is new.
    pub(crate) fn accept(&mut self, reply: ReplyTo) -> (u32, bool) {
        if let Some((number, _)) = self.ends.iter().find(|(_, it)| **it == reply) {
            return (*number, false);
        }
        if self.ends.len() >= TUNNELS_MAX {
            self.ends.pop_first();
        }
        self.opened = self.opened.wrapping_add(1);
        self.ends.insert(self.opened, reply);
        (self.opened, true)
    }

    /// The way to the witness for the answers in such a tunnel.
    pub(crate) fn end_of(&self, number: u32) -> Option<ReplyTo> {
        self.ends.get(&number).copied()
    }
}

/// The most tunnels that a shard carries, and the most that end at it.
const TUNNELS_MAX: usize = 1_024;
