//! Shows an entry with the term, the membership and the rank of some slots, or with their positions.

use proto::membership::Term;
use proto::rank::Rank;
use serde::Serialize;
use storage::wal::hard_state::HardStateEntry;

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(super) struct HardStateReport {
    slots: Vec<u16>,
    term: String,
    #[serde(rename = "mark")]
    membership: Option<MembershipReport>,
    /// The host's own name when it got the membership.
    name: Option<String>,
    is_void: bool,
    is_stale: bool,
    floor: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    rank: Option<RankReport>,
    /// Slots, each with the least position of its whole copy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    positions: Vec<(u16, u64)>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
struct RankReport {
    state: String,
    term: String,
    /// `None` for a whole copy, whose position moves with its records.
    position: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
struct MembershipReport {
    term: String,
    step: u32,
    origin: String,
    group: Vec<String>,
}

impl HardStateReport {
    pub(super) fn of(entry: HardStateEntry<'_>) -> Self {
        let hard_state = entry.hard_state();
        Self {
            slots: entry.slots().iter().map(|slot| slot.number()).collect(),
            term: show(hard_state.term),
            membership: hard_state.membership.map(|membership| MembershipReport {
                term: show(membership.term),
                step: membership.step,
                origin: format!("{:016x}", membership.origin),
                group: membership.group.iter().map(ToString::to_string).collect(),
            }),
            name: hard_state.name.map(|name| name.to_string()),
            is_void: hard_state.is_void,
            is_stale: hard_state.is_stale,
            floor: hard_state.floor,
            rank: entry.rank().map(RankReport::of),
            positions: (entry.positions().into_iter())
                .map(|(slot, stamp)| (slot.number(), stamp))
                .collect(),
        }
    }

    pub(super) fn line(&self) -> String {
        match self.positions[..] {
            [] => {}
            [(slot, stamp)] => return format!("slot {slot}, position {stamp}"),
            _ => return format!("positions of {} slots", self.positions.len()),
        }
        let slots = match &self.slots[..] {
            [slot] => format!("slot {slot}"),
            slots => format!("{} slots", slots.len()),
        };
        let membership =
            self.membership
                .as_ref()
                .map_or("no membership".to_owned(), |membership| {
                    let group = membership.group.join(" ");
                    format!(
                        "membership {} step {} for {group}",
                        membership.term, membership.step
                    )
                });
        let void = if self.is_void { ", dropped" } else { "" };
        let stale = if self.is_stale { ", stale" } else { "" };
        let rank = self.rank.as_ref().map_or(String::new(), RankReport::words);
        format!(
            "{slots}, term {}, {membership}{void}{stale}{rank}",
            self.term
        )
    }
}

impl RankReport {
    fn of(rank: Rank) -> Self {
        Self {
            state: format!("{:?}", rank.state).to_lowercase(),
            term: show(rank.term),
            position: (!rank.is_whole()).then_some(rank.position),
        }
    }

    fn words(&self) -> String {
        let position = self
            .position
            .map_or(String::new(), |it| format!(" at {it}"));
        format!(", rank {} in term {}{position}", self.state, self.term)
    }
}

fn show(term: Term) -> String {
    format!("{}.{:016x}", term.counter, term.tie)
}

#[cfg(test)]
mod tests {
    use proto::membership::{HardState, Membership};
    use proto::peer::NodeName;
    use proto::slot::Slot;
    use storage::wal::hard_state::EncodedHardState;

    use super::*;

    #[test]
    fn a_hard_state_shows_its_slots_and_its_group() {
        let term = Term { counter: 2, tie: 3 };
        let group = ["a:1", "b:2"].map(|it| NodeName::parse(it).unwrap()).into();
        let membership = Some(Membership {
            term,
            step: 4,
            origin: 5,
            group,
        });
        let hard_state = HardState {
            term,
            membership,
            is_void: true,
            ..HardState::default()
        };
        let encoded = EncodedHardState::new(&hard_state, &[7, 9].map(Slot::new));
        let report = HardStateReport::of(encoded.entry());
        assert_eq!(report.slots, [7, 9]);
        assert_eq!(
            report.line(),
            "2 slots, term 2.0000000000000003, membership 2.0000000000000003 step 4 for a:1 b:2, dropped"
        );
    }

    #[test]
    fn ranks_and_positions_are_shown() {
        let line = |encoded: EncodedHardState| HardStateReport::of(encoded.entry()).line();
        let (term, slot) = (Term { counter: 2, tie: 3 }, Slot::new(7));
        let rank = Rank {
            term,
            position: 9,
            state: proto::rank::RankState::Partial,
        };
        let shown = line(EncodedHardState::ranked(
            &HardState::BLANK,
            Some(rank),
            &[slot],
        ));
        assert!(
            shown.ends_with(", rank partial in term 2.0000000000000003 at 9"),
            "{shown}"
        );
        assert_eq!(
            line(EncodedHardState::of_positions(&[(slot, 9)])),
            "slot 7, position 9"
        );
    }
}
