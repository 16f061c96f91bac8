//! Hash tags, which put a name into a chosen slot.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use proto::slot::Slot;

/// A number whose digits have this slot.
pub(super) fn tag_of(slot: Slot) -> u32 {
    TAGS[&slot]
}

static TAGS: LazyLock<BTreeMap<Slot, u32>> = LazyLock::new(|| {
    let (mut tags, slots) = (BTreeMap::new(), Slot::all().count());
    for tag in 0u32.. {
        tags.insert(Slot::of_name(tag.to_string().as_bytes()), tag);
        if tags.len() == slots {
            break;
        }
    }
    tags
});
