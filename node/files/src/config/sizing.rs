//! Fits the defaults of `threads`, `shards`, `memory_max` and `buffers_max` to a host.
//!
//! The records get their memory first, because a full node does not start with less than it had. So
//! more cores never lower `memory_max`. The shards come next, then the spare threads, and the buffers get the rest.

use storage::store::SLOT_TABLE_BYTES;

use super::memory::{self, BUFFERS_BYTES_PER_THREAD};

/// The facts about a host on which the defaults depend.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Host {
    /// At most as many as a node can have threads.
    pub cores: u8,
    /// The limit of the cgroup or the RAM, whichever is less, in bytes.
    pub memory_limit: Option<u64>,
    pub is_limit_ram: bool,
    pub page_bytes: usize,
}

/// The settings that decide how much memory a node takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sizes {
    pub threads: u8,
    pub shards: u8,
    pub memory_max: u64,
    pub buffers_max: u64,
}

/// The sizes that the operator has chosen; `None` asks for the default.
#[derive(Clone, Copy, Default, Debug)]
pub struct Choices {
    pub threads: Option<u8>,
    pub shards: Option<u8>,
    pub memory_max: Option<u64>,
    pub buffers_max: Option<u64>,
    pub value_max: u32,
}

impl Host {
    pub fn of_process() -> Self {
        let ram = memory::ram();
        let memory_limit = ram.into_iter().chain(memory::cgroup_limit()).min();
        Self {
            cores: cores(),
            memory_limit,
            is_limit_ram: memory_limit == ram,
            page_bytes: rustix::param::page_size(),
        }
    }

    /// Completes the operator's choices. `stored_shards` gives those of an existing data folder, and is called only if
    /// the operator has chosen none.
    pub fn sizes(&self, choices: &Choices, stored_shards: impl FnOnce() -> Option<u8>) -> Sizes {
        let most = choices.threads.unwrap_or(self.cores);
        let fits = |shards: &u8| self.has_room(choices, *shards, *shards);
        let usual = (most / THREADS_PER_SHARD).clamp(2, 8).min(most);
        // A change of the shards rewrites the whole log.
        let stored = || {
            let stored = stored_shards()?;
            (1..=stored).rev().find(fits)
        };
        let shards = (choices.shards.or_else(stored))
            .or_else(|| (1..=usual).rev().find(fits))
            .unwrap_or(1);
        let fitting = || (shards..=most).rfind(|it| self.has_room(choices, *it, shards));
        let threads = choices.threads.or_else(fitting).unwrap_or(shards);
        self.sizes_with(choices, threads.max(shards), shards)
    }

    /// Whether a full node stays within the limit.
    pub fn fits(&self, sizes: Sizes) -> bool {
        self.memory_limit
            .is_none_or(|limit| sizes.resident_bytes() <= limit)
    }

    /// Whether the allocator may use huge pages, which make more memory resident.
    pub fn allows_huge_pages(&self, sizes: Sizes) -> bool {
        let needed = sizes.resident_bytes() + HUGE_PAGES_BYTES;
        has_small_huge_pages(self.page_bytes) && self.memory_limit.is_none_or(|it| needed <= it)
    }

    /// Whether the formula's margin is too small for the memory that the allocator keeps for reuse.
    pub fn has_small_limit(&self) -> bool {
        self.memory_limit.is_some_and(|it| it < SMALL_LIMIT_BYTES)
    }

    /// The warning for a node that may exceed the limit.
    pub fn shortage(&self, sizes: Sizes) -> Option<String> {
        let usage = self.usage(sizes).filter(|_| !self.fits(sizes))?;
        Some(format!("{usage}; {SHORTAGE_ADVICE}"))
    }

    /// Compares the memory of a full node with the limit, if there is one.
    pub fn usage(&self, sizes: Sizes) -> Option<String> {
        let limit = match (self.memory_limit? >> 20, self.is_limit_ram) {
            (mib, true) => format!("the host has {mib} MiB of RAM"),
            (mib, false) => format!("the cgroup allows {mib} MiB"),
        };
        Some(format!(
            "{limit}; a full node takes up to {} MiB, with {} MiB of memory_max and {} MiB of buffers_max, and shards = {} on {} threads",
            sizes.resident_bytes() >> 20,
            sizes.memory_max >> 20,
            sizes.buffers_max >> 20,
            sizes.shards,
            sizes.threads
        ))
    }

    /// Whether so many shards can each hold the largest value, and take no memory from the records on so many threads.
    fn has_room(&self, choices: &Choices, threads: u8, shards: u8) -> bool {
        let one = self.sizes_with(choices, 1, 1);
        let all = self.sizes_with(choices, threads, shards);
        let shard_bytes = all.memory_max / u64::from(shards);
        // If even one shard exceeds the limit, further ones stay as long as they add nothing.
        let is_within = self.fits(all) || all.resident_bytes() <= one.resident_bytes();
        is_within
            && all.memory_max >= one.memory_max
            && shard_bytes > SLOT_TABLE_BYTES + u64::from(choices.value_max)
    }

    fn sizes_with(&self, choices: &Choices, threads: u8, shards: u8) -> Sizes {
        let memory_max = choices.memory_max.unwrap_or_else(|| {
            let fitting = self.memory_limit.map_or(USUAL_MEMORY_BYTES, |limit| {
                memory::default_memory(USUAL_MEMORY_BYTES, limit, shards)
            });
            // The default gives way to `value_max`, which all members must have in common.
            let shard_bytes = u64::from(choices.value_max).max(1 << 20) + (1 << 20);
            fitting.max(shard_bytes * u64::from(shards))
        });
        let buffers_max = choices.buffers_max.unwrap_or_else(|| {
            let usual = USUAL_BUFFERS_BYTES.max(BUFFERS_BYTES_PER_THREAD * u64::from(threads));
            self.memory_limit.map_or(usual, |limit| {
                memory::buffers_within(limit, memory_max, (threads, shards)).min(usual)
            })
        });
        Sizes {
            threads,
            shards,
            memory_max,
            buffers_max,
        }
    }
}

impl Sizes {
    /// The formula of docs/INSTALLING.md.
    pub const fn resident_bytes(self) -> u64 {
        memory::resident_of_shards(self.memory_max, self.buffers_max, self.shards)
            + memory::resident_of_spare_threads(self.threads, self.shards)
    }
}

/// A huge page has 2 MiB beside pages of 4 KiB. It has 32 MiB beside those of 16 KiB, and 512 MiB
/// beside those of 64 KiB, which is more than a shard needs.
pub const fn has_small_huge_pages(page_bytes: usize) -> bool {
    page_bytes <= 4096
}

pub(super) fn cores() -> u8 {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    cores.min(proto::limits::THREADS_MAX) as u8
}

/// The most that huge pages add to the formula, as measured with 1 to 64 shards.
pub const HUGE_PAGES_BYTES: u64 = 96 << 20;

pub const SHORTAGE_ADVICE: &str =
    "give the node more memory or lower these settings, or the kernel may stall or kill the node";

/// Sockets, TLS and parsing take about three times as long as the work on keys.
const THREADS_PER_SHARD: u8 = 4;

const USUAL_MEMORY_BYTES: u64 = 1 << 30;
const USUAL_BUFFERS_BYTES: u64 = 256 << 20;
const SMALL_LIMIT_BYTES: u64 = 512 << 20;

#[cfg(test)]
mod tests;
