//! The receiving side of the streams of writes: holds acknowledgements until the disk has their
//! records.
//!
//! The owner counts an acknowledgement towards a write's quorum. If it left earlier, a crash of this host could leave
//! an answered write on too few disks.

use std::collections::{BTreeSet, VecDeque};

use proto::message::ReplyTo;
use proto::message::stream::Ack;
use proto::planted::{self, Bug};
use proto::slot::Slot;
use storage::wal::names::Lsn;

use crate::output::Output;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Receipts {
    /// In the order of their lsns. A refusal keeps its place, or the sender would see a gap.
    acks: VecDeque<(Lsn, ReplyTo, Ack)>,
    /// The slot of each of their records, in the same order. If the log drops a record, this tells which copy lacks it.
    pub(crate) slots: VecDeque<Slot>,
}

impl Receipts {
    /// Adds the outcome of the last records in `slots`. `appended` is the last lsn of the log: a record
    /// that changed nothing may have lost to one that is not durable yet.
    pub(crate) fn push(&mut self, to: ReplyTo, ack: Ack, appended: Lsn) {
        if ack.span.count > 0 {
            self.acks.push_back((appended, to, ack));
        }
    }

    /// Sends one acknowledgement for the records of each stream that are committed now.
    #[inline]
    pub(crate) fn flush(&mut self, committed: Lsn, outputs: &mut VecDeque<Output>) {
        while let Some(&(lsn, to, ack)) = self.acks.front()
            && (lsn <= committed || planted::is(Bug::StoredBeforeDisk))
        {
            self.acks.pop_front();
            match self.acks.is_empty() {
                true => self.slots.clear(),
                false => drop(self.slots.drain(..ack.span.count as usize)),
            }
            // The search ends at any other kind of output, so that a joined acknowledgement does not overtake it.
            let mut recent = outputs.iter_mut().rev().map_while(|it| match it {
                Output::Ack { to, ack } => Some((to, ack)),
                _ => None,
            });
            if !recent
                .find(|(other, _)| **other == to)
                .is_some_and(|(_, last)| last.join(&ack))
            {
                outputs.push_back(Output::Ack { to, ack });
            }
        }
    }

    /// Refuses the records after `kept`, because the log has dropped them or the disk hangs. Returns their slots.
    pub(crate) fn handle_dropped(&mut self, kept: Lsn) -> BTreeSet<Slot> {
        let mut dropped = 0;
        for (lsn, _, ack) in self.acks.iter_mut().filter(|(lsn, ..)| *lsn > kept) {
            // The refusal must not wait for its old lsn, which the log may never commit.
            (*lsn, ack.is_stored) = (kept, false);
            dropped += ack.span.count as usize;
        }
        self.slots.iter().rev().take(dropped).copied().collect()
    }
}
