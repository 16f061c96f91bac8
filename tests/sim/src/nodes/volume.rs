//! The device that the disks of a host's shards share: its queue, and the share of each log, as `runtime` tells it.

use harness::random::Dice;
use storage::wal::disk::DiskOp;
use storage::wal::sharing::DiskShare;

use super::host::Place;
use super::world::World;

/// A queue that begins writes in their order, as a rate of writes and one of bytes allow.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Volume {
    /// The nanoseconds for which a write and each KiB keep the next write waiting; 0 without a limit.
    write_time: u64,
    kib_time: u64,
    free_at: u64,
}

impl Volume {
    /// In one of three seeds, a cloud's default volume or one with a third of its speed.
    pub(super) fn of_seed(seed: u64) -> Self {
        let slowdown = [0, 0, 0, 0, 1, 3][Dice::new(seed ^ 0xd15c).index(6)];
        Self {
            write_time: slowdown * 1_000_000_000 / 3_000,
            kib_time: slowdown * 1_000_000_000 / (125 << 10),
            free_at: 0,
        }
    }

    /// Queues a job, and returns the time at which it begins.
    pub(super) fn enqueue(&mut self, op: &DiskOp, now: u64) -> u64 {
        let bytes = match op {
            DiskOp::Write { buffer, .. } => buffer.len() as u64,
            DiskOp::Zero { bytes, .. } => *bytes,
            _ => return now,
        };
        let begin = self.free_at.max(now);
        self.free_at = begin + self.write_time.max(self.kib_time * (bytes >> 10));
        begin
    }
}

impl World {
    /// Tells a shard its share of the disk, before it begins the jobs of a turn.
    pub(super) fn share_disk(&mut self, to: Place) {
        let host = &mut self.hosts[usize::from(to.node)];
        let now = host.now(self.now).mono;
        let shards = self.setup.shards_of(to.node.into());
        let Some(process) = host
            .process
            .as_mut()
            .filter(|_| shards > 1 && to.shard < shards)
        else {
            return;
        };
        let uses = process.seats.iter().map(|it| it.core.shard().disk_use());
        let batches: usize = uses.map(|it| it.batches).sum();
        let core = &mut process.seats[usize::from(to.shard)].core;
        let own = core.shard().disk_use();
        core.share_disk(DiskShare {
            other_batches: batches - own.batches,
            has_background: process.background.ask(to.shard, own.wants_background, now),
        });
    }
}
