//! The FUSE protocol (`linux/fuse.h`, 7.31): parses the kernel's requests from `/dev/fuse` and
//! builds the answers.
//!
//! The crates for this protocol bring a second library for system calls, which this project avoids.
//! A pass-through file system needs only a small part of the protocol.

pub(crate) mod connection;

use std::ffi::OsStr;
use std::fs::Metadata;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;

use rustix::io::Errno;

/// A request from the kernel.
#[derive(Clone, Debug)]
pub struct Request {
    /// The number that the answer has to repeat.
    pub(crate) unique: u64,
    /// The file or folder it is about.
    pub node: u64,
    pub call: Call,
}

/// The operation that the kernel asks for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Call {
    /// The kernel's first request, which negotiates the protocol.
    Init,
    /// The file system is unmounted.
    Destroy,
    /// Finds the file of this name in a folder.
    Lookup(String),
    Attributes,
    /// Changes attributes. Only length and mode are supported.
    SetAttributes {
        size: Option<u64>,
        mode: Option<u32>,
    },
    MakeFolder {
        name: String,
        mode: u32,
    },
    /// Removes a name.
    Unlink(String),
    /// Removes an empty folder.
    RemoveFolder(String),
    Rename {
        from: String,
        /// The folder of the new name.
        folder: u64,
        to: String,
    },
    Open,
    OpenFolder,
    /// Creates a file and opens it.
    Create {
        name: String,
        mode: u32,
    },
    Read {
        offset: u64,
        size: u32,
    },
    ReadFolder {
        /// How many entries to skip.
        offset: u64,
        /// Most bytes of the answer.
        size: u32,
    },
    Write {
        offset: u64,
        bytes: Vec<u8>,
    },
    /// Reserves space for a file.
    Allocate {
        /// The length that the file has to have at least.
        end: u64,
    },
    Sync,
    SyncFolder,
    /// Asks for the free space.
    Statistics,
    /// Something is closed: no action, but the kernel expects an answer.
    Close,
    /// No action and no answer.
    Silent,
    /// Not supported here.
    Unsupported,
}

impl Request {
    /// Parses the bytes of one read; `None` if they are not a valid request.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let mut fields = Fields(bytes);
        let (_len, opcode) = (fields.u32()?, fields.u32()?);
        let (unique, node) = (fields.u64()?, fields.u64()?);
        fields.skip(16)?;
        Some(Self {
            unique,
            node,
            call: call(opcode, fields)?,
        })
    }
}

fn call(opcode: u32, mut body: Fields<'_>) -> Option<Call> {
    Some(match opcode {
        1 => Call::Lookup(body.name()?),
        2 | 36 | 42 => Call::Silent,
        3 => Call::Attributes,
        4 => {
            let valid = body.u32()?;
            body.skip(12)?;
            let size = body.u64()?;
            body.skip(44)?;
            let mode = body.u32()?;
            Call::SetAttributes {
                size: (valid & 1 << 3 != 0).then_some(size),
                mode: (valid & 1 != 0).then_some(mode),
            }
        }
        9 => {
            let (mode, _umask) = (body.u32()?, body.u32()?);
            let name = body.name()?;
            Call::MakeFolder { name, mode }
        }
        10 => Call::Unlink(body.name()?),
        11 => Call::RemoveFolder(body.name()?),
        12 | 45 => {
            let folder = body.u64()?;
            body.skip(if opcode == 45 { 8 } else { 0 })?;
            let (from, to) = (body.name()?, body.name()?);
            Call::Rename { from, folder, to }
        }
        14 => Call::Open,
        15 | 28 => {
            let (_handle, offset, size) = (body.u64()?, body.u64()?, body.u32()?);
            if opcode == 15 {
                Call::Read { offset, size }
            } else {
                Call::ReadFolder { offset, size }
            }
        }
        16 => {
            let (_handle, offset, _size) = (body.u64()?, body.u64()?, body.u32()?);
            body.skip(20)?;
            let bytes = body.0.to_vec();
            Call::Write { offset, bytes }
        }
        17 => Call::Statistics,
        18 | 25 | 29 => Call::Close,
        20 => Call::Sync,
        26 => Call::Init,
        27 => Call::OpenFolder,
        30 => Call::SyncFolder,
        35 => {
            let (_flags, mode) = (body.u32()?, body.u32()?);
            body.skip(8)?;
            let name = body.name()?;
            Call::Create { name, mode }
        }
        38 => Call::Destroy,
        43 => {
            let (_handle, offset, length) = (body.u64()?, body.u64()?, body.u64()?);
            let end = offset.checked_add(length)?;
            Call::Allocate { end }
        }
        _ => Call::Unsupported,
    })
}

/// Builds the answer to the request `unique`: a body, or an error.
#[must_use]
pub fn answer(unique: u64, result: Result<Vec<u8>, Errno>) -> Vec<u8> {
    let (error, body) = match result {
        Ok(body) => (0, body),
        Err(errno) => (-errno.raw_os_error(), Vec::new()),
    };
    let len = u32::try_from(16 + body.len()).unwrap_or(u32::MAX);
    let mut bytes = len.to_ne_bytes().to_vec();
    bytes.extend(error.to_ne_bytes());
    bytes.extend(unique.to_ne_bytes());
    bytes.extend(body);
    bytes
}

/// The answer to `Init`: the protocol version and the largest write.
#[must_use]
pub fn init() -> Vec<u8> {
    // With FUSE_ASYNC_DIO the kernel would turn a partial write into an I/O error.
    init_with(0, 64)
}

/// Like [`init`], for a server that takes many direct writes to one file at once.
pub(crate) fn init_concurrent() -> Vec<u8> {
    // FUSE_ASYNC_DIO.
    init_with(1 << 15, 256)
}

/// The kernel keeps at most `background_max` asynchronous requests in flight.
fn init_with(more_flags: u32, background_max: u16) -> Vec<u8> {
    // FUSE_ASYNC_READ, FUSE_BIG_WRITES, FUSE_MAX_PAGES.
    let flags = 1 | 1 << 5 | 1 << 22 | more_flags;
    let mut body = Vec::new();
    for word in [7, 31, 1 << 20, flags] {
        body.extend(word.to_ne_bytes());
    }
    body.extend(background_max.to_ne_bytes());
    body.extend((background_max / 4 * 3).to_ne_bytes());
    body.extend(WRITE_BYTES_MAX.to_ne_bytes());
    body.extend(1u32.to_ne_bytes());
    body.extend([256u16, 0].iter().flat_map(|count| count.to_ne_bytes()));
    body.resize(64, 0);
    body
}

/// The answer about a file that was found or created: its number from now on, and its attributes.
/// The kernel must not cache them.
#[must_use]
pub fn entry(node: u64, found: &Metadata) -> Vec<u8> {
    let mut body = Vec::new();
    for word in [node, 0, 0, 0, 0] {
        body.extend(word.to_ne_bytes());
    }
    body.extend(attr(node, found));
    body
}

/// The answer with the attributes alone.
#[must_use]
pub(crate) fn attributes(node: u64, found: &Metadata) -> Vec<u8> {
    let mut body = vec![0; 16];
    body.extend(attr(node, found));
    body
}

/// The answer to an open. Files use direct I/O, so that the kernel passes every read and write on.
#[must_use]
pub fn opened(is_folder: bool) -> Vec<u8> {
    let mut body = vec![0; 16];
    // FOPEN_DIRECT_IO.
    body[8..12].copy_from_slice(&u32::from(!is_folder).to_ne_bytes());
    body
}

/// The answer to a write of so many bytes.
#[must_use]
pub fn written(bytes: usize) -> Vec<u8> {
    let mut body = u32::try_from(bytes).unwrap_or(0).to_ne_bytes().to_vec();
    body.resize(8, 0);
    body
}

/// The answer to `Statistics`: all blocks and free blocks of 4,096 bytes.
#[must_use]
pub(crate) fn statistics(all: u64, free: u64) -> Vec<u8> {
    let mut body = Vec::new();
    for word in [all, free, free, 1 << 20, 1 << 20] {
        body.extend(word.to_ne_bytes());
    }
    for word in [4096u32, 255, 4096] {
        body.extend(word.to_ne_bytes());
    }
    body.resize(80, 0);
    body
}

/// One entry of a folder. The kernel asks for the next entries with `place` as offset.
#[must_use]
pub(crate) fn folder_entry(place: u64, name: &OsStr, is_folder: bool) -> Vec<u8> {
    let kind: u32 = if is_folder { 4 } else { 8 };
    let mut body = Vec::new();
    // The inode number is unknown until the kernel looks the name up.
    body.extend(u64::MAX.to_ne_bytes());
    body.extend(place.to_ne_bytes());
    body.extend(u32::try_from(name.len()).unwrap_or(0).to_ne_bytes());
    body.extend(kind.to_ne_bytes());
    body.extend(name.as_bytes());
    body.resize(body.len().next_multiple_of(8), 0);
    body
}

fn attr(node: u64, found: &Metadata) -> Vec<u8> {
    let mut body = Vec::new();
    let seconds = [found.atime(), found.mtime(), found.ctime()];
    for word in [node, found.size(), found.blocks()] {
        body.extend(word.to_ne_bytes());
    }
    body.extend(seconds.iter().flat_map(|second| second.to_ne_bytes()));
    body.extend([0; 12]);
    let links = u32::try_from(found.nlink()).unwrap_or(1);
    for word in [found.mode(), links, found.uid(), found.gid(), 0, 4096, 0] {
        body.extend(word.to_ne_bytes());
    }
    body
}

/// Reads the fields of a request, which are in native byte order.
struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn u32(&mut self) -> Option<u32> {
        let (head, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(u32::from_ne_bytes(*head))
    }

    fn u64(&mut self) -> Option<u64> {
        let (head, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(u64::from_ne_bytes(*head))
    }

    fn skip(&mut self, bytes: usize) -> Option<()> {
        self.0 = self.0.get(bytes..)?;
        Some(())
    }

    fn name(&mut self) -> Option<String> {
        let end = self.0.iter().position(|byte| *byte == 0)?;
        let name = String::from_utf8(self.0.get(..end)?.to_vec()).ok()?;
        self.0 = self.0.get(end + 1..)?;
        Some(name)
    }
}

/// Largest write that the kernel passes on in one request.
pub(crate) const WRITE_BYTES_MAX: u32 = 1 << 20;
