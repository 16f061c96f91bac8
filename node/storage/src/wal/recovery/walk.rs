//! Decides which records count. The walk goes through the segments in order and hands on each
//! record that has the next lsn. At a hole it has to decide: is this the torn end of the log, or
//! are acknowledged records lost?
//!
//! A hole at lsn h is the torn end if no commit record attests h or a later lsn. Every valid commit
//! record is evidence, even in a segment that an earlier recovery cut off: a cut only removes
//! records that were not attested, so what a commit record attests stays true for ever.

use super::head::Head;
use super::segment::{Counted, Segment, block_end};
use super::{DamagedRange, RecoveryError, RecoveryReport};
use crate::wal::buffer::BLOCK_BYTES;
use crate::wal::entry::{COMMIT_BYTES, Entry, Placed};
use crate::wal::header::SegmentHeader;
use crate::wal::log::LogStart;
use crate::wal::names::{FileName, Lsn, SegmentNumber};
use crate::wal::reader::{Damage, End, Piece, Reader};

#[derive(Debug, Default)]
pub(super) struct Walk {
    /// The progress and the findings, for operators.
    pub(super) report: RecoveryReport,
    segments: Vec<Segment>,
    is_salvage: bool,
    /// The lsn of the next record that counts; `None` before the first one.
    expected: Option<Lsn>,
    /// The greatest lsn that a commit record attests.
    attested: Lsn,
    stamp: u64,
    /// The range where the next record is missing. No record after it is handed on.
    hole: Option<DamagedRange>,
    /// The last segment with a record that counts.
    last_counted: Option<usize>,
    /// The first segment and its least lsn, if the segment is empty: the log then starts with this
    /// lsn. Older records cannot be missing, because a segment is removed only after the next one
    /// holds durable records, and after the files that an earlier recovery had no use for.
    empty_start: Option<(usize, Lsn)>,
    /// `None` between segments, and in a segment in which nothing counts.
    place: Option<Place>,
}

/// The state of the walk within one segment.
#[derive(Debug)]
struct Place {
    index: usize,
    number: SegmentNumber,
    limit: Lsn,
    is_recycled: bool,
    damage: Option<Damage>,
    counted: Option<Counted>,
    /// The offset after which records no longer count, once it is known.
    void_from: Option<u64>,
    /// First byte after the last valid record.
    valid_end: u64,
}

/// Entries of a window that count and are not handed on yet.
struct Group<'a, S> {
    number: SegmentNumber,
    entries: Vec<Entry<'a>>,
    sink: S,
}

/// Receives the entries that count, except commit records.
pub(super) trait Sink: FnMut(SegmentNumber, &[Entry<'_>]) -> Result<(), String> {}

impl<F: FnMut(SegmentNumber, &[Entry<'_>]) -> Result<(), String>> Sink for F {}

impl Walk {
    pub(super) fn new(is_salvage: bool) -> Self {
        Self {
            is_salvage,
            ..Self::default()
        }
    }

    /// Adds the next segment, in the order of their numbers.
    pub(super) fn add(&mut self, head: Head) {
        self.attested = self.attested.max(head.durable);
        self.stamp = self.stamp.max(head.stamp);
        self.segments.push(Segment::new(head));
    }

    /// Computes the limit of every segment, after all were added.
    pub(super) fn set_limits(&mut self) {
        let mut least = Lsn(u64::MAX);
        for segment in self.segments.iter_mut().rev() {
            segment.limit = least;
            least = least.min(segment.head.first.unwrap_or(least));
        }
    }

    /// The segments that have to be read, with their lengths.
    pub(super) fn lengths(&self) -> impl Iterator<Item = (usize, u64)> {
        let segments = self.segments.iter().enumerate();
        let readable = segments.filter(|(_, segment)| segment.may_count());
        readable.map(|(index, segment)| (index, segment.head.file_bytes))
    }

    /// The header of a segment that is read.
    pub(super) fn header(&self, index: usize) -> SegmentHeader {
        self.segments[index]
            .head
            .header
            .expect("a segment without a header is not read")
    }

    /// The number of lsns from the start of the first segment to that of the last one.
    pub(super) fn lsn_span(&self) -> u64 {
        let firsts = self.segments.iter().filter_map(|it| it.head.first);
        let (least, most) = (firsts.clone().min(), firsts.max());
        most.unwrap_or_default().0 - least.unwrap_or_default().0
    }

    /// Collects what the commit records in a segment attest. A salvage has to know that before it
    /// hands on records after a hole.
    pub(super) fn survey(&mut self, index: usize, reader: &mut Reader<'_>) {
        let segment = &mut self.segments[index];
        segment.is_empty.get_or_insert(true);
        for piece in reader {
            if let Piece::Entry { placed, .. } = piece {
                segment.is_empty = Some(false);
                if let Entry::Commit(commit) = placed.entry {
                    self.attested = self.attested.max(commit.durable);
                }
            }
        }
    }

    /// Handles a segment that is not read, because nothing in it counts or its header is damaged.
    pub(super) fn pass(&mut self, index: usize) -> Result<(), RecoveryError> {
        let segment = &mut self.segments[index];
        let (limit, file_bytes) = (segment.limit, segment.head.file_bytes);
        let is_behind = self.hole.is_none() && self.expected.is_some_and(|next| limit <= next);
        if segment.head.header.is_some() || is_behind {
            segment.is_void = true;
            if segment.head.header.is_none() {
                let name = segment.head.name();
                self.warn(format!(
                    "{name}: the header is damaged, but the log does not need this segment"
                ));
            }
            return Ok(());
        }
        let next = self.expected.unwrap_or_else(|| fewest(limit, file_bytes));
        let known = (limit < Lsn(u64::MAX)).then_some(limit);
        let range = DamagedRange {
            segment: segment.head.number,
            from: 0,
            to: file_bytes,
            first: next,
            last: known.map_or(next, previous).max(next),
        };
        if !self.is_salvage {
            return Err(RecoveryError::Damaged(range));
        }
        self.report.damage.push(range);
        self.expected = known.or(self.expected);
        Ok(())
    }

    /// Begins a segment. [`Walk::read`] follows for each of its windows, and then [`Walk::leave`].
    pub(super) fn enter(&mut self, index: usize) {
        let header = self.header(index);
        let segment = &mut self.segments[index];
        self.report.segments += 1;
        let is_behind = self.expected.is_some_and(|next| segment.limit <= next);
        if self.hole.is_none() && (is_behind || !segment.may_count()) {
            segment.is_void = true;
            return;
        }
        self.place = Some(Place {
            index,
            number: segment.head.number,
            limit: segment.limit,
            is_recycled: header.is_recycled,
            damage: None,
            counted: None,
            void_from: self.hole.as_ref().map(|_| BLOCK_BYTES as u64),
            valid_end: BLOCK_BYTES as u64,
        });
    }

    /// Goes through the records of a window.
    pub(super) fn read(
        &mut self,
        reader: &mut Reader<'_>,
        sink: &mut impl Sink,
    ) -> Result<(), RecoveryError> {
        let Some(mut place) = self.place.take() else {
            reader.stop();
            return Ok(());
        };
        let mut group = Group {
            number: place.number,
            entries: Vec::new(),
            sink,
        };
        let read = self.read_pieces(&mut place, reader, &mut group);
        self.place = Some(place);
        group.hand_on().and(read)
    }

    fn read_pieces<'a>(
        &mut self,
        place: &mut Place,
        reader: &mut Reader<'a>,
        group: &mut Group<'a, impl Sink>,
    ) -> Result<(), RecoveryError> {
        while let Some(piece) = reader.next() {
            match piece {
                Piece::Entry { offset, placed } => {
                    let is_next = place.void_from.is_none() && place.damage.is_none();
                    if is_next && Some(placed.lsn) == self.expected && placed.lsn < place.limit {
                        self.count(place, offset, &placed, group)?;
                    } else if !self.judge(place, offset, &placed, group)? {
                        reader.stop();
                    }
                }
                Piece::Damage(damage) => place.damage = Some(damage),
                Piece::End(end) => self.note_end(place, end, reader.claimed_lsn()),
            }
        }
        Ok(())
    }

    /// Adds a record that counts to the group, and hands on a full group.
    #[inline]
    fn count<'a>(
        &mut self,
        place: &mut Place,
        offset: u64,
        placed: &Placed<'a>,
        group: &mut Group<'a, impl Sink>,
    ) -> Result<(), RecoveryError> {
        let end = offset.saturating_add(placed.bytes as u64);
        let counted = place.counted.get_or_insert(Counted {
            first: placed.lsn,
            last: placed.lsn,
            end,
        });
        (counted.last, counted.end) = (placed.lsn, end);
        place.valid_end = end;
        self.expected = Some(placed.lsn.next());
        self.observe(&placed.entry);
        if matches!(placed.entry, Entry::Commit(_)) {
            return Ok(());
        }
        self.report.records += u64::from(!matches!(placed.entry, Entry::HardState(_)));
        group.entries.push(placed.entry);
        if group.entries.len() == GROUP_ENTRIES {
            group.hand_on()?;
        }
        Ok(())
    }

    #[inline]
    fn observe(&mut self, entry: &Entry<'_>) {
        let stamp = match entry {
            Entry::Commit(commit) => {
                self.attested = self.attested.max(commit.durable);
                commit.stamp
            }
            Entry::Record(record) => record.version.stamp,
            Entry::DroppedSlot(_) | Entry::HardState(_) => 0,
        };
        self.stamp = self.stamp.max(stamp);
    }

    /// Handles a record that is not simply the next one. Returns whether the rest of the segment
    /// matters.
    #[cold]
    fn judge<'a>(
        &mut self,
        place: &mut Place,
        offset: u64,
        placed: &Placed<'a>,
        group: &mut Group<'a, impl Sink>,
    ) -> Result<bool, RecoveryError> {
        let damage = place.damage.take();
        if place.void_from.is_some() {
            self.look_behind(place, damage, offset, placed)?;
            return Ok(true);
        }
        let next = match (self.expected, self.empty_start, damage) {
            (Some(next), ..) => next,
            (None, Some((_, least)), _) => least.min(placed.lsn),
            (None, None, Some(damage)) => self.least(place, damage, placed.lsn),
            (None, None, None) => placed.lsn,
        };
        let is_counted = placed.lsn < place.limit;
        let found = placed.lsn.min(place.limit);
        if let Some(damage) = damage.filter(|damage| damage.is_in_last_block && found == next) {
            let name = FileName::Segment(place.number);
            self.warn(not_as_written(name, damage.from, damage.to));
        }
        // This record belongs to the next segment's range. A gap before it is found there, unless
        // this is the first segment and its start is damaged.
        let is_start = self.expected.is_none() && damage.is_some();
        if !is_counted && !is_start {
            return Ok(false);
        }
        if found < next {
            let name = FileName::Segment(place.number);
            self.warn(format!("{name}: record {found} comes after later ones"));
            return Ok(true);
        }
        if found > next {
            let hole = self.hole_before(place, damage, offset, next, found);
            if self.is_salvage && self.is_cut_later(place.index, next) {
                return Ok(false);
            }
            if !self.is_salvage || !self.is_attested(place.index, next) {
                place.void_from = Some(damage.map_or(place.valid_end, |damage| damage.from));
                self.hole = Some(hole);
                self.look_behind(place, damage, offset, placed)?;
                return Ok(true);
            }
            self.report.damage.push(hole);
            self.expected = Some(found);
        }
        if !is_counted {
            return Ok(false);
        }
        self.count(place, offset, placed, group)?;
        Ok(true)
    }

    /// Handles a valid record after a hole: it may prove that the hole is damage.
    fn look_behind(
        &mut self,
        place: &mut Place,
        damage: Option<Damage>,
        offset: u64,
        placed: &Placed<'_>,
    ) -> Result<(), RecoveryError> {
        place.valid_end = offset.saturating_add(placed.bytes as u64);
        self.observe(&placed.entry);
        if let (Some(hole), Some(damage)) = (&mut self.hole, damage)
            && place.is_at_start(damage)
            && self.segments[place.index].is_cut_at(hole.first)
        {
            *hole = DamagedRange {
                segment: place.number,
                from: damage.from,
                to: damage.to,
                first: hole.first,
                last: previous(placed.lsn).max(hole.first),
            };
        }
        self.segments[place.index].is_empty = Some(false);
        self.check_hole(place.index)
    }

    /// Ends the walk if the hole is known to be damage. If a later segment continues at the hole
    /// after an earlier cut, that segment is damaged instead, and the walk goes on until it gets
    /// there.
    fn check_hole(&self, index: usize) -> Result<(), RecoveryError> {
        let Some(hole) = &self.hole else {
            return Ok(());
        };
        let is_known = self.attested >= hole.first && !self.is_salvage;
        if is_known && self.cut_at(index, hole.first).is_none() {
            return Err(RecoveryError::Damaged(hole.clone()));
        }
        Ok(())
    }

    /// Notes the range after the last record of a segment.
    fn note_end(&mut self, place: &Place, end: End, claimed_lsn: Option<Lsn>) {
        let from = place.void_from.unwrap_or(end.offset);
        let mut to = end.announced.max(place.valid_end);
        if !place.is_recycled {
            to = to.max(end.filled);
        } else if place.void_from.is_none() && claimed_lsn.is_some() && claimed_lsn == self.expected
        {
            // These bytes look like the next record, and not like a rest of the file's earlier use.
            to = to.max(end.offset.saturating_add(BLOCK_BYTES as u64));
        }
        let segment = &mut self.segments[place.index];
        segment.rest = (to > from).then_some((from, to));
        let is_empty = end.offset == BLOCK_BYTES as u64;
        segment.is_empty = Some(is_empty && segment.is_empty != Some(false));
    }

    /// Ends the walk through one segment.
    pub(super) fn leave(&mut self) -> Result<(), RecoveryError> {
        let Some(place) = self.place.take() else {
            return Ok(());
        };
        let segment = &mut self.segments[place.index];
        segment.counted = place.counted;
        if place.counted.is_some() {
            self.last_counted = Some(place.index);
        }
        let is_first = self.expected.is_none() && self.empty_start.is_none();
        if let (true, Some(true), Some(header)) = (is_first, segment.is_empty, segment.head.header)
        {
            self.empty_start = Some((place.index, header.least_lsn));
        }
        self.check_hole(place.index)
    }

    /// Ends the walk: checks the end of the log, and returns where the log continues.
    pub(super) fn finish(&mut self) -> Result<LogStart, RecoveryError> {
        let least = self
            .segments
            .iter()
            .filter_map(|segment| segment.head.header);
        let least = least.map(|header| header.least_lsn).max();
        let torn = self.hole.as_ref().map(|hole| hole.first);
        let next_lsn = torn.or(self.expected).or(least).unwrap_or_default();
        let next_lsn = next_lsn.max(Lsn(1));
        if self.attested >= next_lsn && !self.is_salvage {
            return Err(RecoveryError::Damaged(self.lost_end(next_lsn)));
        }
        let mut start = LogStart {
            next_lsn,
            attested: self.attested.min(previous(next_lsn)),
            stamp: self.stamp,
            ..LogStart::default()
        };
        let mut warnings = Vec::new();
        for (index, segment) in self.segments.iter().enumerate() {
            if let Some(counted) = segment.counted {
                start.sealed.push(segment.seal(counted));
            } else if segment.head.header.is_some() || segment.is_void {
                start.leftovers.push(segment.head.name());
            }
            let is_behind = self.last_counted.is_none_or(|last| index >= last);
            match segment.rest {
                Some((from, to)) if is_behind => self.report.torn_bytes += to - from,
                Some((from, to)) => {
                    warnings.push(not_as_written(segment.head.name(), from, to));
                }
                None => {}
            }
        }
        warnings.into_iter().for_each(|text| self.warn(text));
        Ok(start)
    }

    /// The range of the records that are missing before a record with a later lsn.
    fn hole_before(
        &self,
        place: &Place,
        damage: Option<Damage>,
        offset: u64,
        first: Lsn,
        found: Lsn,
    ) -> DamagedRange {
        let mut range = DamagedRange {
            segment: place.number,
            from: damage.map_or(block_end(place.valid_end).min(offset), |it| it.from),
            to: offset,
            first,
            last: previous(found).max(first),
        };
        let empty = self.empty_start.map(|(index, _)| index);
        let before = self.last_counted.or(empty);
        let before = before.and_then(|last| self.segments.get(last));
        if let (None, None, Some(segment)) = (damage, place.counted, before) {
            range.segment = segment.head.number;
            range.from = segment.missing_from();
            range.to = segment.head.file_bytes;
        }
        range
    }

    /// The range after the last record, if acknowledged records are missing there.
    fn lost_end(&self, next: Lsn) -> DamagedRange {
        let last = self.last_counted.and_then(|last| self.segments.get(last));
        let last = last.or(self.segments.last());
        DamagedRange {
            segment: last.map_or(SegmentNumber(0), |last| last.head.number),
            from: last.map_or(0, Segment::missing_from),
            to: last.map_or(0, |last| last.head.file_bytes),
            first: next,
            last: self.attested.max(next),
        }
    }

    /// The least lsn with which the first of all segments can have started, if its start is damaged
    /// and `found` is the first readable record.
    fn least(&self, place: &Place, damage: Damage, found: Lsn) -> Lsn {
        let header = self.segments[place.index].head.header;
        let least = header.map_or(Lsn(1), |header| header.least_lsn);
        let fewest = fewest(found, damage.to.saturating_sub(damage.from));
        least.max(fewest).min(previous(found))
    }

    /// Whether a record was acknowledged, as far as is known. A later segment without a readable
    /// header may have attested it; then it is better to salvage than to cut.
    fn is_attested(&self, index: usize, lsn: Lsn) -> bool {
        let later = self.segments.get(index..).unwrap_or(&[]);
        self.attested >= lsn || later.iter().any(|segment| segment.head.header.is_none())
    }

    /// The later segment in which an earlier recovery continued the log after a cut at `lsn`, if
    /// the first batch of that segment is damaged.
    fn cut_at(&self, index: usize, lsn: Lsn) -> Option<usize> {
        let later = self.segments.iter().enumerate().skip(index + 1);
        let mut cut = later.filter(|(_, segment)| segment.is_cut_at(lsn));
        cut.next().map(|(index, _)| index)
    }

    /// Returns whether [`Walk::cut_at`] finds a segment, and from now on uses `lsn` as its first
    /// lsn.
    fn is_cut_later(&mut self, index: usize, lsn: Lsn) -> bool {
        let Some(cut) = self.cut_at(index, lsn) else {
            return false;
        };
        self.segments[cut].head.first = Some(lsn);
        self.set_limits();
        true
    }

    pub(super) fn warn(&mut self, text: String) {
        if self.report.warnings.len() < WARNINGS_MAX {
            self.report.warnings.push(text);
        }
    }
}

impl<S: Sink> Group<'_, S> {
    fn hand_on(&mut self) -> Result<(), RecoveryError> {
        let taken = (self.sink)(self.number, &self.entries);
        self.entries.clear();
        taken.map_err(|reason| RecoveryError::Memory { reason })
    }
}

impl Place {
    fn is_at_start(&self, damage: Damage) -> bool {
        self.counted.is_none() && damage.from == BLOCK_BYTES as u64
    }
}

/// The least lsn that a record can have if it lies this many bytes before the record `lsn`.
fn fewest(lsn: Lsn, bytes: u64) -> Lsn {
    let most = bytes / COMMIT_BYTES as u64;
    Lsn(lsn.0.saturating_sub(most).max(1))
}

const fn previous(lsn: Lsn) -> Lsn {
    Lsn(lsn.0.saturating_sub(1))
}

fn not_as_written(name: FileName, from: u64, to: u64) -> String {
    format!("{name}: bytes {from} to {to} are damaged; no record is missing")
}

const GROUP_ENTRIES: usize = 32;

/// Most warnings that are kept: a damaged disk could cause one for every record.
const WARNINGS_MAX: usize = 100;
