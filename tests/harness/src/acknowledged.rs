//! The notes of a test client on the writes of its keys, and the results of reads that they allow.
//! Every rig that kills nodes, cuts the power or fills disks judges its reads with them.
//!
//! A key must have the value of the last acknowledged write, or of a later write without an answer.
//! An older value is a lost write, and so is a deleted value that comes back. All writes of a key
//! are sent over one link, which keeps their order.

use proto::version::Version;

/// One write of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Write {
    /// The number of the write, counted per key from 1. 0 stands for the time before the first
    /// write.
    pub seq: u64,
    /// Whether the write deletes the value.
    pub(crate) is_delete: bool,
}

/// The result of a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Seen {
    /// The key has no value.
    Absent,
    /// The complete value of the write with this number.
    Value(u64),
    /// Bytes that no write of this key carried.
    Foreign,
}

/// The writes of one key.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The last write that must be visible: it was acknowledged, or a read has returned it.
    settled: Write,
    /// The version of that write, when it is known.
    version: Option<Version>,
    /// Later writes with an unknown outcome.
    open: Vec<Write>,
    /// Deletes that may have found no value, and whose answers a later write has overtaken.
    overtaken: Vec<Write>,
    last: u64,
    /// Whether an owner may have applied a write twice, because a gateway has asked it twice.
    may_repeat: bool,
}

impl Entry {
    /// A key of a ring that was never written.
    #[must_use]
    pub(crate) fn in_ring() -> Self {
        Self {
            may_repeat: true,
            ..Self::new()
        }
    }

    /// A key of a single node that was never written.
    #[must_use]
    pub fn new() -> Self {
        Self {
            settled: Write {
                seq: 0,
                is_delete: true,
            },
            version: None,
            open: Vec::new(),
            overtaken: Vec::new(),
            last: 0,
            may_repeat: false,
        }
    }

    /// Notes that a write is sent.
    pub fn begin(&mut self, is_delete: bool) -> Write {
        self.last += 1;
        let write = Write {
            seq: self.last,
            is_delete,
        };
        self.open.push(write);
        write
    }

    /// Notes that a write was acknowledged with `version`. The versions of a key must grow, across
    /// restarts too.
    pub fn acknowledge(&mut self, write: Write, version: Option<Version>) -> Result<(), String> {
        if write.seq <= self.settled.seq {
            return Ok(());
        }
        let before = self.version;
        self.settle(write, version);
        match (before, version) {
            (Some(before), Some(now)) if now <= before => Err(format!(
                "write {write:?} got version {now:?} after {before:?}"
            )),
            _ => Ok(()),
        }
    }

    /// Notes that a write was refused. It must never be seen.
    pub fn refuse(&mut self, write: Write) {
        self.open.retain(|open| *open != write);
    }

    /// Notes that a delete found no value. The key must have been without one, and the delete
    /// changed nothing.
    pub(crate) fn nothing_to_delete(&mut self, write: Write) -> Result<(), String> {
        self.refuse(write);
        if self.overtaken.contains(&write) {
            return Ok(());
        }
        self.observe(Seen::Absent, self.settled)
    }

    /// Checks the result of a read. `floor` is the last write that counted when the read was sent.
    /// The value that was read counts from now on, because a node does not serve a value before it
    /// is durable.
    pub fn observe(&mut self, seen: Seen, floor: Write) -> Result<(), String> {
        let matches = |write: &Write| match seen {
            Seen::Absent => write.is_delete,
            Seen::Value(seq) => !write.is_delete && write.seq == seq,
            Seen::Foreign => false,
        };
        if matches(&self.settled) || matches(&floor) {
            return Ok(());
        }
        match self.open.iter().copied().find(matches) {
            Some(write) => {
                self.settle(write, None);
                Ok(())
            }
            None => Err(self.complaint(seen)),
        }
    }

    /// Checks the result of a read after all requests have ended. No write can be in progress any
    /// more, so open writes that did not show are taken as lost.
    pub fn conclude(&mut self, seen: Seen, version: Option<Version>) -> Result<(), String> {
        let expected = self.version;
        let before = self.settled;
        let judged = self.observe(seen, self.settled);
        self.open.clear();
        judged?;
        if self.settled != before {
            self.version = version;
            return Ok(());
        }
        let is_repeated = |expected: Version, got: Version| {
            self.may_repeat && got > expected && got.write() == expected.write()
        };
        match (expected, version) {
            (Some(expected), Some(got)) if expected != got && !is_repeated(expected, got) => Err(
                format!("{before:?} was acknowledged with {expected:?} and is read with {got:?}"),
            ),
            _ => Ok(()),
        }
    }

    /// The last write that must be visible.
    #[must_use]
    pub fn settled(&self) -> Write {
        self.settled
    }

    /// Whether there is a write with an unknown outcome.
    #[must_use]
    pub fn is_open(&self) -> bool {
        !self.open.is_empty()
    }

    fn settle(&mut self, write: Write, version: Option<Version>) {
        let passed = self
            .open
            .iter()
            .filter(|open| open.is_delete && open.seq < write.seq);
        // If the key had a value, the first of these deletes has to find it.
        self.overtaken
            .extend(passed.skip(usize::from(!self.settled.is_delete)));
        self.settled = write;
        self.version = version;
        self.open.retain(|open| open.seq > write.seq);
    }

    fn complaint(&self, seen: Seen) -> String {
        let kind = match seen {
            Seen::Foreign => "a value that no write carried",
            Seen::Value(seq) if seq > self.last => "a value that was never written",
            Seen::Value(seq) if seq > self.settled.seq => "a value that was refused",
            Seen::Value(_) if self.settled.is_delete => "a deleted value is back",
            Seen::Value(_) | Seen::Absent => "an acknowledged write is lost",
        };
        format!(
            "{kind}: read {seen:?}, expected {:?} or one of the open writes {:?}",
            self.settled, self.open
        )
    }
}

impl Default for Entry {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(entry: &mut Entry) -> Write {
        entry.begin(false)
    }

    fn acknowledged(entry: &mut Entry, is_delete: bool) -> Write {
        let write = entry.begin(is_delete);
        entry
            .acknowledge(write, None)
            .expect("an answer without a version is accepted");
        write
    }

    fn rest(entry: &mut Entry, seen: Seen) -> Result<(), String> {
        entry.conclude(seen, None)
    }

    fn fails(judged: Result<(), String>, words: &str) {
        let complaint = judged.expect_err(words);
        assert!(complaint.contains(words), "{complaint}");
    }

    /// Regression: with ranks, a delete that finds nothing waits for a round. The next write was
    /// acknowledged first, and then counted as lost.
    #[test]
    fn the_late_answer_to_a_delete_is_judged_by_the_writes_before_it() {
        for was_absent in [true, false] {
            let mut entry = Entry::new();
            acknowledged(&mut entry, was_absent);
            let delete = entry.begin(true);
            acknowledged(&mut entry, false);
            assert_eq!(entry.nothing_to_delete(delete).is_ok(), was_absent);
            fails(rest(&mut entry, Seen::Absent), "lost");
        }
    }

    #[test]
    fn what_was_acknowledged_is_there_or_lost() {
        let mut entry = Entry::new();
        let first = acknowledged(&mut entry, false);
        let second = acknowledged(&mut entry, false);
        assert_eq!(rest(&mut entry, Seen::Value(second.seq)), Ok(()));
        fails(rest(&mut entry, Seen::Value(first.seq)), "lost");
        fails(rest(&mut entry, Seen::Absent), "lost");
        fails(rest(&mut entry, Seen::Value(9)), "never written");
        fails(rest(&mut entry, Seen::Foreign), "no write carried");
    }

    #[test]
    fn an_unknown_write_may_be_there_and_then_has_to_stay() {
        for seen in [1, 2, 3] {
            let mut entry = Entry::new();
            acknowledged(&mut entry, false);
            put(&mut entry);
            put(&mut entry);
            assert_eq!(rest(&mut entry, Seen::Value(seen)), Ok(()));
            for later in [1, 2, 3].into_iter().filter(|later| *later != seen) {
                rest(&mut entry.clone(), Seen::Value(later)).expect_err("another one");
            }
        }
    }

    #[test]
    fn a_served_value_counts_like_an_acknowledged_one() {
        let mut entry = Entry::new();
        acknowledged(&mut entry, false);
        let floor = entry.settled();
        let open = put(&mut entry);
        assert_eq!(entry.observe(Seen::Value(1), floor), Ok(()));
        assert!(entry.is_open(), "the older value says nothing of the write");
        assert_eq!(entry.observe(Seen::Value(open.seq), floor), Ok(()));
        assert!(!entry.is_open());
        fails(rest(&mut entry, Seen::Value(1)), "lost");
    }

    #[test]
    fn deleted_values_stay_away_and_refused_ones_never_come() {
        let mut entry = Entry::new();
        acknowledged(&mut entry, false);
        acknowledged(&mut entry, true);
        fails(rest(&mut entry.clone(), Seen::Value(1)), "back");
        assert_eq!(rest(&mut entry, Seen::Absent), Ok(()));
        let refused = put(&mut entry);
        entry.refuse(refused);
        fails(rest(&mut entry, Seen::Value(refused.seq)), "refused");
    }

    #[test]
    fn a_delete_that_finds_nothing_gives_a_loss_away() {
        let mut entry = Entry::new();
        let delete = entry.begin(true);
        assert_eq!(entry.nothing_to_delete(delete), Ok(()));
        acknowledged(&mut entry, false);
        let delete = entry.begin(true);
        fails(entry.nothing_to_delete(delete), "lost");
    }

    #[test]
    fn versions_grow_and_are_kept() {
        let version = |stamp| Version { stamp, source: 1 };
        let mut entry = Entry::new();
        let first = put(&mut entry);
        assert_eq!(entry.acknowledge(first, Some(version(5))), Ok(()));
        fails(
            entry.conclude(Seen::Value(1), Some(version(4))),
            "was acknowledged with",
        );
        let second = put(&mut entry);
        fails(entry.acknowledge(second, Some(version(5))), "got version");
    }
}
