//! How many bytes a link had sent at which time. With the number of bytes that the peer has not
//! acknowledged, this tells whether the network delivers them.

use std::collections::VecDeque;
use std::time::Duration;

use crate::limits::LINK_STUCK_AGES;

/// The bytes that a link has given to the kernel.
#[derive(Default)]
pub(crate) struct SentBytes {
    total: u64,
    /// For each time, the total that was sent by [`MARK_SPAN`] later.
    marks: VecDeque<(Duration, u64)>,
}

impl SentBytes {
    /// Notes bytes that the kernel gets now.
    pub(crate) fn add(&mut self, bytes: usize, now: Duration) {
        self.total += bytes as u64;
        match self.marks.back_mut() {
            Some((at, total)) if now < *at + MARK_SPAN => *total = self.total,
            _ => self.marks.push_back((now, self.total)),
        }
        let [_, oldest] = LINK_STUCK_AGES;
        while self.marks.get(1).is_some_and(|it| is_old(it, oldest, now)) {
            self.marks.pop_front();
        }
    }

    /// Whether some of the last `unacknowledged` bytes were sent `age` ago or before.
    pub(crate) fn are_stuck(&self, unacknowledged: u64, age: Duration, now: Duration) -> bool {
        let old = self.marks.iter().rev().find(|it| is_old(it, age, now));
        old.is_some_and(|(_, total)| unacknowledged > self.total - total)
    }
}

fn is_old((at, _): &(Duration, u64), age: Duration, now: Duration) -> bool {
    *at + MARK_SPAN + age <= now
}

/// Bytes that are sent within this time share a mark.
const MARK_SPAN: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_bytes_are_stuck() {
        let mut sent = SentBytes::default();
        let at = Duration::from_millis;
        (0..3_000).for_each(|ms| sent.add(1, at(ms)));
        assert!(sent.marks.len() < 110, "{:?}", sent.marks);
        let are_stuck = |bytes, now| sent.are_stuck(bytes, at(250), at(now));
        assert!(!are_stuck(0, 3_000));
        assert!(!are_stuck(240, 3_000));
        assert!(are_stuck(270, 3_000));
        assert!(!are_stuck(1, 3_100));
        assert!(are_stuck(1, 3_270));
        assert!(!sent.are_stuck(270, at(500), at(3_000)));
    }
}
