//! Scripts of requests for a shard and its log. A seed makes a script, and there is one theme for
//! each thing that a log does.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::LazyLock;
use std::time::Duration;

use harness::random::Dice;
use proto::key::Key;
use proto::slot::Slot;
use storage::wal::cipher::MasterKey;
use storage::wal::settings::{LogConfig, SEGMENT_BYTES_MIN, SyncPolicy};

/// One step of a script.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// Store a value.
    Put {
        /// The number of the key, see [`key_of`].
        key: u16,
        /// Length of the value.
        bytes: usize,
        /// Lifetime in seconds.
        ttl_s: u32,
    },
    /// Delete a key.
    Delete {
        /// The number of the key, see [`key_of`].
        key: u16,
    },
    /// Read a key.
    Get {
        /// The number of the key, see [`key_of`].
        key: u16,
    },
    /// Let time pass.
    Rest {
        ms: u64,
    },
    Settle,
    /// Close the log and start again.
    Restart,
}

/// The kind of requests in a script.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Theme {
    /// Keys that are written once.
    Puts,
    /// Few keys, written again and again.
    Overwrites,
    /// Keys that are written and deleted.
    Deletes,
    /// Short and long lifetimes for the same keys, with pauses in which the short ones end.
    Expiry,
    /// Long values, which fill one segment after the other.
    Rotation,
    /// Few live records among many dead ones, so that segments are compacted and used again.
    Compaction,
    /// Restarts.
    Restarts,
    /// A mixture of everything.
    Mixture,
}

/// A script and the sync policy of its log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Script {
    pub theme: Theme,
    /// When a record counts as durable.
    pub sync: SyncPolicy,
    /// The seed of everything else.
    pub seed: u64,
}

impl Theme {
    pub const ALL: [Self; 8] = [
        Self::Puts,
        Self::Overwrites,
        Self::Deletes,
        Self::Expiry,
        Self::Rotation,
        Self::Compaction,
        Self::Restarts,
        Self::Mixture,
    ];
}

impl Script {
    /// The settings of the log. Its segments are small; a quarter of the seeds has larger ones.
    #[must_use]
    pub fn config(&self) -> LogConfig {
        let mut dice = Dice::new(self.seed ^ 0x5e7);
        let factor = if dice.one_in(4) { 2 } else { 1 };
        LogConfig {
            node: 7,
            shard: 3,
            segment_bytes: SEGMENT_BYTES_MIN * factor,
            sync: self.sync,
            space_percent: 200,
            seed: self.seed,
        }
    }

    /// Every third seed encrypts its log.
    #[must_use]
    pub fn key(&self) -> Option<MasterKey> {
        (self.seed % 3 == 2).then_some(MasterKey::new([7; 32]))
    }

    /// The steps of the script: `count` random ones, and then a rest.
    #[must_use]
    pub fn actions(&self, count: usize) -> Vec<Action> {
        let mut dice = Dice::new(self.seed);
        let mut actions = Vec::new();
        for _ in 0..count {
            actions.push(self.action(&mut dice, actions.len()));
        }
        actions.push(Action::Settle);
        // After a rest, the log writes an empty batch that attests the ones before it.
        actions.push(Action::Rest { ms: 30 });
        actions.push(Action::Settle);
        actions
    }

    fn action(&self, dice: &mut Dice, at: usize) -> Action {
        match dice.below(20) {
            0 => return Action::Rest { ms: dice.below(60) },
            1 if dice.one_in(2) => return Action::Settle,
            2 | 3 => return Action::Get { key: key(dice, 12) },
            _ => {}
        }
        match self.theme {
            Theme::Puts => put(u16::try_from(at).unwrap_or(0), 10 + dice.below(600), LONG_S),
            Theme::Overwrites => put(key(dice, 4), 10 + dice.below(2_000), LONG_S),
            Theme::Deletes => match dice.below(5) {
                0 | 1 => Action::Delete { key: key(dice, 6) },
                _ => put(key(dice, 6), 10 + dice.below(1_500), LONG_S),
            },
            Theme::Expiry => match dice.below(8) {
                0 => Action::Rest {
                    ms: 1_000 + dice.below(2_000),
                },
                1 => Action::Delete { key: key(dice, 6) },
                2 | 3 => put(key(dice, 6), 10 + dice.below(3_000), LONG_S),
                _ => put(key(dice, 6), 10 + dice.below(3_000), lifetime(dice)),
            },
            Theme::Rotation => put(key(dice, 40), 4_000 + dice.below(4_000), LONG_S),
            Theme::Compaction => match dice.below(12) {
                0 => Action::Delete { key: key(dice, 12) },
                1 => put(key(dice, 12), 4_000 + dice.below(4_000), lifetime(dice)),
                2 => Action::Rest {
                    ms: 500 + dice.below(1_500),
                },
                3 => put(20 + key(dice, 12), 10 + dice.below(500), LONG_S),
                _ => put(key(dice, 3), 4_000 + dice.below(4_000), LONG_S),
            },
            Theme::Restarts => match dice.below(14) {
                0 => Action::Restart,
                1 => Action::Delete { key: key(dice, 8) },
                _ => put(key(dice, 8), 10 + dice.below(7_000), LONG_S),
            },
            Theme::Mixture => match dice.below(24) {
                0 => Action::Restart,
                1..=3 => Action::Delete { key: key(dice, 10) },
                4 => Action::Rest {
                    ms: dice.below(3_000),
                },
                5..=7 => put(key(dice, 10), 10 + dice.below(7_990), lifetime(dice)),
                _ => put(key(dice, 10), 10 + dice.below(7_990), LONG_S),
            },
        }
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let policy = POLICIES.iter().find(|(_, sync)| *sync == self.sync);
        let policy = policy.map_or("other", |(name, _)| name);
        let theme = format!("{:?}", self.theme).to_lowercase();
        write!(f, "{theme}/{policy}/{}", self.seed)
    }
}

impl FromStr for Script {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("`{text}` is not a script: use THEME/POLICY/SEED");
        let mut words = text.split('/');
        let (theme, policy, seed) = (words.next(), words.next(), words.next());
        let themes = Theme::ALL.into_iter();
        let mut same = themes.filter(|it| Some(&*format!("{it:?}").to_lowercase()) == theme);
        let policy = POLICIES.iter().find(|(name, _)| Some(*name) == policy);
        Ok(Self {
            theme: same.next().ok_or_else(wrong)?,
            sync: policy.ok_or_else(wrong)?.1,
            seed: seed.and_then(|seed| seed.parse().ok()).ok_or_else(wrong)?,
        })
    }
}

/// The key with this number.
#[must_use]
pub fn key_of(number: u16) -> Key {
    NAMED
        .get(&number)
        .map_or_else(|| plain_key(number), |(key, _)| *key)
}

/// The long name of the key with this number, if it has one.
pub(crate) fn name_of(number: u16) -> Option<&'static [u8]> {
    NAMED.get(&number).map(|(_, name)| name.as_bytes())
}

/// The number of a key made by [`key_of`].
pub(crate) fn number_of(key: &Key) -> Option<usize> {
    let plain = u16::from_be_bytes([key.as_bytes()[0], key.as_bytes()[1]]);
    let mut numbers = [plain].into_iter().chain(NAMED.keys().copied());
    numbers
        .find(|number| key_of(*number) == *key)
        .map(usize::from)
}

/// Every fourth of the first keys is the hash of a name, in the slot of its plain key.
static NAMED: LazyLock<BTreeMap<u16, (Key, String)>> = LazyLock::new(|| {
    let named = |number: u16| {
        let slot = plain_key(number).slot();
        let tag = (0..u32::MAX).find(|tag| Slot::of_name(tag.to_string().as_bytes()) == slot)?;
        let name = format!("{{{tag}}}{}", "n".repeat(33 + usize::from(number)));
        Some((number, (Key::from_name(&name), name)))
    };
    (1..32).step_by(4).filter_map(named).collect()
});

fn plain_key(number: u16) -> Key {
    let mut bytes = [0; 32];
    bytes[..2].copy_from_slice(&number.to_be_bytes());
    Key::from_bytes(bytes)
}

/// A value of this length. Every seed gives a different one.
#[must_use]
pub(crate) fn value_of(seed: u64, bytes: usize) -> Vec<u8> {
    let mut value = vec![0; bytes];
    Dice::new(seed).fill(&mut value);
    value
}

/// The sync policies of a log, by name.
pub const POLICIES: [(&str, SyncPolicy); 3] = [
    ("always", SyncPolicy::Always),
    ("interval", SyncPolicy::Interval(Duration::from_millis(25))),
    ("never", SyncPolicy::Never),
];

fn key(dice: &mut Dice, keys: u64) -> u16 {
    u16::try_from(dice.below(keys)).expect("few keys")
}

fn put(key: u16, bytes: u64, ttl_s: u32) -> Action {
    let bytes = usize::try_from(bytes).expect("short values");
    Action::Put { key, bytes, ttl_s }
}

fn lifetime(dice: &mut Dice) -> u32 {
    u32::try_from(1 + dice.below(4)).expect("seconds")
}

/// A lifetime in seconds that is longer than any script.
const LONG_S: u32 = 100_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_replay_by_name() {
        for theme in Theme::ALL {
            for (_, sync) in POLICIES {
                let seed = 12;
                let script = Script { theme, sync, seed };
                assert_eq!(script.to_string().parse(), Ok(script));
                assert_eq!(script.actions(30), script.actions(30));
            }
        }
        assert!("puts/sometimes/1".parse::<Script>().is_err());
    }
}
