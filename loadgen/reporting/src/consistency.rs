//! Whether nodes that look up the same key at the same time name the same owner.
//!
//! Reference: Rhea et al., *Handling Churn in a DHT*, 2004.

use std::fmt;
use std::iter::Sum;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consistency {
    pub lookups: u64,
    /// The lookups that have named an owner.
    pub completed: u64,
    /// The lookups that have named the same owner as more than half of their group.
    pub consistent: u64,
}

impl Consistency {
    /// Judges one group by the owner that each of its lookups has named, if any.
    pub fn of<T: PartialEq>(owners: &[Option<T>]) -> Self {
        let named = || owners.iter().flatten();
        let votes = named().map(|owner| named().filter(|it| *it == owner).count());
        let majority = votes.max().filter(|it| 2 * it > owners.len());
        Self {
            lookups: owners.len() as u64,
            completed: named().count() as u64,
            consistent: majority.unwrap_or(0) as u64,
        }
    }

    /// The share of the completed lookups that are not consistent, from 0 to 1.
    pub(crate) fn inconsistent_share(&self) -> Option<f64> {
        (self.completed > 0).then(|| 1.0 - self.consistent as f64 / self.completed as f64)
    }
}

impl Sum for Consistency {
    fn sum<I: Iterator<Item = Self>>(groups: I) -> Self {
        groups.fold(Self::default(), |sum, it| Self {
            lookups: sum.lookups + it.lookups,
            completed: sum.completed + it.completed,
            consistent: sum.consistent + it.consistent,
        })
    }
}

impl fmt::Display for Consistency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} simultaneous lookups: {} completed, {} consistent",
            self.lookups, self.completed, self.consistent
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lookups_of_a_majority_are_consistent() {
        let group = |owners: &str| {
            Consistency::of(&Vec::from_iter(
                owners.chars().map(|it| (it != '-').then_some(it)),
            ))
        };
        let cases = [
            ("aaaaaaaaaa", 10, 10),
            ("baaaaaabc-", 9, 6),
            ("aaaaabbbbb", 10, 0),
            ("aaaabbbccc", 10, 0),
            ("aaaaa-----", 5, 0),
            ("----------", 0, 0),
            ("aab", 3, 2),
        ];
        for (owners, completed, consistent) in cases {
            let it = group(owners);
            assert_eq!(
                (it.completed, it.consistent),
                (completed, consistent),
                "{owners}"
            );
        }
        let all: Consistency = ["aaab", "aaab-"].map(group).into_iter().sum();
        assert_eq!((all.lookups, all.inconsistent_share()), (9, Some(0.25)));
        assert_eq!(group("--").inconsistent_share(), None);
    }
}
