//! The first block of a segment: its owner, its number and the salt of its checksums. It is written
//! before the file gets its name, and never again. It holds two copies, so that one damaged sector
//! does not cost a whole segment.

use thiserror::Error;
use xxhash_rust::xxh3::xxh3_64;

use super::buffer::{BLOCK_BYTES, Buffer};
use super::entry::u64_at;
use super::names::{Lsn, SegmentNumber};

/// The header of a segment:
///
/// ```text
/// offset  bytes  field
///      0      8  magic: "CHORDWAL"
///      8      4  format version, 2
///     12      2  shard
///     14      1  1 if the file was an earlier segment: old bytes may follow the last batch
///     15      1  zero
///     16      8  node: the high bits of the node's id
///     24      8  segment number
///     32      8  salt: seed of every checksum in this segment
///     40      8  least lsn: no record here has a smaller one
///     48      8  stamp floor: no version given after this segment was made is smaller
///     56      4  segment bytes: length of the file
///     60      4  zero
///     64      8  checksum: XXH3 of bytes 0 to 64
///     72         zeros up to 2048, then the second copy, then zeros again
/// ```
///
/// Integers are little-endian. An encrypted segment has version 4, and a [`KeyInfo`] after each copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentHeader {
    /// The high bits of the node's id.
    pub node: u64,
    /// The shard.
    pub shard: u16,
    /// The segment.
    pub number: SegmentNumber,
    /// Seed of every checksum.
    pub salt: u64,
    /// No record here has a smaller lsn.
    pub least_lsn: Lsn,
    /// No version given after this segment was made has a smaller stamp.
    pub stamp_floor: u64,
    /// Length of the file.
    pub segment_bytes: u32,
    /// Whether the file was an earlier segment before.
    pub is_recycled: bool,
}

/// The rest of an encrypted segment's header: these two fields, then their XXH3.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyInfo {
    /// The salt from which the segment's key is derived.
    pub random: [u8; 32],
    /// Derived from the key and the header, so that a wrong key does not look like a torn tail.
    pub check: [u8; 32],
}

impl KeyInfo {
    /// Reads it from the first block of a file; `None` unless that is an encrypted segment.
    #[must_use]
    pub fn decode(block: &[u8]) -> Option<Self> {
        COPIES
            .iter()
            .find_map(|place| decode_copy(block.get(*place..)).ok())?
            .1
    }

    fn of(bytes: &[u8]) -> Option<Self> {
        let (fields, checksum) = bytes.split_first_chunk::<64>()?;
        let info = Self {
            random: *fields.first_chunk()?,
            check: *fields.last_chunk()?,
        };
        (Some(xxh3_64(fields)) == u64_at(checksum, 0)).then_some(info)
    }
}

/// The result of reading a header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HeaderRead {
    /// The header.
    pub header: SegmentHeader,
    /// Whether the whole block is intact: both copies, and zeros elsewhere.
    pub is_whole: bool,
}

/// The reason why a block is not a usable header.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum HeaderError {
    /// Both copies are damaged (the medium's fault).
    #[error("both copies of the segment's header are damaged")]
    Damaged,
    /// Another version of Chordite has written the segment (the operator has to correct that).
    #[error(
        "the segment has format {found}, this version reads formats 1 to {FORMAT}: \
         use the version of Chordite that wrote it"
    )]
    OtherFormat {
        /// The format found.
        found: u32,
    },
}

/// The format version that is written. Format 1 has the same header, and is read too.
pub const FORMAT: u32 = 2;
const FORMAT_ENCRYPTED: u32 = 4;

impl SegmentHeader {
    /// The block that contains the header.
    #[must_use]
    pub fn encode(&self) -> Buffer {
        self.encode_with(None)
    }

    pub(super) fn encode_with(&self, info: Option<KeyInfo>) -> Buffer {
        let Some(info) = info else {
            return block_of(&self.fields(FORMAT));
        };
        let info = [info.random, info.check].concat();
        block_of(
            &[
                &self.encrypted_fields()[..],
                &info,
                &xxh3_64(&info).to_le_bytes(),
            ]
            .concat(),
        )
    }

    pub(super) fn encrypted_fields(&self) -> [u8; COPY_BYTES] {
        self.fields(FORMAT_ENCRYPTED)
    }

    fn fields(&self, format: u32) -> [u8; COPY_BYTES] {
        let mut copy = [0; COPY_BYTES];
        copy[0..8].copy_from_slice(MAGIC);
        copy[8..12].copy_from_slice(&format.to_le_bytes());
        copy[12..14].copy_from_slice(&self.shard.to_le_bytes());
        copy[14] = u8::from(self.is_recycled);
        copy[16..24].copy_from_slice(&self.node.to_le_bytes());
        copy[24..32].copy_from_slice(&self.number.0.to_le_bytes());
        copy[32..40].copy_from_slice(&self.salt.to_le_bytes());
        copy[40..48].copy_from_slice(&self.least_lsn.0.to_le_bytes());
        copy[48..56].copy_from_slice(&self.stamp_floor.to_le_bytes());
        copy[56..60].copy_from_slice(&self.segment_bytes.to_le_bytes());
        let checksum = xxh3_64(&copy[..CHECKED_BYTES]);
        copy[CHECKED_BYTES..].copy_from_slice(&checksum.to_le_bytes());
        copy
    }

    /// Reads a header from the first block of a file.
    pub fn decode(block: &[u8]) -> Result<HeaderRead, HeaderError> {
        let copies = COPIES.map(|place| decode_copy(block.get(place..)));
        let [first, second] = copies;
        let (header, info) = match (first, second) {
            (Ok(header), _) | (Err(_), Ok(header)) => header,
            (Err(error @ HeaderError::OtherFormat { .. }), _) | (_, Err(error)) => {
                return Err(error);
            }
        };
        let is = |encoded: Buffer| block.starts_with(encoded.as_bytes());
        let is_whole = is(header.encode_with(info)) || is(block_of(&header.fields(1)));
        Ok(HeaderRead { header, is_whole })
    }
}

fn block_of(copy: &[u8]) -> Buffer {
    let mut block = Buffer::zeroed(BLOCK_BYTES);
    for place in COPIES {
        block.as_mut_bytes()[place..place + copy.len()].copy_from_slice(copy);
    }
    block
}

fn decode_copy(bytes: Option<&[u8]>) -> Result<(SegmentHeader, Option<KeyInfo>), HeaderError> {
    let (copy, rest) = bytes
        .and_then(<[u8]>::split_first_chunk::<COPY_BYTES>)
        .ok_or(HeaderError::Damaged)?;
    let word = |at| u64_at(copy, at).expect("the field lies in the copy");
    let checksum = xxh3_64(copy.get(..CHECKED_BYTES).unwrap_or(&[]));
    if copy.get(..8) != Some(MAGIC) || word(CHECKED_BYTES) != checksum {
        return Err(HeaderError::Damaged);
    }
    let info = match word(8) as u32 {
        1..=FORMAT => None,
        FORMAT_ENCRYPTED => Some(KeyInfo::of(rest).ok_or(HeaderError::Damaged)?),
        found => return Err(HeaderError::OtherFormat { found }),
    };
    let header = SegmentHeader {
        shard: u16::from_le_bytes([copy[12], copy[13]]),
        is_recycled: copy[14] != 0,
        node: word(16),
        number: SegmentNumber(word(24)),
        salt: word(32),
        least_lsn: Lsn(word(40)),
        stamp_floor: word(48),
        segment_bytes: word(56) as u32,
    };
    Ok((header, info))
}

const MAGIC: &[u8; 8] = b"CHORDWAL";

/// Bytes of a copy that its checksum covers, and bytes of the whole copy.
const CHECKED_BYTES: usize = 64;
const COPY_BYTES: usize = CHECKED_BYTES + 8;

/// Offsets of the copies, in different sectors.
const COPIES: [usize; 2] = [0, BLOCK_BYTES / 2];

const _: () = assert!(COPIES[0] + COPY_BYTES <= COPIES[1]);

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> SegmentHeader {
        SegmentHeader {
            node: 1,
            shard: 2,
            number: SegmentNumber(3),
            salt: 4,
            least_lsn: Lsn(5),
            stamp_floor: 6,
            segment_bytes: 7,
            is_recycled: true,
        }
    }

    #[test]
    fn a_header_reads_as_it_was_written() {
        let block = header().encode();
        let read = SegmentHeader::decode(block.as_bytes()).unwrap();
        assert_eq!((read.header, read.is_whole), (header(), true));
    }

    #[test]
    fn every_flipped_bit_is_noticed_and_none_loses_the_segment() {
        let mut block = header().encode();
        for bit in 0..BLOCK_BYTES * 8 {
            block.as_mut_bytes()[bit / 8] ^= 1 << (bit % 8);
            let read = SegmentHeader::decode(block.as_bytes()).unwrap();
            assert_eq!((read.header, read.is_whole), (header(), false), "bit {bit}");
            block.as_mut_bytes()[bit / 8] ^= 1 << (bit % 8);
        }
    }

    #[test]
    fn other_blocks_are_none() {
        let damaged = Err(HeaderError::Damaged);
        assert_eq!(SegmentHeader::decode(&[]), damaged);
        assert_eq!(SegmentHeader::decode(&[0; BLOCK_BYTES]), damaged);
        let mut block = header().encode();
        for place in COPIES {
            block.as_mut_bytes()[place + 8] = 9;
            let checksum = xxh3_64(&block.as_bytes()[place..place + CHECKED_BYTES]);
            let at = place + CHECKED_BYTES;
            block.as_mut_bytes()[at..at + 8].copy_from_slice(&checksum.to_le_bytes());
        }
        let error = SegmentHeader::decode(block.as_bytes()).unwrap_err();
        assert_eq!(error, HeaderError::OtherFormat { found: 9 });
        assert_eq!(
            error.to_string(),
            "the segment has format 9, this version reads formats 1 to 2: use the version of \
             Chordite that wrote it"
        );
    }
}
