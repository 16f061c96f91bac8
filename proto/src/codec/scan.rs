//! Encodes and decodes the pages of a scan.

use crate::key::{KEY_BYTES, Key};
use crate::message::scan::{Listed, Page, Rank, Tally};
use crate::slot::Slot;
use crate::wire;

/// The names of a page, one after the other.
pub(super) fn names_of(page: &Page) -> Vec<u8> {
    let names = page.names.iter().map(|(_, name)| name.bytes());
    names.collect::<Vec<_>>().concat()
}

pub(super) fn page<'a>(page: &Page, names: &'a [u8]) -> wire::Page<'a> {
    let slots = page.slots.iter().map(|(slot, tally)| wire::SlotTally {
        slot: slot.number(),
        values: tally.values,
        expiring: tally.expiring,
    });
    let heads = page.names.iter().map(|(rank, name)| wire::NameHead {
        rank: rank.0,
        name_bytes: match name {
            Listed::Name(name) => name.len() as u16,
            Listed::Unnamed(_) => UNKNOWN,
        },
    });
    wire::Page {
        until: page.until.0,
        slots: slots.collect(),
        heads: heads.collect(),
        names,
    }
}

/// The page, unless the lengths of its names do not add up.
pub(super) fn read_page(page: &wire::ArchivedPage<'_>) -> Option<Page> {
    let slots = page.slots.iter().map(|it| {
        let (values, expiring) = (it.values.to_native(), it.expiring.to_native());
        (Slot::new(it.slot.to_native()), Tally { values, expiring })
    });
    let mut rest = &page.names[..];
    let names = page.heads.iter().map(|head| {
        let name = match head.name_bytes.to_native() {
            UNKNOWN => Listed::Unnamed(Key::from_bytes(
                rest.split_off(..KEY_BYTES)?.try_into().ok()?,
            )),
            bytes => Listed::Name(rest.split_off(..usize::from(bytes))?.to_vec()),
        };
        Some((Rank(head.rank.to_native()), name))
    });
    let names = names.collect::<Option<_>>()?;
    rest.is_empty().then(|| Page {
        until: Rank(page.until.to_native()),
        slots: slots.collect(),
        names,
    })
}

/// The length of a name that is not known. The key stands in its place.
const UNKNOWN: u16 = u16::MAX;
