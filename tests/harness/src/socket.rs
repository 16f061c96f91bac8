//! Reads from the sockets of tests.

use std::io::{self, ErrorKind, Read};

/// Like [`Read::read`], but tries again after a signal. The kernel does not restart a read that has
/// a timeout.
pub fn read(stream: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    loop {
        match stream.read(buffer) {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails with each of these errors, the last one first.
    struct Failing(Vec<ErrorKind>);

    impl Read for Failing {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            self.0.pop().map_or(Ok(0), |kind| Err(kind.into()))
        }
    }

    /// Regression: a test of the rate limits failed with "Interrupted system call".
    #[test]
    fn a_signal_does_not_end_a_read_but_a_timeout_does() {
        let mut stream = Failing(vec![ErrorKind::WouldBlock, ErrorKind::Interrupted]);
        let error = read(&mut stream, &mut [0]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::WouldBlock);
    }
}
