//! The log of the floor programs that write to the disk before they answer.
//!
//! It encodes no records and computes no checksums. Several batches are in flight, and each is
//! acknowledged when its own write has ended, whatever their order.

use std::cell::Cell;
use std::io;
use std::path::Path;
use std::rc::Rc;

use crate::floors::disk::{Batch, Segments};
use crate::floors::echo::TURN_BYTES;

/// A handle of the log. Its tasks run on the event loop that has started it.
#[derive(Clone)]
pub(crate) struct FloorLog {
    events: flume::Sender<Event>,
    totals: Rc<Cell<Totals>>,
}

/// The batches that the log has begun to write, and the records in them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) batches: u64,
    pub(crate) records: u64,
}

enum Event {
    Arrived(Waiting),
    Written(io::Result<Batch>),
}

/// Records of one connection that wait for the disk. They are sent back when they are durable.
struct Waiting {
    bytes: Vec<u8>,
    records: u64,
    done: flume::Sender<Vec<u8>>,
}

impl FloorLog {
    /// Starts a log with segments in `folder`. See [`next_batch`] for `records_min`.
    pub(crate) fn start(folder: &Path, records_min: u64) -> io::Result<Self> {
        let (events, queue) = flume::unbounded();
        let (segments, totals) = (Rc::new(Segments::open(folder)?), Rc::default());
        let log = Self { events, totals };
        let writer = log.clone();
        monoio::spawn(async move {
            if let Err(error) = writer.write_batches(queue, segments, records_min).await {
                eprintln!("the floor program cannot write: {error}");
            }
        });
        Ok(log)
    }

    /// Waits until `bytes`, which are so many `records`, are durable, and returns them.
    pub(crate) async fn keep(&self, bytes: Vec<u8>, records: u64) -> io::Result<Vec<u8>> {
        if bytes.len() > TURN_BYTES {
            let why = format!("it can write at most {TURN_BYTES} bytes of a connection at once");
            return Err(io::Error::other(why));
        }
        let failed = || io::Error::other("its disk has failed");
        let (done, kept) = flume::bounded(1);
        let waiting = Waiting {
            bytes,
            records,
            done,
        };
        let sent = self.events.send(Event::Arrived(waiting));
        sent.map_err(|_| failed())?;
        kept.recv_async().await.map_err(|_| failed())
    }

    pub(crate) fn totals(&self) -> Totals {
        self.totals.get()
    }

    /// Starts the writes that are due after each event, until a write fails.
    async fn write_batches(
        &self,
        queue: flume::Receiver<Event>,
        segments: Rc<Segments>,
        records_min: u64,
    ) -> io::Result<()> {
        let (mut waiting, mut spare, mut in_flight) = (Vec::new(), Vec::new(), 0);
        while let Ok(first) = queue.recv_async().await {
            for event in std::iter::once(first).chain(queue.try_iter()) {
                match event {
                    Event::Arrived(arrived) => waiting.push(arrived),
                    Event::Written(batch) => {
                        spare.push(batch?);
                        in_flight -= 1;
                    }
                }
            }
            while let count @ 1.. = next_batch(&waiting, in_flight, records_min) {
                let new = || Batch::with_capacity((BATCH_TURNS * TURN_BYTES) as u64);
                let batch = spare.pop().unwrap_or_else(new);
                self.start_write(&segments, batch, waiting.drain(..count).collect());
                in_flight += 1;
            }
        }
        Ok(())
    }

    fn start_write(&self, segments: &Rc<Segments>, mut batch: Batch, taken: Vec<Waiting>) {
        let mut totals = self.totals.get();
        totals.batches += 1;
        batch.clear();
        for waiting in &taken {
            batch.push(&waiting.bytes);
            totals.records += waiting.records;
        }
        self.totals.set(totals);
        let (segments, events) = (Rc::clone(segments), self.events.clone());
        monoio::spawn(async move {
            let written = segments.write(batch).await;
            let is_durable = written.is_ok();
            // Another write may have failed, and a connection may have ended.
            let _ = events.send(Event::Written(written));
            for Waiting { bytes, done, .. } in taken.into_iter().filter(|_| is_durable) {
                let _ = done.send(bytes);
            }
        });
    }
}

/// How many of the `waiting` entries are written now as one batch.
///
/// These are all that wait, if there is a place in flight. A node's log does that. While the disk
/// has something to do, they also have to be at least `records_min` records, or a full batch.
fn next_batch(waiting: &[Waiting], in_flight: usize, records_min: u64) -> usize {
    let all = waiting.len().min(BATCH_TURNS);
    let records: u64 = waiting.iter().map(|waiting| waiting.records).sum();
    let is_due = in_flight == 0 || records >= records_min || all == BATCH_TURNS;
    if is_due && in_flight < IN_FLIGHT {
        all
    } else {
        0
    }
}

/// Batches in flight, as many as in a node's log.
const IN_FLIGHT: usize = 4;

/// Most turns of connections in a batch.
const BATCH_TURNS: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_on_the_disk_before_they_are_returned() {
        let folder = tempfile::tempdir().unwrap();
        let totals = crate::floors::echo::run(async {
            let log = FloorLog::start(folder.path(), 0)?;
            for (number, text) in [b"one", b"two"].into_iter().enumerate() {
                assert_eq!(log.keep(text.to_vec(), 3).await?, text);
                let segment = std::fs::read(folder.path().join("0.segment"))?;
                let block = &segment[4096 * (number + 1)..];
                assert!(block.starts_with(text), "each batch has a block of its own");
            }
            assert!(log.keep(vec![0; TURN_BYTES + 1], 1).await.is_err());
            Ok(log.totals())
        });
        let Totals { batches, records } = totals.unwrap();
        assert_eq!((batches, records), (2, 6));
    }

    #[test]
    fn a_batch_waits_for_a_place_in_flight_or_for_its_records() {
        let next = |turns: usize, in_flight, records_min| {
            let turn = |_| Waiting {
                bytes: Vec::new(),
                records: 16,
                done: flume::bounded(1).0,
            };
            let waiting: Vec<_> = (0..turns).map(turn).collect();
            next_batch(&waiting, in_flight, records_min)
        };
        assert_eq!([next(5, 3, 0), next(5, 4, 0)], [5, 0]);
        assert_eq!([next(5, 1, 64), next(4, 1, 64), next(3, 1, 64)], [5, 4, 0]);
        assert_eq!(next(3, 0, 64), 3, "an idle disk does not wait");
        assert_eq!([next(20, 1, 0), next(20, 1, 999)], [16, 16]);
    }
}
