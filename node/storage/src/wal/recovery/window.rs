//! The part of a segment that a recovery has in memory: the last read, and the rest of a record or of an
//! encrypted batch that began before it.

use crate::wal::cipher::{Decryptor, MasterKey};
use crate::wal::reader::Reader;

#[derive(Debug)]
pub(super) struct Window {
    /// The bytes of the file from `start` on. The first `plain_bytes` of them need no decryption.
    bytes: Vec<u8>,
    start: usize,
    plain_bytes: usize,
    file_bytes: usize,
    decryptor: Option<Decryptor>,
    /// The reader between two reads.
    reader: Reader<'static>,
}

impl Window {
    /// An empty window at the start of a segment, whose first bytes are `header`.
    pub(super) fn new(file_bytes: usize, salt: u64, key: Option<MasterKey>, header: &[u8]) -> Self {
        Self {
            bytes: Vec::new(),
            start: 0,
            plain_bytes: 0,
            file_bytes,
            decryptor: key.map(|it| it.decryptor(header)),
            reader: Reader::of_file(file_bytes, salt),
        }
    }

    /// Adds the next bytes of the file, and lets `read` take all pieces that are complete now.
    pub(super) fn advance<T>(&mut self, next: &[u8], read: impl FnOnce(&mut Reader<'_>) -> T) -> T {
        let used = (self.reader.needed_from() - self.start).min(self.plain_bytes);
        self.bytes.drain(..used);
        self.start += used;
        self.plain_bytes -= used;
        self.bytes.extend_from_slice(next);

        let (offset, is_last) = (self.start + self.plain_bytes, self.is_last());
        let new = &mut self.bytes[self.plain_bytes..];
        self.plain_bytes += match &self.decryptor {
            Some(decryptor) => decryptor.decrypt(offset, new, is_last),
            None => new.len(),
        };
        let mut reader = self
            .reader
            .clone()
            .with_window(self.start, &self.bytes[..self.plain_bytes]);
        let result = read(&mut reader);
        self.reader = reader.with_window(self.start, &[]);
        result
    }

    /// Whether it has reached the end of the file.
    pub(super) const fn is_last(&self) -> bool {
        self.start + self.bytes.len() == self.file_bytes
    }
}
