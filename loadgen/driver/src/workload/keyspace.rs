//! The keys of a run and how often each is requested.
//!
//! Key `index` is 32 bytes computed from the data seed, so runs with the same data seed share their
//! keys. Indices are drawn uniformly, by Zipf's law, or from a hot and a cold part. A key's
//! position on the ring is independent of its index.

use proto::key::{KEY_BYTES, Key};
use rand::distr::Distribution as _;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, RngExt};
use rand_distr::Zipf;

/// How often each key is requested.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Popularity {
    /// All keys are equally popular.
    Uniform,
    /// The key of rank i has a weight of i^−theta, with theta ≥ 0.
    Zipf {
        /// YCSB uses 0.99.
        theta: f64,
    },
    /// The first tenth of the keys receives 90 % of the requests.
    HotCold,
    /// Zipf's law over ten billion ranks, each of which belongs to one of the keys. YCSB calls it
    /// `zipfian`. The most popular keys are less popular than with `Zipf`.
    ScrambledZipf { theta: f64 },
    /// Zipf's law, with the newest key as the most popular one.
    Latest { theta: f64 },
}

impl Popularity {
    /// The name used on the command line and in the summary.
    #[must_use]
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Zipf { .. } => "zipf",
            Self::HotCold => "hot-cold",
            Self::ScrambledZipf { .. } => "scrambled-zipf",
            Self::Latest { .. } => "latest",
        }
    }

    /// The exponent of the Zipf distribution.
    #[must_use]
    pub(crate) const fn theta(self) -> Option<f64> {
        match self {
            Self::Uniform | Self::HotCold => None,
            Self::Zipf { theta } | Self::ScrambledZipf { theta } | Self::Latest { theta } => {
                Some(theta)
            }
        }
    }
}

/// Key `index` of the data set `data_seed`. Distinct indices give distinct keys.
#[must_use]
pub fn key(data_seed: u64, index: u64) -> Key {
    let mut bytes = [0; KEY_BYTES];
    for (word, chunk) in (0u64..).zip(bytes.chunks_exact_mut(8)) {
        let salt = data_seed.wrapping_add(word.wrapping_mul(KEY_WORD_SALT));
        chunk.copy_from_slice(&mix(index ^ mix(salt)).to_le_bytes());
    }
    Key::from_bytes(bytes)
}

#[derive(Clone, Debug)]
pub struct KeyPicker {
    keys: u64,
    law: Law,
}

#[derive(Clone, Debug)]
enum Law {
    Uniform,
    Zipf(Zipf<f64>),
    HotCold,
    ScrambledZipf(Zipf<f64>),
    Latest { zipf: Zipf<f64>, theta: f64 },
}

impl KeyPicker {
    /// Returns `None` if there are no keys or if theta is negative or not a number.
    #[must_use]
    pub fn new(keys: u64, popularity: Popularity) -> Option<Self> {
        let law = match popularity {
            Popularity::Uniform => Law::Uniform,
            // Exact rejection sampling needs no table, so that any number of keys is set up at
            // once.
            Popularity::Zipf { theta } => Law::Zipf(Zipf::new(keys as f64, theta).ok()?),
            Popularity::HotCold => Law::HotCold,
            Popularity::ScrambledZipf { theta } => {
                Law::ScrambledZipf(Zipf::new(SCRAMBLED_RANKS, theta).ok()?)
            }
            Popularity::Latest { theta } => {
                let zipf = Zipf::new(keys as f64, theta).ok()?;
                Law::Latest { zipf, theta }
            }
        };
        (keys > 0).then_some(Self { keys, law })
    }

    /// Makes the keys below `keys` the ones to choose from, if their law follows the newest key.
    pub(crate) fn grow(&mut self, keys: u64) {
        if keys != self.keys
            && let Law::Latest { zipf, theta } = &mut self.law
            && let Ok(grown) = Zipf::new(keys as f64, *theta)
        {
            *zipf = grown;
            self.keys = keys;
        }
    }

    /// Draws an index below the number of keys.
    pub(crate) fn draw(&self, rng: &mut Xoshiro256PlusPlus) -> u64 {
        match &self.law {
            Law::Zipf(zipf) => (zipf.sample(rng) as u64).clamp(1, self.keys) - 1,
            Law::ScrambledZipf(zipf) => mix(zipf.sample(rng) as u64) % self.keys,
            Law::Latest { zipf, .. } => self.keys - (zipf.sample(rng) as u64).clamp(1, self.keys),
            Law::Uniform => scale(rng.next_u64(), self.keys),
            Law::HotCold => {
                let hot = (self.keys / HOT_PART).max(1);
                if self.keys == hot || happens(rng, HOT_SHARE) {
                    scale(rng.next_u64(), hot)
                } else {
                    hot + scale(rng.next_u64(), self.keys - hot)
                }
            }
        }
    }
}

/// Returns true with probability `share`.
pub(crate) fn happens(rng: &mut Xoshiro256PlusPlus, share: f64) -> bool {
    share > 0.0 && rng.random::<f64>() < share
}

/// Maps 64 random bits evenly to `0..below` (Lemire's multiplication). The bias is below 2^−32 for
/// every key space that fits on a disk.
fn scale(random: u64, below: u64) -> u64 {
    let product = u128::from(random) * u128::from(below);
    (product >> 64) as u64
}

/// The finalizer of SplitMix64: a bijection that spreads every bit.
pub(crate) const fn mix(mut x: u64) -> u64 {
    x = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// The number of ranks in YCSB's `ScrambledZipfianGenerator`.
const SCRAMBLED_RANKS: f64 = 1e10;

/// One key in `HOT_PART` is hot. The hot keys receive `HOT_SHARE` of the requests.
const HOT_PART: u64 = 10;
const HOT_SHARE: f64 = 0.9;

const KEY_WORD_SALT: u64 = 0xd6e8_feb8_6659_fd93;

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;
    use std::collections::HashSet;

    fn draws(keys: u64, popularity: Popularity, count: usize) -> Vec<u64> {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(5);
        let picker = KeyPicker::new(keys, popularity).unwrap();
        let mut seen = vec![0; keys as usize];
        for _ in 0..count {
            seen[picker.draw(&mut rng) as usize] += 1;
        }
        seen
    }

    #[test]
    fn keys_are_distinct_and_depend_on_the_data_seed() {
        let keys: HashSet<_> = (0..10_000).map(|index| key(1, index)).collect();
        assert_eq!(keys.len(), 10_000);
        assert!(!keys.contains(&key(2, 0)));
    }

    #[test]
    fn uniform_draws_reach_all_keys_alike() {
        let seen = draws(10, Popularity::Uniform, 100_000);
        assert!(
            seen.iter().all(|&count| (9_500..10_500).contains(&count)),
            "{seen:?}"
        );
    }

    #[test]
    fn zipf_draws_follow_the_law() {
        let theta = 0.99;
        let seen = draws(1_000, Popularity::Zipf { theta }, 1_000_000);
        let norm: f64 = (1..=1_000).map(|rank| f64::from(rank).powf(-theta)).sum();
        for rank in [1u32, 2, 3, 10, 100] {
            let want = 1e6 * f64::from(rank).powf(-theta) / norm;
            let got = seen[rank as usize - 1] as f64;
            assert!(
                (got / want - 1.0).abs() < 0.1,
                "rank {rank}: {got} instead of {want}"
            );
        }
        assert!(seen[999] > 0);
    }

    #[test]
    fn scrambled_ranks_have_the_weights_of_ycsb() {
        let (keys, theta) = (1_000, 0.99);
        let seen = draws(keys, Popularity::ScrambledZipf { theta }, 1_000_000);
        // Add up the weights of the first million ranks; the rest is spread evenly over the keys.
        let mut weights = vec![0.0; keys as usize];
        for rank in 1..=1_000_000u32 {
            weights[(mix(rank.into()) % keys) as usize] += f64::from(rank).powf(-theta);
        }
        let rest = (YCSB_ZETA - weights.iter().sum::<f64>()) / keys as f64;
        for (key, (&seen, weight)) in seen.iter().zip(weights).enumerate() {
            let want = 1e6 * (weight + rest) / YCSB_ZETA;
            assert!(
                (seen as f64 - want).abs() < 6.0 * want.sqrt(),
                "key {key}: {seen} instead of {want}"
            );
        }
    }

    #[test]
    fn the_newest_keys_are_the_most_popular() {
        let theta = 0.99;
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(5);
        let mut picker = KeyPicker::new(10, Popularity::Latest { theta }).unwrap();
        picker.grow(1_000);
        let mut seen = vec![0; 1_000];
        (0..1_000_000).for_each(|_| seen[picker.draw(&mut rng) as usize] += 1);
        let norm: f64 = (1..=1_000).map(|rank| f64::from(rank).powf(-theta)).sum();
        for (age, &seen) in seen.iter().rev().enumerate() {
            let want = 1e6 * (age as f64 + 1.0).powf(-theta) / norm;
            assert!(
                (f64::from(seen) - want).abs() < 6.0 * want.sqrt(),
                "age {age}: {seen} instead of {want}"
            );
        }
    }

    /// The sum of all weights, as it stands in YCSB's `ScrambledZipfianGenerator`.
    const YCSB_ZETA: f64 = 26.469_028_201_783_02;

    #[test]
    fn nine_of_ten_draws_are_hot() {
        let seen = draws(100, Popularity::HotCold, 100_000);
        let hot: u64 = seen[..10].iter().sum();
        assert!((89_000..91_000).contains(&hot), "{hot}");
        assert!(seen.iter().all(|&count| count > 50), "{seen:?}");
        assert_eq!(draws(1, Popularity::HotCold, 10), [10]);
    }

    #[test]
    fn one_key_and_no_key() {
        assert_eq!(draws(1, Popularity::Zipf { theta: 1.0 }, 10), [10]);
        assert!(KeyPicker::new(0, Popularity::Uniform).is_none());
        assert!(KeyPicker::new(5, Popularity::Zipf { theta: -1.0 }).is_none());
    }
}
