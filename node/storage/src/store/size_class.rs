//! Size classes of the slab: which slots suit a record, and how many of them a page has.
//!
//! The length of a slot is two bytes more than a multiple of 4 up to 256, of 8 up to 512, of 32 up
//! to 1,024 and of 64 up to 2,048. So a head and a value of a round length fit exactly. Rounding
//! wastes at most 7 bytes for a record of up to 514 bytes, and at most 6.25 % for a longer one.

use super::record::HEAD_BYTES;

/// The class whose slots suit a record of `record_bytes`, [`BIG`] when none does.
pub(crate) fn class_of(record_bytes: usize) -> u8 {
    let bytes = record_bytes.max(HEAD_BYTES) - usize::from(ODD_BYTES);
    let class = match bytes {
        0..=256 => bytes.div_ceil(4) - 16,
        257..=512 => 49 + (bytes - 256).div_ceil(8) - 1,
        513..=1024 => 81 + (bytes - 512).div_ceil(32) - 1,
        1025..=2048 => 97 + (bytes - 1024).div_ceil(64) - 1,
        _ => usize::from(BIG),
    };
    u8::try_from(class).expect("there are 113 classes")
}

pub(crate) fn slot_bytes_of(class: u8) -> u16 {
    let class16 = u16::from(class);
    let bytes = match class {
        0..49 => 64 + class16 * 4,
        49..81 => 256 + (class16 - 48) * 8,
        81..97 => 512 + (class16 - 80) * 32,
        _ => 1024 + (class16 - 96) * 64,
    };
    bytes + ODD_BYTES
}

pub(crate) fn slots_of(class: u8) -> u32 {
    PAGE_BYTES as u32 / u32::from(slot_bytes_of(class))
}

pub(crate) const CLASSES: u8 = 113;

/// The class of records that have a page of their own.
pub(crate) const BIG: u8 = u8::MAX;

pub(crate) const SLOT_BYTES_MAX: usize = 2048 + ODD_BYTES as usize;

/// The bytes by which a head is longer than a multiple of 8.
const ODD_BYTES: u16 = HEAD_BYTES as u16 % 8;

/// Bytes of a page. A class wastes at most one page, all classes together 3.5 MiB.
pub(crate) const PAGE_BYTES: usize = 32 * 1024;

/// The most bytes that all classes waste.
pub(crate) const WASTED_BYTES_MAX: u64 = CLASSES as u64 * PAGE_BYTES as u64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_has_the_narrowest_slot() {
        for bytes in HEAD_BYTES..=SLOT_BYTES_MAX {
            let class = class_of(bytes);
            assert!(class < CLASSES);
            let slot = usize::from(slot_bytes_of(class));
            assert!(slot >= bytes, "{bytes} in {slot}");
            assert!(
                slot - bytes < if bytes <= 258 { 4 } else { 8 } || (slot - bytes) * 16 < bytes,
                "{bytes} in {slot}"
            );
            assert!(class == 0 || usize::from(slot_bytes_of(class - 1)) < bytes);
        }
        assert_eq!(class_of(SLOT_BYTES_MAX + 1), BIG);
    }
}
