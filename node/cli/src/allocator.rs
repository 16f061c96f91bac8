//! Fits the allocator to the host: whether it gets transparent huge pages, and how long it keeps
//! freed memory.

use std::ffi::c_long;

use files::config::Config;
use files::config::sizing::{Host, has_small_huge_pages};
use libmimalloc_sys::{mi_option_set_default, mi_option_t, mi_option_use_numa_nodes};

/// Call this before the first allocation, which would make a whole huge page resident.
pub extern "C" fn avoid_large_huge_pages() {
    if !has_small_huge_pages(rustix::param::page_size()) {
        turn_off_huge_pages();
    }
}

/// Call this before the threads of a node start.
pub(crate) fn fit(config: &Config) {
    let host = Host::of_process();
    if !host.allows_huge_pages(config.sizes()) {
        turn_off_huge_pages();
    }
    if host.has_small_limit() {
        shorten_purge_delay();
    }
}

fn turn_off_huge_pages() {
    // A sandbox may refuse the call, and the node still has to run there.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// The allocator usually keeps freed pages for a second. With long values, that adds about 30 MiB to
/// the peak of four shards.
#[expect(unsafe_code, reason = "the allocator's only interface is that of C")]
fn shorten_purge_delay() {
    // SAFETY: the call takes no pointer and knows this option. No other thread reads it meanwhile.
    unsafe { mi_option_set_default(PURGE_DELAY, SHORT_PURGE_DELAY_MS) }
}

/// The bindings have no name for this option.
const PURGE_DELAY: mi_option_t = mi_option_use_numa_nodes - 1;
/// Without any delay, long values cost a third more processor time.
const SHORT_PURGE_DELAY_MS: c_long = 10;

#[cfg(test)]
mod tests {
    use super::*;

    /// Another version of the allocator could give the number to another option.
    #[test]
    #[expect(unsafe_code, reason = "the allocator's only interface is that of C")]
    fn the_option_is_the_delay_of_one_second() {
        // SAFETY: the call takes no pointer, and no other test uses the option.
        let delay_ms = || unsafe { libmimalloc_sys::mi_option_get(PURGE_DELAY) };
        assert_eq!(delay_ms(), 1_000);
        shorten_purge_delay();
        assert_eq!(delay_ms(), SHORT_PURGE_DELAY_MS);
    }
}
