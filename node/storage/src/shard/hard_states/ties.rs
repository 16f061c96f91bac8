//! The slots that have a membership, by the tie of their highest term. A probe asks for one of these sets,
//! and a vote tells that no slot has left any of them (docs/design/reads.md#votes).

use std::collections::BTreeMap;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use proto::slot::{Slot, SlotSet};

/// Adds 0 or 1 to the counter of a process's generations, and returns its former value. The shell has the counter,
/// which all shards share. It begins at a random number, so that no generation of an earlier process recurs.
pub type GenerationCounter = Arc<dyn Fn(u64) -> u64 + Send + Sync + RefUnwindSafe>;

#[derive(Default)]
pub(super) struct Ties {
    sets: BTreeMap<u64, Tied>,
    changes: u64,
    pub(super) generations: Option<GenerationCounter>,
}

struct Tied {
    slots: SlotSet,
    len: usize,
    /// The value of `changes` after the last change of this set.
    epoch: u64,
}

impl Ties {
    /// The epoch and the slots of a tie, if it has any.
    pub(super) fn get(&self, tie: u64) -> Option<(u64, &SlotSet)> {
        self.sets.get(&tie).map(|it| (it.epoch, &it.slots))
    }

    /// The only way out of a set, for a later term as for a membership that is dropped.
    pub(super) fn move_slot(&mut self, slot: Slot, from: Option<u64>, to: Option<u64>) {
        if from == to {
            return;
        }
        // This comes first, because other threads give votes at any moment.
        if let (Some(_), Some(generations)) = (from, &self.generations) {
            generations(1);
        }
        self.changes += 1;
        for tie in from.into_iter().chain(to) {
            let empty = || Tied {
                slots: SlotSet::from_iter([]),
                len: 0,
                epoch: 0,
            };
            let (tied, is_in) = (self.sets.entry(tie).or_insert_with(empty), Some(tie) == to);
            tied.slots.set(slot, is_in);
            tied.len = if is_in { tied.len + 1 } else { tied.len - 1 };
            tied.epoch = self.changes;
            if tied.len == 0 {
                self.sets.remove(&tie);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use proto::membership::{HardState, Membership, Term};
    use proto::peer::NodeName;

    use super::*;
    use crate::shard::{Shard, ShardConfig};

    #[test]
    fn a_term_counts_only_with_a_membership_and_until_a_later_one() {
        let mut shard = Shard::new(ShardConfig {
            memory_max: 1 << 24,
            tombstone_age_ms: 1,
            seed: 1,
        });
        let [own, later] = [7, 8].map(|tie| Term { counter: tie, tie });
        let membership = Membership {
            term: own,
            step: 0,
            origin: 0,
            group: [NodeName::parse("a:1").unwrap()].into(),
        };
        for (term, membership, is_tied) in [
            (own, None, false),
            (own, Some(membership.clone()), true),
            (later, Some(membership), false),
        ] {
            shard.set_hard_state(
                Slot::new(1),
                HardState {
                    term,
                    membership,
                    ..HardState::BLANK
                },
            );
            assert_eq!(shard.tied_slots(7).is_some(), is_tied);
        }
    }

    #[test]
    fn a_generation_ends_when_a_slot_leaves_a_set_of_any_shard() {
        let (number, slot) = (AtomicU64::new(u64::MAX), Slot::new(1));
        let counter: GenerationCounter = Arc::new(move |it| number.fetch_add(it, Ordering::SeqCst));
        let mut shards = [(); 2].map(|()| Ties {
            generations: Some(counter.clone()),
            ..Ties::default()
        });
        for (shard, from, to, generation) in [
            (0, None, Some(7), u64::MAX),
            (1, None, Some(7), u64::MAX),
            (0, Some(7), Some(7), u64::MAX),
            (0, Some(7), Some(8), 0),
            (1, Some(7), None, 1),
        ] {
            shards[shard].move_slot(slot, from, to);
            assert_eq!(counter(0), generation);
        }
    }

    #[test]
    fn an_epoch_changes_with_its_own_set_and_never_returns() {
        let (mut ties, [one, two]) = (Ties::default(), [1, 2].map(Slot::new));
        let of_7 = |ties: &Ties| {
            ties.get(7)
                .map(|(epoch, slots)| (epoch, Vec::from_iter(slots.iter())))
        };
        ties.move_slot(one, None, Some(7));
        ties.move_slot(one, Some(7), Some(7));
        ties.move_slot(two, None, Some(8));
        assert_eq!(of_7(&ties), Some((1, vec![one])));
        ties.move_slot(one, Some(7), Some(8));
        assert_eq!(of_7(&ties), None);
        ties.move_slot(two, Some(8), Some(7));
        assert_eq!(of_7(&ties), Some((4, vec![two])));
    }
}
