//! The hosts to which a path is up, and the host that the arc cache names for each slot.
//! It spares a request the searches in the routing view and the arc cache.

use proto::chord::Router;
use proto::features;
use proto::peer::NodeName;
use proto::slot::{SLOTS, Slot};
use storage::store::prefetch;

#[derive(Default)]
pub(crate) struct SlotMap {
    /// For each slot the *place* of its host, which is an index into `hosts`. It holds only in this epoch of the
    /// router, which changes with the router's arcs.
    places: Vec<u16>,
    pub(super) hosts: Vec<Host>,
    router_epoch: u64,
}

pub(super) struct Host {
    pub(super) name: NodeName,
    pub(super) takes_votes: bool,
    /// The number of the last request batch for each of its shards. Further requests may join that batch until it is
    /// sent.
    pub(super) request_batches: Vec<Option<u64>>,
}

impl SlotMap {
    /// Takes the features of a host when a path to it is up. With 0, the host is forgotten.
    pub(crate) fn set_features(&mut self, name: &NodeName, features: u64) {
        let shards = features::shards(features);
        if let Some(place) = self.place(name) {
            self.hosts.swap_remove(place);
            // The removal has given another host this place, so the cached places could name the wrong host.
            self.places.clear();
        }
        if shards > 0 {
            self.hosts.push(Host {
                name: name.clone(),
                takes_votes: features & features::VOTES != 0,
                request_batches: vec![None; shards.into()],
            });
        }
    }

    pub(super) fn place(&self, name: &NodeName) -> Option<usize> {
        self.hosts.iter().position(|it| it.name == *name)
    }

    /// The host with this name, if a path to it is up.
    pub(super) fn get(&self, name: &NodeName) -> Option<&Host> {
        self.hosts.iter().find(|it| it.name == *name)
    }

    /// Whether a path to a host is up.
    pub(super) fn has(&self, name: &NodeName) -> bool {
        self.get(name).is_some()
    }

    #[inline]
    pub(crate) fn prefetch(&self, slot: Slot) {
        if let Some(place) = self.places.get(usize::from(slot.number())) {
            prefetch(place);
        }
    }

    /// The place of the other host that has a slot according to the arc cache.
    pub(super) fn owner(&mut self, slot: Slot, router: &Router) -> Option<usize> {
        match self.places.get(usize::from(slot.number())) {
            Some(&place) if router.epoch() == self.router_epoch && place != NONE => {
                Some(place.into())
            }
            _ => self.find(slot, router),
        }
    }

    #[cold]
    fn find(&mut self, slot: Slot, router: &Router) -> Option<usize> {
        let (epoch, position) = (router.epoch(), slot.position());
        // The arc cache may be older than this node's own arcs.
        let owner = router.cached(&position).filter(|_| !router.owns(&position));
        let place = self.place(owner?.name())?;
        if self.places.is_empty() || epoch != self.router_epoch {
            (self.places, self.router_epoch) = (vec![NONE; SLOTS.into()], epoch);
        }
        self.places[usize::from(slot.number())] = place.try_into().ok()?;
        Some(place)
    }
}

const NONE: u16 = u16::MAX;
