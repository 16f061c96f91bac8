//! Decides whether some folders have a slot whole. The rules are those by which a restarted ring
//! knows a slot (docs/design/replication.md#known-slots), without the ones that presume or accept a
//! loss. Where copies have ranks, it also chooses one of them.

use std::ptr;
use std::time::Duration;

use proto::membership::Membership;
use proto::peer::NodeName;
use proto::rank::{Rank, RankState};
use proto::slot::Slot;
use proto::version::stamp_at;
use replication::{Choice, choose, rank_of};

use super::source::Source;

#[derive(Clone, Copy)]
pub(super) struct Rules {
    /// Whether each write has reached more than half of its group.
    needs_majority: bool,
    /// A log that ends before this stamp may have values whose tombstones the others have forgotten.
    stale_stamp: u64,
}

impl Rules {
    pub(super) fn new(sources: &[Source], needs_majority: bool, tombstone_age: Duration) -> Self {
        let last = sources.iter().map(|it| it.stamp).max().unwrap_or(0);
        Self {
            needs_majority,
            stale_stamp: last.saturating_sub(stamp_at(tombstone_age.as_millis() as u64)),
        }
    }
}

pub(super) struct Coverage<'a> {
    slot: Slot,
    sources: &'a [Source],
    rules: Rules,
    newest: Option<&'a Membership>,
}

impl<'a> Coverage<'a> {
    pub(super) fn of(slot: Slot, sources: &'a [Source], rules: Rules) -> Self {
        let newest = sources
            .iter()
            .filter_map(|it| it.hard_states.get(slot)?.membership.as_ref())
            .max();
        Self {
            slot,
            sources,
            rules,
            newest,
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.is_known_from(|_| true) && !self.lacks_choice()
            || matches!(self.sources, [only] if only.is_whole_ring)
    }

    /// The copy that a claimant would mirror if these folders answered it.
    pub(super) fn chosen(&self) -> Option<&'a Source> {
        let answers = self
            .sources
            .iter()
            .map(|it| (it.manifest.node.as_str(), self.rank(it)));
        let group = Vec::from_iter(self.group().iter().map(NodeName::as_str));
        match choose(&Vec::from_iter(answers), &group, None) {
            Choice::Mirror(host, _) => self.sources.iter().find(|it| it.manifest.node == host),
            Choice::Merge | Choice::Wait => None,
        }
    }

    /// Whether the copies have ranks, and none of them surely has all acknowledged writes.
    pub(super) fn lacks_choice(&self) -> bool {
        let has_rank = |source: &Source| {
            let logged = source.hard_states.rank(self.slot);
            logged.is_some_and(|it| matches!(it.state, RankState::Whole | RankState::Partial))
        };
        self.sources.iter().any(has_rank) && self.chosen().is_none()
    }

    /// Whether the records of a folder count. Beside a chosen copy, only those of another origin do.
    pub(super) fn takes(&self, source: &Source) -> bool {
        let Some(chosen) = self.chosen() else {
            return !self.sets_aside(source);
        };
        let membership = source
            .hard_states
            .get(self.slot)
            .and_then(|it| it.membership.as_ref());
        ptr::eq(source, chosen)
            || membership.is_some_and(|it| !self.is_related(it))
            || source
                .rank(self.slot)
                .is_some_and(|it| it.state == RankState::Foreign)
    }

    /// The hosts of the newest group whose folders are not there.
    pub(super) fn missing(&self) -> impl Iterator<Item = &NodeName> {
        self.group()
            .iter()
            .filter(|host| self.source(host).is_none())
    }

    /// Whether a folder is left out, because the ring has kept the slot without it for too long.
    /// A copy of another origin may be the only one of its values.
    pub(super) fn sets_aside(&self, source: &Source) -> bool {
        let membership = source
            .hard_states
            .get(self.slot)
            .and_then(|it| it.membership.as_ref());
        self.is_stale(source)
            && self.chosen().is_none()
            && membership.is_none_or(|it| self.is_related(it))
            && self.is_known_from(|it| !self.is_stale(it))
    }

    fn is_known_from(&self, counts: impl Fn(&Source) -> bool) -> bool {
        let given = self
            .group()
            .iter()
            .filter_map(|host| self.source(host))
            .filter(|it| counts(it));
        let (hosts, with_membership) = (
            self.group().len(),
            given.clone().filter(|it| self.has_membership(it)).count(),
        );
        given.count() == hosts && with_membership > 0
            || self.rules.needs_majority && with_membership * 2 > hosts
    }

    /// A copy without a membership of the newest origin counts as lost.
    fn rank(&self, source: &Source) -> Rank {
        match source.hard_states.get(self.slot) {
            Some(hard_state) if self.has_membership(source) => {
                rank_of(hard_state, source.rank(self.slot), || false)
            }
            _ => Rank::default(),
        }
    }

    fn has_membership(&self, source: &Source) -> bool {
        let hard_state = source.hard_states.get(self.slot).filter(|it| !it.is_void);
        hard_state
            .and_then(|it| it.membership.as_ref())
            .is_some_and(|it| self.is_related(it))
    }

    fn is_stale(&self, source: &Source) -> bool {
        source.stamp < self.rules.stale_stamp
            || source
                .hard_states
                .get(self.slot)
                .is_some_and(|it| it.is_stale)
    }

    fn is_related(&self, membership: &Membership) -> bool {
        self.newest.is_some_and(|it| it.origin == membership.origin)
    }

    fn group(&self) -> &[NodeName] {
        self.newest.map_or(&[], |membership| &membership.group)
    }

    fn source(&self, host: &NodeName) -> Option<&Source> {
        self.sources
            .iter()
            .find(|it| it.manifest.node == host.as_str())
    }
}
