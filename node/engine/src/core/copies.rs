//! The commands and reports of a core that concern the copies of its slots.

use proto::message::ReplyTo;
use proto::message::copies::{Ask, Copied};
use proto::message::group::GroupAsk;
use proto::message::level::Level;
use proto::peer::NodeName;
use proto::slot::Slot;
use proto::time::Now;

use super::Core;
use crate::mail::Mail;
use crate::replica::{DoubtReport, DoubtRules};

impl Core {
    /// Replaces [`DoubtRules::standard`]. Call this before any input.
    pub fn set_doubt_rules(&mut self, rules: DoubtRules) {
        self.owner.set_doubt_rules(rules);
    }

    /// Makes the slots that are in doubt now known, with the records of the hosts in reach. Returns
    /// their number.
    pub fn accept_loss(&mut self, now: Now) -> u64 {
        self.now = now;
        let slots = self.doubt_report().in_doubt;
        self.owner.accept_loss(now);
        slots
    }

    /// The slots in doubt.
    #[must_use]
    pub fn doubt_report(&self) -> DoubtReport {
        self.replica().doubt_report()
    }

    /// Whether this core answers for a slot, and cannot tell whether it has all records.
    #[must_use]
    pub fn is_in_doubt(&self, slot: Slot) -> bool {
        self.replica().is_in_doubt(|| slot)
    }

    /// An earlier process has stored `Level::Founding`, whichever level came later. Call this
    /// before any input.
    pub fn restore_founder(&mut self) {
        self.owner.handle_level(Level::Founding, self.now);
    }

    /// The next records that this core drops because the host was off for longer than
    /// `tombstone_age`. The shell saves them before it carries out the next `Output::Disk`.
    pub fn poll_set_aside(&mut self) -> Option<Vec<Copied>> {
        self.owner.without_effects().poll_set_aside()
    }

    /// Handles a request of another host. One without room passes its clients' requests on for long,
    /// and these may arrive on any core.
    pub(super) fn take_ask(&mut self, from: &NodeName, reply: ReplyTo, ask: Ask) {
        let is_full = matches!(ask, Ask::Group(GroupAsk::CatchUp { is_full: true, .. }));
        if is_full
            && !self
                .owner
                .is_heir(from, Slot::new(reply.request.instance()))
        {
            self.owner.add_ward(from.clone());
            for core in (0..self.config.cores).filter(|core| *core != self.config.core) {
                self.outbox.mail(core, Mail::Ward(from.clone()));
            }
        }
        self.owner.handle_ask(from, reply, ask, self.now);
    }
}
