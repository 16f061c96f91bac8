//! The finger table: the owner of `me + d·2^(bits·k)` for every digit d and place k. One bit per
//! digit is base 2, four bits are base 16. Fingers are only hints for lookups.
//!
//! One lookup refreshes all fingers with the same owner. Fingers within the successor list are not
//! kept, nor those beyond the next member of the same host, whose own pointers lead further. While
//! the table does not change, it is refreshed less and less often, down to a bound. With proximity, a
//! nearer member may replace the owner of a finger: see `choices`.

use std::collections::BTreeMap;
use std::time::Duration;

use super::choices::{Choices, Wish};
use crate::id::{ID_BITS, Id};
use crate::peer::{NodeName, Peer};
use crate::proximity::RESULTS_MAX;

use super::bounds::FINGER_INTERVALS_MAX;
use super::member::{Chord, Reason};
use super::{LookupResult, Pace};

/// The fingers of one member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FingerTable {
    bits: u8,
    owners: BTreeMap<u16, Peer>,
    refresh: Refresh,
    is_off: bool,
    /// `None` without proximity.
    choices: Option<Box<Choices>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Refresh {
    next: Duration,
    pause: Duration,
    cursor: u16,
    changed: bool,
    is_first: bool,
}

impl Default for FingerTable {
    fn default() -> Self {
        Self::new(1)
    }
}

impl FingerTable {
    /// An empty table with `bits` bits per digit: 1, 2, 4 or 8.
    #[must_use]
    pub const fn new(bits: u8) -> Self {
        assert!(matches!(bits, 1 | 2 | 4 | 8), "finger_bits is 1, 2, 4 or 8");
        let refresh = Refresh {
            next: Duration::MAX,
            pause: Duration::ZERO,
            cursor: 0,
            changed: false,
            is_first: true,
        };
        Self {
            bits,
            owners: BTreeMap::new(),
            refresh,
            is_off: false,
            choices: None,
        }
    }

    /// The correct table of `me` in a ring of `members`, which are sorted by id. `listed` is the
    /// length of the successor list.
    #[must_use]
    pub fn ideal(bits: u8, me: &Peer, members: &[Peer], listed: usize) -> Self {
        let mut table = Self::new(bits);
        let here = members.partition_point(|peer| peer.id() < me.id());
        let Some(last) = members.get((here + listed) % members.len().max(1)) else {
            return table;
        };
        if listed + 1 >= members.len() {
            return table;
        }
        let horizon = me.id().distance_to(&last.id());
        for index in table.first_beyond(&horizon)..table.len() {
            let start = me.id().plus(&table.distance(index));
            let at = members.partition_point(|peer| peer.id() < start);
            let owner = members.get(at).or(members.first());
            if let Some(owner) = owner.filter(|owner| *owner != me) {
                table.owners.insert(index, owner.clone());
            }
        }
        table
    }

    /// This table of `me` without the fingers that are left to `sibling`, the next member of its host.
    #[must_use]
    pub fn up_to(mut self, me: &Peer, sibling: Option<&Peer>) -> Self {
        let end = self.end(me, sibling);
        self.retain(|index| index < end);
        self
    }

    /// A table that stays empty.
    pub(super) fn off() -> Self {
        Self {
            is_off: true,
            ..Self::default()
        }
    }

    /// Lets nearer members replace the owners from now on.
    pub(super) fn use_proximity(&mut self) {
        self.choices.get_or_insert_default();
    }

    /// The measurements that the host has to begin.
    pub(super) fn take_wishes(&mut self) -> Vec<Wish> {
        let choices = self.choices.as_mut();
        choices
            .map(|it| std::mem::take(&mut it.wishes))
            .unwrap_or_default()
    }

    /// The distinct owners, nearest first.
    pub fn distinct(&self) -> impl Iterator<Item = &Peer> {
        let mut last = None;
        self.owners.values().filter(move |owner| {
            let id = owner.id();
            last.replace(id) != Some(id)
        })
    }

    const fn len(&self) -> u16 {
        let digits = (1u16 << self.bits) - 1;
        (ID_BITS as u16 / self.bits as u16) * digits
    }

    /// The first finger of `me` that is left to `sibling`.
    fn end(&self, me: &Peer, sibling: Option<&Peer>) -> u16 {
        sibling.map_or(self.len(), |it| {
            self.first_beyond(&me.id().distance_to(&it.id()))
        })
    }

    /// Distance of the start of finger `index` from the member.
    fn distance(&self, index: u16) -> Id {
        let digits = (1u16 << self.bits) - 1;
        let (place, digit) = (u32::from(index / digits), u32::from(index % digits) + 1);
        let shift = place * u32::from(self.bits);
        let set = (0..u32::from(self.bits)).filter(|bit| digit & (1 << bit) != 0);
        set.fold(Id::ZERO, |sum, bit| sum.plus_pow2(shift + bit))
    }

    /// The first finger that starts further away than `horizon`.
    fn first_beyond(&self, horizon: &Id) -> u16 {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = (low + high) / 2;
            if self.distance(middle) <= *horizon {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// Sets finger `index` and all others up to `owner`, which is `reach` away. Returns whether one
    /// has changed.
    fn fill(&mut self, index: u16, owner: &Peer, reach: &Id) -> bool {
        let end = self.first_beyond(reach);
        // All of these intervals but the last one are empty.
        if let Some(choices) = &mut self.choices {
            choices.retain(|it| it < index || it + 1 >= end);
        }
        let mut changed = false;
        for index in index..end {
            let owner = self.chosen(index).unwrap_or(owner).clone();
            let old = self.owners.insert(index, owner.clone());
            changed |= old != Some(owner);
        }
        self.refresh.cursor = end;
        changed
    }

    fn chosen(&self, index: u16) -> Option<&Peer> {
        self.choices.as_ref()?.chosen(index)
    }

    /// Keeps only the fingers with these indices. Returns whether it has removed any.
    fn retain(&mut self, keep: impl Fn(u16) -> bool) -> bool {
        let before = self.owners.len();
        self.owners.retain(|index, _| keep(*index));
        if let Some(choices) = &mut self.choices {
            choices.retain(&keep);
        }
        self.owners.len() != before
    }

    /// Replaces the fingers to a host by the next nearest members, or removes them. Returns whether
    /// there were any.
    fn remove(&mut self, host: &NodeName) -> bool {
        if let Some(choices) = &mut self.choices {
            choices.remove(host);
        }
        let lost = self.owners.iter().filter(|(_, it)| it.name() == host);
        let lost = Vec::from_iter(lost.map(|(index, _)| *index));
        for index in &lost {
            self.owners.remove(index);
            let next = self.chosen(*index).cloned();
            self.owners.extend(next.map(|it| (*index, it)));
        }
        !lost.is_empty()
    }
}

impl Chord {
    pub(super) fn first_finger(&mut self, now: Duration) {
        if self.fingers.is_off {
            return;
        }
        let interval = self.config.stabilize_interval;
        let refresh = &mut self.fingers.refresh;
        refresh.next = now + self.dice.around(interval);
        refresh.pause = interval;
        refresh.is_first = self.fingers.owners.is_empty();
    }

    pub(super) fn finger_due(&self) -> Option<Duration> {
        let next = self.fingers.refresh.next;
        (next != Duration::MAX).then_some(next)
    }

    pub(super) fn finger_timeout(&mut self, now: Duration) {
        if self.fingers.refresh.next > now {
            return;
        }
        let interval = self.config.stabilize_interval;
        if self.is_looking(Reason::Finger, now) {
            self.fingers.refresh.next = now + interval;
            return;
        }
        let Some(last) = self.successors.last().filter(|_| self.successors.is_full()) else {
            // The successor list is not full, so it names the whole ring and fingers are not
            // needed.
            if self.fingers.retain(|_| false) {
                self.changed();
            }
            self.fingers.refresh.next = now + self.dice.around(4 * interval);
            return;
        };
        let horizon = self.me.id().distance_to(&last.id());
        let first = self.fingers.first_beyond(&horizon);
        let index = match self.config.pace {
            Pace::Papers if !self.fingers.refresh.is_first => self.papers_index(),
            _ => self.fingers.refresh.cursor.max(first),
        };
        if index < first || index >= self.fingers.end(&self.me, self.sibling.as_ref()) {
            return self.end_cycle(first, now);
        }
        if self
            .fingers
            .choices
            .as_mut()
            .is_some_and(|it| it.check(index, now))
        {
            self.fingers.refresh.cursor = index + 1;
            self.fingers.refresh.next = now + self.dice.around(self.fingers.refresh.pause);
            return;
        }
        self.fingers.refresh.cursor = index;
        self.fingers.refresh.next = Duration::MAX;
        let start = self.me.id().plus(&self.fingers.distance(index));
        self.look_up(Reason::Finger, start, None, now);
    }

    pub(super) fn finger_found(&mut self, result: &LookupResult, now: Duration) {
        let index = self.fingers.refresh.cursor;
        if let Ok(found) = result {
            let reach = self.me.id().distance_to(&found.owner.id());
            let came_round = reach < self.fingers.distance(index);
            let changed = if came_round {
                self.fingers.refresh.cursor = self.fingers.len();
                self.fingers.retain(|at| at < index)
            } else {
                let changed = self.fingers.fill(index, &found.owner, &reach);
                // The owner lies in the interval of the last finger that it owns.
                let last = self.fingers.refresh.cursor - 1;
                if self.may_be_finger(last, &found.owner)
                    && let Some(choices) = &mut self.fingers.choices
                {
                    choices.handle_owner(last, &found.owner, now);
                }
                changed
            };
            if changed {
                self.fingers.refresh.changed = true;
                self.changed();
            }
        } else {
            self.fingers.refresh.cursor = index + 1;
        }
        let is_quick = self.fingers.refresh.is_first && result.is_ok();
        let pause = if is_quick {
            FIRST_PAUSE.min(self.config.stabilize_interval)
        } else {
            self.fingers.refresh.pause
        };
        let pause = match self.config.pace {
            Pace::Papers if !is_quick => self.dice.papers_pause(self.config.stabilize_interval),
            _ => self.dice.around(pause),
        };
        self.fingers.refresh.next = now + pause;
    }

    /// Whether a member of another host lies between the start of a finger and that of the next one.
    pub(super) fn may_be_finger(&self, index: u16, peer: &Peer) -> bool {
        let reach = self.me.id().distance_to(&peer.id());
        peer.name() != self.me.name() && self.fingers.first_beyond(&reach) == index + 1
    }

    /// Takes the round trips to the candidates of a finger.
    pub(super) fn finger_surveyed(
        &mut self,
        index: u16,
        results: Vec<(Peer, Option<Duration>)>,
        now: Duration,
    ) {
        let is_small_ring = self.members_to_sibling() <= RESULTS_MAX as u64;
        let Some(choices) = &mut self.fingers.choices else {
            return;
        };
        let until = now + self.dice.around(choices.lifetime(is_small_ring, now));
        if let Some(finger) = choices.handle_survey(index, results, until)
            && self.fingers.owners.insert(index, finger.clone()) != Some(finger)
        {
            self.fingers.refresh.changed = true;
            self.changed();
        }
    }

    /// An estimate of the members that the fingers span, which is about the number of hosts.
    fn members_to_sibling(&self) -> u64 {
        let reach = |peer: &Peer| self.me.id().distance_to(&peer.id()).high();
        let listed = self.successors.peers().len().max(1) as u64;
        let gap = self.successors.last().map_or(u64::MAX, reach) / listed;
        self.sibling.as_ref().map_or(u64::MAX, reach) / gap.max(1)
    }

    pub(super) fn drop_fingers(&mut self, node: &NodeName, now: Duration) {
        if self.fingers.remove(node) {
            self.changed();
            if self.config.pace == Pace::Papers {
                return;
            }
            let interval = self.config.stabilize_interval;
            self.fingers.refresh.pause = interval;
            let next = now + self.dice.around(interval);
            if self.fingers.refresh.next != Duration::MAX {
                self.fingers.refresh.next = self.fingers.refresh.next.min(next);
            }
        }
    }

    /// A random finger beyond the first successor (`fix_fingers` of Stoica et al. 2001, Fig. 7). A
    /// finger within the successor list is not looked up, because the list already names its owner.
    fn papers_index(&mut self) -> u16 {
        let head = self.successors.head().map(Peer::id).unwrap_or_default();
        let first = self.fingers.first_beyond(&self.me.id().distance_to(&head));
        let behind = usize::from(self.fingers.len() - first);
        first + u16::try_from(self.dice.below(behind)).unwrap_or(0)
    }

    fn end_cycle(&mut self, first: u16, now: Duration) {
        let end = self.fingers.end(&self.me, self.sibling.as_ref());
        if self.fingers.retain(|index| (first..end).contains(&index)) {
            self.changed();
        }
        if let Some(choices) = &mut self.fingers.choices {
            let others = self
                .successors
                .peers()
                .iter()
                .filter(|it| it.name() != self.me.name());
            choices.check_successors(others);
        }
        let interval = self.config.stabilize_interval;
        let is_resting = self.is_resting(now);
        let refresh = &mut self.fingers.refresh;
        refresh.pause = if std::mem::take(&mut refresh.changed) {
            interval
        } else if is_resting {
            interval * FINGER_INTERVALS_MAX
        } else {
            (refresh.pause * 2).min(interval * FINGER_INTERVALS_MAX)
        };
        refresh.cursor = 0;
        refresh.is_first = false;
        refresh.next = now
            + match self.config.pace {
                Pace::Adaptive => self.dice.around(refresh.pause),
                Pace::Papers => self.dice.papers_pause(interval),
            };
    }
}

/// Pause between the first finger lookups of a new member.
const FIRST_PAUSE: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chord::sample::{params, sorted_peers};

    #[test]
    fn distances_grow_digit_by_digit() {
        let base2 = FingerTable::new(1);
        assert_eq!(base2.len(), 256);
        assert_eq!(base2.distance(255), Id::from_high(1 << 63));
        let base16 = FingerTable::new(4);
        assert_eq!(base16.len(), 960);
        assert_eq!(base16.distance(959), Id::from_high(15 << 60));
        assert_eq!(base16.distance(946), Id::from_high(2 << 60));
        for table in [base2, base16] {
            for index in 1..table.len() {
                assert!(table.distance(index - 1) < table.distance(index));
                assert_eq!(table.first_beyond(&table.distance(index - 1)), index);
            }
        }
    }

    #[test]
    fn ideal_table_names_the_owners_beyond_the_list() {
        let peers = sorted_peers(&params(2), 64);
        let table = FingerTable::ideal(1, &peers[5], &peers, 2);
        let horizon = peers[5].id().distance_to(&peers[7].id());
        for (index, owner) in &table.owners {
            assert!(table.distance(*index) > horizon);
            let start = peers[5].id().plus(&table.distance(*index));
            let nearer = |peer: &Peer| start.distance_to(&peer.id());
            assert_eq!(peers.iter().min_by_key(|peer| nearer(peer)), Some(owner));
        }
        assert!(table.distinct().count() >= 3);
    }
}
