//! The file of a backup: the line `chordite backup 1`, then blocks of entries, then an empty block.
//! Numbers are little-endian. `/backup` and `/restore` exchange the entries of one block at a time.
//!
//! A partial backup begins with `chordite backup p`, so that it never passes for a whole one. Its
//! first block is a line of text that says what may be missing.
//!
//! ```text
//! block   bytes  field
//!             4  length of the entries
//!             …  entries
//!            32  SHA-256 of the checksum of the block before (zeros at first), and of the entries
//!
//! entry   bytes  field
//!            32  key
//!             8  expiry in milliseconds since 1970; 0 means never
//!             2  length of the name; 0 if the key contains it, or if it is unknown
//!             3  length of the value
//!             1  its type: see `proto::label`; 128 more if the value has 16 MiB
//!             …  name, value
//! ```

use std::io::{self, Read, Write};

use proto::id::Id;
use proto::key::Key;
use proto::label::Kind;
use proto::limits::{LONG_VALUE_BYTES_MAX, NAME_BYTES_MAX};
use redis_commands::packed;
use storage::store::record::Record;
use thiserror::Error;

use crate::export::{Export, ExportError};
use crate::rewrite::watch::Watch;

/// A block with so many bytes takes no further entry.
pub const BLOCK_BYTES: usize = 1 << 20;
pub const BLOCK_BYTES_MAX: usize = BLOCK_BYTES + LONG_VALUE_BYTES_MAX + NAME_BYTES_MAX + 46;

pub const FORMAT: u8 = 1;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Entry<'a> {
    pub key: Key,
    pub expiry_ms: u64,
    pub name: &'a [u8],
    pub value: &'a [u8],
    pub kind: Kind,
}

impl<'a> Entry<'a> {
    /// The entry of a record that has a value.
    #[must_use]
    pub fn of(record: &Record<'a>) -> Self {
        let is_own = |name: &&[u8]| Key::in_database(record.key.database(), name) == record.key;
        Self {
            key: record.key,
            expiry_ms: record.expiry_ms,
            name: record.name.filter(is_own).unwrap_or_default(),
            value: record.value.unwrap_or_default(),
            kind: record.kind,
        }
    }

    pub fn write(&self, out: &mut Vec<u8>) {
        out.extend(self.key.as_bytes());
        out.extend(self.expiry_ms.to_le_bytes());
        out.extend((self.name.len() as u16).to_le_bytes());
        let value = packed::compacted(self.kind, self.value);
        let [low, middle, high, carry] = (value.len() as u32).to_le_bytes();
        out.extend([low, middle, high, self.kind as u8 | carry << 7]);
        out.extend(self.name);
        out.extend_from_slice(&value);
    }

    /// The entries of a block, unless one is cut off, too long or has the name of another key.
    #[must_use]
    pub fn read_all(mut bytes: &'a [u8]) -> Option<Vec<Self>> {
        fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
            bytes.split_off(..N)?.try_into().ok()
        }
        let mut entries = Vec::new();
        while !bytes.is_empty() {
            let key = Key::from_bytes(take(&mut bytes)?);
            let expiry_ms = u64::from_le_bytes(take(&mut bytes)?);
            let name_bytes = usize::from(u16::from_le_bytes(take(&mut bytes)?));
            let [low, middle, high, kind] = take(&mut bytes)?;
            let (value_bytes, kind) = (
                u32::from_le_bytes([low, middle, high, kind >> 7]) as usize,
                Kind::from_byte(kind & 0x7f)?,
            );
            let (name, value) = (
                bytes.split_off(..name_bytes)?,
                bytes.split_off(..value_bytes)?,
            );
            if name_bytes > NAME_BYTES_MAX
                || value_bytes > LONG_VALUE_BYTES_MAX
                || name_bytes > 0 && Key::in_database(key.database(), name) != key
            {
                return None;
            }
            entries.push(Self {
                kind,
                key,
                expiry_ms,
                name,
                value,
            });
        }
        Some(entries)
    }
}

/// Passes the values of stopped nodes to `take` in blocks of entries, until it returns false.
pub fn each_block(
    export: &Export,
    wall_ms: u64,
    watch: &mut Watch<'_>,
    take: &mut dyn FnMut(&[u8]) -> bool,
) -> Result<(), ExportError> {
    let mut block = Vec::new();
    // The error is `None` if `take` has stopped the export.
    let read = export.each_value::<Option<ExportError>>(wall_ms, watch, |record| {
        Entry::of(record).write(&mut block);
        let goes_on = block.len() < BLOCK_BYTES || take(&std::mem::take(&mut block));
        goes_on.then_some(()).ok_or(None)
    });
    if read.is_ok() {
        take(&block);
    }
    read.err().flatten().map_or(Ok(()), Err)
}

pub struct Writer<W> {
    out: W,
    checksum: [u8; 32],
}

impl<W: Write> Writer<W> {
    pub fn new(mut out: W) -> io::Result<Self> {
        writeln!(out, "{MAGIC}{FORMAT}")?;
        Ok(Self {
            out,
            checksum: [0; 32],
        })
    }

    /// Begins a backup that may lack values, for the reason `lack`.
    pub fn partial(mut out: W, lack: &str) -> io::Result<Self> {
        writeln!(out, "{MAGIC}{}", char::from(PARTIAL))?;
        let mut writer = Self {
            out,
            checksum: [0; 32],
        };
        writer.block(format!("{lack}\n").as_bytes())?;
        Ok(writer)
    }

    pub fn add(&mut self, entries: &[u8]) -> io::Result<()> {
        if entries.is_empty() {
            Ok(())
        } else {
            self.block(entries)
        }
    }

    /// Marks the end of the backup.
    pub fn finish(mut self) -> io::Result<()> {
        self.block(&[])?;
        self.out.flush()
    }

    fn block(&mut self, entries: &[u8]) -> io::Result<()> {
        self.checksum = *Id::digest(&[&self.checksum, entries]).as_bytes();
        self.out.write_all(&(entries.len() as u32).to_le_bytes())?;
        self.out.write_all(entries)?;
        self.out.write_all(&self.checksum)
    }
}

#[derive(Debug, Error)]
pub enum ReadError {
    #[error("it is not a file of `chordite backup`; if it is compressed, unpack it first")]
    Foreign,
    #[error("it is encrypted: give its key with --decrypt-with")]
    Encrypted,
    #[error(
        "its first line does not name format {FORMAT}: it is damaged, or needs a newer version"
    )]
    Format,
    #[error("it is cut off in the block at byte {0}: copy it again, or use another backup")]
    Short(u64),
    #[error("the block at byte {0} is damaged: copy the file again, or use another backup")]
    Damaged(u64),
    #[error(transparent)]
    Io(#[from] io::Error),
}

pub struct Reader<R> {
    input: R,
    checksum: [u8; 32],
    offset: u64,
    bytes: Vec<u8>,
    lack: Option<String>,
}

/// A block whose checksum is right.
pub struct Block<'a> {
    pub bytes: &'a [u8],
    pub entries: Vec<Entry<'a>>,
}

impl<R: Read> Reader<R> {
    pub fn new(mut input: R) -> Result<Self, ReadError> {
        let mut bytes = Vec::new();
        let offset = input
            .by_ref()
            .take(MAGIC.len() as u64 + 2)
            .read_to_end(&mut bytes)? as u64;
        let is_partial = match bytes.strip_prefix(MAGIC.as_bytes()) {
            Some(rest) if rest == [b'0' + FORMAT, b'\n'] => false,
            Some([PARTIAL, b'\n']) => true,
            Some(_) => return Err(ReadError::Format),
            None if bytes.starts_with(b"age-encryption")
                || bytes.starts_with(b"-----BEGIN AGE") =>
            {
                return Err(ReadError::Encrypted);
            }
            None => return Err(ReadError::Foreign),
        };
        let mut reader = Self {
            input,
            checksum: [0; 32],
            offset,
            bytes,
            lack: None,
        };
        if is_partial {
            reader.advance()?;
            let line = str::from_utf8(&reader.bytes)
                .ok()
                .and_then(|it| it.strip_suffix('\n'));
            let line = line.filter(|it| !it.contains(char::is_control));
            reader.lack = Some(line.ok_or(ReadError::Damaged(offset))?.into());
        }
        Ok(reader)
    }

    /// The reason why the backup is partial, if it is.
    pub fn lack(&self) -> Option<&str> {
        self.lack.as_deref()
    }

    /// The next block; `None` at the end of the backup.
    pub fn block(&mut self) -> Result<Option<Block<'_>>, ReadError> {
        let at = self.offset;
        self.advance()?;
        let bytes = &self.bytes;
        let entries = Entry::read_all(bytes).ok_or(ReadError::Damaged(at))?;
        Ok((!bytes.is_empty()).then_some(Block { bytes, entries }))
    }

    /// Reads the bytes of the next block, and verifies its checksum.
    fn advance(&mut self) -> Result<(), ReadError> {
        let at = self.offset;
        let mut fill = |bytes: &mut [u8]| {
            self.input
                .read_exact(bytes)
                .map_err(|error| match error.kind() {
                    io::ErrorKind::UnexpectedEof => ReadError::Short(at),
                    io::ErrorKind::InvalidData => ReadError::Damaged(at),
                    _ => error.into(),
                })
        };
        let (mut length, mut checksum) = ([0; 4], [0; 32]);
        fill(&mut length)?;
        let length = u32::from_le_bytes(length) as usize;
        if length > BLOCK_BYTES_MAX {
            return Err(ReadError::Damaged(at));
        }
        // This code is generic, and `resize` would fill byte by byte in an unoptimised caller.
        self.bytes = vec![0; length];
        fill(&mut self.bytes)?;
        fill(&mut checksum)?;
        self.checksum = *Id::digest(&[&self.checksum, &self.bytes]).as_bytes();
        self.offset += 4 + length as u64 + 32;
        if checksum != self.checksum || length == 0 && self.input.read(&mut [0])? > 0 {
            return Err(ReadError::Damaged(at));
        }
        Ok(())
    }
}

const PARTIAL: u8 = b'p';
const MAGIC: &str = "chordite backup ";

#[cfg(test)]
mod tests {
    use super::*;

    fn values(file: &[u8]) -> Result<Vec<u8>, ReadError> {
        let (mut reader, mut values) = (Reader::new(file)?, Vec::new());
        while let Some(block) = reader.block()? {
            values.extend(block.entries.iter().flat_map(|entry| entry.value));
        }
        Ok(values)
    }

    #[test]
    fn every_change_of_a_file_is_noticed() {
        let mut file = Vec::new();
        let mut writer = Writer::new(&mut file).unwrap();
        for value in [b"a", b"b"] {
            let mut block = Vec::new();
            Entry {
                kind: Default::default(),
                key: Key::from_name("\0"),
                expiry_ms: 7,
                name: b"\0",
                value,
            }
            .write(&mut block);
            writer.add(&block).and_then(|()| writer.add(&[])).unwrap();
        }
        writer.finish().unwrap();
        assert_eq!(values(&file).unwrap(), b"ab");
        assert_eq!(file[..22], *b"chordite backup 1\n\x30\0\0\0");
        assert_eq!(file[54..70], *b"\x07\0\0\0\0\0\0\0\x01\0\x01\0\0\0\0a");
        for at in 0..file.len() {
            let mut flipped = file.clone();
            flipped[at] ^= 1 << (at % 8);
            assert!(
                values(&flipped).is_err() && values(&file[..at]).is_err(),
                "{at}"
            );
        }
        let without_a_block = [&file[..18], &file[102..]].concat();
        assert!(matches!(
            values(&without_a_block),
            Err(ReadError::Damaged(18))
        ));
        assert!(values(&file.repeat(2)).is_err());
    }
}
