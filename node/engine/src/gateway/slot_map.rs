//! The hosts to which the gateway has last sent the requests of each slot. It spares a request the
//! searches in the routing view and the arc cache.

use proto::chord::Router;
use proto::peer::NodeName;
use proto::slot::{SLOTS, Slot};
use storage::store::prefetch;

#[derive(Default)]
pub(super) struct SlotMap {
    /// For each slot the place of its host, and the epoch of the router in which that holds.
    places: Vec<(u16, u16)>,
    hosts: Vec<NodeName>,
    epoch: u64,
}

impl SlotMap {
    #[inline]
    pub(super) fn prefetch(&self, slot: Slot) {
        self.places
            .get(usize::from(slot.number()))
            .into_iter()
            .for_each(prefetch);
    }

    /// The other host that has a slot according to the arc cache.
    #[inline]
    pub(super) fn host(&mut self, slot: Slot, router: &Router) -> Option<&NodeName> {
        let epoch = router.epoch();
        let place = match self.places.get(usize::from(slot.number())) {
            Some(&(place, since))
                if epoch == self.epoch && since == epoch as u16 && place != NONE =>
            {
                place
            }
            _ => self.find(slot, router)?,
        };
        Some(&self.hosts[usize::from(place)])
    }

    fn find(&mut self, slot: Slot, router: &Router) -> Option<u16> {
        let epoch = router.epoch();
        if self.places.is_empty() || epoch >> u16::BITS != self.epoch >> u16::BITS {
            self.places = vec![(NONE, 0); SLOTS.into()];
        }
        if std::mem::replace(&mut self.epoch, epoch) != epoch {
            self.hosts.clear();
        }
        // The arc cache may be older than this node's own arcs.
        let position = slot.position();
        let name = router
            .cached(&position)
            .filter(|_| !router.owns(&position))?
            .name();
        let place = self
            .hosts
            .iter()
            .position(|it| it == name)
            .unwrap_or_else(|| {
                self.hosts.push(name.clone());
                self.hosts.len() - 1
            }) as u16;
        self.places[usize::from(slot.number())] = (place, epoch as u16);
        Some(place)
    }
}

const NONE: u16 = u16::MAX;
