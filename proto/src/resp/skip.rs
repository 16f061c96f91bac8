//! Finds the end of a command that is over a limit, without keeping its bytes.

use super::{END, Violation, number};

/// A command that is being skipped. It has to be an array.
#[derive(Clone, Copy, Debug, Default)]
pub struct Skip {
    /// The words that have not ended; `None` before the first line.
    words_left: Option<usize>,
    /// The rest of the current word; `None` before the line with its length.
    bytes_left: Option<usize>,
}

impl Skip {
    /// Returns how many of the next `bytes` can be dropped. Pass the others again, with more.
    pub fn advance(&mut self, bytes: &[u8]) -> Result<usize, Violation> {
        let mut at = 0;
        while let Some(next) = self.step(bytes, at)? {
            at = next;
        }
        Ok(at)
    }

    /// Whether the command has ended.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.words_left == Some(0)
    }

    /// Skips the line or the part of a word at `at`. Returns the place after it.
    fn step(&mut self, bytes: &[u8], at: usize) -> Result<Option<usize>, Violation> {
        let Some(first) = bytes.get(at).filter(|_| !self.is_done()) else {
            return Ok(None);
        };
        let line = |invalid, excessive| match number(bytes, at.saturating_add(1), invalid)? {
            Some((number, _)) if number > NUMBER_MAX => Err(excessive),
            line => Ok(line.unzip()),
        };
        let next;
        match (self.words_left, self.bytes_left) {
            (None, _) => (self.words_left, next) = line(Violation::Count, Violation::TooMany)?,
            (_, None) if *first != b'$' => return Err(Violation::Word(*first)),
            (_, None) => (self.bytes_left, next) = line(Violation::Length, Violation::TooLong)?,
            (Some(words), Some(0)) => {
                let end = at.saturating_add(END.len());
                match bytes.get(at..end) {
                    None => return Ok(None),
                    Some(END) => next = Some(end),
                    Some(_) => return Err(Violation::End),
                }
                (self.words_left, self.bytes_left) = (words.checked_sub(1), None);
            }
            (_, Some(left)) => {
                let count = left.min(bytes.len().saturating_sub(at));
                self.bytes_left = left.checked_sub(count);
                next = at.checked_add(count);
            }
        }
        Ok(next)
    }
}

/// The longest word that Redis takes. A greater length or count is a violation.
const NUMBER_MAX: usize = 512 * 1024 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_is_found_in_pieces_of_any_length() {
        let bytes = b"*3\r\n$3\r\nSET\r\n$0\r\n\r\n$10\r\n\r\n*1\r\n$1\r\n\r\nPING\r\n";
        for length in 1..=bytes.len() {
            let (mut skip, mut unread) = (Skip::default(), Vec::new());
            for piece in bytes.chunks(length) {
                unread.extend_from_slice(piece);
                unread.drain(..skip.advance(&unread).expect("a command"));
            }
            assert!(skip.is_done() && unread == b"PING\r\n", "{length}");
        }
    }
}
