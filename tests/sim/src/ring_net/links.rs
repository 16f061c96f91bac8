//! The links that a host closes when they are idle, by the rules of a real node.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::message::Message;
use proto::proximity::PROBE_LINKS_MAX;

/// The links of a host that may be closed, with the time of their last use.
#[derive(Debug, Default)]
pub(super) struct SpareLinks(BTreeMap<u32, Duration>);

impl SpareLinks {
    /// Notes a request on the link to `to`. Returns the peer whose link is closed in exchange.
    pub(super) fn note(
        &mut self,
        (to, is_new): (u32, bool),
        message: &Message<'_>,
        is_kademlia: bool,
        now: Duration,
    ) -> Option<u32> {
        let is_probe = *message == Message::Ping && (is_new || self.0.contains_key(&to));
        if !is_kademlia && !is_probe {
            self.0.remove(&to);
            return None;
        }
        self.0.insert(to, now);
        let most = if is_kademlia {
            KADEMLIA_LINKS
        } else {
            PROBE_LINKS_MAX
        };
        if !is_new || self.0.len() <= most {
            return None;
        }
        let oldest = self.0.iter().min_by_key(|it| it.1);
        let (&oldest, _) = oldest.filter(|it| *it.1 + IDLE_AFTER <= now)?;
        self.0.remove(&oldest);
        Some(oldest)
    }
}

/// The default of the setting `kademlia_links`.
const KADEMLIA_LINKS: usize = 256;
const IDLE_AFTER: Duration = Duration::from_secs(5);
