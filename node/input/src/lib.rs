//! Reads what users give to a program: files up to a limit, text as any editor saves it, durations
//! and sizes.

mod quantity;

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom};
use std::path::Path;

pub use quantity::{duration, size};

/// Longest configuration, PEM file, script or scenario.
pub const TEXT_BYTES_MAX: u64 = 4 << 20;

/// Longest file that one of the programs has written, such as the histograms of a run.
pub const STORED_BYTES_MAX: u64 = 1 << 30;

/// Reads text from a file or a pipe. The result has no byte order marks, and its lines end in LF.
pub fn text(path: &Path) -> io::Result<String> {
    let text = decode(&bytes(path)?);
    if text.contains('\0') {
        let why = "it has NUL bytes, so it is binary, or UTF-16 without a byte order mark: save it \
                   as text in UTF-8, and a key or certificate as PEM";
        return Err(io::Error::new(ErrorKind::InvalidData, why));
    }
    Ok(text)
}

/// Reads text that one of the programs has written; `None` if there is no such file. NUL bytes are
/// damage there, which the caller reports with its own remedy.
pub fn stored_text(path: &Path) -> io::Result<Option<String>> {
    match bytes(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        bytes => Ok(Some(decode(&bytes?))),
    }
}

/// Reads a file that may be text, without decoding it.
pub fn bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut source = File::open(path)?.take(TEXT_BYTES_MAX + 1);
    if source.read_to_end(&mut bytes)? as u64 > TEXT_BYTES_MAX {
        return Err(too_long(TEXT_BYTES_MAX));
    }
    Ok(bytes)
}

/// Reads a file that one of the programs has written. Its length is checked before it takes memory.
pub fn stored(path: &Path) -> io::Result<Vec<u8>> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() {
        let why = format!(
            "not a regular file of at most {} MiB",
            STORED_BYTES_MAX >> 20
        );
        return Err(io::Error::new(ErrorKind::InvalidInput, why));
    }
    if metadata.len() > STORED_BYTES_MAX {
        return Err(too_long(STORED_BYTES_MAX));
    }
    fs::read(path)
}

/// Reads the end of a log: at most [`TEXT_BYTES_MAX`].
pub fn tail(path: &Path) -> io::Result<Vec<u8>> {
    let (mut file, mut bytes) = (File::open(path)?, Vec::new());
    let start = file.metadata()?.len().saturating_sub(TEXT_BYTES_MAX);
    file.seek(SeekFrom::Start(start))?;
    file.take(TEXT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. Letters of other encodings become U+FFFD, which
/// a comment may have.
#[must_use]
pub fn decode(bytes: &[u8]) -> String {
    let (text, ..) = encoding_rs::UTF_8.decode(bytes);
    // Certificates that were joined with `cat` have marks in the middle as well.
    text.replace('\u{feff}', "")
        .replace("\r\n", "\n")
        .replace('\r', "\n")
}

fn too_long(bytes_max: u64) -> io::Error {
    let why = format!("longer than the limit of {} MiB", bytes_max >> 20);
    io::Error::new(ErrorKind::FileTooLarge, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_of_an_endless_file_ends() {
        assert_eq!(
            tail(Path::new("/dev/zero")).unwrap().len() as u64,
            TEXT_BYTES_MAX
        );
    }

    #[test]
    fn text_with_nul_bytes_is_refused_with_the_remedy() {
        // The arguments of this process end in NUL.
        let error = text(Path::new("/proc/self/cmdline"))
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("UTF-16") && error.contains("UTF-8"),
            "{error}"
        );
    }

    #[test]
    fn all_encodings_and_line_ends_give_the_same_text() {
        for text in ["a\nü\n", "\u{feff}a\r\n\u{feff}ü\r\n", "a\rü\r"] {
            assert_eq!(decode(text.as_bytes()), "a\nü\n");
            for order in [u16::to_le_bytes, u16::to_be_bytes] {
                let marked = format!("\u{feff}{text}");
                let bytes: Vec<u8> = marked.encode_utf16().flat_map(order).collect();
                assert_eq!(decode(&bytes), "a\nü\n");
            }
        }
    }
}
