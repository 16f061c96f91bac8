//! Draws the kind, key and size of each request from the seed alone.
//!
//! Each thread has its own random generator and its own range of write numbers.

pub(crate) mod counters;
pub mod dataset;
pub(crate) mod inserts;
pub mod keyspace;
pub mod payload;
pub mod prefix;
pub mod schedule;
mod writes;
pub mod ycsb;

use std::sync::Arc;

use proto::message::LookupMode;
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;

use crate::workload::dataset::{Data, Dataset};
use crate::workload::keyspace::{KeyPicker, happens};
use crate::workload::payload::ValueSizes;
use crate::workload::ycsb::{Writes, Ycsb};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Get,
    Put,
    /// Add one to a counter. Reports count it as a put.
    Incr,
    /// Ask who owns a key.
    Lookup(LookupMode),
    /// Send a frame that the server returns.
    Echo,
}

impl Kind {
    /// In the order of [`Kind::index`].
    pub(crate) const NAMES: [&'static str; 4] = ["get", "put", "lookup", "echo"];

    /// Index into tables with one entry for each kind.
    pub(crate) const fn index(self) -> usize {
        match self {
            Self::Get => 0,
            Self::Put | Self::Incr => 1,
            Self::Lookup(_) => 2,
            Self::Echo => 3,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Request {
    pub(crate) kind: Kind,
    /// Index of the key in the key space.
    pub(crate) key: u64,
    /// Number stored in a written value: the thread in the upper bits, a counter in the lower.
    pub(crate) sequence: u64,
    /// Size of a written value or of an echo frame. A read with a size belongs to a
    /// read-modify-write: a value of this size is written when the read is answered.
    pub(crate) bytes: u32,
}

impl Request {
    /// The write that follows the answer to this request, if there is one.
    pub(crate) fn write_after(&self) -> Option<Self> {
        let follows = self.kind == Kind::Get && self.bytes > 0;
        follows.then_some(Self {
            kind: Kind::Put,
            ..*self
        })
    }
}

/// Shares of the kinds of request.
#[derive(Clone, PartialEq, Debug)]
pub struct Mix {
    /// Share of writes among reads and writes.
    pub put_ratio: f64,
    /// The standard mix to which the writes and the popularity of the keys belong, if any.
    pub ycsb: Option<Ycsb>,
    /// Share of lookups among all requests; native protocol only.
    pub lookup_ratio: f64,
    /// Lookups use these modes in rotation.
    pub lookup_modes: Vec<LookupMode>,
}

pub(crate) struct Workload {
    rng: Xoshiro256PlusPlus,
    picker: KeyPicker,
    sizes: ValueSizes,
    mix: Mix,
    writes: Writes,
    data: Arc<Dataset>,
    echo_bytes: Option<u32>,
    sequence: u64,
    lookups: usize,
}

impl Workload {
    /// The plan has been checked, so its key space is not empty.
    pub(crate) fn new(
        shape: &Data,
        mix: &Mix,
        data: &Arc<Dataset>,
        echo_bytes: Option<u32>,
        seed: u64,
        thread: u32,
    ) -> Self {
        let picker = KeyPicker::new(shape.keys, shape.popularity);
        Self {
            rng: Xoshiro256PlusPlus::seed_from_u64(!seed ^ (u64::from(thread) << 32)),
            picker: picker.expect("a checked plan has a key space"),
            sizes: shape.sizes.clone(),
            mix: mix.clone(),
            writes: mix.ycsb.map_or(Writes::Update, Ycsb::writes),
            data: data.clone(),
            echo_bytes,
            sequence: u64::from(thread) << THREAD_SHIFT | data.first_count,
            lookups: 0,
        }
    }

    #[inline(always)]
    pub(crate) fn draw(&mut self) -> Request {
        self.sequence += 1;
        if let Some(bytes) = self.echo_bytes {
            return Request {
                kind: Kind::Echo,
                key: 0,
                sequence: self.sequence,
                bytes,
            };
        }
        if self.writes == Writes::Insert {
            self.picker.grow(self.data.inserts.written());
        }
        let key = self.picker.draw(&mut self.rng);
        if happens(&mut self.rng, self.mix.lookup_ratio) {
            self.lookups += 1;
            let mode = self.mix.lookup_modes[self.lookups % self.mix.lookup_modes.len()];
            return Request {
                kind: Kind::Lookup(mode),
                key,
                sequence: self.sequence,
                bytes: 0,
            };
        }
        if happens(&mut self.rng, self.mix.put_ratio) {
            return match self.writes {
                Writes::Update if !self.data.counters.is_empty() => Request {
                    kind: Kind::Incr,
                    key,
                    sequence: self.sequence,
                    bytes: 0,
                },
                Writes::Update => self.put(key),
                Writes::Insert => self.put(self.data.inserts.add()),
                Writes::Modify => Request {
                    kind: Kind::Get,
                    ..self.put(key)
                },
            };
        }
        Request {
            kind: Kind::Get,
            key,
            sequence: self.sequence,
            bytes: 0,
        }
    }

    pub(crate) fn put(&mut self, key: u64) -> Request {
        self.sequence += 1;
        let bytes = self.sizes.draw(&mut self.rng);
        Request {
            kind: Kind::Put,
            key,
            sequence: self.sequence,
            bytes,
        }
    }
}

const THREAD_SHIFT: u32 = 48;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Plan;

    /// Draws 100,000 requests of a mix, of which each has been answered before the next one.
    fn draw(mix: &str) -> (Vec<Request>, u64) {
        let plan = Plan::of_mix(Ycsb::parse(mix).unwrap());
        let data = Arc::new(Dataset::new(&plan.data));
        let mut workload = plan.workload_of(0, &data);
        let mut next = || {
            let request = workload.draw();
            if request.kind == Kind::Put {
                data.inserts.end(request.key);
            }
            request
        };
        let requests = (0..100_000).map(|_| next()).collect();
        (requests, data.inserts.written())
    }

    #[test]
    fn the_mixes_have_the_shares_of_ycsb() {
        for (mix, updates, modifies) in [
            ("ycsb-a", 0.5, 0.0),
            ("ycsb-b", 0.05, 0.0),
            ("ycsb-c", 0.0, 0.0),
            ("ycsb-f", 0.0, 0.5),
        ] {
            let (requests, keys) = draw(mix);
            let share = |is: fn(&&Request) -> bool| {
                requests.iter().filter(is).count() as f64 / requests.len() as f64
            };
            let puts = share(|it| it.kind == Kind::Put);
            let modified = share(|it| it.write_after().is_some());
            assert!((puts - updates).abs() < 0.005, "{mix}: {puts}");
            assert!((modified - modifies).abs() < 0.005, "{mix}: {modified}");
            assert!(requests.iter().all(|it| it.key < 1_000) && keys == 1_000);
        }
    }

    #[test]
    fn mix_d_adds_keys_and_reads_the_newest_ones() {
        let (requests, keys) = draw("ycsb-d");
        let mut written = 1_000;
        let mut reads_of_newest = 0.0;
        let mut expected = 0.0;
        for request in &requests {
            if request.kind == Kind::Put {
                assert_eq!(request.key, written, "each write adds the next key");
                written += 1;
                continue;
            }
            assert!(request.key < written, "it is not written yet");
            reads_of_newest += f64::from(u8::from(request.key == written - 1));
            // The sum of n^-0.99 grows like the integral from the known sum of 1,000 terms.
            let norm = 7.728_95 + ((written as f64).powf(0.01) - 1_000f64.powf(0.01)) / 0.01;
            expected += 1.0 / norm;
        }
        assert_eq!(written, keys);
        assert!((keys as f64 - 6_000.0).abs() < 500.0, "{keys}");
        assert!(
            (reads_of_newest / expected - 1.0).abs() < 0.05,
            "{reads_of_newest} reads of the newest key, not {expected}"
        );
    }
}
