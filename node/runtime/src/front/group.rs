//! Groups of requests that have one answer together, such as those of a DEL with several keys.

use std::collections::VecDeque;

use proto::cause::is_outcome_unknown;
use redis_commands::reply;
use redis_commands::reply::Shape;

use crate::slots::Slots;

/// The groups of a connection that have not ended.
#[derive(Default)]
pub(super) struct Groups {
    groups: VecDeque<Option<Group>>,
    /// The number of the first one.
    first: u32,
    /// Whether further parts of the last group may start.
    is_open: bool,
    parts: Slots<Part>,
    reading: usize,
    held_bytes: usize,
}

/// Requests that have one answer together.
#[derive(Debug)]
pub(crate) struct Group {
    /// The number of the answer.
    pub(super) answer: u32,
    pub(crate) sum: u64,
    /// The error of the first part that has failed.
    pub(crate) failure: Option<Vec<u8>>,
    has_written: bool,
    waiting: usize,
    is_closed: bool,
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
        self.is_open
    }

    pub(super) fn begin(&mut self, answer: u32) -> u32 {
        let offset = u32::try_from(self.groups.len()).unwrap_or(u32::MAX);
        self.groups.push_back(Some(Group {
            answer,
            sum: 0,
            failure: None,
            has_written: false,
            waiting: 0,
            is_closed: false,
        }));
        self.is_open = true;
        self.first.wrapping_add(offset)
    }

    /// Adds a part that holds `held_bytes` of a value. Returns the number of the part.
    pub(super) fn start_part(&mut self, group: u32, is_read: bool, held_bytes: usize) -> u32 {
        self.get_mut(group).expect("the group is open").waiting += 1;
        self.reading += usize::from(is_read);
        self.held_bytes += held_bytes;
        self.parts.insert(|_| Part {
            group,
            is_read,
            held_bytes,
        }) as u32
    }

    /// Adds to the sum of a group without a request.
    pub(super) fn count(&mut self, number: u32, count: u64) {
        if let Some(group) = self.get_mut(number) {
            group.sum += count;
        }
    }

    /// Handles the end of a part. Returns the group if this was the last one.
    pub(super) fn end_part(&mut self, part: u32, counted: Result<u64, Vec<u8>>) -> Option<Group> {
        let ended = self.parts.get_place(part)?;
        let (number, is_write) = (ended.group, !ended.is_read);
        self.reading -= usize::from(ended.is_read);
        self.held_bytes -= ended.held_bytes;
        self.parts.remove_place(part);
        let group = self.get_mut(number)?;
        group.waiting = group.waiting.checked_sub(1)?;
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
        self.get_mut(number)?.is_closed = true;
        self.is_open = false;
        self.take_ended(number)
    }

    fn get_mut(&mut self, number: u32) -> Option<&mut Group> {
        let index = number.wrapping_sub(self.first) as usize;
        self.groups.get_mut(index)?.as_mut()
    }

    fn take_ended(&mut self, number: u32) -> Option<Group> {
        let index = number.wrapping_sub(self.first) as usize;
        let place = self.groups.get_mut(index)?;
        let ended = place.take_if(|group| group.is_closed && group.waiting == 0);
        while let Some(None) = self.groups.front() {
            self.groups.pop_front();
            self.first = self.first.wrapping_add(1);
        }
        ended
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
