//! Streams in the age format, with bounds on the memory and the time that a damaged file costs.
//!
//! The streams of the age library are generic and wipe their buffers byte by byte. [`Writer`] and
//! [`decrypt`] are not generic, so that this work is compiled here, with optimisation.

use std::io::{self, BufRead, ErrorKind, Read, Write};

use age::armor::ArmoredReader;
use age::stream::StreamWriter;
use age::{DecryptError, Decryptor, Encryptor, Identity};

/// Encrypts the bytes that are written to it. They are complete only after [`Writer::finish`].
pub struct Writer<'a>(StreamWriter<&'a mut dyn Write>);

impl<'a> Writer<'a> {
    pub fn new(encryptor: Encryptor, out: &'a mut dyn Write) -> io::Result<Self> {
        encryptor.wrap_output(out).map(Self)
    }

    pub fn finish(self) -> io::Result<()> {
        self.0.finish()?.flush()
    }
}

impl Write for Writer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Reads the header of `input`, which may be armored. Returns a reader of the plain bytes.
pub fn decrypt<'a>(
    input: &'a mut dyn Read,
    keys: &[Box<dyn Identity + Send + Sync>],
) -> Result<Box<dyn Read + 'a>, DecryptError> {
    let lines = ShortLines {
        input,
        line_bytes: 0,
    };
    let decryptor = Decryptor::new_buffered(WholeHeader(ArmoredReader::new(lines)))?;
    Ok(Box::new(
        decryptor.decrypt(keys.iter().map(|key| key.as_ref() as _))?,
    ))
}

/// Fails at an overlong line, because age keeps a whole line of armor in memory. Binary
/// ciphertext passes, because about one byte in 256 is a line feed.
struct ShortLines<R> {
    input: R,
    line_bytes: usize,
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

/// Gives the whole header as one line. Otherwise age would parse it again after each line, in
/// quadratic time.
struct WholeHeader<R>(R);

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

pub const RECIPIENTS_MAX: usize = 10_000;
/// A post-quantum recipient takes about 1,560 bytes.
const HEADER_BYTES_MAX: usize = 1_600 * RECIPIENTS_MAX;
const LINE_BYTES_MAX: usize = 1 << 20;
