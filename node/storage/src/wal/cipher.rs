//! Encrypts the batches of a log with AES-256-GCM.
//!
//! Each segment has a key of its own, which HKDF-SHA-256 derives from the master key and 256 random
//! bits in the header. Nonces come from a counter: lsns, offsets and segment numbers repeat after a
//! torn tail, a full disk or a restore. An encrypted batch has a longer commit record:
//!
//! ```text
//! offset  bytes  field
//!      0     48  the commit record, readable; its checksum takes the next 40 bytes as zeros
//!     48      8  counter
//!     56     16  tag of the body: nonce (counter, 0)
//!     72     16  tag of the batch's offset and of bytes 0 to 72: nonce (counter, 1)
//!     88         body: all other entries and the padding, encrypted
//! ```
//!
//! The second tag lets the commit record of a torn batch attest the batches before it.

use std::fmt;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, Tag};
use ring::hkdf::{HKDF_SHA256, Prk, Salt};

use super::batch::{BATCH_BYTES_MAX, Place};
use super::buffer::{BLOCK_BYTES, Buffer};
use super::entry::{COMMIT_BYTES, Entry, LONG_COMMIT_BYTES};
use super::header::{KeyInfo, SegmentHeader};
use super::names::SegmentNumber;
use super::reader::{batch_end, is_zero};

/// The operator's key, from which all others are derived.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct MasterKey([u8; 32]);

/// The secrets with which one log is written, from one start to the next.
#[derive(Clone, Debug)]
pub struct Encryption {
    /// The master key.
    pub key: MasterKey,
    /// Random bits that no other log and no other start may have: nonces would repeat.
    pub entropy: [u8; 32],
}

impl MasterKey {
    /// The key with these bytes.
    #[must_use]
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// A value that tells keys apart, and reveals nothing of them.
    #[must_use]
    pub fn check(&self) -> [u8; 32] {
        expand(&self.extract(&[]), b"chordite key check")
    }

    /// The AES-256-GCM key for one use, which `random` has to be unique for.
    #[must_use]
    pub fn derive(&self, random: &[u8; 32], purpose: &[u8]) -> LessSafeKey {
        let (secret, info) = (self.extract(random), [purpose]);
        LessSafeKey::new(
            secret
                .expand(&info, &AES_256_GCM)
                .expect("a key is short")
                .into(),
        )
    }

    /// Whether a segment with this header was written with this key.
    #[must_use]
    pub fn opens(&self, header: &SegmentHeader, info: &KeyInfo) -> bool {
        self.key_info(header, info.random) == *info
    }

    fn key_info(&self, header: &SegmentHeader, random: [u8; 32]) -> KeyInfo {
        KeyInfo {
            random,
            check: expand(&self.extract(&random), &header.encrypted_fields()),
        }
    }

    /// Decrypts a segment, or its first blocks, for a [`super::reader::Reader`]. Bytes that are not
    /// authentic are overwritten, so that they read as damage whatever checksums they had.
    pub fn decrypt(&self, file: &mut [u8]) {
        self.decryptor(file).decrypt(0, file, true);
    }

    /// For the segment that begins with these bytes.
    pub(super) fn decryptor(&self, header: &[u8]) -> Decryptor {
        Decryptor(KeyInfo::decode(header).map(|info| self.derive(&info.random, SEGMENT)))
    }

    fn extract(&self, salt: &[u8]) -> Prk {
        Salt::new(HKDF_SHA256, salt).extract(&self.0)
    }
}

impl fmt::Debug for MasterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MasterKey(not shown)")
    }
}

/// The key of one segment; `None` if its header has none, so that no batch is authentic.
#[derive(Debug)]
pub(super) struct Decryptor(Option<LessSafeKey>);

impl Decryptor {
    /// Decrypts the `bytes` of the file from `offset` on, and returns how many it has done. It leaves a
    /// batch that continues behind them, unless they are the last ones.
    pub(super) fn decrypt(&self, offset: usize, bytes: &mut [u8], are_last: bool) -> usize {
        let mut at = BLOCK_BYTES.saturating_sub(offset);
        while let Some(rest @ [_, ..]) = bytes.get_mut(at..) {
            let length = self
                .0
                .as_ref()
                .and_then(|key| decrypt_batch(key, offset + at, rest, are_last));
            if length > Some(rest.len()) && !are_last {
                return at;
            }
            let end = BLOCK_BYTES.min(rest.len());
            if length.is_none() && !is_zero(&rest[..end]) {
                rest[..end].fill(DAMAGED);
            }
            at += length.unwrap_or(BLOCK_BYTES);
        }
        bytes.len()
    }
}

/// Returns the length of the batch at offset `at`, if an authentic commit record is there.
fn decrypt_batch(key: &LessSafeKey, at: usize, bytes: &mut [u8], are_last: bool) -> Option<usize> {
    let (head, rest) = bytes.split_first_chunk_mut::<LONG_COMMIT_BYTES>()?;
    let Entry::Commit(commit) = Entry::decode_trusted(head)?.entry else {
        return None;
    };
    let counter = u64::from_le_bytes(*head[COMMIT_BYTES..].first_chunk()?);
    let tag = |at: usize| head[at..].first_chunk().copied().map(Tag::from);
    key.open_in_place_separate_tag(
        nonce(counter, HEAD),
        covered(at as u64, head),
        tag(HEAD_TAG)?,
        &mut [],
        0..,
    )
    .ok()?;
    let length = batch_end(0, commit.batch_bytes)?;
    if LONG_COMMIT_BYTES + rest.len() < length && !are_last {
        return Some(length);
    }
    let body = rest.chunks_mut(length - LONG_COMMIT_BYTES).next()?;
    if key
        .open_in_place_separate_tag(
            nonce(counter, BODY),
            Aad::empty(),
            tag(BODY_TAG)?,
            body,
            0..,
        )
        .is_err()
    {
        body.fill(DAMAGED);
    }
    head[COMMIT_BYTES..].fill(0);
    Some(length)
}

/// Makes encrypted copies of batches. The store still needs the plain ones when they are committed.
#[derive(Debug)]
pub(super) struct Encryptor {
    secrets: Encryption,
    current: Option<(SegmentNumber, LessSafeKey)>,
    /// Every write gets a new value, also one that repeats a batch.
    counter: u64,
    /// At most as many as there were batches in flight.
    pool: Vec<Buffer>,
}

impl Encryptor {
    pub(super) const fn new(secrets: Encryption) -> Self {
        Self {
            secrets,
            current: None,
            counter: 0,
            pool: Vec::new(),
        }
    }

    pub(super) fn key_info(&self, header: &SegmentHeader) -> KeyInfo {
        self.secrets
            .key
            .key_info(header, self.secrets.random(header.number))
    }

    pub(super) fn encrypt(&mut self, place: Place, plain: &Buffer) -> Buffer {
        self.current.take_if(|(number, _)| *number != place.segment);
        let (_, key) = self.current.get_or_insert_with(|| {
            (
                place.segment,
                self.secrets
                    .key
                    .derive(&self.secrets.random(place.segment), SEGMENT),
            )
        });
        let pooled = self
            .pool
            .pop()
            .filter(|it| it.capacity() == plain.capacity());
        let mut copy = pooled.unwrap_or_else(|| Buffer::with_capacity(plain.capacity()));
        copy.extend(plain.as_bytes());
        self.counter += 1;
        let (head, body) = copy
            .as_mut_bytes()
            .split_first_chunk_mut()
            .expect("a batch has a block");
        let head: &mut [u8; LONG_COMMIT_BYTES] = head;
        head[COMMIT_BYTES..BODY_TAG].copy_from_slice(&self.counter.to_le_bytes());
        let tag = key.seal_in_place_separate_tag(nonce(self.counter, BODY), Aad::empty(), body);
        head[BODY_TAG..HEAD_TAG].copy_from_slice(tag.expect("batches are small").as_ref());
        let tag = key.seal_in_place_separate_tag(
            nonce(self.counter, HEAD),
            covered(place.offset, head),
            &mut [],
        );
        head[HEAD_TAG..].copy_from_slice(tag.expect("batches are small").as_ref());
        copy
    }

    pub(super) fn recycle(&mut self, mut copy: Buffer) {
        copy.clear();
        // The batch of a long value would keep its memory for good.
        if copy.capacity() <= BATCH_BYTES_MAX {
            self.pool.push(copy);
        }
    }
}

impl Encryption {
    /// The random bits of a segment. A reused file has a new number.
    fn random(&self, number: SegmentNumber) -> [u8; 32] {
        expand(
            &Prk::new_less_safe(HKDF_SHA256, &self.entropy),
            &number.0.to_le_bytes(),
        )
    }
}

fn expand(secret: &Prk, info: &[u8]) -> [u8; 32] {
    let mut bytes = [0; 32];
    secret
        .expand(&[info], HKDF_SHA256)
        .and_then(|it| it.fill(&mut bytes))
        .expect("the length of the hash");
    bytes
}

fn nonce(counter: u64, part: u8) -> Nonce {
    let mut bytes = [0; 12];
    bytes[..8].copy_from_slice(&counter.to_le_bytes());
    bytes[8] = part;
    Nonce::assume_unique_for_key(bytes)
}

fn covered(offset: u64, head: &[u8; LONG_COMMIT_BYTES]) -> Aad<[u8; 8 + HEAD_TAG]> {
    let mut bytes = [0; 8 + HEAD_TAG];
    bytes[..8].copy_from_slice(&offset.to_le_bytes());
    bytes[8..].copy_from_slice(&head[..HEAD_TAG]);
    Aad::from(bytes)
}

const SEGMENT: &[u8] = b"chordite segment";
const BODY: u8 = 0;
const HEAD: u8 = 1;
const BODY_TAG: usize = COMMIT_BYTES + 8;
const HEAD_TAG: usize = BODY_TAG + 16;
/// No entry and no padding consists of this byte.
const DAMAGED: u8 = 0xff;

const _: () = assert!(HEAD_TAG + 16 == LONG_COMMIT_BYTES);

#[cfg(test)]
mod tests {
    use proto::slot::Slot;

    use super::*;
    use crate::wal::batch::Batch;
    use crate::wal::names::Lsn;
    use crate::wal::reader::{Piece, Reader};

    #[test]
    fn only_authentic_batches_at_their_own_places_are_read() {
        let (key, segment) = (MasterKey::new([1; 32]), SegmentNumber(1));
        let mut encryptor = Encryptor::new(Encryption {
            key,
            entropy: [2; 32],
        });
        let header = SegmentHeader {
            node: 1,
            shard: 0,
            number: segment,
            salt: 3,
            least_lsn: Lsn(1),
            stamp_floor: 0,
            segment_bytes: 0,
            is_recycled: false,
        };
        let info = encryptor.key_info(&header);
        assert!(key.opens(&header, &info) && !MasterKey::new([0; 32]).opens(&header, &info));
        assert!(!key.opens(&SegmentHeader { shard: 1, ..header }, &info));

        let place = Place {
            segment,
            salt: 3,
            offset: BLOCK_BYTES as u64,
        };
        let mut batch = Batch::open(
            place,
            Lsn(1),
            LONG_COMMIT_BYTES,
            BLOCK_BYTES,
            crate::wal::batch::Memory::new(BLOCK_BYTES),
        );
        batch.push(&Entry::DroppedSlot(Slot::new(7)));
        batch.close(Lsn(0), 0);
        let entries = |blocks: &[&[u8]]| {
            let mut file = [header.encode_with(Some(info)).as_bytes(), &blocks.concat()].concat();
            key.decrypt(&mut file);
            Reader::new(&file, 3)
                .filter(|it| matches!(it, Piece::Entry { .. }))
                .count()
        };
        let [first, again] = [(); 2].map(|()| encryptor.encrypt(place, &batch.buffer));
        let (first, again) = (first.as_bytes(), again.as_bytes());
        assert_eq!([entries(&[first]), entries(&[again])], [2, 2]);
        assert_eq!(
            entries(&[&first[..512], &again[512..]]),
            1,
            "torn, with another nonce"
        );
        assert_eq!(entries(&[batch.buffer.as_bytes()]), 0, "plain");
        assert_eq!(entries(&[&[0; BLOCK_BYTES], first]), 0, "moved");
    }
}
