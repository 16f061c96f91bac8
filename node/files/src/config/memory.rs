//! The memory that a node may take on its host and in its cgroup.

use std::fs;
use std::path::Path;

/// The resident memory of a node whose store and whose buffers for clients are both full.
#[must_use]
pub const fn resident_of_shards(memory_max: u64, buffers_max: u64, shards: u8) -> u64 {
    let used = memory_max + buffers_max;
    used + used / 4 + BASE_BYTES + further_shards_bytes(shards)
}

/// The memory that the threads without a shard add, once all of them have had clients. `BASE_BYTES` covers the first
/// threads of any kind.
#[must_use]
pub const fn resident_of_spare_threads(threads: u8, shards: u8) -> u64 {
    let counted = if shards > BASE_SHARDS {
        shards
    } else {
        BASE_SHARDS
    };
    threads.saturating_sub(counted) as u64 * SPARE_THREAD_BYTES
}

/// [`BASE_BYTES`] covers the first shards.
const fn further_shards_bytes(shards: u8) -> u64 {
    shards.saturating_sub(BASE_SHARDS) as u64 * SHARD_BYTES
}

/// The default `memory_max` under a limit, if it would be `usual` without one. Further shards lower it only if it
/// does not even fit without the allocator's margin, because a full node may not start with less than it had.
pub(super) fn default_memory(usual: u64, limit: u64, shards: u8) -> u64 {
    let (fitting, rest) = (
        usual.min(within(limit)),
        limit.saturating_sub(further_shards_bytes(shards)),
    );
    match fitting + BUFFERS_BYTES_MIN + BASE_BYTES <= rest {
        true => fitting,
        false => fitting.min(within(rest)),
    }
}

/// The largest `memory_max` for a limit, in whole MiB. A small node needs less than
/// [`resident_of_shards`], so it gets a quarter of the limit.
fn within(limit: u64) -> u64 {
    let empty = resident_of_shards(0, SMALL_BUFFERS_BYTES, 1);
    (limit.saturating_sub(empty) / 5 * 4).max(limit / 4) >> 20 << 20
}

/// The `buffers_max` that a full store and its threads leave of a limit, in whole MiB, but at least
/// the smallest one. The buffers give way because a node does not start with more records than
/// `memory_max`. Further threads leave them room for a few long values.
pub(super) fn buffers_within(limit: u64, memory_max: u64, (threads, shards): (u8, u8)) -> u64 {
    let beside = |threads, shards| {
        let used =
            resident_of_shards(memory_max, 0, shards) + resident_of_spare_threads(threads, shards);
        limit.saturating_sub(used) / 5 * 4
    };
    let least = beside(1, 1).clamp(BUFFERS_BYTES_MIN, SMALL_BUFFERS_BYTES);
    beside(threads, shards).max(least) >> 20 << 20
}

/// The RAM of the host in bytes. Swap does not count, because a node that swaps misses its deadlines.
pub(super) fn ram() -> Option<u64> {
    // The service cannot read /proc/meminfo (`ProcSubset=pid`).
    let host = rustix::system::sysinfo();
    host.totalram.checked_mul(host.mem_unit.into())
}

/// The lowest memory limit of this process's cgroup and those above it. `memory.high` counts too,
/// because the kernel stalls a process above it.
#[must_use]
pub(crate) fn cgroup_limit() -> Option<u64> {
    limit_of(
        &fs::read_to_string("/proc/self/cgroup").ok()?,
        Path::new("/sys/fs/cgroup"),
    )
}

fn limit_of(groups: &str, mount: &Path) -> Option<u64> {
    let limit = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let files: &[&str] = match controllers {
            "" => &["memory.max", "memory.high"],
            _ if controllers.split(',').any(|it| it == "memory") => &["memory.limit_in_bytes"],
            _ => return None,
        };
        let read = |group: &Path, file: &str| {
            fs::read_to_string(mount.join(controllers).join(group).join(file))
                .ok()?
                .trim()
                .parse()
                .ok()
        };
        Path::new(group)
            .ancestors()
            .flat_map(|group| files.iter().filter_map(move |file| read(group, file)))
            .min()
    };
    // Version 1 has a huge number where version 2 has `max`.
    groups
        .lines()
        .filter_map(limit)
        .min()
        .filter(|bytes| *bytes < 1 << 60)
}

pub(super) const BUFFERS_BYTES_MIN: u64 = 16 << 20;
pub(super) const BUFFERS_BYTES_PER_THREAD: u64 = 32 << 20;
const SMALL_BUFFERS_BYTES: u64 = 32 << 20;
const BASE_BYTES: u64 = 88 << 20;
const BASE_SHARDS: u8 = 4;
/// The tables, the log's batches and the heap of a shard, as `cargo bench --bench footprint` shows them.
const SHARD_BYTES: u64 = 12 << 20;
/// The tables, the links and the heap of a spare thread.
const SPARE_THREAD_BYTES: u64 = 8 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_on_the_way_up_counts_in_both_versions() {
        let mount = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("a/memory.max", "700\n"),
            ("a/b/memory.max", "max\n"),
            ("a/b/c/memory.max", "900\n"),
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory/x/memory.limit_in_bytes", "500\n"),
        ] {
            let file = mount.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        for (groups, limit) in [
            ("0::/a/b/c", Some(700)),
            ("3:cpu:/a\n4:memory:/x/y\n0::/", Some(500)),
            ("4:memory:/\n0::/", None),
        ] {
            assert_eq!(limit_of(groups, mount.path()), limit, "{groups}");
        }
    }

    #[test]
    fn defaults_shrink_only_for_shards_that_they_leave_no_room_for() {
        let (limit, buffers_max) = (1 << 30, SMALL_BUFFERS_BYTES);
        let default = |shards| default_memory(1 << 30, limit, shards);
        assert_eq!([1, 4, 20].map(default), [716 << 20; 3]);
        for shards in [24, 64] {
            assert!(resident_of_shards(default(shards), buffers_max, shards) <= limit);
        }
    }

    #[test]
    fn a_full_node_fits_its_limit() {
        assert_eq!(within(512 << 20), 307 << 20);
        assert!(resident_of_shards(307 << 20, SMALL_BUFFERS_BYTES, 1) <= 512 << 20);
        assert_eq!(within(128 << 20), 32 << 20);
    }
}
