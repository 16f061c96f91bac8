//! Which target serves which slots, so that each request can go straight to the host that serves
//! its key, as clients of Redis Cluster send theirs.

use proto::key::Key;
use proto::slot::{SLOTS, Slot};

/// For each slot the number of the target that serves it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Homes {
    pub(crate) targets: Vec<usize>,
    is_native: bool,
    /// Whether several hosts claim the same slot.
    pub(crate) is_shared: bool,
}

impl Homes {
    pub(crate) fn of(&self, key: &Key) -> usize {
        self.place_of(key, 1).0
    }

    /// The target of a key, and its shard among so many.
    pub(crate) fn place_of(&self, key: &Key, shards: u8) -> (usize, u8) {
        let slot = if self.is_native {
            key.slot()
        } else {
            // For Redis, the bytes of the key are a name.
            Slot::of_name(key.as_bytes())
        };
        (self.targets[usize::from(slot.number())], slot.shard(shards))
    }

    pub(crate) fn has_slots(&self, target: usize) -> bool {
        self.targets.contains(&target)
    }

    /// Shares the slots of hosts that serve the same ones, such as those of separate rings.
    pub(crate) fn new(served: &[Served], is_native: bool) -> Option<Self> {
        let mut hosts = vec![Vec::new(); usize::from(SLOTS)];
        for (target, slots) in served.iter().enumerate() {
            for slot in slots {
                hosts[usize::from(slot.number())].push(target);
            }
        }
        let homes = hosts.iter().enumerate();
        let homes = homes.map(|(slot, of)| of.get(slot % of.len().max(1)).copied());
        Some(Self {
            targets: homes.collect::<Option<_>>()?,
            is_native,
            is_shared: hosts.iter().any(|of| of.len() > 1),
        })
    }
}

/// The slots that a host serves.
pub(crate) type Served = Vec<Slot>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separate_rings_share_the_slots() {
        let all: Served = Slot::all().collect();
        let targets = Homes::new(&[all.clone(), all], true).unwrap().targets;
        assert_eq!(targets[..4], [0, 1, 0, 1]);
    }
}
