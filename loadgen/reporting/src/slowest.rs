//! The slowest requests of a run, and their file, which is for pandas and for spreadsheets.

use std::io;
use std::path::Path;

use csv::{QuoteStyle, Writer, WriterBuilder};
use proto::key::Key;
use serde::{Deserialize, Serialize};

use crate::Summary;
use crate::html::events::Events;

/// A row of the file.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct SlowRequest {
    /// Seconds since the measured part began.
    pub due_s: f64,
    /// From the due time to the answer, or to the end of the wait for one.
    pub latency_ms: f64,
    /// The part of the latency that followed the last send.
    pub service_ms: Option<f64>,
    /// `get`, `put`, `lookup` or `echo`.
    pub kind: String,
    /// Only a lookup has a mode.
    pub mode: Option<String>,
    /// `answered`, `late`, `failed`, `timed out` or `never sent`.
    pub outcome: String,
    /// Whether the generator has sent it several times. The node, hops and timeouts are those of the last time.
    pub repeated: bool,
    pub node: Option<String>,
    /// See [`key_text`].
    pub key: String,
    pub hops: Option<u8>,
    pub timeouts: Option<u8>,
    /// The time of the last event before the request ended, and that event with its node.
    pub event_s: Option<f64>,
    pub event: Option<String>,
}

impl SlowRequest {
    pub(crate) fn has_answer(&self) -> bool {
        matches!(&*self.outcome, "answered" | "late")
    }
}

impl Summary {
    /// Keeps the slowest of these requests, in the order of their latencies.
    pub fn keep_slowest(&mut self, requests: impl IntoIterator<Item = SlowRequest>) {
        self.slowest = requests.into_iter().collect();
        self.slowest
            .sort_by(|a, b| b.latency_ms.total_cmp(&a.latency_ms));
        self.slowest.truncate(SLOWEST_MAX);
    }

    /// The slowest requests with their events. A run knows these only after its measurement.
    pub(crate) fn slowest_with_events(&self) -> impl Iterator<Item = SlowRequest> {
        let events = Events::of(self);
        self.slowest.iter().map(move |request| {
            let event = events.last_until(request.due_s + request.latency_ms / 1e3);
            SlowRequest {
                event_s: event.map(|it| rounded(it.at_s)),
                event: event.map(|it| format!("{} {}", it.what, it.node)),
                ..request.clone()
            }
        })
    }

    /// Writes the file of the slowest requests into the folder of the run.
    pub fn write_slowest(&self, folder: &Path) -> io::Result<()> {
        let mut file = create(&folder.join(SLOWEST_FILE), &[])?;
        for request in self.slowest_with_events() {
            file.serialize(request)?;
        }
        file.flush()
    }
}

/// Creates a file and writes its head, which pandas needs even without any row. The `first` columns stand before
/// those of a request.
pub fn create(path: &Path, first: &[&str]) -> io::Result<Writer<std::fs::File>> {
    // A spreadsheet may also split a text without quotes at its semicolons.
    let mut file = WriterBuilder::new()
        .quote_style(QuoteStyle::NonNumeric)
        .has_headers(false)
        .from_path(path)?;
    file.write_record(first.iter().chain(&COLUMNS))?;
    Ok(file)
}

/// Reads the slowest requests of the run in `folder`. A run without the file has none.
pub fn read(folder: &Path) -> io::Result<Vec<SlowRequest>> {
    let bytes = match input::stored(&folder.join(SLOWEST_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        bytes => bytes?,
    };
    let rows = csv::Reader::from_reader(&*bytes).into_deserialize();
    Ok(rows.collect::<Result<_, _>>()?)
}

/// `name:` and the name of a key, or `hex:` and its 32 bytes if it has no printable name. Without such a word, a
/// spreadsheet would take some names for numbers, dates or formulas, even in quotes.
#[must_use]
pub fn key_text(key: &Key) -> String {
    match key.name().and_then(|it| str::from_utf8(it).ok()) {
        Some(name) if !name.contains(char::is_control) => format!("name:{name}"),
        _ => format!("hex:{key}"),
    }
}

/// Rounds seconds to whole microseconds, so that the file has no long fractions.
#[must_use]
pub fn rounded(seconds: f64) -> f64 {
    (seconds * 1e6).round() / 1e6
}

pub const SLOWEST_FILE: &str = "slowest.csv";

/// The number of requests that a run keeps.
pub const SLOWEST_MAX: usize = 1_000;

/// The fields of [`SlowRequest`].
const COLUMNS: [&str; 13] = [
    "due_s",
    "latency_ms",
    "service_ms",
    "kind",
    "mode",
    "outcome",
    "repeated",
    "node",
    "key",
    "hops",
    "timeouts",
    "event_s",
    "event",
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Churn, ChurnEvent};

    #[test]
    fn every_key_stays_text_and_survives_the_file() {
        let names = ["=1+1", "-5", "+5", "@x", "007", "1e5", "NA", "a,\"b\";=ä"];
        let bytes = [&b"a\nb"[..], b"\t=1", b"\xff\xfe", b"\0hashed"].map(Key::from_name);
        let keys = names.iter().map(Key::from_name).chain(bytes);
        let mut summary = Summary::default();
        summary.keep_slowest(keys.map(|key| SlowRequest {
            key: key_text(&key),
            ..SlowRequest::default()
        }));
        let folder = tempfile::tempdir().unwrap();
        summary.write_slowest(folder.path()).unwrap();
        let rows = read(folder.path()).unwrap();
        let wanted = names.map(|it| format!("name:{it}")).into_iter();
        let wanted = wanted.chain(bytes.map(|it| format!("hex:{it}")));
        assert_eq!(
            Vec::from_iter(rows.into_iter().map(|it| it.key)),
            Vec::from_iter(wanted)
        );
    }

    #[test]
    fn the_file_begins_with_the_slowest_and_names_the_last_event_of_each() {
        let events = [(1.0, "kill"), (2.0, "start")].map(|(at_s, what)| ChurnEvent {
            at_s,
            node: "db1:7501".to_owned(),
            what: what.to_owned(),
        });
        let mut summary = Summary {
            wall_s: 3.0,
            churn: Some(Churn {
                events: events.into(),
                ..Churn::default()
            }),
            ..Summary::default()
        };
        let folder = tempfile::tempdir().unwrap();
        summary.write_slowest(folder.path()).unwrap();
        let text = || std::fs::read_to_string(folder.path().join(SLOWEST_FILE)).unwrap();
        assert!(text().starts_with("\"due_s\",") && text().lines().count() == 1);

        let request = |due_s, latency_ms| SlowRequest {
            due_s,
            latency_ms,
            service_ms: Some(0.5),
            kind: "lookup".to_owned(),
            mode: Some("cached".to_owned()),
            outcome: "late".to_owned(),
            repeated: true,
            node: Some("db2:7501".to_owned()),
            key: "name:a".to_owned(),
            hops: Some(3),
            timeouts: Some(1),
            event_s: None,
            event: None,
        };
        let quick = std::iter::repeat_n(request(0.0, 1.0), SLOWEST_MAX);
        summary.keep_slowest(quick.chain([request(0.9, 200.0), request(1.9, 300.0)]));
        summary.write_slowest(folder.path()).unwrap();
        let rows = read(folder.path()).unwrap();
        let after = |event_s, event: &str, request| SlowRequest {
            event_s: Some(event_s),
            event: Some(event.to_owned()),
            ..request
        };
        let first = [
            after(2.0, "start db1:7501", request(1.9, 300.0)),
            after(1.0, "kill db1:7501", request(0.9, 200.0)),
            request(0.0, 1.0),
        ];
        assert_eq!((&rows[..3], rows.len()), (&first[..], SLOWEST_MAX));
    }
}
