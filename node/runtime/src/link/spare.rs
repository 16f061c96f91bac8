//! Closes idle links of a shard that dials ever new nodes, so that their number stays bounded.

use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;
use std::time::Duration;

use files::config::{Config, Routing};
use proto::codec::kind::{self, GET_CLOCK, LEVEL, PING, RANK_LEVEL, RUMOUR, SLOTS, TUNNEL};
use proto::peer::NodeName;
use proto::proximity::PROBE_LINKS_MAX;

use super::end::LinkEnd;
use super::session::PeerLink;

/// The links that may be closed, and the number beyond which they are.
#[derive(Clone, Copy)]
pub(super) enum Spare {
    /// With Kademlia: those that have carried no copies. All links count.
    WithoutCopies(usize),
    /// With fingers by proximity: those that have carried nothing but pings. Only these count.
    Probed(usize),
}

impl Spare {
    /// `dialled_max` is the number of links for which the shard has files.
    pub(super) fn of(config: &Config, dialled_max: usize) -> Option<Self> {
        match config.routing {
            Routing::Kademlia => Some(Self::WithoutCopies(
                config.kademlia_links.min(dialled_max / 2),
            )),
            Routing::Chord => {
                let most = PROBE_LINKS_MAX * usize::from(config.virtual_nodes);
                config
                    .has_proximity()
                    .then(|| Self::Probed(most.min(dialled_max / 4)))
            }
        }
    }

    /// Whether a link stays open once it has carried a frame of this kind.
    pub(super) const fn pins(self, kind: u8) -> bool {
        match self {
            Self::WithoutCopies(_) => kind::is_on_copies(kind) || matches!(kind, SLOTS | TUNNEL),
            // Any new link may carry the other four.
            Self::Probed(_) => !matches!(
                kind,
                PING | LEVEL | RANK_LEVEL | kind::DELTA_LEVEL | GET_CLOCK | RUMOUR
            ),
        }
    }

    /// Closes the links beyond the limit, as far as they are idle, the oldest first.
    pub(super) fn close_idle(self, dialled: &mut HashMap<NodeName, Rc<PeerLink>>, now: Duration) {
        let excess = match self {
            Self::WithoutCopies(most) => dialled.len().saturating_sub(most),
            Self::Probed(most) => dialled
                .values()
                .filter(|it| !it.is_pinned())
                .count()
                .saturating_sub(most),
        };
        if excess == 0 {
            return;
        }
        let idle = dialled.iter();
        let idle = idle.filter_map(|(name, it)| Some((it.idle_since(now)?, name.clone())));
        for (_, name) in BTreeSet::from_iter(idle).into_iter().take(excess) {
            if let Some(link) = dialled.remove(&name) {
                link.set_end(LinkEnd::Idle);
                link.end();
            }
        }
    }
}
