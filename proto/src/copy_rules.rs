//! The settings of a node that concern the copies of values, and that its peers should know.

use std::fmt;
use std::time::Duration;

use crate::peer::is_plain_name;

/// The settings of a node's copies. Nodes with other settings work together, but the ring then
/// promises no more than the weaker ones allow. Of `replication`, the largest value holds.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct CopyRules {
    /// Hosts that have a copy of each value (`replication`).
    pub replication: u8,
    /// Hosts that must have a write before it is acknowledged (`write_quorum`).
    pub write_quorum: u8,
    /// Silence after which a host counts as out of reach (`reach_timeout`), in milliseconds.
    pub reach_timeout_ms: u32,
    /// The longest time for which a deleted value is remembered (`tombstone_age`), in seconds.
    pub tombstone_age_s: u32,
    /// The zone of the node (`zone`). Nodes of one ring may have different ones.
    pub zone: Zone,
}

impl CopyRules {
    /// The settings that should be equal and are not: the name, this node's value and the other
    /// node's value.
    #[must_use]
    pub fn differences(&self, other: &Self) -> Vec<(&'static str, String, String)> {
        let values = |rules: &Self| {
            let reach_timeout = Duration::from_millis(rules.reach_timeout_ms.into());
            let tombstone_age = Duration::from_secs(rules.tombstone_age_s.into());
            [
                ("replication", rules.replication.to_string()),
                ("write_quorum", rules.write_quorum.to_string()),
                ("reach_timeout", format!("{reach_timeout:?}")),
                ("tombstone_age", format!("{tombstone_age:?}")),
            ]
        };
        let pairs = values(self).into_iter().zip(values(other));
        let unequal = pairs.filter(|((_, own), (_, theirs))| own != theirs);
        unequal
            .map(|((name, own), (_, theirs))| (name, own, theirs))
            .collect()
    }
}

/// The name of a zone: a part of the network that may fail as a whole, such as a rack or a data
/// centre. Blank if the node has none.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Zone([u8; ZONE_BYTES_MAX]);

impl Zone {
    /// Reads a name of letters, digits, `-`, `_` and `.`, or a blank text.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let is_valid = text.is_empty() || is_plain_name(text, ZONE_BYTES_MAX);
        let mut bytes = [0; ZONE_BYTES_MAX];
        let place = bytes.get_mut(..text.len()).filter(|_| is_valid)?;
        place.copy_from_slice(text.as_bytes());
        Some(Self(bytes))
    }

    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        let name = self.0.split(|byte| *byte == 0).next();
        str::from_utf8(name.unwrap_or_default()).unwrap_or_default()
    }

    /// Whether the node has no zone.
    #[must_use]
    pub fn is_blank(&self) -> bool {
        *self == Self::default()
    }
}

impl fmt::Debug for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The most bytes of a zone's name.
pub const ZONE_BYTES_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_is_read_and_shown() {
        for name in ["", "a", "eu-west_1.b", &"z".repeat(ZONE_BYTES_MAX)] {
            let zone = Zone::parse(name).expect(name);
            assert_eq!(zone.as_str(), name);
        }
        for wrong in ["a b", "ü", "a\0b", &"z".repeat(ZONE_BYTES_MAX + 1)] {
            assert_eq!(Zone::parse(wrong), None, "{wrong:?}");
        }
    }

    #[test]
    fn only_settings_that_should_be_equal_are_compared() {
        let own = CopyRules {
            replication: 3,
            write_quorum: 2,
            reach_timeout_ms: 500,
            tombstone_age_s: 60,
            zone: Zone::default(),
        };
        let zone = Zone::parse("a").expect("valid");
        assert_eq!(own.differences(&CopyRules { zone, ..own }), []);
        let other = CopyRules {
            write_quorum: 1,
            reach_timeout_ms: 1_500,
            ..own
        };
        let differences = [
            ("write_quorum", "2".to_owned(), "1".to_owned()),
            ("reach_timeout", "500ms".to_owned(), "1.5s".to_owned()),
        ];
        assert_eq!(own.differences(&other), differences);
    }
}
