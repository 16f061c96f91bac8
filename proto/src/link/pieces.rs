//! Copies plaintext and TLS records in short pieces.
//!
//! The C library copies more than 2 KiB with one string instruction. On AMD's Zen 3 that is several
//! times slower if the target lies a few bytes behind the source within a page, which is where the
//! header of a record puts it.

use std::io::{self, IoSlice, Write};

pub(super) struct Appender<'a>(pub(super) &'a mut Vec<u8>);

impl Write for Appender<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.reserve(bytes.len());
        bytes
            .chunks(PIECE_BYTES)
            .for_each(|it| self.0.extend_from_slice(it));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Gives all of `bytes` to a writer of TLS, which still fills whole records with them.
pub(super) fn write_all(writer: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    if bytes.len() <= PIECE_BYTES {
        return writer.write_all(bytes);
    }
    let pieces = Vec::from_iter(bytes.chunks(PIECE_BYTES).map(IoSlice::new));
    let written = writer.write_vectored(&pieces)?;
    writer.write_all(bytes.get(written..).unwrap_or_default())
}

const PIECE_BYTES: usize = 2048;
