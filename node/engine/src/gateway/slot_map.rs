//! The hosts that take request batches, and the host that the arc cache names for each slot.
//! It spares a request the searches in the routing view and the arc cache.

use proto::chord::Router;
use proto::codec::{batch, kind, request_batch};
use proto::message::stream::streams_of;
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
    kind: u8,
    /// The number of the last request batch for each of its cores. Further requests may join that batch until it is
    /// sent.
    pub(super) request_batches: Vec<Option<u64>>,
}

impl SlotMap {
    /// Takes the feature bits of a host when a path to it is up. With 0, the host is forgotten. A host that does not
    /// tell its number of cores is left out too, because each request batch is for one core.
    pub(crate) fn set_features(&mut self, name: &NodeName, features: u64) {
        if let Some(place) = self.place(name) {
            self.hosts.swap_remove(place);
            // The removal has given another host this place, so the cached places could name the wrong host.
            self.places.clear();
        }
        let (name, request_batches) = (name.clone(), vec![None; streams_of(features).into()]);
        if features & batch::FEATURE_BATCHES != 0 && !request_batches.is_empty() {
            let is_old = features & request_batch::FEATURE_REQUEST_BATCHES == 0;
            let kind = if is_old {
                kind::BATCH
            } else {
                kind::REQUEST_BATCH
            };
            self.hosts.push(Host {
                name,
                kind,
                request_batches,
            });
        }
    }

    pub(super) fn place(&self, name: &NodeName) -> Option<usize> {
        self.hosts.iter().position(|it| it.name == *name)
    }

    /// The kind of the frames in which a host takes request batches.
    pub(crate) fn kind(&self, name: &NodeName) -> Option<u8> {
        Some(self.hosts[self.place(name)?].kind)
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
