//! Standard output and standard error. Their reader may be gone, as after a hangup of the terminal.
//! `print!` and `eprintln!` would then panic before the result is saved and the nodes are back.

use std::fmt::Display;
use std::io::{self, Write as _};
use std::os::fd::AsFd;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// Writes a line to standard error.
pub fn say(line: impl Display) {
    // There is no other place for an error of this stream.
    let _ = writeln!(io::stderr(), "loadgen: {line}");
}

/// Writes to standard output. The loss of its reader is no error.
pub fn print(text: &str) -> io::Result<()> {
    let mut out = io::stdout();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(_) if is_gone(&out) => Ok(()),
        written => written,
    }
}

/// Whether a terminal has hung up, or a pipe has lost its reader.
pub fn is_gone(stream: &impl AsFd) -> bool {
    let mut streams = [PollFd::new(stream, PollFlags::empty())];
    poll(&mut streams, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}
