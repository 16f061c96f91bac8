//! Keeps a queue that is often empty in the processor's cache.

use std::collections::VecDeque;

/// Removes the first item. A queue that is empty then starts at the beginning of its memory again,
/// as `clear` does it today. Otherwise it would go round all the memory that it has ever needed.
#[inline]
pub fn pop_and_rewind<T>(queue: &mut VecDeque<T>) -> Option<T> {
    let first = queue.pop_front();
    if queue.is_empty() {
        queue.clear();
    }
    first
}
