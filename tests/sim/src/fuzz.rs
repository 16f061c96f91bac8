//! The fuzz targets. Each turns arbitrary bytes into the inputs of production code, and checks what
//! this code makes of them.

mod frames;
mod ini;
#[cfg(feature = "own-node")]
mod own_node;
mod pages;
mod peers;
mod recovery;
mod requests;

pub use frames::frames;
pub use ini::ini;
#[cfg(feature = "own-node")]
pub use own_node::own_node;
pub use pages::pages;
pub use peers::peers;
pub use recovery::recovery;
pub use requests::requests;

/// The bytes of the fuzzer, followed by zeros without end.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn byte(&mut self) -> u8 {
        let (first, rest) = self.0.split_first().unwrap_or((&0, &[]));
        self.0 = rest;
        *first
    }

    fn short(&mut self) -> usize {
        usize::from(u16::from_le_bytes([self.byte(), self.byte()]))
    }

    /// A number near the LSNs of the log, or a very large one.
    fn lsn(&mut self) -> u64 {
        match self.byte() {
            255 => u64::MAX - u64::from(self.byte()),
            254 => u64::from(self.byte()) << 56,
            near => u64::from(near),
        }
    }

    fn slice(&mut self, bytes: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(bytes.min(self.0.len()));
        self.0 = rest;
        taken
    }
}
