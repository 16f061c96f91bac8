//! Prints the records of a log as lines or as JSON, while they are read: there may be millions.
//! Keys are shown in hexadecimal digits, values not at all.

use data::inspection::{Place, RecordReport};
use storage::wal::entry::Placed;

use crate::failure::Failure;
use crate::print;

/// Prints records, if the user wants them.
pub(super) struct Lines {
    is_wanted: bool,
    is_json: bool,
    count: u64,
    text: String,
}

impl Lines {
    pub(super) const fn new(is_wanted: bool, is_json: bool) -> Self {
        Self {
            is_wanted,
            is_json,
            count: 0,
            text: String::new(),
        }
    }

    pub(super) fn tell(
        &mut self,
        shard: u16,
        place: Place,
        placed: &Placed<'_>,
    ) -> Result<(), Failure> {
        if !self.is_wanted {
            return Ok(());
        }
        self.open();
        let record = RecordReport::of(shard, place, placed);
        if self.is_json {
            self.text.push_str(if self.count == 0 { "" } else { "," });
            self.text.push_str(&record.json());
        } else {
            self.text.push_str(&record.line());
        }
        self.count += 1;
        if self.text.len() >= FLUSH_BYTES {
            print::text(&std::mem::take(&mut self.text))?;
        }
        Ok(())
    }

    /// Ends the list of records and appends `report`, which is a JSON object on a line of its own.
    pub(super) fn join(&mut self, report: &str) -> String {
        if !self.is_wanted {
            return report.to_owned();
        }
        self.open();
        let mut text = std::mem::take(&mut self.text);
        if self.is_json {
            text.push_str("],");
            text.push_str(report.strip_prefix('{').unwrap_or(report));
        } else {
            text.push('\n');
            text.push_str(report);
        }
        text
    }

    fn open(&mut self) {
        if self.count == 0 && self.text.is_empty() {
            self.text
                .push_str(if self.is_json { "{\"records\":[" } else { HEAD });
        }
    }
}

const HEAD: &str =
    "SHARD  SEGMENT  OFFSET     LSN        KIND    KEY, VERSION, EXPIRY, VALUE_BYTES\n";

const FLUSH_BYTES: usize = 64 * 1024;

#[cfg(test)]
mod tests {
    use proto::key::Key;
    use proto::version::Version;
    use storage::store::record::Record;
    use storage::wal::entry::Entry;
    use storage::wal::names::{Lsn, SegmentNumber};

    use super::*;

    const PLACE: Place = Place {
        segment: SegmentNumber(3),
        offset: 4096,
    };

    fn put() -> Placed<'static> {
        let version = Version {
            stamp: 1,
            source: 2,
        };
        let key = Key::from_bytes([0xab; 32]);
        let record = Record::new(key, version, 951_782_399_999, b"secret");
        Placed {
            lsn: Lsn(9),
            entry: Entry::Record(record),
            bytes: 88,
        }
    }

    #[test]
    fn a_record_is_one_line_without_its_value() {
        let line = RecordReport::of(1, PLACE, &put()).line();
        let key = "ab".repeat(32);
        let version = "0000000000000001.0000000000000002";
        let words: Vec<&str> = line.split("  ").map(str::trim).collect();
        let words: Vec<&str> = words.into_iter().filter(|word| !word.is_empty()).collect();
        let want = ["1", "3", "4096", "9", "put", &key, version];
        assert_eq!(words[..7], want);
        assert_eq!(words[7..], ["2000-02-28 23:59:59 UTC", "6"]);
    }

    #[test]
    fn records_and_report_are_one_object() {
        let mut lines = Lines::new(true, true);
        lines.tell(1, PLACE, &put()).unwrap();
        lines.tell(1, PLACE, &put()).unwrap();
        let text = lines.join("{\"schema\":1}\n");
        let json: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(json["schema"], 1);
        assert_eq!(json["records"][1]["value_bytes"], 6);
        assert!(!text.contains("secret"));
        let mut none = Lines::new(true, true);
        assert_eq!(
            none.join("{\"schema\":1}\n"),
            "{\"records\":[],\"schema\":1}\n"
        );
        assert_eq!(Lines::new(false, true).join("{}\n"), "{}\n");
    }
}
