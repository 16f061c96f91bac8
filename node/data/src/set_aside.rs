//! The files with the values that a host has dropped after a long absence, or from a copy that has
//! diverged from the one that the ring chose. Each line is a JSON object,
//! so that an operator can choose among them before `chordite load`.
//!
//! In an encrypted folder a line has hexadecimal digits instead: 32 random bytes from which its key is
//! derived, then the object in AES-256-GCM with a nonce of zeros.

use std::io::{self, BufWriter, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use files::disk::{patient, private_file, sync_folder};
use files::random;
use proto::limits::VALUE_BYTES_MAX;
use proto::message::copies::Copied;
use redis_commands::packed;
use ring::aead::{Aad, Nonce};
use serde::{Deserialize, Serialize};
use storage::wal::cipher::MasterKey;

#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Line {
    /// `None` if only a hash of the name is known.
    pub name: Option<Bytes>,
    /// 64 hexadecimal digits.
    pub key: String,
    pub written_ms: u64,
    /// 0 if the value does not expire.
    pub expiry_ms: u64,
    pub value: Bytes,
    /// Whether the value is a packed hash.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_hash: bool,
    /// The database, unless it is 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub db: Option<u8>,
}

/// A string, or an object with the digits of bytes that are not UTF-8.
#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Bytes {
    Text(String),
    Other { hex: String },
}

impl Bytes {
    fn of(bytes: Vec<u8>) -> Self {
        match String::from_utf8(bytes) {
            // JSON takes six bytes for a control character, which would exceed the limit of a line.
            Ok(text) if text.len() > VALUE_BYTES_MAX && text.contains(char::is_control) => {
                Self::Other {
                    hex: hex::encode(text),
                }
            }
            Ok(text) => Self::Text(text),
            Err(error) => Self::Other {
                hex: hex::encode(error.as_bytes()),
            },
        }
    }

    pub fn decode(self) -> Result<Vec<u8>, hex::FromHexError> {
        match self {
            Self::Text(text) => Ok(text.into_bytes()),
            Self::Other { hex } => hex::decode(hex),
        }
    }
}

impl Line {
    pub fn parse(line: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(line)
    }

    /// `None` for a tombstone.
    fn of(record: Copied) -> Option<Self> {
        let key = record.entry.key;
        Some(Self {
            name: record
                .name
                .or_else(|| key.name().map(<[u8]>::to_vec))
                .map(Bytes::of),
            key: hex::encode(key.as_bytes()),
            written_ms: record.entry.version.wall_ms(),
            expiry_ms: record.expiry_ms,
            value: Bytes::of(packed::compacted(record.kind, &record.value?).into()),
            is_hash: record.kind == proto::label::Kind::Hash,
            db: Some(key.database()).filter(|it| *it != 0),
        })
    }
}

pub fn path(dir: &Path, shard: u8) -> PathBuf {
    dir.join(format!("set-aside-{shard:03}.jsonl"))
}

/// The size at which the file of a shard with this much memory takes no more lines. All values of the
/// shard fit into it, even in hexadecimal digits.
pub fn bytes_max(memory_max: u64) -> u64 {
    memory_max.saturating_mul(BYTES_PER_MEMORY_BYTE)
}

/// The numbers of values that a file has taken, and that it had no room for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Appended {
    pub saved: u64,
    pub dropped: u64,
}

/// Appends the values among the records durably, while the file is shorter than `bytes_max`.
pub fn append(
    path: &Path,
    key: Option<MasterKey>,
    bytes_max: u64,
    records: impl Iterator<Item = Copied>,
) -> io::Result<Appended> {
    let mut lines = records.filter_map(Line::of).peekable();
    let mut appended = Appended::default();
    if lines.peek().is_none() {
        return Ok(appended);
    }
    let mut file = patient(|| private_file(path, false))?;
    // A crash may have left a part of a line. The log still has that value.
    let (mut end, mut last) = (file.metadata()?.len(), [0]);
    while end > 0 && file.read_at(&mut last, end - 1)? == 1 && last != *b"\n" {
        end -= 1;
    }
    file.set_len(end)?;
    file.seek(SeekFrom::Start(end))?;
    let mut out = BufWriter::new(&file);
    for line in lines {
        if end >= bytes_max {
            appended.dropped += 1;
            continue;
        }
        let mut text = serde_json::to_vec(&line)?;
        if let Some(key) = key {
            text = encrypt(key, text)?;
        }
        text.push(b'\n');
        out.write_all(&text)?;
        end += text.len() as u64;
        appended.saved += 1;
    }
    out.flush()?;
    file.sync_all()?;
    path.parent().map_or(Ok(()), sync_folder)?;
    Ok(appended)
}

/// The line with which an encrypted folder stores `text`.
pub fn encrypt(key: MasterKey, mut text: Vec<u8>) -> io::Result<Vec<u8>> {
    let random = random::bytes()?;
    let sealed = key.derive(&random, PURPOSE).seal_in_place_append_tag(
        Nonce::assume_unique_for_key([0; 12]),
        Aad::empty(),
        &mut text,
    );
    sealed.expect("values are small");
    Ok((hex::encode(random) + &hex::encode(text)).into_bytes())
}

/// `None` if the line is damaged or has another key.
#[must_use]
pub fn decrypt(key: MasterKey, line: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = hex::decode(line).ok()?;
    let (random, text) = bytes.split_first_chunk_mut()?;
    let opened = key.derive(random, PURPOSE).open_in_place(
        Nonce::assume_unique_for_key([0; 12]),
        Aad::empty(),
        text,
    );
    opened.ok().map(|text| text.to_vec())
}

const BYTES_PER_MEMORY_BYTE: u64 = 8;
const PURPOSE: &[u8] = b"chordite set aside";

#[cfg(test)]
mod tests {
    use std::fs;

    use proto::key::Key;
    use proto::message::copies::Entry;
    use proto::version::Version;

    use super::*;

    #[test]
    fn values_follow_the_last_whole_line() {
        let dir = tempfile::tempdir().unwrap();
        let path = path(dir.path(), 0);
        let record = |value: Option<&[u8]>| Copied {
            kind: Default::default(),
            entry: Entry {
                key: Key::from_name("fruit"),
                version: Version::default(),
                end_ms: 0,
            },
            expiry_ms: 0,
            value: value.map(<[u8]>::to_vec),
            name: None,
        };
        for value in [b"a\nb", b"\xff\0b"] {
            let before = fs::read_to_string(&path).unwrap_or_default();
            fs::write(&path, before + "{\"torn").unwrap();
            assert_eq!(
                append(
                    &path,
                    None,
                    u64::MAX,
                    [record(None), record(Some(value))].into_iter()
                )
                .unwrap()
                .saved,
                1
            );
        }
        let value = |line: &str| {
            serde_json::from_str::<Line>(line)
                .unwrap()
                .value
                .decode()
                .unwrap()
        };
        let text = fs::read_to_string(&path).unwrap();
        assert_eq!(
            text.lines().map(value).collect::<Vec<_>>(),
            [b"a\nb", b"\xff\0b"]
        );
        let key = MasterKey::new([1; 32]);
        let fruits = [record(Some(b"apple")), record(Some(b"pear"))].into_iter();
        let appended = append(&path, Some(key), text.len() as u64 + 1, fruits).unwrap();
        assert_eq!((appended.saved, appended.dropped), (1, 1));
        let line = decrypt(key, fs::read(&path).unwrap()[text.len()..].trim_ascii()).unwrap();
        assert_eq!(value(str::from_utf8(&line).unwrap()), b"apple");
    }
}
