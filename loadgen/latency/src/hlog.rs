//! Writes and reads the histogram log (`.hlog`) of HdrHistogram: compressed V2 histograms for each
//! interval. HistogramLogAnalyzer and the Python and Java tools read it.
//!
//! The histogram of all requests has no tag, because the tools show only lines without a tag unless
//! they are asked for others. docs/GENERATOR.md lists the tags of the other lines. If
//! some requests of a line had no answer, the next line has these alone, tagged `unanswered` or
//! `TAG-unanswered`.
//!
//! Values are in nanoseconds. The column for the largest value is in milliseconds, as the Java
//! tools write it. This file writes header and legend; the crate `hdrhistogram` writes the lines of
//! the histograms.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read as _, Write};
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::bufread::ZlibDecoder;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::interval_log::{
    IntervalLogHistogram, IntervalLogIterator, IntervalLogWriterBuilder, IntervalLogWriterError,
    LogEntry, LogIteratorError, Tag,
};
use hdrhistogram::serialization::{Deserializer, V2DeflateSerializer};

use crate::{Latencies, UNANSWERED};

pub struct HistogramLog<W> {
    out: W,
    serializer: V2DeflateSerializer,
}

impl<W: Write> HistogramLog<W> {
    /// Starts a log. The times of its intervals count from `start`.
    pub fn begin(mut out: W, start: SystemTime) -> io::Result<Self> {
        let epoch = start
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default();
        let seconds = epoch.as_secs_f64();
        writeln!(out, "#[Logged with loadgen {}]", env!("CARGO_PKG_VERSION"))?;
        writeln!(out, "#[Histogram log format version 1.3]")?;
        writeln!(out, "#[StartTime: {seconds:.3} (seconds since epoch)]")?;
        writeln!(out, "{LEGEND}")?;
        Ok(Self {
            out,
            serializer: V2DeflateSerializer::new(),
        })
    }

    /// Appends a histogram of an interval that began `start` after the start of the log.
    ///
    /// # Panics
    /// If `tag` contains a comma, a space or a line break.
    pub fn append(
        &mut self,
        tag: Option<&str>,
        histogram: &Histogram<u64>,
        start: Duration,
        length: Duration,
    ) -> io::Result<()> {
        let tag = tag.map(|name| Tag::new(name).expect("tags are single words"));
        let mut builder = IntervalLogWriterBuilder::new();
        builder.with_max_value_divisor(NS_PER_MS);
        // Each log writer first writes the divisor as a comment. So it writes to a buffer of its
        // own, and only the line after the comment is kept.
        let mut text = Vec::new();
        builder
            .begin_log_with(&mut text, &mut self.serializer)?
            .write_histogram(histogram, start, length, tag)
            .map_err(|error| match error {
                IntervalLogWriterError::IoError(error) => error,
                IntervalLogWriterError::SerializeError(error) => io::Error::other(error),
            })?;
        let line = text
            .iter()
            .position(|&b| b == b'\n')
            .map_or(0, |end| end + 1);
        self.out.write_all(&text[line..])
    }

    /// Appends a line with all these requests, and a second one with those that had no answer, if any.
    pub fn append_latencies(
        &mut self,
        tag: Option<&str>,
        latencies: &Latencies,
        start: Duration,
        length: Duration,
    ) -> io::Result<()> {
        self.append(tag, &latencies.ranked(), start, length)?;
        if latencies.unanswered() == 0 {
            return Ok(());
        }
        let tag = unanswered_tag(tag);
        self.append(Some(&tag), &latencies.bounds(), start, length)
    }

    /// Flushes the log and returns its writer.
    pub fn finish(mut self) -> io::Result<W> {
        self.out.flush()?;
        Ok(self.out)
    }
}

/// One histogram of a log.
#[derive(Clone, Debug)]
pub struct Logged {
    /// `None` for the latency of all requests.
    pub tag: Option<String>,
    /// Time from the start of the log to the start of the interval.
    pub start: Duration,
    pub length: Duration,
    pub histogram: Histogram<u64>,
}

/// Reads the histograms of a log one by one, because all histograms of a long run need much memory.
pub fn read(log: &[u8]) -> impl Iterator<Item = io::Result<Logged>> {
    let mut deserializer = Deserializer::new();
    IntervalLogIterator::new(log).filter_map(move |entry| match entry {
        Ok(LogEntry::Interval(interval)) => Some(decode(&interval, &mut deserializer)),
        Ok(_) => None,
        Err(LogIteratorError::ParseError { offset }) => Some(Err(damaged(format!(
            "the line at byte {offset} is not one of a histogram log"
        )))),
    })
}

/// The requests of one tag in one interval of a log.
#[derive(Clone, Debug)]
pub struct Entry {
    /// `None` for all requests.
    pub tag: Option<String>,
    pub start: Duration,
    pub length: Duration,
    pub latencies: Latencies,
}

/// Like [`read`], but joins each line with the one that has its requests without an answer.
pub fn entries(log: &[u8]) -> impl Iterator<Item = io::Result<Entry>> {
    let mut lines = read(log).peekable();
    std::iter::from_fn(move || {
        Some(lines.next()?.map(|line| {
            let tag = Some(unanswered_tag(line.tag.as_deref()));
            let part = lines.next_if(|next| next.as_ref().is_ok_and(|next| next.tag == tag));
            let unanswered = part.and_then(Result::ok).map_or(0, |it| it.histogram.len());
            Entry {
                latencies: Latencies::split(&line.histogram, unanswered),
                tag: line.tag,
                start: line.start,
                length: line.length,
            }
        }))
    })
}

/// The sum of all intervals of a log, by tag.
pub fn sums(log: &[u8]) -> io::Result<BTreeMap<Option<String>, Latencies>> {
    let mut sums = BTreeMap::<_, Latencies>::new();
    for entry in entries(log) {
        let entry = entry?;
        sums.entry(entry.tag).or_default().add(&entry.latencies);
    }
    Ok(sums)
}

/// Ranks the requests without an answer above the answers of all intervals, not only of their own.
/// A tool that adds up the lines of one tag then gets the percentiles of the report.
pub fn rank(log: &[u8]) -> io::Result<Vec<u8>> {
    let sums = sums(log)?;
    let lines = log.split_inclusive(|byte| *byte == b'\n');
    let head = lines.take_while(|line| matches!(line.first(), Some(b'#' | b'"')));
    let mut ranked = HistogramLog {
        out: head.flatten().copied().collect::<Vec<u8>>(),
        serializer: V2DeflateSerializer::new(),
    };
    for entry in entries(log) {
        let mut entry = entry?;
        entry.latencies.raise(sums[&entry.tag].answers().max());
        let tag = entry.tag.as_deref();
        ranked.append_latencies(tag, &entry.latencies, entry.start, entry.length)?;
    }
    ranked.finish()
}

fn unanswered_tag(tag: Option<&str>) -> String {
    tag.map_or(UNANSWERED.to_owned(), |tag| format!("{tag}-{UNANSWERED}"))
}

fn decode(
    interval: &IntervalLogHistogram<'_>,
    deserializer: &mut Deserializer,
) -> io::Result<Logged> {
    let start = interval.start_timestamp();
    let at = |error: &dyn fmt::Display| {
        damaged(format!(
            "the histogram of second {}: {error}",
            start.as_secs()
        ))
    };
    let bytes = STANDARD
        .decode(interval.encoded_histogram())
        .map_err(|error| at(&error))?;
    if stated_bytes(&bytes).is_some_and(|it| it > COUNTS_BYTES_MAX) {
        return Err(at(&format_args!(
            "longer than the limit of {} MiB",
            COUNTS_BYTES_MAX >> 20
        )));
    }
    let histogram = deserializer.deserialize(&mut &bytes[..]);
    Ok(Logged {
        tag: interval.tag().map(|tag| tag.as_str().to_owned()),
        start,
        length: interval.duration(),
        histogram: histogram.map_err(|error| at(&error))?,
    })
}

/// The length of the counts, according to the header. The deserializer allocates it unchecked.
fn stated_bytes(encoded: &[u8]) -> Option<u32> {
    let (&(mut header), rest) = encoded.split_first_chunk::<8>()?;
    if header.starts_with(&COMPRESSED_COOKIE) {
        ZlibDecoder::new(rest).read_exact(&mut header).ok()?;
    }
    header.last_chunk().copied().map(u32::from_be_bytes)
}

fn damaged(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

const LEGEND: &str =
    "\"StartTimestamp\",\"Interval_Length\",\"Interval_Max\",\"Interval_Compressed_Histogram\"";

const COMPRESSED_COOKIE: [u8; 4] = [0x1c, 0x84, 0x93, 0x14];
/// Enough for the widest range at the highest precision.
const COUNTS_BYTES_MAX: u32 = 64 << 20;
const NS_PER_MS: f64 = 1_000_000.0;

#[cfg(test)]
mod tests {
    use super::*;

    fn log() -> String {
        let start = SystemTime::UNIX_EPOCH + Duration::from_millis(1_700_000_000_250);
        let mut log = HistogramLog::begin(Vec::new(), start).unwrap();
        let mut histogram = Histogram::new_with_bounds(1, 60_000_000_000, 3).unwrap();
        histogram.record_n(50_000, 3).unwrap();
        log.append(None, &histogram, Duration::ZERO, Duration::from_secs(1))
            .unwrap();
        histogram.record(2_000_000).unwrap();
        log.append(
            Some("get"),
            &histogram,
            Duration::from_secs(1),
            Duration::from_millis(500),
        )
        .unwrap();
        String::from_utf8(log.finish().unwrap()).unwrap()
    }

    #[test]
    fn a_histogram_that_claims_4_gib_is_refused() {
        let log = b"0.000,1.000,1.000,HISTFAAAABt4nJNpmSz8HwgYIIAZSjNCuS/sP0BYAMvVB2E=\n";
        let error = read(log).next().unwrap().unwrap_err();
        assert!(error.to_string().contains("limit of 64 MiB"), "{error}");
    }

    #[test]
    fn header_legend_and_lines_are_the_ones_the_tools_read() {
        let log = log();
        let lines: Vec<_> = log.lines().collect();
        assert_eq!(
            lines[0],
            format!("#[Logged with loadgen {}]", env!("CARGO_PKG_VERSION"))
        );
        assert_eq!(lines[1], "#[Histogram log format version 1.3]");
        assert_eq!(
            lines[2],
            "#[StartTime: 1700000000.250 (seconds since epoch)]"
        );
        assert_eq!(lines[3], LEGEND);
        assert!(
            lines[4].starts_with("0.000,1.000,0.050,HISTFAAAA"),
            "{}",
            lines[4]
        );
        assert!(
            lines[5].starts_with("Tag=get,1.000,0.500,2.001,HISTFAAAA"),
            "{}",
            lines[5]
        );
        assert_eq!(lines.len(), 6);
    }

    #[test]
    fn the_log_is_read_back() {
        let log = log();
        let logged: Vec<_> = read(log.as_bytes()).map(Result::unwrap).collect();
        let lines = logged.iter();
        let lines = lines.map(|it| (it.tag.as_deref(), it.length, it.histogram.len()));
        let want = [
            (None, Duration::from_secs(1), 3),
            (Some("get"), Duration::from_millis(500), 4),
        ];
        assert!(lines.eq(want), "{log}");
        assert_eq!(logged[1].start, Duration::from_secs(1));
    }

    #[test]
    fn the_sum_of_a_ranked_log_has_refusals_above_the_answers_of_all_seconds() {
        let mut log = HistogramLog::begin(Vec::new(), SystemTime::UNIX_EPOCH).unwrap();
        let [mut refused, mut slow] = <[Latencies; 2]>::default();
        refused.record_answers(200, 1);
        refused.record_waits(100, 3);
        slow.record_answers(900, 1);
        for (start, second) in [(0, &refused), (1, &slow)] {
            let (start, length) = (Duration::from_secs(start), Duration::from_secs(1));
            log.append_latencies(None, second, start, length).unwrap();
        }
        let log = rank(&log.finish().unwrap()).unwrap();
        assert!(log.starts_with(b"#[Logged with loadgen"));
        let lines = read(&log).map(Result::unwrap);
        let lines = lines.map(|it| (it.tag, it.histogram.len(), it.histogram.max()));
        let tag = Some("unanswered".to_owned());
        assert!(lines.eq([(None, 4, 900), (tag, 3, 900), (None, 1, 900)]));
        let sum = &sums(&log).unwrap()[&None];
        assert_eq!((sum.answers().len(), sum.unanswered()), (2, 3));
    }

    #[test]
    fn a_cut_log_is_an_error_and_not_a_short_run() {
        let log = log();
        for bytes in [2, 100] {
            let cut = &log.as_bytes()[..log.len() - bytes];
            let last = read(cut).last();
            assert!(last.is_some_and(|line| line.is_err()), "{bytes} bytes less");
        }
    }
}
