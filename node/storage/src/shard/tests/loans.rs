//! Shards that share the memory of their host.

use std::sync::{Arc, Mutex};

use super::*;
use crate::pool::Pool;

const SHARDS: usize = 8;
const HOST_BYTES: u64 = SHARDS as u64 * CONFIG.memory_max;

fn host(shard: impl FnMut(usize) -> Shard) -> [Shard; SHARDS] {
    let pool = Mutex::new(Pool::new(SHARDS as u8));
    let lender: Lender = Arc::new(move |usage| pool.lock().unwrap().settle(usage));
    let mut shards = std::array::from_fn(shard);
    for (number, shard) in (0..).zip(&mut shards) {
        shard.join_pool(number, Arc::clone(&lender), 0);
    }
    shards
}

fn put(shard: &mut Shard, number: u64, bytes: usize) -> Result<Applied, WriteError> {
    let (key, value) = (Key::from_name(number.to_string()), vec![0; bytes]);
    shard.apply(
        &Record::new(key, version(1, 1), 0, &value),
        None,
        Now::at_ms(1),
    )
}

fn delete(shard: &mut Shard, number: u64) {
    let record = Record::tombstone(Key::from_name(number.to_string()), version(1, 2), 0);
    shard.apply(&record, None, Now::at_ms(1)).unwrap();
}

#[test]
fn tombstones_take_a_quarter_of_the_host_until_other_shards_need_the_room() {
    let [mut first, mut second, ..] = host(|_| Shard::new(CONFIG));
    let mut count = 0;
    while first.memory().dropped_tombstones == 0 {
        put(&mut first, count, 10).unwrap();
        delete(&mut first, count);
        first.tend_loan(0, Now::at_ms(1));
        count += 1;
    }
    let used = first.memory().bytes_used;
    assert!((HOST_BYTES / 4..HOST_BYTES / 2).contains(&used), "{used}");
    // The first shard has no requests, and runs only when its timer is due.
    for number in 0.. {
        let now = Now::at_ms(number);
        while first.store.loan_timeout().is_some_and(|at| at <= now.mono) {
            first.tend_loan(0, now);
        }
        second.tend_loan(0, now);
        if put(&mut second, number, 4_000).is_err() {
            break;
        }
    }
    assert!(second.memory().bytes_used > HOST_BYTES / 100 * 85);
    assert!(
        first.memory().tombstones > count / 9,
        "each shard keeps its own part"
    );
}

#[test]
fn logs_whose_shards_have_borrowed_the_same_memory_open_without_all_their_peaks() {
    let config = LogConfig {
        segment_bytes: 16 << 20,
        ..LOG
    };
    let mut disks: [MemoryDisk; SHARDS] = Default::default();
    let start =
        |disks: &[MemoryDisk]| host(|it| Shard::with_log(CONFIG, config, None, &disks[it].files()));
    for (shard, disk) in start(&disks).iter_mut().zip(&mut disks).rev() {
        run(shard, disk, Now::at_ms(1));
        (0..100).for_each(|it| assert!(put(shard, it, 60_000).is_ok()));
        run(shard, disk, Now::at_ms(1));
        (0..100).for_each(|it| delete(shard, it));
        run(shard, disk, Now::at_ms(1));
        shard.tend_loan(0, Now::at_ms(1));
    }
    let (mut shards, mut peak) = (start(&disks), 0);
    for ms in (0..100_000).step_by(20) {
        for (shard, disk) in shards.iter_mut().zip(&mut disks) {
            shard.tend_loan(0, Now::at_ms(ms));
            if let Some(job) = shard.poll_job(Now::at_ms(ms)) {
                shard.handle_disk(disk.carry_out(job), Now::at_ms(ms));
            }
        }
        peak = peak.max(shards.iter().map(|it| it.memory().bytes_used).sum());
    }
    assert!(shards.iter().all(Shard::is_serving));
    assert!(peak < 5 * HOST_BYTES / 2, "{peak} bytes");
}
