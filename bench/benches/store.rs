//! The store of one shard beside a standard hash map: reads singly and in two passes, puts, and
//! expiry. The group `index` compares the store's index with `hashbrown::HashTable`.
//!
//! First it prints how much memory a million records need besides their keys and values, by the
//! store's own accounting and by the resident memory of the process.
//!
//! `cargo bench -p chordite-benches --bench store`

#![allow(clippy::unwrap_used, reason = "a panic is how a benchmark fails")]

use std::collections::HashMap;
use std::hint::black_box;
use std::time::{Duration, Instant};

use criterion::measurement::WallTime;
use criterion::{BatchSize, BenchmarkGroup, Criterion, Throughput, criterion_group};
use hashbrown::HashTable;
use proto::key::Key;
use proto::time::Now;
use proto::version::Version;
use storage::store::record::Record;
use storage::store::{PutOutcome, SLOT_TABLE_BYTES, Store, StoreLimits};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The same allocator as in the node, so that the resident memory is the same.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    report_memory(64);
    benches();
    Criterion::default().configure_from_args().final_summary();
}

criterion_group! {
    name = benches;
    config = Criterion::default().measurement_time(Duration::from_secs(3)).sample_size(20);
    targets = reads, index, puts, expiry
}

/// 32 bytes that look random but follow from `number`.
fn key(number: u64) -> Key {
    let mut bytes = [0; 32];
    for (at, word) in bytes.chunks_exact_mut(8).enumerate() {
        word.copy_from_slice(&mix(number * 4 + at as u64).to_le_bytes());
    }
    Key::from_bytes(bytes)
}

/// The finalizer of SplitMix64.
fn mix(number: u64) -> u64 {
    let z = number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let z = (z ^ z >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ z >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ z >> 31
}

fn put(store: &mut Store, number: u64, stamp: u64, expiry_ms: u64, value: &[u8]) -> PutOutcome {
    let version = Version { stamp, source: 1 };
    let record = Record::new(key(number), version, expiry_ms, value);
    store.put(&record, Now::at_ms(1000)).expect("there is room")
}

fn filled(records: u64, value: &[u8], expiry_ms: impl Fn(u64) -> u64) -> Store {
    let mut store = empty();
    for number in 0..records {
        put(&mut store, number, 1, expiry_ms(number), value);
    }
    store
}

fn empty() -> Store {
    Store::new(
        StoreLimits {
            memory_max: u64::MAX,
        },
        0x5eed,
    )
}

fn report_memory(value_bytes: usize) {
    let before = resident_bytes();
    let store = filled(RECORDS, &vec![7; value_bytes], |number| 3_600_000 + number);
    let resident = resident_bytes() - before;
    let above = |bytes: u64| (bytes as f64 - store.payload_bytes() as f64) / RECORDS as f64;
    println!(
        "{RECORDS} records of 32 + {value_bytes} bytes: {:.1} B of overhead for each by the \
         store's accounting, {:.1} B by resident memory",
        above(store.bytes_used()),
        above(resident),
    );
}

fn resident_bytes() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").expect("Linux has /proc");
    let pages = statm
        .split(' ')
        .nth(1)
        .and_then(|pages| pages.parse::<u64>().ok());
    pages.expect("the second word is a number of pages") * 4096
}

/// Keys in an order that no cache can predict.
fn shuffled(count: u64, records: u64) -> Vec<Key> {
    (0..count)
        .map(|at| key(mix(at ^ 0xabcd) % records))
        .collect()
}

fn reads(criterion: &mut Criterion) {
    for records in [10_000, RECORDS] {
        let mut group = criterion.benchmark_group(format!("get hit of {records}"));
        group.throughput(Throughput::Elements(BATCH as u64));
        let store = filled(records, &[7; 64], |_| 0);
        let map: HashMap<[u8; 32], Box<[u8]>> = (0..records)
            .map(|n| (*key(n).as_bytes(), vec![7; 64].into()))
            .collect();
        let keys = shuffled(1 << 18, records);
        let mut batches = keys.chunks_exact(BATCH).cycle();
        let mut out = [0; 64];
        group.bench_function("HashMap", |bench| {
            bench.iter(|| {
                for key in batches.next().unwrap() {
                    out.copy_from_slice(&map[key.as_bytes()]);
                    black_box(&mut out);
                }
            });
        });
        group.bench_function("store, singly", |bench| {
            bench.iter(|| {
                for key in batches.next().unwrap() {
                    out.copy_from_slice(store.get(key, 1).unwrap().value);
                    black_box(&mut out);
                }
            });
        });
        for turn in [4, 16, BATCH] {
            group.bench_function(format!("store, {turn} at a time"), |bench| {
                let mut probes = Vec::with_capacity(turn);
                bench.iter(|| {
                    for keys in batches.next().unwrap().chunks_exact(turn) {
                        probes.clear();
                        probes.extend(keys.iter().map(|key| store.prepare(key)));
                        probes.iter_mut().for_each(|probe| store.warm(probe));
                        for (key, &probe) in keys.iter().zip(&probes) {
                            let read = store.get_probed(probe, key, 1).unwrap();
                            out.copy_from_slice(read.value);
                            black_box(&mut out);
                        }
                    }
                });
            });
        }
        group.finish();
    }
}

/// The store beside a `HashTable` with the same hash function and the same layout of records.
fn index(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("index");
    group.throughput(Throughput::Elements(16));
    let store = filled(RECORDS, &[7; 64], |_| 0);
    let single = |(), key: &Key| store.get(key, 1).unwrap().value;
    read(&mut group, "store, singly", |_| (), |()| (), single);
    let prepare = |key: &Key| store.prepare(key);
    let warm = |probe: &mut _| store.warm(probe);
    let get = |probe, key: &Key| store.get_probed(probe, key, 1).unwrap().value;
    read(&mut group, "store, two passes", prepare, warm, get);
    let mut table = TableStore::new();
    (0..RECORDS).for_each(|number| table.insert(number));
    let prepare = |key: &Key| hash(key.as_bytes());
    let warm = |hash: &mut u64| table.touch(*hash);
    let get = |hash, key: &Key| table.find(hash, key).unwrap();
    let single = |(), key: &Key| get(prepare(key), key);
    read(&mut group, "HashTable, singly", |_| (), |()| (), single);
    read(&mut group, "HashTable, two passes", prepare, warm, get);

    group.throughput(Throughput::Elements(RECORDS));
    group.measurement_time(Duration::from_secs(10));
    group.sample_size(10);
    // The store's memory besides its table of slots and its slab, whose pages have 32 KiB and hold
    // 240 records of this length.
    let index_bytes = |store: &Store| {
        store.bytes_used() - SLOT_TABLE_BYTES - store.len().div_ceil(240) * 32 * 1024
    };
    let insert = |store: &mut Store, number| _ = put(store, number, 1, 0, &[7; 64]);
    fill(&mut group, "store", empty, insert, index_bytes);
    let index_bytes = |table: &TableStore| table.places.allocation_size() as u64;
    let (new, insert) = (TableStore::new, TableStore::insert);
    fill(&mut group, "HashTable", new, insert, index_bytes);
    group.finish();
}

/// Reads 16 keys in an iteration: `prepare` and `warm` see all of them before the first `get`.
fn read<'a, P: Copy>(
    group: &mut BenchmarkGroup<'_, WallTime>,
    name: &str,
    prepare: impl Fn(&Key) -> P,
    warm: impl Fn(&mut P),
    get: impl Fn(P, &Key) -> &'a [u8],
) {
    let keys = shuffled(1 << 18, RECORDS);
    let mut batches = keys.chunks_exact(16).cycle();
    let mut probes = Vec::with_capacity(16);
    let mut out = [0; 64];
    group.bench_function(name, |bench| {
        bench.iter(|| {
            let keys = batches.next().unwrap();
            probes.clear();
            probes.extend(keys.iter().map(&prepare));
            probes.iter_mut().for_each(&warm);
            for (key, &probe) in keys.iter().zip(&probes) {
                out.copy_from_slice(get(probe, key));
                black_box(&mut out);
            }
        });
    });
}

/// Inserts a million records in an iteration. At the end it prints the longest insert, and the
/// memory of the index during the second half of the inserts.
fn fill<T>(
    group: &mut BenchmarkGroup<'_, WallTime>,
    name: &str,
    new: impl Fn() -> T,
    insert: impl Fn(&mut T, u64),
    index_bytes: impl Fn(&T) -> u64,
) {
    // The shortest time of each insert. An insert that makes the index grow is slow in every
    // iteration; one that the system interrupts is slow only once.
    let mut times = vec![Duration::MAX; RECORDS as usize];
    let (mut least, mut most) = (f64::MAX, 0f64);
    group.bench_function(format!("{name}, a million inserts"), |bench| {
        bench.iter(|| {
            let mut records = new();
            for (number, shortest) in (0..RECORDS).zip(&mut times) {
                let start = Instant::now();
                insert(&mut records, number);
                *shortest = start.elapsed().min(*shortest);
                if number >= RECORDS / 2 {
                    let bytes = index_bytes(&records) as f64 / (number + 1) as f64;
                    (least, most) = (least.min(bytes), most.max(bytes));
                }
            }
        });
    });
    if let Some(longest) = times.iter().max().filter(|_| most > 0.0) {
        println!("{name}: longest insert {longest:.1?}, index {least:.1} to {most:.1} B a record");
    }
}

/// Records in a `Vec`, found by a `HashTable` of their places. They are laid out as in the store's
/// slab: the expiry at 18, the key at 32 and the value at 72.
struct TableStore {
    places: HashTable<u32>,
    records: Vec<[u8; 136]>,
}

impl TableStore {
    /// The records have their memory from the start, so that only the index grows.
    fn new() -> Self {
        let (places, records) = (HashTable::new(), Vec::with_capacity(RECORDS as usize));
        Self { places, records }
    }

    fn insert(&mut self, number: u64) {
        let (key, place) = (key(number), self.records.len() as u32);
        let hash_of = |&place: &u32| hash(&self.records[place as usize][32..64]);
        let own_hash = hash(key.as_bytes());
        assert!(self.find(own_hash, &key).is_none());
        self.places.insert_unique(own_hash, place, hash_of);
        let mut record = [0; 136];
        record[32..64].copy_from_slice(key.as_bytes());
        self.records.push(record);
    }

    fn find(&self, hash: u64, key: &Key) -> Option<&[u8]> {
        let is_it = |&place: &u32| self.records[place as usize][32..64] == *key.as_bytes();
        let record = &self.records[*self.places.find(hash, is_it)? as usize];
        (record[18..24] == [0; 6]).then_some(&record[72..])
    }

    /// Reads the record ahead of its use, because the store's prefetch instruction is private.
    fn touch(&self, hash: u64) {
        if let Some(&place) = self.places.find(hash, |_| true) {
            let record = &self.records[place as usize];
            black_box(record[32] ^ record[72]);
        }
    }
}

fn hash(key: &[u8]) -> u64 {
    xxh3_64_with_seed(key, 0x5eed)
}

fn puts(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("put");
    group.throughput(Throughput::Elements(1));
    let mut next = 0;
    let mut store = empty();
    group.bench_function("fresh", |bench| {
        bench.iter(|| {
            if next == RECORDS {
                (store, next) = (empty(), 0);
            }
            next += 1;
            assert_eq!(
                put(&mut store, next, 1, 3_600_000, &[7; 64]),
                PutOutcome::Inserted
            );
        });
    });
    let mut map: HashMap<[u8; 32], Box<[u8]>> = HashMap::new();
    next = 0;
    group.bench_function("fresh, HashMap", |bench| {
        bench.iter(|| {
            if next == RECORDS {
                (map, next) = (HashMap::new(), 0);
            }
            next += 1;
            assert!(map.insert(*key(next).as_bytes(), [7; 64].into()).is_none());
        });
    });
    let mut store = filled(RECORDS, &[7; 64], |_| 3_600_000);
    let mut stamp = 1;
    group.bench_function("overwrite", |bench| {
        bench.iter(|| {
            stamp += 1;
            let number = mix(stamp) % RECORDS;
            put(&mut store, number, stamp, 3_600_000 + stamp, &[8; 64])
        });
    });
    group.bench_function("remove and put", |bench| {
        bench.iter(|| {
            stamp += 1;
            let number = mix(stamp) % RECORDS;
            assert!(store.remove(&key(number), 1));
            put(&mut store, number, stamp, 3_600_000 + stamp, &[8; 64])
        });
    });
    group.finish();
}

fn expiry(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("expire");
    let records = 100_000;
    group.throughput(Throughput::Elements(records));
    group.sample_size(10);
    group.bench_function("100000 records over 100 s", |bench| {
        bench.iter_batched_ref(
            || filled(records, &[7; 64], |number| 10_000 + mix(number) % 100_000),
            |store| {
                let mut expired = 0;
                for second in 0..120 {
                    let now = Now::at_ms(second * 1000);
                    while store.advance(now, 1024).has_more {}
                    expired = records - store.len();
                }
                assert_eq!(expired, records);
            },
            BatchSize::PerIteration,
        );
    });
    group.finish();
}

const RECORDS: u64 = 1_000_000;

/// Keys in a batch. In every variant one iteration reads one batch.
const BATCH: usize = 64;
