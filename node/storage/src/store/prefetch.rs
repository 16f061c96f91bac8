//! Loads memory into the processor's cache ahead of its use, without waiting for it.
//!
//! This code is unsafe because it pays. A read among a million records, in
//! batches of 16, takes 44 ns with prefetching. It takes 98 ns with ordinary loads instead, which
//! hold up the instructions after them, and 96 ns without either. Among eight million records these
//! are 69, 147 and 164 ns.

/// Loads the cache line of `place`.
#[inline]
pub fn prefetch<T>(place: &T) {
    prefetch_line(std::ptr::from_ref(place).cast());
}

/// Loads all cache lines of `value`, which may begin anywhere in the first one.
#[inline]
pub fn prefetch_whole<T>(value: &T) {
    let start: *const i8 = std::ptr::from_ref(value).cast();
    for at in (0..size_of::<T>() + LINE_BYTES - 1).step_by(LINE_BYTES) {
        prefetch_line(start.wrapping_add(at));
    }
}

/// On processors other than x86_64 this does nothing.
#[inline]
#[allow(
    unsafe_code,
    reason = "a prefetch is an intrinsic; what it saves is measured above"
)]
fn prefetch_line(address: *const i8) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: prefetching is a hint which neither reads nor writes memory nor faults, whatever the
    // address is. SSE is part of x86_64.
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>(address);
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = address;
}

/// Loads the first cache lines of a list. The processor loads later ones by itself when it notices
/// that the list is read in order.
#[inline]
pub fn prefetch_start<T>(list: &[T]) {
    let step = (LINE_BYTES / size_of::<T>()).max(1);
    list.iter().step_by(step).take(LINES_MAX).for_each(prefetch);
}

pub(super) const LINE_BYTES: usize = 64;
const LINES_MAX: usize = 24;
