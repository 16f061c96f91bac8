//! Groups of requests that have one answer together, such as those of a DEL with several keys.

use proto::cause::is_outcome_unknown;
use redis_commands::reply;
use redis_commands::reply::Shape;
use slab::Slab;

/// The groups of a connection that have not ended.
#[derive(Default)]
pub(super) struct Groups {
    groups: Slab<Group>,
    /// The group of which further parts may start.
    open: Option<u32>,
    parts: Slab<Part>,
    reading: usize,
    held_bytes: usize,
}

/// Requests that have one answer together.
#[derive(Debug, Default)]
pub(crate) struct Group {
    /// The number of the answer.
    pub(super) answer: u32,
    pub(crate) sum: u64,
    /// The error of the first part that has failed.
    pub(crate) failure: Option<Vec<u8>>,
    has_written: bool,
    waiting: usize,
}

/// A request of a group. It frees its bytes at its own end, because later parts may wait for them.
struct Part {
    group: u32,
    is_read: bool,
    held_bytes: usize,
}

impl Group {
    /// Writes the answer, after all parts have ended.
    pub(crate) fn write(&self, shape: Shape, out: &mut Vec<u8>) {
        match (&self.failure, shape) {
            (Some(failure), _) => match String::from_utf8_lossy(failure) {
                why if self.has_written && !is_outcome_unknown(&why) => {
                    reply::error(out, &format!("{PARTLY_APPLIED}{why}"));
                }
                why => reply::error(out, &why),
            },
            (None, Shape::AllDone) => reply::ok(out),
            (None, _) => reply::integer(out, self.sum.cast_signed()),
        }
    }
}

impl Groups {
    pub(super) fn shrink(&mut self) {
        self.groups.shrink_to_fit();
        self.parts.shrink_to_fit();
    }

    pub(super) const fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    pub(super) const fn are_reading(&self) -> bool {
        self.reading > 0
    }

    pub(super) fn parts_waiting(&self) -> usize {
        self.parts.len()
    }

    /// Whether a group has begun and is not closed.
    pub(super) const fn is_open(&self) -> bool {
        self.open.is_some()
    }

    pub(super) fn begin(&mut self, answer: u32) -> u32 {
        let group = Group {
            answer,
            ..Group::default()
        };
        *self.open.insert(self.groups.insert(group) as u32)
    }

    /// Adds a part that holds `held_bytes` of a value. Returns the number of the part.
    pub(super) fn start_part(&mut self, group: u32, is_read: bool, held_bytes: usize) -> u32 {
        self.groups[group as usize].waiting += 1;
        self.reading += usize::from(is_read);
        self.held_bytes += held_bytes;
        self.parts.insert(Part {
            group,
            is_read,
            held_bytes,
        }) as u32
    }

    /// Adds to the sum of a group without a request.
    pub(super) fn count(&mut self, number: u32, count: u64) {
        self.groups[number as usize].sum += count;
    }

    /// Handles the end of a part. Returns the group if this was the last one.
    pub(super) fn end_part(&mut self, part: u32, counted: Result<u64, Vec<u8>>) -> Option<Group> {
        let ended = self.parts.try_remove(part as usize)?;
        let (number, is_write) = (ended.group, !ended.is_read);
        self.reading -= usize::from(ended.is_read);
        self.held_bytes -= ended.held_bytes;
        let group = &mut self.groups[number as usize];
        group.waiting -= 1;
        match counted {
            Ok(count) => {
                group.sum += count;
                group.has_written |= is_write && count > 0;
            }
            // An unknown outcome counts more than a refusal, which says that nothing was changed.
            Err(error)
                if group.failure.is_none()
                    || str::from_utf8(&error).is_ok_and(is_outcome_unknown) =>
            {
                group.failure = Some(error);
            }
            Err(_) => {}
        }
        self.take_ended(number)
    }

    /// Notes that no more parts start. Returns the group if all of them have ended.
    pub(super) fn close(&mut self, number: u32) -> Option<Group> {
        self.open = None;
        self.take_ended(number)
    }

    fn take_ended(&mut self, number: u32) -> Option<Group> {
        let has_ended = self.open != Some(number) && self.groups[number as usize].waiting == 0;
        has_ended.then(|| self.groups.remove(number as usize))
    }
}

const PARTLY_APPLIED: &str =
    "TIMEOUT the command was applied to only some of its keys; for another one: ";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_ends_with_its_last_part_and_not_before_it_is_closed() {
        let mut groups = Groups::default();
        let a = groups.begin(7);
        let part = groups.start_part(a, true, 10);
        assert!(
            groups.end_part(part, Ok(1)).is_none(),
            "more parts may follow"
        );
        assert!(!groups.are_reading() && groups.held_bytes() == 0);
        let last = groups.start_part(a, false, 10);
        assert!(groups.close(a).is_none());
        let b = groups.begin(8);
        let parts = [b, b].map(|group| groups.start_part(group, true, 10));
        assert!(groups.end_part(parts[1], Err(b"first".to_vec())).is_none());
        assert!(groups.close(b).is_none());
        let ended = groups.end_part(parts[0], Err(b"second".to_vec()));
        let ended = ended.expect("the last part");
        assert_eq!((ended.answer, ended.failure), (8, Some(b"first".to_vec())));
        assert_eq!(groups.end_part(last, Ok(1)).map(|ended| ended.sum), Some(2));
        assert!(groups.end_part(last, Ok(1)).is_none() && groups.groups.is_empty());
        let empty = groups.begin(9);
        assert!(groups.close(empty).is_some());
    }
}
