//! The clocks of peers that are ahead of this node's clock.
//!
//! Each attempt of a write carries a time limit, and the peer judges that limit by its own wall clock. A peer that is
//! far enough ahead would refuse every write as late. Its refusal (`Message::Late`) tells its time, so the gateway adds
//! the difference to the limits of later attempts.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::peer::NodeName;
use proto::time::Now;

/// By how many milliseconds the clocks of peers are ahead, and when that was noticed.
#[derive(Debug, Default)]
pub(super) struct Clocks(BTreeMap<NodeName, (u64, Duration)>);

impl Clocks {
    /// Notes the time at which a peer has refused a write as late. A clock that is behind counts as equal.
    pub(super) fn note(&mut self, peer: NodeName, at_ms: u64, now: Now) {
        self.0.retain(|_, (_, since)| now.mono < *since + KEPT_FOR);
        let ahead_ms = at_ms.saturating_sub(now.wall_ms);
        self.0.insert(peer, (ahead_ms, now.mono));
    }

    /// By how many milliseconds the clock of a peer is ahead, as far as this node knows.
    pub(super) fn ahead_ms(&self, peer: &NodeName, now: Now) -> u64 {
        let known = self.0.get(peer);
        let recent = known.filter(|(_, since)| now.mono < *since + KEPT_FOR);
        recent.map_or(0, |(ahead_ms, _)| *ahead_ms)
    }
}

/// Clocks may be set right, so a difference has to be noticed again after this time.
const KEPT_FOR: Duration = Duration::from_secs(60);
