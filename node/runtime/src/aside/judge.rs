//! Decides when a node steps aside, and when it comes back. It detects no failures: it only reads
//! what the ring and the copies have concluded.

use std::time::Duration;

use engine::core::Core;
use proto::slot::Slot;

#[derive(Debug, Default)]
pub(crate) struct Judge {
    is_aside: bool,
    /// Whether a host in reach serves a slot, if that is known.
    do_others_serve: Option<bool>,
    /// Since when a node that is aside could serve or relay again.
    able_since: Option<Duration>,
}

/// The state of one shard, or of all of them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sight {
    pub(crate) is_member: bool,
    /// Without `minority = refuse`, even a slot in doubt takes some requests.
    needs_majority: bool,
    /// Whether it serves a slot as known.
    serves: bool,
    /// Whether it has yet to claim a slot.
    is_claiming: bool,
    /// Whether the ring has no other host, although its slots need one.
    is_deserted: bool,
    has_doubt: bool,
}

impl Judge {
    pub(crate) fn is_aside(&mut self, sight: Sight, now: Duration) -> bool {
        if !sight.depends_on_others() {
            self.do_others_serve = None;
        }
        let is_cut_off = match sight.depends_on_others() {
            true => self.do_others_serve.map_or(self.is_aside, |it| !it),
            false => sight.is_idle() && sight.is_deserted,
        };
        // The node's own slots are the last to work again, and their errors make no client retry.
        let is_mending = !is_cut_off
            && self.is_aside
            && sight.has_doubt
            && now < *self.able_since.get_or_insert(now) + MENDING_MAX;
        if !is_mending {
            self.able_since = None;
        }
        self.is_aside = is_cut_off || is_mending;
        self.is_aside
    }

    pub(crate) const fn handle_survey(&mut self, do_others_serve: bool) {
        self.do_others_serve = Some(do_others_serve);
    }
}

impl Sight {
    /// The passes over all slots are left out for a shard that serves, unless the node `is_aside`.
    pub(crate) fn of(core: &Core, is_aside: bool) -> Self {
        let replica = core.replica();
        let serves = Slot::all().any(|slot| replica.is_serving(slot));
        let needs_majority = replica.protocol().writes_need_majority();
        let is_suspect = needs_majority && (is_aside || !serves);
        // The copies follow the ring a little later, so only shard 0 can tell a join from a cut.
        let is_alone = core.ring().is_some() && core.members_known() == 0;
        Self {
            is_member: core.is_member(),
            needs_majority,
            serves,
            is_claiming: !replica.serves_all_slots(),
            is_deserted: is_suspect && is_alone && core.group_hosts().len() > 1,
            has_doubt: is_suspect && core.doubt_report().in_doubt > 0,
        }
    }

    pub(crate) fn of_node(shards: &[Self]) -> Self {
        let any = |fact: fn(&Self) -> bool| shards.iter().any(fact);
        Self {
            is_member: shards.iter().all(|it| it.is_member),
            needs_majority: any(|it| it.needs_majority),
            serves: any(|it| it.serves),
            is_claiming: any(|it| it.is_claiming),
            is_deserted: any(|it| it.is_deserted),
            has_doubt: any(|it| it.has_doubt),
        }
    }

    /// Whether only the other hosts can tell if this node is of use.
    pub(crate) const fn depends_on_others(self) -> bool {
        self.is_idle() && self.has_doubt && !self.is_deserted
    }

    /// Whether the node may turn out to be cut off without further news from its shards.
    pub(crate) const fn is_uncertain(self) -> bool {
        self.needs_majority && (self.is_claiming || !self.serves)
    }

    const fn is_idle(self) -> bool {
        self.is_member && self.needs_majority && !self.serves
    }
}

/// The longest time for which slots in doubt keep a node aside that could serve or relay others.
const MENDING_MAX: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    const SERVING: Sight = Sight {
        is_member: true,
        needs_majority: true,
        serves: true,
        is_claiming: false,
        is_deserted: false,
        has_doubt: false,
    };
    const CLAIMING: Sight = Sight {
        serves: false,
        is_claiming: true,
        ..SERVING
    };
    const IN_DOUBT: Sight = Sight {
        serves: false,
        has_doubt: true,
        ..SERVING
    };
    const DESERTED: Sight = Sight {
        is_deserted: true,
        ..CLAIMING
    };
    const START: Duration = Duration::ZERO;

    #[test]
    fn a_node_that_joins_claims_or_serves_one_slot_stays() {
        let joining = Sight {
            is_member: false,
            ..DESERTED
        };
        let serves_one = Sight {
            serves: true,
            has_doubt: true,
            ..DESERTED
        };
        for sight in [SERVING, CLAIMING, joining, serves_one] {
            assert!(!Judge::default().is_aside(sight, START), "{sight:?}");
        }
    }

    #[test]
    fn a_node_in_doubt_steps_aside_only_if_no_host_in_reach_serves() {
        let mut judge = Judge::default();
        assert!(!judge.is_aside(IN_DOUBT, START));
        judge.handle_survey(true);
        assert!(!judge.is_aside(IN_DOUBT, START));
        judge.handle_survey(false);
        assert!(judge.is_aside(IN_DOUBT, START));
        assert!(!judge.is_aside(SERVING, START));
        assert!(!judge.is_aside(IN_DOUBT, START), "the survey is forgotten");
    }

    #[test]
    fn a_deserted_node_comes_back_when_its_doubt_ends_or_has_lasted() {
        let mut judge = Judge::default();
        assert!(judge.is_aside(DESERTED, START));
        assert!(judge.is_aside(IN_DOUBT, START));
        assert!(!judge.is_aside(CLAIMING, START));

        assert!(judge.is_aside(DESERTED, START));
        judge.handle_survey(true);
        assert!(judge.is_aside(IN_DOUBT, START));
        assert!(!judge.is_aside(IN_DOUBT, MENDING_MAX));
    }
}
