//! The layouts of a scan and of its pages.

use super::DecodeError;
use super::body::{Body, Layout};
use super::encode::append;
use crate::key::{KEY_BYTES, Key};
use crate::label::Kind;
use crate::limits::PATTERN_BYTES_MAX;
use crate::message::scan::{Listed, Page, Rank, Scan, Tally};
use crate::slot::Slot;
use crate::wire;

impl Layout<'_> for Scan {
    fn write(&self, out: &mut Vec<u8>) {
        let scan = wire::Scan {
            from: self.from.0,
            until: self.until.0,
            count: self.count,
            pattern: &self.pattern,
            database: self.database,
            kind: self.kind.map(|it| it as u8),
        };
        append(out, &scan);
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let scan = body.root::<wire::ArchivedScan<'_>>()?;
        let (from, until) = (Rank(scan.from.to_native()), Rank(scan.until.to_native()));
        if from >= until || until > Rank::END || scan.pattern.len() > PATTERN_BYTES_MAX {
            return Err(body.malformed());
        }
        Ok(Self {
            from,
            until,
            count: scan.count.to_native(),
            pattern: scan.pattern.to_vec(),
            database: scan.database,
            kind: scan
                .kind
                .as_ref()
                .map(|it| Kind::from_byte(*it).ok_or_else(|| body.malformed()))
                .transpose()?,
        })
    }
}

impl Layout<'_> for Page {
    fn write(&self, out: &mut Vec<u8>) {
        append(out, &page(self, &names_of(self)));
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        read_page(body.root()?).ok_or_else(|| body.malformed())
    }
}

/// The names of a page, one after the other.
fn names_of(page: &Page) -> Vec<u8> {
    let names = page.names.iter().map(|(_, name)| name.bytes());
    names.collect::<Vec<_>>().concat()
}

fn page<'a>(page: &Page, names: &'a [u8]) -> wire::Page<'a> {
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
fn read_page(page: &wire::ArchivedPage<'_>) -> Option<Page> {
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
