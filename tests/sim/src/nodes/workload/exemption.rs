//! The events after which a ring no longer promises a linearizable history.
//!
//! | event | reason |
//! |---|---|
//! | an operator accepts the loss of slots | the command gives up acknowledged writes |
//! | a host with empty disks founds a ring | a founder declares all keys absent |
//! | a second host loses its disks before the ring has repaired the first loss | two hosts are a majority of a group of three |
//!
//! One lost disk at a time ends nothing, even if it had the only copy: its slots must then stay in
//! doubt. Neither does a host that stays down, or one that has left for good. The objects have no
//! expiry, and the nodes evict nothing.

use std::collections::BTreeSet;

use crate::nodes::run::Run;

#[derive(Debug, Default)]
pub(super) struct Exemption {
    /// The hosts that have lost their disks since the ring was last sound.
    blank: BTreeSet<usize>,
}

impl Run {
    /// Ends the history of the objects, because the promise ends now.
    pub(in crate::nodes) fn end_promise(&mut self) {
        self.workload.close(self.world.now());
        self.clients.needs_two_disks = false;
    }

    pub(in crate::nodes) fn note_lost_disks(&mut self, node: usize) {
        let blank = &mut self.workload.exemption.blank;
        blank.insert(node);
        if blank.len() > 1 {
            self.end_promise();
        }
    }

    /// Forgets a lost disk once all copies are complete again.
    pub(in crate::nodes) fn look_at_repair(&mut self) {
        let workload = &self.workload;
        if workload.is_active && !workload.exemption.blank.is_empty() && self.is_sound() {
            self.workload.exemption.blank.clear();
        }
    }
}
