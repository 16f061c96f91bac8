//! Keeps the hosts of two foundings of a ring apart (docs/REFERENCE.md#founding).
//!
//! Hosts that all start with empty data folders found a second ring under the name of the first. If a host of the first
//! one joined it, counters would go back and locks would be granted twice. So a founder draws a number, each host stores
//! the number of the ring that it joins, and hosts with different numbers refuse each other's links.
//!
//! A host tells its number in the request id of its Hello. A blank host has none yet, and repeats its Hello on each link
//! when it has got one, ahead of any other frame.
//!
//! | request id | meaning |
//! |---|---|
//! | 0 | the host is blank |
//! | 1 | [`FoundingId::NONE`] |
//! | any other | a number that a founder has drawn |

use std::fmt;
use std::num::NonZeroU64;
use std::str::FromStr;
use std::sync::Arc;

use thiserror::Error;

use crate::features;
use crate::message::RequestId;
use crate::message::level::FormatLevel;
use crate::planted::{self, Shortcut};

/// The founding of a host.
///
/// Call [`HostFounding::meet`] for each Hello of a node. Call [`HostFounding::handle_level`] before a format level is
/// stored, and make its result durable first.
#[derive(Clone, Copy, Debug)]
pub struct HostFounding {
    /// Whether the ring has `minority = refuse` and an authority. Other rings merge, and their founders draw no number.
    is_exclusive: bool,
    /// A blank host takes the first founding that a peer tells it.
    own: Option<FoundingId>,
    is_stored: bool,
    has_met_unaware: bool,
}

/// [`HostFounding::meet`] for the links of all shards of a host.
pub type Meet = Arc<dyn Fn(Told) -> Result<Option<FoundingId>, OtherFounding> + Send + Sync>;

impl HostFounding {
    /// `stored` is `None` if the host is blank.
    #[must_use]
    pub const fn new(stored: Option<FoundingId>, is_exclusive: bool) -> Self {
        Self {
            is_exclusive,
            own: stored,
            is_stored: stored.is_some(),
            has_met_unaware: false,
        }
    }

    /// The founding that this host tells its peers.
    #[must_use]
    pub const fn own(&self) -> Option<FoundingId> {
        self.own
    }

    /// Notes what a peer has told, and returns [`HostFounding::own`]. After an error, the link has to end.
    pub fn meet(&mut self, told: Told) -> Result<Option<FoundingId>, OtherFounding> {
        match told {
            Told::Unaware => self.has_met_unaware = true,
            Told::Blank => {}
            Told::Founding(theirs) => {
                let ours = *self.own.get_or_insert(theirs);
                let joins_any = !self.is_exclusive || planted::takes(Shortcut::JoinsAnyFounding);
                if ours != theirs && !joins_any {
                    return Err(OtherFounding { ours, theirs });
                }
            }
        }
        Ok(self.own)
    }

    /// Returns the founding to store, if the host ceases to be blank with this level. A founder takes `drawn`.
    ///
    /// A peer tells its founding before its level, so a joining host has none only if its peers are unaware. A founder
    /// among such hosts draws no number either, because they would not store it.
    pub fn handle_level(&mut self, level: FormatLevel, drawn: FoundingId) -> Option<FoundingId> {
        if level == FormatLevel::Joining || std::mem::replace(&mut self.is_stored, true) {
            return None;
        }
        let draws = level == FormatLevel::Founding && self.is_exclusive && !self.has_met_unaware;
        Some(
            *self
                .own
                .get_or_insert(if draws { drawn } else { FoundingId::NONE }),
        )
    }
}

/// The number of a founding.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FoundingId(NonZeroU64);

impl FoundingId {
    /// The founding of all rings that merge, and of all that version 0.4.0 has founded.
    pub const NONE: Self = Self(NonZeroU64::MIN);

    /// A new founding. It begins with the time, so a later founding has a larger number.
    #[must_use]
    pub fn draw(unix_ms: u64, random: u16) -> Self {
        Self(unix_ms << 18 | u64::from(random) << 2 | Self::NONE.0 | 2)
    }

    /// The request id of a Hello that tells this founding.
    #[must_use]
    pub(crate) fn request_id(founding: Option<Self>) -> RequestId {
        RequestId(founding.map_or(0, |it| it.0.get()))
    }
}

impl fmt::Display for FoundingId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::NONE => f.write_str("none"),
            Self(number) => write!(f, "{number:016x}"),
        }
    }
}

impl FromStr for FoundingId {
    type Err = NoFoundingId;

    fn from_str(text: &str) -> Result<Self, NoFoundingId> {
        if text == "none" {
            return Ok(Self::NONE);
        }
        let number = u64::from_str_radix(text, 16).ok();
        let number = number.filter(|_| text.len() == 16);
        number
            .and_then(NonZeroU64::new)
            .map(Self)
            .ok_or(NoFoundingId)
    }
}

/// A text is no [`FoundingId`] (the fault of its writer).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("expected 16 hexadecimal digits, or `none`")]
pub struct NoFoundingId;

/// The founding of a peer, as far as its Hello shows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Told {
    /// The peer runs version 0.4.0. It may be a host of any founding that has gone back to that version.
    Unaware,
    /// The peer has never been in a ring.
    Blank,
    /// The peer has this founding.
    Founding(FoundingId),
}

impl Told {
    /// Reads the Hello with these features and this request id.
    #[must_use]
    pub fn of(features: u64, request: RequestId) -> Self {
        match NonZeroU64::new(request.0) {
            _ if features & features::FOUNDING_ID == 0 => Self::Unaware,
            None => Self::Blank,
            Some(number) => Self::Founding(FoundingId(number)),
        }
    }
}

/// Two hosts have the data of different rings with one name (the operator's fault). Both log this text.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error(
    "its data folder stems from another founding of the ring ({theirs}, and here it is {ours}): some \
     hosts have started a second ring on empty folders; stop those, and mount their real data \
     folders; to let a host give up its data and join, move its data folder away"
)]
pub struct OtherFounding {
    /// The founding of this host.
    pub ours: FoundingId,
    /// The founding of the peer.
    pub theirs: FoundingId,
}

impl OtherFounding {
    /// Whether this host's ring was founded after that of the peer.
    #[must_use]
    pub fn is_ours_later(self) -> bool {
        self.ours.0 > self.theirs.0
    }

    /// The same error as the peer sees it.
    #[must_use]
    pub(crate) const fn reversed(self) -> Self {
        Self {
            ours: self.theirs,
            theirs: self.ours,
        }
    }
}

#[cfg(test)]
mod tests {
    use FormatLevel::{Founding, Joining, New};

    use super::*;

    fn ids() -> [FoundingId; 2] {
        [1, 2].map(|ms| FoundingId::draw(ms, 0))
    }

    #[test]
    fn a_blank_host_takes_the_first_founding_that_it_meets_and_refuses_others() {
        let ([first, second], mut host) = (ids(), HostFounding::new(None, true));
        assert_eq!(host.meet(Told::Unaware), Ok(None));
        assert_eq!(host.meet(Told::Founding(first)), Ok(Some(first)));
        for theirs in [second, FoundingId::NONE] {
            let ours = first;
            let refusal = Err(OtherFounding { ours, theirs });
            assert_eq!(host.meet(Told::Founding(theirs)), refusal);
        }
        assert_eq!(host.handle_level(Joining, second), None);
        assert_eq!(host.handle_level(New, second), Some(first));
        assert_eq!(host.handle_level(Founding, second), None);
        for told in [Told::Unaware, Told::Blank, Told::Founding(first)] {
            assert_eq!(host.meet(told), Ok(Some(first)));
        }
    }

    #[test]
    fn only_a_founder_among_blank_hosts_that_do_not_merge_draws_a_number() {
        let [met, drawn] = ids();
        for (is_exclusive, told, own) in [
            (true, Told::Blank, drawn),
            (true, Told::Founding(met), met),
            (true, Told::Unaware, FoundingId::NONE),
            (false, Told::Blank, FoundingId::NONE),
        ] {
            let mut host = HostFounding::new(None, is_exclusive);
            host.meet(told).unwrap();
            assert_eq!(host.handle_level(Founding, drawn), Some(own), "{told:?}");
        }
    }

    #[test]
    fn the_numbers_tell_which_founding_is_later() {
        let ours = FoundingId::draw(1_800_000_000_001, 0);
        for theirs in [FoundingId::draw(1_800_000_000_000, !0), FoundingId::NONE] {
            let error = OtherFounding { ours, theirs };
            assert!(error.is_ours_later() && !error.reversed().is_ours_later());
        }
    }

    #[test]
    fn a_ring_that_merges_admits_any_founding() {
        let [ours, theirs] = ids();
        let mut host = HostFounding::new(Some(ours), false);
        assert_eq!(host.meet(Told::Founding(theirs)), Ok(Some(ours)));
    }

    #[test]
    fn a_founding_survives_its_text_and_its_hello() {
        for id in [
            FoundingId::NONE,
            FoundingId::draw(0, 0),
            FoundingId::draw(!0, !0),
        ] {
            assert_eq!(id.to_string().parse(), Ok(id));
            let request = FoundingId::request_id(Some(id));
            assert_eq!(Told::of(features::FOUNDING_ID, request), Told::Founding(id));
            assert_eq!(Told::of(0, request), Told::Unaware);
        }
        assert_ne!(FoundingId::draw(0, 0), FoundingId::NONE);
        for text in ["", "12", "0000000000000000", "zzzzzzzzzzzzzzzz"] {
            assert_eq!(text.parse::<FoundingId>(), Err(NoFoundingId));
        }
    }
}
