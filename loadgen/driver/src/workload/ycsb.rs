//! The standard mixes of requests of the Yahoo! Cloud Serving Benchmark (YCSB), by name.
//!
//! Reference: Cooper et al., *Benchmarking cloud serving systems with YCSB*, 2010.

use crate::workload::keyspace::Popularity;

/// A mix of reads and writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ycsb {
    /// Half of the requests update a value.
    A,
    /// 5 % of the requests update a value.
    B,
    /// All requests are reads.
    C,
    /// 5 % of the requests write a new key, and the newest keys are read most.
    D,
    /// Half of the requests read a value and write it again.
    F,
}

/// The way in which a write chooses its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Writes {
    /// It replaces the value of a key of the run.
    Update,
    /// It adds a key.
    Insert,
    /// It follows a read of the same key.
    Modify,
}

impl Ycsb {
    /// Parses a name of the command line. The error is one sentence for the operator.
    pub fn parse(text: &str) -> Result<Self, String> {
        let all = [Self::A, Self::B, Self::C, Self::D, Self::F];
        let found = all.into_iter().find(|mix| mix.name() == text);
        found.ok_or_else(|| match text {
            "ycsb-e" => "ycsb-e scans ranges of keys, which Chordite does not have".to_owned(),
            _ => format!("the mixes are {}", all.map(Self::name).join(", ")),
        })
    }

    /// The name used on the command line and in the summary.
    #[must_use]
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::A => "ycsb-a",
            Self::B => "ycsb-b",
            Self::C => "ycsb-c",
            Self::D => "ycsb-d",
            Self::F => "ycsb-f",
        }
    }

    /// The share of requests that write.
    pub const fn put_ratio(self) -> f64 {
        match self {
            Self::A | Self::F => 0.5,
            Self::B | Self::D => 0.05,
            Self::C => 0.0,
        }
    }

    pub const fn writes(self) -> Writes {
        match self {
            Self::A | Self::B | Self::C => Writes::Update,
            Self::D => Writes::Insert,
            Self::F => Writes::Modify,
        }
    }

    pub const fn popularity(self) -> Popularity {
        match self {
            Self::A | Self::B | Self::C | Self::F => Popularity::ScrambledZipf { theta: THETA },
            Self::D => Popularity::Latest { theta: THETA },
        }
    }
}

/// The exponent of all mixes.
const THETA: f64 = 0.99;
