//! The stories of ranks that concern the log. They run on a real shard.

use proto::key::Key;
use proto::membership::Term;
use proto::rank::Rank;
use proto::time::Now;
use proto::version::{Version, stamp_at};
use replication::Copies;
use storage::shard::{Phase, Shard, ShardConfig};
use storage::store::record::Record;
use storage::wal::settings::{LogConfig, SEGMENT_BYTES_MIN, SyncPolicy};

use super::story::Outcome;
use crate::disk::SimDisk;

/// A mirror removes a write that never counted, and a later mirror or write brings an older version.
pub(super) fn a_forgotten_record_hides_no_older_one() -> Outcome {
    let (mut host, key) = (Host::new(), Key::from_name("key"));
    host.apply(&value(key, 9, 0));
    host.replace(&Record::forget(key, 0));
    host.apply(&value(key, 5, 0));
    host.expect_always(key, 5)
}

pub(super) fn a_lower_version_outlasts_a_restart() -> Outcome {
    let (mut host, key) = (Host::new(), Key::from_name("key"));
    host.apply(&value(key, 9, 0));
    host.replace(&value(key, 5, 0));
    host.expect_always(key, 5)
}

pub(super) fn a_position_outlasts_its_record() -> Outcome {
    let (mut host, key) = (Host::new(), Key::from_name("key"));
    let term = Term { counter: 1, tie: 1 };
    host.shard
        .set_rank(key.slot(), Some(Rank::whole(term, version(1).stamp)));
    host.apply(&value(key, 2, START_MS + 1_000));
    let wanted = Some(Rank::whole(term, version(2).stamp));
    // The second round has to move the entry that the first one has made.
    for _ in 0..2 {
        host.compact();
        host.restart();
        assert!(
            host.shard.store().record(&key).is_none(),
            "the value has ended"
        );
        let rank = host.shard.rank(key.slot());
        if rank != wanted {
            return Err(format!("a restart has lowered {wanted:?} to {rank:?}"));
        }
    }
    Ok(())
}

struct Host {
    shard: Shard,
    disk: SimDisk,
    now: Now,
}

impl Host {
    fn new() -> Self {
        let mut host = Self {
            shard: Shard::with_log(SHARD, LOG, None, &[]),
            disk: SimDisk::new(1),
            now: Now::at_ms(START_MS),
        };
        host.run();
        host
    }

    fn restart(&mut self) {
        let seed = self.disk.submitted();
        self.shard = Shard::with_log(SHARD, LogConfig { seed, ..LOG }, None, &self.disk.files());
        self.run();
    }

    fn run(&mut self) {
        while let Some(job) = self.shard.poll_job(self.now) {
            self.disk.submit(job);
            self.shard.handle_disk(self.disk.complete(0), self.now);
        }
        assert!(self.shard.is_serving(), "{:?}", self.shard.phase());
    }

    fn apply(&mut self, record: &Record<'_>) {
        self.shard
            .apply(record, None, self.now)
            .expect("the shard has room");
        self.run();
    }

    fn replace(&mut self, record: &Record<'_>) {
        Copies::replace(&mut self.shard, record, record.key.slot(), false, self.now)
            .expect("the shard has room");
        self.run();
    }

    /// Lets ten seconds pass, in which writes of another slot replace all segments.
    fn compact(&mut self) {
        for _ in 0..200 {
            self.now = Now::at_ms(self.now.wall_ms + 50);
            self.shard.handle_timeout(self.now);
            self.apply(&value(Key::from_name("other"), self.now.wall_ms, 0));
        }
        let phase = self.shard.phase();
        assert!(
            matches!(&phase, Phase::Open(log) if log.segments_freed > 5),
            "{phase:?}"
        );
    }

    /// Checks that a key shows this write now, after a restart, and after a compaction and a restart.
    fn expect_always(&mut self, key: Key, write: u64) -> Outcome {
        let events = [
            ("the mirror", Self::run as fn(&mut Self)),
            ("a restart", Self::restart),
            ("a compaction", Self::compact),
            ("a second restart", Self::restart),
        ];
        for (name, event) in events {
            event(self);
            let shown = self.shard.read(self.shard.prepare(&key), &key, self.now);
            if shown.map(|it| it.version) != Some(version(write)) {
                return Err(format!("the acknowledged value is gone after {name}"));
            }
        }
        Ok(())
    }
}

fn version(write: u64) -> Version {
    let stamp = stamp_at(START_MS) + write;
    Version { stamp, source: 7 }
}

fn value(key: Key, write: u64, expiry_ms: u64) -> Record<'static> {
    Record::new(key, version(write), expiry_ms, b"value")
}

const START_MS: u64 = 1_000_000;

const SHARD: ShardConfig = ShardConfig {
    memory_max: 1 << 20,
    tombstone_age_ms: 60_000,
    seed: 1,
};

const LOG: LogConfig = LogConfig {
    node: 7,
    shard: 0,
    segment_bytes: SEGMENT_BYTES_MIN,
    sync: SyncPolicy::Always,
    space_percent: 200,
    seed: 0,
};
