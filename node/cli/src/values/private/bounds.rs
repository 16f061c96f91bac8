//! Readers that bound the memory and the time which the age library spends on a damaged file.

use std::io::{self, BufRead, ErrorKind, Read};

/// Fails at an overlong line, because age keeps a whole line of armor in memory. In binary
/// ciphertext, one byte of 256 is a line feed.
pub(super) struct ShortLines<R> {
    input: R,
    line_bytes: usize,
}

impl<R> ShortLines<R> {
    pub(super) const fn new(input: R) -> Self {
        Self {
            input,
            line_bytes: 0,
        }
    }
}

impl<R: Read> Read for ShortLines<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        let after_last = buffer[..count].iter().rev().position(|it| *it == b'\n');
        self.line_bytes = after_last.unwrap_or(self.line_bytes + count);
        if self.line_bytes > LINE_BYTES_MAX {
            return Err(ErrorKind::InvalidData.into());
        }
        Ok(count)
    }
}

/// Gives the whole header as one line. Age parses it again after each line, in quadratic time.
pub(super) struct WholeHeader<R>(pub(super) R);

impl<R: Read> Read for WholeHeader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl<R: BufRead> BufRead for WholeHeader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.0.fill_buf()
    }

    fn consume(&mut self, count: usize) {
        self.0.consume(count);
    }

    fn read_until(&mut self, end: u8, header: &mut Vec<u8>) -> io::Result<usize> {
        let start = header.len();
        let mut input = (&mut self.0).take(HEADER_BYTES_MAX.saturating_sub(start) as u64);
        loop {
            let line = header.len();
            if input.read_until(end, header)? == 0 {
                return Err(ErrorKind::InvalidData.into());
            }
            if header[line..].starts_with(b"---") {
                return Ok(header.len() - start);
            }
        }
    }
}

pub(super) const RECIPIENTS_MAX: usize = 10_000;
/// A post-quantum recipient takes about 1,560 bytes.
const HEADER_BYTES_MAX: usize = 1_600 * RECIPIENTS_MAX;
const LINE_BYTES_MAX: usize = 1 << 20;
